//! What the model saves about a secret.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Who owns a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Owner {
    /// The person who works with the model.
    Person,
    /// An application; its leader manages it.
    Application(String),
    /// A unit.
    Unit(String),
    /// Somebody in another model, which has the content.
    OtherModel,
}

/// A secret without its content, which is in a separate private file for each revision.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Secret {
    /// Id, or `<model>/<id>` if it is in another model.
    pub id: String,
    /// Owner.
    pub owner: Owner,
    /// Owner's label, or the name of the user's secret.
    pub label: String,
    /// Description.
    pub description: String,
    /// Rotation policy.
    pub rotate: String,
    /// When the next rotation is due.
    pub next_rotate: Option<Timestamp>,
    /// When the latest revision expires.
    pub expire: Option<Timestamp>,
    /// Revision to what is known of it.
    pub revisions: BTreeMap<u64, Revision>,
    /// Number of the latest revision.
    pub latest: u64,
    /// Readers (applications or units), with the relation that limits their access.
    pub grants: BTreeMap<String, Option<u64>>,
    /// Units, with the revision that they track.
    pub consumers: BTreeMap<String, Consumer>,
    /// When it was made.
    pub created: Timestamp,
    /// When it was changed last.
    pub updated: Timestamp,
}

/// A revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Hash of its content.
    pub checksum: String,
}

/// The revision that a reader tracks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    /// Reader's own label.
    pub label: String,
    /// Revision that it gets.
    pub revision: u64,
}
