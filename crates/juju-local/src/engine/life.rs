//! The life of units, applications, relations and storage.

use serde::{Deserialize, Serialize};

/// The life of an object: Alive, Dying, Dead. It never goes back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Life {
    /// Exists.
    #[default]
    Alive,
    /// Is being removed.
    Dying,
    /// Its agent has finished the removal.
    Dead,
}

impl Life {
    /// Returns the word for status documents: empty when alive.
    #[must_use]
    pub fn word(self) -> String {
        match self {
            Self::Alive => String::new(),
            Self::Dying => "dying".to_owned(),
            Self::Dead => "dead".to_owned(),
        }
    }
}
