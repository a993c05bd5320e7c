//! The commands and flags of both programs.

use std::{
    path::Path,
    process::{Command, Output},
};

use testkit::programs;

use crate::list::Found;

/// Asks for the short help of a command line. The program parses the line, and does nothing else.
fn help(program: &Path, line: &str) -> Output {
    let mut command = Command::new(program);
    command
        .args(line.split(' ').skip(1))
        .arg("-h")
        .env("NO_COLOR", "1");
    command.output().unwrap()
}

/// Returns the entries below a heading of a help text, each on one line.
fn section(help: &str, heading: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    let lines = help.lines().skip_while(|line| *line != heading).skip(1);
    for line in lines.take_while(|line| line.is_empty() || line.starts_with(' ')) {
        // Descriptions on a line of their own are indented further than any flag.
        match entries.last_mut() {
            Some(entry) if line.is_empty() || line.starts_with("        ") => entry.push_str(line),
            _ => entries.push(line.trim().to_owned()),
        }
    }
    entries
}

/// Adds the default, the values and the variable that the entry of a flag or argument names.
fn add_notes(found: &mut Found, name: &str, entry: &str) {
    for kind in ["default", "possible values", "env"] {
        if let Some((_, rest)) = entry.split_once(&format!("[{kind}: ")) {
            for value in rest.split(']').next().unwrap().split(", ") {
                found.add(format!(
                    "{name} {}: {value}",
                    kind.replace("possible values", "accepts")
                ));
            }
        }
    }
}

/// Adds a command with all that is below it. It leaves out the entries of `inherited` flags.
fn add_command(found: &mut Found, program: &Path, line: &str, inherited: &[String]) {
    let output = help(program, line);
    assert!(output.status.success(), "{line}: {output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    found.add(line);
    for (number, entry) in (1..).zip(section(&text, "Arguments:")) {
        let name = format!("{line} <{number}>");
        let need = if entry.starts_with('<') {
            "required"
        } else {
            "optional"
        };
        found.add(format!("{name} {need}"));
        add_notes(found, &name, &entry);
    }
    let mut known = inherited.to_vec();
    for entry in section(&text, "Options:") {
        let usage = entry.split("  ").next().unwrap();
        let words = usage.split([' ', ',', '[']);
        for flag in words
            .filter(|word| word.starts_with('-'))
            .map(str::to_owned)
        {
            if inherited.contains(&flag) {
                continue;
            }
            let name = format!("{line} {flag}");
            let value = match (usage.contains("[="), usage.contains('<')) {
                (true, _) => "[=VALUE]",
                (false, true) => " VALUE",
                (false, false) => "",
            };
            found.add(format!("{name}{value}"));
            add_notes(found, &name, &entry);
            known.push(flag);
        }
    }
    for entry in section(&text, "Commands:") {
        let name = entry.split(' ').next().unwrap();
        if name != "help" {
            add_command(found, program, &format!("{line} {name}"), &known);
        }
    }
}

#[test]
fn both_programs_keep_their_commands_and_flags() {
    let mut found = Found::default();
    add_command(&mut found, &programs::juju_local(), "juju-local", &[]);
    add_command(&mut found, &programs::charm(), "valkey-operator", &[]);
    found.expect("commands");
}

#[test]
fn names_that_the_help_does_not_list_are_accepted() {
    let accepts = |line: &str| {
        let program = if line.starts_with("juju-local") {
            programs::juju_local()
        } else {
            programs::charm()
        };
        help(&program, line).status.success()
    };
    for line in [
        "valkey-operator gate --file x",
        "valkey-operator farewell --file x",
        "juju-local destroy-model",
        "juju-local list-secrets",
        "juju-local list-storage",
        "juju-local relate",
        "juju-local resolve",
        "juju-local upgrade-charm",
        "juju-local debug-log --tail 5",
        "juju-local add-secret --info text",
        "juju-local handle variant 4.0-bug",
        "juju-local status --integrations",
        "juju-local status --format oneline",
        "juju-local status --format line",
        // These flags are accepted after every command.
        "juju-local status --state x --model y",
        "juju-local handle kill -m y",
    ] {
        assert!(accepts(line), "`{line}` is gone: bring it back as an alias");
    }
    // Otherwise, asking for help would prove nothing about the words before it.
    for line in [
        "juju-local none",
        "juju-local status --none",
        "juju-local handle variant 5",
    ] {
        assert!(!accepts(line), "{line}");
    }
}
