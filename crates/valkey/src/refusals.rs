//! What a server or Sentinel has refused lately because of a user's rights.

use std::collections::BTreeMap;

use redis::cmd;

use crate::connection::{Connection, list_of, pairs_of};
use crate::limits::REFUSALS_MAX;
use crate::{SentinelClient, ServerClient, ValkeyError};

/// An entry of `ACL LOG`. Its texts come from clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The user. For a failed login, this is whatever the client has sent, perhaps its password.
    pub user: String,
    /// What was refused: `command`, `key`, `channel` or `auth`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// How often.
    pub count: u64,
    /// How long ago, in seconds.
    pub age_s: u64,
}

async fn read(connection: &Connection) -> Result<Vec<Refusal>, ValkeyError> {
    let log = connection
        .ask("ACL LOG", cmd("ACL").arg("LOG").arg(REFUSALS_MAX))
        .await?;
    let entry = |entry| {
        let mut fields: BTreeMap<String, String> = pairs_of(entry).into_iter().collect();
        let mut text = |name: &str| fields.remove(name).unwrap_or_default();
        let whole = |text: String| {
            text.split('.')
                .next()
                .and_then(|it| it.parse().ok())
                .unwrap_or(0)
        };
        Refusal {
            user: text("username"),
            kind: text("reason"),
            name: text("object"),
            count: whole(text("count")),
            age_s: whole(text("age-seconds")),
        }
    };
    Ok(list_of(&log).iter().map(entry).collect())
}

impl ServerClient {
    /// Returns the latest refusals, newest first.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn refusals(&self) -> Result<Vec<Refusal>, ValkeyError> {
        read(self.connection()).await
    }
}

impl SentinelClient {
    /// Returns the latest refusals, newest first.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn refusals(&self) -> Result<Vec<Refusal>, ValkeyError> {
        read(self.connection()).await
    }
}
