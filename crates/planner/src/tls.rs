//! The phases in which an application changes to TLS, and back.
//!
//! Between the members: every server and Sentinel first accepts TLS and trusts the authorities of all others. Then the
//! leader decides, and each unit changes its own server and Sentinel. Related applications change once all servers accept
//! TLS. Last, the ports without TLS may close.
//! The way back has the reverse order, so a port closes only after its last user has left it.

use crate::{
    Observation, UnitName,
    peer_data::{PlainPorts, Tls, UnitData},
};

/// Returns whether the members use TLS among themselves, as the leader has `committed`; `None` if they need not even
/// accept it. `option` is `peer-tls`.
pub fn between_members<'a>(
    option: bool,
    committed: Option<&Tls>,
    mut units: impl Iterator<Item = &'a UnitData>,
) -> Option<bool> {
    let on = committed.is_some_and(|tls| tls.members);
    (on || option || units.any(|unit| unit.uses_tls)).then_some(on)
}

/// Returns whether the servers accept TLS: because of the `option`, or because applications or members need it.
#[must_use]
pub fn servers_accept_it(
    option: bool,
    committed: Option<&Tls>,
    between_members: Option<bool>,
) -> bool {
    option || committed.is_some_and(|tls| tls.announced.is_some()) || between_members.is_some()
}

/// Returns the first member that answers and whose databag is not `ready`. This unit's is `mine`.
///
/// A unit that is down learns what was decided when it comes back.
fn unready(
    seen: &Observation,
    mine: &UnitData,
    answers: impl Fn(&UnitName) -> bool,
    ready: impl Fn(&UnitData) -> bool,
) -> Option<UnitName> {
    seen.members().into_iter().filter(answers).find(|unit| {
        let known = seen.units.get(unit).map(|known| &known.data);
        !(if *unit == seen.me { Some(mine) } else { known }).is_some_and(&ready)
    })
}

/// Returns a member that does not accept TLS from the others yet, or does not have the digest `trust` of all authorities.
#[must_use]
pub fn behind(seen: &Observation, mine: &UnitData, trust: Option<&str>) -> Option<UnitName> {
    let answers = |unit: &UnitName| seen.server(unit).is_some() || seen.sentinel(unit).is_some();
    unready(seen, mine, answers, |data| {
        trust.is_some() && data.trusts.as_deref() == trust
    })
}

/// Decides as the leader whether the members use TLS. They never change back because a unit is `behind`.
#[must_use]
pub const fn members_use_it(option: bool, before: bool, behind: Option<&UnitName>) -> bool {
    option && (before || behind.is_none())
}

/// Returns a member because of which related applications cannot change to TLS yet. They never change back because of a
/// unit that joins.
#[must_use]
pub fn delays_applications(seen: &Observation, mine: &UnitData, decided: &Tls) -> Option<UnitName> {
    let waits = |unit: &UnitName| decided.announced.is_none() && seen.server(unit).is_some();
    unready(seen, mine, waits, |data| data.tls)
}

/// Returns whether members and applications have to use TLS, whatever their own options say: while the `option`
/// `tls-only` is set, and until all ports without TLS are open again.
pub fn is_compulsory<'a>(
    option: bool,
    committed: Option<&Tls>,
    mut units: impl Iterator<Item = &'a UnitData>,
) -> bool {
    option
        || committed.is_some_and(|tls| tls.only)
        || units.any(|unit| unit.plain_ports == PlainPorts::Closed)
}

/// What keeps the ports without TLS open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlainUser {
    /// A member. One that is down counts, too: it would come back without TLS.
    Member(UnitName),
    /// Related applications have not been told to use TLS.
    Applications,
    /// An application is related that cannot use TLS.
    OldInterface,
}

/// Returns who may still use the ports without TLS, as the leader has `committed`. Once closed, they stay so.
#[must_use]
pub fn plain_user(
    seen: &Observation,
    mine: &UnitData,
    committed: Option<&Tls>,
    serves_old_interface: bool,
) -> Option<PlainUser> {
    if committed.is_some_and(|tls| tls.only) {
        return None;
    }
    if serves_old_interface {
        return Some(PlainUser::OldInterface);
    }
    let member = unready(
        seen,
        mine,
        |_| true,
        |data| data.plain_ports != PlainPorts::Used,
    );
    let is_announced = committed.is_some_and(|tls| tls.members && tls.announced.is_some());
    member
        .map(PlainUser::Member)
        .or((!is_announced).then_some(PlainUser::Applications))
}

/// Returns whether a unit closes its ports without TLS. The `option` is newer than what the leader has `committed`.
#[must_use]
pub fn closes_plain_ports(option: bool, committed: Option<&Tls>) -> bool {
    option && committed.is_some_and(|tls| tls.only)
}

/// Returns what a unit publishes about the ports without TLS, after it has published `before`.
#[must_use]
pub fn plain_ports(option: bool, closes: bool, phase: Phase, before: PlainPorts) -> PlainPorts {
    if closes || before == PlainPorts::Closed && !phase.sentinel_is_current {
        PlainPorts::Closed
    } else if option && phase.committed && phase.is_complete() {
        PlainPorts::Unused
    } else {
        PlainPorts::Used
    }
}

/// How far this unit has come with TLS between the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Phase {
    /// Whether the members use it, as committed before this hook.
    pub committed: bool,
    /// The same once this hook succeeds, if there is an authority.
    pub decided: Option<bool>,
    /// Whether Sentinel was started as committed.
    pub sentinel_is_current: bool,
    /// Whether the server replicates with TLS.
    pub server_uses_it: bool,
}

impl Phase {
    /// Returns whether the others have to accept TLS from this unit. A Sentinel that still has to change does what it did
    /// `before`.
    #[must_use]
    pub const fn is_used(self, before: bool) -> bool {
        self.server_uses_it || self.committed || (!self.sentinel_is_current && before)
    }

    /// Returns whether nothing is left for the next hook.
    #[must_use]
    pub fn is_complete(self) -> bool {
        self.sentinel_is_current
            && self.server_uses_it == self.committed
            && self.decided == Some(self.committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{seen, unit};

    fn tls(members: bool, announced: bool) -> Tls {
        Tls {
            only: false,
            authority: String::new(),
            secret: String::new(),
            others: String::new(),
            announced: announced.then(String::new),
            members,
        }
    }

    #[test]
    fn a_port_stays_open_until_its_last_user_has_left() {
        // The option, the leader's decision, and whether a unit uses TLS.
        for (option, decided, used, expected) in [
            (false, false, false, None),
            (true, false, false, Some(false)),
            (true, true, true, Some(true)),
            (false, true, false, Some(true)),
            (false, false, true, Some(false)),
        ] {
            let data = UnitData {
                uses_tls: used,
                ..UnitData::default()
            };
            let found = between_members(option, Some(&tls(decided, false)), [&data].into_iter());
            assert_eq!(found, expected, "{option} {decided} {used}");
            assert_eq!(servers_accept_it(false, None, found), expected.is_some());
        }
        assert!(servers_accept_it(false, Some(&tls(false, true)), None));
    }

    #[test]
    fn a_change_waits_for_the_units_that_answer_and_is_not_undone_by_one() {
        let mine = UnitData {
            tls: true,
            trusts: Some("a".to_owned()),
            ..UnitData::default()
        };
        for (case, expected) in [("me=0 0:P 1:R", Some(unit(1))), ("me=0 0:P 1:X", None)] {
            let seen = seen(case);
            assert_eq!(behind(&seen, &mine, Some("a")), expected, "{case}");
            assert_eq!(behind(&seen, &mine, Some("b")), Some(unit(0)), "{case}");
            assert_eq!(
                delays_applications(&seen, &mine, &tls(false, false)),
                expected,
                "{case}"
            );
            assert_eq!(
                delays_applications(&seen, &mine, &tls(false, true)),
                None,
                "{case}"
            );
            assert_eq!(
                members_use_it(true, false, expected.as_ref()),
                expected.is_none()
            );
            assert!(members_use_it(true, true, expected.as_ref()));
        }
    }

    #[test]
    fn a_unit_uses_tls_until_its_server_and_its_sentinel_have_changed_back() {
        for (sentinel_is_current, server_uses_it) in [(false, false), (true, true), (true, false)] {
            let phase = Phase {
                committed: false,
                decided: Some(false),
                sentinel_is_current,
                server_uses_it,
            };
            let is_back = sentinel_is_current && !server_uses_it;
            assert_eq!(
                (phase.is_used(true), phase.is_complete()),
                (!is_back, is_back),
                "{phase:?}"
            );
        }
    }

    #[test]
    fn plain_ports_close_after_their_last_user_and_open_before_their_first() {
        let says = |plain_ports| UnitData {
            plain_ports,
            ..UnitData::default()
        };
        let mut seen = crate::fixture::seen("me=0 leader 0:P 1:X");
        let (mine, both) = (says(PlainPorts::Unused), tls(true, true));
        let other = UnitName::new("valkey/1");
        assert_eq!(
            plain_user(&seen, &mine, Some(&both), false),
            Some(PlainUser::Member(other.clone()))
        );
        seen.units.get_mut(&other).unwrap().data.plain_ports = PlainPorts::Unused;
        assert_eq!(
            plain_user(&seen, &mine, Some(&tls(true, false)), false),
            Some(PlainUser::Applications)
        );
        assert_eq!(
            plain_user(&seen, &mine, Some(&both), true),
            Some(PlainUser::OldInterface)
        );
        assert_eq!(plain_user(&seen, &mine, Some(&both), false), None);

        assert!(!closes_plain_ports(true, Some(&both)));
        assert!(!closes_plain_ports(
            false,
            Some(&Tls {
                only: true,
                ..both.clone()
            })
        ));
        assert!(is_compulsory(
            false,
            Some(&both),
            [&says(PlainPorts::Closed)].into_iter()
        ));
        assert!(!is_compulsory(false, Some(&both), [&mine].into_iter()));
        let restarting = Phase {
            committed: true,
            decided: Some(true),
            sentinel_is_current: false,
            server_uses_it: true,
        };
        assert_eq!(
            plain_ports(false, false, restarting, PlainPorts::Closed),
            PlainPorts::Closed
        );
        assert_eq!(
            plain_ports(true, false, restarting, PlainPorts::Used),
            PlainPorts::Used
        );
    }
}
