//! The commands for durable writes: the barrier of a gateway, and the settings in which electors talk to each other.
//!
//! Valkey has no place for a note that is neither data nor replicated. Two settings that only a cluster uses serve as
//! one. They exist from 7.2 on, and a restart clears them.

use std::time::Duration;

use redis::{Value, cmd, pipe};

use crate::connection::{list_of, number_of, pairs_of, text_in};
use crate::limits::{BARRIER_CHANNEL, BARRIER_WAIT, COMMAND_TIMEOUT};
use crate::server::millis;
use crate::{ServerClient, ServerInfo, ValkeyError};

/// The setting with the statement of the server's own elector. It takes letters, digits, `-` and `_`.
pub const STATEMENT: &str = "cluster-announce-human-nodename";

/// The setting of the primary with the request of a switchover. It takes a host name.
pub const REQUEST: &str = "cluster-announce-hostname";

/// What a server says about its replication, and the two settings as they were right after that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Its state.
    pub info: ServerInfo,
    /// The setting [`STATEMENT`].
    pub statement: String,
    /// The setting [`REQUEST`].
    pub request: String,
}

/// The answer to a barrier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Passed {
    /// The offset that includes the marker.
    pub offset: u64,

    /// The state afterwards.
    pub report: Report,
}

impl ServerClient {
    /// Reads these `sections` of `INFO`, and then the two settings.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn report(&self, sections: &[&str]) -> Result<Report, ValkeyError> {
        let mut all = pipe();
        all.cmd("INFO").arg(sections);
        all.cmd("CONFIG").arg(&["GET", STATEMENT, REQUEST]);
        let replies = self
            .connection()
            .ask_all("INFO", &all, COMMAND_TIMEOUT)
            .await?;
        self.report_in(&replies)
    }

    /// Puts a marker behind all writes so far, and waits a moment for `replicas` to acknowledge it.
    ///
    /// The marker is a message on a shard channel: it changes no key, and no subscription to a pattern receives it.
    /// `within` has to allow for a pause of writes.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`]. A server that is or becomes a replica refuses.
    pub async fn barrier(&self, replicas: u64, within: Duration) -> Result<Passed, ValkeyError> {
        self.pass(None, replicas, within).await
    }

    /// Waits again for the marker of the last barrier on this connection, which is at `offset`.
    ///
    /// # Errors
    ///
    /// As [`Self::barrier`].
    pub async fn barrier_again(
        &self,
        offset: u64,
        replicas: u64,
        within: Duration,
    ) -> Result<Passed, ValkeyError> {
        self.pass(Some(offset), replicas, within).await
    }

    async fn pass(
        &self,
        offset: Option<u64>,
        replicas: u64,
        within: Duration,
    ) -> Result<Passed, ValkeyError> {
        let mut all = pipe();
        if offset.is_none() {
            all.cmd("SPUBLISH").arg(BARRIER_CHANNEL).arg("").cmd("ROLE");
        }
        all.cmd("WAIT").arg(replicas).arg(millis(BARRIER_WAIT));
        all.cmd("INFO").arg("replication");
        all.cmd("CONFIG").arg(&["GET", STATEMENT]);
        let replies = self.connection().ask_all("WAIT", &all, within).await?;
        let in_role = || u64::try_from(number_of(list_of(replies.get(1)?).get(1)?)?).ok();
        let offset = offset
            .or_else(in_role)
            .ok_or_else(|| self.connection().misfit("ROLE", "not that of a primary"))?;
        Ok(Passed {
            offset,
            report: self.report_in(&replies)?,
        })
    }

    fn report_in(&self, replies: &[Value]) -> Result<Report, ValkeyError> {
        let parsed = replies.last_chunk().and_then(|[info, settings]| {
            Some((ServerInfo::parse(&text_in(info)?)?, pairs_of(settings)))
        });
        let (info, mut settings) =
            parsed.ok_or_else(|| self.connection().misfit("INFO", "the reply has no role"))?;
        let mut take = |name: &str| {
            let found = settings.iter_mut().find(|it| it.0 == name);
            found
                .map(|it| std::mem::take(&mut it.1))
                .unwrap_or_default()
        };
        Ok(Report {
            info,
            statement: take(STATEMENT),
            request: take(REQUEST),
        })
    }

    /// Returns whether `CLIENT PAUSE` holds back the server's writes for longer than `within`. The connection is blocked
    /// then, and of no further use.
    ///
    /// Before 8.1, `INFO` does not tell. A script without flags counts as one that may write, and changes nothing.
    ///
    /// # Errors
    ///
    /// Any other [`ValkeyError`] than a time-out.
    pub async fn is_paused(&self, within: Duration) -> Result<bool, ValkeyError> {
        let mut script = cmd("EVAL");
        script.arg("return 0").arg(0);
        let answer = tokio::time::timeout(within, self.connection().ask("EVAL", &script)).await;
        match answer {
            Err(_) | Ok(Err(ValkeyError::Timeout { .. })) => Ok(true),
            Ok(answer) => answer.map(|_| false),
        }
    }

    /// Returns whether this primary is set to bring each write to its disk before the reply.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn syncs_always(&self) -> Result<bool, ValkeyError> {
        let wanted = [
            ("appendfsync", "always"),
            ("no-appendfsync-on-rewrite", "no"),
        ];
        let found = self.config_get(&wanted.map(|it| it.0)).await?;
        Ok(wanted
            .iter()
            .all(|(name, value)| found.get(*name).is_some_and(|it| it == value)))
    }

    /// Returns whether the append-only file of this primary has all of its data. `INFO` does not tell the first rewrite
    /// from later ones.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`], also if the file is off.
    pub async fn has_whole_log(&self) -> Result<bool, ValkeyError> {
        let mut wait = cmd("WAITAOF");
        wait.arg(&[1, 0, 1]);
        let reply = self.connection().ask("WAITAOF", &wait).await?;
        Ok(list_of(&reply).first().and_then(number_of) == Some(1))
    }
}
