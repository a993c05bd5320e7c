//! The charm's one binary: Juju dispatches every hook and action to it.
//!
//! Without arguments it runs what the environment says. `watch`, `gateway` and `backup` are long-lived;
//! `plan` and `verify` explain without acting.

use std::{path::PathBuf, process::ExitCode};

use clap::{Parser, Subcommand};
use juju::Environment;
use valkey_operator::{
    actions,
    daemons::{backups, gateway, offline, watcher},
    dispatch, package,
    unit::logging::{self, Output},
};

/// Operates Valkey with high availability, as a Juju charm.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Wakes the charm when Sentinel announces a change; started by the charm itself.
    Watch {
        /// What to watch, written by the charm.
        #[arg(long)]
        file: PathBuf,
    },
    /// Makes, verifies and restores backups; started by the charm itself.
    Backup {
        /// The watcher's configuration.
        #[arg(long)]
        file: PathBuf,
    },
    /// Leads clients to the primary; started by the charm itself.
    Gateway {
        /// Its configuration, written by the charm.
        #[arg(long)]
        file: PathBuf,
    },
    /// Decides as what the local server may start, without Juju; run by its service before each start.
    // The services of the version before still call it by its old name.
    #[command(alias = "gate")]
    PreStart {
        /// What the charm last knew, written by the charm.
        #[arg(long)]
        file: PathBuf,
    },
    /// Switches over and saves if the machine goes down; run by the server's service when it stops.
    #[command(alias = "farewell")]
    GracefulShutdown {
        /// What the charm last knew, written by the charm.
        #[arg(long)]
        file: PathBuf,
    },
    /// Switches over, without Juju; run by the watcher before a rolling update replaces the primary's pod.
    HandOver {
        /// What the charm last knew, written by the charm.
        #[arg(long)]
        file: PathBuf,
    },
    /// Makes a replica in sync promotable, without Juju; run by the watcher where no hook does it.
    Promotable {
        /// What the charm last knew, written by the charm.
        #[arg(long)]
        file: PathBuf,
    },
    /// Prints what the charm sees and would do, without doing it; run it through `juju exec`.
    Plan,
    /// Checks the whole set and says OK, DEGRADED or FAIL; run it through `juju exec`.
    Verify,
    /// Writes the charm for machines, with this program in it, for `juju-local deploy` or `juju deploy`.
    WriteCharm {
        /// A new directory.
        directory: PathBuf,
    },
}

fn main() -> ExitCode {
    // Child processes inherit it: Sentinel creates its file again for each change, and the file contains passwords.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    // A password that was not given its unit's network must go nowhere.
    valkey::trusted::trust_only([]);
    // Dispatched hooks have no arguments; parsing them is left out of every hook's way.
    let dispatched = std::env::args_os().len() <= 1;
    let command = if dispatched {
        None
    } else {
        Arguments::parse().command
    };
    let told = |name: &str| std::env::var(name).unwrap_or_default();
    if dispatched && told("JUJU_DISPATCH_PATH").starts_with("hooks/") {
        logging::init(None, Output::Juju);
    } else {
        // Juju shows an action's stderr to whoever runs it: only what is wrong belongs there.
        let in_action = !told("JUJU_ACTION_NAME").is_empty();
        // The journal has its own times, and so has whoever reads the output of an action or a command.
        let has_times = !told("JOURNAL_STREAM").is_empty()
            || matches!(command, None | Some(Command::Plan | Command::Verify));
        let output = if has_times {
            Output::Stderr
        } else {
            Output::File
        };
        logging::init(in_action.then_some("error"), output);
    }
    // One thread is enough: a hook waits for others most of its time.
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(async {
        match command {
            Some(Command::Watch { file }) => watcher::run(&file).await.map(|()| ExitCode::SUCCESS),
            Some(Command::Backup { file }) => backups::run(&file).await.map(|()| ExitCode::SUCCESS),
            Some(Command::Gateway { file }) => Box::pin(gateway::run(&file))
                .await
                .map(|()| ExitCode::SUCCESS),
            Some(Command::PreStart { file }) => Box::pin(offline::pre_start::run(&file))
                .await
                .map(|()| ExitCode::SUCCESS),
            Some(Command::GracefulShutdown { file }) => {
                Box::pin(offline::graceful_shutdown::run(&file))
                    .await
                    .map(|()| ExitCode::SUCCESS)
            }
            Some(Command::HandOver { file }) => {
                Box::pin(offline::graceful_shutdown::hand_over(&file))
                    .await
                    .map(|()| ExitCode::SUCCESS)
            }
            Some(Command::Promotable { file }) => Box::pin(offline::promotable::run(&file))
                .await
                .map(|()| ExitCode::SUCCESS),
            Some(Command::WriteCharm { directory }) => {
                package::write_charm(&directory).map(|()| ExitCode::SUCCESS)
            }
            Some(Command::Plan) => Box::pin(dispatch::explain(Environment::from_process()?))
                .await
                .map(|()| ExitCode::SUCCESS),
            Some(Command::Verify) => {
                Box::pin(actions::verify_now(Environment::from_process()?)).await
            }
            None => {
                let env = Environment::from_process()?;
                // Its error is logged already, with the event that failed.
                let handled = Box::pin(dispatch::dispatch(env)).await;
                Ok(handled.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
            }
        }
    });
    // What still runs in the background must not keep a hook from ending.
    runtime.shutdown_background();
    logging::spill();
    result.unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    })
}
