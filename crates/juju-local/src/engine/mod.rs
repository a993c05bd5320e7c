//! The engine: the controller and the unit agents of one model, in one process.
//!
//! | module | content |
//! |---|---|
//! | `model`, with `life`, `committed` and `secret` | the controller's state, saved in one file |
//! | `state` | the model together with the state that exists only in memory |
//! | `agent` | one thread per unit, which runs hooks and commands |
//! | `resolver` | decides a unit's next operation; pure |
//! | `requests`, `deploy`, `offers`, `user_secrets`, `handles` | requests of the command line |
//! | `run` | processes and their environment |
//! | `tools` | implementation of the hook tools |
//! | `commit` | applies the changes of a hook, all or none |
//! | `clock` | leases, removals and timers |
//! | `reboot` | units that lost their processes while no engine ran |
//! | `removal` | removal of units, applications, relations and storage |
//! | `history` | the past statuses of units |
//! | `hook` | hooks and their names |
//! | `secrets`, `secret_uri` | owners, readers and revisions of secrets, and their names |
//! | `other_models`, `remote` | relations across models |
//! | `spaces` | spaces, and the addresses of endpoints |
//! | `driver` | the program that creates a machine for each unit |
//! | `home` | the machine or pod of a unit |
//! | `pods` | pods, as on Kubernetes |
//! | `link` | the engine's socket |

mod agent;
mod clock;
mod commands;
mod commit;
mod committed;
mod context;
mod deploy;
mod driver;
mod find;
mod handles;
mod history;
mod home;
mod hook;
mod hooks;
mod life;
pub mod link;
mod log;
mod model;
mod network;
mod offers;
mod other_models;
mod paths;
pub mod pods;
mod processes;
mod random;
mod reboot;
mod relations;
mod remote;
mod removal;
mod requests;
mod resolver;
mod run;
mod scheduling;
mod secret;
mod secret_uri;
mod secrets;
mod spaces;
mod state;
mod status;
mod storage;
mod subordinates;
mod tasks;
mod tools;
mod user_secrets;

use std::fs::{self, OpenOptions};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use rustix::fs::{FlockOperation, flock};
use rustix::net::sockopt::socket_peercred;
use rustix::process::Signal;

use crate::api::{JujuExecCall, Request, Response, ToolEnd};
use crate::limits::LINE_MAX;

use model::{Model, later};
use paths::Paths;
use state::{Command, Engine};

/// Runs the engine of a state directory until it is told to end.
///
/// # Errors
///
/// If another engine runs there, or the directory or the network cannot be used.
pub fn run(root: &Path) -> Result<()> {
    let paths = Paths::new(root);
    let lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(paths.lock())
        .context("cannot open the engine's lock file")?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive)
        .context("cannot lock the state directory; another engine runs there")?;
    let (model, _network) = open(&paths)?;
    let program = std::env::current_exe().context("cannot find the own program")?;
    // Even on a full disk the engine has to start, so that it can destroy the model.
    let program = paths.store_program(&program).unwrap_or_else(|error| {
        log::note(&format!("{error:#}"));
        program
    });
    let engine = Arc::new(Engine::new(paths, program, model));
    recover(&engine)?;
    let listener = link::listen(&engine.paths.socket())?;
    pods::roll_all(&engine);
    let clock = Arc::clone(&engine);
    std::thread::spawn(move || clock::run(&clock));
    for stream in listener.incoming() {
        let Ok(stream) = stream else { continue };
        let engine = Arc::clone(&engine);
        std::thread::spawn(move || {
            // A client that disconnects early is not an error of the engine.
            let _ = serve(&engine, &stream);
        });
    }
    Ok(())
}

/// Loads or creates the model, and reserves its network.
fn open(paths: &Paths) -> Result<(Model, Option<std::net::TcpListener>)> {
    if let Some(mut model) = paths.load()? {
        // Another process may have reserved the network while no engine ran. The units' addresses still work.
        let network = network::take(model.network)
            .map_err(|error| log::note(&format!("{error:#}")))
            .ok();
        let until = later(Timestamp::now(), model.settings.lease_seconds);
        for application in model.applications.values_mut() {
            if let Some(lease) = &mut application.lease {
                // Nobody could renew the leases while the controller was down.
                lease.until = lease.until.max(until);
            }
        }
        return Ok((model, network));
    }
    let foreign = fs::read_dir(&paths.root)
        .with_context(|| format!("cannot read {}", paths.root.display()))?
        .flatten()
        .find(|entry| {
            !entry
                .file_name()
                .to_str()
                .is_some_and(|name| Paths::made().contains(&name))
        });
    if let Some(entry) = foreign {
        bail!(
            "cannot use {} as a state directory: it holds {}, which is not the engine's",
            paths.root.display(),
            entry.file_name().display()
        );
    }
    let (network, listener) = network::reserve(&paths.root)?;
    let hex = random::random_hex(32);
    let part = |from: usize, to: usize| hex.get(from..to).unwrap_or_default().to_owned();
    let uuid = format!(
        "{}-{}-4{}-8{}-{}",
        part(0, 8),
        part(8, 12),
        part(13, 16),
        part(17, 20),
        part(20, 32)
    );
    let name = paths
        .root
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or("default");
    let mut model = Model::new(name, &uuid, network);
    model.settings.seed = random::random();
    paths.save(&model)?;
    Ok((model, Some(listener)))
}

/// Takes over from an engine that has ended. The hooks and tasks that it was running count as failed.
fn recover(engine: &Arc<Engine>) -> Result<()> {
    let mut state = engine.lock();
    let spaces = state.model.spaces.values();
    state.networks = spaces.filter_map(|it| network::take(*it).ok()).collect();
    reboot::recover(engine, &mut state);
    let names: Vec<String> = state.model.units.keys().cloned().collect();
    for name in names {
        let running: Vec<_> = state
            .model
            .tasks
            .values()
            .filter(|task| task.unit == name && task.completed.is_none())
            .filter_map(|task| task.process)
            .collect();
        for (pid, since) in running {
            if processes::started(pid) == Some(since) {
                processes::signal_group(pid, Signal::KILL);
            }
        }
        tasks::interrupt(&mut state.model, &name);
        hooks::restart_agent(engine, &mut state, &name);
        links(engine, &name)?;
        if let Some(unit) = state.model.units.get_mut(&name)
            && unit.agent.current == "executing"
        {
            unit.agent = model::Status::now("idle", "");
        }
    }
    engine.save(&state);
    Ok(())
}

/// Creates a unit's tools directory: one link per hook tool, and `juju-exec`.
///
/// # Errors
///
/// If a link cannot be made.
fn links(engine: &Engine, unit: &str) -> Result<()> {
    let (tools, agent) = (engine.paths.tools(unit), engine.paths.agent(unit));
    for directory in [&tools, &agent] {
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot make {}", directory.display()))?;
    }
    let link = |target: &Path, at: &Path| -> Result<()> {
        if fs::read_link(at).is_ok_and(|present| present == target) {
            return Ok(());
        }
        let _ = fs::remove_file(at);
        symlink(target, at).with_context(|| format!("cannot make {}", at.display()))
    };
    for name in tools::TOOLS
        .iter()
        .map(|(name, _)| *name)
        .chain(["juju-exec"])
    {
        link(&engine.program, &tools.join(name))?;
    }
    link(
        Path::new("../../engine.socket"),
        &agent.join("agent.socket"),
    )
}

/// Answers one connection: one request, one response.
fn serve(engine: &Arc<Engine>, mut stream: &UnixStream) -> Result<()> {
    stream
        .set_read_timeout(Some(crate::limits::ANSWER_TIMEOUT))
        .context("cannot limit the wait for a request")?;
    let mut line = String::new();
    BufReader::new(stream.take(LINE_MAX))
        .read_line(&mut line)
        .context("cannot read a request")?;
    if line.is_empty() {
        return Ok(());
    }
    let mut end = false;
    let response = match serde_json::from_str::<Request>(&line) {
        Err(error) => Response::Error(format!("cannot understand the request: {error}")),
        Ok(Request::Ping) => Response::Done,
        Ok(Request::HookTool(call)) => {
            let caller = socket_peercred(stream).map(|caller| caller.pid).ok();
            Response::Tool(tools::answer(engine, &mut engine.lock(), call, caller))
        }
        Ok(Request::JujuExec(call)) => Response::Tool(juju_exec(engine, call)),
        Ok(Request::Destroy) => match destroy(engine) {
            Ok(()) => {
                end = true;
                Response::Done
            }
            Err(error) => Response::Error(format!("{error:#}")),
        },
        Ok(request) => requests::answer(engine, request).unwrap_or_else(Response::Error),
    };
    let mut text = serde_json::to_vec(&response).context("cannot write a response")?;
    text.push(b'\n');
    stream.write_all(&text).context("cannot send a response")?;
    if end {
        std::process::exit(0);
    }
    Ok(())
}

/// Queues a command of `juju-exec` and waits for its end.
fn juju_exec(engine: &Arc<Engine>, call: JujuExecCall) -> ToolEnd {
    let failed = |text: String| ToolEnd {
        code: 1,
        stderr: format!("ERROR {text}\n"),
        ..ToolEnd::default()
    };
    let (reply, end) = channel();
    {
        let mut state = engine.lock();
        if !state.model.units.contains_key(&call.unit) {
            return failed(format!("unit {:?} not found on this machine", call.unit));
        }
        let queue = state.commands.entry(call.unit.clone()).or_default();
        queue.push_back(Command { call, reply });
        engine.wake();
    }
    end.recv()
        .unwrap_or_else(|_| failed("unit is gone".to_owned()))
}

/// Ends all processes of the model and removes what the engine has made.
fn destroy(engine: &Arc<Engine>) -> Result<()> {
    let (uuid, cut, homes, pods_of) = {
        let mut state = engine.lock();
        state.ending = true;
        let model = &state.model;
        let cut: Vec<_> = model
            .units
            .values()
            .filter(|unit| unit.cut && !model.settings.has_machines())
            .flat_map(|unit| spaces::addresses(model, unit))
            .collect();
        let homes: Vec<_> = model
            .units
            .keys()
            .filter_map(|unit| home::Home::of(engine, model, unit))
            .collect();
        let pods_of = model.settings.has_pods().then(|| model.clone());
        (model.uuid.clone(), cut, homes, pods_of)
    };
    engine.wake();
    for address in cut {
        let _ = network::cut(address, false);
    }
    let left = processes::end_all(
        &processes::Marks {
            environment: vec![format!("JUJU_MODEL_UUID={uuid}")],
            folders: vec![
                engine.paths.root.join("agents"),
                engine.paths.root.join("storage"),
            ],
        },
        true,
    );
    if !left.is_empty() {
        bail!("cannot end processes {left:?} of the model");
    }
    // Nothing of a pod is kept, so its processes need no orderly end.
    let verb = if pods_of.is_some() { "kill" } else { "down" };
    // A failure does not prevent the removal of the others.
    let failed: Vec<String> = homes
        .iter()
        .filter_map(|home| home.control(verb).err())
        .map(|error| format!("{error:#}"))
        .collect();
    ensure!(failed.is_empty(), "{}", failed.join("; "));
    if let Some(model) = &pods_of {
        pods::cluster_down(model);
    }
    for name in Paths::made() {
        let path = engine.paths.root.join(name);
        let removed = match fs::symlink_metadata(&path) {
            Ok(data) if data.is_dir() => fs::remove_dir_all(&path),
            Ok(_) => fs::remove_file(&path),
            Err(_) => continue,
        };
        removed.with_context(|| format!("cannot remove {}", path.display()))?;
    }
    // Fails if somebody else has created files there, and then the directory stays.
    let _ = fs::remove_dir(&engine.paths.root);
    Ok(())
}

/// Returns whether there is a hook tool of that name.
#[must_use]
pub fn is_hook_tool(name: &str) -> bool {
    tools::TOOLS.iter().any(|(tool, _)| *tool == name)
}

#[cfg(test)]
mod tests;
