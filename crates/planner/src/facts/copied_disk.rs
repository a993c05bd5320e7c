//! Finds out that a unit's disk is a copy of another unit's.

use std::collections::BTreeMap;

use crate::{
    UnitName,
    observation::Unit,
    peer_data::{UnitData, UnitState},
};

/// Returns whether the Sentinel `id` in this unit's file belongs to another member, so that the disk is a copy. If both
/// have published it, the lower name keeps it.
#[must_use]
pub fn is_copied_id(
    id: &str,
    me: &UnitName,
    mine: &UnitData,
    peers: &BTreeMap<UnitName, Unit>,
) -> bool {
    let has_id = |data: &UnitData| data.sentinel.as_deref() == Some(id);
    peers.iter().any(|(name, unit)| {
        unit.data.state == UnitState::Member
            && !unit.dying
            && has_id(&unit.data)
            && (!has_id(mine) || name < me)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_member_keeps_an_id() {
        let data = |id: &str, state| UnitData {
            sentinel: Some(id.to_owned()),
            state,
            ..UnitData::default()
        };
        for (me, mine, state, expected) in [
            ("valkey/0", "own", UnitState::Member, true),
            ("valkey/0", "same", UnitState::Member, false),
            ("valkey/2", "same", UnitState::Member, true),
            // The storage of a removed unit is attached to a new one.
            ("valkey/2", "own", UnitState::Left, false),
        ] {
            let other = Unit {
                data: data("same", state),
                dying: false,
            };
            let peers = BTreeMap::from([(UnitName::new("valkey/1"), other)]);
            let found = is_copied_id(
                "same",
                &UnitName::new(me),
                &data(mine, UnitState::Member),
                &peers,
            );
            assert_eq!(found, expected, "{me} {mine} {state:?}");
        }
    }
}
