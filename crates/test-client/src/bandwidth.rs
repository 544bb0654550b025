//! A network interface with a changing rate, which several streams share.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// Streams take turns with pieces of this fraction of a second.
const PIECES_PER_SECOND: u32 = 20;
/// A timer fires late by up to a step of the simulation. That time still counts as used for the transfer.
const TIMER_SLACK: Duration = Duration::from_millis(10);

/// Limits each direction to the same rate. Without a rate, a stream behaves exactly as it does alone.
#[derive(Clone, Debug, Default)]
pub struct Bandwidth {
    inbound: Direction,
    outbound: Direction,
}

#[derive(Clone, Debug, Default)]
struct Direction(Arc<Mutex<Schedule>>);

#[derive(Debug, Default)]
struct Schedule {
    bytes_per_second: Option<u32>,
    busy_until: Option<Instant>,
}

impl Bandwidth {
    /// Changes the rate of all streams, including open ones.
    pub fn set(&self, bytes_per_second: Option<u32>) {
        for direction in [&self.inbound, &self.outbound] {
            *direction.schedule() =
                Schedule { bytes_per_second: bytes_per_second.map(|rate| rate.max(1)), busy_until: None };
        }
    }

    pub fn limit<S: AsyncRead + AsyncWrite + Send + Unpin>(
        &self,
        stream: S,
    ) -> impl AsyncRead + AsyncWrite + Send + Unpin + use<S> {
        let turn = |direction: &Direction| Turn { direction: direction.clone(), wait: None };
        Limited { stream, reads: turn(&self.inbound), writes: turn(&self.outbound) }
    }
}

impl Direction {
    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One stream's use of a direction.
struct Turn {
    direction: Direction,
    wait: Option<Pin<Box<Sleep>>>,
}

impl Turn {
    /// Waits until the last piece has passed, and returns the size of the next one if there is a limit.
    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Option<usize>> {
        if let Some(wait) = &mut self.wait {
            ready!(wait.as_mut().poll(context));
            self.wait = None;
        }
        Poll::Ready(
            self.direction.schedule().bytes_per_second.map(|rate| rate.div_ceil(PIECES_PER_SECOND) as usize),
        )
    }

    fn record(&mut self, bytes: usize) {
        let mut schedule = self.direction.schedule();
        let Some(rate) = schedule.bytes_per_second else { return };
        let now = Instant::now();
        let start = schedule.busy_until.filter(|until| *until + TIMER_SLACK >= now).unwrap_or(now);
        let end = start + Duration::from_secs(bytes as u64) / rate;
        schedule.busy_until = Some(end);
        self.wait = Some(Box::pin(sleep_until(end)));
    }
}

struct Limited<S> {
    stream: S,
    reads: Turn,
    writes: Turn,
}

impl<S: AsyncRead + Unpin> AsyncRead for Limited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(bytes_max) = ready!(self.reads.poll_piece(context)) else {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        };
        let bytes_max = bytes_max.min(buffer.remaining());
        let mut piece = ReadBuf::new(buffer.initialize_unfilled_to(bytes_max));
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut piece))?;
        let bytes = piece.filled().len();
        buffer.advance(bytes);
        self.reads.record(bytes);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Limited<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let bytes_max = ready!(self.writes.poll_piece(context)).unwrap_or(usize::MAX);
        let written =
            ready!(Pin::new(&mut self.stream).poll_write(context, &bytes[..bytes.len().min(bytes_max)]))?;
        self.writes.record(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
