//! The second question: who should be the primary?
//!
//! | what holds | answer |
//! |---|---|
//! | a majority of Sentinels reports a primary that is active, or that Sentinel can still replace | [`Succession::Keep`] |
//! | a unit is active, but the Sentinels report another one (an interrupted switchover) | [`Succession::Confirm`] |
//! | no unit is active, and Sentinel cannot promote one | [`Succession::Promote`], the fullest copy |
//! | no unit is active, and this stopped unit has the best copy | [`Succession::Start`] |
//! | a failover is running, or a unit that may have newer data is missing | [`Succession::Await`] |
//! | no Sentinel knows a primary, or only one that is no unit | [`Succession::Undecided`]; the leader chooses the best copy ([`crate::leader`]), or a person does |
//!
//! With durable writes, [`crate::durable`] chooses instead, and the answer is never to promote or start a primary.
//!
//! [`crate::takeover`] chooses the successor of a primary that still works. [`crate::shutdown`] and
//! [`crate::data_source`] apply both to a unit that shuts down and to the order of a person.

use super::{
    facts::Consensus,
    fence,
    limits::{COMING_UP_MS, FAILOVER_TIMEOUT, OUTAGE_PATIENCE_MS},
    names::UnitName,
    numbers::{blocking, majority, min_replicas_to_write},
    observation::{Intent, Known, Monitor, Observation, Process, Role, Server},
    peer_data::{Bootstrap, BootstrapReason, Identity, UnitState},
    reason::Reason,
};

/// Who should be the primary, and what this unit does for that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Succession {
    /// The named unit. The others follow it, even while it does not answer.
    Keep(UnitName),
    /// The unit at this host, which the departing unit's hook does not know: Juju shows it no later databag changes.
    KeepUnknown(String),
    /// A unit that is active already. The Sentinels have to be notified.
    Confirm {
        /// The active primary.
        primary: UnitName,
        /// Why the Sentinels do not know.
        why: &'static str,
    },
    /// A replica, which has to be promoted.
    Promote {
        /// The replica.
        to: UnitName,
        /// Why Sentinel does not promote one.
        why: &'static str,
    },
    /// The local unit, whose server has to start as primary.
    Start {
        /// Generation of the leader's decision that this applies, if any.
        decision: Option<u64>,
        /// Why it may start.
        why: &'static str,
    },
    /// Unknown until the Sentinel of this unit votes.
    Vote,
    /// Others decide within seconds, or a missing unit returns.
    Await(Reason),
    /// Nothing that this unit can do or await helps: another unit, the leader or a person decides later.
    Undecided(Reason),
}

impl Succession {
    /// Decides who should be the primary, as far as this unit can know.
    pub(crate) fn of(seen: &Observation) -> Self {
        // The process may have ended after its server was asked.
        let running = seen.local.server == Process::Running;
        let server = seen.server(&seen.me).filter(|_| running);
        if seen.is_elected() {
            return of_electors(seen, server);
        }
        match server {
            Some(server) => of_active(seen, server),
            None if seen.mine().data.state == UnitState::Member => of_stopped_member(seen),
            None => of_joining_unit(seen),
        }
    }
}

/// Decides while electors choose the primary. Hooks only start servers, detached, and settle what Sentinels cannot.
fn of_electors(seen: &Observation, server: Option<&Server>) -> Succession {
    let is_member = seen.mine().data.state == UnitState::Member;
    let Some(server) = server else {
        return match seen.primary() {
            Some(primary) => Succession::Keep(primary),
            None if is_member || seen.is_voter(&seen.me) => Succession::Keep(seen.me.clone()),
            None => Succession::Undecided(seen.data_away().unwrap_or(Reason::NoPrimary)),
        };
    };
    match of_active(seen, server) {
        Succession::Keep(primary) if seen.serving().contains(&primary) => Succession::Keep(primary),
        Succession::Confirm { primary, why } if is_only_active_primary(seen) => {
            Succession::Confirm { primary, why }
        }
        // Without a primary, the missing votes are the cause.
        Succession::Await(reason @ Reason::TooFewSentinels { .. })
            if server.role == Role::Primary || !seen.serving().is_empty() =>
        {
            Succession::Await(reason)
        }
        _ => Succession::Await(seen.no_election()),
    }
}

/// Decides while the server of this unit answers.
fn of_active(seen: &Observation, server: &Server) -> Succession {
    if seen.failing_over() {
        return Succession::Await(Reason::FailingOver);
    }
    if let Some(order) = chosen_by_person(seen, server) {
        return order;
    }
    match seen.consensus() {
        Consensus::Agreed {
            unit: Some(named), ..
        } => match seen.server(&named) {
            // The Sentinels wait for it, and so do all units.
            Some(Server {
                loading: Some(progress),
                ..
            }) => Succession::Await(Reason::Loading(*progress)),
            Some(Server {
                role: Role::Primary,
                ..
            }) if named == seen.me && is_contradicted(seen) => {
                confirm(seen, "a Sentinel reports another primary in the same epoch")
            }
            Some(Server {
                role: Role::Primary,
                ..
            }) => Succession::Keep(named),
            Some(_) => replica_is_reported(seen, &named),
            None => reported_unit_is_silent(seen, server, named),
        },
        Consensus::Agreed { unit: None, .. } => reported_unit_was_removed(seen),
        // No configuration is newer, so the Sentinels cannot settle it among themselves.
        Consensus::Conflicting if is_contradicted(seen) && is_only_active_primary(seen) => {
            confirm(seen, "no Sentinel has a newer configuration")
        }
        // They usually agree after the next hello message. A departing unit cannot wait for that forever.
        Consensus::Conflicting if seen.intent == Intent::Leave => {
            after_outage(seen, Reason::NoPrimary)
        }
        Consensus::Conflicting => Succession::Await(Reason::NoPrimary),
        Consensus::Unconfigured => seen
            .primary()
            .map_or(Succession::Undecided(Reason::NoPrimary), Succession::Keep),
        Consensus::NoMajority { answering, needed } => {
            Succession::Await(Reason::TooFewSentinels { answering, needed })
        }
    }
}

/// Applies the order of a person who chose the data of this unit.
///
/// The order is valid until the leader has seen a primary that no Sentinel contradicts.
fn chosen_by_person(seen: &Observation, server: &Server) -> Option<Succession> {
    let why = "a person chose the data of this unit";
    if !is_ordered(seen) {
        return None;
    }
    let serving = seen.serving();
    match &server.role {
        Role::Replica { syncing: None, .. } if serving.is_empty() => {
            Some(
                if !server.skipped_files && matches!(seen.consensus(), Consensus::Agreed { .. }) {
                    Succession::Promote {
                        to: seen.me.clone(),
                        why,
                    }
                } else {
                    // A start needs no votes, and loads the files.
                    Succession::Start {
                        decision: None,
                        why,
                    }
                },
            )
        }
        Role::Primary if serving == [seen.me.clone()] => {
            let unaware = |unit: &UnitName| {
                let monitor = seen.monitor(unit);
                monitor.is_some_and(|monitor| monitor.primary != seen.local.address)
            };
            seen.members()
                .iter()
                .any(unaware)
                .then(|| confirm(seen, why))
        }
        Role::Replica { .. } | Role::Primary => None,
    }
}

/// Returns whether a person chose the data of this unit, and the order is still open.
pub(crate) fn is_ordered(seen: &Observation) -> bool {
    let orders = |order: &Bootstrap| {
        order.reason == BootstrapReason::Override && !order.done && order.unit == seen.me
    };
    seen.app.bootstrap.as_ref().is_some_and(orders)
}

/// Decides while the Sentinels report a replica: a switchover was interrupted, or a promotion never happened.
fn replica_is_reported(seen: &Observation, named: &UnitName) -> Succession {
    if let Some(primary) = unfinished_switchover(seen) {
        let why = "the Sentinels do not know the new primary yet";
        return if primary == seen.me || seen.leader {
            Succession::Confirm { primary, why }
        } else {
            Succession::Await(Reason::FailingOver)
        };
    }
    if !seen.serving().is_empty() {
        return Succession::Await(Reason::NoPrimary);
    }
    // A replica that is still copying its data, or that has been cut off since it started, must not be promoted.
    let whole = seen.server(named).is_some_and(|server| {
        server.priority > 0 && matches!(server.role, Role::Replica { syncing: None, .. })
    });
    let to = Some(named.clone()).filter(|_| whole);
    promote(
        seen,
        to.or_else(|| seen.fullest_replica()),
        "there is no active primary",
        Reason::NoPrimary,
    )
}

/// Decides while the reported primary does not answer. Sentinel handles that, unless it cannot.
fn reported_unit_is_silent(seen: &Observation, server: &Server, named: UnitName) -> Succession {
    if was_replaced(seen, server) {
        return Succession::Keep(named);
    }
    if !seen.serving().is_empty() {
        return Succession::Await(Reason::NoPrimary);
    }
    after_outage(seen, missing_copy(seen, named))
}

/// Promotes the fullest replica if Sentinel should have promoted one long ago; otherwise the others decide, which is what
/// `waits` says.
fn after_outage(seen: &Observation, waits: Reason) -> Succession {
    let overdue = failover_overdue(seen) && seen.serving().is_empty();
    match seen.fullest_replica().filter(|_| overdue) {
        None => Succession::Await(waits),
        to => promote(
            seen,
            to,
            "the primary did not come back",
            Reason::FailingOver,
        ),
    }
}

/// Decides while the reported primary is no longer a unit, because it was removed by force.
///
/// The quorum may still include other units that were removed with it, so the Sentinels may never agree on a failover.
fn reported_unit_was_removed(seen: &Observation) -> Succession {
    // A unit whose address is still unknown may be the reported primary. A departing unit cannot wait for a machine that
    // may never start.
    let departs = seen.intent == Intent::Leave && failover_overdue(seen);
    let nameless = !departs && seen.units.values().any(|unit| unit.data.address.is_none());
    if !nameless && is_only_active_primary(seen) {
        return confirm(
            seen,
            "the unit that the Sentinels promoted was removed by force",
        );
    }
    let members = seen.members();
    let mut monitors = members.iter().filter_map(|unit| seen.monitor(unit));
    let long_gone =
        monitors.any(|monitor| monitor.down && monitor.down_for_ms >= OUTAGE_PATIENCE_MS);
    if nameless || !seen.serving().is_empty() {
        return Succession::Undecided(Reason::NoPrimary);
    }
    if !long_gone {
        return Succession::Await(Reason::NoPrimary);
    }
    let why = "the primary was removed by force";
    // A primary that is back at another address has published its last record together with that address. The record
    // ranks first, although its files may lack the last writes.
    let to = seen.fullest_replica().map(|best| {
        let last = seen
            .units
            .get(&best)
            .and_then(|it| it.data.position.as_ref());
        last.and_then(|last| seen.replica_beyond(last))
            .unwrap_or(best)
    });
    promote(seen, to, why, Reason::NoPrimary)
}

/// Promotes `to` if this unit should: the best copy acts itself, because the leader may be gone, and the leader acts,
/// because it may be a unit that is still joining. All others wait, and say `meanwhile`.
fn promote(
    seen: &Observation,
    to: Option<UnitName>,
    why: &'static str,
    meanwhile: Reason,
) -> Succession {
    // A departing unit cannot wait for hooks of the others forever.
    let departs = seen.intent == Intent::Leave && failover_overdue(seen);
    let acts = |to: &UnitName| *to == seen.me || seen.leader || departs;
    to.filter(acts).map_or_else(
        || Succession::Await(meanwhile),
        |to| Succession::Promote { to, why },
    )
}

fn confirm(seen: &Observation, why: &'static str) -> Succession {
    Succession::Confirm {
        primary: seen.me.clone(),
        why,
    }
}

/// Returns the active primary if the Sentinels report a server that follows it: a switchover was interrupted.
pub(crate) fn unfinished_switchover(seen: &Observation) -> Option<UnitName> {
    let Consensus::Agreed { unit, .. } = seen.consensus() else {
        return None;
    };
    let Role::Replica { of, .. } = &seen.server(&unit?)?.role else {
        return None;
    };
    let actual = seen.unit_at(of)?;
    seen.serving().contains(actual).then(|| actual.clone())
}

/// Returns whether the primary has been down for so long that Sentinel will not replace it anymore.
pub(crate) fn failover_overdue(seen: &Observation) -> bool {
    seen.members()
        .iter()
        .filter_map(|unit| seen.monitor(unit))
        .any(|monitor| monitor.agreed_down && monitor.down_for_ms >= OUTAGE_PATIENCE_MS)
}

/// Returns the reason to wait for `unit`, without which there is no primary.
///
/// The text says how to continue without the unit, which can lose data, only if the unit is certainly away. During a
/// failover it is missing for some seconds, and a server without free connections for the charm still works.
fn missing_copy(seen: &Observation, unit: UnitName) -> Reason {
    let members = seen.members();
    let mut monitors = members.iter().filter_map(|member| seen.monitor(member));
    let gone = monitors.any(|monitor| monitor.down && monitor.down_for_ms >= OUTAGE_PATIENCE_MS);
    if gone && seen.follower_of(&unit).is_none() {
        Reason::BestCopyMissing(unit)
    } else {
        Reason::CopyAwaited(unit)
    }
}

/// Returns the number of seconds after which the plan can change although nothing else does.
///
/// Only decisions about a primary that the Sentinels consider down depend on time alone.
#[must_use]
pub fn decided_in(seen: &Observation) -> Option<u64> {
    let failover_ms = u64::try_from(FAILOVER_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
    seen.members()
        .iter()
        .filter_map(|unit| seen.monitor(unit))
        .filter(|monitor| monitor.down)
        .flat_map(|monitor| {
            [failover_ms, OUTAGE_PATIENCE_MS]
                .into_iter()
                .filter_map(|limit| limit.checked_sub(monitor.down_for_ms))
        })
        .filter(|left_ms| *left_ms > 0)
        .min()
        .map(|left_ms| left_ms.div_ceil(1000))
}

/// Returns whether some Sentinels report this unit and others another one, in the same, newest configuration epoch.
///
/// They cannot resolve that themselves, because a Sentinel accepts only a newer configuration from another one. It
/// happens when one Sentinel promotes a server again while another one is replacing it.
fn is_contradicted(seen: &Observation) -> bool {
    let members = seen.members();
    let newest = || {
        let monitors = members.iter().filter_map(|unit| seen.monitor(unit));
        monitors.filter(|monitor| monitor.epoch == seen.epoch())
    };
    let is_mine = |monitor: &Monitor| monitor.primary == seen.local.address;
    newest().any(is_mine) && newest().any(|monitor| !is_mine(monitor))
}

/// Returns whether this unit is the only active primary, and every member answers.
fn is_only_active_primary(seen: &Observation) -> bool {
    let mut members = seen.members().into_iter();
    seen.serving() == [seen.me.clone()] && members.all(|unit| seen.server(&unit).is_some())
}

/// Returns whether this unit's server is a primary that a majority has replaced in a later configuration.
///
/// It accepts no writes, because too few replicas follow it. But Sentinels do not know the priority of a server that
/// reports itself as primary. They could promote it instead of a replica with newer data.
fn was_replaced(seen: &Observation, server: &Server) -> bool {
    let fenced = fence::good_replicas(server) < min_replicas_to_write(seen.members().len());
    let earlier = seen
        .recorded()
        .is_some_and(|position| position.primary && position.epoch < seen.epoch());
    server.role == Role::Primary && fenced && earlier
}

/// Returns the generation of the leader's decision that this unit has to apply, if any.
pub(crate) fn pending_decision(seen: &Observation) -> Option<u64> {
    let bootstrap = seen.app.bootstrap.as_ref()?;
    // Another deployment has its own generations.
    let own =
        |identity: &&Identity| seen.app.deployment_id.as_ref() == Some(&identity.deployment_id);
    let identity = seen.local.identity.as_ref().filter(own);
    let completed = identity.map_or(0, |identity| identity.generation);
    let mine = bootstrap.unit == seen.me && !bootstrap.done;
    // If a majority reports another primary, only a person may override that, and only while there is no active
    // primary.
    let contradicted = !seen.serving().is_empty()
        || bootstrap.reason != BootstrapReason::Override
            && matches!(seen.consensus(), Consensus::Agreed { host, .. } if host != seen.local.address);
    // Without an identity file, the data is lost too: starting empty is right only for a deployment that never had
    // data.
    let empty_start_allowed =
        bootstrap.reason != BootstrapReason::Restore || seen.local.identity.is_some();
    // The start may have failed after the data was claimed, so the decision is repeatable until the leader marks it as
    // done.
    (mine && !contradicted && completed <= bootstrap.generation && empty_start_allowed)
        .then_some(bootstrap.generation)
}

/// Decides for a unit that joins and whose server is stopped.
fn of_joining_unit(seen: &Observation) -> Succession {
    if let Some(primary) = seen.primary() {
        return Succession::Keep(primary);
    }
    if let Some(decided) = start_as_decided(seen) {
        return decided;
    }
    // It was the primary when it left with its storage, and a majority still waits for it. The units that stayed have
    // older data.
    let was_primary = seen.recorded().is_some_and(|position| position.primary);
    if was_primary && reports(&seen.consensus(), &seen.me) {
        return of_reported_primary(seen, possible_voters(seen));
    }
    let waits = match &seen.app.bootstrap {
        None => return Succession::Undecided(Reason::NotBootstrapped),
        Some(bootstrap) if !bootstrap.done => Reason::BootstrapUnitNotReady(bootstrap.unit.clone()),
        Some(_) => Reason::NoPrimary,
    };
    Succession::Undecided(seen.data_away().unwrap_or(waits))
}

fn start_as_decided(seen: &Observation) -> Option<Succession> {
    let generation = pending_decision(seen)?;
    // After the loss of a disk, the record that the decision relied on is wrong.
    let has_keys = |unit: &&UnitName| seen.server(unit).is_some_and(|server| server.keys > 0);
    if is_ordered(seen) && !seen.local.has_data && seen.units.keys().any(|unit| has_keys(&unit)) {
        // A person cannot choose a departing unit. It is promoted as if there were no order.
        let staying = seen.units.iter().filter(|(_, unit)| !unit.dying);
        let other = staying.map(|(name, _)| name).find(has_keys)?;
        return Some(Succession::Undecided(Reason::Degraded(format!(
            "the chosen unit has no data, but {other} has: run action `confirm-data-source` with that unit"
        ))));
    }
    Some(Succession::Start {
        decision: Some(generation),
        why: "start as primary, as the leader decided",
    })
}

fn reports(consensus: &Consensus, primary: &UnitName) -> bool {
    matches!(consensus, Consensus::Agreed { unit, .. } if unit.as_ref() == Some(primary))
}

/// Returns how many Sentinels could have voted. Departing units may be unreachable rather than gone.
fn possible_voters(seen: &Observation) -> usize {
    seen.members().len().max(seen.claimed_members())
}

/// Decides for a member whose server is stopped. An empty or older data set never replaces a newer one.
fn of_stopped_member(seen: &Observation) -> Succession {
    if let Some(primary) = seen.primary().filter(|primary| *primary != seen.me) {
        return Succession::Keep(primary);
    }
    if let Some(decided) = start_as_decided(seen) {
        return decided;
    }
    let voters = possible_voters(seen);
    match seen.consensus() {
        Consensus::Agreed { host, unit, .. } => {
            if unit.as_ref() == Some(&seen.me) || has_moved(seen, &host) {
                return of_reported_primary(seen, voters);
            }
            // It is not active. It is safe to follow it: a replica that has not synced yet is not promotable, and will
            // follow the server that is promoted next. A server must only follow units.
            if unit.is_none() && seen.may_be_unit(&host) {
                return Succession::KeepUnknown(host);
            }
            let mut others = seen.units.keys().filter(|unit| **unit != seen.me);
            let other = unit.or_else(|| others.find(|unit| seen.host_of(unit).is_some()).cloned());
            // Without any other unit it follows itself, and so gets no data and accepts no writes.
            Succession::Keep(other.unwrap_or_else(|| seen.me.clone()))
        }
        Consensus::NoMajority { answering, needed } => {
            let alone = voters == 1 && seen.local.identity.is_some();
            // A unit that has left since may have helped to elect another member.
            let listed = seen
                .monitor(&seen.me)
                .filter(|_| voters > 1)
                .map_or(0, |it| it.others.len() + 1);
            let still_mine = seen.votes_for(&seen.local.address) >= blocking(voters.max(listed));
            if still_mine || (alone && !seen.local.has_sentinel_file) {
                return of_reported_primary(seen, voters);
            }
            Succession::Await(Reason::TooFewSentinels { answering, needed })
        }
        Consensus::Conflicting => Succession::Await(Reason::NoPrimary),
        Consensus::Unconfigured => Succession::Undecided(Reason::NoPrimary),
    }
}

/// Returns whether `host`, which the local Sentinel reports, must be this unit's previous address.
///
/// This unit is the only member and was the primary, so no other unit can have been elected.
fn has_moved(seen: &Observation, host: &str) -> bool {
    is_alone_with_unknown_primary(seen, host)
        && seen.recorded().is_some_and(|position| position.primary)
}

/// Returns whether this unit is the only member and no unit has the address `host`.
pub(crate) fn is_alone_with_unknown_primary(seen: &Observation, host: &str) -> bool {
    // If another unit had been elected or had taken over, this Sentinel would list it.
    let alone = seen
        .monitor(&seen.me)
        .is_some_and(|monitor| monitor.others.is_empty());
    let known = alone || seen.units.values().all(|unit| unit.data.address.is_some());
    seen.members() == [seen.me.clone()]
        && seen.claimed_members() == 1
        && known
        && seen.unit_at(host).is_none()
}

/// Decides for the stopped server that the Sentinels still report as primary.
fn of_reported_primary(seen: &Observation, voters: usize) -> Succession {
    if seen.may_be_replaced(&seen.local.address) {
        return Succession::Await(Reason::FailingOver);
    }
    let serving = seen.serving();
    if !serving.is_empty() && !is_covered_by_only(seen, &serving) {
        // The histories have diverged, and the Sentinels will elect a primary soon.
        return Succession::Await(Reason::FailingOver);
    }
    let (answering, needed) = (seen.votes_for(&seen.local.address), blocking(voters));
    if serving.is_empty() && answering < needed && voters > 1 {
        return Succession::Await(Reason::TooFewSentinels { answering, needed });
    }
    // Sentinel's file was lost with the disk, and the others cannot elect or be notified without this vote.
    if seen.local.sentinel == Process::Stopped
        && !seen.local.has_sentinel_file
        && seen.answering_sentinels() < majority(voters)
        && voters > 1
    {
        return Succession::Vote;
    }
    if let Some(primary) = serving.first() {
        return Succession::Confirm {
            primary: primary.clone(),
            why: "the Sentinels do not know the new primary yet",
        };
    }
    best_copy(seen, voters)
}

/// Returns whether the only active primary has all the data of this unit, or whether this unit lost its disk.
fn is_covered_by_only(seen: &Observation, serving: &[UnitName]) -> bool {
    let [only] = serving else {
        return false;
    };
    seen.recorded().map_or_else(
        || !seen.local.has_data && seen.members().contains(only),
        |position| seen.covers(only, position),
    )
}

/// Decides whether the stopped server of this unit or a replica has the best copy.
fn best_copy(seen: &Observation, voters: usize) -> Succession {
    let owner = address_owner(seen);
    let is_complete = seen.local.has_data
        && seen.local.complete_data
        && seen.recorded().is_none_or(|last| last.outdated.is_none())
        && seen.local.identity.is_some()
        && owner.is_none();
    if let Some(moved) = replica_at_unknown_address(seen) {
        return Succession::Await(Reason::CopyAwaited(moved));
    }
    if let Some(to) = promotable_replica(seen) {
        // Writes that this server accepts before the others follow the promoted replica would be lost.
        if about_to_be_replaced(seen, voters) {
            return Succession::Await(Reason::FailingOver);
        }
        // Loading would take longer than promoting a replica, or a replica has newer data.
        let is_current = seen.server(&to).is_some_and(|server| server.priority > 0);
        if !is_complete || seen.local.slow_to_load && is_current || may_have_more(seen, &to) {
            let why = "a replica has newer data or is ready sooner";
            return Succession::Promote { to, why };
        }
        if about_to_be_missed(seen) {
            return Succession::Await(Reason::FailingOver);
        }
    }
    // A replica that was left without a majority is not promotable, but may still have writes that these files lack.
    if is_complete
        && matches!(seen.consensus(), Consensus::Agreed { .. })
        && let Some(to) = seen.recorded().and_then(|last| seen.replica_beyond(last))
    {
        let why = "a replica has newer data";
        return Succession::Promote { to, why };
    }
    let decision = None;
    if is_complete {
        let why = "this unit has the best copy of the data";
        return Succession::Start { decision, why };
    }
    // Neither this unit nor a replica certainly has the best copy. If this is the only member, there is no better one.
    if voters > 1 {
        let missing = owner
            .or_else(|| seen.other_members().into_iter().next())
            .unwrap_or_else(|| seen.me.clone());
        return Succession::Await(missing_copy(seen, missing));
    }
    if seen.local.identity.is_some() {
        let why = "this unit has the only copy of the data";
        return Succession::Start { decision, why };
    }
    Succession::Undecided(Reason::BestCopyMissing(seen.me.clone()))
}

/// Returns the best replica to replace the stopped server of this unit. One that has not synced since it started may
/// have less data than this unit, and counts only after a long outage.
pub(crate) fn promotable_replica(seen: &Observation) -> Option<UnitName> {
    seen.best_replica().filter(|to| {
        seen.server(to).is_some_and(|server| server.priority > 0) || failover_overdue(seen)
    })
}

/// Returns a member that does not answer at its known address, if the local Sentinel reaches a replica at another one.
///
/// Juju shows a new address only in the hook that reports it. Until then, the Sentinels can promote that replica while
/// this unit sees neither it nor their votes. If they have not done so for a long time, they cannot.
fn replica_at_unknown_address(seen: &Observation) -> Option<UnitName> {
    let monitor = seen.monitor(&seen.me)?;
    let is_unknown = |it: &&Known| !it.down && seen.unit_at(&it.host).is_none();
    let mut sentinels = monitor.others.iter().filter(is_unknown);
    let may_promote = monitor.down_for_ms < OUTAGE_PATIENCE_MS
        && sentinels.any(|it| monitor.knows_replica(&it.host));
    let mut others = seen.other_members().into_iter();
    others.find(|unit| may_promote && !seen.is_reachable(unit))
}

/// Returns whether Sentinel is replacing this unit's server, or begins to at any moment.
pub(crate) fn is_left_to_sentinel(seen: &Observation) -> bool {
    seen.failing_over() || about_to_be_replaced(seen, possible_voters(seen))
}

/// Returns whether the replica `to` may have received writes that are missing from this unit's log.
fn may_have_more(seen: &Observation, to: &UnitName) -> bool {
    seen.recorded()
        .is_some_and(|last| !last.clean && seen.covers(to, last))
}

/// Returns the unit that the Sentinels mean when they report this unit's address, if it is another one.
///
/// Machines that reboot together can get each other's addresses. An epoch has only one primary, so a unit that was a
/// replica in it must not start in place of the unit that was the primary.
fn address_owner(seen: &Observation) -> Option<UnitName> {
    let mine = seen.recorded()?;
    if mine.primary || mine.epoch != seen.epoch() {
        return None;
    }
    seen.other_members().into_iter().find(|unit| {
        let position = seen
            .units
            .get(unit)
            .and_then(|it| it.data.position.as_ref());
        position.is_some_and(|theirs| theirs.primary && theirs.epoch == mine.epoch)
    })
}

/// Returns whether enough Sentinels consider this server down to replace it at any moment.
///
/// They start a failover within a second, and do not check again whether the server is back. If they have not started
/// one for a long time, something prevents it.
fn about_to_be_replaced(seen: &Observation, voters: usize) -> bool {
    let monitors = || {
        seen.members()
            .into_iter()
            .filter_map(|unit| seen.monitor(&unit))
            .filter(|monitor| monitor.down && !monitor.promoted)
    };
    let missing = monitors().count();
    let agreed = monitors().any(|monitor| missing >= monitor.quorum);
    missing >= majority(voters) && agreed && !failover_overdue(seen)
}

/// Returns whether the Sentinels are about to consider this server down, based on how long it has been stopped.
///
/// The server would answer them too late: the failover would already be running. After that period, the state that the
/// Sentinels report counts.
fn about_to_be_missed(seen: &Observation) -> bool {
    let Some(seconds) = seen
        .recorded()
        .and_then(|last| seen.now.checked_sub(last.recorded_at))
    else {
        return false;
    };
    let detected_ms = seen.settings.down_after_ms;
    let from_ms = detected_ms.saturating_sub(COMING_UP_MS);
    let until_ms = detected_ms.saturating_add(COMING_UP_MS);
    (from_ms..until_ms).contains(&seconds.saturating_mul(1000))
}
