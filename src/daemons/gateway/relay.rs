//! Passes the bytes of one connection on, in both directions. It parses nothing.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::unit::limits::{
    GATEWAY_BYTES_MAX, GATEWAY_CONNECTION_BYTES_MAX, GATEWAY_READ_BYTES, GATEWAY_SPARE_BYTES,
};

use super::hub::Hub;

/// Relays until the server has closed the connection and the client has everything, or until one of them fails.
pub(super) async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    hub: &Hub,
    id: u64,
    mut client: S,
    mut server: S,
) -> io::Result<()> {
    let (mut requests, mut replies) = (Pipe::new(hub, Some(id)), Pipe::new(hub, None));
    let mut is_sending = true;
    poll_fn(|task| {
        // A client that has said everything, or whose server takes no more, still gets its replies.
        if is_sending && requests.poll(task, &mut client, &mut server).is_ready() {
            is_sending = false;
            let _ = Pin::new(&mut server).poll_shutdown(task);
        }
        replies.poll(task, &mut server, &mut client)
    })
    .await
}

/// One direction of a connection.
struct Pipe<'a> {
    hub: &'a Hub,
    /// The id of the connection, if these are its requests.
    requests_of: Option<u64>,
    /// What could not be passed on yet, each part with the barrier that it waits for.
    kept: VecDeque<(u64, Vec<u8>)>,
    kept_bytes: usize,
    has_ended: bool,
}

impl<'a> Pipe<'a> {
    const fn new(hub: &'a Hub, requests_of: Option<u64>) -> Self {
        Self {
            hub,
            requests_of,
            kept: VecDeque::new(),
            kept_bytes: 0,
            has_ended: false,
        }
    }

    /// Is ready when `from` has ended and `to` has everything.
    fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        task: &mut Context<'_>,
        from: &mut S,
        to: &mut S,
    ) -> Poll<io::Result<()>> {
        let hub = self.hub;
        loop {
            // A receiver that takes nothing slows the sender down.
            ready!(self.flush(task, to))?;
            if self.has_ended && self.kept.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if let Some(id) = self.requests_of.filter(|_| hub.is_draining()) {
                hub.wake_after_drain(id, task.waker());
                return Poll::Pending;
            }
            // What is kept now waits for a barrier, which wakes this task.
            let room = self.room();
            if self.has_ended || room == 0 {
                return Poll::Pending;
            }
            let mut buffer = hub.buffer.borrow_mut();
            let mut read = ReadBuf::new(&mut buffer[..room]);
            // What came before an error is still due to the receiver.
            let failed = ready!(Pin::new(&mut *from).poll_read(task, &mut read)).is_err();
            let bytes = read.filled();
            if failed || bytes.is_empty() {
                self.has_ended = true;
                continue;
            }
            hub.count(|it| match self.requests_of {
                Some(_) => it.received_bytes += bytes.len() as u64,
                None => it.replied_bytes += bytes.len() as u64,
            });
            if self.requests_of.is_none() && (hub.holds.get() || !self.kept.is_empty()) {
                self.keep(hub.want_barrier(), bytes, task);
                continue;
            }
            let sent = match Pin::new(&mut *to).poll_write(task, bytes) {
                Poll::Ready(sent) => sent?,
                Poll::Pending => 0,
            };
            if sent < bytes.len() {
                self.keep(0, &bytes[sent..], task);
            }
        }
    }

    /// Returns how much it may read.
    fn room(&self) -> usize {
        if self.hub.counters.borrow().buffered_bytes < GATEWAY_BYTES_MAX as u64 {
            GATEWAY_READ_BYTES.min(GATEWAY_CONNECTION_BYTES_MAX.saturating_sub(self.kept_bytes))
        } else {
            GATEWAY_SPARE_BYTES.saturating_sub(self.kept_bytes)
        }
    }

    fn keep(&mut self, barrier: u64, bytes: &[u8], task: &Context<'_>) {
        self.kept_bytes += bytes.len();
        self.hub.count(|it| it.buffered_bytes += bytes.len() as u64);
        match self.kept.back_mut() {
            Some((last, part)) if *last == barrier => part.extend_from_slice(bytes),
            _ => {
                self.kept.push_back((barrier, bytes.to_vec()));
                if !self.hub.has_passed(barrier) {
                    self.hub.wake_after(barrier, task.waker());
                }
            }
        }
    }

    /// Sends everything whose barrier has passed.
    fn flush<S: AsyncWrite + Unpin>(
        &mut self,
        task: &mut Context<'_>,
        to: &mut S,
    ) -> Poll<io::Result<()>> {
        while let Some((_, part)) = self.kept.front_mut().filter(|it| self.hub.has_passed(it.0)) {
            let sent = ready!(Pin::new(&mut *to).poll_write(task, part))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.kept_bytes -= sent;
            self.hub.count(|it| it.buffered_bytes -= sent as u64);
            part.drain(..sent);
            if part.is_empty() {
                self.kept.pop_front();
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Pipe<'_> {
    fn drop(&mut self) {
        self.hub
            .count(|it| it.buffered_bytes -= self.kept_bytes as u64);
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
        time::timeout,
    };

    use super::*;

    /// Runs a relay beside `test`, which gets the client's end and the server's.
    async fn with_relay(hub: &Hub, test: impl AsyncFnOnce(DuplexStream, DuplexStream)) {
        let ((client, inner), (outer, server)) = (duplex(4096), duplex(4096));
        let relay = async {
            let _ = run(hub, 1, inner, outer).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = relay => {}
            () = test(client, server) => {}
        }
    }

    /// Returns what arrives until nothing more can.
    async fn arrived(stream: &mut DuplexStream) -> Vec<u8> {
        let mut all = Vec::new();
        let _ = timeout(Duration::from_secs(1), stream.read_to_end(&mut all)).await;
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_waits_for_a_barrier_that_began_after_it() {
        let hub = Hub::new();
        with_relay(&hub, async |mut client, mut server| {
            server.write_all(b"first").await.unwrap();
            assert_eq!(arrived(&mut client).await, b"");
            let running = hub.begin_barrier().unwrap();
            server.write_all(b"second").await.unwrap();
            drop(server);
            assert_eq!(arrived(&mut client).await, b"");
            hub.pass(running);
            assert_eq!(arrived(&mut client).await, b"first");
            hub.pass(hub.begin_barrier().unwrap());
            assert_eq!(arrived(&mut client).await, b"second");
            assert_eq!(hub.begin_barrier(), None);
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn held_replies_keep_their_order_when_holding_ends() {
        let hub = Hub::new();
        with_relay(&hub, async |mut client, mut server| {
            server.write_all(b"1").await.unwrap();
            assert_eq!(arrived(&mut client).await, b"");
            hub.holds.set(false);
            server.write_all(b"2").await.unwrap();
            assert_eq!(arrived(&mut client).await, b"");
            hub.pass(hub.begin_barrier().unwrap());
            assert_eq!(arrived(&mut client).await, b"12");
            server.write_all(b"3").await.unwrap();
            assert_eq!(arrived(&mut client).await, b"3");
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_server_is_slowed_down_at_the_limits_and_nothing_is_lost() {
        for (of_others, limit) in [
            (0, GATEWAY_CONNECTION_BYTES_MAX),
            (GATEWAY_BYTES_MAX, GATEWAY_SPARE_BYTES),
        ] {
            let hub = Hub::new();
            hub.count(|it| it.buffered_bytes = of_others as u64);
            let sent: Vec<u8> = (0..=250).cycle().take(limit * 3 + 10_000).collect();
            with_relay(&hub, async |mut client, mut server| {
                let mut sending = pin!(server.write_all(&sent));
                assert!(timeout(Duration::from_secs(1), &mut sending).await.is_err());
                assert_eq!(
                    hub.counters.borrow().buffered_bytes,
                    (of_others + limit) as u64
                );
                let receive = async {
                    let mut all = Vec::new();
                    while all.len() < sent.len() {
                        hub.pass(hub.begin_barrier().unwrap());
                        all.extend(arrived(&mut client).await);
                    }
                    all
                };
                assert!(tokio::join!(sending, receive).1 == sent);
            })
            .await;
            assert_eq!(hub.counters.borrow().buffered_bytes, of_others as u64);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_during_a_switchover_and_replies_do_not() {
        let hub = Hub::new();
        hub.holds.set(false);
        hub.drain(true);
        with_relay(&hub, async |mut client, mut server| {
            client.write_all(b"request").await.unwrap();
            server.write_all(b"reply").await.unwrap();
            assert_eq!(arrived(&mut server).await, b"");
            assert_eq!(arrived(&mut client).await, b"reply");
            hub.drain(false);
            assert_eq!(arrived(&mut server).await, b"request");
        })
        .await;
    }
}
