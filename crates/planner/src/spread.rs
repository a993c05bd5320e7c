//! Whether the loss of one node or zone would take the majority of the members.

use std::{collections::BTreeMap, fmt};

use crate::{Observation, UnitName, numbers::majority, peer_data::Place};

/// A node or zone with so many members that the others are no majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Crowded {
    /// `node` or `zone`.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// The members in it.
    pub units: Vec<UnitName>,
}

impl fmt::Display for Crowded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "losing {} {} would take the majority",
            self.kind, self.name
        )
    }
}

/// Returns the node, or else the zone, whose loss ends the failover. With fewer than three members, any loss does.
#[must_use]
pub fn crowded(seen: &Observation) -> Option<Crowded> {
    let members = seen.members();
    if members.len() < 3 {
        return None;
    }
    let may_fail = members.len() - majority(members.len());
    let find = |kind, name_of: fn(&Place) -> Option<&String>| {
        let mut groups: BTreeMap<&String, Vec<UnitName>> = BTreeMap::new();
        for member in &members {
            let place = seen.units.get(member).map(|unit| &unit.data.place);
            if let Some(name) = place.and_then(name_of) {
                groups.entry(name).or_default().push(member.clone());
            }
        }
        let (name, units) = groups
            .into_iter()
            .find(|(_, units)| units.len() > may_fail)?;
        let name = name.clone();
        Some(Crowded { kind, name, units })
    };
    find("node", |it| it.node.as_ref()).or_else(|| find("zone", |it| it.zone.as_ref()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{seen, unit};

    #[test]
    fn a_node_or_zone_is_crowded_if_the_rest_is_no_majority() {
        // Node and zone of each unit; `-` is unknown.
        for (places, expected) in [
            ("ax by cz", None),
            ("ax ax", None),
            ("-- -- --", None),
            ("a- a- b-", Some("node a")),
            ("ax bx cy", Some("zone x")),
            ("ax ax bx", Some("node a")),
            ("ax bx cy dy", Some("zone x")),
            ("ax ax by by cz", None),
            ("ax bx cx dy ey", Some("zone x")),
        ] {
            let replicas = (1..places.split(' ').count()).map(|it| format!(" {it}:R"));
            let mut seen = seen(&format!("me=0 0:P{}", replicas.collect::<String>()));
            for (index, word) in (0..).zip(places.split(' ')) {
                let name = |at: usize| Some(word[at..=at].to_owned()).filter(|it| it != "-");
                seen.units.get_mut(&unit(index)).unwrap().data.place = Place {
                    node: name(0),
                    zone: name(1),
                };
            }
            let found = crowded(&seen).map(|it| format!("{} {}", it.kind, it.name));
            assert_eq!(found.as_deref(), expected, "{places}");
        }
    }
}
