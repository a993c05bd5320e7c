//! The services of a unit, as systemd runs them: each with its steps before a start and after a failure.

use std::{path::Path, time::Duration};

use planner::observation::Process as Runs;
use testkit::models::Millis;
use valkey_operator::{daemons::gateway, offline::pre_start, watcher};
use workload::{
    Service, Stop, Stopped, WorkloadError,
    limits::{
        SERVICE_POLL, SERVICE_RESTART_PAUSE, SERVICE_START_LIMIT, START_PERMIT_LIMIT, START_SETTLE,
    },
};

use crate::{
    faults, losses,
    machine::{SlowStart, Task, layout},
    oracles,
    process::{Process, Purpose},
    script::Fault,
    world::{Ctx, World, ms},
};

/// Returns whether the program of a service is running.
pub fn runs(world: &World, unit: u8, service: Service) -> bool {
    let Some(machine) = world.machines.get(&unit).filter(|machine| machine.on) else {
        return false;
    };
    let (server, sentinel) = world.cluster.processes_on(&machine.host);
    match service {
        Service::Server => server == Runs::Running,
        Service::Sentinel => sentinel == Runs::Running,
        Service::Watch => machine.watches(),
        Service::Backup => false,
        Service::Gateway => machine.has_gateway(),
    }
}

/// Waits until the program of a service is no longer running.
pub async fn ended(ctx: &Ctx, unit: u8, service: Service) {
    loop {
        let news = ctx.with(|world| {
            let machine = world.machines.get(&unit)?;
            runs(world, unit, service).then(|| machine.news.clone())
        });
        match news {
            Some(news) => news.notified().await,
            None => return,
        }
    }
}

/// Starts the task that keeps a service running, unless there is one already.
pub fn begin(ctx: &Ctx, unit: u8, service: Service) {
    let begun = ctx.with(|world| {
        let machine = world.machines.get_mut(&unit)?;
        let known = machine.service(service);
        Some(known.task.as_ref().is_some_and(Task::is_running))
    });
    if begun != Some(false) {
        return;
    }
    let process = Process::new(ctx, unit, Purpose::Service);
    let kept = keep(ctx.clone(), unit, service);
    let task = Task::run(&process, kept);
    ctx.with(|world| {
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.service(service).task = Some(task);
        }
    });
}

/// Starts the services that start at boot. Sentinel comes before the server, whose pre-start check asks it.
pub fn boot(ctx: &Ctx, unit: u8) {
    for service in [
        Service::Gateway,
        Service::Sentinel,
        Service::Server,
        Service::Watch,
    ] {
        let enabled = ctx.with(|world| {
            let machine = world.machines.get_mut(&unit);
            machine.is_some_and(|machine| machine.service(service).enabled)
        });
        if enabled {
            begin(ctx, unit, service);
        }
    }
}

/// Runs a service, and restarts it after failures.
async fn keep(ctx: Ctx, unit: u8, service: Service) {
    loop {
        let well = match service {
            Service::Server => {
                Box::pin(pre_start::run(&layout().offline_state_file()))
                    .await
                    .is_ok()
                    && start_server(&ctx, unit)
                    && {
                        ended(&ctx, unit, service).await;
                        ctx.with(|world| {
                            let host = world.host(unit).map(str::to_owned);
                            let well = host.is_some_and(|host| world.cluster.ended_well(&host));
                            if !well {
                                crate::durable::server_failed(world, unit);
                            }
                            well
                        })
                    }
            }
            Service::Sentinel => {
                // Without its passwords, Sentinel is not started at all. This does not count as a failure.
                if !ctx.with(|world| start_sentinel(world, unit)) {
                    return;
                }
                ended(&ctx, unit, service).await;
                false
            }
            Service::Backup => panic!("no simulated application has a store"),
            Service::Watch | Service::Gateway => {
                set_running(&ctx, unit, service, true);
                let ended = if service == Service::Watch {
                    Box::pin(watcher::watch(&layout().watch_file())).await
                } else {
                    Box::pin(gateway::run_for(&layout().gateway_file(), async |door| {
                        crate::durable::write(&ctx, unit, door).await;
                    }))
                    .await
                };
                set_running(&ctx, unit, service, false);
                ctx.with(|world| {
                    world.note_of(unit, 71, || {
                        format!("{service} of valkey/{unit} ends: {ended:?}")
                    });
                });
                false
            }
        };
        if well {
            return;
        }
        ctx.with(|world| {
            if let Some(machine) = world.machines.get_mut(&unit) {
                machine.service(service).failures += 1;
            }
        });
        ctx.sleep(ms(SERVICE_RESTART_PAUSE)).await;
    }
}

fn set_running(ctx: &Ctx, unit: u8, service: Service, runs: bool) {
    ctx.with(|world| {
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.service(service).runs = runs;
            machine
                .gateway_hangs
                .take_if(|_| service == Service::Gateway);
        }
    });
}

/// Returns a file of a unit as text.
fn text(world: &World, unit: u8, path: &Path) -> Option<String> {
    let file = world.machines.get(&unit)?.files.get(path)?;
    Some(String::from_utf8_lossy(file).into_owned())
}

/// Starts the server from its files. Returns false if they are missing.
fn start_server(ctx: &Ctx, unit: u8) -> bool {
    let layout = layout();
    let files = ctx.with(|world| {
        text(world, unit, &layout.server_config()).zip(text(world, unit, &layout.server_users()))
    });
    let Some((settings, users)) = files else {
        return false;
    };
    if let Some(SlowStart::Silent(takes)) = ctx.with(|world| launch(world, unit, &settings, &users))
    {
        let started_at = ctx.now();
        faults::heal(ctx, takes, "start", move |world| {
            let machine = world.machines.get(&unit);
            // A frozen machine resumes its server itself.
            let same =
                machine.filter(|it| it.server_started_at == started_at && !it.gate.is_closed());
            if let Some(machine) = same {
                world.cluster.thaw_server(&machine.host);
            }
        });
    }
    true
}

/// Starts the server's process, unless it runs. Returns how the start is slow, if it is.
fn launch(world: &mut World, unit: u8, settings: &str, users: &str) -> Option<SlowStart> {
    if runs(world, unit, Service::Server) {
        return None;
    }
    let machine = world.machines.get_mut(&unit)?;
    machine.server_started_at = world.now;
    let (host, slow) = (machine.host.clone(), machine.slow_starts.pop());
    let follow = settings
        .lines()
        .find_map(|line| line.strip_prefix("replicaof ")?.split(' ').next());
    oracles::server_starts(world, unit, follow);
    if let Some(SlowStart::Refuses(duration) | SlowStart::Silent(duration)) = slow {
        world.note_of(unit, 74, || {
            format!("the start of valkey/{unit} is slow: {slow:?}")
        });
        // The guarantees are those for any server that does not answer.
        losses::fault_begins(world, &Fault::FreezeServer { unit, duration });
    }
    if let Some(SlowStart::Refuses(takes)) = slow {
        world.cluster.delay_start(&host, takes);
    }
    world.cluster.start_server_from(&host, settings, users);
    if let Some(SlowStart::Silent(_)) = slow {
        world.cluster.freeze_server(&host);
    }
    slow
}

/// Starts Sentinel if its files require passwords.
fn start_sentinel(world: &mut World, unit: u8) -> bool {
    let layout = layout();
    let files = text(world, unit, &layout.sentinel_config()).zip(text(
        world,
        unit,
        &layout.sentinel_users(),
    ));
    let Some(((written, users), host)) = files.zip(world.host(unit).map(str::to_owned)) else {
        return false;
    };
    let has = |text: &str, begin: &str| text.lines().any(|line| line.starts_with(begin));
    if !has(&written, "aclfile ") || !has(&users, "user default off ") {
        return false;
    }
    if !runs(world, unit, Service::Sentinel) {
        let file = world.cluster.sentinel_file(&host, &written);
        world.cluster.start_sentinel_from(&host, &file, &users);
        world.note_of(unit, 72, || format!("valkey/{unit} starts its Sentinel"));
    }
    true
}

/// Starts a service as a hook does, and waits until it has been running for a moment.
pub async fn start(ctx: &Ctx, unit: u8, service: Service) -> Result<(), WorkloadError> {
    let failures = |ctx: &Ctx| {
        ctx.with(|world| {
            let machine = world.machines.get_mut(&unit);
            machine.map_or(0, |machine| machine.service(service).failures)
        })
    };
    if ctx.with(|world| runs(world, unit, service)) {
        return Ok(());
    }
    ctx.with(|world| {
        let now = world.now;
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.service(service).enabled = true;
            if service == Service::Server {
                machine.permit_until = now + ms(START_PERMIT_LIMIT);
            }
        }
    });
    let (begun, before) = (ctx.now(), failures(ctx));
    begin(ctx, unit, service);
    let mut since: Option<Millis> = None;
    let started = loop {
        let now = ctx.now();
        if ctx.with(|world| runs(world, unit, service)) {
            if now >= *since.get_or_insert(now) + ms(START_SETTLE) {
                break Ok(());
            }
        } else if failures(ctx) > before || since.is_some() || !is_kept(ctx, unit, service) {
            ctx.with(|world| {
                if let Some(machine) = world.machines.get_mut(&unit) {
                    machine.service(service).end();
                }
            });
            break Err(WorkloadError::EndedAtOnce {
                service,
                status: std::os::unix::process::ExitStatusExt::from_raw(1 << 8),
                log: "it ended".to_owned(),
            });
        } else if now >= begun + ms(SERVICE_START_LIMIT) {
            break Err(WorkloadError::Tool {
                command: format!("systemctl start {service}"),
                reason: "it is activating".to_owned(),
            });
        }
        ctx.sleep(ms(SERVICE_POLL)).await;
    };
    ctx.with(|world| {
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.permit_until = 0;
        }
    });
    started
}

fn is_kept(ctx: &Ctx, unit: u8, service: Service) -> bool {
    ctx.with(|world| {
        let machine = world.machines.get_mut(&unit);
        machine.is_some_and(|machine| {
            let task = machine.service(service).task.as_ref();
            task.is_some_and(Task::is_running)
        })
    })
}

/// Stops a service as a hook does. The service does not start again by itself, not even at boot.
pub async fn stop(
    ctx: &Ctx,
    unit: u8,
    service: Service,
    how: Stop,
) -> Result<Stopped, WorkloadError> {
    let (ran, host) = ctx.with(|world| {
        let ran = runs(world, unit, service);
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.service(service).enabled = false;
            machine.service(service).end();
        }
        if ran {
            world.note_of(unit, 73, || format!("valkey/{unit} stops its {service}"));
        }
        (ran, world.host(unit).map(str::to_owned))
    });
    let Some(host) = host.filter(|_| ran) else {
        return Ok(Stopped::Before);
    };
    match service {
        Service::Watch | Service::Backup | Service::Gateway => return Ok(Stopped::Ended),
        Service::Sentinel => {
            ctx.with(|world| world.cluster.stop_sentinel(&host));
            return Ok(Stopped::Ended);
        }
        Service::Server => {}
    }
    let begun = ctx.now();
    let mut terminated = false;
    while ctx.with(|world| runs(world, unit, service)) {
        if !terminated {
            terminated = ctx.with(|world| world.cluster.terminate_server(&host));
        }
        if ctx.now() >= begun + ms(how.grace) {
            if how.then_kill {
                ctx.with(|world| world.cluster.kill_server(&host));
                return Ok(Stopped::Killed);
            }
            return Err(WorkloadError::StillRunning {
                service,
                pid: None,
                waited: how.grace,
            });
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(Stopped::Ended)
}

/// Kills the watcher or the gateway of a unit. systemd restarts it.
pub fn kill(ctx: &Ctx, unit: u8, service: Service) {
    let killed = ctx.with(|world| {
        let machine = world.machines.get_mut(&unit);
        machine.is_some_and(|machine| machine.service(service).end())
    });
    if killed {
        let own = ctx.clone();
        crate::machine::spawn(async move {
            own.sleep(ms(SERVICE_RESTART_PAUSE)).await;
            let wanted = own.with(|world| {
                let machine = world.machines.get_mut(&unit).filter(|machine| machine.on);
                machine.is_some_and(|machine| machine.service(service).enabled)
            });
            if wanted {
                begin(&own, unit, service);
            }
        });
    }
}

/// Makes the gateway of a unit hang: its process exists, and does nothing.
pub fn hang_gateway(ctx: &Ctx, unit: u8) {
    let process = Process::new(ctx, unit, Purpose::Service);
    let hung = Task::run(&process, std::future::pending());
    ctx.with(|world| {
        if let Some(machine) = world.machines.get_mut(&unit).filter(|it| it.has_gateway()) {
            machine.gateway_hangs.get_or_insert(world.now);
            let running = machine.service(Service::Gateway).task.replace(hung);
            running.as_ref().map(Task::kill);
        }
    });
}
