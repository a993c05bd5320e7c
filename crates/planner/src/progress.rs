//! How far a copy or a start has come.

use serde::{Deserialize, Serialize};

/// Progress in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Bytes done.
    pub done: u64,
    /// Bytes in total, if known.
    pub total: Option<u64>,
}
