//! What follows from the further settings and modules that people give to the servers.

use std::collections::{BTreeMap, BTreeSet};

/// What happens to a setting of a running server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change<'a> {
    /// It gets this value.
    Set(&'a str),
    /// It gets its default again, because people no longer give it.
    Reset,
    /// The server does not have it.
    Unknown,
}

/// Returns the changes that lead to the `given` settings. The server has those that are `running`, and got those in
/// `applied` from the charm. What people have set on the server itself stays.
#[must_use]
pub fn changes<'a>(
    given: &'a BTreeMap<String, String>,
    applied: &'a BTreeSet<String>,
    running: &BTreeMap<String, String>,
) -> Vec<(&'a str, Change<'a>)> {
    let set = given
        .iter()
        .filter_map(|(name, value)| match running.get(name) {
            None => Some((name.as_str(), Change::Unknown)),
            Some(current) => (current != value).then_some((name.as_str(), Change::Set(value))),
        });
    let removed = applied
        .iter()
        .filter(|name| !given.contains_key(*name) && running.contains_key(*name));
    set.chain(removed.map(|name| (name.as_str(), Change::Reset)))
        .collect()
}

/// Returns a module that the server was `started` with and must keep, although it is not `wanted`.
///
/// Without its module, a key keeps the whole data set from loading. Nothing tells cheaply whether there is such a key, so
/// people have to name the module among the `unloaded` ones, unless there is no key at all.
#[must_use]
pub fn needed_module<'a>(
    started: &[&'a str],
    wanted: &[&str],
    unloaded: &[String],
    has_keys: bool,
) -> Option<&'a str> {
    let goes = |path: &&str| !wanted.contains(path) && unloaded.iter().all(|it| it != path);
    started.iter().copied().find(goes).filter(|_| has_keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    #[test]
    fn only_settings_from_the_charm_are_reset() {
        let (given, applied) = (
            map("new=1 same=1 unknown=1"),
            map("same= gone=").into_keys().collect(),
        );
        assert_eq!(
            changes(&given, &applied, &map("new=0 same=1 gone=1 manual=1")),
            [
                ("new", Change::Set("1")),
                ("unknown", Change::Unknown),
                ("gone", Change::Reset)
            ]
        );
    }

    #[test]
    fn a_module_goes_only_without_keys_or_on_request() {
        assert_eq!(needed_module(&["/a", "/b"], &["/a"], &[], true), Some("/b"));
        assert_eq!(needed_module(&["/a", "/b"], &["/a"], &[], false), None);
        assert_eq!(
            needed_module(&["/a", "/b"], &["/a"], &["/b".to_owned()], true),
            None
        );
    }
}
