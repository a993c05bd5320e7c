//! A simulated administrator who follows the documentation where only a person can decide.
//!
//! With one or two units, no unit can tell whether the data of a lost disk still exists somewhere. The status says so,
//! and the administrator runs `confirm-data-source` once all machines are back.

use planner::{facts::compare, observation::Process};
use testkit::models::Millis;

use crate::{
    script::Fault,
    world::{Ctx, World, number},
};

/// How long the administrator waits after the last acknowledged write, and after the last machine has returned.
const PATIENCE: Millis = 90_000;

/// Time between two checks.
const INTERVAL: Millis = 5_000;

/// Checks at intervals whether a decision is required. It can be if a disk was lost or detached, or if the newest data
/// is known to be on storage that no unit has.
pub async fn run(ctx: Ctx) {
    let (calm_from, disk_taken) = ctx.with(|world| {
        let takes_disk = |(_, fault): &(Millis, Fault)| {
            matches!(fault, Fault::LoseDisk { .. } | Fault::DetachStorage { .. })
        };
        let faults = &world.script.faults;
        let last = faults.iter().map(|(at, fault)| at + fault.duration()).max();
        (last.unwrap_or(0), faults.iter().any(takes_disk))
    });
    loop {
        ctx.sleep(INTERVAL).await;
        let script_now = ctx.script_now();
        ctx.with(|world| {
            let patient = script_now >= calm_from + PATIENCE
                && world.now >= world.oracles.written_at + PATIENCE;
            if patient && (disk_taken || is_data_away(world)) {
                order(world);
            }
        });
    }
}

/// Returns whether the unit that was known to have the newest data is gone with its storage.
fn is_data_away(world: &World) -> bool {
    let newest = world.juju.app.newest_copy.as_ref();
    newest.is_some_and(|copy| !world.juju.alive().contains(&number(&copy.unit)))
}

/// Runs `confirm-data-source` on the leader with the unit that has the best data, if no server is primary.
fn order(world: &mut World) {
    if !world.cluster.primaries().is_empty() {
        return;
    }
    let Some(leader) = world.juju.leader else {
        return;
    };
    let holds = |world: &World, unit: u8| {
        let machine = &world.machines[&unit];
        machine.on && world.cluster.local(&machine.host).has_data
    };
    let recorded = |world: &World, unit: u8| world.juju.units[&unit].data.position.clone();
    let has_keys = |world: &World, unit: u8| {
        let machine = &world.machines[&unit];
        machine.on && world.cluster.local(&machine.host).data_bytes > 0
    };
    let candidates = world.juju.alive().into_iter().filter(|unit| {
        let local = world.cluster.local(&world.machines[unit].host);
        local.data_bytes > 0 || recorded(world, *unit).is_some()
    });
    let answers = |world: &World, unit: u8| {
        let host = &world.machines[&unit].host;
        world.cluster.local(host).server == Process::Running
    };
    // Units with keys come first, then those with files, before those that only have a record. Then come units whose server answers,
    // because the record of a silent server may be outdated. Then the records decide.
    let best = candidates.max_by(|one, other| {
        let (first, second) = (recorded(world, *one), recorded(world, *other));
        has_keys(world, *one)
            .cmp(&has_keys(world, *other))
            .then_with(|| holds(world, *one).cmp(&holds(world, *other)))
            .then_with(|| answers(world, *one).cmp(&answers(world, *other)))
            .then_with(|| compare(first.as_ref(), second.as_ref()))
    });
    // The data is gone with its storage, so the deployment starts empty.
    let best = best.or_else(|| world.juju.alive().into_iter().next());
    if let Some(best) = best
        && let Some(known) = world.juju.units.get_mut(&leader)
        && known.confirm.is_none()
    {
        known.confirm = Some(best);
        world.note_of(best, 97, || {
            format!("the administrator chooses the data of valkey/{best}")
        });
        world.wake_agents();
    }
}
