//! The clocks of an elector: has the primary been silent for the detection time?
//!
//! The times are those without durable writes: a short one if the primary's whole machine is silent, a longer one if its
//! Sentinel still answers.

use std::{cell::Cell, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    settings,
    unit::{
        connections::sentinel_client,
        limits::{GATEWAY_ANSWER_LASTS, GATEWAY_ASK_LIMIT, GATEWAY_PERIOD, WATCH_PERIOD},
    },
};
use planner::{
    detection::{Detection, is_only_ping},
    durable::{Follows, Server, Voter},
};

use super::{Gateway, survey::Survey, within};

/// When the primary was last heard.
pub(super) struct Silence {
    /// The unit that the local server follows, and the offset that it had last.
    followed: Cell<Option<(Voter, u64)>>,
    server_heard: Cell<Instant>,
    machine_heard: Cell<Instant>,
    looked: Cell<Instant>,
    /// What the primary has asked for in its heartbeats.
    asked: Cell<Option<Detection>>,
}

impl Silence {
    pub(super) fn new() -> Self {
        let now = || Cell::new(Instant::now());
        Self {
            followed: Cell::new(None),
            server_heard: now(),
            machine_heard: now(),
            looked: now(),
            asked: Cell::new(None),
        }
    }

    /// Returns the detection times in force.
    pub(super) fn detection(&self, gateway: &Gateway) -> Detection {
        let (file, asked) = (gateway.file(), self.asked.get());
        let server = file
            .server_detection
            .max(asked.map_or(Duration::ZERO, |it| it.server));
        let machine = file
            .machine_detection
            .max(asked.map_or(Duration::ZERO, |it| it.machine));
        Detection {
            machine: machine.min(server),
            server,
        }
    }

    /// Takes up a look at the local server. Returns whether its primary is lost.
    pub(super) fn is_lost(
        &self,
        gateway: &Gateway,
        survey: &Survey,
        server: &Server,
        link_up: bool,
    ) -> bool {
        let now = Instant::now();
        // A pause of this machine says nothing about the primary.
        let has_paused = now - self.looked.replace(now) > GATEWAY_ANSWER_LASTS;
        let followed = match server.follows {
            Follows::Unit(unit) => Some((unit, server.offset)),
            Follows::Nobody | Follows::Itself | Follows::Other => None,
        };
        let before = self.followed.replace(followed);
        let has_only_pinged = (before.zip(followed))
            .is_some_and(|(before, now)| before.0 == now.0 && is_only_ping(before.1, now.1));
        if has_paused || followed.is_none() || before != followed && !has_only_pinged {
            self.server_heard.set(now);
        } else if has_only_pinged {
            self.machine_heard.set(now);
        }
        let (answered, refuses) = followed.map_or((None, false), |(unit, _)| survey.contact(unit));
        let heard = answered.map_or(self.server_heard.get(), |it| {
            it.max(self.server_heard.get())
        });
        self.server_heard.set(heard);
        let detection = self.detection(gateway);
        refuses && !link_up
            || now - heard >= detection.server
            || now - heard.max(self.machine_heard.get()) >= detection.machine
    }

    /// Asks the Sentinel next to a silent primary, for as long as this future is polled.
    pub(super) async fn ask_machine(&self, gateway: &Gateway) {
        let mut read_at = None;
        loop {
            if read_at.is_none_or(|it: Instant| it.elapsed() >= WATCH_PERIOD) {
                self.asked
                    .set(settings::recorded_detection(&gateway.workload).await);
                read_at = Some(Instant::now());
            }
            let file = gateway.file();
            let silent = self
                .followed
                .get()
                .filter(|_| self.server_heard.get().elapsed() >= GATEWAY_ASK_LIMIT);
            if let Some(host) = silent.and_then(|(unit, _)| file.hosts.get(&unit))
                && within(
                    GATEWAY_ANSWER_LASTS,
                    sentinel_client(host, &gateway.credentials()),
                )
                .await
                .is_some()
            {
                self.machine_heard.set(Instant::now());
            }
            sleep(GATEWAY_PERIOD).await;
        }
    }
}
