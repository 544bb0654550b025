//! Moves a connection to a new byte stream before its SASL session expires.
//!
//! The new stream is opened and authenticated while the old one still serves requests. The connection then
//! holds back new requests until every request in flight has its response, and continues on the new stream. No
//! request is in doubt, the order of requests is kept, and users of the connection notice only a pause.
//!
//! Unlike reauthentication on the old stream (KIP-368), this allows the principal to change, and a failed
//! login leaves the old session usable.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;

use super::{CONTROL_FRAME_BYTES_MAX, Connection, Shared, panic_guard};
use crate::error::Error;

/// The time that a closing connection gives its writer task to reject the requests that wait.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time in which the broker must respond on an idle old stream.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// A complete ApiVersions request of version 0, with the correlation id 0 and an empty client id.
const PROBE: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, 0, 0];

/// The state of a connection's SASL session. By default the session never ends.
#[derive(Debug, Default)]
pub(super) struct SessionState {
    /// No request is written after this time. A broker closes the connection if it reads a request after the
    /// session has expired.
    usable_until: Option<Instant>,
    /// True while the connection waits for its requests in flight.
    pub is_draining: bool,
    /// True if the session has ended and will not be replaced.
    pub is_over: bool,
}

impl SessionState {
    pub(super) fn holds_requests(&self, now: Instant) -> bool {
        self.is_draining || self.usable_until.is_some_and(|until| until <= now)
    }
}

/// A byte stream whose underlying stream can be replaced. All clones use the same underlying stream.
#[derive(Clone)]
pub(crate) struct ReplaceableStream(Arc<Mutex<Underlying>>);

struct Underlying {
    stream: Option<BoxedStream>,
    /// The waker of the task that waits for a response. A replaced stream would never wake that task.
    reader: Option<Waker>,
}

impl ReplaceableStream {
    pub fn new(stream: BoxedStream) -> Self {
        Self(Arc::new(Mutex::new(Underlying { stream: Some(stream), reader: None })))
    }

    fn replace(&self, stream: Option<BoxedStream>) -> Option<BoxedStream> {
        let mut underlying = self.0.lock();
        if let Some(reader) = underlying.reader.take() {
            reader.wake();
        }
        std::mem::replace(&mut underlying.stream, stream)
    }
}

impl Underlying {
    fn pinned(&mut self) -> io::Result<Pin<&mut BoxedStream>> {
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for ReplaceableStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut underlying = self.0.lock();
        let polled = underlying.pinned()?.poll_read(cx, buf);
        if polled.is_pending() {
            underlying.reader = Some(cx.waker().clone());
        }
        polled
    }
}

impl AsyncWrite for ReplaceableStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().pinned()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().pinned()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.as_ref().is_some_and(|stream| stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().pinned()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().pinned()?.poll_shutdown(cx)
    }
}

/// Controls the session of a connection. Unlike a [`Connection`], it does not keep the connection open.
pub(crate) struct Changeover {
    shared: Arc<Shared>,
    stream: ReplaceableStream,
}

impl Connection {
    /// Stops writing requests at `usable_until`, and runs `renew` until the connection is closed. The
    /// connection must have been opened on `stream`.
    pub(crate) fn limit_session<F: Future<Output = ()> + Send + 'static>(
        &self,
        stream: ReplaceableStream,
        usable_until: Instant,
        renew: impl FnOnce(Changeover) -> F,
    ) {
        self.shared.state.lock().session.usable_until = Some(usable_until);
        let task =
            panic_guard::spawn(&self.shared, renew(Changeover { shared: self.shared.clone(), stream }));
        self.shared.abort_on_close(task.abort_handle());
    }
}

impl Changeover {
    pub fn address(&self) -> Arc<str> {
        self.shared.address.clone()
    }

    /// Waits for the requests in flight, and then continues on `stream`. The idle connection `successor` must
    /// have been opened on that stream. The mutes of both streams stay in force.
    ///
    /// A response on the old stream proves that the broker has not restarted. An idle old stream is therefore
    /// probed, unless a mute or the end of its session forbids a request.
    ///
    /// # Errors
    /// Returns an error if the successor is not usable. The connection then stays on its old stream. If the
    /// probe fails, the connection is closed.
    pub async fn continue_on(
        &self,
        successor: Connection,
        stream: ReplaceableStream,
        usable_until: Option<Instant>,
    ) -> Result<(), Error> {
        // Requests that wait were encoded for the old versions.
        if successor.shared.versions.get() != self.shared.versions.get() {
            return Err(self.shared.closed_error("the broker now supports other API versions"));
        }
        let responses_before = self.shared.state.lock().responses_received;
        let replaced = loop {
            self.drain().await;
            let mut state = self.shared.state.lock();
            // A request can slip in just after the drain has begun. The lock excludes further requests.
            if !state.in_flight.is_empty() {
                continue;
            }
            if let Some(error) = successor.closed() {
                break Err(error);
            }
            let now = Instant::now();
            let is_probed = state.responses_received == responses_before
                && state.mute.until(now).is_none()
                && state.session.usable_until.is_none_or(|until| now < until);
            // The broker may have muted the new stream with its response to the check of the cluster id.
            state.mute.extend_to(successor.muted_until());
            break Ok(self.stream.replace(stream.replace(None)).filter(|_| is_probed));
        };
        let result = match replaced {
            Ok(Some(old)) => self.probe(old).await,
            other => other.map(drop),
        };
        let mut state = self.shared.state.lock();
        state.session.is_draining = false;
        if result.is_ok() {
            state.session.usable_until = usable_until;
        }
        self.shared.responded.notify_one();
        result
    }

    /// Closes the connection unless the broker responds on `old`. A host that has crashed closes no stream, so
    /// users of the connection would otherwise reach the restarted broker without noticing.
    async fn probe(&self, mut old: BoxedStream) -> Result<(), Error> {
        let exchange = async move {
            old.write_all(&PROBE).await?;
            old.flush().await?;
            let length = old.read_u32().await? as usize;
            let mut response = vec![0; length.min(CONTROL_FRAME_BYTES_MAX)];
            old.read_exact(&mut response).await
        };
        if let Ok(Ok(_)) = tokio::time::timeout(PROBE_TIMEOUT, exchange).await {
            return Ok(());
        }
        let error = self.shared.closed_error("the broker no longer responds on it and may have restarted");
        self.close(error.clone()).await;
        Err(error)
    }

    /// Waits for the requests in flight, and then closes the connection.
    pub async fn close(&self, cause: Error) {
        self.drain().await;
        self.shared.state.lock().session.is_over = true;
        self.shared.responded.notify_one();
        let rejected = async {
            while self.shared.queued.load(Ordering::Acquire) > 0 {
                self.shared.progressed.notified().await;
            }
        };
        // After a timeout, the remaining requests fail with the connection.
        let _ = tokio::time::timeout(REJECT_TIMEOUT, rejected).await;
        self.shared.close(cause);
    }

    /// Holds back new requests and waits until none is in flight. The deadlines of the requests bound the wait,
    /// because a missed deadline closes the connection.
    async fn drain(&self) {
        self.shared.state.lock().session.is_draining = true;
        while self.has_requests_in_flight() {
            self.shared.progressed.notified().await;
        }
    }

    fn has_requests_in_flight(&self) -> bool {
        !self.shared.state.lock().in_flight.is_empty()
    }
}
