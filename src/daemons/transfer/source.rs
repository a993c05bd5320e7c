//! Where the data of an import comes from.

use std::{fmt, path::PathBuf};

use valkey::import::Source as Server;

/// The source of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// A server whose keys are read one by one.
    Server(Server),
    /// A server that sends its data and then its writes, as to a replica. This makes a live import.
    Stream(Server),
    /// A file or folder on this unit.
    File(PathBuf),
    /// The same in the bucket of the store.
    Object(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(server) | Self::Stream(server) => server.fmt(f),
            Self::File(path) => path.display().fmt(f),
            Self::Object(name) => name.fmt(f),
        }
    }
}
