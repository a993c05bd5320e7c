//! When does the user of a related application end?
//!
//! With its relation. Juju has no single sign for that: a forced removal runs no hook, and a unit that joins or leaves
//! does not see relations that go on.

/// What Juju tells the leader about the relation of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// It can be read.
    Open {
        /// Whether a request asks for the user, or an answer still names its secret.
        names_user: bool,
    },
    /// It is listed, but what the application asks for is not known now.
    Unreadable,
    /// It is listed, but the controller does not have it any more.
    Gone,
    /// This unit is leaving it, because either the relation or the unit is being removed.
    Broken,
    /// It is not listed: this unit has left it, or has not entered it yet.
    Unlisted {
        /// Whether the controller still has a relation with the application. `None` if its answer proves nothing: it
        /// names no application of another model, and does not tell two relations with the same one apart.
        related: Option<bool>,
    },
}

/// How much of its application's relations the leader sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum View {
    /// It is being removed, and leaves all relations.
    Leaving,
    /// It is not a member yet.
    Joining,
    /// It is a member. Hooks of relations that it has not entered may be due.
    Member,
    /// It is a member, and no other hook is due.
    Complete,
}

/// What becomes of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It stays.
    Stays,
    /// It stays for now. Its relation seems to have ended, so the leader has to look again.
    InDoubt,
    /// It is deleted.
    Ends,
}

/// Decides what becomes of the user of a relation.
#[must_use]
pub const fn fate(relation: Relation, view: View) -> Fate {
    match (relation, view) {
        (Relation::Gone | Relation::Open { names_user: false }, _)
        | (Relation::Broken, View::Joining | View::Member | View::Complete)
        | (Relation::Unlisted { related: None }, View::Complete)
        | (
            Relation::Unlisted {
                related: Some(false),
            },
            View::Member | View::Complete,
        ) => Fate::Ends,
        (Relation::Open { names_user: true } | Relation::Unreadable, _)
        | (Relation::Broken, View::Leaving)
        | (Relation::Unlisted { .. }, View::Leaving | View::Joining) => Fate::Stays,
        (Relation::Unlisted { .. }, View::Member | View::Complete) => Fate::InDoubt,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_ends_with_its_relation_and_not_with_the_leaders_view_of_it() {
        use Fate::{Ends, InDoubt, Stays};
        let open = |names_user| Relation::Open { names_user };
        let unlisted = |related| Relation::Unlisted { related };
        let views = [View::Leaving, View::Joining, View::Member, View::Complete];
        for (relation, expected) in [
            (open(true), [Stays; 4]),
            (open(false), [Ends; 4]),
            (Relation::Unreadable, [Stays; 4]),
            (Relation::Gone, [Ends; 4]),
            (Relation::Broken, [Stays, Ends, Ends, Ends]),
            (unlisted(Some(false)), [Stays, Stays, Ends, Ends]),
            (unlisted(Some(true)), [Stays, Stays, InDoubt, InDoubt]),
            (unlisted(None), [Stays, Stays, InDoubt, Ends]),
        ] {
            let found = views.map(|view| fate(relation, view));
            assert_eq!(found, expected, "{relation:?}");
        }
    }
}
