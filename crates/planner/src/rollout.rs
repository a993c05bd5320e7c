//! The rolling update of pods: which pod Kubernetes may replace now.
//!
//! Kubernetes replaces the pods from the highest number down, and goes on as soon as the new pod is ready, which it is
//! before its charm has run. It leaves the pods below the `StatefulSet`'s partition alone, so the charm moves that.
//!
//! The pod with the highest number is never held. A new charm can therefore always get in and release the others, even
//! if the old one cannot run.

use std::{collections::BTreeMap, fmt};

use crate::{UnitName, pause::Pause};

/// What a pod's server and Sentinel can do for the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is the primary, and its Sentinel reaches a majority.
    Primary,
    /// It could take over, and its Sentinel reaches a majority.
    Promotable,
    /// Anything less.
    Missing,
}

/// A pod of the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pod {
    /// Whether it was made from an earlier template.
    pub outdated: bool,
    /// Whether it is being deleted.
    pub ending: bool,
    /// Whether it has the label of a role. That is what it says itself, if this unit cannot reach it.
    pub has_role: bool,
    /// What this unit has found.
    pub standing: Standing,
}

/// A person's order to go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    /// Number of the pod that was next.
    pub pod: u32,
    /// Whether that pod goes even if other units are missing.
    pub forced: bool,
}

/// Everything that decides about the next pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// Name of the application.
    pub application: String,
    /// Number of pods that should exist.
    pub units: u32,
    /// The pods that exist, by number.
    pub pods: BTreeMap<u32, Pod>,
    /// The present partition.
    pub partition: u32,
    /// Option `pause-after-unit-refresh`.
    pub pause: Pause,
    /// The latest order for this rollout.
    pub order: Option<Order>,
    /// Whether the primary has had its time to switch over. Its charm may not be able to.
    pub switchover_overdue: bool,
}

/// What happens to the next pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No pod is outdated.
    Idle,
    /// Kubernetes may replace the pod with this number.
    Release(u32),
    /// The pod with this number stays for now.
    Hold(u32, Hold),
}

/// Why a rolling update does not go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hold {
    /// This other unit could not take over.
    Missing(UnitName),
    /// A person wants to look first, and then runs an action on this unit.
    Paused(UnitName),
    /// This unit is next and still the primary.
    Switchover(UnitName),
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(unit) => write!(f, "refresh waits until {unit} can take over"),
            Self::Paused(unit) => write!(f, "{}", crate::Reason::Paused(unit.clone())),
            Self::Switchover(unit) => write!(f, "refresh waits until {unit} has switched over"),
        }
    }
}

impl Verdict {
    /// Returns the partition that has this effect.
    #[must_use]
    pub const fn partition(&self) -> u32 {
        match self {
            Self::Idle => 0,
            Self::Release(next) => *next,
            Self::Hold(next, _) => *next + 1,
        }
    }
}

impl Rollout {
    /// Decides about the outdated pod with the highest number.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let mut pods = self.pods.range(..self.units).rev();
        let Some((&next, pod)) = pods.find(|(_, pod)| pod.outdated) else {
            return Verdict::Idle;
        };
        // A pod below the partition would return with the old template, and be replaced a second time.
        if next + 1 == self.units || (pod.ending && self.partition <= next) {
            return Verdict::Release(next);
        }
        let order = self.order.filter(|order| order.pod == next);
        if order.is_some_and(|order| order.forced) {
            return Verdict::Release(next);
        }
        let unit = |number: u32| UnitName::new(format!("{}/{number}", self.application));
        // The replacement of a pod that does nothing costs nothing, and may be what repairs the application.
        let serves = pod.has_role || pod.standing != Standing::Missing;
        let is_missing = |number: &u32| {
            let other = self.pods.get(number);
            other.is_none_or(|it| it.ending || it.standing == Standing::Missing)
        };
        let mut others = (0..self.units).rev().filter(|number| *number != next);
        let hold = match others.find(is_missing) {
            Some(missing) if serves => Hold::Missing(unit(missing)),
            _ if self.pause.holds(order.is_some(), self.order.is_some()) => {
                Hold::Paused(unit(next))
            }
            _ if pod.standing == Standing::Primary && !self.switchover_overdue => {
                Hold::Switchover(unit(next))
            }
            _ => return Verdict::Release(next),
        };
        Verdict::Hold(next, hold)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads pods in the order of their numbers: `P` primary, `R` promotable, `X` missing, `U` unreachable from here,
    /// `-` none. Marks: `o` outdated, `e` ending.
    fn rollout(pods: &str) -> Rollout {
        let words: Vec<&str> = pods.split(' ').collect();
        let pod = |word: &str| Pod {
            outdated: word.contains('o'),
            ending: word.contains('e'),
            has_role: !word.contains('X'),
            standing: match &word[..1] {
                "P" => Standing::Primary,
                "R" => Standing::Promotable,
                _ => Standing::Missing,
            },
        };
        let existing = (0..).zip(&words).filter(|(_, word)| **word != "-");
        let units = u32::try_from(words.len()).unwrap();
        Rollout {
            application: "valkey".to_owned(),
            units,
            pods: existing.map(|(number, word)| (number, pod(word))).collect(),
            partition: units - 1,
            pause: Pause::None,
            order: None,
            switchover_overdue: false,
        }
    }

    fn shown(rollout: &Rollout) -> String {
        let verdict = rollout.verdict();
        match &verdict {
            Verdict::Hold(_, why) => format!("{}: {why}", verdict.partition()),
            Verdict::Idle | Verdict::Release(_) => verdict.partition().to_string(),
        }
    }

    #[test]
    fn a_pod_goes_only_when_all_others_can_take_over() {
        for (pods, expected) in [
            ("P R R", "0"),
            ("P X R", "0"),
            ("Po", "0"),
            ("Po Ro Ro", "2"),
            ("Po Ro Roe", "2"),
            ("Po Ro -", "2: refresh waits until valkey/2 can take over"),
            ("Po Ro X", "2: refresh waits until valkey/2 can take over"),
            ("Po Ro Re", "2: refresh waits until valkey/2 can take over"),
            ("Xo Po R", "2: refresh waits until valkey/0 can take over"),
            ("Po Ro R", "1"),
            (
                "Po R R",
                "1: refresh waits until valkey/0 has switched over",
            ),
            ("Ro P R", "0"),
            (
                "Po Ro Ro X R",
                "3: refresh waits until valkey/3 can take over",
            ),
            // This unit may be the one that is cut off.
            ("Uo Uo X", "2: refresh waits until valkey/2 can take over"),
        ] {
            assert_eq!(shown(&rollout(pods)), expected, "{pods}");
        }
    }

    #[test]
    fn a_charm_that_cannot_run_holds_nothing() {
        assert_eq!(shown(&rollout("Xo Xo Xo")), "2");
        assert_eq!(shown(&rollout("Xo Xo X")), "1");
        assert_eq!(shown(&rollout("Xo X X")), "0");
        let mut stuck = rollout("Po R R");
        stuck.switchover_overdue = true;
        assert_eq!(shown(&stuck), "0");
    }

    #[test]
    fn a_released_pod_stays_released_while_it_ends_and_a_drain_releases_none() {
        let mut ending = rollout("Po Roe X");
        assert_eq!(ending.verdict().partition(), 2);
        ending.partition = 1;
        assert_eq!(ending.verdict().partition(), 1);
    }

    #[test]
    fn a_pause_lasts_until_a_person_orders_to_go_on() {
        let paused =
            "2: refresh paused: check the refreshed units, then `juju run valkey/1 resume-refresh`";
        let order = |pod, forced| Some(Order { pod, forced });
        for (pods, pause, order, expected) in [
            ("Po Ro Ro", Pause::All, None, "2"),
            ("Po Ro R", Pause::First, None, paused),
            ("Po Xo R", Pause::First, None, paused),
            ("Po Ro R", Pause::First, order(1, false), "1"),
            ("Ro P R", Pause::First, order(1, false), "0"),
            ("Po Ro R R", Pause::All, order(2, false), paused),
            ("Po Ro R R", Pause::All, order(1, false), "1"),
            ("Po Ro X", Pause::First, order(1, true), "1"),
            (
                "Po R X",
                Pause::None,
                order(1, true),
                "1: refresh waits until valkey/2 can take over",
            ),
            // The way back after the first unit.
            ("P R Ro", Pause::All, None, "2"),
            ("P R X", Pause::All, None, "0"),
        ] {
            let rollout = Rollout {
                pause,
                order,
                ..rollout(pods)
            };
            assert_eq!(shown(&rollout), expected, "{pods} {pause:?} {order:?}");
        }
    }
}
