//! Metrics of the local Sentinel. It watches all units, so it also knows the fault tolerance while no hook runs.

use planner::numbers::{majority, tolerated_failures};
use valkey::{PrimaryView, ReplicaView, SentinelPeer, limits::MONITOR_NAME};

use super::{Facts, page::Page};

/// The answers of a Sentinel.
pub struct Sentinel {
    /// The primary, if it monitors one.
    pub primary: Option<PrimaryView>,
    /// The replicas that it lists.
    pub replicas: Vec<ReplicaView>,
    /// The other Sentinels that it lists.
    pub others: Vec<SentinelPeer>,
    /// Whether it is in TILT mode.
    pub tilted: bool,
}

impl Sentinel {
    pub(super) fn write(&self, page: &mut Page, facts: &Facts, spare_voters: Option<usize>) {
        page.flag(
            "redis_sentinel_tilt",
            "Whether Sentinel decides nothing, because it was paused or its clock jumped.",
            self.tilted,
        );
        page.flag(
            "redis_sentinel_masters",
            "Primaries that Sentinel monitors.",
            self.primary.is_some(),
        );
        let Some(primary) = &self.primary else {
            return;
        };
        let (unit, address) = match facts.units.get(primary.address.host()) {
            Some(unit) => (unit.as_str(), primary.address.to_string()),
            None => ("unknown", "unknown".to_owned()),
        };
        page.labelled(
            "valkey_sentinel_primary_info",
            "The unit that Sentinel names as the primary.",
            &[("primary", unit)],
            1,
        );
        page.value(
            "valkey_sentinel_epoch",
            "Epoch in which that primary was elected.",
            primary.config_epoch,
        );

        let is_up = !primary.flags.is_down();
        let status = match (is_up, primary.flags.has("o_down")) {
            (true, _) => "ok",
            (false, true) => "odown",
            (false, false) => "sdown",
        };
        let labels = [
            ("master_name", MONITOR_NAME),
            ("master_address", &address),
            ("master_status", status),
        ];
        page.labelled(
            "redis_sentinel_master_status",
            "Whether Sentinel reaches the primary.",
            &labels,
            u8::from(is_up),
        );
        let listed = 1 + self.others.len();
        let sentinels = 1 + self.others.iter().filter(|it| !it.flags.is_down()).count();
        let replicas = self.replicas.iter().filter(|it| !it.flags.is_down());
        for (name, help, count) in [
            (
                "redis_sentinel_master_sentinels",
                "Sentinels that it lists, with itself.",
                listed,
            ),
            (
                "redis_sentinel_master_ok_sentinels",
                "Sentinels that it reaches, with itself.",
                sentinels,
            ),
            (
                "redis_sentinel_master_slaves",
                "Replicas that it lists.",
                self.replicas.len(),
            ),
            (
                "redis_sentinel_master_ok_slaves",
                "Replicas that it reaches.",
                replicas.clone().count(),
            ),
        ] {
            page.labelled(name, help, &labels[..2], count);
        }
        page.labelled(
            "redis_sentinel_master_ckquorum_status",
            "Whether it reaches enough Sentinels for a failover.",
            &labels[..1],
            u8::from(sentinels >= majority(listed) && sentinels as u64 >= primary.quorum),
        );

        if facts.is_member {
            let successors = replicas.filter(|it| it.link_up && it.priority > 0).count();
            let copies = if is_up { 1 + successors } else { 0 };
            let members = facts.members;
            page.value(
                "valkey_fault_tolerance",
                "Units that may still fail, as this unit's Sentinel and elector see it.",
                tolerated_failures(members, sentinels.min(members), copies.min(members))
                    .min(spare_voters.unwrap_or(usize::MAX)),
            );
        }
    }
}
