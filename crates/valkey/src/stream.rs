//! A TCP stream that limits how much a server or Sentinel may send.
//!
//! The client library buffers a whole reply before it parses it, and the databag of a peer can contain any address.
//! Without a limit, a process at that address could send an endless reply.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::ANSWER_BYTES_MAX;

/// Number of bytes that the other side may still send. A connection and its users share it.
#[derive(Debug, Clone)]
pub(super) struct Allowance(Arc<AtomicUsize>);

impl Allowance {
    /// Allows [`ANSWER_BYTES_MAX`] bytes for the next reply.
    pub(super) fn renew(&self) {
        self.raise(ANSWER_BYTES_MAX);
    }

    /// Raises the allowance to at least `bytes`.
    pub(super) fn raise(&self, bytes: usize) {
        self.0.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Subtracts received bytes, and fails if the allowance is exceeded.
    fn subtract(&self, bytes: usize) -> io::Result<()> {
        let rest = |left: usize| left.checked_sub(bytes);
        match self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest)
        {
            Ok(_) => Ok(()),
            Err(_) => Err(io::Error::other("the reply exceeds the limit")),
        }
    }
}

/// A stream that fails when the other side sends more than its allowance.
pub(super) struct Bounded {
    stream: Box<dyn Stream>,
    allowance: Allowance,
}

/// A connection, encrypted or not.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Bounded {
    /// Limits what the other side of `stream` may send.
    pub(super) fn new(stream: impl Stream + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            allowance: Allowance(Arc::new(AtomicUsize::new(ANSWER_BYTES_MAX))),
        }
    }

    /// Returns the allowance of this stream.
    pub(super) fn allowance(&self) -> Allowance {
        self.allowance.clone()
    }
}

impl AsyncRead for Bounded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        match Pin::new(&mut self.stream).poll_read(context, buffer) {
            Poll::Ready(Ok(())) => {
                Poll::Ready(self.allowance.subtract(buffer.filled().len() - before))
            }
            other => other,
        }
    }
}

impl AsyncWrite for Bounded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
