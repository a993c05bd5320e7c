//! Clients on both sides of a fault.

use std::{net::IpAddr, time::Duration};

use crate::net::Namespace;
use testkit::{
    model::Model,
    writers::{Kind, Writers},
};

/// Pause after each write; limits the load on two cores.
const PAUSE: Duration = Duration::from_millis(4);

/// The writer on the clients' side that follows Sentinel, and has its writes confirmed by the replicas.
pub const FOLLOWS: usize = 0;

/// The writer on the clients' side that polls all servers.
pub const POLLS: usize = 1;

/// Starts these two writers and one that insists on the first primary, in each of two namespaces.
pub fn start(model: &Model, primary: IpAddr, outside: &Namespace, inside: &Namespace) -> Writers {
    let mut writers = Writers::none(model);
    for namespace in [outside, inside] {
        for kind in [Kind::Confirms, Kind::Polls, Kind::Insists(primary)] {
            let namespace = namespace.clone();
            writers.add(kind, PAUSE, move || namespace.enter());
        }
    }
    writers.write_enough(model);
    writers
}
