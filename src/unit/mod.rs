//! What every part of the charm uses: the context of a run, connections, limits and logging.

pub mod backoff;
pub mod connections;
pub mod context;
pub mod juju_state;
pub mod limits;
pub mod logging;
pub mod note;
pub mod schedule;
pub(crate) mod secrets;
pub mod watch_file;
