//! How records and statements are stored: as JSON with the number of their format.
//!
//! A document without a number has format 0, which is format 1 without its optional fields. A new field has to be
//! optional, so that units of two versions elect together. Raise [`VERSION`] only for a change that an older elector must
//! not ignore: it then refuses the document.

use std::fmt;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The format that this version writes, and the newest that it reads.
pub const VERSION: u32 = 1;

#[derive(Serialize)]
struct Stored<'a, T> {
    version: u32,
    #[serde(flatten)]
    document: &'a T,
}

#[derive(Deserialize)]
struct Head {
    #[serde(default)]
    version: u32,
}

/// Why a document cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unreadable {
    /// It has this newer format.
    Newer(u32),
    /// It is damaged.
    Damaged(String),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newer(version) => write!(f, "a newer charm has written it, in format {version}"),
            Self::Damaged(why) => write!(f, "it is damaged: {why}"),
        }
    }
}

impl std::error::Error for Unreadable {}

/// Returns a document as it is stored.
pub fn encode<T: Serialize>(document: &T) -> Vec<u8> {
    let version = VERSION;
    // The documents are structs of numbers and texts, which always have a JSON form.
    serde_json::to_vec(&Stored { version, document }).unwrap_or_default()
}

/// Reads a stored document.
///
/// # Errors
///
/// When it is damaged, or has a newer format.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    let damaged = |error: serde_json::Error| Unreadable::Damaged(error.to_string());
    let Head { version } = serde_json::from_slice(bytes).map_err(damaged)?;
    if version > VERSION {
        return Err(Unreadable::Newer(version));
    }
    serde_json::from_slice(bytes).map_err(damaged)
}
