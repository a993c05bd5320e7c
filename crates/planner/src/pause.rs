//! A refresh that pauses, so that a person can look at the units that have it.
//!
//! On machines, a refresh is a restart into another build of Valkey. Each unit publishes its build with the number of
//! the refresh that brought it. [`crate::rollout`] has the same pauses for pods.

pub use crate::pause_option::Pause;
use crate::{
    Observation, UnitName,
    peer_data::{Program, Resumed},
    refresh::{self, Work},
};

/// The refresh that this unit's server waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refresh {
    /// Its number, which all units share.
    pub number: u64,
    /// The members that have it already.
    pub done: Vec<UnitName>,
}

impl Refresh {
    /// Returns the refresh that takes this unit from its published build to the installed one, if they differ.
    fn to_installed(seen: &Observation) -> Option<Self> {
        let installed = seen.local.program.as_ref()?;
        let mine = seen.mine().data.program.as_ref();
        if mine.is_some_and(|mine| mine.id == *installed) {
            return None;
        }
        let programs = || {
            let units = seen.units.iter();
            units.filter_map(|(name, unit)| Some((name, unit.data.program.as_ref()?)))
        };
        // A unit that went back has a newer number than the others, but their build.
        let is_ahead =
            |it: &Program| mine.is_none_or(|mine| it.number > mine.number && it.id != mine.id);
        let version = seen.local.server_version.as_deref();
        let done: Vec<_> = programs()
            .filter(|(name, it)| {
                **name != seen.me && is_ahead(it) && seen.version_of(name) == version
            })
            .collect();
        let joined = done.iter().map(|(_, it)| it.number).max();
        let highest = programs().map(|(_, it)| it.number).max();
        Some(Self {
            number: joined.unwrap_or_else(|| highest.unwrap_or(0) + 1),
            done: done.into_iter().map(|(name, _)| name.clone()).collect(),
        })
    }

    /// Returns the refresh for which this unit's server has to restart, if there is one.
    #[must_use]
    pub fn pending(seen: &Observation) -> Option<Self> {
        match refresh::pending(seen, seen.server(&seen.me)?)? {
            Work::Version => Self::to_installed(seen),
            // Without a published build, a change of settings cannot be told from one of the build.
            Work::Settings => seen
                .mine()
                .data
                .program
                .as_ref()
                .and(Self::to_installed(seen)),
            Work::Sentinel => None,
        }
    }

    /// Returns the order that a person has given on `unit` for this refresh.
    fn order(&self, seen: &Observation, unit: &UnitName) -> Option<Resumed> {
        let order = seen.units.get(unit)?.data.resumed;
        order.filter(|order| order.number == self.number)
    }
}

/// Returns the unit on which a person resumes the refresh, if this unit's restart waits for that.
#[must_use]
pub fn paused(seen: &Observation) -> Option<UnitName> {
    let refresh = Refresh::pending(seen).filter(|it| !it.done.is_empty())?;
    let is_resumed = |unit: &UnitName| refresh.order(seen, unit).is_some();
    let any_unit = seen.units.keys().any(is_resumed);
    seen.settings
        .pause
        .holds(is_resumed(&seen.me), any_unit)
        .then(|| {
            // The primary comes last.
            let primary = seen.primary();
            let mut waiting = seen.members();
            waiting.retain(|unit| !refresh.done.contains(unit) && Some(unit) != primary.as_ref());
            waiting.pop().unwrap_or_else(|| seen.me.clone())
        })
}

/// Returns whether a person has ordered this unit to restart for a refresh although other units are missing.
pub(crate) fn is_forced(seen: &Observation) -> bool {
    let order = Refresh::pending(seen).and_then(|it| it.order(seen, &seen.me));
    order.is_some_and(|order| order.forced)
}

/// Returns the build that this unit publishes from now on, if its server runs another one than it has published.
#[must_use]
pub fn program_to_publish(seen: &Observation) -> Option<Program> {
    let server = seen.server(&seen.me)?;
    let is_current = matches!(refresh::pending(seen, server), None | Some(Work::Sentinel));
    if !is_current || refresh::downgrade(seen).is_some() {
        return None;
    }
    Some(Program {
        id: seen.local.program.clone()?,
        number: Refresh::to_installed(seen)?.number,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{seen, unit},
        plan,
        tests::show,
    };

    const PAUSED: &str =
        "refresh paused: check the refreshed units, then `juju run valkey/1 resume-refresh`";
    const REQUESTS: &str = "act: request the rolling-ops lock to restart";

    /// Gives each unit a build and the number of its refresh, as in `a1 a1 b2`. `+` is an order, `!` a forced one.
    fn with(case: &str, pause: Pause, installed: &str, programs: &str) -> Observation {
        let mut seen = seen(case);
        seen.settings.pause = pause;
        seen.local.program = Some(installed.to_owned());
        for (index, word) in (0..).zip(programs.split(' ')) {
            let data = &mut seen.units.get_mut(&unit(index)).unwrap().data;
            data.program = word[1..2].parse().ok().map(|number| Program {
                id: word[..1].to_owned(),
                number,
            });
            data.resumed = (word.len() > 2).then(|| Resumed {
                number: 2,
                forced: word.ends_with('!'),
            });
        }
        seen
    }

    #[test]
    fn a_refresh_pauses_after_the_first_unit_or_after_each() {
        let (first, second) = ("me=1 bin=9.1.2 0:P 1:R 2:R", "me=1 bin=9.1.2 0:P 1:R 2:Rn");
        let fourth = "me=1 bin=9.1.2 0:P 1:R 2:Rn 3:Rn";
        let paused = format!("wait: {PAUSED}");
        for (case, pause, programs, expected) in [
            (first, Pause::All, "a1 a1 a1", REQUESTS),
            (second, Pause::None, "a1 a1 b2", REQUESTS),
            (second, Pause::First, "a1 a1 b2", &paused),
            (second, Pause::First, "-- -- b1", &paused),
            (second, Pause::First, "a1 a1+ b2", REQUESTS),
            (fourth, Pause::First, "a1 a1 b2+ b2", REQUESTS),
            (fourth, Pause::All, "a1 a1 b2+ b2", &paused),
            (
                "me=0 bin=9.1.2 0:P 1:R 2:Rn",
                Pause::First,
                "a1 a1 b2",
                &paused,
            ),
            // The order was for an earlier refresh.
            (second, Pause::First, "a1 a1+ b4", &paused),
            // A rebuild of the same version, before and after a unit went back from one.
            ("me=1 old 0:P 1:R 2:R", Pause::First, "a1 a1 b2", &paused),
            ("me=1 old 0:P 1:R 2:R", Pause::First, "a1 a1 a3", REQUESTS),
            // A changed option is no refresh.
            ("me=1 old 0:P 1:R 2:R", Pause::All, "b1 b1 b2", REQUESTS),
            (
                "me=1 bin=9.1.2 restart=1 0:P 1:R 2:Rn",
                Pause::First,
                "a1 a1 b2",
                &format!("act: release the rolling-ops lock; wait: {PAUSED}"),
            ),
            (
                "me=1 bin=9.1.2 0:P 1:R 2:X",
                Pause::None,
                "a1 a1+ a1",
                "wait: restart pending: valkey/2 does not answer",
            ),
            (
                "me=1 bin=9.1.2 0:P 1:R 2:X",
                Pause::None,
                "a1 a1! a1",
                REQUESTS,
            ),
        ] {
            let found = show(&plan(&with(case, pause, "b", programs)));
            assert_eq!(found, expected, "{case} {pause} {programs}");
        }
    }

    #[test]
    fn the_first_unit_goes_back_without_a_pause() {
        let seen = with("me=2 0:P 1:R 2:Rn", Pause::All, "a", "a1 a1 b2");
        assert_eq!(show(&plan(&seen)), REQUESTS);
    }

    #[test]
    fn units_of_one_refresh_publish_one_number() {
        for (installed, programs, expected) in [
            ("a", "-- -- --", Some(1)),
            ("a", "a1 -- --", Some(1)),
            ("a", "a1 a1 a1", None),
            ("b", "a1 a1 a1", Some(2)),
            ("b", "a1 a1 b2", Some(2)),
            ("a", "a1 b2 a1", Some(3)),
            ("b", "a1 a1 a3", Some(4)),
        ] {
            let seen = with("me=1 0:P 1:R 2:R", Pause::None, installed, programs);
            let found = program_to_publish(&seen).map(|it| it.number);
            assert_eq!(found, expected, "{installed} {programs}");
        }
        let waits = with("me=1 old 0:P 1:R 2:R", Pause::None, "b", "a1 a1 a1");
        assert_eq!(program_to_publish(&waits), None);
    }
}
