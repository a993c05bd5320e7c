//! How a unit gets and releases the two locks.
//!
//! - The rolling-ops lock ([`crate::lock`]): who may start, restart or upgrade.
//! - The membership lease, a key in Valkey: who may change the set of members.

use super::{
    Plan, lock,
    names::UnitName,
    numbers::majority,
    observation::{Intent, Lease, Observation, Unit},
    peer_data::{LockPurpose, UnitState},
    reason::Reason,
    step::Step,
};

/// Plans how this unit gets the rolling-ops lock: it requests the lock, or waits until the leader grants it.
pub(crate) fn request(seen: &Observation, purpose: LockPurpose, why: &str) -> Plan {
    if seen.mine().data.lock.wants != Some(purpose) {
        return Plan::act(vec![Step::RequestLock(purpose)], why);
    }
    let holder = seen.lock_holder().filter(|holder| **holder != seen.me);
    let of_holder = holder.and_then(|holder| seen.units.get(holder)?.data.lock.wants);
    Plan::Wait(Reason::Lock {
        holder: holder.cloned(),
        kind: of_holder.unwrap_or(purpose),
    })
}

/// Plans how this unit gets the membership lease; `None` if it holds the lease.
pub(crate) fn acquire_lease(seen: &Observation) -> Option<Plan> {
    match &seen.lease {
        Lease::Mine => None,
        Lease::Free => Some(Plan::act(
            vec![Step::TakeLease],
            "keep other units from changing the membership",
        )),
        Lease::Other(holder) => Some(Plan::Poll(Reason::LeaseHeld(holder.clone()))),
        Lease::Unknown => Some(Plan::Poll(Reason::LeaseUnavailable)),
    }
}

/// Returns the step that takes the lease without asking who has it, for when nobody could tell.
///
/// If this unit held it at the observation, it does not take it again: if it was lost since then, the next step must
/// fail.
pub(crate) fn take_lease(seen: &Observation) -> Vec<Step> {
    let held = seen.lease == Lease::Mine;
    (!held).then_some(Step::TakeLease).into_iter().collect()
}

/// Returns the steps that release the lock, or withdraw the request, and release the lease.
pub(crate) fn release(seen: &Observation) -> Vec<Step> {
    let mut steps = release_lock(seen);
    steps.extend(release_lease(seen));
    steps
}

/// Returns the step that releases the rolling-ops lock or withdraws the request, if there is one.
pub(crate) fn release_lock(seen: &Observation) -> Vec<Step> {
    let requested = seen.mine().data.lock.wants.is_some();
    requested.then_some(Step::ReleaseLock).into_iter().collect()
}

/// Returns the step that releases the membership lease, if this unit holds it.
pub(crate) fn release_lease(seen: &Observation) -> Vec<Step> {
    let held = seen.lease == Lease::Mine;
    held.then_some(Step::ReleaseLease).into_iter().collect()
}

/// Plans to wait for something that can take long, or that needs another unit to change the set of members. So this
/// unit does not keep the lease meanwhile.
pub(crate) fn wait_without_lease(seen: &Observation, reason: Reason) -> Plan {
    let steps = release_lease(seen);
    if steps.is_empty() {
        Plan::Poll(reason)
    } else {
        Plan::ActAndPoll { steps, reason }
    }
}

/// Plans to wait for a later hook, and lets other units have the lock and the lease meanwhile.
pub(crate) fn wait_without_locks(seen: &Observation, reason: Reason) -> Plan {
    let steps = release(seen);
    if steps.is_empty() {
        Plan::Wait(reason)
    } else {
        Plan::ActAndWait { steps, reason }
    }
}

/// Plans to wait for a later hook, and declines a lock that this unit has never requested. The leader sees that as a
/// release.
pub(crate) fn decline(reason: Reason) -> Plan {
    let steps = vec![Step::ReleaseLock];
    Plan::ActAndWait { steps, reason }
}

/// Returns the steps that release the lock and the lease after a step has failed, so that other units can continue.
///
/// This unit requests the lock again at the next event, behind all units that already wait.
#[must_use]
pub fn give_up(seen: &Observation) -> Vec<Step> {
    if seen.holds_lock() {
        release(seen)
    } else {
        Vec::new()
    }
}

impl Observation {
    /// Returns whether this unit may join: it holds the rolling-ops lock, or all members that answer are departing.
    ///
    /// A departing member waits until another unit has copied the data, and its hook may be what keeps the leader from
    /// granting the lock. The membership lease still allows only one change at a time.
    #[must_use]
    pub(crate) fn may_join(&self) -> bool {
        if self.holds_lock() {
            return true;
        }
        let members = self.effective_members();
        let leaves = |unit: &UnitName| self.units.get(unit).is_some_and(|known| known.dying);
        let all_leave = members.iter().any(leaves)
            && members
                .iter()
                .all(|unit| leaves(unit) || self.server(unit).is_none());
        // A departing unit does not need its lock anymore, and its hook may fail until another unit has joined.
        let free = self.lock_holder().is_none_or(leaves);
        all_leave && self.mine().data.lock.wants.is_some() && free
    }

    /// Returns whether this unit holds the rolling-ops lock, as committed before this hook.
    #[must_use]
    pub fn holds_lock(&self) -> bool {
        lock::held_by(self.app.lock.as_ref(), &self.me, &self.mine().data.lock)
    }

    /// Returns the unit that holds the rolling-ops lock, if the grant is still valid.
    #[must_use]
    pub fn lock_holder(&self) -> Option<&UnitName> {
        let grant = self.app.lock.as_ref()?;
        let holder = self.units.get(&grant.holder)?;
        lock::in_force(grant, Some(&holder.data.lock)).then_some(&grant.holder)
    }

    /// Returns whether another unit is changing the set of members now.
    ///
    /// A lock holder does not count if it has not started yet, because it may wait for a repair by the members. It does
    /// not count either while it is copying the data, which may take hours.
    #[must_use]
    pub fn membership_busy(&self) -> bool {
        let joining = self.lock_holder().is_some_and(|holder| {
            let joins = |unit: &Unit| unit.data.state != UnitState::Member;
            *holder != self.me
                && self.units.get(holder).is_some_and(joins)
                && self.is_reachable(holder)
                && !self.is_copying(holder)
        });
        joining || matches!(self.lease, Lease::Other(_))
    }

    /// Returns whether `step` changes the set of members. The lease is checked right before such a step, because it may
    /// have expired or been lost in a failover since the observation.
    #[must_use]
    pub fn changes_the_set(&self, step: &Step) -> bool {
        match step {
            Step::Prune { .. } => true,
            // Each unit corrects its own quorum, with every observation.
            Step::SetQuorum { on, .. } => on.iter().any(|unit| *unit != self.me),
            Step::StartServer { follow, .. } => {
                follow.is_some() && self.mine().data.state != UnitState::Member
            }
            // A restart happens under the rolling-ops lock.
            Step::Switchover { .. } | Step::StopSentinel | Step::StopServer => {
                self.intent == Intent::Leave || self.holds_lock()
            }
            Step::CreateUsers
            | Step::NameDeployment
            | Step::NameBootstrapUnit(_)
            | Step::NoteCopy(_)
            | Step::GrantLock(_)
            | Step::RequestLock(_)
            | Step::ReleaseLock
            | Step::SetState(_)
            | Step::RecordPosition
            | Step::ClaimData { .. }
            | Step::TakeLease
            | Step::ReleaseLease
            | Step::PreserveData
            | Step::StartSentinel { .. }
            | Step::Monitor { .. }
            | Step::Announce
            | Step::StartWatch
            | Step::SetPromotable(_)
            | Step::SetMinReplicas { .. }
            | Step::ApplySettings
            | Step::Follow { .. }
            | Step::Promote { .. }
            | Step::CompleteSwitchover { .. } => false,
        }
    }

    /// Returns how many replicas must acknowledge the lease, so that a majority of the servers that answer has it.
    ///
    /// Dead members cannot acknowledge it, and only replicas that receive the stream of writes can.
    #[must_use]
    pub fn lease_witnesses(&self) -> usize {
        let servers = self.servers.values();
        let answering = servers.filter(|server| server.known().is_some()).count();
        let primary = self.primary();
        let server = primary.as_ref().and_then(|primary| self.server(primary));
        let online = server.map_or(0, |server| {
            let replicas = server.replicas.iter();
            replicas.filter(|replica| replica.online).count()
        });
        (majority(answering.max(1)) - 1).min(online)
    }

    /// Returns the hosts of the effective members. One of them accepts writes, even if the primary changes.
    #[must_use]
    pub fn member_hosts(&self) -> Vec<String> {
        self.effective_members()
            .iter()
            .filter_map(|unit| self.host_of(unit))
            .map(str::to_owned)
            .collect()
    }
}
