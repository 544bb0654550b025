//! An outbound connection to a member. It multiplexes calls, and matches responses to them by call id in any
//! order.
//!
//! An abandoned call frees its slot immediately, and its response is dropped. While a response is outstanding
//! the connection pings the peer, so a dead connection is closed after [`UNRESPONSIVE_TIMEOUT`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;
use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use crate::call::{CallError, Service};
use crate::frame::{self, CALL_BYTES_MAX, Frame, FrameError, FrameKind};
use crate::last_seen::LastSeen;
use crate::metrics::{self, Direction};
use crate::tls::errors;
use crate::traffic_class::TrafficClass;

/// How long a response may be outstanding before the peer is pinged. Responses normally take milliseconds.
const PING_AFTER: Duration = Duration::from_secs(1);

/// How long the peer may send nothing, not even a pong, before the connection is closed and its calls fail. A
/// member without contact already counts as lost before that (ADR 6).
pub(crate) const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a connection may be unused before it is closed. Connections that carry heartbeats are never idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

const LIVENESS_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The size of the read buffer, which lets one system call read a small response.
const READ_BUFFER_BYTES: usize = 16 * 1024;

/// The reason why the peer could not serve a call that it received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum NotServedReason {
    Busy = 1,
    TooLarge = 2,
    TimedOut = 3,
    NoSuchService = 4,
}

pub(crate) struct Connection {
    node: NodeId,
    address: String,
    frames: mpsc::Sender<Frame>,
    slots: Semaphore,
    state: Mutex<State>,
    /// The reason why the connection was closed, or `None` while it is open.
    closed: watch::Sender<Option<String>>,
    last_seen: LastSeen,
}

struct State {
    last_call_id: u64,
    pending: BTreeMap<u64, PendingCall>,
    /// The time since which a response has been outstanding without any frame arriving.
    waiting_since: Option<Instant>,
    last_used: Instant,
    responses: u64,
}

struct PendingCall {
    service: Service,
    reply: oneshot::Sender<Frame>,
}

/// Removes a call from the pending calls when its caller finishes or is cancelled.
struct PendingCallGuard<'a> {
    connection: &'a Connection,
    call: u64,
}

impl Drop for PendingCallGuard<'_> {
    fn drop(&mut self) {
        self.connection.state.lock().pending.remove(&self.call);
    }
}

impl Connection {
    /// Returns the connection, and the queue of outgoing frames to pass to [`run`].
    pub fn new(
        node: NodeId,
        address: String,
        class: TrafficClass,
        last_seen: LastSeen,
    ) -> (Arc<Self>, mpsc::Receiver<Frame>) {
        let (frames, queue) = mpsc::channel(class.calls_max());
        let state = State {
            last_call_id: 0,
            pending: BTreeMap::new(),
            waiting_since: None,
            last_used: Instant::now(),
            responses: 0,
        };
        let connection = Self {
            node,
            address,
            frames,
            slots: Semaphore::new(class.calls_max()),
            state: Mutex::new(state),
            closed: watch::Sender::new(None),
            last_seen,
        };
        (Arc::new(connection), queue)
    }

    pub fn is_closed(&self) -> bool {
        self.closed.borrow().is_some()
    }

    /// Returns true if at least one call has received a response.
    pub fn has_responded(&self) -> bool {
        self.state.lock().responses > 0
    }

    /// Closes the connection. The outcome of calls in flight is in doubt.
    pub fn close(&self, why: String) {
        self.closed.send_if_modified(|closed| closed.is_none().then(|| *closed = Some(why)).is_some());
        self.state.lock().pending.clear();
    }

    fn closed_error(&self) -> CallError {
        let why = self.closed.borrow().clone().unwrap_or_else(|| "the connection was closed".into());
        CallError::Unreachable { node: self.node, address: self.address.clone(), why }
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// Returns `timeout_error` at the deadline, or another [`CallError`] if the connection closes or the peer
    /// cannot serve the call.
    pub async fn call(
        &self,
        service: Service,
        request: Bytes,
        deadline: Instant,
        timeout_error: CallError,
    ) -> Result<Bytes, CallError> {
        let _slot = match timeout_at(deadline, self.slots.acquire()).await {
            Ok(Ok(slot)) => slot,
            Ok(Err(_)) => return Err(self.closed_error()),
            Err(_) => return Err(timeout_error),
        };
        let (reply, response) = oneshot::channel();
        let guard = self.register_call(service, reply)?;
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        let frame = Frame {
            within_ms: u32::try_from(left).unwrap_or(u32::MAX),
            ..Frame::for_call(FrameKind::Request, guard.call, request).with_detail(service as u8)
        };
        match timeout_at(deadline, self.frames.send(frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(self.closed_error()),
            Err(_) => return Err(timeout_error),
        }
        match timeout_at(deadline, response).await {
            Ok(Ok(frame)) => self.to_result(frame),
            Ok(Err(_)) => Err(self.closed_error()),
            Err(_) => Err(timeout_error),
        }
    }

    fn register_call(
        &self,
        service: Service,
        reply: oneshot::Sender<Frame>,
    ) -> Result<PendingCallGuard<'_>, CallError> {
        let mut state = self.state.lock();
        // Check while holding the lock, so that a concurrent `close` either clears this call or is noticed
        // here.
        if self.is_closed() {
            drop(state);
            return Err(self.closed_error());
        }
        state.last_call_id += 1;
        state.last_used = Instant::now();
        let call = state.last_call_id;
        state.pending.insert(call, PendingCall { service, reply });
        Ok(PendingCallGuard { connection: self, call })
    }

    fn to_result(&self, frame: Frame) -> Result<Bytes, CallError> {
        if frame.kind == FrameKind::Response {
            return Ok(frame.body);
        }
        if frame.detail == NotServedReason::Busy as u8 {
            return Err(CallError::Busy(self.node));
        }
        let why = String::from_utf8_lossy(&frame.body).into_owned();
        Err(CallError::NotServed { node: self.node, why })
    }

    fn on_received(&self, frame: Frame) -> Result<(), FrameError> {
        self.last_seen.mark(self.node);
        let mut state = self.state.lock();
        let waiting = match frame.kind {
            FrameKind::Response | FrameKind::NotServed => state.pending.remove(&frame.call),
            FrameKind::Pong => None,
            other => return Err(FrameError::Kind(other as u8)),
        };
        state.waiting_since = (!state.pending.is_empty()).then(Instant::now);
        if let Some(PendingCall { service, reply }) = waiting {
            state.responses += 1;
            drop(state);
            metrics::bytes(service, Direction::In, frame.bytes());
            // The caller may have just abandoned the call.
            let _ = reply.send(frame);
        }
        Ok(())
    }

    /// Returns false for a request whose caller has abandoned it.
    fn is_wanted(&self, frame: &Frame) -> bool {
        frame.kind != FrameKind::Request || self.state.lock().pending.contains_key(&frame.call)
    }

    fn on_sent(&self, frame: &Frame) {
        self.state.lock().waiting_since.get_or_insert_with(Instant::now);
        if let (FrameKind::Request, Some(service)) = (frame.kind, Service::from_byte(frame.detail)) {
            metrics::bytes(service, Direction::Out, frame.bytes());
        }
    }

    /// Pings the peer when necessary. Returns the reason to close the connection once the peer is
    /// unresponsive or the connection is idle.
    async fn monitor_liveness(&self) -> String {
        loop {
            tokio::time::sleep(LIVENESS_CHECK_INTERVAL).await;
            let (waited, idle_for, no_pending_calls) = {
                let state = self.state.lock();
                (
                    state.waiting_since.map(|since| since.elapsed()),
                    state.last_used.elapsed(),
                    state.pending.is_empty(),
                )
            };
            match waited {
                Some(owed) if owed >= UNRESPONSIVE_TIMEOUT => {
                    return format!("the peer sent nothing for {UNRESPONSIVE_TIMEOUT:?}");
                }
                Some(owed) if owed >= PING_AFTER => {
                    // A full queue means that writes are stalled, which ends in a timeout anyway.
                    let _ = self.frames.try_send(Frame::new(FrameKind::Ping, Bytes::new()));
                }
                None if no_pending_calls && idle_for >= IDLE_TIMEOUT => {
                    return format!("the connection was idle for {IDLE_TIMEOUT:?}");
                }
                _ => {}
            }
        }
    }
}

/// Reads and writes frames until the connection ends, and returns the reason why it ended.
pub(crate) async fn run(
    connection: &Connection,
    stream: BoxedStream,
    queue: mpsc::Receiver<Frame>,
) -> String {
    let _open = metrics::OpenConnectionGuard::new(Direction::Out);
    let (reader, writer) = tokio::io::split(stream);
    let mut closed = connection.closed.subscribe();
    let why = tokio::select! {
        biased;
        _ = closed.wait_for(Option::is_some) => "the connection was closed".into(),
        error = read(connection, reader) => describe_frame_error(&error),
        error = write(connection, writer, queue) => describe_frame_error(&error),
        why = connection.monitor_liveness() => why,
    };
    connection.close(why);
    connection.closed.borrow().clone().unwrap_or_default()
}

async fn read(connection: &Connection, reader: impl AsyncRead + Unpin) -> FrameError {
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
    loop {
        let received = match frame::read(&mut reader, CALL_BYTES_MAX).await {
            Ok(frame) => connection.on_received(frame),
            Err(error) => Err(error),
        };
        if let Err(error) = received {
            return error;
        }
    }
}

async fn write(
    connection: &Connection,
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Frame>,
) -> FrameError {
    loop {
        let frame = match queue.try_recv() {
            Ok(frame) => frame,
            Err(_) => {
                if let Err(error) = frame::flush(&mut writer).await {
                    return error;
                }
                // The connection holds the sender for as long as this function runs.
                let Some(frame) = queue.recv().await else { return FrameError::Closed };
                frame
            }
        };
        if !connection.is_wanted(&frame) {
            continue;
        }
        connection.on_sent(&frame);
        if let Err(error) = frame::write(&mut writer, &frame).await {
            return error;
        }
    }
}

pub(crate) fn describe_frame_error(error: &FrameError) -> String {
    match error {
        FrameError::Stream(error) => errors::describe(error),
        other => other.to_string(),
    }
}
