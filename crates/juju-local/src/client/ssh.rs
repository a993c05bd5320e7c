//! `ssh`: a shell on a unit's machine.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, bail};

use super::connect::{Model, unexpected};
use super::{Done, output};
use crate::api::{Request, Response};

/// Shell text that opens the best shell of a machine.
const INTERACTIVE: &str = "command -v bash >/dev/null && exec bash; exec sh";

/// Replaces this process with a shell on a unit's machine. As with `ssh`, the words are joined without quotes.
///
/// # Errors
///
/// If the machine does not run, or the command would shut down the user's own machine.
pub fn ssh(model: &Model, unit: &str, words: &[String]) -> Done {
    let Response::Shell(shell) = model.ask(&Request::Shell(unit.to_owned()))? else {
        return unexpected();
    };
    let text = words.join(" ");
    if shell.is_here && shuts_down(&text) {
        bail!(
            "cannot run `{text}` on {unit}: it would shut down your own machine; use `juju-local handle reboot {unit}`"
        );
    }
    if shell.is_here && text.is_empty() {
        output::note(&format!(
            "{unit} runs on your own machine, and so does this shell. `exit` ends it."
        ));
    }
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":");
    path.push(&shell.tools);
    let error = Command::new(&shell.program)
        .args(&shell.arguments)
        .arg(if text.is_empty() { INTERACTIVE } else { &text })
        .current_dir(&shell.directory)
        .envs(shell.environment.iter().filter_map(|it| it.split_once('=')))
        .env("PATH", path)
        .exec();
    Err(error).with_context(|| format!("cannot start a shell on {unit}"))
}

/// Recognises the usual commands that stop a machine, which people copy from guides that are written for Juju.
fn shuts_down(text: &str) -> bool {
    text.split([';', '&', '|', '\n']).any(|command| {
        let mut words = command
            .split_whitespace()
            .filter_map(|word| word.rsplit('/').next());
        let verb =
            words.find(|word| !word.starts_with('-') && !["sudo", "systemctl"].contains(word));
        matches!(verb, Some("reboot" | "shutdown" | "poweroff" | "halt"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_stop_a_machine_are_recognised() {
        for text in [
            "sudo reboot",
            "sync && /sbin/shutdown -r now",
            "sudo -n systemctl poweroff",
        ] {
            assert!(shuts_down(text), "{text}");
        }
        for text in [
            "",
            "last reboot",
            "store-cli shutdown",
            "sudo systemctl status",
        ] {
            assert!(!shuts_down(text), "{text}");
        }
    }
}
