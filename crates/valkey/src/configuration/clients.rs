//! Users of programs: what they may do on servers and Sentinels.
//!
//! A client may use its own keys and channels, and nothing that changes the server or other clients. It may not publish
//! on the channel of the Sentinels, which believe every message there, nor touch the charm's own keys.

use std::fmt::{Display, Write as _};

use sha2::{Digest as _, Sha256};

use super::users::{DEFAULT_USER, hashes_in};
use crate::credentials::hexadecimal;
use crate::limits::{
    CHARM_KEYS, CLIENT_RESOURCE_MAX_BYTES, DECLARED_PATTERNS_MAX_BYTES, SENTINEL_CHANNELS,
};

/// Commands of every client: data, messages, transactions and scripts, and what libraries send when they connect.
const COMMANDS: &str = "-@all +@read +@write +@keyspace +@pubsub +@transaction +@scripting +@connection -@admin \
     -@dangerous +info +role +time +sort +sort_ro +client|setinfo +client|no-touch +wait +waitaof +command \
     +acl|whoami +client|list +lastsave \
     -script|kill -script|debug -function|kill -swapdb";

/// What a client may do in addition if all keys are its own.
const WITH_ALL_KEYS: &str = "+keys +flushdb +flushall +restore";

/// What a client may not do if others have keys, too. These commands ignore the pattern of the keys.
const WITH_SOME_KEYS: &str = "-script|flush -function|flush -function|delete -function|restore -function|load -move \
     -randomkey -keys";

/// What a user with the role `read-only` may not do.
const READ_ONLY: &str = " -@write -publish -spublish -script|load -script|flush";

/// What a user with the role `admin` may do in addition: find out what keeps the server busy, and end scripts.
///
/// Everything else that Valkey counts among the dangerous commands can stop replication or the failover, or reveal the
/// internal passwords. That includes `CLIENT KILL` and `CLIENT PAUSE`: both can interrupt Sentinels and replicas.
const ADMIN: &str = " +latency +memory +slowlog +script|kill +function|kill";

/// Channels on which the server reports changes of keys. They reveal only names, which `SCAN` shows to everybody.
///
/// A server compares the pattern of `PSUBSCRIBE` letter by letter with those of the user, so the usual ones are listed.
const EVENTS: [&str; 8] = [
    "__redis__:invalidate",
    "__keyevent@*__:*",
    "__keyevent@0__:*",
    "__keyevent@*__:expired",
    "__keyevent@0__:expired",
    "__keyevent@*:expired",
    "__keyevent@*__:del",
    "__keyevent@0__:del",
];

/// Beginnings of the channels that report the changes of one key.
const KEYSPACES: [&str; 2] = ["__keyspace@*__:", "__keyspace@0__:"];

/// The same commands of Sentinel under the names that Valkey 8 has added. An older Sentinel refuses these rules.
const PRIMARY_COMMANDS: &str =
    " +sentinel|get-primary-addr-by-name +sentinel|primary +sentinel|primaries";

/// A hash that no password has. It marks the users that option `users` declares, so that they are recognized on every
/// server, also after their declaration is gone.
const MARK: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Rules of all clients on Sentinels: to find the servers, and to hear about a new primary.
const SENTINEL: &str = "resetkeys allchannels -@all +auth +hello +ping +role +command +subscribe +psubscribe \
     +unsubscribe +punsubscribe +client|setname +client|setinfo +client|getname +client|id +client|info \
     +client|tracking +client|caching \
     +sentinel|get-master-addr-by-name +sentinel|master +sentinel|masters +sentinel|replicas +sentinel|slaves \
     +sentinel|sentinels";

/// Why a client gets no user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidResource {
    /// The pattern could change the ACL file, or is too long.
    #[error(
        "the requested keys and channels must be printable ASCII characters without spaces, quotes, backslashes, parentheses and `%`: 1 to {CLIENT_RESOURCE_MAX_BYTES} for an application, up to {DECLARED_PATTERNS_MAX_BYTES} for a declared user"
    )]
    Characters,
    /// The pattern includes keys of the charm or channels of the Sentinels, and they cannot be taken out.
    #[error("the requested keys include names that the charm uses, which begin with `__`")]
    Reserved,
    /// No such role.
    #[error("the role must be read-only, read-write or admin")]
    Role,
    /// An administrator has all keys.
    #[error("the role admin includes all keys: remove `keys`")]
    AdminKeys,
}

/// Returns whether a user belongs to a related application. The charm creates and deletes these users.
#[must_use]
pub fn is_client_user(name: &str) -> bool {
    name.strip_prefix("relation-")
        .is_some_and(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()))
}

/// Returns whether option `users` declared the user in a line of an ACL file.
#[must_use]
pub fn is_declared(line: &str) -> bool {
    hashes_in(line).contains(MARK)
}

/// Returns the line of a server's ACL file for a client with the keys and channels that match `resource`.
///
/// `passwords` are SHA-256 hashes.
///
/// # Errors
///
/// [`InvalidResource`] if the pattern cannot be granted.
pub fn client_user(
    name: &str,
    passwords: &[String],
    resource: &str,
) -> Result<String, InvalidResource> {
    client_user_with_channels(name, passwords, resource, "")
}

/// As [`client_user`], with further patterns of `channels`, separated by spaces.
///
/// # Errors
///
/// [`InvalidResource`] if a pattern cannot be granted.
pub fn client_user_with_channels(
    name: &str,
    passwords: &[String],
    resource: &str,
    channels: &str,
) -> Result<String, InvalidResource> {
    if resource.len().max(channels.len()) > CLIENT_RESOURCE_MAX_BYTES {
        return Err(InvalidResource::Characters);
    }
    user(name, passwords, "", &[resource], channels)
}

/// Returns the line of a server's ACL file for a user that option `users` declares.
///
/// `keys` are the patterns of keys and channels, separated by spaces; `passwords` are SHA-256 hashes.
///
/// # Errors
///
/// [`InvalidResource`] if there is no such role, or the patterns cannot be granted.
pub fn declared_user(
    name: &str,
    passwords: &[String],
    role: &str,
    keys: &str,
) -> Result<String, InvalidResource> {
    declared_user_with_channels(name, passwords, role, keys, "")
}

/// As [`declared_user`], with further patterns of `channels`, separated by spaces.
///
/// # Errors
///
/// [`InvalidResource`] if there is no such role, or the patterns cannot be granted.
pub fn declared_user_with_channels(
    name: &str,
    passwords: &[String],
    role: &str,
    keys: &str,
    channels: &str,
) -> Result<String, InvalidResource> {
    if keys.len().max(channels.len()) > DECLARED_PATTERNS_MAX_BYTES {
        return Err(InvalidResource::Characters);
    }
    let rules = match role {
        "read-only" => READ_ONLY,
        "read-write" => "",
        "admin" if keys != "*" => return Err(InvalidResource::AdminKeys),
        "admin" => ADMIN,
        _ => return Err(InvalidResource::Role),
    };
    let keys: Vec<&str> = keys.split(' ').collect();
    user(name, &marked(passwords), rules, &keys, channels)
}

/// Returns the line of a Sentinel's ACL file for a user that option `users` declares.
#[must_use]
pub fn sentinel_declared_user(name: &str, passwords: &[String]) -> String {
    sentinel_client_user(name, &marked(passwords))
}

/// Returns the line of a server's ACL file that gives everybody the rights of a client, without a login.
#[must_use]
pub fn open_default_user() -> String {
    // All keys can always be granted.
    user("default", &[], " nopass", &["*"], "").unwrap_or_else(|_| DEFAULT_USER.to_owned())
}

fn marked(passwords: &[String]) -> Vec<String> {
    let mark = std::iter::once(MARK.to_owned());
    passwords.iter().cloned().chain(mark).collect()
}

fn user(
    name: &str,
    passwords: &[String],
    rules: &str,
    keys: &[&str],
    channels: &str,
) -> Result<String, InvalidResource> {
    let forbidden = |letter: char| !letter.is_ascii_graphic() || "\"'`\\()%".contains(letter);
    let channels: Vec<&str> = keys
        .iter()
        .copied()
        .chain(channels.split_whitespace())
        .collect();
    if channels
        .iter()
        .any(|it| it.is_empty() || it.contains(forbidden))
    {
        return Err(InvalidResource::Characters);
    }
    let (keys, channels) = (simplified(keys), simplified(&channels));
    let without = |resources: &[&str], reserved| -> Result<Vec<String>, InvalidResource> {
        let all: Result<Vec<_>, _> = resources.iter().map(|it| patterns(it, reserved)).collect();
        Ok(all?.concat())
    };
    let mut own_keys = without(keys, CHARM_KEYS)?;
    let published = without(channels, SENTINEL_CHANNELS)?;
    let (has_all_keys, writes) = (keys == ["*"], rules != READ_ONLY);
    if has_all_keys {
        // No pattern with `*` matches the empty name.
        own_keys.push(String::new());
    }
    let more = if has_all_keys {
        WITH_ALL_KEYS
    } else {
        WITH_SOME_KEYS
    };
    let mut line = head(name, passwords);
    // Writing to a string cannot fail.
    let _ = write!(line, " resetkeys resetchannels {COMMANDS} {more}{rules}");
    add(&mut line, '~', &own_keys);
    add(&mut line, '&', channels);
    if channels != ["*"] {
        add(&mut line, '&', &EVENTS);
        let of_keys = KEYSPACES
            .iter()
            .flat_map(|space| keys.iter().map(move |key| format!("{space}{key}")));
        add(&mut line, '&', &of_keys.collect::<Vec<_>>());
    }
    if writes {
        // Clients may listen to all of these channels, but publish neither events nor on those of the Sentinels.
        line.push_str(" -publish -spublish (+publish +spublish");
        add(&mut line, '&', &published);
        line.push(')');
    }
    if has_all_keys && writes {
        // `BY` and `GET` need the right to read every key. `STORE` still cannot write those of the charm.
        line.push_str(" (+sort +sort_ro %R~*");
        add(&mut line, '~', &own_keys[..own_keys.len() - 1]);
        line.push(')');
    } else if has_all_keys {
        line.push_str(" (+sort_ro %R~*)");
    }
    Ok(line)
}

/// A server refuses any pattern beside the one for everything.
fn simplified<'a>(resources: &'a [&'a str]) -> &'a [&'a str] {
    if resources.contains(&"*") {
        &["*"]
    } else {
        resources
    }
}

/// Returns the ACL file of a Sentinel of Valkey 8 or newer, whose clients may use both names of its commands.
#[must_use]
pub fn with_primary_commands(file: &str) -> String {
    file.replace(SENTINEL, &format!("{SENTINEL}{PRIMARY_COMMANDS}"))
}

/// Returns the line of a Sentinel's ACL file for a client.
#[must_use]
pub fn sentinel_client_user(name: &str, passwords: &[String]) -> String {
    format!("{} {SENTINEL}", head(name, passwords))
}

/// Returns the id of a request whose client left it out: the first 16 hexadecimal digits of a SHA-256 hash, as the
/// clients' library computes it.
#[must_use]
pub fn request_id(resource: &str, salt: &str) -> String {
    hexadecimal(&Sha256::digest(format!("{resource}:{salt}"))[..8])
}

fn head(name: &str, passwords: &[String]) -> String {
    let is_hash = |hash: &&String| hash.len() == 64 && hash.chars().all(|c| c.is_ascii_hexdigit());
    let mut line = format!("user {name} on");
    for hash in passwords.iter().filter(is_hash) {
        let _ = write!(line, " #{hash}");
    }
    line
}

fn add(line: &mut String, sigil: char, patterns: &[impl Display]) {
    for pattern in patterns {
        let _ = write!(line, " {sigil}{pattern}");
    }
}

/// Returns patterns that match everything that `resource` matches, except what begins with `reserved`.
///
/// Valkey has no pattern that means "all but". So there is one for each character in which a name can differ from
/// `reserved`: `[^_]*`, `_`, `_[^_]*` and so on.
fn patterns(resource: &str, reserved: &str) -> Result<Vec<String>, InvalidResource> {
    let literal = resource.split(['*', '?', '[']).next().unwrap_or_default();
    let rest = &resource[literal.len()..];
    if literal.starts_with(reserved) {
        return Err(InvalidResource::Reserved);
    }
    if rest.is_empty() || !reserved.starts_with(literal) {
        return Ok(vec![resource.to_owned()]);
    }
    if rest != "*" {
        return Err(InvalidResource::Reserved);
    }
    let mut all = Vec::new();
    for (at, letter) in reserved.char_indices().skip(literal.len()) {
        let same = &reserved[..at];
        if !same.is_empty() {
            all.push(same.to_owned());
        }
        all.push(format!("{same}[^{letter}]*"));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_names_are_taken_out_of_a_pattern_or_the_pattern_is_refused() {
        for (resource, expected) in [
            ("app:*", Ok(vec!["app:*"])),
            ("app", Ok(vec!["app"])),
            ("_", Ok(vec!["_"])),
            ("*", Ok(vec!["[^_]*", "_", "_[^_]*", "__", "__[^x]*"])),
            ("_*", Ok(vec!["_", "_[^_]*", "__", "__[^x]*"])),
            ("__x*", Err(InvalidResource::Reserved)),
            ("__xy", Err(InvalidResource::Reserved)),
            ("?*", Err(InvalidResource::Reserved)),
            ("_[a-z]*", Err(InvalidResource::Reserved)),
        ] {
            let found = patterns(resource, "__x");
            let expected = expected.map(|all| all.into_iter().map(str::to_owned).collect());
            assert_eq!(found, expected, "{resource}");
        }
    }

    #[test]
    fn a_resource_cannot_add_rules() {
        let long = "a".repeat(CLIENT_RESOURCE_MAX_BYTES + 1);
        for resource in ["", "a b", "a\nuser x on", "a)", "\"a", "%R~a", "é", &long] {
            assert_eq!(
                client_user("relation-1", &[], resource),
                Err(InvalidResource::Characters),
                "{resource:?}"
            );
        }
        let line = client_user("relation-1", &["1".repeat(64), "x".to_owned()], "*").unwrap();
        assert_eq!(line.matches('#').count(), 1);
        assert!(!is_declared(&line));
        assert!(line.len() < 2_048, "{}", line.len());
        assert!(is_client_user("relation-12-ab") && !is_client_user("relation-app"));
    }

    #[test]
    fn a_declared_user_has_a_role_and_a_mark() {
        let hash = ["1".repeat(64)];
        for (role, keys, expected) in [
            ("read-only", "a:* b:*", Ok(" ~a:* ~b:* &a:* &b:*")),
            ("read-write", "a:* b", Ok(" ~a:* ~b &a:* &b")),
            ("read-write", "a:*  b", Err(InvalidResource::Characters)),
            (
                "read-write",
                "a:* __sentinel__:*",
                Err(InvalidResource::Reserved),
            ),
            ("admin", "a:*", Err(InvalidResource::AdminKeys)),
            ("root", "*", Err(InvalidResource::Role)),
        ] {
            let line = declared_user("app", &hash, role, keys);
            let end = line.as_deref().map(|line| {
                assert!(is_declared(line), "{line}");
                &line[line.find(" ~").unwrap()..line.find(" &__").unwrap()]
            });
            assert_eq!(end, expected.as_ref().copied(), "{role} {keys}");
        }
        assert!(is_declared(&sentinel_declared_user("app", &hash)));
        let many = format!("{}b", "a ".repeat(DECLARED_PATTERNS_MAX_BYTES / 2));
        assert!(declared_user("app", &hash, "read-write", &many).is_err());
    }
}
