//! Units of subordinate charms: each runs on the machine of a principal unit, and is removed with it.

use super::deploy::add_unit;
use super::model::{Life, Model, subordinates_of};

/// Adds the subordinate unit that a relation needs on the machine of `principal`, unless it is there.
///
/// As in Juju, that happens when the principal unit enters the relation's scope.
///
/// # Errors
///
/// If the unit cannot get its storage.
pub fn add(model: &mut Model, relation: u64, principal: &str) -> Result<(), String> {
    let wanted = model.relations.get(&relation).filter(|it| it.container);
    let Some((relation, (unit, _))) = wanted.zip(model.unit(principal)) else {
        return Ok(());
    };
    let Some(other) = relation.other(&unit.application) else {
        return Ok(());
    };
    let application = other.application.clone();
    let is_subordinate = |name: &str| {
        let found = model.applications.get(name);
        found.is_some_and(|app| app.charm.metadata.subordinate && app.life == Life::Alive)
    };
    let is_there = subordinates_of(model, principal).any(|unit| unit.application == application);
    if unit.principal.is_some() || is_there || !is_subordinate(&application) {
        return Ok(());
    }
    add_unit(model, &application, &[], Some(principal)).map(drop)
}
