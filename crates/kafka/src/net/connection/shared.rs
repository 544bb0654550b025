//! The state that a connection's handles and tasks share: the requests that wait, those in flight, and the reason
//! why the connection was closed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use runtime::batch::Batcher;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::Gate;
use super::changeover::SessionState;
use super::mute::{Mute, RequestKind, WriteTiming};
use super::stream::Writer;
use super::transfer::Received;
use crate::error::Error;
use crate::net::tls;

pub(super) struct Shared {
    pub address: Arc<str>,
    pub request_timeout: Duration,
    /// The write half of the stream. A caller that finds it unlocked writes its request at once, as far as
    /// the stream accepts it, and the writer task writes the rest. The writer task owns the only lasting
    /// strong reference, so a closed connection releases its stream.
    pub writer: Weak<tokio::sync::Mutex<Writer>>,
    pub outgoing: mpsc::Sender<WriterCommand>,
    /// The shortest response time so far, in microseconds.
    pub round_trip_us: AtomicU64,
    /// The number of requests that wait for the writer task. A new request must not overtake them.
    pub queued: AtomicUsize,
    pub permits: Arc<Semaphore>,
    /// Wakes the writer task after each response, and after each change of the session.
    pub responded: Notify,
    /// Wakes a [`Changeover`](super::Changeover) when a request has left the queue or is no longer in flight.
    pub progressed: Notify,
    pub state: Mutex<State>,
    pub received: Mutex<Received>,
    pub ended: tokio::sync::watch::Sender<bool>,
    /// The lowest and the highest version that the broker supports, by API key.
    pub versions: OnceLock<BTreeMap<i16, (i16, i16)>>,
    /// The relay through which the connection leads.
    pub relay: OnceLock<Arc<str>>,
    pub guard: OnceLock<Arc<dyn super::WriteGuard>>,
    pub batcher: Batcher,
}

#[derive(Default)]
pub(super) struct State {
    /// The number of responses received so far.
    pub responses_received: u64,
    pub in_flight: VecDeque<SentRequest>,
    pub mute: Mute,
    pub session: SessionState,
    /// The value of [`unread_until`](super::Connection::unread_until) when the connection ended.
    pub unread_until: Option<Instant>,
    pub closed: Option<Error>,
    pub aborts: Vec<AbortHandle>,
}

impl State {
    pub fn in_flight_kinds(&self) -> impl Iterator<Item = RequestKind> {
        self.in_flight.iter().map(|request| request.kind)
    }
}

pub(super) struct SentRequest {
    pub correlation_id: i32,
    pub key: i16,
    pub kind: RequestKind,
    pub flexible: bool,
    pub sent_at: Instant,
    pub frame_bytes_max: usize,
    pub reply: oneshot::Sender<Result<Bytes, Error>>,
    pub _permit: OwnedSemaphorePermit,
}

/// A command for the writer task.
pub(super) enum WriterCommand {
    Write(OutgoingRequest),
    /// Finishes writing a request that a caller has partly written.
    Finish,
}

pub(super) struct OutgoingRequest {
    pub key: i16,
    pub version: i16,
    pub flexible: bool,
    pub body: Vec<Bytes>,
    pub frame_bytes_max: usize,
    pub gate: Option<Gate>,
    pub reply: oneshot::Sender<Result<Bytes, Error>>,
    pub permit: OwnedSemaphorePermit,
}

impl Shared {
    /// Writes the request directly if the writer is free, and otherwise queues it for the writer task. A
    /// small request then needs no task switch.
    pub async fn submit(&self, request: OutgoingRequest) -> Result<(), Error> {
        let writer = self.writer.upgrade().ok_or_else(|| self.close_reason())?;
        match writer.try_lock() {
            Ok(mut writer)
                if writer.is_idle()
                    && self.queued.load(Ordering::Acquire) == 0
                    && self.write_timing(&request) == WriteTiming::Now =>
            {
                match writer.begin(self, request) {
                    Ok(true) => {}
                    // If the queue is full, the writer task finishes this request before it starts the next
                    // queued one.
                    Ok(false) => drop(self.outgoing.try_send(WriterCommand::Finish)),
                    Err(error) => {
                        self.close(self.stream_error(error));
                        return Err(self.close_reason());
                    }
                }
                return Ok(());
            }
            _ => {}
        }
        drop(writer);
        let permit = self.outgoing.reserve().await.map_err(|_| self.close_reason())?;
        self.queued.fetch_add(1, Ordering::AcqRel);
        permit.send(WriterCommand::Write(request));
        Ok(())
    }

    pub fn write_timing(&self, request: &OutgoingRequest) -> WriteTiming {
        let (state, now) = (self.state.lock(), Instant::now());
        if state.session.is_over {
            return WriteTiming::Never;
        }
        if state.session.holds_requests(now) {
            return WriteTiming::AfterResponse;
        }
        state.mute.write_timing(now, RequestKind::of(request.key), state.in_flight_kinds())
    }

    pub fn last_byte_at(&self) -> Option<Instant> {
        self.received.lock().latest.map(|transfer| transfer.last_byte_at)
    }

    pub fn close_reason(&self) -> Error {
        let closed = self.state.lock().closed.clone();
        closed.unwrap_or_else(|| Error::Closed { address: self.address.to_string(), reason: "closed".into() })
    }

    /// Fails a request that was withdrawn before any of its bytes were written.
    pub fn fail_unsent(&self, correlation_id: i32) {
        let mut state = self.state.lock();
        let Some(index) = state.in_flight.iter().position(|w| w.correlation_id == correlation_id) else {
            return;
        };
        if let Some(request) = state.in_flight.remove(index) {
            let _ = request.reply.send(Err(Error::NotSent { address: self.address.to_string() }));
        }
        self.progressed.notify_one();
    }

    /// Fails a waiting request because no new SASL session was opened. An append must not count as in doubt.
    pub fn reject(&self, request: OutgoingRequest) {
        let error = match ApiKey::try_from(request.key) {
            Ok(ApiKey::Produce | ApiKey::WriteTxnMarkers) => {
                Error::NotSent { address: self.address.to_string() }
            }
            _ => self.closed_error("its SASL session has ended, and no new session was opened"),
        };
        let _ = request.reply.send(Err(error));
    }

    /// Closes the connection unless it is already closed. This fails all requests in flight and aborts the
    /// connection's tasks, which closes the stream.
    pub fn close(&self, cause: Error) {
        // An oversized list is the response to the oldest request. The other requests can succeed on a new connection.
        let (mut error_of_first, cause) = match cause {
            Error::ListTooLarge { .. } => (Some(cause.clone()), self.closed_error(cause)),
            _ => (None, cause),
        };
        let (in_flight, aborts) = {
            let mut state = self.state.lock();
            if state.closed.is_some() {
                return;
            }
            state.closed = Some(cause.clone());
            state.unread_until = state.mute.unread_until(Instant::now(), state.in_flight_kinds());
            (std::mem::take(&mut state.in_flight), std::mem::take(&mut state.aborts))
        };
        self.permits.close();
        self.ended.send_replace(true);
        for request in in_flight {
            let error = error_of_first.take().unwrap_or_else(|| cause.clone());
            let _ = request.reply.send(Err(error));
        }
        aborts.iter().for_each(AbortHandle::abort);
    }

    /// Aborts the task when the connection is closed, or at once if it is already closed.
    pub fn abort_on_close(&self, task: AbortHandle) {
        let mut state = self.state.lock();
        match state.closed {
            Some(_) => task.abort(),
            None => state.aborts.push(task),
        }
    }

    pub fn closed_error(&self, reason: impl ToString) -> Error {
        Error::Closed { address: self.address.to_string(), reason: reason.to_string() }
    }

    /// Converts an I/O error of the stream into the error that callers get.
    pub fn stream_error(&self, error: std::io::Error) -> Error {
        if let Some(reason) = tls::describe_stream_error(&error) {
            return Error::Tls { address: self.address.to_string(), reason };
        }
        if error.kind() != std::io::ErrorKind::UnexpectedEof {
            return self.closed_error(error);
        }
        let state = self.state.lock();
        // ApiVersions is the only request that a SASL listener serves before authentication.
        if state.responses_received == 1 && !state.in_flight.is_empty() {
            return self.closed_error(
                "the broker closed it at the first request; the listener may require SASL (see \
                 security.protocol)",
            );
        }
        self.closed_error("the broker closed it")
    }
}
