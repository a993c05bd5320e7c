//! The data that units share in the peer databags.
//!
//! Each field is one key of the databag. Values that are not plain text are JSON. Unknown keys are kept, so that units
//! of older and newer versions can work together.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::peer_values::patterns;
use super::{
    names::UnitName,
    peer_values::{
        PROBLEM_CHARACTERS_MAX, TEXT_MAX_BYTES, VALUE_MAX_BYTES, count, one_line, optional_word,
        word,
    },
};

/// The key-value map that Juju keeps for a unit or an application on a relation.
pub type Databag = BTreeMap<String, String>;

/// The application's databag, which only the leader writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppData {
    /// Random id of this deployment. Data of another deployment is never mixed with it.
    pub deployment_id: Option<String>,
    /// The unit that may start as primary without an election.
    #[serde(rename = "founding")]
    pub bootstrap: Option<Bootstrap>,
    /// The current grant of the rolling-ops lock.
    #[serde(rename = "turn")]
    pub lock: Option<Grant>,
    /// Juju's id of the secret that holds the passwords of the internal users.
    pub users_secret: Option<String>,
    /// Value of option `system-users` when the passwords were created; later changes have no effect.
    pub system_users: Option<String>,
    /// Newest known copy of the data. This record outlives all units.
    pub newest_copy: Option<DataCopy>,
    /// The last options that were all valid. They apply while one is invalid.
    pub options: Option<String>,
    /// Users of related applications, by user name. Every server and Sentinel has them.
    #[serde(default)]
    pub client_users: BTreeMap<String, ClientUser>,
    /// Users that option `users` declares, by user name. Every server and Sentinel has them.
    #[serde(default)]
    pub declared_users: BTreeMap<String, DeclaredUser>,
    /// What the application needs for TLS, once it was switched on.
    #[serde(default)]
    pub tls: Option<Tls>,
    /// The leader, while related applications depend on it for the primary's address. It should not be the primary.
    #[serde(default)]
    pub publisher: Option<UnitName>,
    /// How often option `durable-writes` was switched. It is on while this is odd.
    #[serde(default)]
    pub durable_switches: u64,
}

/// A user that option `users` declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredUser {
    /// What it may do.
    #[serde(deserialize_with = "word")]
    pub role: String,
    /// Patterns of the keys and channels that it may use, separated by spaces.
    #[serde(deserialize_with = "patterns")]
    pub keys: String,
    /// Further patterns of channels, separated by spaces.
    #[serde(
        default,
        deserialize_with = "patterns",
        skip_serializing_if = "String::is_empty"
    )]
    pub channels: String,
    /// SHA-256 hashes of the passwords that are accepted.
    pub passwords: Vec<String>,
}

/// What the application needs for TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// Certificate of the charm's own authority in PEM format.
    pub authority: String,
    /// Juju's id of the secret with the authority's key.
    #[serde(deserialize_with = "word")]
    pub secret: String,
    /// Certificates of other authorities that clients have to trust, in PEM format: those of a related application that
    /// issues the servers' certificates.
    #[serde(default)]
    pub others: String,
    /// Certificates that related applications were told to trust, in PEM format. `None` while they connect without TLS.
    #[serde(default)]
    pub announced: Option<String>,
    /// Whether the members connect to each other with TLS.
    #[serde(default)]
    pub members: bool,
    /// Whether the members close their ports without TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only: bool,
}

/// What a unit says about the ports without TLS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlainPorts {
    /// It may use those of the other members.
    #[default]
    Used,
    /// Its server and Sentinel use only the others' ports for TLS.
    Unused,
    /// Its own ones may be closed as well.
    Closed,
}

/// The user of a related application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientUser {
    /// Name of the application.
    #[serde(deserialize_with = "word")]
    pub application: String,
    /// Juju's id of the relation.
    #[serde(deserialize_with = "word")]
    pub relation: String,
    /// Pattern of the keys and channels that it may use.
    #[serde(deserialize_with = "word")]
    pub resource: String,
    /// Further patterns of channels, separated by spaces.
    #[serde(
        default,
        deserialize_with = "word",
        skip_serializing_if = "String::is_empty"
    )]
    pub channels: String,
    /// SHA-256 hashes of the passwords that are accepted.
    pub passwords: Vec<String>,
    /// Juju's id of the secret with the user's name and password.
    #[serde(deserialize_with = "word")]
    pub secret: String,
    /// Juju's id of the secret that says whether the servers use TLS.
    #[serde(deserialize_with = "word")]
    pub tls_secret: String,
    /// The password for an application of another model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<EncryptedPassword>,
}

/// A password that only the reader of a secret can decrypt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedPassword {
    /// Juju's id of the secret with the key.
    #[serde(deserialize_with = "word")]
    pub key_secret: String,
    /// The encrypted password.
    #[serde(deserialize_with = "word")]
    pub password: String,
}

/// A copy of the application's data, on the storage of a unit that may be gone by now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCopy {
    /// Last unit that had it.
    pub unit: UnitName,
    /// Juju's id of the storage, if known.
    #[serde(default, deserialize_with = "optional_word")]
    pub storage: Option<String>,
    /// Position of the data. The copy may have more, unless the server was shut down cleanly.
    pub position: Position,
}

/// The unit that may start as primary without an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// That unit.
    pub unit: UnitName,
    /// Generation of this decision; every new one raises it.
    #[serde(deserialize_with = "count")]
    pub generation: u64,
    /// Reason for the decision.
    pub reason: BootstrapReason,
    /// Whether it has been applied.
    pub done: bool,
}

/// Why a unit may start as primary without an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BootstrapReason {
    /// The application is new: this unit starts the first, empty primary.
    #[serde(rename = "found")]
    Initial,
    /// No Sentinel knows a primary anymore: this unit has the best copy of the data.
    Restore,
    /// A person chose this unit's data.
    Override,
}

/// A grant of the rolling-ops lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Unit that holds the lock.
    pub holder: UnitName,
    /// Number of the granted request.
    #[serde(deserialize_with = "count")]
    pub number: u64,
}

/// A unit's own databag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitData {
    /// Address or host name at which the other units reach this one.
    pub address: Option<String>,
    /// Membership state of this unit.
    pub state: UnitState,
    /// Its request for the rolling-ops lock.
    #[serde(rename = "turn")]
    pub lock: LockRequest,
    /// Last recorded position of its data.
    pub position: Option<Position>,
    /// Digest of everything that took effect when its server started.
    pub settings: Option<String>,
    /// Version of valkey-server that it runs, or ran last.
    pub server_version: Option<String>,
    /// Id of its Sentinel, by which other Sentinels recognize it at a new address.
    pub sentinel: Option<String>,
    /// Latest change of the primary that this unit made itself, for the other units' failover history.
    pub last_change: Option<String>,
    /// The failover history, from the last time that this unit knew more of it than the others.
    #[serde(skip)]
    pub history: Option<String>,
    /// Juju's id of its current or last storage.
    pub storage: Option<String>,
    /// Description of the foreign data on its storage, if any.
    pub foreign: Option<String>,
    /// Whether its server accepts connections with TLS.
    #[serde(default)]
    pub tls: bool,
    /// Certificate of the authority that clients need to verify its server, in PEM format, unless it is the application's
    /// own.
    #[serde(default)]
    pub issued_by: Option<String>,
    /// Digest of the authorities that its server and Sentinel trust, once both accept connections with TLS from other
    /// members.
    #[serde(default)]
    pub trusts: Option<String>,
    /// Whether its server or Sentinel connects to other members with TLS.
    #[serde(default)]
    pub uses_tls: bool,
    /// How far it is from having no ports without TLS.
    #[serde(default)]
    pub plain_ports: PlainPorts,
    /// The build of Valkey that its server runs, on a machine.
    #[serde(default)]
    pub program: Option<Program>,
    /// The last order that a person gave on this unit to go on with a refresh.
    #[serde(default)]
    pub resumed: Option<Resumed>,
    /// Where it runs.
    #[serde(default)]
    pub place: Place,
    /// The port on which its gateway listens.
    #[serde(default)]
    pub gateway: Option<u16>,
    /// The era of durable writes whose voters it has seen settled.
    #[serde(default)]
    pub settled: Option<crate::durable::Era>,
}

/// A build of Valkey on a unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Digest of its file.
    #[serde(deserialize_with = "word")]
    pub id: String,
    /// Number of the refresh that brought it. Each refresh has a higher one, also the way back.
    #[serde(deserialize_with = "count")]
    pub number: u64,
}

/// A person's order to go on with a refresh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumed {
    /// Number of the refresh.
    pub number: u64,
    /// Whether the unit restarts even if others are missing.
    pub forced: bool,
}

/// What a unit may lose together with others, as far as it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The node of its pod, or the machine that it or its container runs on.
    #[serde(default, deserialize_with = "optional_word")]
    pub node: Option<String>,
    /// Its availability zone.
    #[serde(default, deserialize_with = "optional_word")]
    pub zone: Option<String>,
}

/// Membership state of a unit, as the unit itself claims.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnitState {
    /// The unit has not joined yet.
    #[default]
    New,
    /// The unit is a member: its server replicates, and its Sentinel votes.
    Member,
    /// Its storage was detached, but the unit stays.
    Detached,
    /// The unit has left for good.
    Left,
}

/// A unit's request for the rolling-ops lock. The number only rises, so every change is noticed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// Rises with each request and each release.
    #[serde(deserialize_with = "count")]
    pub number: u64,
    /// Purpose of the request; `None` if the unit does not need the lock.
    pub wants: Option<LockPurpose>,
    /// Time of the request in seconds since 1970 by the unit's own clock; only for fairness.
    #[serde(deserialize_with = "count")]
    pub asked_at: u64,
}

/// What a unit needs the rolling-ops lock for, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LockPurpose {
    /// Join the set of members. This restores redundancy, so it comes first.
    Start,
    /// Restart to apply settings or another version.
    Restart,
}

impl fmt::Display for LockPurpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start => "start",
            Self::Restart => "restart",
        })
    }
}

/// Position of a unit's data in the replication history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Replication id. Offsets are comparable only within the same id.
    #[serde(deserialize_with = "word")]
    pub history: String,
    /// Replication offset in bytes.
    #[serde(deserialize_with = "count")]
    pub offset: u64,
    /// Sentinel's configuration epoch at that time.
    #[serde(deserialize_with = "count")]
    pub epoch: u64,
    /// Whether the unit was the primary then.
    pub primary: bool,
    /// Whether the server was shut down cleanly afterwards.
    pub clean: bool,
    /// The earlier position that the files hold, if the server ended before it had written a full sync to disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated: Option<Box<Self>>,
    /// Time of the record in seconds since 1970 by the unit's own clock.
    #[serde(deserialize_with = "count")]
    pub recorded_at: u64,
}

/// The identity file next to a unit's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Deployment that the data belongs to.
    #[serde(deserialize_with = "word")]
    pub deployment_id: String,
    /// Unit that wrote the data.
    pub unit: UnitName,
    /// Highest generation of a bootstrap decision that this data followed.
    #[serde(deserialize_with = "count")]
    pub generation: u64,
    /// Position of the data.
    pub position: Option<Position>,
}

/// A databag value that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// Key of the value.
    pub key: &'static str,
    /// What is wrong with the value.
    pub problem: String,
}

impl fmt::Display for Malformed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}`: {}", self.key, self.problem)
    }
}

/// Reads a databag key by key. An unreadable value stays at its default and is reported.
struct BagFields<'a> {
    bag: &'a Databag,
    malformed: Vec<Malformed>,
}

impl<'a> BagFields<'a> {
    const fn new(bag: &'a Databag) -> Self {
        Self {
            bag,
            malformed: Vec::new(),
        }
    }

    fn text(&mut self, key: &'static str) -> Option<String> {
        let value = self.bag.get(key)?;
        if value.len() > TEXT_MAX_BYTES || value.chars().any(char::is_control) {
            self.malformed.push(Malformed {
                key,
                problem: "too long or not plain text".to_owned(),
            });
            return None;
        }
        Some(value.clone()).filter(|text| !text.is_empty())
    }

    fn json<T: DeserializeOwned>(&mut self, key: &'static str) -> Option<T> {
        let value = self.bag.get(key).filter(|value| !value.is_empty())?;
        if value.len() > VALUE_MAX_BYTES {
            self.malformed.push(Malformed {
                key,
                problem: "too long".to_owned(),
            });
            return None;
        }
        match serde_json::from_str(value) {
            Ok(parsed) => Some(parsed),
            Err(error) => {
                self.malformed.push(Malformed {
                    key,
                    problem: one_line(&error.to_string(), PROBLEM_CHARACTERS_MAX),
                });
                None
            }
        }
    }
}

impl BagFields<'_> {
    /// Reads the state of a unit. A unit with an unreadable state counts as a member.
    ///
    /// If a member counted as new, the quorum would be lowered and the member pruned. The opposite mistake only causes
    /// a delay.
    fn state(&mut self) -> UnitState {
        if let Some(state) = self.json("state") {
            return state;
        }
        let given = |key: &str| self.bag.get(key).is_some_and(|value| !value.is_empty());
        if given("state") {
            return UnitState::Member;
        }
        if given("position") {
            self.malformed.push(Malformed {
                key: "state",
                problem: "missing".to_owned(),
            });
            return UnitState::Member;
        }
        UnitState::New
    }
}

fn put_text(bag: &mut Databag, key: &str, value: Option<&str>) {
    bag.insert(key.to_owned(), value.unwrap_or_default().to_owned());
}

fn put_json<T: Serialize>(bag: &mut Databag, key: &str, value: Option<&T>) {
    // Serializing cannot fail: these types contain only text, numbers and flags.
    let text = value
        .and_then(|value| serde_json::to_string(value).ok())
        .unwrap_or_default();
    bag.insert(key.to_owned(), text);
}

impl AppData {
    /// Reads the application's databag.
    #[must_use]
    pub fn from_databag(bag: &Databag) -> (Self, Vec<Malformed>) {
        let mut reader = BagFields::new(bag);
        let data = Self {
            deployment_id: reader.text("deployment-id"),
            bootstrap: reader.json("founding"),
            lock: reader.json("turn"),
            users_secret: reader.text("users-secret"),
            system_users: reader.text("system-users"),
            newest_copy: reader.json("newest-copy"),
            options: reader.text("options"),
            client_users: reader.json("client-users").unwrap_or_default(),
            declared_users: reader.json("declared-users").unwrap_or_default(),
            tls: reader.json("tls"),
            publisher: reader.json("publisher"),
            durable_switches: reader.json("durable-switches").unwrap_or_default(),
        };
        (data, reader.malformed)
    }

    /// Returns all keys of this version; an empty value deletes its key.
    #[must_use]
    pub fn to_databag(&self) -> Databag {
        let Self {
            deployment_id,
            bootstrap,
            lock,
            users_secret,
            system_users,
            newest_copy,
            options,
            client_users,
            declared_users,
            tls,
            publisher,
            durable_switches,
        } = self;
        let mut bag = Databag::new();
        put_text(&mut bag, "deployment-id", deployment_id.as_deref());
        put_json(&mut bag, "founding", bootstrap.as_ref());
        put_json(&mut bag, "turn", lock.as_ref());
        put_text(&mut bag, "users-secret", users_secret.as_deref());
        put_text(&mut bag, "system-users", system_users.as_deref());
        put_json(&mut bag, "newest-copy", newest_copy.as_ref());
        put_text(&mut bag, "options", options.as_deref());
        let client_users = Some(client_users).filter(|users| !users.is_empty());
        put_json(&mut bag, "client-users", client_users);
        let declared_users = Some(declared_users).filter(|users| !users.is_empty());
        put_json(&mut bag, "declared-users", declared_users);
        put_json(&mut bag, "tls", tls.as_ref());
        put_json(&mut bag, "publisher", publisher.as_ref());
        let switches = Some(durable_switches).filter(|it| **it > 0);
        put_json(&mut bag, "durable-switches", switches);
        bag
    }
}

impl UnitData {
    /// Reads a unit's databag.
    #[must_use]
    pub fn from_databag(bag: &Databag) -> (Self, Vec<Malformed>) {
        let mut reader = BagFields::new(bag);
        let data = Self {
            address: reader.text("address"),
            state: reader.state(),
            lock: reader.json("turn").unwrap_or_default(),
            position: reader.json("position"),
            settings: reader.text("settings"),
            server_version: reader.text("server-version"),
            sentinel: reader.text("sentinel"),
            last_change: reader.text("last-change"),
            // Nothing depends on it, so a damaged one is no reason to wait.
            history: bag
                .get("failover-history")
                .filter(|text| (1..=VALUE_MAX_BYTES).contains(&text.len()))
                .cloned(),
            storage: reader.text("storage"),
            foreign: reader.text("foreign-data"),
            tls: reader.json("tls").unwrap_or_default(),
            issued_by: reader.json("issued-by"),
            trusts: reader.text("trusts"),
            uses_tls: reader.json("uses-tls").unwrap_or_default(),
            plain_ports: reader.json("plain-ports").unwrap_or_default(),
            program: reader.json("program"),
            resumed: reader.json("refresh-resumed"),
            place: reader.json("place").unwrap_or_default(),
            gateway: reader.json("gateway-port"),
            settled: reader.json("durable-era"),
        };
        (data, reader.malformed)
    }

    /// Returns all keys of this version; an empty value deletes its key.
    #[must_use]
    pub fn to_databag(&self) -> Databag {
        let Self {
            address,
            state,
            lock,
            position,
            settings,
            server_version,
            sentinel,
            last_change,
            history,
            storage,
            foreign,
            tls,
            issued_by,
            trusts,
            uses_tls,
            plain_ports,
            program,
            resumed,
            place,
            gateway,
            settled,
        } = self;
        let mut bag = Databag::new();
        put_text(&mut bag, "address", address.as_deref());
        put_json(&mut bag, "state", Some(state));
        put_json(&mut bag, "turn", Some(lock));
        put_json(&mut bag, "position", position.as_ref());
        put_text(&mut bag, "settings", settings.as_deref());
        put_text(&mut bag, "server-version", server_version.as_deref());
        put_text(&mut bag, "sentinel", sentinel.as_deref());
        put_text(&mut bag, "last-change", last_change.as_deref());
        put_text(&mut bag, "failover-history", history.as_deref());
        put_text(&mut bag, "storage", storage.as_deref());
        put_text(&mut bag, "foreign-data", foreign.as_deref());
        put_json(&mut bag, "tls", tls.then_some(tls));
        put_json(&mut bag, "issued-by", issued_by.as_ref());
        put_text(&mut bag, "trusts", trusts.as_deref());
        put_json(&mut bag, "uses-tls", uses_tls.then_some(uses_tls));
        put_json(
            &mut bag,
            "plain-ports",
            Some(plain_ports).filter(|it| **it != PlainPorts::Used),
        );
        put_json(&mut bag, "program", program.as_ref());
        put_json(&mut bag, "refresh-resumed", resumed.as_ref());
        put_json(&mut bag, "gateway-port", gateway.as_ref());
        put_json(&mut bag, "durable-era", settled.as_ref());
        put_json(
            &mut bag,
            "place",
            Some(place).filter(|it| **it != Place::default()),
        );
        bag
    }
}

/// Returns the keys of `wanted` whose values differ from those in `committed`.
#[must_use]
pub fn changed_keys(committed: &Databag, wanted: &Databag) -> Databag {
    wanted
        .iter()
        .filter(|(key, value)| committed.get(*key).map_or("", String::as_str) != value.as_str())
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn databags_are_read_back_as_written() {
        let data = AppData {
            durable_switches: 3,
            deployment_id: Some("d1".to_owned()),
            bootstrap: Some(Bootstrap {
                unit: UnitName::new("valkey/3"),
                generation: 2,
                reason: BootstrapReason::Restore,
                done: true,
            }),
            lock: Some(Grant {
                holder: UnitName::new("valkey/1"),
                number: 7,
            }),
            users_secret: None,
            system_users: Some("secret:2".to_owned()),
            newest_copy: Some(DataCopy {
                unit: UnitName::new("valkey/2"),
                storage: Some("data/2".to_owned()),
                position: Position {
                    history: "h".to_owned(),
                    offset: 9,
                    epoch: 3,
                    primary: true,
                    clean: true,
                    outdated: None,
                    recorded_at: 5,
                },
            }),
            options: Some("{}".to_owned()),
            client_users: BTreeMap::from([(
                "relation-7".to_owned(),
                ClientUser {
                    channels: "a:b:*".to_owned(),
                    application: "web".to_owned(),
                    relation: "valkey-client:7".to_owned(),
                    resource: "app:*".to_owned(),
                    passwords: vec!["00".repeat(32)],
                    secret: "secret:1".to_owned(),
                    tls_secret: "secret:2".to_owned(),
                    encrypted: Some(EncryptedPassword {
                        key_secret: "secret:3".to_owned(),
                        password: "gAAAA".to_owned(),
                    }),
                },
            )]),
            declared_users: BTreeMap::from([(
                "shop".to_owned(),
                DeclaredUser {
                    channels: "a:b:*".to_owned(),
                    role: "read-write".to_owned(),
                    keys: "shop:* cart:*".to_owned(),
                    passwords: vec!["00".repeat(32)],
                },
            )]),
            publisher: Some(UnitName::new("valkey/0")),
            tls: Some(Tls {
                only: true,
                authority: "-----BEGIN CERTIFICATE-----\n".to_owned(),
                secret: "secret:3".to_owned(),
                others: String::new(),
                announced: Some("-----BEGIN CERTIFICATE-----\n".to_owned()),
                members: true,
            }),
        };
        assert_eq!(AppData::from_databag(&data.to_databag()), (data, vec![]));
        let unit = UnitData {
            address: Some("127.0.0.9".to_owned()),
            state: UnitState::Member,
            lock: LockRequest {
                number: 4,
                wants: Some(LockPurpose::Restart),
                asked_at: 5,
            },
            tls: true,
            issued_by: Some("-----BEGIN CERTIFICATE-----\n".to_owned()),
            trusts: Some("ab".to_owned()),
            uses_tls: true,
            plain_ports: PlainPorts::Closed,
            program: Some(Program {
                id: "ab".to_owned(),
                number: 2,
            }),
            resumed: Some(Resumed {
                number: 3,
                forced: true,
            }),
            place: Place {
                node: None,
                zone: Some("a".to_owned()),
            },
            ..UnitData::default()
        };
        assert_eq!(UnitData::from_databag(&unit.to_databag()), (unit, vec![]));
    }

    #[test]
    fn only_changed_keys_are_written_and_unknown_ones_stay() {
        let committed = Databag::from([
            ("turn".to_owned(), String::new()),
            ("future".to_owned(), "x".to_owned()),
        ]);
        let wanted = AppData {
            deployment_id: Some("d".to_owned()),
            ..AppData::default()
        }
        .to_databag();
        assert_eq!(
            changed_keys(&committed, &wanted),
            Databag::from([("deployment-id".to_owned(), "d".to_owned())])
        );
    }

    #[test]
    fn a_unit_with_an_unreadable_state_counts_as_member() {
        for (state, position, expected, problems) in [
            (None, None, UnitState::New, 0),
            (Some(r#""member""#), None, UnitState::Member, 0),
            (Some(r#""left""#), None, UnitState::Left, 0),
            (Some("{broken"), None, UnitState::Member, 1),
            (Some(r#""of-a-newer-version""#), None, UnitState::Member, 1),
            (None, Some("{broken"), UnitState::Member, 2),
        ] {
            let bag: Databag = [("state", state), ("position", position)]
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())))
                .collect();
            let (data, malformed) = UnitData::from_databag(&bag);
            assert_eq!(
                (data.state, malformed.len()),
                (expected, problems),
                "{bag:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn any_databag_can_be_read(bag: BTreeMap<String, String>, lock: String, bootstrap: String) {
            let mut bag = bag;
            bag.insert("turn".to_owned(), lock);
            bag.insert("founding".to_owned(), bootstrap);
            let _ = AppData::from_databag(&bag);
            let _ = UnitData::from_databag(&bag);
        }
    }
}
