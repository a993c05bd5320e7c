//! Metrics that only hooks know. They reach the watcher in a file.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    data::{
        history::{Entry, Kind},
        last_start::Kills,
    },
    tls::{self, certificate::Certificate},
    unit::context::Context,
};
use planner::{Observation, lock, numbers::tolerated_failures, peer_data::LockPurpose};
use workload::{Backend as _, Workload};

use super::page::Page;

/// What the last hook knew.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Names of all units by their hosts.
    pub(super) units: BTreeMap<String, String>,
    /// Number of members that are not departing.
    pub(super) members: usize,
    /// Whether this unit is one of them.
    pub(super) is_member: bool,
    /// Whether any unit holds the rolling-ops lock for a restart.
    pub(super) restarting: bool,
    pub(super) memory_bytes: Option<u64>,
    /// How often the kernel has killed the server for lack of memory.
    pub(super) memory_kills: u64,
    pub(super) last_change: Option<Entry>,
    pub(super) certificate: Option<Certificate>,
    pub(super) authority: Option<Certificate>,
}

impl Facts {
    /// Writes the file, if its content changes.
    ///
    /// # Errors
    ///
    /// When it cannot be written.
    pub async fn record(
        ctx: &Context,
        workload: &Workload,
        seen: &Observation,
        last_change: Option<&Entry>,
    ) -> anyhow::Result<()> {
        let layout = workload.layout();
        let mut members = seen.members();
        members.retain(|name| seen.units.get(name).is_some_and(|unit| !unit.dying));
        let mut facts = Self {
            units: seen
                .units
                .iter()
                .filter_map(|(name, unit)| Some((unit.data.address.clone()?, name.to_string())))
                .collect(),
            members: members.len(),
            is_member: members.contains(&seen.me),
            restarting: seen.units.iter().any(|(name, unit)| {
                let request = &unit.data.lock;
                request.wants == Some(LockPurpose::Restart)
                    && lock::held_by(seen.app.lock.as_ref(), name, request)
            }),
            memory_bytes: workload.memory_bytes(),
            memory_kills: Kills::read(workload).await.by_kernel,
            last_change: last_change.cloned(),
            ..Self::default()
        };
        [facts.certificate, facts.authority] = tls::certificates(ctx, workload).await;
        let (path, bytes) = (layout.metrics_file(), serde_json::to_vec(&facts)?);
        if workload.read(&path).await?.as_ref() != Some(&bytes) {
            workload.write(&path, &bytes, 0o600).await?;
        }
        Ok(())
    }

    /// Reads the file; `None` if it is missing or damaged.
    pub async fn read(workload: &Workload) -> Option<Self> {
        let bytes = workload
            .read(&workload.layout().metrics_file())
            .await
            .ok()??;
        serde_json::from_slice(&bytes).ok()
    }

    pub(super) fn write(&self, page: &mut Page, now: Timestamp) {
        let members = self.members;
        page.flag(
            "valkey_member",
            "Whether this unit has joined and is not departing.",
            self.is_member,
        );
        if self.is_member {
            page.value(
                "valkey_members",
                "Units that have joined and are not departing.",
                members,
            );
            page.value(
                "valkey_fault_tolerance_expected",
                "Units that may fail when all members work.",
                tolerated_failures(members, members, members),
            );
        }
        page.flag(
            "valkey_rolling_restart_in_progress",
            "Whether a unit restarts as planned.",
            self.restarting,
        );
        page.known(
            "valkey_machine_memory_bytes",
            "Memory of the server's machine or container.",
            self.memory_bytes,
        );
        page.value(
            "valkey_memory_kills_total",
            "How often the kernel has killed the server for lack of memory.",
            self.memory_kills,
        );
        if let Some(change) = &self.last_change {
            write_change(page, change);
        }
        for (of, certificate) in [
            ("server", &self.certificate),
            ("authority", &self.authority),
        ] {
            if let Some(certificate) = certificate {
                page.labelled(
                    "valkey_certificate_expiry_timestamp_seconds",
                    "When the certificate of the server or of its authority expires.",
                    &[("certificate", of)],
                    certificate.ends,
                );
            }
        }
        page.known(
            "valkey_certificate_renewal_due",
            "Whether the server's certificate should have been replaced.",
            self.certificate.as_ref().map(|it| u8::from(it.is_due(now))),
        );
    }
}

fn write_change(page: &mut Page, change: &Entry) {
    let kind = match change.kind() {
        Kind::Bootstrap => "bootstrap",
        Kind::Switchover => "switchover",
        Kind::Failover => "failover",
        Kind::Unknown => "unknown",
    };
    page.labelled(
        "valkey_last_primary_change_timestamp_seconds",
        "When the primary last changed. The kind is bootstrap, switchover, failover or unknown.",
        &[("kind", kind)],
        change.at,
    );
    page.known(
        "valkey_last_primary_change_duration_seconds",
        "How long that change paused writes.",
        change
            .pause_ms
            .map(|pause| Duration::from_millis(pause).as_secs_f64()),
    );
    page.known(
        "valkey_last_primary_change_lost_bytes",
        "What the old primary had and the new one did not, at least.",
        change.lost_bytes,
    );
    page.known(
        "valkey_last_primary_change_lost_writes",
        "Estimated number of writes in those bytes.",
        change.lost_writes,
    );
}
