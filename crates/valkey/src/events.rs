//! Events that a Sentinel publishes, as a stream for the watcher.

use futures::StreamExt as _;
use redis::aio::PubSub;
use tokio::time::timeout;

use crate::connection::{Login, subscriber};
use crate::limits::{COMMAND_TIMEOUT, MONITOR_NAME};
use crate::stream::Allowance;
use crate::{Endpoint, InternalUser, Password, ValkeyError};

/// Kind of the instance that an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceKind {
    /// The primary.
    Primary,
    /// A replica.
    Replica,
    /// A Sentinel.
    Sentinel,
}

/// An event of a Sentinel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SentinelEvent {
    /// The Sentinel directs clients to another primary from now on.
    SwitchPrimary {
        /// The old primary.
        from: Endpoint,
        /// The new primary.
        to: Endpoint,
    },
    /// The state of one instance changed.
    Instance {
        /// The change.
        what: InstanceEvent,
        /// Kind of the instance.
        kind: InstanceKind,
        /// Address of the instance.
        address: Endpoint,
    },
    /// A failover was aborted. Holds Sentinel's word for the reason.
    FailoverAborted(String),
    /// A failover entered another phase, for example it was started, won or completed. Holds Sentinel's word for the
    /// phase.
    Failover(String),
    /// The Sentinel voted for the Sentinel with this id as the leader of a failover.
    Vote(String),
    /// The Sentinel learned of a higher epoch.
    Epoch(u64),
    /// The Sentinel entered (`true`) or left (`false`) TILT mode, in which it takes no decisions.
    Tilt(bool),
    /// Any other event, with its channel.
    Other(String),
}

/// A change of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceEvent {
    /// This Sentinel considers the instance down.
    SubjectivelyDown,
    /// This Sentinel considers the instance up again.
    SubjectivelyUp,
    /// A quorum of Sentinels considers the instance down.
    ObjectivelyDown,
    /// A quorum of Sentinels considers the instance up again.
    ObjectivelyUp,
    /// The instance was discovered.
    Found,
    /// The instance restarted.
    Rebooted,
    /// The instance reports another role than before.
    RoleChanged,
    /// The instance was a second primary and is turned into a replica.
    ConvertedToReplica,
    /// The instance was told to follow the new primary, or now follows it.
    Reconfigured,
    /// The instance was removed, or has another address or id.
    Replaced,
    /// The Sentinel cleared its entries of replicas and other Sentinels.
    Reset,
}

/// Subscribed channels: all except hello messages and events about scripts.
const CHANNELS: &[&str] = &[
    "+switch-master",
    "+sdown",
    "-sdown",
    "+odown",
    "-odown",
    "+slave",
    "+sentinel",
    "+reboot",
    "+role-change",
    "-role-change",
    "+convert-to-slave",
    "+fix-slave-config",
    "+slave-reconf-sent",
    "+slave-reconf-done",
    "+reset-master",
    "+monitor",
    "-monitor",
    "-dup-sentinel",
    "+sentinel-address-switch",
    "+sentinel-address-update",
    "+try-failover",
    "+vote-for-leader",
    "+elected-leader",
    "+promoted-slave",
    "+failover-end",
    "+failover-end-for-timeout",
    "-failover-abort-no-good-slave",
    "-failover-abort-slave-timeout",
    "-failover-abort-not-elected",
    "-failover-abort-x-sdown",
    "-failover-abort-master-is-back",
    "+tilt",
    "-tilt",
    "+config-update-from",
    "+new-epoch",
];

/// A subscription to the events of one Sentinel.
pub struct SentinelEvents {
    endpoint: Endpoint,
    source: Source,
}

/// Where announcements come from.
#[allow(clippy::large_enum_variant, reason = "there is one of it in a process")]
enum Source {
    /// A connection.
    Socket(PubSub, Allowance),
    /// The model of a simulation, and how much of it was heard.
    #[cfg(feature = "simulation")]
    Simulated(Option<u64>),
}

impl SentinelEvents {
    /// Connects, logs in and subscribes.
    ///
    /// # Errors
    ///
    /// As [`crate::SentinelClient::connect`].
    pub async fn subscribe(
        endpoint: &Endpoint,
        user: InternalUser,
        password: &Password,
    ) -> Result<Self, ValkeyError> {
        let unreachable = |reason: &str| ValkeyError::Unreachable {
            endpoint: endpoint.clone(),
            reason: reason.to_owned(),
        };
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            let mut heard = None;
            crate::simulation::begin(endpoint, &mut heard)
                .await
                .map_err(|_| unreachable("no connection"))?;
            return Ok(Self {
                endpoint: endpoint.clone(),
                source: Source::Simulated(heard),
            });
        }
        let (mut subscription, allowance) =
            subscriber(endpoint, &Login::of(user.name(), password)).await?;
        timeout(COMMAND_TIMEOUT, subscription.subscribe(CHANNELS))
            .await
            .map_err(|_| unreachable("no answer to SUBSCRIBE in time"))?
            .map_err(|err| ValkeyError::sort(endpoint, "SUBSCRIBE", &err))?;
        Ok(Self {
            endpoint: endpoint.clone(),
            source: Source::Socket(subscription, allowance),
        })
    }

    /// Returns the address of the Sentinel.
    #[must_use]
    pub const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Waits for the next event without a time limit. Returns `None` when the connection is closed.
    ///
    /// Use [`Self::is_alive`] to detect a Sentinel that disappeared without closing the connection.
    pub async fn next(&mut self) -> Option<SentinelEvent> {
        match &mut self.source {
            Source::Socket(subscription, allowance) => {
                let message = subscription.on_message().next().await?;
                allowance.renew();
                let payload = String::from_utf8_lossy(message.get_payload_bytes()).into_owned();
                Some(parse(message.get_channel_name(), &payload))
            }
            #[cfg(feature = "simulation")]
            Source::Simulated(heard) => {
                let (channel, payload) =
                    crate::simulation::next_message(&self.endpoint, heard).await?;
                Some(parse(&channel, &payload))
            }
        }
    }

    /// Returns whether the Sentinel answers a ping on this subscription.
    pub async fn is_alive(&mut self) -> bool {
        match &mut self.source {
            Source::Socket(subscription, _) => {
                let answer = timeout(COMMAND_TIMEOUT, subscription.ping::<redis::Value>()).await;
                matches!(answer, Ok(Ok(_)))
            }
            #[cfg(feature = "simulation")]
            Source::Simulated(_) => true,
        }
    }
}

/// Parses an event. Returns [`SentinelEvent::Other`] if its channel or payload is unknown.
#[must_use]
pub fn parse(channel: &str, payload: &str) -> SentinelEvent {
    use InstanceEvent as E;
    let what = match channel {
        "+switch-master" => return switch_primary(payload).unwrap_or_else(|| other(channel)),
        "+tilt" => return SentinelEvent::Tilt(true),
        "-tilt" => return SentinelEvent::Tilt(false),
        "+vote-for-leader" => {
            let candidate = payload.split(' ').next().unwrap_or_default();
            return SentinelEvent::Vote(word(candidate));
        }
        "+new-epoch" => {
            let epoch = payload.trim().parse();
            return epoch.map_or_else(|_| other(channel), SentinelEvent::Epoch);
        }
        "+try-failover"
        | "+elected-leader"
        | "+promoted-slave"
        | "+failover-end"
        | "+failover-end-for-timeout" => return SentinelEvent::Failover(channel[1..].to_owned()),
        "+sdown" => E::SubjectivelyDown,
        "-sdown" => E::SubjectivelyUp,
        "+odown" => E::ObjectivelyDown,
        "-odown" => E::ObjectivelyUp,
        "+slave" | "+sentinel" | "+monitor" => E::Found,
        "+reboot" => E::Rebooted,
        "+role-change" | "-role-change" => E::RoleChanged,
        "+convert-to-slave" => E::ConvertedToReplica,
        "+fix-slave-config" | "+slave-reconf-sent" | "+slave-reconf-done" => E::Reconfigured,
        "+sentinel-address-switch" => {
            return moved_sentinel(payload).unwrap_or_else(|| other(channel));
        }
        "-dup-sentinel" | "+sentinel-address-update" => E::Replaced,
        "+reset-master" | "-monitor" => E::Reset,
        _ => {
            return channel.strip_prefix("-failover-abort-").map_or_else(
                || other(channel),
                |reason| SentinelEvent::FailoverAborted(word(reason)),
            );
        }
    };
    instance(what, payload).unwrap_or_else(|| other(channel))
}

fn other(channel: &str) -> SentinelEvent {
    SentinelEvent::Other(word(channel))
}

/// Shortens a word to 80 characters, more than any id or phase has.
fn word(text: &str) -> String {
    text.chars().take(80).collect()
}

/// Parses `<name> <old host> <old port> <new host> <new port>`.
fn switch_primary(payload: &str) -> Option<SentinelEvent> {
    let words: Vec<&str> = payload.split(' ').take(6).collect();
    let [MONITOR_NAME, old_host, old_port, new_host, new_port] = words[..] else {
        return None;
    };
    Some(SentinelEvent::SwitchPrimary {
        from: Endpoint::reported(old_host, old_port.parse().ok()?).ok()?,
        to: Endpoint::reported(new_host, new_port.parse().ok()?).ok()?,
    })
}

/// Parses `<primary> ip <new host> port <new port> for <id>`.
fn moved_sentinel(payload: &str) -> Option<SentinelEvent> {
    let (_, address) = payload.split_once(" ip ")?;
    let words: Vec<&str> = address.split(' ').take(4).collect();
    let [host, "port", port, "for"] = words[..] else {
        return None;
    };
    Some(SentinelEvent::Instance {
        what: InstanceEvent::Replaced,
        kind: InstanceKind::Sentinel,
        address: Endpoint::reported(host, port.parse().ok()?).ok()?,
    })
}

/// Parses `<kind> <name> <host> <port> …`.
fn instance(what: InstanceEvent, payload: &str) -> Option<SentinelEvent> {
    let mut words = payload.split(' ');
    let kind = match words.next()? {
        "master" | "primary" => InstanceKind::Primary,
        "slave" | "replica" => InstanceKind::Replica,
        "sentinel" => InstanceKind::Sentinel,
        _ => return None,
    };
    let (_name, host, port) = (words.next()?, words.next()?, words.next()?);
    let address = Endpoint::reported(host, port.parse().ok()?).ok()?;
    Some(SentinelEvent::Instance {
        what,
        kind,
        address,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sentinel_events_are_parsed() {
        let at = |text: &str| text.parse::<Endpoint>().unwrap();
        let seen = |what, kind, address| SentinelEvent::Instance {
            what,
            kind,
            address: at(address),
        };
        for (channel, payload, expected) in [
            (
                "+switch-master",
                "primary 10.0.0.1 6379 10.0.0.2 6379",
                SentinelEvent::SwitchPrimary {
                    from: at("10.0.0.1:6379"),
                    to: at("10.0.0.2:6379"),
                },
            ),
            (
                "+sdown",
                "slave 10.0.0.2:6379 10.0.0.2 6379 @ primary 10.0.0.1 6379",
                seen(
                    InstanceEvent::SubjectivelyDown,
                    InstanceKind::Replica,
                    "10.0.0.2:6379",
                ),
            ),
            (
                "+odown",
                "master primary 10.0.0.1 6379 #quorum 2/2",
                seen(
                    InstanceEvent::ObjectivelyDown,
                    InstanceKind::Primary,
                    "10.0.0.1:6379",
                ),
            ),
            (
                "+sentinel",
                "sentinel ab 10.0.0.3 26379 @ primary 10.0.0.1 6379",
                seen(
                    InstanceEvent::Found,
                    InstanceKind::Sentinel,
                    "10.0.0.3:26379",
                ),
            ),
            (
                "-failover-abort-no-good-slave",
                "master primary 10.0.0.1 6379",
                SentinelEvent::FailoverAborted("no-good-slave".to_owned()),
            ),
            // The entries of the Sentinel were cleared.
            (
                "-monitor",
                "master primary 10.0.0.1 6379",
                seen(InstanceEvent::Reset, InstanceKind::Primary, "10.0.0.1:6379"),
            ),
            (
                "+new-epoch",
                "18446744073709551615",
                SentinelEvent::Epoch(u64::MAX),
            ),
            ("+tilt", "#tilt mode entered", SentinelEvent::Tilt(true)),
            (
                "+switch-master",
                "other 1 2 3 4",
                SentinelEvent::Other("+switch-master".to_owned()),
            ),
            (
                "+new-thing",
                "",
                SentinelEvent::Other("+new-thing".to_owned()),
            ),
        ] {
            assert_eq!(parse(channel, payload), expected, "{channel} {payload}");
        }
    }

    proptest! {
        #[test]
        fn parsing_any_sentinel_event_never_panics(
            channel in prop::sample::select(CHANNELS), payload in ".{0,80}"
        ) {
            let _ = parse(channel, &payload);
        }
    }
}
