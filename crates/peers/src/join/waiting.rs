//! The response of a node that has no fleet yet to a joiner.
//!
//! The node rejects the joiner temporarily, which every version understands. If the joiner has proved the shared
//! secret, a second frame follows with a [`WaitingNode`] and its proof. Released versions never read that frame.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use catalog::{NodeId, codec};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::Channel;
use super::proof::{self, ChannelBinding, Role};
use super::rate_limit::JoinRateLimiter;
use super::server::refuse;
use crate::dial::{Accepted, Listen};
use crate::frame::{Frame, FrameKind, HandshakeStream};
use crate::handshake_error::HandshakeError;
use crate::hello::JoinHello;
use crate::listener::{ACCEPT_BACKOFF, HANDSHAKE_TIMEOUT, HANDSHAKES_MAX, drain};
use crate::tls::anonymous::Acceptor;
use crate::token::{SHARED, Token};

/// A node that has no fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingNode {
    pub node: NodeId,
    /// The address that the node advertises.
    pub address: Arc<str>,
    /// True if the node creates a fleet when none of its peers has one.
    pub may_found: bool,
}

impl WaitingNode {
    /// Reads the frame that follows the rejection. Returns `None` unless its proof is valid.
    pub(super) fn verified(frame: &Frame, secret: &[u8], binding: &ChannelBinding) -> Option<Self> {
        let (proof, node): (Vec<u8>, Self) = codec::decode(&frame.body).ok()?;
        (frame.kind == FrameKind::JoinProof && proof::verify(secret, Role::Waiting, binding, &proof))
            .then_some(node)
    }
}

/// Serves the peer port of a node that has no fleet. Dropping it ends its connections.
pub struct WaitingServer<'a> {
    listener: &'a mut dyn Listen,
    responder: Arc<Responder>,
    connections: JoinSet<()>,
}

struct Responder {
    own: WaitingNode,
    shared: Option<Token>,
    acceptor: Acceptor,
    rate_limiter: JoinRateLimiter,
}

impl<'a> WaitingServer<'a> {
    /// `shared` is the shared join secret. Without it, every caller is refused.
    ///
    /// # Errors
    /// Fails if the system provides no random bytes for the TLS key.
    pub fn new(listener: &'a mut dyn Listen, own: WaitingNode, shared: Option<Token>) -> io::Result<Self> {
        let acceptor = Acceptor::new(Channel::Tls)?;
        let responder =
            Arc::new(Responder { own, shared, acceptor, rate_limiter: JoinRateLimiter::default() });
        Ok(Self { listener, responder, connections: JoinSet::new() })
    }

    /// Accepts connections until `work` completes. At other times, connections stay in the listener's queue.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let has_room = self.connections.len() < HANDSHAKES_MAX;
            let accepted = tokio::select! {
                biased;
                output = &mut work => return output,
                Some(_) = self.connections.join_next() => continue,
                accepted = self.listener.accept(), if has_room => accepted,
            };
            let Ok(accepted) = accepted else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let responder = self.responder.clone();
            self.connections.spawn(async move {
                // The caller logs a failure and tries again.
                let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, responder.respond(accepted)).await;
            });
        }
    }
}

impl Responder {
    async fn respond(&self, Accepted { stream, from }: Accepted) -> Option<()> {
        let (mut stream, binding) = self.acceptor.accept(stream).await.ok()?;
        let mut frames = HandshakeStream(&mut stream);
        let first = frames.receive().await.ok().filter(|frame| frame.kind == FrameKind::JoinHello)?;
        let token = self.authenticate(&JoinHello::decode(first.body).ok()?, &binding, &from);
        let message = match token {
            Some(_) => "the called node has no fleet yet",
            None => "the called node has no fleet yet, and did not accept this join secret",
        };
        refuse(&mut frames, HandshakeError::RetryLater(message.into())).await.ok()?;
        if let Some(token) = token {
            let body = codec::encode(&(proof::make(&token.secret, Role::Waiting, &binding), &self.own));
            frames.send(&Frame::new(FrameKind::JoinProof, body)).await.ok()?;
        }
        drain(stream).await;
        Some(())
    }

    fn authenticate(&self, hello: &JoinHello, binding: &ChannelBinding, from: &str) -> Option<&Token> {
        if hello.token != SHARED || self.rate_limiter.retry_after(from).is_some() {
            return None;
        }
        let token = self
            .shared
            .as_ref()
            .filter(|token| proof::verify(&token.secret, Role::Joiner, binding, &hello.proof));
        if token.is_none() {
            self.rate_limiter.record_failure(from);
        }
        token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_proof_for_this_secret_role_and_session_shows_that_a_node_has_no_fleet() {
        let node = WaitingNode { node: NodeId(1), address: "a:1".into(), may_found: false };
        let read = |secret: &[u8], role, binding: ChannelBinding| {
            let body = codec::encode(&(proof::make(secret, role, &binding), &node));
            WaitingNode::verified(&Frame::new(FrameKind::JoinProof, body), b"secret", &[1; 32])
        };
        assert_eq!(read(b"secret", Role::Waiting, [1; 32]), Some(node.clone()));
        assert_eq!(read(b"other", Role::Waiting, [1; 32]), None);
        assert_eq!(read(b"secret", Role::Joiner, [1; 32]), None);
        assert_eq!(read(b"secret", Role::Member, [1; 32]), None);
        assert_eq!(read(b"secret", Role::Waiting, [2; 32]), None);
    }
}
