//! The joiner's side of the join protocol.

use std::sync::Arc;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{NodeId, codec};

use super::proof::{self, Role};
use super::server::SignedJoinRequest;
use super::{Admitted, JoinError};
use crate::dial::Dial;
use crate::frame::{Frame, FrameError, FrameKind, HandshakeStream};
use crate::handshake_error::HandshakeError;
use crate::hello::JoinHello;
use crate::pki::identity::NodeKey;
use crate::tls::{errors, handshake};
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
    let unreachable = |why: String| JoinError::Unreachable { address: address.to_string(), why };
    let attempt = async {
        let stream = dial.dial(address.clone()).await.map_err(|error| unreachable(error.to_string()))?;
        let secured = handshake::join(joiner.channel, stream).await;
        let mut secured = secured.map_err(|error| unreachable(errors::describe(&error)))?;
        let binding = secured.binding;
        let mut handshake_stream = HandshakeStream(&mut secured.stream);
        let proof = proof::make(&token.secret, Role::Joiner, &binding);
        let hello = JoinHello { token: token.id.to_string(), proof };
        let response =
            exchange(&mut handshake_stream, Frame::new(FrameKind::JoinHello, hello.encode()), address)
                .await?;
        if response.kind != FrameKind::JoinProof
            || !proof::verify(&token.secret, Role::Member, &binding, &response.body)
        {
            return Err(JoinError::Unproven { address: address.to_string() });
        }
        let signed = SignedJoinRequest::new(joiner, &binding).ok_or_else(|| {
            unreachable("cannot sign the join request: the system provided no random bytes".into())
        })?;
        let request = Frame::new(FrameKind::JoinRequest, codec::encode(&signed));
        let reply = exchange(&mut handshake_stream, request, address).await?;
        if reply.kind != FrameKind::Admitted {
            return Err(unreachable("the member sent an unexpected response".into()));
        }
        codec::decode(&reply.body).map_err(|error| unreachable(error.to_string()))
    };
    match tokio::time::timeout(JOIN_TIMEOUT, attempt).await {
        Ok(reply) => reply,
        Err(_) => Err(unreachable(format!("no response within {JOIN_TIMEOUT:?}"))),
    }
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
