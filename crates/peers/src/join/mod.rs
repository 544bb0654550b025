//! The protocol by which a node joins a fleet. The joiner and a member prove to each other that they know a
//! token's secret, and then the member's [`JoinGate`] decides.
//!
//! The protocol runs over TLS 1.3 without certificate verification. Each proof covers keying material that
//! only the two ends of the session know (RFC 8446 section 7.5), so a man in the middle cannot relay either
//! proof. The joiner sends its proof first, so an attacker who merely connects receives nothing to test
//! guesses against.
//!
//! ```text
//! joiner  token id, proof ──►
//!         ◄── proof                             member (or a rejection)
//!         node id, description, public key ──►
//!         ◄── certificate, authorities, members (or a rejection)
//! ```

mod client;
pub(crate) mod proof;
mod rate_limit;
pub(crate) mod server;
mod waiting;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use catalog::command::NodeDescription;
use catalog::{FleetId, NodeId};
use serde::{Deserialize, Serialize};

pub use client::{Channel, JoinSession, Joiner, join};
pub use waiting::{WaitingNode, WaitingServer};

use crate::handshake_error::HandshakeError;

/// The request that a joiner sends after both proofs have been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    pub node: NodeId,
    pub description: NodeDescription,
    /// The public key to certify. The joiner has proved that it holds the private key. The field is empty if
    /// the joiner needs no certificate.
    pub public_key: Arc<[u8]>,
    /// The id of the joiner's token, or `None` if it used the shared join secret.
    pub token: Option<Arc<str>>,
}

/// The response to a successful join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    pub fleet: FleetId,
    /// The joiner's certificate (DER), or `None` if nodes use operator-supplied certificates.
    pub certificate: Option<Arc<[u8]>>,
    /// The certificates (DER) of the authorities that the fleet trusts.
    pub authorities: Vec<Arc<[u8]>>,
    /// The members and their addresses, including the admitting member.
    pub members: Vec<(NodeId, Arc<str>)>,
}

pub type AdmitFuture = Pin<Box<dyn Future<Output = Result<Admitted, HandshakeError>> + Send>>;

/// Decides on a member which nodes may join.
pub trait JoinGate: Send + Sync {
    /// Returns a token's secret, or `None` for an unknown token. A used token still has its secret, because the
    /// response to its node may have been lost. [`crate::token::SHARED`] is the id of the shared join secret.
    fn secret(&self, token: &str) -> Option<Arc<[u8]>>;

    /// Durably adds the node as a member and signs its certificate. On failure, the error shows whether a
    /// retry can succeed. A node that was already admitted is admitted again.
    fn admit(&self, request: JoinRequest) -> AdmitFuture;
}

/// The reason why a join through one address failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The member could not be reached. A retry at this or another address may succeed.
    #[error("cannot reach a node at {address}: {why}")]
    Unreachable { address: String, why: String },
    /// The member rejected the join, and `why` is its message. A retry at this address will not succeed.
    #[error("{address} rejected the join request: {why}")]
    Refused { address: String, why: String },
    /// The member rejected the join temporarily, and `why` is its message. A retry may succeed.
    #[error("{address} cannot admit this node at the moment: {why}")]
    RetryLater { address: String, why: String },
    /// The peer has proved that it knows the secret and has no fleet. A retry may succeed.
    #[error("{address} has no fleet yet")]
    NoFleet { address: String, peer: WaitingNode },
    /// The peer does not know the secret, or the connection is being intercepted.
    #[error(
        "{address} did not prove that it knows the join secret: it is not a member of the fleet, or the \
         connection is being intercepted. This node did not send its join request"
    )]
    Unproven { address: String },
}

impl JoinError {
    /// Returns true if a retry at the same address may succeed.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::RetryLater { .. } | Self::NoFleet { .. })
    }
}
