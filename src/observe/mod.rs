//! Observes Juju, the servers, the Sentinels and this machine. Whatever does not answer stays unknown.

mod cluster;
mod credentials;
mod damaged_databags;
mod databags;
mod declared_users;
mod machine;
mod relations;

pub use self::{
    cluster::{lease_owner, observe, unit_of_lease},
    databags::{begin, refresh_departing},
    machine::{package_changes, warning},
};
pub(crate) use self::{
    cluster::{observe_without, within_limit},
    credentials::{SecretProblem, read_named, rely_on_own_files, system_users, with_system_users},
    machine::{is_copied_sentinel, is_of_this_machine, kind, run_dir},
    relations::related_endpoints_file,
};
pub(crate) use databags::unit_address;
