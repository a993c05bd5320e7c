//! What people see and type on a terminal.

use std::process::Command;

use super::local::{Local, finish};

/// Runs shell text on a terminal of 200 columns, types a line, and returns the output. `$JL` is `juju-local`.
fn on_terminal(local: &Local, text: &str, typed: &str) -> String {
    let ended = finish(
        Command::new("sh")
            .args([
                "-c",
                r#"echo "$1" | script -qc "stty cols 200 rows 50; $0" /dev/null"#,
                text,
                typed,
            ])
            .env("JL", env!("CARGO_BIN_EXE_juju-local"))
            .env("JUJU_LOCAL_STATE", local.state())
            .envs([("SHELL", "/bin/sh"), ("TERM", "xterm"), ("NO_COLOR", "1")]),
    );
    assert!(ended.status.success(), "{}", ended.stderr);
    ended.stdout
}

#[test]
fn destroy_needs_a_confirmation_on_a_terminal() {
    let local = Local::new("4.0");
    for (typed, stays) in [("", true), ("no", true), ("y", false)] {
        let shown = on_terminal(&local, r#""$JL" destroy"#, typed);
        assert!(shown.contains("Continue [y/N]?"), "{shown}");
        assert_eq!(local.state().exists(), stays, "{typed:?}: {shown}");
    }
}

#[test]
fn destroy_asks_nothing_without_a_terminal_or_with_no_prompt() {
    let local = Local::new("4.0");
    let ended = local.run(&["destroy"]);
    assert!(ended.status.success(), "{}", ended.stderr);
    assert!(!ended.stderr.contains("Continue") && !local.state().exists());

    let local = Local::new("4.0");
    let shown = on_terminal(&local, r#""$JL" destroy --no-prompt"#, "no");
    assert!(!shown.contains("Continue"), "{shown}");
    assert!(!local.state().exists());
}

/// Returns the rows that a terminal shows after some output. Fails on codes that could erase earlier output.
fn screen(output: &str) -> Vec<String> {
    let mut rows = Vec::new();
    for line in output
        .replace("\u{1b}[K", "")
        .replace("\u{1b}[J", "")
        .replace('\r', "")
        .lines()
    {
        let moved = line
            .strip_prefix("\u{1b}[")
            .and_then(|rest| rest.split_once('A'));
        let (up, row) = moved.unwrap_or(("0", line));
        assert!(!row.contains('\u{1b}'), "{line:?}");
        rows.truncate(rows.len() - up.parse::<usize>().unwrap());
        rows.push(row.to_owned());
    }
    rows.retain(|row| !row.is_empty());
    rows
}

#[test]
fn waiting_and_watching_replace_their_own_lines_and_no_others() {
    let local = Local::new("4.0");
    local.deploy("app", 2);
    let output = on_terminal(&local, r#"read -r _; echo before; "$JL" wait-for"#, "");
    assert!(output.matches("app/0").count() > 1, "{output}");
    let rows = screen(&output);
    assert_eq!((rows.len(), rows[0].as_str()), (3, "before"), "{rows:?}");
    assert!(rows[2].ends_with("app/1  active/idle ready"), "{rows:?}");

    let message = format!("{}: do this", "long ".repeat(60));
    local.exec("app/0", &format!("status-set blocked '{message}'"));
    assert!(local.ok(&["status", "--format", "json"]).contains(&message));
    let message = format!("{}...", &message[..117]);
    assert!(local.ok(&["status"]).contains(&format!("{message}\n")));
    // The watch ends when it has written several tables.
    let watch = r#"read -r _; echo before; "$JL" status --watch 50ms &
        while [ "$(sed -n 's/wchar: //p' /proc/$!/io)" -lt 9000 ]; do sleep 0.05; done; kill $!"#;
    let output = on_terminal(&local, watch, "");
    assert!(output.matches("Controller").count() > 1, "{output}");
    let shown = screen(&output).concat();
    assert!(
        shown.starts_with("beforeModel") && shown.contains(&message),
        "{shown}"
    );
    assert_eq!(shown.matches("Controller").count(), 1, "{shown}");
}

#[test]
fn bash_completes_commands_and_flags() {
    let script = r#"source <("$0" completion bash)
        COMP_WORDS=(juju-local "$@") COMP_CWORD=$#
        $(complete -p juju-local | sed 's/.*-F //') "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
        echo "${COMPREPLY[@]}""#;
    for (typed, expected) in [
        ("depl", "deploy"),
        ("add-unit --wa", "--wait"),
        ("handle reb", "reboot"),
    ] {
        let ended = finish(
            Command::new("bash")
                .args(["-c", script, env!("CARGO_BIN_EXE_juju-local")])
                .args(typed.split(' ')),
        );
        assert_eq!(ended.stdout.trim(), expected, "{}", ended.stderr);
    }
}
