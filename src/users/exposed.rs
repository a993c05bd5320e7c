//! Changes the passwords that Sentinels may have revealed to a host outside of the application.
//!
//! Sentinels believe every message on their channel. If one of them names a foreign Sentinel or primary, each Sentinel
//! logs in there at once, and nothing can prevent that. So the watcher records the host, and the leader changes the
//! passwords as soon as no Sentinel lists it any more.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use crate::unit::{
    context::{Context, PRIVATE},
    note::Note,
};
use planner::{Observation, rotation::Phase};
use valkey::{Credentials, InternalUser};
use workload::{Backend as _, Workload};

use super::internal;

/// Users as which Sentinels log in elsewhere, and as which a server would copy the data of a foreign primary.
const EXPOSED: [InternalUser; 3] = [
    InternalUser::CharmedSentinelPeers,
    InternalUser::CharmedSentinelValkey,
    InternalUser::CharmedReplication,
];

/// Most hosts that are recorded. Whoever can forge messages can name any number of them.
const HOSTS_MAX: usize = 16;

/// What may have been revealed, and to whom.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Exposure {
    hosts: BTreeSet<String>,
    /// SHA-256 hashes of the passwords at that time; empty until a hook has seen the record.
    passwords: BTreeSet<String>,
}

impl Exposure {
    async fn read(workload: &Workload) -> Option<Self> {
        let file = workload.read(&workload.layout().exposure()).await;
        serde_json::from_slice(&file.ok()??).ok()
    }

    async fn write(&self, workload: &Workload) -> anyhow::Result<()> {
        let path = workload.layout().exposure();
        Ok(workload
            .write(&path, &serde_json::to_vec(self)?, PRIVATE)
            .await?)
    }

    /// Adds the passwords of `credentials`.
    fn add(&mut self, credentials: &Credentials) {
        let hashes = EXPOSED.map(|user| credentials.password(user).sha256_hex());
        self.passwords.extend(hashes);
    }

    /// Returns the users whose password in `credentials` may be known.
    fn known(&self, credentials: &Credentials) -> Vec<InternalUser> {
        let known = |user: &InternalUser| {
            let hash = credentials.password(*user).sha256_hex();
            self.passwords.contains(&hash)
        };
        EXPOSED.into_iter().filter(known).collect()
    }

    /// Returns whether a Sentinel that answers still lists one of the hosts. It would log in there again.
    fn is_listed(&self, seen: &Observation) -> bool {
        let sentinels = seen.sentinels.values().filter_map(|it| it.known());
        let mut monitors = sentinels.filter_map(|sentinel| sentinel.monitor.as_ref());
        monitors.any(|monitor| {
            let mut others = monitor.others.iter().map(|other| &other.host);
            self.hosts.contains(&monitor.primary) || others.any(|host| self.hosts.contains(host))
        })
    }
}

/// Records that the passwords in use may be known at `host`.
///
/// # Errors
///
/// When the record cannot be written.
pub async fn record(workload: &Workload, host: &str) -> anyhow::Result<()> {
    let mut exposure = Exposure::read(workload).await.unwrap_or_default();
    if exposure.hosts.len() < HOSTS_MAX {
        exposure.hosts.insert(host.to_owned());
    }
    // The passwords may have changed since the last time.
    exposure.passwords.clear();
    exposure.write(workload).await
}

/// Returns new passwords, to the leader, if the current ones may be known outside of the application.
///
/// Failures are logged, and the next hook tries again.
pub async fn replacement(
    ctx: &Context,
    seen: &Observation,
    notes: &mut Vec<Note>,
) -> Option<Credentials> {
    find_replacement(ctx, seen, notes)
        .await
        .unwrap_or_else(|error| {
            warn!(
                error = format!("{error:#}"),
                "Cannot change passwords that may be known to others"
            );
            None
        })
}

async fn find_replacement(
    ctx: &Context,
    seen: &Observation,
    notes: &mut Vec<Note>,
) -> anyhow::Result<Option<Credentials>> {
    let (Some(workload), Some(secret)) = (ctx.workload.clone(), ctx.users_secret.clone()) else {
        return Ok(None);
    };
    let Some(mut exposure) = Exposure::read(&workload).await else {
        return Ok(None);
    };
    // A unit that has just joined or has a new address was not known to the watcher yet.
    exposure.hosts.retain(|host| seen.unit_at(host).is_none());
    if exposure.passwords.is_empty() {
        exposure.add(&secret.current);
        secret.other.iter().for_each(|other| exposure.add(other));
    }
    let settled = Phase::of(secret.number) == Phase::Settled;
    if exposure.hosts.is_empty() || settled && exposure.known(&secret.current).is_empty() {
        workload.remove(&workload.layout().exposure()).await?;
        return Ok(None);
    }
    exposure.write(&workload).await?;
    if !settled || !seen.leader || exposure.is_listed(seen) {
        return Ok(None);
    }
    let known = exposure.known(&secret.current);
    let (mut wanted, new) = (secret.current, Credentials::generate()?);
    for user in &known {
        wanted.set_password(*user, new.password(*user).clone());
    }
    let wanted = internal::with_system_users(ctx, wanted).await?;
    // The charm must not replace a password that a person has chosen.
    let chosen: Vec<&str> = exposure
        .known(&wanted)
        .into_iter()
        .map(InternalUser::name)
        .collect();
    if !chosen.is_empty() {
        let hosts: Vec<&str> = exposure.hosts.iter().map(String::as_str).collect();
        notes.push(Note::rejected(format!(
            "{} may know the password of {}: change it in the secret of option `system-users`",
            hosts.join(", "),
            chosen.join(", ")
        )));
    }
    if chosen.len() < known.len() {
        info!("Changing the passwords that Sentinels use, because others may know them");
        return Ok(Some(wanted));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::{monitor_of, seen, unit};

    #[test]
    fn passwords_change_only_after_the_foreign_host_is_no_longer_listed() {
        let (old, mut new) = (
            Credentials::generate().unwrap(),
            Credentials::generate().unwrap(),
        );
        let mut exposure = Exposure::default();
        exposure.hosts.insert("10.9.9.9".to_owned());
        exposure.add(&old);
        assert_eq!(exposure.known(&old).len(), 3);
        assert!(exposure.known(&new).is_empty());
        let kept = InternalUser::CharmedReplication;
        new.set_password(kept, old.password(kept).clone());
        assert_eq!(exposure.known(&new), [kept]);

        let mut seen = seen("me=0 0:P 1:R 2:R");
        assert!(!exposure.is_listed(&seen));
        let monitor = monitor_of(&mut seen, &unit(1));
        "10.9.9.9".clone_into(&mut monitor.others[0].host);
        assert!(exposure.is_listed(&seen));
    }
}
