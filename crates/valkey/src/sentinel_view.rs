//! A Sentinel's view of the primary, its replicas and the other Sentinels.

use std::collections::BTreeSet;

use redis::Value;
use serde::Serialize;

use crate::Endpoint;
use crate::connection::{list_of, number_of, text_of, word_of};
use crate::fields::Fields;
use crate::limits::{EPOCH_MAX, FLAGS_MAX, REPLICAS_MAX, SENTINELS_MAX};

/// Flags of an instance, as Sentinel names them (`s_down`, `o_down`, `disconnected`, …).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Flags(BTreeSet<String>);

impl Flags {
    fn parse(text: &str) -> Self {
        Self(
            text.split(',')
                .filter(|flag| !flag.is_empty())
                .take(FLAGS_MAX)
                .map(word_of)
                .collect(),
        )
    }

    /// Returns whether a flag is set.
    #[must_use]
    pub fn has(&self, flag: &str) -> bool {
        self.0.contains(flag)
    }

    /// Returns whether this Sentinel or a quorum of Sentinels considers the instance down.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.has("s_down") || self.has("o_down")
    }

    /// Returns whether a failover of this primary is in progress.
    #[must_use]
    pub fn failover_in_progress(&self) -> bool {
        self.has("failover_in_progress")
    }

    /// Returns whether this Sentinel has no connection to the instance.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.has("disconnected")
    }

    /// Returns all flags in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

/// One Sentinel's view of the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PrimaryView {
    /// Address of the primary.
    pub address: Endpoint,
    /// Run id of the primary; empty before its first `INFO`.
    pub run_id: String,
    /// Flags of the primary.
    pub flags: Flags,
    /// Epoch in which the primary was elected.
    pub config_epoch: u64,
    /// Number of Sentinels that must agree before the primary counts as objectively down.
    pub quorum: u64,
    /// Number of other Sentinels in its list.
    pub other_sentinels: u64,
    /// Number of replicas in its list, including unreachable ones.
    pub replicas: u64,
    /// Phase of the failover in progress.
    pub failover_state: Option<String>,
    /// Role that the primary last reported (`master` or `slave` on the wire).
    pub role_reported: String,
    /// Milliseconds since the reported role changed.
    pub role_reported_for_ms: u64,
    /// Milliseconds of silence after which the primary counts as down.
    pub down_after_ms: u64,
    /// Milliseconds for which the primary has not answered; 0 if no answer is outstanding.
    pub silence_ms: u64,
    /// Failover timeout in milliseconds.
    pub failover_timeout_ms: u64,
    /// Number of replicas that are reconfigured at the same time after a failover.
    pub parallel_syncs: u64,
    /// Milliseconds since the last `INFO` from the primary.
    pub info_age_ms: u64,
    /// Milliseconds since this Sentinel considers the primary down; 0 if it does not.
    pub down_for_ms: u64,
    /// Milliseconds by which the last answer of the primary lies in the future. The clock was set back by more than
    /// that.
    pub clock_back_ms: u64,
    /// Whether Sentinel's epoch is too high to result from elections. Votes do not count any more then.
    pub epoch_damaged: bool,
}

/// One Sentinel's view of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplicaView {
    /// Address of the replica.
    pub address: Endpoint,
    /// Run id of the replica; empty before its first `INFO`.
    pub run_id: String,
    /// Flags of the replica.
    pub flags: Flags,
    /// Replication offset in its last `INFO`, in bytes.
    pub offset: u64,
    /// Priority in its last `INFO`. Sentinel never promotes a replica with priority 0.
    pub priority: u64,
    /// Whether its link to the primary was up in its last `INFO`.
    pub link_up: bool,
    /// The primary that it followed in its last `INFO`.
    pub primary: Option<Endpoint>,
    /// Milliseconds since its last `INFO`.
    pub info_age_ms: u64,
    /// Milliseconds since this Sentinel considers the replica down; 0 if it does not.
    pub down_for_ms: u64,
}

/// One Sentinel's view of another Sentinel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SentinelPeer {
    /// Address of the other Sentinel.
    pub address: Endpoint,
    /// Id of the other Sentinel. It survives restarts as long as its configuration file exists.
    pub id: String,
    /// Flags of the other Sentinel.
    pub flags: Flags,
    /// The last epoch in which it is known to have voted.
    pub voted_epoch: u64,
    /// Milliseconds since its last hello message.
    pub last_hello_ms: u64,
    /// Milliseconds for which it has not answered; 0 if no answer is outstanding.
    pub silence_ms: u64,
}

/// The vote of a Sentinel in an epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Vote {
    /// Whether this Sentinel considers the primary down.
    pub down: bool,
    /// Id of the candidate that it voted for; `None` if it has not voted since its last reset.
    pub leader: Option<String>,
    /// Epoch of the vote.
    pub epoch: u64,
}

impl Fields<'_> {
    fn number(&self, name: &str) -> u64 {
        self.get(name)
            .and_then(|text| text.parse().ok())
            .unwrap_or(0)
    }

    /// Returns by how much a number is below zero, or 0 if it is not.
    fn below_zero(&self, name: &str) -> u64 {
        let text = self.get(name).unwrap_or_default();
        let below = text.strip_prefix('-').map(str::parse);
        below.and_then(Result::ok).unwrap_or(0)
    }

    fn text(&self, name: &str) -> String {
        self.get(name).map_or_else(String::new, word_of)
    }

    fn endpoint(&self, host: &str, port: &str) -> Option<Endpoint> {
        Endpoint::reported(self.get(host)?, self.get(port)?.parse().ok()?).ok()
    }

    /// Returns the silence as Sentinel counts it: from the oldest ping without an answer, or from the last answer if it
    /// cannot send a ping.
    fn silence_ms(&self) -> u64 {
        let is_disconnected = self
            .get("flags")
            .is_some_and(|it| it.contains("disconnected"));
        match self.number("last-ping-sent") {
            0 if is_disconnected => self.number("last-ok-ping-reply"),
            unanswered => unanswered,
        }
    }

    fn flags(&self) -> Flags {
        self.get("flags").map_or_else(Flags::default, Flags::parse)
    }
}

impl PrimaryView {
    /// Parses the reply to `SENTINEL MASTER`. Returns `None` if it has no valid address.
    #[must_use]
    pub(super) fn parse(value: &Value) -> Option<Self> {
        let fields = Fields::of(value);
        // Sentinel prints the unsigned epoch as a signed number.
        let epoch = fields.number("config-epoch");
        let epoch_damaged = epoch > EPOCH_MAX || fields.below_zero("config-epoch") > 0;
        Some(Self {
            address: fields.endpoint("ip", "port")?,
            run_id: fields.text("runid"),
            flags: fields.flags(),
            config_epoch: if epoch_damaged { 0 } else { epoch },
            quorum: fields.number("quorum"),
            other_sentinels: fields.number("num-other-sentinels"),
            replicas: fields.get("num-slaves").map_or_else(
                || fields.number("num-replicas"),
                |text| text.parse().unwrap_or(0),
            ),
            failover_state: fields.get("failover-state").map(word_of),
            role_reported: fields.text("role-reported"),
            role_reported_for_ms: fields.number("role-reported-time"),
            down_after_ms: fields.number("down-after-milliseconds"),
            silence_ms: fields.silence_ms(),
            failover_timeout_ms: fields.number("failover-timeout"),
            parallel_syncs: fields.number("parallel-syncs"),
            info_age_ms: fields.number("info-refresh"),
            down_for_ms: fields.number("s-down-time"),
            clock_back_ms: ["last-ok-ping-reply", "info-refresh"]
                .iter()
                .map(|age| fields.below_zero(age))
                .max()
                .unwrap_or(0),
            epoch_damaged,
        })
    }
}

impl ReplicaView {
    /// Parses one element of the reply to `SENTINEL REPLICAS`.
    fn parse(value: &Value) -> Option<Self> {
        let fields = Fields::of(value);
        Some(Self {
            address: fields.endpoint("ip", "port")?,
            run_id: fields.text("runid"),
            flags: fields.flags(),
            offset: fields.number("slave-repl-offset"),
            priority: fields.number("slave-priority"),
            link_up: fields.text("master-link-status") == "ok",
            primary: fields.endpoint("master-host", "master-port"),
            info_age_ms: fields.number("info-refresh"),
            down_for_ms: fields.number("s-down-time"),
        })
    }

    /// Returns the replica that the failover in progress has promoted, if it already has.
    ///
    /// From then on Sentinel reports this replica as the primary to clients and other Sentinels, and writes it to its
    /// configuration file. Only `SENTINEL MASTER` shows the old primary until the failover is complete.
    #[must_use]
    pub fn promoted<'a>(primary: &PrimaryView, replicas: &'a [Self]) -> Option<&'a Self> {
        let state = primary.failover_state.as_deref();
        let is_done = matches!(state, Some("reconf_slaves" | "update_config"));
        let mut replicas = replicas.iter();
        replicas.find(|replica| {
            is_done && primary.flags.failover_in_progress() && replica.flags.has("promoted")
        })
    }

    /// Parses the reply to `SENTINEL REPLICAS`. Invalid elements are skipped.
    #[must_use]
    pub(super) fn parse_all(value: &Value) -> Vec<Self> {
        list_of(value)
            .iter()
            .take(REPLICAS_MAX)
            .filter_map(Self::parse)
            .collect()
    }

    /// Returns whether Sentinel could promote the replica: it is up and connected, its link is up and its priority is
    /// not 0.
    #[must_use]
    pub fn is_promotable(&self) -> bool {
        !self.flags.is_down() && !self.flags.is_disconnected() && self.link_up && self.priority > 0
    }
}

impl Vote {
    /// Parses the reply to `SENTINEL IS-MASTER-DOWN-BY-ADDR`. Returns `None` if its format is different.
    #[must_use]
    pub(super) fn parse(value: &Value) -> Option<Self> {
        let [down, leader, epoch] = list_of(value) else {
            return None;
        };
        Some(Self {
            down: number_of(down) == Some(1),
            leader: text_of(leader)
                .filter(|id| id != "*")
                .map(|id| word_of(&id)),
            epoch: number_of(epoch)
                .and_then(|n| u64::try_from(n).ok())
                .unwrap_or(0),
        })
    }
}

impl SentinelPeer {
    fn parse(value: &Value) -> Option<Self> {
        let fields = Fields::of(value);
        Some(Self {
            address: fields.endpoint("ip", "port")?,
            id: fields.text("runid"),
            flags: fields.flags(),
            voted_epoch: fields.number("voted-leader-epoch"),
            last_hello_ms: fields.number("last-hello-message"),
            silence_ms: fields.silence_ms(),
        })
    }

    /// Parses the reply to `SENTINEL SENTINELS`. Invalid elements are skipped.
    #[must_use]
    pub(super) fn parse_all(value: &Value) -> Vec<Self> {
        list_of(value)
            .iter()
            .take(SENTINELS_MAX)
            .filter_map(Self::parse)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn flat(words: &str) -> Value {
        Value::Array(
            words
                .split_whitespace()
                .map(|w| Value::BulkString(w.as_bytes().to_vec()))
                .collect(),
        )
    }

    #[test]
    fn a_sentinels_views_are_parsed() {
        let primary = PrimaryView::parse(&flat(
            "name primary ip 10.0.0.1 port 6379 runid ab flags s_down,master,failover_in_progress \
             config-epoch 3 num-slaves 2 num-other-sentinels 1 quorum 2 failover-state wait_start",
        ))
        .unwrap();
        assert!(primary.flags.is_down() && primary.flags.failover_in_progress());
        assert_eq!(
            (primary.config_epoch, primary.quorum, primary.replicas),
            (3, 2, 2)
        );
        assert_eq!(primary.failover_state.as_deref(), Some("wait_start"));

        let replicas = ReplicaView::parse_all(&Value::Array(vec![
            flat(
                "ip valkey-1.m port 6379 flags slave master-link-status ok slave-priority 100 \
                 slave-repl-offset 77 master-host ? master-port 0",
            ),
            flat("ip 10.0.0.3 port none"),
            Value::Nil,
        ]));
        assert_eq!(replicas.len(), 1);
        assert!(replicas[0].is_promotable() && replicas[0].primary.is_none());
        assert_eq!(PrimaryView::parse(&Value::Nil), None);
    }

    #[test]
    fn a_replica_counts_as_promoted_only_after_its_promotion() {
        // Replies of 8.0.1 and 9.1.2 while they reconfigure the other replicas.
        let of = |flags: &str, state: &str| {
            let flags = format!("ip 10.0.0.1 port 6379 flags {flags} failover-state {state}");
            PrimaryView::parse(&flat(&flags)).unwrap()
        };
        let replicas = ReplicaView::parse_all(&Value::Array(vec![
            flat("ip 10.0.0.2 port 6379 flags slave,reconf_inprog"),
            flat(
                "ip 10.0.0.3 port 6379 flags s_down,slave,disconnected,promoted s-down-time 33694",
            ),
        ]));
        let busy = "s_down,master,disconnected,failover_in_progress";
        for (flags, state, expected) in [
            (busy, "reconf_slaves", Some("10.0.0.3")),
            (busy, "update_config", Some("10.0.0.3")),
            // The replica is selected but not promoted yet.
            (busy, "wait_promotion", None),
            (busy, "wait_start", None),
            ("master", "none", None),
        ] {
            let found = ReplicaView::promoted(&of(flags, state), &replicas);
            assert_eq!(
                found.map(|it| it.address.host()),
                expected,
                "{flags} {state}"
            );
        }
        assert_eq!(replicas[1].down_for_ms, 33_694);
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Nil),
            any::<i64>().prop_map(Value::Int),
            "ip|port|flags|master|slave|[0-9]{1,22}|.{0,9}"
                .prop_map(|text| Value::BulkString(text.into_bytes())),
        ];
        leaf.prop_recursive(3, 40, 12, |inner| {
            prop::collection::vec(inner, 0..12).prop_map(Value::Array)
        })
    }

    proptest! {
        #[test]
        fn any_reply_is_read_without_panic(value in any_value()) {
            let _ = PrimaryView::parse(&value);
            let _ = ReplicaView::parse_all(&value);
            let _ = SentinelPeer::parse_all(&value);
            let _ = crate::server_info::RoleReply::parse(&value);
        }
    }
}
