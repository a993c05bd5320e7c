//! Content of the secret with the passwords of the internal users.

use std::collections::BTreeMap;

use crate::{Credentials, InternalUser, Network, Password, credentials::PasswordError};

/// Key of the generation number.
const GENERATION: &str = "users-number";

/// Suffix of the keys of passwords that are also accepted.
const OTHER_SUFFIX: &str = "other";

/// Content of the secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsersSecret {
    /// The passwords in use.
    pub current: Credentials,
    /// Other passwords that are also accepted during a rotation.
    pub other: Option<Credentials>,
    /// Generation of the credentials. It rises with every change and starts at 0.
    pub number: u64,
}

impl UsersSecret {
    /// Parses the content of a secret. Unknown keys are ignored.
    ///
    /// # Errors
    ///
    /// As [`Credentials::from_secret`].
    pub fn from_content(content: &BTreeMap<String, String>) -> Result<Self, PasswordError> {
        let current = Credentials::from_secret(content)?;
        let mut other: Option<Credentials> = None;
        for user in InternalUser::ALL {
            if let Some(text) = content.get(&format!("{}-{OTHER_SUFFIX}", user.name())) {
                other
                    .get_or_insert_with(|| current.clone())
                    .set_password(user, Password::new(text.as_str())?);
            }
        }
        let number = content.get(GENERATION).and_then(|text| text.parse().ok());
        Ok(Self {
            current,
            other,
            number: number.unwrap_or(0),
        })
    }

    /// As [`Credentials::within`].
    #[must_use]
    pub fn within(self, network: &Network) -> Self {
        Self {
            current: self.current.within(network),
            other: self.other.map(|other| other.within(network)),
            ..self
        }
    }

    /// Returns the content for a secret.
    #[must_use]
    pub fn to_content(&self) -> BTreeMap<String, String> {
        let mut content = self.current.to_secret();
        if let Some(other) = &self.other {
            for user in InternalUser::ALL {
                let (old, new) = (self.current.password(user), other.password(user));
                if old != new {
                    content.insert(
                        format!("{}-{OTHER_SUFFIX}", user.name()),
                        new.expose().to_owned(),
                    );
                }
            }
        }
        if self.number > 0 {
            content.insert(GENERATION.to_owned(), self.number.to_string());
        }
        content
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        let current = Credentials::generate().unwrap();
        let mut other = current.clone();
        let first = UsersSecret {
            current: current.clone(),
            other: None,
            number: 0,
        };
        assert_eq!(first.to_content(), current.to_secret());
        assert_eq!(UsersSecret::from_content(&first.to_content()), Ok(first));
        other.set_password(
            InternalUser::CharmedStats,
            Password::new("chosen-by-a-person").unwrap(),
        );
        let both = UsersSecret {
            current,
            other: Some(other),
            number: 7,
        };
        let content = both.to_content();
        assert_eq!(content.len(), InternalUser::ALL.len() + 2);
        assert_eq!(UsersSecret::from_content(&content), Ok(both));
        assert!(UsersSecret::from_content(&BTreeMap::new()).is_err());
    }
}
