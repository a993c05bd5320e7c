//! Takes the access to the data from all clients of a running server, and gives it back. The ACL file does not change.
//!
//! Clients stay connected and can log in. Each command for data gets the error `NOPERM`.

use redis::cmd;

use crate::configuration::user_in;
use crate::{ServerClient, ValkeyError};

/// A disabled user. It exists from before the first client loses its access until after the last one has it back.
pub const FLAG_USER: &str = "charmed-restoring";

/// The only pattern of keys that a user without access has. No command that could use it is left.
const NO_KEYS: &str = "%R~charmed-restoring";

/// Rules that only take away, so that no user gains a command.
const SHUT_OUT: [&str; 7] = [
    "-@read",
    "-@write",
    "-@keyspace",
    "-@scripting",
    "clearselectors",
    "resetkeys",
    NO_KEYS,
];

/// Returns whether the reply to `ACL LIST` may show rights that are not the users' own. Nothing may be copied from it
/// then, and nothing may be given to that server's users.
#[must_use]
pub fn is_restoring(users: &str) -> bool {
    users.lines().any(|line| user_in(line) == FLAG_USER)
}

/// Returns whether a line of `ACL LIST` is that of a user who was shut out.
#[must_use]
pub fn was_shut_out(line: &str) -> bool {
    line.split(' ').any(|word| word == NO_KEYS)
}

/// Returns the lines of `ACL LIST` whose users are clients and may have access to data.
#[must_use]
pub fn with_access(users: &str) -> Vec<&str> {
    let grants = |word: &str| word.starts_with(['~', '%', '(']) && word != NO_KEYS;
    let has_access = |line: &&str| !was_shut_out(line) || line.split(' ').skip(2).any(grants);
    let clients = users
        .lines()
        .filter(|line| !user_in(line).starts_with("charmed-"));
    clients.filter(has_access).collect()
}

/// Returns the line of a user with the rights that it had `before`. A login that was changed or disabled meanwhile stays
/// as it is `now`.
#[must_use]
pub fn with_rights_of(now: &str, before: &str) -> String {
    let is_login =
        |word: &&str| word.starts_with('#') || ["on", "off", "nopass", "resetpass"].contains(word);
    let rights = before.split(' ').skip(2).filter(|word| !is_login(word));
    let login = now.split(' ').skip(2).filter(is_login);
    let head = ["user", user_in(now)].into_iter();
    let words: Vec<&str> = head.chain(rights).chain(login).collect();
    words.join(" ")
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each command can fail with any `ValkeyError`"
)]
impl ServerClient {
    /// Creates [`FLAG_USER`], and takes the access to data from these users.
    pub async fn shut_out(&self, users: &[&str]) -> Result<(), ValkeyError> {
        let rules = users.iter().map(|it| (*it, SHUT_OUT.as_slice()));
        for (user, rules) in [(FLAG_USER, ["off"].as_slice())].into_iter().chain(rules) {
            let set = cmd("ACL").arg("SETUSER").arg(user).arg(rules).to_owned();
            self.connection().ask("ACL SETUSER", &set).await?;
        }
        Ok(())
    }

    /// Returns whether no client has access to the data, and nothing can be evicted.
    pub async fn is_closed(&self) -> Result<bool, ValkeyError> {
        let users = self.acl_list().await?;
        let is_shut = is_restoring(&users) && with_access(&users).is_empty();
        Ok(is_shut && self.info().await?.max_memory_bytes == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_charms_users_and_those_shut_out_have_no_access() {
        for (line, expected) in [
            ("user charmed-operator on ~* +@all", false),
            ("user app on ~* +@all", true),
            // It has no keys, but may delete them all.
            ("user app on +@all", true),
            ("user app on %R~charmed-restoring &* -@all +ping", false),
            ("user app on %R~charmed-restoring ~a* +get", true),
            ("user app on %R~charmed-restoring -@all (~a* +get)", true),
        ] {
            assert_eq!(with_access(line) == [line], expected, "{line}");
        }
    }

    #[test]
    fn a_login_that_was_changed_meanwhile_stays_changed() {
        assert_eq!(
            with_rights_of(
                "user on off #new %R~charmed-restoring -@all",
                "user on on #old ~* +@all (~a* +get)"
            ),
            "user on ~* +@all (~a* +get) off #new"
        );
    }
}
