//! The command line: `juju`'s commands and output formats, sent to the engine of this model.
//!
//! | module | content |
//! |---|---|
//! | `arguments` | commands and flags |
//! | `connect` | the engine's socket, and the start of the engine |
//! | `commands` | commands that send one request and print little |
//! | `tasks` | `run`, `exec`, operations and tasks |
//! | `lists` | commands that print one table |
//! | `offers` | offers and consumes endpoints across models |
//! | `wait`, `progress` | waiting for units, and what is shown meanwhile |
//! | `live` | text on a terminal that is replaced in place |
//! | `status`, `table` | the tables of `status` and their layout |
//! | `secrets`, `ssh`, `storage`, `debug_log` | the commands of these names |
//! | `primary` | the command `connect` |
//! | `output` | JSON, YAML, and text output that tolerates a closed pipe |

mod arguments;
mod commands;
mod connect;
mod debug_log;
mod input;
mod lists;
mod live;
mod offers;
mod output;
mod primary;
mod progress;
#[cfg(test)]
mod properties;
mod secrets;
mod ssh;
mod status;
mod storage;
mod table;
mod tasks;

mod wait;

use std::path::Path;
use std::process::ExitCode;

use clap::Parser as _;

use arguments::{Arguments, Command};

/// How a command ended when it did not fail.
type Done = anyhow::Result<ExitCode>;

/// Parses the command line, runs the command and returns its exit status.
///
/// `engine` runs the engine for a state directory until it ends. `inside`
/// starts a container. They are called for the hidden commands of these names.
pub fn main(
    engine: impl Fn(&Path) -> anyhow::Result<()>,
    inside: impl Fn(&Path) -> anyhow::Result<()>,
) -> ExitCode {
    // clap itself prints usage errors, and exits with status 2 like Juju.
    let arguments = Arguments::parse();
    match run(arguments, engine, inside) {
        Ok(code) => code,
        Err(error) => {
            output::note(&format!("ERROR {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(
    arguments: Arguments,
    engine: impl Fn(&Path) -> anyhow::Result<()>,
    inside: impl Fn(&Path) -> anyhow::Result<()>,
) -> Done {
    if let Command::Inside { spec } = &arguments.command {
        inside(spec)?;
        return Ok(ExitCode::SUCCESS);
    }
    let state = crate::models::state_directory(arguments.state, arguments.model.as_deref())?;
    if matches!(arguments.command, Command::Engine) {
        engine(&state)?;
        return Ok(ExitCode::SUCCESS);
    }
    let model = connect::Model::new(state);
    let done = send(&model, arguments.command);
    if let Some(full) = model.full_disk() {
        output::note(&format!("WARNING {full}"));
    }
    done
}

/// Runs a command of the user.
fn send(model: &connect::Model, command: Command) -> Done {
    match command {
        Command::Engine | Command::Inside { .. } => Ok(ExitCode::SUCCESS),
        Command::Deploy(given) => commands::deploy(model, given),
        Command::AddUnit(given) => commands::add_unit(model, given),
        Command::RemoveUnit(given) => commands::remove_unit(model, given),
        Command::ScaleApplication(given) => commands::scale(model, &given),
        Command::RemoveApplication(given) => commands::remove_application(model, given),
        Command::Refresh(given) => commands::refresh(model, given),
        Command::Integrate { endpoints, wait } => commands::integrate(model, endpoints, &wait),
        Command::Offer { endpoints, name } => offers::offer(model, &endpoints, name),
        Command::Consume { offer, name } => offers::consume(model, &offer, name),
        Command::RemoveRelation { endpoints, force } => {
            commands::remove_relation(model, endpoints, force)
        }
        Command::Config(given) => commands::config(model, given),
        Command::Status(given) => status::status(model, &given),
        Command::WaitFor(given) => wait::wait_for(model, &given),
        Command::ShowUnit { units, format } => commands::show_unit(model, &units, format),
        Command::Run(given) => tasks::run(model, &given),
        Command::Exec(given) => tasks::exec(model, given),
        Command::Actions {
            application,
            format,
        } => tasks::actions(model, &application, format),
        Command::Operations { format } => tasks::operations(model, format),
        Command::ShowOperation { id, format } => tasks::show_operation(model, id, format),
        Command::ShowTask { id, format } => tasks::show_task(model, id, format),
        Command::CancelTask { ids } => tasks::cancel(model, ids),
        Command::Resolved {
            units,
            all,
            no_retry,
        } => commands::resolved(model, units, all, no_retry),
        Command::DebugLog(given) => debug_log::debug_log(model, &given),
        Command::AddSecret(given) => secrets::add(model, given),
        Command::UpdateSecret(given) => secrets::update(model, given),
        Command::GrantSecret {
            secret,
            applications,
        } => secrets::grant(model, secret, applications),
        Command::RevokeSecret {
            secret,
            applications,
        } => secrets::revoke(model, secret, applications),
        Command::RemoveSecret { secret } => secrets::remove(model, secret),
        Command::Secrets { format } => secrets::list(model, format),
        Command::ShowSecret(given) => secrets::show(model, given),
        Command::Storage { format } => storage::list(model, format),
        Command::AddStorage { unit, storage } => storage::add(model, &unit, &storage),
        Command::AttachStorage { unit, storage } => storage::attach(model, unit, &storage),
        Command::DetachStorage { storage } => storage::detach(model, &storage),
        Command::RemoveStorage { storage, force } => storage::remove(model, &storage, force),
        Command::Models { format } => lists::models(model, format),
        Command::Spaces { format } => lists::spaces(model, format),
        Command::AddSpace { name } => commands::add_space(model, name),
        Command::Bind {
            application,
            bindings,
        } => commands::bind(model, application, &bindings),
        Command::Expose(given) => commands::expose(model, given.application, true),
        Command::Unexpose { application } => commands::expose(model, application, false),
        Command::Trust(given) => commands::trust(model, given),
        Command::AttachResource(given) => commands::attach_resource(model, given),
        Command::RemoveMachine(given) => commands::remove_machine(model, &given),
        Command::ShowStatusLog(given) => lists::status_log(model, given),
        Command::Ssh { unit, command } => ssh::ssh(model, &unit, &command),
        Command::Connect(given) => primary::connect(model, &given),
        Command::Completion { shell } => commands::completion(shell),
        Command::Handle { handle } => commands::handle(model, handle),
        Command::Destroy { no_prompt } => commands::destroy(model, no_prompt),
    }
}
