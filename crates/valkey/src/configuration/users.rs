//! ACL files for servers and Sentinels.
//!
//! The files contain passwords only as SHA-256 hashes. During a rotation both the old and the new passwords are
//! accepted, so no client is locked out at any time.

use std::{collections::BTreeSet, fmt::Write as _};

use super::clients::{is_client_user, is_declared};
use crate::{Credentials, InternalUser};

/// Disables the default user, so clients without a password have no permissions.
pub const DEFAULT_USER: &str = "user default off resetpass resetkeys resetchannels -@all";

/// Rules of the internal users on servers.
const SERVER: &[(InternalUser, &str)] = &[
    // The charm may run all commands.
    (InternalUser::CharmedOperator, "~* &* +@all"),
    // Only the commands that Sentinel sends. It may not read settings, because they include a password.
    (
        InternalUser::CharmedSentinelValkey,
        "resetchannels &__sentinel__:hello -@all +ping +info +role +subscribe +publish +multi +exec \
         +slaveof +replicaof +failover +config|rewrite +client|setname +client|kill +client|pause \
         +client|unpause +script|kill",
    ),
    (
        InternalUser::CharmedReplication,
        "resetchannels -@all +psync +replconf +ping",
    ),
    // Metrics only. An exporter may not read values or settings. The slow log would reveal both.
    (
        InternalUser::CharmedStats,
        "resetchannels -@all +ping +info +dbsize +client|setname +client|list +client|id +latency \
         +slowlog|len +memory|stats +memory|doctor +cluster|info +type +strlen +llen \
         +hlen +scard +zcard +xlen +xinfo +pfcount +scan",
    ),
];

const SENTINEL: &[(InternalUser, &str)] = &[
    // Only the commands that Sentinels send each other.
    (
        InternalUser::CharmedSentinelPeers,
        "resetchannels &__sentinel__:hello -@all +ping +publish +subscribe +client|setname \
         +sentinel|is-master-down-by-addr",
    ),
    (InternalUser::CharmedSentinelOperator, "~* &* +@all"),
];

/// Returns the ACL file of a server. The `previous` passwords are also accepted.
#[must_use]
pub fn server_users(current: &Credentials, previous: Option<&Credentials>) -> String {
    render(SERVER, current, previous)
}

/// The rights with which Sentinel changes the role of a server.
const ROLE_RIGHTS: &str = " +slaveof +replicaof +failover";

/// Returns the result of [`server_users`] for a server whose role Sentinel must not change.
#[must_use]
pub fn without_role_rights(file: &str) -> String {
    file.replacen(ROLE_RIGHTS, "", 1)
}

/// Returns whether a server's refusal is about a command that changes its role.
#[must_use]
pub fn names_role_right(refusal: &str) -> bool {
    let mut commands = ROLE_RIGHTS.split(" +").skip(1);
    commands.any(|command| refusal.contains(&format!("'{command}'")))
}

/// Returns whether Sentinel may change the role of a server that lists these `users`.
#[must_use]
pub fn has_role_rights(users: &str) -> bool {
    let of_sentinel = |line: &&str| user_in(line) == InternalUser::CharmedSentinelValkey.name();
    let mut rights = users
        .lines()
        .filter(of_sentinel)
        .flat_map(str::split_ascii_whitespace);
    rights
        .any(|right| right == "+@all" || ROLE_RIGHTS.split_ascii_whitespace().any(|it| it == right))
}

/// Returns the ACL file with which a server loads its append-only file: `default` may do everything, and is disabled.
///
/// The server replays transactions, and the writes of scripts, with the rights of `default`. It drops what that user may
/// not do, and starts all the same (observed with 8.0.1).
#[must_use]
pub fn for_replay(file: &str) -> String {
    format!(
        "user default off resetpass ~* &* +@all\n{}",
        without_default(file)
    )
}

/// Returns an ACL file without the line of `default`.
pub(crate) fn without_default(file: &str) -> String {
    file.split_inclusive('\n')
        .filter(|line| user_in(line) != "default")
        .collect()
}

/// Returns the ACL file of a Sentinel. The `previous` passwords are also accepted.
#[must_use]
pub fn sentinel_users(current: &Credentials, previous: Option<&Credentials>) -> String {
    render(SENTINEL, current, previous)
}

fn render(
    users: &[(InternalUser, &str)],
    current: &Credentials,
    previous: Option<&Credentials>,
) -> String {
    let mut text = format!("{DEFAULT_USER}\n");
    for (user, rules) in users {
        let new = current.password(*user).sha256_hex();
        let old = previous
            .map(|old| old.password(*user).sha256_hex())
            .filter(|old| *old != new);
        let old = old.map_or_else(String::new, |old| format!(" #{old}"));
        // Writing to a string cannot fail.
        let _ = writeln!(text, "user {} on #{new}{old} {rules}", user.name());
    }
    text
}

/// Returns the lines of an ACL file, or of `ACL LIST`, whose users were added by administrators.
///
/// Skips lines with syntax that no server writes, because a server does not start with an invalid ACL file.
#[must_use]
pub fn added_users(file: &str) -> Vec<&str> {
    let added = |line: &&str| {
        let mut words = line.split_ascii_whitespace();
        let named = words.next() == Some("user")
            && words.next().is_some_and(|name| {
                name != "default" && !name.starts_with("charmed-") && !is_client_user(name)
            });
        named && !is_declared(line) && words.all(is_rule)
    };
    file.lines().map(str::trim).filter(added).collect()
}

/// Returns the name of the user in a line of an ACL file.
#[must_use]
pub fn user_in(line: &str) -> &str {
    line.split_ascii_whitespace().nth(1).unwrap_or_default()
}

/// Returns the hashes of the passwords in a line of an ACL file.
#[must_use]
pub fn hashes_in(line: &str) -> BTreeSet<&str> {
    let words = line.split_ascii_whitespace();
    words.filter_map(|word| word.strip_prefix('#')).collect()
}

/// Returns an ACL file with the charm's internal users and the added users.
#[must_use]
pub fn with_added_users(own: &str, added: &[&str]) -> String {
    let mut file = own.to_owned();
    for line in added {
        file.push_str(line);
        file.push('\n');
    }
    file
}

/// Returns whether a word may be an ACL rule that a server writes.
///
/// Newer versions have additional rules, such as `db=1`. Unknown rules are accepted, so that no user is lost. No
/// server writes plain passwords, incomplete hashes or non-ASCII characters.
fn is_rule(word: &str) -> bool {
    let word = word.trim_start_matches('(').trim_end_matches(')');
    if let Some(hash) = word.strip_prefix('#') {
        return hash.len() == 64 && hash.chars().all(|c| c.is_ascii_hexdigit());
    }
    let pattern = word.starts_with(['~', '%', '&']);
    pattern || !word.starts_with(['>', '<', '!']) && word.chars().all(|c| c.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_added_by_administrators_are_kept() {
        let hash = "a".repeat(64);
        let app = format!(
            "user app on sanitize-payload #{hash} resetchannels ~app:* -@all +get (~x +set)"
        );
        let newer = "user next on resetchannels alldbs -@all (~x resetchannels db=1,2 -@all +set)";
        let file = format!(
            "{newer}\nuser default off\nuser charmed-stats on\n{app}\nuser old on >plain\nuser x on #12\nnobody\n\n"
        );
        let added = added_users(&file);
        assert_eq!(added, [newer, app.as_str()]);
        assert_eq!(user_in(&app), "app");
        let own = "user default off\n";
        assert_eq!(
            with_added_users(own, &added),
            format!("{own}{newer}\n{app}\n")
        );
        assert_eq!(with_added_users(own, &[]), own);
    }

    #[test]
    fn acl_files_contain_old_and_new_hashes_but_no_passwords() {
        let (new, old) = (
            Credentials::generate().unwrap(),
            Credentials::generate().unwrap(),
        );
        for text in [
            server_users(&new, Some(&old)),
            sentinel_users(&new, Some(&old)),
        ] {
            assert!(text.starts_with("user default off "));
            for line in text.lines().skip(1) {
                assert_eq!(line.matches(" #").count(), 2, "{line}");
                assert!(!line.contains("  "), "{line}");
            }
            let secrets = new
                .to_secret()
                .into_values()
                .chain(old.to_secret().into_values());
            assert!(
                secrets
                    .into_iter()
                    .all(|password| !text.contains(&password))
            );
        }
        let same = server_users(&new, Some(&new));
        assert!(
            same.lines()
                .skip(1)
                .all(|line| line.matches(" #").count() == 1),
            "{same}"
        );
    }
}
