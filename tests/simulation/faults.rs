//! Injects faults into the world, and ends them.

use planner::observation::Process;
use valkey_operator::offline::graceful_shutdown;
use workload::Service;

use crate::{
    availability,
    clients::CLIENT_HOST,
    juju::{Attachment, Failed, Hook, Life, agent, relations},
    losses,
    machine::{self, Machine, STORAGE, Shelved, SlowStart, Task, layout},
    oracles,
    process::{self, Purpose},
    script::Fault,
    services,
    world::{Ctx, World},
};
use testkit::models::{Disk, Millis, SentinelCommand, ServerCommand};

/// Runs the script.
pub async fn play(ctx: Ctx) {
    let faults = ctx.with(|world| world.script.faults.clone());
    ctx.with(|world| world.pending_faults += faults.len());
    for (at, fault) in faults {
        ctx.reach(at).await;
        inject(&ctx, &fault);
        ctx.with(|world| world.pending_faults -= 1);
    }
}

/// Runs `act` after a delay.
fn later(ctx: &Ctx, after: Millis, act: impl FnOnce(&Ctx) + 'static) {
    let own = ctx.clone();
    ctx.with(|world| world.pending_faults += 1);
    machine::spawn(async move {
        own.sleep(after).await;
        act(&own);
        own.with(|world| world.pending_faults -= 1);
    });
}

/// Ends a fault after a delay.
pub fn heal(ctx: &Ctx, after: Millis, what: &'static str, act: impl FnOnce(&mut World) + 'static) {
    later(ctx, after, move |ctx| {
        ctx.with(|world| {
            world.note(90, || format!("healed: {what}"));
            availability::disturb(world);
            act(world);
        });
    });
}

/// Returns the host of a unit whose machine has power.
fn powered(world: &World, unit: u8) -> Option<String> {
    let machine = world.machines.get(&unit)?;
    machine.on.then(|| machine.host.clone())
}

/// Injects a fault.
#[allow(clippy::too_many_lines, reason = "one short arm for each fault")]
pub fn inject(ctx: &Ctx, fault: &Fault) {
    let exists = |unit: u8| ctx.with(|world| powered(world, unit));
    ctx.with(|world| {
        world.note(91, || format!("FAULT {fault}"));
        losses::fault_begins(world, fault);
        crate::durable::fault_begins(world, fault);
        availability::fault_begins(world, fault);
    });
    match *fault {
        Fault::KillServer { unit } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.cluster.kill_server(&host));
            }
        }
        Fault::KillSentinel { unit } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.cluster.stop_sentinel(&host));
            }
        }
        Fault::KillUnit { unit } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| {
                    world.cluster.kill_server(&host);
                    world.cluster.stop_sentinel(&host);
                });
                services::kill(ctx, unit, Service::Watch);
                services::kill(ctx, unit, Service::Gateway);
            }
        }
        Fault::KillWatcher { unit } => services::kill(ctx, unit, Service::Watch),
        Fault::KillGateway { unit } => services::kill(ctx, unit, Service::Gateway),
        Fault::HangGateway { unit } => services::hang_gateway(ctx, unit),
        Fault::SyncAlways {} => ctx.with(|world| {
            world.juju.syncs_always = true;
            world.juju.config_version += 1;
            world.wake_agents();
        }),
        Fault::Restart { unit, duration } => restart(ctx, unit, duration),
        Fault::ReadOnlyDisk { unit, duration } => {
            let set = move |world: &mut World, read_only| {
                if let Some(machine) = world.machines.get_mut(&unit) {
                    machine.read_only = read_only;
                }
            };
            ctx.with(|world| set(world, true));
            heal(ctx, duration, "disk", move |world| set(world, false));
        }
        Fault::PauseWrites { unit, duration } => {
            user_server(ctx, unit, &ServerCommand::PauseWrites(duration));
            heal(ctx, duration, "pause", |_| {});
        }
        Fault::DurableWrites { on } => ctx.with(|world| {
            world.juju.durable = Some(on);
            world.juju.config_version += 1;
            world.wake_agents();
        }),
        Fault::FreezeServer { unit, duration } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.cluster.freeze_server(&host));
                heal(ctx, duration, "server", move |world| {
                    if let Some(host) = world.host(unit).map(str::to_owned) {
                        world.cluster.thaw_server(&host);
                    }
                });
            }
        }
        Fault::FreezeSentinel { unit, duration } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.cluster.freeze_sentinel(&host));
                heal(ctx, duration, "sentinel", move |world| {
                    if let Some(host) = world.host(unit).map(str::to_owned) {
                        world.cluster.thaw_sentinel(&host);
                    }
                });
            }
        }
        Fault::FreezeMachine { unit, duration } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| {
                    world.cluster.freeze_host(&host);
                    world.machines[&unit].gate.close();
                });
                heal(ctx, duration, "machine", move |world| {
                    if let Some(host) = world.host(unit).map(str::to_owned) {
                        world.cluster.thaw_host(&host);
                        world.machines[&unit].gate.open();
                    }
                });
            }
        }
        Fault::Reboot { unit, duration } => reboot(ctx, unit, duration, Disk::Kept, false),
        Fault::LoseDisk { unit, duration } => reboot(ctx, unit, duration, Disk::Lost, false),
        Fault::MoveAddress { unit, duration } => reboot(ctx, unit, duration, Disk::Kept, true),
        Fault::RebootAll { duration, apart } => {
            let units = ctx.with(|world| world.juju.alive());
            let mut after = duration;
            for unit in units {
                reboot(ctx, unit, after, Disk::Kept, false);
                after += apart;
            }
        }
        Fault::LoseMachine { unit, duration } => {
            if exists(unit).is_some() {
                power_off(ctx, unit, Disk::Lost);
                later(ctx, duration, move |ctx| {
                    ctx.with(|world| force_remove(world, unit));
                });
            }
        }
        Fault::CutOff { unit, duration } => cut_off(ctx, unit, duration),
        Fault::CutPair {
            unit,
            other,
            duration,
        } => {
            cut(ctx, unit, other, duration);
            cut(ctx, other, unit, duration);
        }
        Fault::CutOneWay {
            unit,
            other,
            duration,
        } => cut(ctx, unit, other, duration),
        Fault::SlowDisk { unit, duration } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.cluster.set_slow_disk(&host, true));
                heal(ctx, duration, "disk", move |world| {
                    if let Some(host) = world.host(unit).map(str::to_owned) {
                        world.cluster.set_slow_disk(&host, false);
                    }
                });
            }
        }
        Fault::FullDisk { unit, duration } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.fill_disk(unit, &host, true));
                heal(ctx, duration, "disk", move |world| {
                    if let Some(host) = world.host(unit).map(str::to_owned) {
                        world.fill_disk(unit, &host, false);
                    }
                });
            }
        }
        Fault::SlowReplication {
            unit,
            delay,
            duration,
        } => {
            if let Some(host) = exists(unit) {
                ctx.with(|world| world.cluster.slow_replication(&host, delay));
                heal(ctx, duration, "replication", move |world| {
                    if let Some(host) = world.host(unit).map(str::to_owned) {
                        world.cluster.slow_replication(&host, 0);
                    }
                });
            }
        }
        Fault::SlowCopies { longer, duration } => {
            ctx.with(|world| world.cluster.slow_copies(longer));
            heal(ctx, duration, "copies", |world| {
                world.cluster.slow_copies(0);
            });
        }
        Fault::SlowForks { took } => ctx.with(|world| world.cluster.report_forks(took)),
        Fault::AgentAway { unit, duration } => ctx.with(|world| {
            let until = world.now + duration;
            if let Some(known) = world.juju.units.get_mut(&unit) {
                known.away_until = until;
            }
        }),
        Fault::LoseWakeups { unit, duration } => ctx.with(|world| {
            let until = world.now + duration;
            if let Some(machine) = world.machines.get_mut(&unit) {
                machine.deaf_until = until;
            }
        }),
        Fault::LoseSettings { unit, duration } => ctx.with(|world| {
            let until = world.now + duration;
            if let Some(machine) = world.machines.get_mut(&unit) {
                machine.loses_settings_until = until;
            }
        }),
        Fault::KillHook { unit, after } => ctx.with(|world| {
            if let Some(machine) = world.machines.get_mut(&unit) {
                machine.fuse = Some(after + 1);
            }
        }),
        Fault::LoseAnswer { unit, after } => ctx.with(|world| {
            if let Some(machine) = world.machines.get_mut(&unit) {
                machine.lose_answer = Some(after);
            }
        }),
        Fault::MoveLeader { unit } => ctx.with(|world| {
            if world.juju.alive().contains(&unit) {
                world.lead(unit);
            }
        }),
        Fault::AddUnit {} => add_unit(ctx, None),
        Fault::AddUnitReusing {} => {
            let shelved = ctx.with(|world| {
                // This is the latest one. A person who attaches an older copy does so on purpose.
                let gone = |world: &World, unit: u8| {
                    let known = world.juju.units.get(&unit);
                    known.is_none_or(|unit| unit.life == Life::Gone)
                };
                let free = world
                    .shelf
                    .iter()
                    .rposition(|shelved| gone(world, shelved.of))?;
                let last = free + 1 == world.shelf.len();
                let leaving =
                    |unit: &&u8| !world.juju.alive().contains(unit) && !gone(world, **unit);
                let newest = last && world.juju.units.keys().filter(leaving).count() == 0;
                if newest && world.cluster.primaries().is_empty() {
                    // Its data is not lost after all, unless a unit has started empty without it.
                    world.oracles.gone_at = None;
                }
                Some(world.shelf.remove(free))
            });
            add_unit(ctx, shelved);
        }
        Fault::RemoveUnit { unit } => ctx.with(|world| {
            oracles::taken_away(world, unit);
            if let Some(known) = world.juju.units.get_mut(&unit)
                && known.life == Life::Alive
            {
                known.life = Life::Dying;
                world.wake_agents();
            }
        }),
        Fault::ForceRemove { unit } => ctx.with(|world| force_remove(world, unit)),
        Fault::DetachStorage { unit, duration } => {
            let detaching = ctx.with(|world| {
                let known = world.juju.units.get_mut(&unit);
                let known = known.filter(|known| {
                    known.life == Life::Alive && known.storage == Attachment::Attached
                });
                let Some(known) = known else { return false };
                known.storage = Attachment::Detaching;
                world.wake_agents();
                true
            });
            if detaching {
                later(ctx, duration, move |ctx| reattach(ctx, unit));
            }
        }
        Fault::StartOption { value } => ctx.with(|world| {
            world.juju.option = value;
            world.juju.config_version += 1;
            world.wake_agents();
        }),
        Fault::SlowStarts {
            unit,
            starts,
            takes,
        } => slow_starts(ctx, unit, starts, SlowStart::Refuses(takes)),
        Fault::SilentStarts {
            unit,
            starts,
            takes,
        } => slow_starts(ctx, unit, starts, SlowStart::Silent(takes)),
        Fault::Relate { client } => {
            if let Some(id) = ctx.with(|world| world.relate(client)) {
                // The application asks in a hook of its own.
                later(ctx, ctx.draw(0, 3_000), move |ctx| {
                    ctx.with(|world| world.ask(id));
                });
            }
        }
        Fault::RemoveRelation { client } => ctx.with(|world| {
            world.remove_relation(client);
        }),
        Fault::ForceRemoveRelation { client } => {
            ctx.with(|world| world.force_remove_relation(client));
        }
        Fault::ForceRemoveApplication { client, after } => {
            if let Some(id) = ctx.with(|world| world.remove_relation(client)) {
                later(ctx, after, move |ctx| {
                    ctx.with(|world| world.delete_relation(id));
                });
            }
        }
        Fault::ChangePasswords { users } => ctx.with(|world| {
            world.juju.choose_passwords(users);
            world.wake_agents();
        }),
        Fault::FlushAll {} => ctx.with(|world| {
            let primary = world
                .cluster
                .primaries()
                .first()
                .map(|&host| host.to_owned());
            let flush = ServerCommand::FlushAll;
            if primary.is_some_and(|at| world.cluster.server_command(&at, &at, &flush).is_ok()) {
                world.oracles.flushed = Some(world.now);
            }
        }),
        Fault::SetMinReplicas { unit, value } => {
            user_server(ctx, unit, &ServerCommand::SetMinReplicas(value));
        }
        Fault::SetPriority { unit, value } => {
            user_server(ctx, unit, &ServerCommand::SetPriority(value));
        }
        Fault::ResetSentinel { unit } => {
            ctx.with(|world| world.oracles.user_reset = world.now);
            user_sentinel(ctx, unit, &SentinelCommand::Reset);
        }
        Fault::PlainFailover { unit } => {
            if user_sentinel(ctx, unit, &SentinelCommand::Failover) {
                ctx.with(losses::failover_ordered);
            }
        }
    }
}

fn slow_starts(ctx: &Ctx, unit: u8, starts: u8, how: SlowStart) {
    ctx.with(|world| {
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.slow_starts = vec![how; starts.into()];
        }
    });
}

fn user_server(ctx: &Ctx, unit: u8, command: &ServerCommand) {
    ctx.with(|world| {
        if let Some(host) = powered(world, unit) {
            let _ = world.cluster.server_command(&host, &host, command);
        }
    });
}

/// Sends a user's command to a Sentinel. Returns whether it was accepted.
fn user_sentinel(ctx: &Ctx, unit: u8, command: &SentinelCommand) -> bool {
    ctx.with(|world| {
        powered(world, unit).is_some_and(|host| {
            world
                .cluster
                .sentinel_command(&host, &host, command)
                .is_ok()
        })
    })
}

/// Number of the clients' machine in network cuts.
const CLIENTS: u8 = u8::MAX;

/// Cuts the network from one machine to another. Cuts that overlap end with the last of them.
fn cut(ctx: &Ctx, from: u8, to: u8, duration: Millis) {
    if from == to || !ctx.with(|world| world.change_cut(from, to, 1)) {
        return;
    }
    heal(ctx, duration, "cut", move |world| {
        world.change_cut(from, to, -1);
    });
}

fn cut_off(ctx: &Ctx, unit: u8, duration: Millis) {
    let others: Vec<u8> = ctx.with(|world| world.machines.keys().copied().collect());
    for other in others.into_iter().chain([CLIENTS]) {
        if other != unit {
            cut(ctx, unit, other, duration);
            cut(ctx, other, unit, duration);
        }
    }
}

fn reboot(ctx: &Ctx, unit: u8, duration: Millis, disk: Disk, moved: bool) {
    if ctx.with(|world| powered(world, unit)).is_none() {
        return;
    }
    power_off(ctx, unit, disk);
    later(ctx, duration, move |ctx| power_on(ctx, unit, moved));
}

/// Shuts a machine down as systemd does: Juju's agent ends, the charm prepares, and the server saves its data.
fn restart(ctx: &Ctx, unit: u8, duration: Millis) {
    let is_up = |world: &mut World| {
        let machine = world.machines.get(&unit);
        machine.is_some_and(|it| it.on && it.shutdown.is_none())
    };
    if !ctx.with(is_up) {
        return;
    }
    let was_primary = ctx.with(|world| world.cluster.is_primary(&world.machines[&unit].host));
    let own = ctx.clone();
    let process = process::Process::new(ctx, unit, Purpose::Service);
    let shutdown = Task::run(&process, async move {
        let _ = Box::pin(graceful_shutdown::run(&layout().offline_state_file())).await;
    });
    ctx.with(|world| {
        world.pending_faults += 1;
        end_agent(world, unit);
        world.machines.get_mut(&unit).unwrap().shutdown = Some(shutdown);
    });
    machine::spawn(async move {
        let runs =
            |world: &mut World| Some(world.machines.get(&unit)?.shutdown.as_ref()?.is_running());
        while own.with(runs) == Some(true) {
            own.sleep(10).await;
        }
        // Another fault may have cut the power meanwhile.
        if own.with(runs).is_some() {
            own.with(|world| {
                let (host, fault) = (
                    powered(world, unit).unwrap(),
                    Fault::Reboot { unit, duration },
                );
                losses::fault_begins(world, &fault);
                availability::disturb(world);
                // A restart during a full copy counts as a crash: the snapshot does not say how far it had come.
                let is_whole = world.cluster.ended_well(&host)
                    && (world.cluster.snapshot_has_id(&host) || was_primary);
                if services::runs(world, unit, Service::Server) || !is_whole {
                    crate::durable::fault_begins(world, &fault);
                } else {
                    losses::shut_down(world, &host);
                }
            });
            reboot(&own, unit, duration, Disk::Kept, false);
        }
        own.with(|world| world.pending_faults -= 1);
    });
}

fn power_off(ctx: &Ctx, unit: u8, disk: Disk) {
    ctx.with(|world| {
        end_machine(world, unit);
        let now = world.now;
        if let Some(known) = world.juju.units.get_mut(&unit) {
            // A hook that the agent has started but not finished counts as failed.
            if let Some((hook, _)) = known.busy.take()
                && !matches!(hook, Hook::Exec | Hook::Confirm(_))
            {
                known.failed = Some(Failed {
                    hook,
                    until: now + 5_000,
                    pause: 5_000,
                });
            }
            known.exec.clear();
            known.confirm = None;
        }
        relations::agent_ends(&mut world.juju, unit);
        let Some(machine) = world.machines.get_mut(&unit) else {
            return;
        };
        machine.on = false;
        machine.fuse = None;
        machine.lose_answer = None;
        machine.permit_until = 0;
        if disk == Disk::Lost {
            drop(machine.files.take_below(STORAGE));
        }
        let host = machine.host.clone();
        world.cluster.power_off(&host, disk);
    });
}

fn end_agent(world: &mut World, unit: u8) {
    if let Some(known) = world.juju.units.get_mut(&unit)
        && let Some(agent) = known.agent.take()
    {
        agent.kill();
    }
}

/// Ends everything on a machine that is not part of the models.
fn end_machine(world: &mut World, unit: u8) {
    end_agent(world, unit);
    if let Some(machine) = world.machines.get_mut(&unit) {
        machine.end_services();
        machine.gate.open();
    }
}

fn power_on(ctx: &Ctx, unit: u8, moved: bool) {
    let there = ctx.with(|world| {
        let now = world.now;
        let fresh = moved.then(|| world.new_address());
        let Some(machine) = world.machines.get_mut(&unit) else {
            return false;
        };
        machine.on = true;
        machine.booted_at = now;
        let old = machine.host.clone();
        if let Some(new) = fresh {
            machine.host.clone_from(&new);
            world.cluster.move_host(&old, &new);
            if let Some(known) = world.juju.units.get_mut(&unit) {
                known.config_seen = 0;
            }
        }
        let host = world.machines[&unit].host.clone();
        world.note(92, || format!("valkey/{unit} has power again at {host}"));
        world.cluster.power_on(&host);
        availability::disturb(world);
        if let Some(known) = world.juju.units.get_mut(&unit) {
            known.rebooted = true;
        }
        true
    });
    if there {
        services::boot(ctx, unit);
        start_agent(ctx, unit);
    }
}

/// Starts Juju's agent of a unit.
fn start_agent(ctx: &Ctx, unit: u8) {
    let agent = agent::start(ctx, unit);
    ctx.with(|world| {
        if let Some(known) = world.juju.units.get_mut(&unit) {
            known.agent = Some(agent);
        }
    });
}

/// Adds a unit with its machine, with storage that another unit has left behind or with new storage.
pub fn add_unit(ctx: &Ctx, shelved: Option<Shelved>) {
    let unit = ctx.with(|world| {
        let now = world.now;
        if world.juju.none_alive() && !world.cluster.acknowledged().is_empty() {
            world.oracles.gone_at = world.oracles.gone_at.or(shelved.is_none().then_some(now));
        }
        let unit = world.juju.add(ctx.script_now());
        let host = world.new_address();
        world.cluster.add_host(&host);
        let mut machine = Machine::new(host.clone(), now);
        if let Some(shelved) = shelved {
            world.cluster.attach_disk(&host, shelved.disk);
            machine.files.add(shelved.files);
            machine.storage = Some(shelved.id);
        } else {
            machine.storage = Some(format!("data/{unit}"));
        }
        world.machines.insert(unit, machine);
        world.wake_agents();
        unit
    });
    start_agent(ctx, unit);
}

fn force_remove(world: &mut World, unit: u8) {
    let Some(known) = world.juju.units.get_mut(&unit) else {
        return;
    };
    if known.life >= Life::Dead {
        return;
    }
    known.life = Life::Gone;
    known.busy = None;
    end_machine(world, unit);
    world.note(93, || format!("valkey/{unit} is removed by force"));
    if let Some(machine) = world.machines.remove(&unit) {
        world.cluster.remove_host(&machine.host);
    }
    world.wake_agents();
}

fn reattach(ctx: &Ctx, unit: u8) {
    let again = ctx.with(|world| {
        let Some(known) = world.juju.units.get_mut(&unit) else {
            return false;
        };
        if known.life != Life::Alive {
            return false;
        }
        if known.storage != Attachment::None {
            // The storage is still being detached. A person attaches it once it is free.
            return true;
        }
        let Some(at) = world.shelf.iter().position(|shelved| shelved.of == unit) else {
            return false;
        };
        known.storage = Attachment::New;
        let shelved = world.shelf.remove(at);
        if let Some(machine) = world.machines.get_mut(&unit) {
            machine.storage = Some(shelved.id);
            machine.files.add(shelved.files);
            world.cluster.attach_disk(&machine.host, shelved.disk);
        }
        world.note(94, || format!("valkey/{unit} has its storage again"));
        world.wake_agents();
        false
    });
    if again {
        later(ctx, 5_000, move |ctx| reattach(ctx, unit));
    }
}

/// Detaches the storage of a unit whose hook has succeeded.
pub fn shelve(world: &mut World, unit: u8) {
    let Some(machine) = world.machines.get_mut(&unit) else {
        return;
    };
    let host = machine.host.clone();
    let files = machine.files.take_below(STORAGE);
    let Some(id) = machine.storage.take() else {
        return;
    };
    for service in [Service::Server, Service::Sentinel] {
        machine.service(service).end();
    }
    let facts = world.cluster.local(&host);
    if facts.server == Process::Running || facts.sentinel == Process::Running {
        world.report(
            "storage",
            format!("valkey/{unit} releases its storage while its processes use it"),
        );
        world.cluster.kill_server(&host);
        world.cluster.stop_sentinel(&host);
    }
    let disk = world.cluster.detach_disk(&host);
    world.shelf.push(Shelved {
        id,
        disk,
        files,
        of: unit,
    });
}

impl World {
    fn end_of_cut(&self, unit: u8) -> Option<String> {
        if unit == CLIENTS {
            return Some(CLIENT_HOST.to_owned());
        }
        self.host(unit).map(str::to_owned)
    }

    /// Starts (1) or ends (-1) a network cut. Returns false if one of the machines does not exist.
    fn change_cut(&mut self, from: u8, to: u8, by: i8) -> bool {
        let (Some(source), Some(target)) = (self.end_of_cut(from), self.end_of_cut(to)) else {
            return false;
        };
        let count = self.cuts.entry((from, to)).or_default();
        *count += by;
        if *count > 0 {
            self.cluster.cut(&source, &target);
        } else {
            self.cluster.heal(&source, &target);
        }
        true
    }

    fn fill_disk(&mut self, unit: u8, host: &str, full: bool) {
        self.cluster.fill_disk(host, full);
        if let Some(machine) = self.machines.get_mut(&unit) {
            machine.full = full;
        }
    }

    /// Returns whether a machine has this address.
    pub fn exists(&self, host: &str) -> bool {
        self.machines.values().any(|machine| machine.host == host)
    }

    /// Returns an address that has not been used before.
    pub fn new_address(&mut self) -> String {
        self.addresses += 1;
        format!("10.0.0.{}", self.addresses)
    }

    /// Schedules the deletion of a dead unit.
    pub fn delete_later(&mut self, unit: u8, at: Millis) {
        self.deletions.push((at, unit));
    }

    /// Deletes the units that are due.
    pub fn delete_units(&mut self) {
        let now = self.now;
        let due: Vec<u8> = self
            .deletions
            .iter()
            .filter(|(at, _)| *at <= now)
            .map(|(_, unit)| *unit)
            .collect();
        if due.is_empty() {
            return;
        }
        self.deletions.retain(|(at, _)| *at > now);
        for unit in due {
            if let Some(known) = self.juju.units.get_mut(&unit) {
                known.life = Life::Gone;
                known.agent = None;
            }
            self.note(95, || format!("valkey/{unit} is gone"));
            if let Some(mut machine) = self.machines.remove(&unit) {
                machine.end_services();
                let facts = self.cluster.local(&machine.host);
                if facts.server == Process::Running || facts.sentinel == Process::Running {
                    self.report(
                        "left-over",
                        format!("processes of valkey/{unit} are still running after its removal"),
                    );
                }
                self.cluster.remove_host(&machine.host);
            }
        }
        self.wake_agents();
    }
}
