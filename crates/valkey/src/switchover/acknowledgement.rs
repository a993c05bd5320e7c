//! Makes a replica acknowledge its offset immediately.
//!
//! Replicas acknowledge their offset once a second, and the primary waits for that during a planned failover. When a
//! replica receives `REPLCONF GETACK *` on any connection, it immediately sends an acknowledgement to its primary,
//! but no reply to the sender. Therefore this module does not use the regular client.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::connection::{Login, connected};
use crate::stream::Bounded;
use crate::{Credentials, Endpoint, InternalUser};

const GETACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

/// A connection to a replica, for nothing but this; it does without if it cannot be made.
pub(super) struct AckRequester {
    stream: Option<Bounded>,
    /// The replica, in a simulation.
    #[cfg(feature = "simulation")]
    simulated: Option<Endpoint>,
}

impl AckRequester {
    /// Connects and logs in.
    pub(super) async fn connect(replica: &Endpoint, credentials: &Credentials) -> Self {
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            return Self {
                stream: None,
                simulated: Some(replica.clone()),
            };
        }
        let user = InternalUser::CharmedOperator;
        let login = Login::of(user.name(), credentials.password(user));
        let stream = Box::pin(connected(replica, &login, |stream| async { Ok(stream) })).await;
        if let Err(err) = &stream {
            tracing::warn!(server = %replica, error = %err, "Cannot request acknowledgements; the replica sends them once a second");
        }
        Self {
            stream: stream.ok(),
            #[cfg(feature = "simulation")]
            simulated: None,
        }
    }

    /// Asks for an acknowledgement.
    pub(super) async fn request(&mut self) {
        #[cfg(feature = "simulation")]
        if let Some(replica) = &self.simulated {
            let ask = redis::cmd("REPLCONF").arg("GETACK").arg("*").to_owned();
            let _ = timeout(
                Duration::from_millis(100),
                crate::simulation::ask(replica, &redis::Value::Nil, &ask),
            )
            .await;
            return;
        }
        let Some(stream) = &mut self.stream else {
            return;
        };
        let write = async {
            stream.write_all(GETACK).await?;
            stream.flush().await
        };
        let sent = timeout(Duration::from_millis(100), write).await;
        if !matches!(sent, Ok(Ok(()))) {
            self.stream = None;
        }
    }
}
