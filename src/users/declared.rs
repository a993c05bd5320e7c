//! Option `users`: users for programs outside of Juju, which people declare in a secret.
//!
//! The leader reads the secret, and publishes names, rights and hashes of the passwords to all units. They keep the
//! users from then on ([`crate::users::added`]).

use std::collections::BTreeMap;

use tracing::warn;

use crate::unit::{
    context::Context,
    limits::{DECLARED_BYTES_MAX, DECLARED_USERS_MAX},
    note::Note,
    secrets::{SecretProblem, read_named},
};
use planner::peer_data::DeclaredUser;

use super::declaration::{doubt, user_in};

/// Reads the declared users, as the leader. While the secret cannot be used, the users stay as they are.
pub(super) async fn read(ctx: &mut Context) {
    if !ctx.juju.leader || ctx.juju.dying {
        return;
    }
    let problem = match read_named(ctx, "users").await {
        Ok(secret) => {
            let entries = secret.map(|secret| secret.0).unwrap_or_default();
            let (users, problems) = users_in(&entries, &ctx.juju.app.declared_users);
            ctx.juju.app_wanted.declared_users = users;
            let doubts = entries
                .iter()
                .filter_map(|(name, text)| Some(format!("user {name}: {}", doubt(text)?)));
            ctx.option_notes.extend(doubts.map(Note::problem));
            if problems.is_empty() {
                return;
            }
            format!("cannot use option `users`: {}", problems.join("; "))
        }
        Err(error) if error.is::<SecretProblem>() => format!("{error:#}"),
        Err(error) => {
            warn!(
                error = format!("{error:#}"),
                "Cannot check the declared users"
            );
            return;
        }
    };
    ctx.option_notes.push(Note::rejected(problem));
}

/// Returns the users in a secret and what is wrong with the others, which stay as they were `before`.
fn users_in(
    entries: &BTreeMap<String, String>,
    before: &BTreeMap<String, DeclaredUser>,
) -> (BTreeMap<String, DeclaredUser>, Vec<String>) {
    let mut users = BTreeMap::new();
    let mut problems = Vec::new();
    for (name, text) in entries {
        let user = if users.len() < DECLARED_USERS_MAX {
            user_in(name, text)
        } else {
            Err(format!("there are {DECLARED_USERS_MAX} users already"))
        };
        let user = user.and_then(|user| {
            let bytes =
                serde_json::to_vec(&(&users, name, &user)).map_or(usize::MAX, |it| it.len());
            (bytes <= DECLARED_BYTES_MAX)
                .then_some(user)
                .ok_or_else(|| {
                    format!("all users together may have {DECLARED_BYTES_MAX} characters")
                })
        });
        match user {
            Ok(user) => {
                users.insert(name.clone(), user);
            }
            Err(problem) => {
                problems.push(format!("user {name}: {problem}"));
                users.extend(before.get(name).map(|user| (name.clone(), user.clone())));
            }
        }
    }
    (users, problems)
}

#[cfg(test)]
mod tests {
    use super::*;
    use valkey::Password;

    const PASSWORD: &str = "0123456789abcdefghij";

    #[test]
    fn a_line_declares_a_user_and_errors_never_reveal_it() {
        let password = format!("password={PASSWORD}");
        for (name, more, expected) in [
            ("shop", "", Ok(("read-write", "*"))),
            ("default", "role=read-only", Ok(("read-only", "*"))),
            (
                "shop",
                "keys=shop:*  keys=cart:*",
                Ok(("read-write", "shop:* cart:*")),
            ),
            ("ops", "role=admin", Ok(("admin", "*"))),
            ("ops", "role=admin keys=a:*", Err("remove `keys`")),
            ("ops", "role=root", Err("read-only, read-write or admin")),
            ("ops", "role=admin role=read-only", Err("one role")),
            ("shop", "keys=", Err("the requested keys")),
            (
                "shop",
                "keys=__valkey-operator__:*",
                Err("names that the charm uses"),
            ),
            ("shop", "password=0123456789abcdefghi", Err("at least 20")),
            ("shop", "password=", Err("length")),
            ("shop", PASSWORD, Err("expected `password=")),
            (
                "shop",
                "passwort=0123456789abcdefghij",
                Err("did you mean `password`"),
            ),
            (
                "shop",
                &format!("{password} {password}"),
                Err("one or two passwords"),
            ),
            ("charmed-operator", "", Err("only the charm")),
            ("relation-x", "", Err("only the charm")),
        ] {
            let found = user_in(name, &format!("{password} {more}"));
            match (found, expected) {
                (Ok(user), Ok((role, keys))) => {
                    assert_eq!((user.role.as_str(), user.keys.as_str()), (role, keys));
                    assert_eq!(
                        user.passwords,
                        [Password::new(PASSWORD).unwrap().sha256_hex()]
                    );
                }
                (Err(found), Err(expected)) => {
                    assert!(found.contains(expected), "{name} {more}: {found}");
                    assert!(!found.contains("0123"), "{found}");
                }
                (found, _) => panic!("{name} {more}: {found:?}"),
            }
        }
    }

    #[test]
    fn an_invalid_user_stays_as_it_was_and_the_others_are_changed() {
        let entries = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            let line = |text: &str| format!("password={PASSWORD} {text}");
            pairs
                .iter()
                .map(|(name, text)| ((*name).to_owned(), line(text)))
                .collect()
        };
        let (before, problems) = users_in(
            &entries(&[("aaa", ""), ("bbb", ""), ("ccc", "")]),
            &BTreeMap::new(),
        );
        assert_eq!((before.len(), problems.len()), (3, 0));
        let next = entries(&[
            ("aaa", "role=x"),
            ("bbb", "role=read-only"),
            ("new", "role=x"),
        ]);
        let (users, problems) = users_in(&next, &before);
        let roles: Vec<_> = users
            .iter()
            .map(|(name, user)| (name.as_str(), user.role.as_str()))
            .collect();
        assert_eq!(roles, [("aaa", "read-write"), ("bbb", "read-only")]);
        assert_eq!(problems.len(), 2, "{problems:?}");
    }
}
