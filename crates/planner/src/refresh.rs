//! Rolling restarts: what has to restart, and what speaks against it now.
//!
//! A server restarts for settings that it reads only at start, for another version, and when its build or limits have
//! changed. The same is true for Sentinel. Only one unit restarts at a time, under the rolling-ops lock. Replicas
//! restart first, the primary last and after a switchover.
//!
//! A newer replica can follow an older primary, but not always the other way round (measured: 9.1 cannot send 8.0 a
//! hash with expiring fields). So a newer unit does not take over while an older replica remains, if there is another
//! choice.

use super::{
    names::UnitName,
    observation::{Observation, Process, Role, Server},
    reason::Reason,
};

/// How the running version compares with the installed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// They are the same, or one of them is unknown.
    Same,
    /// Another version is installed and replaces the running one.
    Outdated,
    /// An older version is installed, which may not be able to read the data.
    Newer,
}

/// What has to restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// The server, because its settings, build or limits changed.
    Settings,
    /// The server, because another version is installed.
    Version,
    /// Sentinel, because its version, build or limits changed.
    Sentinel,
}

/// Major, minor and patch number of a version such as `8.0.1`.
type Numbers = (u16, u16, u16);

/// Parses a version; `None` if it is invalid.
fn numbers(version: &str) -> Option<Numbers> {
    let mut parts = version.split('.').map(|part| {
        let end = part.find(|c: char| !c.is_ascii_digit());
        part[..end.unwrap_or(part.len())].parse::<u16>().ok()
    });
    let mut next = || parts.next().flatten();
    Some((next()?, next()?, next().unwrap_or(0)))
}

/// Returns whether `one` has a lower major or minor version than `other`. Patch releases can read each other's data.
pub(crate) fn older(one: Option<&str>, other: Option<&str>) -> bool {
    let line = |version: Option<&str>| numbers(version?).map(|(major, minor, _)| (major, minor));
    matches!((line(one), line(other)), (Some(one), Some(other)) if one < other)
}

/// Compares the running version with the installed one.
#[must_use]
pub fn standing(runs: Option<&str>, found: Option<&str>) -> Standing {
    if older(found, runs) {
        return Standing::Newer;
    }
    match (runs.and_then(numbers), found.and_then(numbers)) {
        (Some(runs), Some(found)) if runs != found => Standing::Outdated,
        _ => Standing::Same,
    }
}

impl Observation {
    /// Returns the version of a unit's server: the one that the server reports, or else the one in the unit's databag.
    #[must_use]
    pub fn version_of(&self, unit: &UnitName) -> Option<&str> {
        let reported = self
            .server(unit)
            .and_then(|server| server.version.as_deref());
        reported.or_else(|| self.units.get(unit)?.data.server_version.as_deref())
    }

    /// Returns a remaining member that is older than `to` and might not be able to follow it.
    ///
    /// `from`, the current primary, does not count: it leaves or restarts right after the switchover.
    #[must_use]
    pub fn left_behind(&self, to: &UnitName, from: &UnitName) -> Option<UnitName> {
        self.members().into_iter().find(|unit| {
            unit != to
                && unit != from
                && self.units.get(unit).is_some_and(|known| !known.dying)
                && older(self.version_of(unit), self.version_of(to))
        })
    }
}

/// Returns what has to restart on this unit, most important first.
#[must_use]
pub fn pending(seen: &Observation, server: &Server) -> Option<Work> {
    let found = seen.local.server_version.as_deref();
    let standing = self::standing(server.version.as_deref(), found);
    // Any restart would start the older version.
    if standing == Standing::Newer && !can_go_back(seen) {
        return None;
    }
    if standing != Standing::Same {
        return Some(Work::Version);
    }
    // The digest is missing if the hook that started the server was interrupted. Without a restart, the unit would
    // never apply a change.
    if seen.mine().data.settings.as_ref() != Some(&seen.settings.start_digest) {
        return Some(Work::Settings);
    }
    (seen.local.sentinel == Process::Running && sentinel_is_outdated(seen))
        .then_some(Work::Sentinel)
}

/// Returns whether a restart would change the running Sentinel.
pub(crate) fn sentinel_is_outdated(seen: &Observation) -> bool {
    let runs = seen.local.sentinel_version.as_deref();
    let found = seen.local.server_version.as_deref();
    seen.local.sentinel_differs || standing(runs, found) == Standing::Outdated
}

/// Returns the reason to wait if the installed server is too old for the running one or for the data.
#[must_use]
pub fn downgrade(seen: &Observation) -> Option<Reason> {
    let runs = seen.version_of(&seen.me)?;
    let found = seen.local.server_version.as_deref()?;
    let concerned = seen.local.server == Process::Running || seen.local.has_data;
    let is_refused = standing(Some(runs), Some(found)) == Standing::Newer && !can_go_back(seen);
    (concerned && is_refused).then(|| Reason::Downgrade {
        runs: runs.to_owned(),
        found: found.to_owned(),
    })
}

/// Returns whether this unit can do without its files, because the installed version can copy the primary's data.
fn can_go_back(seen: &Observation) -> bool {
    let primary = seen.primary().filter(|primary| *primary != seen.me);
    let version = primary.and_then(|primary| seen.server(&primary)?.version.as_deref());
    can_copy(seen.local.server_version.as_deref(), version)
}

/// Returns whether a server of the `installed` version can certainly read the data of a `primary` of that version.
#[must_use]
pub fn can_copy(installed: Option<&str>, primary: Option<&str>) -> bool {
    primary.is_some() && !older(installed, primary)
}

/// Returns why a restart of this unit's server would cost redundancy or writes now, if it would.
#[must_use]
pub fn obstacle(seen: &Observation) -> Option<Reason> {
    if let Some(why) = obstacle_by_others(seen) {
        return Some(Reason::Degraded(why));
    }
    let primary = seen
        .server(&seen.me)
        .is_some_and(|server| server.role == Role::Primary);
    if primary && seen.members().len() > 1 {
        return seen.takeover_target(&seen.me).err().map(Reason::NoTarget);
    }
    None
}

/// Returns why a restart would cost redundancy now, if it would: all other members must be healthy.
pub(crate) fn obstacle_by_others(seen: &Observation) -> Option<String> {
    for unit in seen.other_members() {
        match seen.server(&unit) {
            None => return Some(format!("{unit} does not answer")),
            Some(server) if server.loading.is_some() => {
                return Some(format!("{unit} is loading its data"));
            }
            Some(server) => {
                if let Role::Replica {
                    link_up, syncing, ..
                } = &server.role
                    && (!link_up || syncing.is_some())
                {
                    return Some(format!("{unit} is not in sync"));
                }
            }
        }
        match seen.monitor(&unit) {
            None => return Some(format!("Sentinel of {unit} does not answer")),
            Some(monitor) if monitor.down => {
                return Some(format!("Sentinel of {unit} cannot reach the primary"));
            }
            Some(_) => {}
        }
    }
    seen.failing_over()
        .then(|| "a failover is in progress".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_line() {
        use Standing::{Newer, Outdated, Same};
        for (runs, found, expected) in [
            (Some("8.0.1"), Some("8.0.1"), Same),
            (Some("8.0.1"), Some("9.1.2"), Outdated),
            (Some("8.0.1"), Some("8.0.2"), Outdated),
            // A patch release can be reverted.
            (Some("8.0.2"), Some("8.0.1"), Outdated),
            (Some("8.1.0"), Some("8.0.9"), Newer),
            (Some("10.0.0"), Some("9.1.2"), Newer),
            (Some("9.0.0-rc1"), Some("9.0.0"), Same),
            (None, Some("9.1.2"), Same),
            (Some("8.0.1"), None, Same),
            (Some("8.0.1"), Some("eight"), Same),
        ] {
            assert_eq!(standing(runs, found), expected, "{runs:?} {found:?}");
        }
    }
}
