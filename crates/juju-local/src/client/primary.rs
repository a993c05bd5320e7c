//! `connect`: a client on the primary of a Valkey application. Nothing else in this program knows Valkey.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use super::{Done, connect::Model};

/// The ports of Sentinel and server, and the flags for them. The units are on this machine, so nobody is in between.
const WAYS: [([&str; 2], &[&str]); 2] = [
    (["26379", "6379"], &[]),
    (["26380", "6380"], &["--tls", "--insecure"]),
];

/// Seconds that a Sentinel gets for its answer.
const ANSWER_SECONDS: &str = "5";

/// The arguments of `connect`.
#[derive(Debug, clap::Args)]
pub struct Connect {
    /// Valkey application
    #[arg(long, default_value = "valkey")]
    app: String,
    /// Arguments for valkey-cli; a shell if none is given
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Replaces this process with `valkey-cli`. The password is in its environment, never an argument.
///
/// # Errors
///
/// If the application has no primary, or `valkey-cli` is missing.
pub fn connect(model: &Model, given: &Connect) -> Done {
    let (application, arguments) = (&given.app, &given.arguments);
    let status = document(model, &["status"])?;
    let units = status["applications"][application]["units"].as_object();
    let units = units.with_context(|| {
        format!("cannot connect: the application {application} does not exist or has no units")
    })?;
    let label = format!("valkey-peers.{application}.app.internal_users_secret");
    let secret = document(model, &["show-secret", "--reveal", &label])?;
    let client = |mut command: Command, user: &str, host: &str, port: &str, flags: &[&str]| {
        let password = find(&secret, &format!("{user}-password")).unwrap_or_default();
        command
            .args(["--no-auth-warning", "--user", user, "-h", host, "-p", port])
            .args(flags);
        command.envs([("REDISCLI_AUTH", password), ("VALKEYCLI_AUTH", password)]);
        command
    };
    for address in units
        .values()
        .filter_map(|unit| unit["public-address"].as_str())
    {
        for ([sentinel, server], flags) in WAYS {
            let mut limited = Command::new("timeout");
            limited.args([ANSWER_SECONDS, "valkey-cli"]);
            let asked = client(
                limited,
                "charmed-sentinel-operator",
                address,
                sentinel,
                flags,
            )
            .args(["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "primary"])
            .stdin(Stdio::null())
            .output()
            .context("cannot run `timeout`")?;
            if asked.status.code() == Some(127) {
                bail!("cannot find valkey-cli: install the package valkey-tools");
            }
            let answer = String::from_utf8_lossy(&asked.stdout);
            if let [host, port] = answer.lines().collect::<Vec<_>>()[..]
                && port.parse::<u16>().is_ok()
            {
                let mut shell = client(
                    Command::new("valkey-cli"),
                    "charmed-operator",
                    host,
                    server,
                    flags,
                );
                return Err(shell.args(arguments).exec()).context("cannot run valkey-cli");
            }
        }
    }
    bail!("cannot connect: no Sentinel of {application} knows a primary; see `juju-local status`")
}

/// Returns what another command of this program prints as JSON.
fn document(model: &Model, arguments: &[&str]) -> Result<Value> {
    let output = Command::new(std::env::current_exe().context("cannot find the own program")?)
        .arg("--state")
        .arg(model.state())
        .args(arguments)
        .args(["--format", "json"])
        .output()
        .context("cannot run the own program")?;
    let why = String::from_utf8_lossy(&output.stderr);
    let found = serde_json::from_slice(&output.stdout).ok();
    found.with_context(|| {
        format!(
            "cannot connect: {}",
            why.trim().trim_start_matches("ERROR ")
        )
    })
}

/// Returns the text under `key`, at any depth.
fn find<'a>(document: &'a Value, key: &str) -> Option<&'a str> {
    let deeper = || {
        document
            .as_object()?
            .values()
            .find_map(|inner| find(inner, key))
    };
    document[key].as_str().or_else(deeper)
}
