//! Sends calls to other members and serves their calls.
//!
//! Connections are opened on demand and closed after one idle minute. Every call ends by its deadline, and
//! the serving node drops the call one second later. No request is sent twice.
//!
//! The transport has these limits:
//!
//! - A request or response has at most [`CALL_BYTES_MAX`] bytes.
//! - Each member can have 32 Raft calls, 32 fleet calls, 8 status calls and 2 bulk calls (above 64 KiB) in
//!   flight. A node serves twice as many for each caller.
//! - Eight times as many callers can send or wait to send to one member. Further callers fail with
//!   [`CallError::Busy`].
//! - A node accepts 1,000 member connections, 128 unidentified connections and 8 concurrent joins.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use catalog::{FleetId, NodeId};
use parking_lot::Mutex;
use runtime::critical::CriticalTasks;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::address_book::{AddressBook, AdvertisedAddresses};
use crate::call::{CALL_TIMEOUT_MAX, Call, CallError, CallFuture, Serve, Service};
use crate::dial::{Dial, Listen};
pub use crate::frame::CALL_BYTES_MAX;
use crate::frame::{Frame, FrameKind};
use crate::handshake_error::HandshakeError;
use crate::inbound::{self, InboundConnections};
use crate::join::JoinGate;
use crate::join::server::JoinServer;
use crate::last_seen::LastSeen;
use crate::listener::Listener;
use crate::metrics;
use crate::shared::TransportState;
use crate::tls::Security;
use crate::traffic_class::TrafficClass;

/// This node's identity, and the dependencies with which it reaches other nodes.
pub struct Options {
    pub node: NodeId,
    pub fleet: FleetId,
    /// The `host:port` at which other nodes reach this node.
    pub address: Arc<str>,
    /// The feature level of this build ([`catalog::fleet::LEVEL`]). `version` is the human-readable version.
    pub level: u32,
    pub version: Arc<str>,
    pub security: Security,
    pub dial: Arc<dyn Dial>,
    pub book: watch::Receiver<Arc<AddressBook>>,
}

/// The last error of each node with which an outbound handshake was rejected, by either side. An entry
/// remains until a handshake succeeds.
pub type HandshakeErrors = std::collections::BTreeMap<NodeId, HandshakeError>;

/// The transport between nodes. It is cheap to clone and stops when the last clone is dropped. It must be
/// created within a tokio runtime.
#[derive(Clone)]
pub struct Transport(Arc<StopOnDrop>);

struct StopOnDrop(Arc<TransportState>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop.send_replace(true);
    }
}

impl Transport {
    pub fn new(options: Options) -> Self {
        let Options { node, fleet, address, level, version, security, dial, book } = options;
        let shared = Arc::new(TransportState {
            node,
            fleet,
            own_address: address,
            level,
            version,
            security,
            dial,
            book,
            advertised: AdvertisedAddresses::default(),
            last_seen: LastSeen::default(),
            handshake_errors: watch::Sender::default(),
            serve: OnceLock::new(),
            inbound: InboundConnections::default(),
            outbound: Mutex::default(),
            logged_rejections: Mutex::default(),
            stop: watch::Sender::new(false),
            critical: CriticalTasks::default(),
        });
        shared.critical.spawn("PeerDirectory", watch_address_book(shared.clone()));
        Self(Arc::new(StopOnDrop(shared)))
    }

    /// Starts accepting calls on the listener. Call this once for each listening address.
    ///
    /// The first `serve` also handles this node's calls to itself. `gate` decides which nodes may join. If it
    /// is `None`, this listener rejects all joins.
    pub fn listen(&self, listener: Box<dyn Listen>, serve: Arc<dyn Serve>, gate: Option<Arc<dyn JoinGate>>) {
        let shared = &self.0.0;
        let _ = shared.serve.set(serve.clone());
        shared
            .critical
            .spawn("PeerListener", Listener::new(shared.clone(), serve, JoinServer::new(gate)).run(listener));
    }

    /// Returns the tasks that this transport cannot work without. The node must exit if one of them fails.
    pub fn critical_tasks(&self) -> CriticalTasks {
        self.0.0.critical.clone()
    }

    pub fn last_seen(&self) -> LastSeen {
        self.0.0.last_seen.clone()
    }

    /// Returns a receiver of the current handshake errors. [`HandshakeError::Removed`] means that this node
    /// is no longer a member and must stop.
    pub fn handshake_errors(&self) -> watch::Receiver<HandshakeErrors> {
        self.0.0.handshake_errors.subscribe()
    }

    /// Closes all connections and stops accepting new ones. Every call then fails with
    /// [`CallError::Stopping`].
    pub fn stop(&self) {
        self.0.0.stop.send_replace(true);
    }
}

async fn watch_address_book(shared: Arc<TransportState>) {
    let mut book = shared.book.clone();
    loop {
        tokio::select! {
            biased;
            () = shared.stopped() => return,
            changed = book.changed() => match changed {
                Ok(()) => shared.prune(),
                Err(_) => return,
            },
        }
    }
}

impl Call for Transport {
    fn call(&self, to: NodeId, service: Service, request: Bytes, within: Duration) -> CallFuture {
        let shared = self.0.0.clone();
        Box::pin(async move {
            let response = tokio::select! {
                biased;
                () = shared.stopped() => Err(CallError::Stopping),
                reply = call(&shared, to, service, request, within) => reply,
            };
            metrics::call(service, response.as_ref().err().map_or("answered", CallError::name));
            response
        })
    }

    fn members(&self) -> Vec<NodeId> {
        let book = self.0.0.book();
        book.members.iter().filter_map(|(id, address)| address.as_ref().and(Some(*id))).collect()
    }
}

async fn call(
    shared: &Arc<TransportState>,
    to: NodeId,
    service: Service,
    request: Bytes,
    within: Duration,
) -> Result<Bytes, CallError> {
    if request.len() > CALL_BYTES_MAX {
        return Err(CallError::TooLarge { bytes: request.len(), max: CALL_BYTES_MAX });
    }
    let within = within.min(CALL_TIMEOUT_MAX);
    let timeout_error = CallError::Deadline { node: to, within };
    if to == shared.node {
        return call_local(shared, service, request, within, timeout_error).await;
    }
    let deadline = Instant::now() + within;
    let peer = shared.outbound_peer(to, TrafficClass::for_call(service, request.len()))?;
    let _caller = peer.register_caller()?;
    let connection = peer.connection(shared, deadline).await?;
    connection.call(service, request, deadline, timeout_error).await
}

async fn call_local(
    shared: &TransportState,
    service: Service,
    request: Bytes,
    within: Duration,
    timeout_error: CallError,
) -> Result<Bytes, CallError> {
    let serve = shared.serve.get().ok_or(CallError::NoAddress(shared.node))?;
    let within_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX);
    let frame = Frame { within_ms, ..Frame::new(FrameKind::Request, request) };
    let response =
        tokio::time::timeout(within, inbound::serve_call(&**serve, shared.node, service, frame)).await;
    match response.map_err(|_| timeout_error)? {
        Frame { kind: FrameKind::Response, body, .. } => Ok(body),
        Frame { body, .. } => {
            let why = String::from_utf8_lossy(&body).into_owned();
            Err(CallError::NotServed { node: shared.node, why })
        }
    }
}
