//! Finds out within a second that the other units no longer hear the local primary; see [`planner::detection`].

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until},
};
use tracing::{debug, info, warn};

use crate::{
    daemons::wake::Waker,
    observe::sentinels,
    settings,
    unit::{
        connections::server_client,
        limits::{HEARTBEAT_WAIT, WATCH_PERIOD},
    },
};
use planner::{
    detection::{self, Contact, Detection},
    limits::{CONTACT_CHECK, HEARTBEAT_PERIOD, SERVER_DETECTION_MIN},
};
use valkey::{Credentials, ServerClient, ServerInfo, ValkeyError};
use workload::{Backend as _, Workload, machine::running_time};

/// The heartbeat of the local server, while that is a primary with a write fence.
pub(super) struct Heartbeat {
    /// The shortest detection time, from the option.
    pub(super) minimum: Duration,
    /// Notified again and again while contact is lost.
    pub(super) lost: Notify,
    /// Number of other units that have to hear this one; 0 while there is no heartbeat.
    needed: watch::Sender<u64>,
    contact: RefCell<Contact>,
    /// The silence that the local server's forks ask for.
    of_server: Cell<Duration>,
    /// The last heartbeat that this unit has sent or received.
    latest: watch::Sender<Option<Detection>>,
}

impl Heartbeat {
    pub(super) fn new(minimum: Duration) -> Self {
        Self {
            minimum,
            lost: Notify::new(),
            needed: watch::Sender::new(0),
            contact: RefCell::new(Contact::new(running_time(), minimum)),
            of_server: Cell::new(SERVER_DETECTION_MIN),
            latest: watch::Sender::new(None),
        }
    }

    /// Sets how many other units have to hear this one. 0 stops the heartbeat.
    pub(super) fn require(&self, needed: u64) {
        if *self.needed.borrow() == 0 {
            self.contact.borrow_mut().restart(running_time());
        }
        self.needed
            .send_if_modified(|known| std::mem::replace(known, needed) != needed);
    }

    /// Notices pauses of the whole machine, for as long as this future is polled.
    pub(super) async fn notice_pauses(&self) {
        loop {
            let before = running_time();
            sleep(HEARTBEAT_WAIT).await;
            let now = running_time();
            // The pause began at some time during the sleep.
            let pause = now
                .saturating_sub(before)
                .saturating_sub(HEARTBEAT_WAIT / 2);
            self.contact.borrow_mut().remember_pause(now, pause);
        }
    }

    /// Follows the size and the forks of the local server.
    pub(super) fn adapt(&self, info: &ServerInfo) {
        let fork = Duration::from_micros(info.latest_fork_us);
        self.of_server
            .set(detection::of_server(fork, info.used_memory_bytes));
    }

    /// Records a heartbeat that was sent or received.
    pub(super) fn observe(&self, detection: Detection) {
        self.latest
            .send_if_modified(|known| known.replace(detection) != Some(detection));
    }

    /// Returns whether contact was lost at any time since the last call.
    pub(super) fn take_lapse(&self) -> bool {
        *self.needed.borrow() > 0 && self.contact.borrow_mut().take_lapse(running_time())
    }

    /// Sends heartbeats and checks the contact whenever that is required, for as long as this future is polled.
    pub(super) async fn exchange(
        &self,
        workload: &Workload,
        address: &str,
        credentials: &Credentials,
    ) {
        let mut required = self.needed.subscribe();
        loop {
            let needed = *required.borrow_and_update();
            tokio::select! {
                biased;
                _ = required.changed() => {}
                () = self.send_forever(address, credentials, needed), if needed > 0 => {}
                () = self.check_forever(workload, address, credentials, needed), if needed > 0 => {}
            }
        }
    }

    /// Sends heartbeats on a connection of their own, because `WAIT` blocks it.
    async fn send_forever(&self, address: &str, credentials: &Credentials, needed: u64) {
        loop {
            if let Ok(client) = server_client(address, credentials).await {
                loop {
                    let next = Instant::now() + HEARTBEAT_PERIOD;
                    match self.send(&client, needed).await {
                        Ok(()) | Err(ValkeyError::Timeout { .. }) => sleep_until(next).await,
                        Err(error) => {
                            debug!(error = %error, "Cannot send a heartbeat");
                            break;
                        }
                    }
                }
            }
            sleep(HEARTBEAT_PERIOD).await;
        }
    }

    async fn send(&self, client: &ServerClient, needed: u64) -> Result<(), ValkeyError> {
        let asked = running_time();
        let detection = Detection {
            machine: self.contact.borrow().detection(asked),
            server: self.of_server.get(),
        };
        self.observe(detection);
        client.send_heartbeat(&detection.to_string()).await?;
        // Heartbeats that reach nobody count among the lost bytes of a stale primary, so it sends fewer.
        let limit = if self.is_lost() {
            WATCH_PERIOD * 2
        } else {
            HEARTBEAT_WAIT
        };
        if client.wait_replicas(needed, limit).await? >= needed {
            self.contact.borrow_mut().prove(running_time(), asked);
        }
        Ok(())
    }

    fn is_lost(&self) -> bool {
        self.contact.borrow().is_lost(running_time())
    }

    /// Checks the contact, and asks the Sentinels while a proof is overdue.
    async fn check_forever(
        &self,
        workload: &Workload,
        address: &str,
        credentials: &Credentials,
        needed: u64,
    ) {
        loop {
            self.check_until_doubted_is(true).await;
            tokio::select! {
                biased;
                () = Box::pin(self.ask_sentinels(workload, address, credentials, needed)) => {}
                () = self.check_until_doubted_is(false) => {}
            }
        }
    }

    async fn check_until_doubted_is(&self, doubted: bool) {
        while self.contact.borrow().is_doubted(running_time()) != doubted {
            let pause = self.contact.borrow_mut().check(running_time());
            if self.is_lost() {
                self.lost.notify_one();
            }
            sleep(pause).await;
        }
    }

    /// Asks the other Sentinels once whether they hear this machine.
    async fn ask_sentinels(
        &self,
        workload: &Workload,
        address: &str,
        credentials: &Credentials,
        needed: u64,
    ) {
        let hosts = sentinels::known(workload).await.unwrap_or_default();
        let asked = running_time();
        let others = hosts.iter().filter(|host| *host != address);
        let mut answers: FuturesUnordered<_> = others
            .map(|host| sentinels::hears(host, address, credentials))
            .collect();
        let mut hearing = 0;
        while let Some(hears) = answers.next().await {
            hearing += u64::from(hears);
            if hearing >= needed {
                self.contact.borrow_mut().prove(running_time(), asked);
                return;
            }
        }
        sleep(if self.is_lost() {
            HEARTBEAT_PERIOD
        } else {
            CONTACT_CHECK
        })
        .await;
    }

    /// Keeps the latest detection times in a file, from which hooks configure Sentinel, for as long as this future is
    /// polled.
    pub(super) async fn record(&self, workload: &Workload, waker: &Waker) {
        let mut latest = self.latest.subscribe();
        loop {
            let current = *latest.borrow_and_update();
            let recorded = settings::recorded_detection(workload).await;
            if let Some(new) = current.filter(|_| current != recorded) {
                info!(machine = ?new.machine, server = ?new.server, "The primary asks for these detection times");
                let path = workload.layout().detection();
                if let Err(error) = workload
                    .write(&path, new.to_string().as_bytes(), 0o600)
                    .await
                {
                    warn!(error = %error, "Cannot record the detection times");
                } else if recorded.map_or(SERVER_DETECTION_MIN, |it| it.server) != new.server {
                    waker.wake("the primary needs another detection time");
                }
            }
            // The sender lives as long as the watcher.
            let _ = latest.changed().await;
        }
    }
}
