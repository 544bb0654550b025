//! Accepts connections on the peer port, identifies each caller, and dispatches it as a member or a joiner.
//!
//! Connections that have not identified themselves use little memory and are limited in number. At the limit,
//! the oldest one is closed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use runtime::address::host_of;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use crate::call::Serve;
use crate::connection::describe_frame_error;
use crate::dial::{Accepted, Listen};
use crate::frame::{Frame, FrameError, FrameKind, HandshakeStream};
use crate::handshake_error::HandshakeError;
use crate::hello::{Hello, Welcome, malformed_error, validate_hello};
use crate::inbound::{InboundConnection, serve_connection};
use crate::join::proof::ChannelBinding;
use crate::join::server::{JoinOutcome, JoinServer};
use crate::metrics::{self, Direction};
use crate::shared::TransportState;
use crate::tls::errors;
use crate::tls::handshake::{self, SecuredStream};
use crate::traffic_class::TrafficClass;

/// The timeout from the first packet to the hello. It covers the caller's connect timeout.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of connections that have not identified themselves. Each can make this node buffer 64
/// KiB.
pub(crate) const HANDSHAKES_MAX: usize = 128;

/// The maximum number of concurrent joins.
const JOINS_MAX: usize = 8;

/// The timeout of a join, which equals the joiner's own timeout.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a rejected caller has to read the reason before the connection is closed.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The delay after a failed accept. The system usually has no resources for another connection until some are
/// closed.
pub(crate) const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct Listener {
    shared: Arc<TransportState>,
    serve: Arc<dyn Serve>,
    join_server: JoinServer,
    joins: Semaphore,
}

enum Caller {
    Member(InboundConnection),
    Joiner { stream: BoxedStream, first: Frame, binding: ChannelBinding },
}

enum AcceptError {
    /// The caller was rejected. `node` is its node id, if known.
    Rejected { node: Option<String>, refusal: HandshakeError },
    /// The caller disconnected without identifying itself, as a port check does.
    Disconnected(String),
}

impl AcceptError {
    fn unidentified(rejection: HandshakeError) -> Self {
        Self::Rejected { node: None, refusal: rejection }
    }
}

impl Listener {
    pub fn new(shared: Arc<TransportState>, serve: Arc<dyn Serve>, join_server: JoinServer) -> Arc<Self> {
        Arc::new(Self { shared, serve, join_server, joins: Semaphore::new(JOINS_MAX) })
    }

    pub async fn run(self: Arc<Self>, mut listener: Box<dyn Listen>) {
        let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.shared.stopped() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(accepted) => {
                    handshakes.retain(|task| !task.is_finished());
                    if handshakes.len() >= HANDSHAKES_MAX
                        && let Some(oldest) = handshakes.pop_front()
                    {
                        oldest.abort();
                    }
                    handshakes
                        .push_back(tokio::spawn(self.clone().handle_connection(accepted)).abort_handle());
                }
                Err(error) => {
                    if self.shared.should_log_rejection("accept", &error.to_string()) {
                        tracing::warn!("cannot accept connections from other nodes: {error}");
                    }
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn handle_connection(self: Arc<Self>, accepted: Accepted) {
        let Accepted { stream, from } = accepted;
        let identified = tokio::select! {
            biased;
            () = self.shared.stopped() => return,
            greeting = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.identify(stream, &from)) => greeting,
        };
        match identified {
            Ok(Ok(Caller::Member(connection))) => {
                // Use a new task, so that an identified member is not aborted when there are too many
                // handshakes.
                tokio::spawn(async move {
                    serve_connection(self.shared.clone(), self.serve.clone(), connection).await
                });
            }
            Ok(Ok(Caller::Joiner { stream, first, binding })) => {
                tokio::spawn(async move { self.serve_join(stream, first, &binding, &from).await });
            }
            Ok(Err(AcceptError::Rejected { node: caller, refusal: rejection })) => {
                self.log_rejection(caller, &from, &rejection)
            }
            Ok(Err(AcceptError::Disconnected(why))) => {
                tracing::debug!("a connection from {from} ended: {why}")
            }
            Err(_) => tracing::debug!("a connection from {from} did not identify itself in time"),
        }
    }

    /// Logs a rejection once per caller and reason, regardless of the caller's port.
    fn log_rejection(&self, caller: Option<String>, from: &str, rejection: &HandshakeError) {
        metrics::refused(Direction::In, rejection.name());
        let who = caller.unwrap_or_else(|| host_of(from).to_owned());
        if self.shared.should_log_rejection(&who, rejection.message()) {
            tracing::warn!("rejected a connection from {who} ({from}): {rejection}");
        }
    }

    async fn identify(&self, stream: BoxedStream, from: &str) -> Result<Caller, AcceptError> {
        let mut secured = match handshake::accept(&self.shared.security, stream).await {
            Ok(secured) => secured,
            Err((error, stream)) => {
                drain(stream).await;
                return Err(match errors::certificate_problem(&error) {
                    Some(message) => AcceptError::unidentified(HandshakeError::Certificate(message)),
                    None if errors::is_disconnect(&error) => AcceptError::Disconnected(error.to_string()),
                    None => AcceptError::unidentified(HandshakeError::Malformed(errors::describe(&error))),
                });
            }
        };
        let first = match HandshakeStream(&mut secured.stream).receive().await {
            Ok(first) => first,
            Err(error) if error.is_malformed() => {
                return Err(reject(secured.stream, None, malformed_error()).await);
            }
            Err(FrameError::Stream(error)) => {
                return Err(match errors::certificate_problem(&error) {
                    Some(words) => AcceptError::unidentified(HandshakeError::Certificate(words)),
                    None => AcceptError::Disconnected(errors::describe(&error)),
                });
            }
            Err(error) => return Err(AcceptError::Disconnected(error.to_string())),
        };
        match first.kind {
            FrameKind::JoinHello => {
                let SecuredStream { stream, binding, .. } = secured;
                Ok(Caller::Joiner { stream, first, binding })
            }
            FrameKind::Hello => self.accept_member(secured, first, from).await,
            _ => Err(reject(secured.stream, None, malformed_error()).await),
        }
    }

    async fn accept_member(
        &self,
        secured: SecuredStream,
        first: Frame,
        from: &str,
    ) -> Result<Caller, AcceptError> {
        let SecuredStream { mut stream, certificate, configs, expires, .. } = secured;
        let hello = match Hello::decode(first.body) {
            Ok(hello) => hello,
            Err(rejection) => return Err(reject(stream, None, rejection).await),
        };
        let check_certificate = || match (&configs, &certificate) {
            (None, _) => Ok(()),
            (Some(configs), Some(certificate)) => configs.verify_node(certificate, hello.node),
            (Some(_), None) => {
                Err(HandshakeError::Certificate("the calling node presented no certificate".into()))
            }
        };
        let (version, class) = match check_certificate().and_then(|()| self.validate(&hello)) {
            Ok(validated) => validated,
            Err(refusal) => return Err(reject(stream, Some(hello.node.to_string()), refusal).await),
        };
        let welcome = Welcome { version, fleet: self.shared.fleet.clone(), node: self.shared.node };
        let sent = HandshakeStream(&mut stream).send(&Frame::new(FrameKind::Welcome, welcome.encode())).await;
        sent.map_err(|error| AcceptError::Disconnected(describe_frame_error(&error)))?;
        let authenticated_from = certificate.is_some().then_some(from);
        self.shared.on_member_connected(hello.node, hello.address.as_str().into(), authenticated_from);
        Ok(Caller::Member(InboundConnection { node: hello.node, class, stream, configs, expires }))
    }

    fn validate(&self, hello: &Hello) -> Result<(u16, TrafficClass), HandshakeError> {
        let shared = &self.shared;
        let version = validate_hello(hello, shared.node, &shared.fleet, &shared.book())?;
        let class = TrafficClass::from_byte(hello.class).ok_or_else(malformed_error)?;
        if shared.inbound.is_full() {
            return Err(HandshakeError::Other("the called node has too many connections".into()));
        }
        Ok((version, class))
    }

    async fn serve_join(&self, mut stream: BoxedStream, first: Frame, binding: &ChannelBinding, from: &str) {
        let Ok(_permit) = self.joins.try_acquire() else {
            let message = "too many nodes are joining at once; try again in a few seconds";
            return send_rejection(stream, &HandshakeError::RetryLater(message.into())).await;
        };
        let serving = async {
            let mut handshake_stream = HandshakeStream(&mut stream);
            self.join_server.serve(&mut handshake_stream, first, binding, from).await
        };
        let outcome = tokio::select! {
            biased;
            () = self.shared.stopped() => return,
            answered = tokio::time::timeout(JOIN_TIMEOUT, serving) => answered,
        };
        match outcome {
            Ok(Ok(JoinOutcome::Admitted(node))) => {
                tracing::info!("node {node} (from {from}) joined the fleet through this node")
            }
            // The rate limit on wrong secrets also limits this warning.
            Ok(Ok(JoinOutcome::Refused(words))) => {
                tracing::warn!("rejected a join request from {from}: {words}")
            }
            Ok(Ok(JoinOutcome::RateLimited)) => {
                tracing::debug!("rejected a join request from {from}: too many failed attempts")
            }
            Ok(Err(error)) => tracing::warn!("a join from {from} failed: {}", describe_frame_error(&error)),
            Err(_) => tracing::warn!("a join from {from} did not finish within {JOIN_TIMEOUT:?}"),
        }
        drain(stream).await;
    }
}

async fn reject(stream: BoxedStream, caller: Option<String>, rejection: HandshakeError) -> AcceptError {
    send_rejection(stream, &rejection).await;
    AcceptError::Rejected { node: caller, refusal: rejection }
}

/// Sends the reason for a rejection, and gives the caller time to read it.
async fn send_rejection(mut stream: BoxedStream, rejection: &HandshakeError) {
    let frame = Frame::new(FrameKind::Refused, rejection.message().to_owned()).with_detail(rejection.code());
    let _: Result<(), FrameError> = HandshakeStream(&mut stream).send(&frame).await;
    drain(stream).await;
}

/// Reads and discards the remaining input. Closing a socket with unread data makes the kernel discard the
/// data that was just sent.
pub(crate) async fn drain(mut stream: BoxedStream) {
    let drained = async {
        let mut rest = [0; 1_024];
        let _ = stream.shutdown().await;
        while stream.read(&mut rest).await.is_ok_and(|read| read > 0) {}
    };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
}
