//! What the connections of a gateway share with its session.
//!
//! Barriers are numbered. Bytes from the primary get the number of the barrier that has not begun yet, and may go to their
//! client once that one has passed.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    task::Waker,
};

use tokio::{sync::Notify, task::AbortHandle, time::Instant};

use crate::{
    data::gateway_files::Counters,
    unit::limits::{GATEWAY_QUIET, GATEWAY_READ_BYTES},
};

/// The host of a primary. Each session has a value of its own, also with the same host.
pub(super) type Primary = Rc<str>;

/// What the connections of a gateway share with its session.
pub(super) struct Hub {
    /// Whether replies wait for a barrier.
    pub holds: Cell<bool>,
    pub counters: RefCell<Counters>,
    /// All connections read into this, so an idle one has no buffer.
    pub buffer: RefCell<Box<[u8]>>,
    /// Notified when a session begins or ends, a barrier passes, or a switchover ends.
    pub changed: Notify,
    /// Notified when somebody waits for a barrier or a primary.
    pub wanted: Notify,
    /// When the primary last showed that it is one.
    pub confirmed_at: Cell<Instant>,
    primary: RefCell<Option<Primary>>,
    next_barrier: Cell<u64>,
    is_wanted: Cell<bool>,
    passed: Cell<u64>,
    waiting: RefCell<Vec<(u64, Waker)>>,
    /// The connections that lead to the primary.
    admitted: RefCell<HashMap<u64, AbortHandle>>,
    /// While requests wait for a switchover: when that began, or the last barrier since.
    draining: Cell<Option<Instant>>,
    stopped: RefCell<HashMap<u64, Waker>>,
}

impl Hub {
    pub(super) fn new() -> Self {
        Self {
            holds: Cell::new(true),
            counters: RefCell::default(),
            buffer: RefCell::new(vec![0; GATEWAY_READ_BYTES].into()),
            changed: Notify::new(),
            wanted: Notify::new(),
            confirmed_at: Cell::new(Instant::now()),
            primary: RefCell::default(),
            next_barrier: Cell::new(1),
            is_wanted: Cell::new(false),
            passed: Cell::new(0),
            waiting: RefCell::default(),
            admitted: RefCell::default(),
            draining: Cell::new(None),
            stopped: RefCell::default(),
        }
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut Counters)) {
        change(&mut self.counters.borrow_mut());
    }

    pub(super) fn primary(&self) -> Option<Primary> {
        self.primary.borrow().clone()
    }

    /// Returns whether the session of `primary` still lasts.
    pub(super) fn is_current(&self, primary: &Primary) -> bool {
        self.primary
            .borrow()
            .as_ref()
            .is_some_and(|it| Rc::ptr_eq(it, primary))
    }

    pub(super) fn begin_session(&self, host: &str) {
        self.primary.replace(Some(host.into()));
        self.changed.notify_waiters();
    }

    /// Closes all connections to the primary, with what they hold. Returns their number.
    pub(super) fn end_session(&self) -> usize {
        self.primary.take();
        let admitted = self.admitted.take();
        for connection in admitted.values() {
            connection.abort();
        }
        self.count(|it| it.cut += admitted.len() as u64);
        self.waiting.take();
        self.drain(false);
        self.changed.notify_waiters();
        admitted.len()
    }

    /// Waits until a primary has shown that it still is one. So a client that comes back after a switchover never
    /// reaches the old one.
    pub(super) async fn confirmed_primary(&self) -> Primary {
        loop {
            let Some(primary) = self.primary().filter(|_| !self.is_draining()) else {
                self.changed.notified().await;
                continue;
            };
            if self.await_barrier(&primary).await && !self.is_draining() {
                return primary;
            }
        }
    }

    /// Waits for a barrier that begins after this call. Returns false if the session of `primary` ends instead.
    pub(super) async fn await_barrier(&self, primary: &Primary) -> bool {
        let barrier = self.want_barrier();
        while self.is_current(primary) && !self.has_passed(barrier) {
            self.changed.notified().await;
        }
        self.is_current(primary)
    }

    pub(super) fn admit(&self, id: u64, connection: AbortHandle) {
        self.admitted.borrow_mut().insert(id, connection);
    }

    pub(super) fn dismiss(&self, id: u64) {
        self.admitted.borrow_mut().remove(&id);
        self.stopped.borrow_mut().remove(&id);
    }

    /// Asks for a barrier that begins after this call, and returns its number.
    pub(super) fn want_barrier(&self) -> u64 {
        if !self.is_wanted.replace(true) {
            self.wanted.notify_one();
        }
        self.next_barrier.get()
    }

    /// Begins the next barrier and returns its number, if anybody waits for it.
    pub(super) fn begin_barrier(&self) -> Option<u64> {
        let number = self.next_barrier.get();
        self.is_wanted
            .take()
            .then(|| self.next_barrier.replace(number + 1))
    }

    pub(super) fn has_passed(&self, barrier: u64) -> bool {
        barrier <= self.passed.get()
    }

    pub(super) fn wake_after(&self, barrier: u64, waker: &Waker) {
        self.waiting.borrow_mut().push((barrier, waker.clone()));
    }

    pub(super) fn pass(&self, barrier: u64) {
        self.passed.set(barrier);
        let mut waiting = self.waiting.borrow_mut();
        for (_, waker) in waiting.extract_if(.., |it| it.0 <= barrier) {
            waker.wake();
        }
        self.draining
            .set(self.draining.get().map(|_| Instant::now()));
        self.changed.notify_waiters();
    }

    /// Stops passing requests on, or goes on with that.
    pub(super) fn drain(&self, drains: bool) {
        if drains == self.is_draining() {
            return;
        }
        self.draining.set(drains.then(Instant::now));
        self.stopped.take().into_values().for_each(Waker::wake);
        self.changed.notify_waiters();
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining.get().is_some()
    }

    pub(super) fn wake_after_drain(&self, id: u64, waker: &Waker) {
        self.stopped.borrow_mut().insert(id, waker.clone());
    }

    /// Returns whether the replies to all requests seem to have gone out. Only a parser could know.
    pub(super) fn is_drained(&self) -> bool {
        let is_quiet = self
            .draining
            .get()
            .is_some_and(|it| it.elapsed() >= GATEWAY_QUIET);
        is_quiet && self.waiting.borrow().is_empty() || self.admitted.borrow().is_empty()
    }
}
