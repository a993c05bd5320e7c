//! Clients that write all the time. The models record the acknowledged writes.

use std::rc::Rc;

use testkit::models::{Failure, Millis, Reply, ServerCommand};

use crate::{
    losses,
    oracles::{self, INTERVAL},
    world::{Ctx, World},
};

/// How a client finds the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Asks Sentinels, also at intervals.
    Follows,
    /// Asks every server for its role.
    Polls,
    /// Stays with its server until the server refuses it. It runs on the same machine, so that no network cut separates
    /// them.
    Stays,
}

/// Address of the machine for the clients that do not run on a unit.
pub const CLIENT_HOST: &str = "10.1.0.1";

/// A client.
struct Client {
    kind: Kind,
    /// Address of its server.
    at: Option<Rc<str>>,
    writes: u64,
    /// Time until which it waits for an answer.
    waits_until: Millis,
}

/// Writes, and checks which servers are primary, until the run ends: each ten times per second.
pub async fn run(ctx: Ctx) {
    let mut clients = [Kind::Follows, Kind::Polls, Kind::Stays].map(|kind| Client {
        kind,
        at: None,
        writes: 0,
        waits_until: 0,
    });
    loop {
        ctx.sleep(INTERVAL).await;
        ctx.with(|world| {
            for (number, client) in (0..).zip(&mut clients) {
                if client.waits_until <= world.now {
                    client.waits_until = world.now + client.write(world, number);
                }
            }
            oracles::watch(world);
        });
    }
}

impl Client {
    /// Writes once. Returns how long the client waits afterwards.
    fn write(&mut self, world: &mut World, client: u32) -> Millis {
        self.writes += 1;
        if self.at.is_none() || (self.kind != Kind::Stays && self.writes.is_multiple_of(10)) {
            self.at = find(world, self.kind).or_else(|| self.at.take());
        }
        // The client leaves a machine that no longer exists.
        self.at = self.at.take().filter(|host| world.exists(host));
        let Some(host) = self.at.clone() else {
            return 200;
        };
        let from = if self.kind == Kind::Stays {
            &*host
        } else {
            CLIENT_HOST
        };
        let written = world
            .cluster
            .server_command(from, &host, &ServerCommand::Write { client });
        match written {
            Ok(Reply::Written(write)) => {
                losses::acknowledged(world, &host, write);
                world.oracles.written_at = world.now;
                0
            }
            Ok(_) | Err(Failure::Paused | Failure::NoReplicas | Failure::Misconf) => 0,
            Err(Failure::Unreachable) => {
                self.at = None;
                1_000
            }
            Err(Failure::Silent) => {
                if self.kind != Kind::Stays {
                    self.at = None;
                }
                1_000
            }
            Err(_) => {
                self.at = None;
                0
            }
        }
    }
}

fn find(world: &mut World, kind: Kind) -> Option<Rc<str>> {
    let count = world.machines.len();
    if count == 0 {
        return None;
    }
    let first = world.rng.usize(0..count);
    let hosts = world.machines.values().map(|machine| machine.host.as_str());
    let mut turned = hosts.clone().skip(first).chain(hosts.take(first));
    let cluster = &world.cluster;
    match kind {
        Kind::Follows => turned.find_map(|host| cluster.named_by(CLIENT_HOST, host)),
        Kind::Polls => turned.find(|host| cluster.serves(CLIENT_HOST, host)),
        Kind::Stays => turned.find(|host| cluster.serves(host, host)),
    }
    .map(Rc::from)
}
