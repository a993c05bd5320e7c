//! Emulates Juju on one machine, without a controller or a cloud.
//!
//! The program has several roles. It is the command line for users, and the engine behind it (command
//! `engine`). Called through a link with the name of a hook tool or of `juju-exec`, it is that tool.

mod api;
mod charm;
mod client;
mod engine;
mod hook_tools;
mod limits;
mod models;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called_as = arguments.next().map(PathBuf::from).unwrap_or_default();
    let name = called_as
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let rest = || {
        arguments
            .map(|text| text.to_string_lossy().into_owned())
            .collect()
    };
    if name == hook_tools::JUJU_EXEC {
        let rest: Vec<String> = rest();
        return hook_tools::juju_exec(&called_as, &rest);
    }
    if engine::is_hook_tool(name) {
        return hook_tools::run(name, rest());
    }
    client::main(engine::run, engine::pods::inside::run)
}
