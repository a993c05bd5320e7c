//! Heartbeats: short messages that a primary sends to its replicas in the replication stream.
//!
//! They are published, so they change no key and reach no file, and a primary that refuses writes still sends them.

use futures::{FutureExt as _, StreamExt as _};
use redis::{aio::PubSub, cmd};
use tokio::time::timeout;

use crate::connection::{Login, subscriber, word_of};
use crate::limits::{COMMAND_TIMEOUT, HEARTBEAT_CHANNEL, HEARTBEATS_READ_MAX};
use crate::stream::Allowance;
use crate::{Credentials, Endpoint, InternalUser, ServerClient, ValkeyError};

impl ServerClient {
    /// Sends a heartbeat. [`ServerClient::wait_replicas`] on the same connection counts the replicas that got it.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn send_heartbeat(&self, text: &str) -> Result<(), ValkeyError> {
        let mut publish = cmd("PUBLISH");
        publish.arg(HEARTBEAT_CHANNEL).arg(text);
        self.connection().ask("PUBLISH", &publish).await.map(drop)
    }
}

/// A subscription to the heartbeats that arrive at one server.
pub struct Heartbeats {
    endpoint: Endpoint,
    source: Source,
}

#[allow(clippy::large_enum_variant, reason = "there is one of it in a process")]
enum Source {
    Socket(PubSub, Allowance),
    /// The model of a simulation, and how much of it was heard.
    #[cfg(feature = "simulation")]
    Simulated(Option<u64>),
}

impl Heartbeats {
    /// Connects, logs in and subscribes.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::connect`].
    pub async fn subscribe(
        endpoint: &Endpoint,
        credentials: &Credentials,
    ) -> Result<Self, ValkeyError> {
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            let mut heard = None;
            let begun = crate::simulation::begin(endpoint, &mut heard).await;
            begun.map_err(|_| unsubscribed(endpoint))?;
            return Ok(Self {
                endpoint: endpoint.clone(),
                source: Source::Simulated(heard),
            });
        }
        let user = InternalUser::CharmedOperator;
        let login = Login::of(user.name(), credentials.password(user));
        let (mut subscription, allowance) = Box::pin(subscriber(endpoint, &login)).await?;
        timeout(COMMAND_TIMEOUT, subscription.subscribe(HEARTBEAT_CHANNEL))
            .await
            .map_err(|_| unsubscribed(endpoint))?
            .map_err(|err| ValkeyError::sort(endpoint, "SUBSCRIBE", &err))?;
        Ok(Self {
            endpoint: endpoint.clone(),
            source: Source::Socket(subscription, allowance),
        })
    }

    /// Returns the latest heartbeat that has arrived since the last call. Does not wait for one.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Unreachable`] if the connection has ended.
    pub fn latest(&mut self) -> Result<Option<String>, ValkeyError> {
        let ended = || unsubscribed(&self.endpoint);
        match &mut self.source {
            Source::Socket(subscription, allowance) => {
                allowance.renew();
                let mut latest = None;
                for _ in 0..HEARTBEATS_READ_MAX {
                    let Some(message) = subscription.on_message().next().now_or_never() else {
                        break;
                    };
                    latest = Some(message.ok_or_else(ended)?);
                }
                Ok(latest.map(|it| word_of(&String::from_utf8_lossy(it.get_payload_bytes()))))
            }
            #[cfg(feature = "simulation")]
            Source::Simulated(heard) => {
                let message =
                    crate::simulation::network(|it| it.next_message(&self.endpoint, heard));
                let message = message.and_then(Result::ok).ok_or_else(ended)?;
                Ok(message.map(|(_, text)| text))
            }
        }
    }
}

fn unsubscribed(endpoint: &Endpoint) -> ValkeyError {
    ValkeyError::Unreachable {
        endpoint: endpoint.clone(),
        reason: "no subscription to heartbeats".to_owned(),
    }
}
