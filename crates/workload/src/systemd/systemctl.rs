//! Runs the programs of systemd, each call with a time limit.

use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use crate::WorkloadError;
use crate::limits::{JOURNAL_LINES, LOG_TAIL_BYTES, SYSTEMCTL_LIMIT};

/// The state of a systemd unit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shown {
    /// `active`, `activating`, `deactivating`, `inactive` or `failed`.
    pub active: String,
    /// The substate, for instance `start-pre` or `auto-restart`.
    pub sub: String,
    /// Pid of the main process, if there is one.
    pub main_pid: Option<u32>,
    /// Whether systemd has a pending job for the unit.
    pub job: bool,
    /// Exit code or signal of the last main process.
    pub exit: i32,
}

impl Shown {
    /// Parses the output of `systemctl show`.
    fn parse(text: &str) -> Self {
        let value = |name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
                .unwrap_or_default()
                .trim()
        };
        let number = |name: &str| value(name).parse::<u32>().ok().filter(|found| *found != 0);
        Self {
            active: value("ActiveState").to_owned(),
            sub: value("SubState").to_owned(),
            main_pid: number("MainPID"),
            job: number("Job").is_some(),
            exit: value("ExecMainStatus").parse().unwrap_or_default(),
        }
    }

    /// Returns whether nothing runs and nothing is about to start.
    pub fn is_down(&self) -> bool {
        !self.job
            && self.main_pid.is_none()
            && matches!(self.active.as_str(), "inactive" | "failed")
    }

    /// Returns whether the last start failed and no other one is in progress.
    pub fn has_failed(&self) -> bool {
        !self.job && (self.active == "failed" || self.sub == "auto-restart")
    }
}

/// Returns the state of a unit. A unit that systemd does not know is inactive.
pub async fn show(unit: &str) -> Result<Shown, WorkloadError> {
    let properties = "--property=ActiveState,SubState,MainPID,Job,ExecMainStatus";
    Ok(Shown::parse(
        &systemctl(&["show", properties, "--", unit]).await?,
    ))
}

/// Runs `systemctl` and returns its output.
pub async fn systemctl(arguments: &[&str]) -> Result<String, WorkloadError> {
    run("systemctl", arguments, SYSTEMCTL_LIMIT).await
}

/// Runs a program and returns its output.
///
/// # Errors
///
/// [`WorkloadError::Tool`] if it cannot be run, fails, or takes longer than `limit`.
pub async fn run(
    program: &str,
    arguments: &[&str],
    limit: Duration,
) -> Result<String, WorkloadError> {
    let output = output(program, arguments, limit)
        .await
        .map_err(|reason| tool_error(program, arguments, reason))?;
    stdout_of(program, arguments, &output)
}

/// Runs `journalctl` and returns the matching lines. No match is not an error.
///
/// # Errors
///
/// Like [`run`].
pub async fn journalctl(arguments: &[&str]) -> Result<String, WorkloadError> {
    const PROGRAM: &str = "journalctl";
    let output = output(PROGRAM, arguments, SYSTEMCTL_LIMIT)
        .await
        .map_err(|reason| tool_error(PROGRAM, arguments, reason))?;
    journal_lines(arguments, &output)
}

/// Evaluates the result of `journalctl`. If there is nothing new since a cursor,
/// some versions (systemd 252 among them) exit with status 1 and print nothing.
fn journal_lines(arguments: &[&str], output: &Output) -> Result<String, WorkloadError> {
    let nothing = output.stdout.is_empty() && output.stderr.trim_ascii().is_empty();
    if output.status.code() == Some(1) && nothing {
        return Ok(String::new());
    }
    stdout_of("journalctl", arguments, output)
}

fn stdout_of(program: &str, arguments: &[&str], output: &Output) -> Result<String, WorkloadError> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = one_line(&String::from_utf8_lossy(&output.stderr), LOG_TAIL_BYTES);
    let reason = format!("{}: {stderr}", output.status);
    Err(tool_error(program, arguments, reason))
}

fn tool_error(program: &str, arguments: &[&str], reason: String) -> WorkloadError {
    WorkloadError::Tool {
        command: format!("{program} {}", arguments.join(" ")),
        reason,
    }
}

/// Runs a program to its end and returns the result, whatever its status. The error says why it could not be run.
async fn output(program: &str, arguments: &[&str], limit: Duration) -> Result<Output, String> {
    let answer = Command::new(program)
        .args(arguments)
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    tokio::time::timeout(limit, answer)
        .await
        .map_err(|_| format!("it did not end within {} s", limit.as_secs()))?
        .map_err(|error| error.to_string())
}

/// Returns the state of the system, for instance `running`, `degraded` or `stopping`.
pub async fn state() -> Result<String, WorkloadError> {
    // The exit status only says whether the state is `running`.
    let output = output("systemctl", &["is-system-running"], SYSTEMCTL_LIMIT)
        .await
        .map_err(|reason| WorkloadError::Tool {
            command: "systemctl is-system-running".to_owned(),
            reason,
        })?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the last lines of a unit in the journal since a time, joined to one line.
pub async fn journal(unit: &str, since_s: u64) -> String {
    journal_end(unit, since_s, JOURNAL_LINES, LOG_TAIL_BYTES).await
}

/// As [`journal`], with other bounds.
pub async fn journal_end(unit: &str, since_s: u64, lines_max: u32, bytes_max: u64) -> String {
    let since = format!("--since=@{since_s}");
    let lines = format!("--lines={lines_max}");
    let unit = format!("--unit={unit}");
    let arguments = [
        unit.as_str(),
        &since,
        &lines,
        "--output=cat",
        "--no-pager",
        "--quiet",
    ];
    match journalctl(&arguments).await {
        Ok(text) => one_line(&text, bytes_max),
        Err(error) => format!("({error})"),
    }
}

/// Joins the lines of a text, and returns the end of the result.
fn one_line(text: &str, bytes_max: u64) -> String {
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let line = lines.join(" | ");
    if line.is_empty() {
        return "(empty)".to_owned();
    }
    let surplus = line
        .len()
        .saturating_sub(usize::try_from(bytes_max).unwrap_or(usize::MAX));
    let begin = (surplus..line.len())
        .find(|at| line.is_char_boundary(*at))
        .unwrap_or(0);
    line[begin..].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_a_unit_is_parsed() {
        for (text, down, failed, pid) in [
            (
                "ActiveState=active\nSubState=running\nMainPID=42\nExecMainStatus=0\nJob=",
                false,
                false,
                Some(42),
            ),
            (
                "ActiveState=activating\nSubState=start-pre\nMainPID=0\nJob=77",
                false,
                false,
                None,
            ),
            (
                "ActiveState=activating\nSubState=auto-restart\nMainPID=0\nExecMainStatus=1",
                false,
                true,
                None,
            ),
            (
                "ActiveState=activating\nSubState=auto-restart\nMainPID=0\nJob=5",
                false,
                false,
                None,
            ),
            (
                "ActiveState=failed\nSubState=failed\nMainPID=0\nExecMainStatus=9",
                true,
                true,
                None,
            ),
            (
                "ActiveState=inactive\nSubState=dead\nMainPID=0\nJob=0",
                true,
                false,
                None,
            ),
            (
                "ActiveState=inactive\nSubState=dead\nMainPID=0\nJob=12",
                false,
                false,
                None,
            ),
        ] {
            let shown = Shown::parse(text);
            assert_eq!(
                (shown.is_down(), shown.has_failed(), shown.main_pid),
                (down, failed, pid),
                "{text}"
            );
        }
    }

    #[test]
    fn only_the_end_of_a_long_text_is_returned() {
        assert_eq!(one_line("\n a \n\nb\n", 100), "a | b");
        assert_eq!(one_line("", 100), "(empty)");
        assert_eq!(one_line("äöü", 3), "ü");
    }

    #[tokio::test]
    async fn the_error_of_a_failed_program_contains_its_stderr() {
        let second = Duration::from_secs(5);
        let error = run("sh", &["-c", "echo no >&2; exit 3"], second)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("exit status: 3: no"), "{error}");
        assert!(run("/no/such/program", &[], second).await.is_err());
        let error = run("sleep", &["60"], Duration::from_millis(50))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("did not end"), "{error}");
    }
}
