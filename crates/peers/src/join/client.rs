//! The joiner's side of the join protocol.

use std::sync::Arc;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{NodeId, codec};
use runtime::stream::BoxedStream;
use tokio::time::{Instant, timeout_at};

use super::proof::{self, ChannelBinding, Role};
use super::server::SignedJoinRequest;
use super::{Admitted, JoinError, WaitingNode};
use crate::dial::Dial;
use crate::frame::{Frame, FrameError, FrameKind, HandshakeStream};
use crate::handshake_error::HandshakeError;
use crate::hello::JoinHello;
use crate::pki::identity::NodeKey;
use crate::tls::{anonymous, errors};
use crate::token::Token;

/// The timeout of a join. It covers connecting, three round trips, and a catalog command that may have to
/// wait for a Raft election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How a join is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    Tls,
    /// No protection, as in [`crate::Security::UnprotectedForSimulation`].
    UnprotectedForSimulation,
}

/// A node that wants to join a fleet.
#[derive(Clone)]
pub struct Joiner {
    pub node: NodeId,
    pub description: NodeDescription,
    /// The key for which the fleet signs a certificate, or `None` if nodes use operator-supplied
    /// certificates.
    pub key: Option<Arc<NodeKey>>,
    pub channel: Channel,
}

/// Asks the member at `address` to admit this node.
///
/// # Errors
/// Returns a [`JoinError`] if the join fails. After [`JoinError::Unreachable`], the node may have been
/// admitted anyway.
pub async fn join(
    dial: &dyn Dial,
    address: &Arc<str>,
    token: &Token,
    joiner: &Joiner,
) -> Result<Admitted, JoinError> {
    JoinSession::open(dial, address.clone(), token, joiner.channel).await?.request(joiner).await
}

/// A connection to a member on which both sides have proved the secret.
pub struct JoinSession {
    address: Arc<str>,
    stream: BoxedStream,
    binding: ChannelBinding,
    deadline: Instant,
}

impl JoinSession {
    /// Connects to `address` and exchanges the proofs. This changes nothing in the fleet.
    ///
    /// # Errors
    /// Returns a [`JoinError`] unless the peer is a member that knows the token.
    pub async fn open(
        dial: &dyn Dial,
        address: Arc<str>,
        token: &Token,
        channel: Channel,
    ) -> Result<Self, JoinError> {
        let deadline = Instant::now() + JOIN_TIMEOUT;
        let attempt = async {
            let stream = dial.dial(address.clone()).await.map_err(|error| unreachable(&address, &error))?;
            let secured = anonymous::connect(channel, stream).await;
            let (mut stream, binding) =
                secured.map_err(|error| unreachable(&address, &errors::describe(&error)))?;
            exchange_proofs(&mut HandshakeStream(&mut stream), &address, token, &binding).await?;
            Ok::<_, JoinError>(Self { address: address.clone(), stream, binding, deadline })
        };
        timeout_at(deadline, attempt).await.map_err(|_| timed_out(&address))?
    }

    /// Asks the member to admit this node.
    ///
    /// # Errors
    /// Fails like [`join`].
    pub async fn request(self, joiner: &Joiner) -> Result<Admitted, JoinError> {
        let Self { address, mut stream, binding, deadline } = self;
        let signed = SignedJoinRequest::new(joiner, &binding).ok_or_else(|| {
            unreachable(&address, "cannot sign the join request: the system provided no random bytes")
        })?;
        let request = Frame::new(FrameKind::JoinRequest, codec::encode(&signed));
        let reply =
            timeout_at(deadline, exchange(&mut HandshakeStream(&mut stream), request, &address)).await;
        let reply = reply.map_err(|_| timed_out(&address))??;
        if reply.kind != FrameKind::Admitted {
            return Err(unreachable(&address, "the member sent an unexpected response"));
        }
        codec::decode(&reply.body).map_err(|error| unreachable(&address, &error))
    }
}

async fn exchange_proofs(
    stream: &mut HandshakeStream<'_>,
    address: &Arc<str>,
    token: &Token,
    binding: &ChannelBinding,
) -> Result<(), JoinError> {
    let proof = proof::make(&token.secret, Role::Joiner, binding);
    let hello = JoinHello { token: token.id.to_string(), proof };
    let response = exchange(stream, Frame::new(FrameKind::JoinHello, hello.encode()), address).await;
    // A member closes the connection after a rejection. A node without a fleet sends one more frame.
    if matches!(response, Err(JoinError::RetryLater { .. }))
        && let Ok(frame) = stream.receive().await
        && let Some(peer) = WaitingNode::verified(&frame, &token.secret, binding)
    {
        return Err(JoinError::NoFleet { address: address.to_string(), peer });
    }
    let response = response?;
    if response.kind != FrameKind::JoinProof
        || !proof::verify(&token.secret, Role::Member, binding, &response.body)
    {
        return Err(JoinError::Unproven { address: address.to_string() });
    }
    Ok(())
}

fn unreachable(address: &str, why: &(impl ToString + ?Sized)) -> JoinError {
    JoinError::Unreachable { address: address.to_owned(), why: why.to_string() }
}

fn timed_out(address: &str) -> JoinError {
    unreachable(address, &format!("no response within {JOIN_TIMEOUT:?}"))
}

async fn exchange(
    handshake_stream: &mut HandshakeStream<'_>,
    frame: Frame,
    address: &Arc<str>,
) -> Result<Frame, JoinError> {
    let address = || address.to_string();
    let round_trip = async {
        handshake_stream.send(&frame).await?;
        handshake_stream.receive().await
    };
    match round_trip.await {
        Ok(Frame { kind: FrameKind::Refused, detail, body, .. }) => {
            let rejection = HandshakeError::from_code(detail, String::from_utf8_lossy(&body).into_owned());
            let (address, why) = (address(), rejection.message().to_owned());
            Err(match rejection {
                HandshakeError::RetryLater(_) => JoinError::RetryLater { address, why },
                _ => JoinError::Refused { address, why },
            })
        }
        Ok(frame) => Ok(frame),
        Err(FrameError::Stream(error)) => {
            Err(JoinError::Unreachable { address: address(), why: errors::describe(&error) })
        }
        Err(error) => Err(JoinError::Unreachable { address: address(), why: error.to_string() }),
    }
}
