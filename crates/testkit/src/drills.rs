//! Operations and checks that many tests share: waiting for a failover, running a switchover, connecting to a unit
//! that is cut off.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use rustix::net::{AddressFamily, SocketType, bind, connect, socket};

use super::{
    model::{Ended, Model, SERVER_PORT, Unit},
    oracles,
    wire::Wire,
};

/// Deadline for a failover. It is many times the detection time, but ends before that of tests without failures.
pub const FAILOVER: Duration = Duration::from_secs(25);

/// Number of acknowledged writes that a crash may lose, because the replicas had not received them yet.
pub const IN_FLIGHT: usize = 8;

/// Timeout of a client on a unit that is cut off.
const INSIDE: Duration = Duration::from_secs(2);

impl Model {
    /// Waits until a unit other than `lost` is the only primary, and returns it.
    pub fn promoted(&self, lost: &Unit) -> Unit {
        self.wait_until(
            "another unit was promoted",
            FAILOVER,
            || match &oracles::primaries(self)[..] {
                [one] if one.name != lost.name => Ok(one.clone()),
                others => Err(format!(
                    "primaries: {:?}",
                    others.iter().map(|unit| &unit.name).collect::<Vec<_>>()
                )),
            },
        )
    }

    /// Runs a switchover to `target`, or to a unit that the charm selects. Panics if the action fails.
    pub fn switch_over(&self, target: Option<&str>) -> Ended {
        let parameter = target.map(|target| format!("target={target}"));
        let parameters: Vec<&str> = parameter.iter().map(String::as_str).collect();
        let ended = self.run("valkey/leader", "switchover", &parameters);
        assert!(
            ended.completed(),
            "cannot switch over to {target:?}: {}{}",
            ended.all(),
            self.describe()
        );
        ended
    }

    /// Kills all units, and then starts them again.
    pub fn lose_power(&self) {
        let units = self.units();
        for event in ["kill", "reboot"] {
            for unit in &units {
                self.handle(&[event, &unit.name]);
            }
        }
    }

    /// Returns the id of a unit's storage.
    pub fn storage_of(&self, unit: &str) -> String {
        self.status()["storage"]["storage"]
            .as_object()
            .into_iter()
            .flatten()
            .find(|(_, storage)| storage["attachments"]["units"].get(unit).is_some())
            .map_or_else(
                || panic!("{unit} has no storage{}", self.describe()),
                |(id, _)| id.clone(),
            )
    }

    /// Connects to a unit's server from the unit's own address. This also works while the unit is cut off.
    pub fn connect_inside(&self, unit: &Unit) -> io::Result<Wire> {
        let inside = socket(AddressFamily::INET, SocketType::STREAM, None)?;
        bind(&inside, &SocketAddr::new(unit.address, 0))?;
        connect(&inside, &SocketAddr::new(unit.address, SERVER_PORT))?;
        let password = &self.passwords().server;
        Wire::over(
            TcpStream::from(inside),
            "charmed-operator",
            password,
            INSIDE,
        )
    }
}
