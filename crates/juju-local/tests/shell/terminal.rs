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
fn destroy_needs_a_confirmation() {
    let local = Local::new("4.0");
    assert!(local.refused(&["destroy"]).contains("add --no-prompt"));
    for (typed, stays) in [("", true), ("no", true), ("y", false)] {
        let shown = on_terminal(&local, r#""$JL" destroy"#, typed);
        assert!(shown.contains("Continue [y/N]?"), "{shown}");
        assert_eq!(local.state().exists(), stays, "{typed:?}: {shown}");
    }
}
