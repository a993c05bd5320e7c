//! The charm's internal users and their passwords.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::limits::{PASSWORD_LENGTH, PASSWORD_MAX_BYTES};
use crate::{Network, former_names};

/// An internal user of the charm. Related charms know these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InternalUser {
    /// The charm, on servers.
    CharmedOperator,
    /// Sentinel, on servers.
    CharmedSentinelValkey,
    /// A replica, on its primary.
    CharmedReplication,
    /// A metrics exporter, on servers.
    CharmedStats,
    /// Sentinel, on other Sentinels.
    CharmedSentinelPeers,
    /// The charm, on Sentinels.
    CharmedSentinelOperator,
}

impl InternalUser {
    /// All internal users, in the order of the ACL files.
    pub const ALL: [Self; 6] = [
        Self::CharmedOperator,
        Self::CharmedSentinelValkey,
        Self::CharmedReplication,
        Self::CharmedStats,
        Self::CharmedSentinelPeers,
        Self::CharmedSentinelOperator,
    ];

    /// Returns the name of the user.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CharmedOperator => "charmed-operator",
            Self::CharmedSentinelValkey => "charmed-sentinel-valkey",
            Self::CharmedReplication => "charmed-replication",
            Self::CharmedStats => "charmed-stats",
            Self::CharmedSentinelPeers => "charmed-sentinel-peers",
            Self::CharmedSentinelOperator => "charmed-sentinel-operator",
        }
    }
}

/// A password. Only [`Password::expose`] reveals its text; `Debug` hides it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Password(String, Option<Network>);

impl PartialEq for Password {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Password {}

/// Why a text is not a valid password. The error never includes the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The password is empty or too long.
    #[error("cannot use a password of {0} bytes: its length must be 1 to {PASSWORD_MAX_BYTES}")]
    Length(usize),
    /// The password has characters that would end its line or its quotes in a configuration file.
    #[error(
        "cannot use a password with spaces, quotes, backslashes, control or non-ASCII characters"
    )]
    Characters,
    /// The operating system provided no random numbers.
    #[error("cannot generate a password: the system provides no random numbers: {0}")]
    Random(String),
    /// The secret lacks the password of a user.
    #[error("cannot find the password of user {0}")]
    Missing(&'static str),
}

impl Password {
    /// Creates a password from a text.
    ///
    /// # Errors
    ///
    /// [`PasswordError`] if the text is empty, longer than [`PASSWORD_MAX_BYTES`], or not printable ASCII without
    /// spaces, quotes and backslashes. All configuration files and command lines of Valkey's tools can carry such a
    /// text unchanged.
    pub fn new(text: impl Into<String>) -> Result<Self, PasswordError> {
        let text = text.into();
        if text.is_empty() || text.len() > PASSWORD_MAX_BYTES {
            return Err(PasswordError::Length(text.len()));
        }
        if !text
            .chars()
            .all(|c| c.is_ascii_graphic() && !"\"'\\".contains(c))
        {
            return Err(PasswordError::Characters);
        }
        Ok(Self(text, None))
    }

    /// Generates a random password of [`PASSWORD_LENGTH`] letters, digits, hyphens and underscores.
    ///
    /// # Errors
    ///
    /// [`PasswordError::Random`] if the operating system provides no random numbers.
    pub fn generate() -> Result<Self, PasswordError> {
        const ALPHABET: &[u8; 64] =
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let mut random = [0_u8; PASSWORD_LENGTH];
        crate::random::fill(&mut random).map_err(|err| PasswordError::Random(err.to_string()))?;
        // 64 divides 256 evenly, so all characters are equally likely.
        Ok(Self(
            random
                .iter()
                .map(|b| char::from(ALPHABET[usize::from(b % 64)]))
                .collect(),
            None,
        ))
    }

    /// Returns the text. Use it for private files and connections only, never for logs or command arguments.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns where the charm may log in with it.
    pub(crate) fn network(&self) -> Network {
        self.1
            .clone()
            .unwrap_or_else(|| former_names::NETWORK.clone())
    }

    /// Returns the SHA-256 hash in hexadecimal, as ACL rules have it after `#`.
    #[must_use]
    pub fn sha256_hex(&self) -> String {
        hexadecimal(&Sha256::digest(self.0.as_bytes()))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

impl TryFrom<String> for Password {
    type Error = PasswordError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::new(text)
    }
}

impl From<Password> for String {
    fn from(password: Password) -> Self {
        password.0
    }
}

/// The passwords of all internal users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    passwords: BTreeMap<InternalUser, Password>,
}

impl Credentials {
    /// Generates random passwords for all users.
    ///
    /// # Errors
    ///
    /// As [`Password::generate`].
    pub fn generate() -> Result<Self, PasswordError> {
        let mut passwords = BTreeMap::new();
        for user in InternalUser::ALL {
            passwords.insert(user, Password::generate()?);
        }
        Ok(Self { passwords })
    }

    /// Reads the passwords from a secret's content, where the keys are `<user>-password`.
    ///
    /// # Errors
    ///
    /// [`PasswordError::Missing`] names the first user without a password; otherwise as [`Password::new`].
    pub fn from_secret(content: &BTreeMap<String, String>) -> Result<Self, PasswordError> {
        let mut passwords = BTreeMap::new();
        for user in InternalUser::ALL {
            let text = content
                .get(&secret_key(user))
                .ok_or(PasswordError::Missing(user.name()))?;
            passwords.insert(user, Password::new(text.as_str())?);
        }
        Ok(Self { passwords })
    }

    /// Returns the content for a secret. The keys are `<user>-password`, as in Canonical's existing charm.
    #[must_use]
    pub fn to_secret(&self) -> BTreeMap<String, String> {
        self.passwords
            .iter()
            .map(|(user, password)| (secret_key(*user), password.expose().to_owned()))
            .collect()
    }

    /// Returns the password of `user`.
    #[must_use]
    pub fn password(&self, user: InternalUser) -> &Password {
        // Both constructors set a password for every user.
        &self.passwords[&user]
    }

    /// Returns the same passwords for logins within `network`.
    #[must_use]
    pub fn within(mut self, network: &Network) -> Self {
        for password in self.passwords.values_mut() {
            password.1 = Some(network.clone());
        }
        self
    }

    /// Returns the network within which they are used.
    #[must_use]
    pub fn network(&self) -> Network {
        self.password(InternalUser::CharmedOperator).network()
    }

    /// Replaces the password of `user`.
    pub fn set_password(&mut self, user: InternalUser, password: Password) {
        self.passwords.insert(user, password);
    }
}

/// Converts bytes to hexadecimal digits.
#[must_use]
pub fn hexadecimal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}

fn secret_key(user: InternalUser) -> String {
    format!("{}-password", user.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_validated_hashed_and_hidden_in_debug_output() {
        let password = Password::new("secret").unwrap();
        assert_eq!(format!("{password:?}"), "Password(…)");
        assert_eq!(
            password.sha256_hex(),
            "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"
        );
        for bad in [
            "",
            "a b",
            "a\"b",
            "a\nb",
            "a\\b",
            "pässword",
            &"x".repeat(600),
        ] {
            assert!(Password::new(bad).is_err(), "{bad:?} was accepted");
        }
    }

    #[test]
    fn credentials_round_trip_through_a_secret_and_are_hidden_in_debug_output() {
        let made = Credentials::generate().unwrap();
        let content = made.to_secret();
        assert_eq!(content.len(), 6);
        assert!(content.contains_key("charmed-operator-password"));
        assert_eq!(Credentials::from_secret(&content).unwrap(), made);
        let shown = format!("{made:?}");
        assert!(
            content
                .values()
                .all(|password| !shown.contains(password.as_str()))
        );
        let mut fewer = content;
        fewer.remove("charmed-stats-password");
        assert_eq!(
            Credentials::from_secret(&fewer).unwrap_err(),
            PasswordError::Missing("charmed-stats")
        );
    }
}
