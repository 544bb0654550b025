//! Measures how the bytes of a response arrive. Deadlines and fetch sizes depend on this.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;

/// The progress of one response frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub frame_bytes: usize,
    pub received_bytes: usize,
    pub first_byte_at: Instant,
    pub last_byte_at: Instant,
}

impl Transfer {
    pub fn missing_bytes(&self) -> usize {
        self.frame_bytes.saturating_sub(self.received_bytes)
    }

    /// Returns the time that the received bytes took. It excludes the round trip and any wait at the broker.
    pub fn duration(&self) -> Duration {
        self.last_byte_at - self.first_byte_at
    }
}

/// What a connection has received.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Received {
    pub total_bytes: u64,
    pub latest: Option<Transfer>,
}

/// A reader of one frame that publishes its progress.
pub(super) struct Measured<'a, S> {
    stream: &'a mut S,
    received: &'a Mutex<Received>,
}

impl<'a, S> Measured<'a, S> {
    pub fn begin(stream: &'a mut S, received: &'a Mutex<Received>, frame_bytes: usize) -> Self {
        let now = Instant::now();
        received.lock().latest =
            Some(Transfer { frame_bytes, received_bytes: 0, first_byte_at: now, last_byte_at: now });
        Self { stream, received }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Measured<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut *self.stream).poll_read(cx, buf))?;
        let (mut received, bytes) = (self.received.lock(), buf.filled().len() - before);
        received.total_bytes += bytes as u64;
        if let Some(transfer) = &mut received.latest {
            transfer.received_bytes += bytes;
            transfer.last_byte_at = Instant::now();
        }
        Poll::Ready(Ok(()))
    }
}
