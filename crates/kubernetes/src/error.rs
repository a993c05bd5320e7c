//! Errors of requests to the Kubernetes API.

use std::{io, path::PathBuf};

use crate::limits::{API_CALL_TIMEOUT, API_CONNECT_TIMEOUT, API_KEEP_LIMIT};

/// Why a request to the Kubernetes API failed.
///
/// The texts never include the token.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// A file of the pod's service account cannot be read.
    #[error("cannot read {} of the pod's service account", path.display())]
    Account {
        /// Path of the file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The pod's service account is invalid.
    #[error("cannot use the pod's service account: {0}")]
    Unusable(String),
    /// The connection could not be established.
    #[error("cannot reach the Kubernetes API at {host}:{port}")]
    Connect {
        /// Host of the API server.
        host: String,
        /// Port of the API server.
        port: u16,
        /// The I/O or TLS error.
        source: io::Error,
    },
    /// The connection could not be established in time.
    #[error("cannot reach the Kubernetes API at {host}:{port} within {} s", API_CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout {
        /// Host of the API server.
        host: String,
        /// Port of the API server.
        port: u16,
    },
    /// The connection was closed.
    #[error("cannot {what}: the Kubernetes API closed the connection")]
    Broken {
        /// The attempted request.
        what: String,
        /// The HTTP error.
        source: reqwest::Error,
    },
    /// There was no answer in time.
    #[error("cannot {what}: the Kubernetes API did not answer within {} s", API_CALL_TIMEOUT.as_secs())]
    Timeout {
        /// The attempted request.
        what: String,
    },
    /// The API server refused the request.
    #[error("cannot {what}: the Kubernetes API answers {code}: {reason}")]
    Refused {
        /// The attempted request.
        what: String,
        /// HTTP status code.
        code: u16,
        /// Reason given by the API server.
        reason: String,
    },
    /// The answer has an unexpected format.
    #[error("cannot {what}: the answer of the Kubernetes API has an unexpected format")]
    Shape {
        /// The attempted request.
        what: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The answer is too large.
    #[error("cannot {what}: the answer of the Kubernetes API is too large")]
    Unread {
        /// The attempted request.
        what: String,
    },
    /// The name of an object is invalid.
    #[error("cannot ask the Kubernetes API for `{0}`: this is not a valid object name")]
    Name(String),
    /// The update did not finish in time.
    #[error("cannot update labels and Services within {} s", API_KEEP_LIMIT.as_secs())]
    Late,
}

impl ApiError {
    fn code(&self) -> Option<u16> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns whether the pod's service account lacks the permission.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// Returns whether the object does not exist.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.code() == Some(404)
    }

    /// Returns whether somebody else changed, created or deleted the object in the meantime.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        matches!(self.code(), Some(404 | 409))
    }
}
