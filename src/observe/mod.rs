//! Observes Juju, the servers, the Sentinels and this machine. Whatever does not answer stays unknown.
//!
//! Nothing here writes a file, a databag or a status.

mod cluster;
mod damaged_databags;
mod databags;
mod machine;
mod relations;
pub(crate) mod sentinels;

pub(crate) use self::cluster::trust_units;
pub(crate) use self::{
    cluster::observe_without,
    databags::{read_juju, read_rest, unit_address},
    machine::{is_copied_sentinel, is_of_this_machine, kind, run_dir},
    relations::related_endpoints_file,
};
pub use self::{
    cluster::{lease_owner, observe, unit_of_lease},
    databags::refresh_departing,
    machine::{package_changes, warning},
};

// Earlier releases had this here.
#[doc(hidden)]
pub use crate::former_paths::begin;
