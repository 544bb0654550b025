//! Manages the outbound connection to one member for one traffic class. There is at most one connection,
//! which is opened on demand.
//!
//! After a failure, connection attempts back off exponentially, and calls during the backoff fail fast with
//! the last error. The backoff ends as soon as the member connects to this node.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use catalog::NodeId;
use runtime::backoff::ExponentialBackoff;
use runtime::critical::catch_panic;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::call::CallError;
use crate::connection::{self, Connection};
use crate::frame::{Frame, FrameKind, HandshakeStream};
use crate::handshake_error::HandshakeError;
use crate::hello::{Hello, VERSIONS, Welcome};
use crate::metrics::{self, Direction};
use crate::shared::TransportState;
use crate::tls::{errors, handshake};
use crate::traffic_class::TrafficClass;

/// The timeout from the first packet to the welcome. It allows for several intercontinental round trips and
/// the TLS signatures.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that a member's name has before its observed address is dialled too. RFC 8305 recommends this delay.
const NAME_HEAD_START: Duration = Duration::from_millis(250);

/// The number of consecutive attempts that use the observed address. Behind a NAT, that address never works.
const OBSERVED_ATTEMPTS_MAX: u32 = 3;

/// The backoff after a failed connection attempt.
///
/// The maximum bounds the time to reach a member that has recovered. It is well within the 5 s
/// in which a lost node's partitions must run elsewhere.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

/// The backoff after a rejected handshake, whose cause is unlikely to go away soon.
const REJECTED_BACKOFF: Duration = Duration::from_secs(5);

/// The delay before a call fails fast, so that a caller that retries immediately does not spin.
const FAIL_FAST_DELAY: Duration = Duration::from_millis(20);

pub(crate) struct OutboundPeer {
    node: NodeId,
    class: TrafficClass,
    state: watch::Sender<State>,
    callers: AtomicUsize,
}

enum State {
    Down(Down),
    Connecting,
    Up(Arc<Connection>),
}

#[derive(Default)]
struct Down {
    failures: u32,
    retry_at: Option<Instant>,
    last_failure: Option<FailedAttempt>,
}

#[derive(Clone)]
struct FailedAttempt {
    address: String,
    why: ConnectError,
}

#[derive(Clone)]
enum ConnectError {
    Broken(String),
    Refused(HandshakeError),
}

impl FailedAttempt {
    fn into_call_error(self, node: NodeId) -> CallError {
        let Self { address, why } = self;
        match why {
            ConnectError::Broken(why) => CallError::Unreachable { node, address, why },
            ConnectError::Refused(why) => CallError::Refused { node, address, why },
        }
    }
}

/// Counts one caller against the peer's caller limit until it is dropped.
pub(crate) struct CallerGuard<'a>(&'a OutboundPeer);

impl Drop for CallerGuard<'_> {
    fn drop(&mut self) {
        self.0.callers.fetch_sub(1, Ordering::AcqRel);
    }
}

enum ConnectStep {
    Use(Arc<Connection>),
    Wait,
    Start { failures: u32 },
    Fail(CallError),
}

impl OutboundPeer {
    pub fn new(node: NodeId, class: TrafficClass) -> Self {
        let state = watch::Sender::new(State::Down(Down::default()));
        Self { node, class, state, callers: AtomicUsize::new(0) }
    }

    /// Registers a caller.
    ///
    /// # Errors
    /// Returns [`CallError::Busy`] if the caller limit is reached.
    pub fn register_caller(&self) -> Result<CallerGuard<'_>, CallError> {
        let before = self.callers.fetch_add(1, Ordering::AcqRel);
        let caller = CallerGuard(self);
        if before >= self.class.callers_max() { Err(CallError::Busy(self.node)) } else { Ok(caller) }
    }

    /// Returns the connection, and opens it if necessary.
    ///
    /// # Errors
    /// Returns a [`CallError`] if no connection is available by the deadline. No request was sent.
    pub async fn connection(
        self: &Arc<Self>,
        shared: &Arc<TransportState>,
        deadline: Instant,
    ) -> Result<Arc<Connection>, CallError> {
        let mut changes = self.state.subscribe();
        let mut waited = false;
        loop {
            let step = self.step(&changes.borrow_and_update(), waited);
            match step {
                ConnectStep::Use(connection) => return Ok(connection),
                ConnectStep::Fail(error) => {
                    tokio::time::sleep_until((Instant::now() + FAIL_FAST_DELAY).min(deadline)).await;
                    return Err(error);
                }
                ConnectStep::Start { failures } => self.start(shared, failures),
                ConnectStep::Wait => {}
            }
            waited = true;
            if timeout_at(deadline, changes.changed()).await.is_err() {
                let address = shared.address(self.node, 0).map(|a| a.to_string()).unwrap_or_default();
                let why = "the connection is not established yet".into();
                return Err(CallError::Unreachable { node: self.node, address, why });
            }
        }
    }

    fn step(&self, state: &State, waited: bool) -> ConnectStep {
        match state {
            State::Up(connection) if connection.is_closed() => ConnectStep::Wait,
            State::Up(connection) => ConnectStep::Use(connection.clone()),
            State::Connecting => ConnectStep::Wait,
            State::Down(Down { failures, retry_at, last_failure: last }) => match last {
                Some(attempt) if waited || retry_at.is_some_and(|at| at > Instant::now()) => {
                    ConnectStep::Fail(attempt.clone().into_call_error(self.node))
                }
                _ => ConnectStep::Start { failures: *failures },
            },
        }
    }

    fn start(self: &Arc<Self>, shared: &Arc<TransportState>, failures: u32) {
        let starts = |state: &mut State| {
            let is_down = matches!(state, State::Down(_));
            if is_down {
                *state = State::Connecting;
            }
            is_down
        };
        if self.state.send_if_modified(starts) {
            let (peer, shared) = (self.clone(), shared.clone());
            tokio::spawn(async move {
                // Without this, a panic would leave the state unchanged, and no call would ever reconnect.
                if let Err(message) = catch_panic(peer.run(&shared, failures)).await {
                    let why = format!("the connection's task panicked: {message}");
                    peer.close(&why);
                    let address =
                        shared.address(peer.node, failures).map(|a| a.to_string()).unwrap_or_default();
                    peer.failed(&shared, failures, FailedAttempt { address, why: ConnectError::Broken(why) });
                }
            });
        }
    }

    /// Connects, then carries calls until the connection ends.
    async fn run(&self, shared: &TransportState, failures: u32) {
        let address = shared.address(self.node, failures);
        let observed = shared.advertised.observed(self.node);
        let fallback = observed.filter(|_| failures < OBSERVED_ATTEMPTS_MAX);
        let opening = async {
            let Some(address) = &address else {
                return Err(ConnectError::Broken("the address is unknown".into()));
            };
            match tokio::time::timeout(CONNECT_TIMEOUT, self.open(shared, address, fallback)).await {
                Ok(opened) => opened,
                Err(_) => Err(ConnectError::Broken(format!("no connection within {CONNECT_TIMEOUT:?}"))),
            }
        };
        let opened = tokio::select! {
            biased;
            () = shared.stopped() => return,
            opened = opening => opened,
        };
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        let handshake::SecuredStream { stream, configs, expires, .. } = match opened {
            Ok(secured) => secured,
            Err(why) => {
                self.failed(shared, failures, FailedAttempt { address, why });
                if shared.advertised.observed(self.node) != observed {
                    // The member has connected from a new address during this attempt.
                    self.retry_now();
                }
                return;
            }
        };
        shared.on_handshake_succeeded(self.node);
        let (connection, queue) =
            Connection::new(self.node, address.clone(), self.class, shared.last_seen.clone());
        self.state.send_replace(State::Up(connection.clone()));
        let why = tokio::select! {
            biased;
            () = shared.stopped() => "this node is stopping".into(),
            () = shared.trust_revoked(configs) => "a certificate authority is no longer trusted".into(),
            () = handshake::expired(expires) => "a certificate has expired".into(),
            why = connection::run(&connection, stream, queue) => why,
        };
        connection.close(why.clone());
        tracing::debug!("connection to node {} at {address} ended: {why}", self.node);
        // A connection that never delivered a response counts as a failure, so that repeated failures back
        // off.
        match connection.has_responded() {
            true => drop(self.state.send_replace(State::Down(Down::default()))),
            false => self.failed(shared, failures, FailedAttempt { address, why: ConnectError::Broken(why) }),
        }
    }

    fn failed(&self, shared: &TransportState, failures: u32, attempt: FailedAttempt) {
        let backoff = match &attempt.why {
            ConnectError::Broken(_) => BACKOFF.delay(failures),
            ConnectError::Refused(rejection) => {
                shared.on_handshake_failed(self.node, &attempt.address, rejection);
                REJECTED_BACKOFF
            }
        };
        let retry_at = Instant::now() + with_jitter(backoff, shared.dial.random());
        let down = Down {
            failures: failures.saturating_add(1),
            retry_at: Some(retry_at),
            last_failure: Some(attempt),
        };
        self.state.send_replace(State::Down(down));
    }

    /// Connects to one address, and checks the member's certificate.
    async fn secure(
        &self,
        shared: &TransportState,
        address: &Arc<str>,
    ) -> Result<handshake::SecuredStream, ConnectError> {
        let stream =
            shared.dial.dial(address.clone()).await.map_err(|e| ConnectError::Broken(e.to_string()))?;
        let secured =
            handshake::connect(&shared.security, stream).await.map_err(|e| classify_io_error(&e))?;
        if let (Some(configs), Some(certificate)) = (&secured.configs, &secured.certificate) {
            configs.verify_node(certificate, self.node).map_err(ConnectError::Refused)?;
        }
        Ok(secured)
    }

    /// Connects to `address`, and also to `fallback` if that fails or takes long. An error is always that of `address`.
    ///
    /// The race ends before the hello, because the member would close the first connection at a second hello.
    async fn secure_either(
        &self,
        shared: &TransportState,
        address: &Arc<str>,
        fallback: SocketAddr,
    ) -> Result<handshake::SecuredStream, ConnectError> {
        let fallback: Arc<str> = fallback.to_string().into();
        let mut by_name = pin!(self.secure(shared, address));
        let mut by_fallback = pin!(self.secure(shared, &fallback));
        let named = match tokio::time::timeout(NAME_HEAD_START, &mut by_name).await {
            Ok(named) => named,
            Err(_) => tokio::select! {
                biased;
                named = &mut by_name => named,
                other = &mut by_fallback => return if other.is_ok() { other } else { by_name.await },
            },
        };
        match named {
            Ok(secured) => Ok(secured),
            Err(error) => by_fallback.await.map_err(|_| error),
        }
    }

    async fn open(
        &self,
        shared: &TransportState,
        address: &Arc<str>,
        fallback: Option<SocketAddr>,
    ) -> Result<handshake::SecuredStream, ConnectError> {
        let mut secured = match fallback {
            Some(fallback) => self.secure_either(shared, address, fallback).await?,
            None => self.secure(shared, address).await?,
        };
        let hello = Hello {
            versions: VERSIONS,
            fleet: shared.fleet.clone(),
            node: shared.node,
            address: shared.own_address.to_string(),
            to: self.node,
            class: self.class as u8,
            level: shared.level,
            version: shared.version.to_string(),
        };
        let mut handshake_stream = HandshakeStream(&mut secured.stream);
        let exchange = async {
            handshake_stream.send(&Frame::new(FrameKind::Hello, hello.encode())).await?;
            handshake_stream.receive().await
        };
        match exchange.await {
            Ok(frame) if frame.kind == FrameKind::Welcome => {
                self.check_welcome(shared, &frame).map_err(ConnectError::Refused)?;
                Ok(secured)
            }
            Ok(frame) if frame.kind == FrameKind::Refused => {
                let message = String::from_utf8_lossy(&frame.body).into_owned();
                Err(ConnectError::Refused(HandshakeError::from_code(frame.detail, message)))
            }
            Ok(_) => Err(ConnectError::Refused(crate::hello::malformed_error())),
            Err(crate::frame::FrameError::Stream(error)) => Err(classify_io_error(&error)),
            Err(error) if error.is_malformed() => Err(ConnectError::Refused(crate::hello::malformed_error())),
            Err(error) => Err(ConnectError::Broken(error.to_string())),
        }
    }

    /// Checks that the welcome comes from the intended node. A different node may have accepted the hello.
    fn check_welcome(&self, shared: &TransportState, frame: &Frame) -> Result<(), HandshakeError> {
        let welcome = Welcome::decode(frame.body.clone())?;
        if welcome.fleet != shared.fleet {
            return Err(HandshakeError::Fleet(format!("the called node belongs to fleet {}", welcome.fleet)));
        }
        if welcome.node != self.node {
            return Err(HandshakeError::Node(format!("the called node is {}", welcome.node)));
        }
        if !(VERSIONS.min..=VERSIONS.max).contains(&welcome.version) {
            let message = format!(
                "the called node chose protocol version {}, which this node does not support",
                welcome.version
            );
            return Err(HandshakeError::Version(message));
        }
        Ok(())
    }

    /// Ends the backoff, because the member is known to be running.
    pub fn retry_now(&self) {
        self.state.send_if_modified(|state| match state {
            State::Down(down) => {
                let waited = down.retry_at.take().is_some();
                down.failures = 0;
                waited
            }
            _ => false,
        });
    }

    pub fn close(&self, why: &str) {
        if let State::Up(connection) = &*self.state.borrow() {
            connection.close(why.to_owned());
        }
    }
}

fn classify_io_error(error: &std::io::Error) -> ConnectError {
    match errors::certificate_problem(error) {
        Some(message) => ConnectError::Refused(HandshakeError::Certificate(message)),
        None => ConnectError::Broken(errors::describe(error)),
    }
}

/// Returns between half and all of the backoff, so that members that lost the same node do not all reconnect
/// at once.
fn with_jitter(backoff: Duration, random: u64) -> Duration {
    let fraction = (random >> 32) as f64 / f64::from(u32::MAX);
    backoff.mul_f64(0.5 + fraction / 2.0)
}

impl TransportState {
    /// Records a failed handshake. The same error is logged only once until a handshake succeeds.
    fn on_handshake_failed(&self, node: NodeId, address: &str, rejection: &HandshakeError) {
        metrics::refused(Direction::Out, rejection.name());
        let is_new = self
            .handshake_errors
            .send_if_modified(|errors| errors.insert(node, rejection.clone()).as_ref() != Some(rejection));
        if is_new {
            tracing::warn!("the handshake with node {node} at {address} failed: {rejection}");
        }
    }

    fn on_handshake_succeeded(&self, node: NodeId) {
        self.last_seen.mark(node);
        self.handshake_errors.send_if_modified(|errors| errors.remove(&node).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_one_second_and_has_jitter() {
        let backoffs: Vec<_> = (0..7).map(|failures| BACKOFF.delay(failures).as_millis()).collect();
        assert_eq!(backoffs, [50, 100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(BACKOFF.delay(u32::MAX), BACKOFF.max);
        let second = Duration::from_secs(1);
        assert_eq!((with_jitter(second, 0), with_jitter(second, u64::MAX)), (second / 2, second));
    }
}
