//! One connection to a broker. It pipelines requests over any byte stream and gives each request a deadline.
//!
//! A broker responds to the requests of one connection in order. Responses are therefore matched by position,
//! and the correlation id is only verified. A missed deadline, a wrong correlation id or an invalid frame
//! closes the connection, because later responses could not be trusted. All requests in flight then fail, and
//! each of them may or may not have taken effect.
//!
//! Nothing is written while the broker has muted the connection because of a quota.
//!
//! A connection never retries, and never reconnects after a failure. The caller decides whether to do so.

mod batch;
mod changeover;
mod guard;
mod idle;
mod lists;
mod mute;
mod panic_guard;
mod pending_response;
mod read_only;
mod shared;
mod silence;
mod stream;
mod transfer;
pub(crate) mod versions;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Request};
use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;

use crate::error::Error;
use crate::net::bounds_check::{self, Field, Version};
use crate::net::frame::FramePool;

pub use batch::all_open;
pub(crate) use batch::{SharedResult, shared_response};
pub(crate) use changeover::{Changeover, ReplaceableStream};
pub use guard::{WriteGuard, WriteKind};
use mute::{RequestKind, WriteTiming};
pub use pending_response::PendingResponse;
use shared::{OutgoingRequest, SentRequest, Shared, WriterCommand};
pub(crate) use silence::WeakConnection;
use stream::{Writer, run_reader, run_writer};
pub use transfer::Transfer;

/// The limit for requests in flight on one connection. Further callers wait for a permit.
const IN_FLIGHT_MAX: usize = 64;

/// The size limit of a control response. The log end offsets of 30,000 partitions fit. When it is decoded, a
/// response of empty elements takes 14 times its wire size.
pub const CONTROL_FRAME_BYTES_MAX: usize = 1024 * 1024;
/// The size limit of a list of brokers or of one partition's producers.
pub(crate) const METADATA_FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A check that returns true ("open") while a request may be sent. The connection calls it before each write
/// of the request's bytes.
///
/// If the gate closes before the first byte is written, the request fails with [`Error::NotSent`]. If it
/// closes later, the connection is closed and the unsent bytes are discarded.
pub type Gate = Arc<dyn Fn() -> bool + Send + Sync>;

#[derive(Clone)]
pub struct ConnectionOptions {
    pub client_id: Arc<str>,
    pub request_timeout: Duration,
    pub frames: FramePool,
}

/// A request type and the versions of it that Lockstep supports.
#[derive(Debug)]
pub struct Api {
    pub key: i16,
    pub name: &'static str,
    /// The supported versions, most preferred first. Each entry has the version, whether its header is
    /// flexible (KIP-482), and the schema of its response.
    pub versions: &'static [(i16, bool, &'static [Field])],
}

/// A handle to a connection. Dropping the last handle closes the connection.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
    list_bytes_max: usize,
    _tasks: Arc<CloseOnDrop>,
}

struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(Error::Closed { address: self.0.address.to_string(), reason: "no longer used".into() });
    }
}

impl Connection {
    /// Starts a connection on a new byte stream and requests the API versions that the broker supports.
    ///
    /// # Errors
    /// Returns [`Error::Closed`], [`Error::Deadline`] or [`Error::Protocol`] if the ApiVersions request
    /// fails.
    pub async fn open(
        stream: BoxedStream,
        address: Arc<str>,
        options: &ConnectionOptions,
    ) -> Result<Self, Error> {
        let (read, write) = tokio::io::split(stream);
        let (outgoing, to_write) = mpsc::channel(IN_FLIGHT_MAX);
        let writer = Arc::new(tokio::sync::Mutex::new(Writer::new(write, options.client_id.clone())));
        let shared = Arc::new(Shared {
            address,
            request_timeout: options.request_timeout,
            writer: Arc::downgrade(&writer),
            outgoing,
            round_trip_us: AtomicU64::new(u64::MAX),
            queued: AtomicUsize::new(0),
            permits: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            responded: Notify::new(),
            progressed: Notify::new(),
            state: Mutex::default(),
            received: Mutex::default(),
            ended: tokio::sync::watch::Sender::new(false),
            versions: OnceLock::new(),
            relay: OnceLock::new(),
            guard: OnceLock::new(),
            batcher: Default::default(),
        });
        let reader = panic_guard::spawn(&shared, run_reader(shared.clone(), read, options.frames.clone()));
        let writer = panic_guard::spawn(&shared, run_writer(shared.clone(), writer, to_write));
        shared.abort_on_close(reader.abort_handle());
        shared.abort_on_close(writer.abort_handle());
        let list_bytes_max = crate::config::limits::LIST_BYTES_DEFAULT;
        let connection = Self { _tasks: Arc::new(CloseOnDrop(shared.clone())), shared, list_bytes_max };
        let offered = connection.request_versions().await?;
        let _ = connection.shared.versions.set(offered);
        Ok(connection)
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.shared.request_timeout
    }

    pub fn address(&self) -> &str {
        &self.shared.address
    }

    /// Returns the shortest response time so far, which includes the broker's processing time. Returns `None`
    /// before the first response.
    pub fn round_trip(&self) -> Option<Duration> {
        let us = self.shared.round_trip_us.load(Ordering::Relaxed);
        (us != u64::MAX).then(|| Duration::from_micros(us))
    }

    /// Returns the progress of the response that is arriving, or else that of the last response.
    pub fn transfer(&self) -> Option<Transfer> {
        self.shared.received.lock().latest
    }

    /// Returns the end of the mute while the broker does not read this connection because of a quota.
    pub fn muted_until(&self) -> Option<Instant> {
        self.shared.state.lock().mute.until(Instant::now())
    }

    /// Returns the time until which a quota may keep the broker from reading a write request that is in
    /// flight. The broker can execute that write even after the connection has been closed.
    pub fn unread_until(&self) -> Option<Instant> {
        let state = self.shared.state.lock();
        state.unread_until.or_else(|| state.mute.unread_until(Instant::now(), state.in_flight_kinds()))
    }

    /// Returns the reason why the connection was closed, or `None` if it is open.
    pub fn closed(&self) -> Option<Error> {
        self.shared.state.lock().closed.clone()
    }

    /// Waits until the connection is closed and returns the reason. This also works on an idle connection.
    pub async fn wait_closed(&self) -> Error {
        let mut ended = self.shared.ended.subscribe();
        // An error is impossible while `self` holds the sender.
        let _ = ended.wait_for(|ended| *ended).await;
        self.shared.close_reason()
    }

    /// Sends a request and returns the decoded response with the version that was used.
    ///
    /// # Errors
    /// Returns any [`Error`] except [`Error::Broker`]. The caller checks the error codes in the response.
    pub async fn call<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
    ) -> Result<(R::Response, i16), Error> {
        let (version, ..) = self.version(api)?;
        Ok((self.call_within(api, request, self.shared.request_timeout).await?, version))
    }

    /// Works like [`call`](Self::call), with the given timeout.
    pub async fn call_within<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, Error> {
        self.call_bounded(api, request, timeout, CONTROL_FRAME_BYTES_MAX).await
    }

    /// Works like [`call`](Self::call), but sends the request only while its gate is open.
    pub(crate) async fn call_gated<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        gate: Option<Gate>,
    ) -> Result<R::Response, Error> {
        self.call_gated_within(api, request, self.shared.request_timeout, gate).await
    }

    /// Works like [`call_gated`](Self::call_gated), with the given timeout.
    pub(crate) async fn call_gated_within<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        timeout: Duration,
        gate: Option<Gate>,
    ) -> Result<R::Response, Error> {
        self.send_and_decode(api, request, timeout, CONTROL_FRAME_BYTES_MAX, gate).await
    }

    /// Works like [`call_within`](Self::call_within), with the given size limit for the response.
    pub(crate) async fn call_bounded<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        timeout: Duration,
        frame_bytes_max: usize,
    ) -> Result<R::Response, Error> {
        self.send_and_decode(api, request, timeout, frame_bytes_max, None).await
    }

    async fn send_and_decode<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        timeout: Duration,
        frame_bytes_max: usize,
        gate: Option<Gate>,
    ) -> Result<R::Response, Error> {
        let mut reply = self.encode_and_start(api, request, timeout, frame_bytes_max, gate).await?;
        self.decode::<R::Response>(api, reply.wait().await?)
    }

    /// Submits the request of a [`call_gated`](Self::call_gated). Later requests follow it on the connection.
    pub(crate) async fn start_call<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        gate: Option<Gate>,
    ) -> Result<PendingResponse, Error> {
        self.encode_and_start(api, request, self.shared.request_timeout, CONTROL_FRAME_BYTES_MAX, gate).await
    }

    async fn encode_and_start<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
        timeout: Duration,
        frame_bytes_max: usize,
        gate: Option<Gate>,
    ) -> Result<PendingResponse, Error> {
        let (version, ..) = self.version(api)?;
        let mut body = BytesMut::new();
        request
            .encode(&mut body, version)
            .map_err(|e| self.protocol_error(format!("cannot encode the {} request: {e}", api.name)))?;
        self.start_gated(api, vec![body.freeze()], frame_bytes_max, timeout, gate).await
    }

    /// Submits a request without waiting for its response. The caller awaits the response through the
    /// returned handle.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or no in-flight permit becomes available in time.
    pub async fn start(
        &self,
        api: &'static Api,
        body: Vec<Bytes>,
        frame_bytes_max: usize,
        timeout: Duration,
    ) -> Result<PendingResponse, Error> {
        self.start_gated(api, body, frame_bytes_max, timeout, None).await
    }

    /// Works like [`start`](Self::start), but sends the request only while its gate is open.
    ///
    /// # Errors
    /// Returns the same errors as [`start`](Self::start). A closed gate is reported through the returned
    /// handle.
    pub async fn start_gated(
        &self,
        api: &'static Api,
        body: Vec<Bytes>,
        frame_bytes_max: usize,
        mut timeout: Duration,
        mut gate: Option<Gate>,
    ) -> Result<PendingResponse, Error> {
        self.check_may_send(api)?;
        let (version, flexible, _) = self.version(api)?;
        if let Some(admission) = self.admission(api, timeout / 2) {
            let began = Instant::now();
            let admitted = admission.await;
            gate = Some(all_open(gate.into_iter().chain([admitted])));
            timeout = timeout.saturating_sub(began.elapsed());
        }
        self.shared.start(api, (version, flexible), body, frame_bytes_max, timeout, gate).await
    }

    /// Checks a response body against its schema and decodes it. Byte fields in the result share the frame.
    ///
    /// # Errors
    /// Returns [`Error::Protocol`] and closes the connection, because later responses cannot be trusted.
    pub fn decode<T: Decodable>(&self, api: &'static Api, mut body: Bytes) -> Result<T, Error> {
        let (version, flexible, shape) = self.version(api)?;
        let decoded = (|| {
            // Response header v1 is v0 plus tagged fields. The correlation id has already been read.
            let has_tags = flexible && api.has_flexible_response_header();
            let header_bytes = if has_tags { bounds_check::tags_bytes(&body)? } else { 0 };
            body.advance(header_bytes);
            bounds_check::check(&body, shape, Version { number: version, is_flexible: flexible })
        })();
        let decoded = decoded
            .map_err(|e| e.to_string())
            .and_then(|()| T::decode(&mut body, version).map_err(|e| e.to_string()));
        decoded.map_err(|e| {
            let error = self.protocol_error(format!("{} response: {e}", api.name));
            self.shared.close(error.clone());
            error
        })
    }

    fn protocol_error(&self, reason: String) -> Error {
        Error::Protocol { address: self.shared.address.to_string(), reason }
    }
}
