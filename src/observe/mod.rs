//! Observes Juju, the servers, the Sentinels and this machine. Whatever does not answer stays unknown.

mod cluster;
mod damaged_databags;
mod databags;
pub(crate) mod machine;
mod relations;
pub(crate) mod sentinels;

pub use self::{
    cluster::{lease_owner, observe, unit_of_lease},
    databags::{begin, refresh_departing},
    machine::{package_changes, warning},
};
pub(crate) use self::{
    cluster::{observe_without, within_limit},
    machine::{is_copied_sentinel, is_of_this_machine, kind, run_dir},
    relations::related_endpoints_file,
};
pub(crate) use databags::unit_address;
