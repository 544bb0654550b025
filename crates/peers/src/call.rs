//! The interface between the code that calls a member and the transport that carries the call.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;

use crate::handshake_error::HandshakeError;

/// The service on the called member that handles a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Service {
    /// Consensus: log entries, votes, snapshots and forwarded commands.
    Raft = 1,
    /// The coordinator: heartbeats and leases.
    Fleet = 2,
    /// Status queries about the work that runs on the node.
    Status = 3,
    /// The keys of stored secrets. Only members at command level 18 or above know this service.
    Secrets = 4,
}

impl Service {
    /// Returns the metric label value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Fleet => "fleet",
            Self::Status => "status",
            Self::Secrets => "secrets",
        }
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        let services = [Self::Raft, Self::Fleet, Self::Status, Self::Secrets];
        services.into_iter().find(|service| *service as u8 == byte)
    }
}

pub type CallFuture = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>;
pub type ServeFuture = Pin<Box<dyn Future<Output = Bytes> + Send>>;

/// The maximum timeout of a call. A caller that needs longer must repeat the call.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Calls other members.
pub trait Call: Send + Sync {
    /// Sends `request` to the member's service and returns the response. The call fails after `within`, which
    /// is capped at [`CALL_TIMEOUT_MAX`]. A failed call may still have been served.
    fn call(&self, to: NodeId, service: Service, request: Bytes, within: Duration) -> CallFuture;

    /// Returns the members whose address is known.
    fn members(&self) -> Vec<NodeId> {
        Vec::new()
    }
}

/// Serves calls from other members. A service encodes its errors in the response bytes.
///
/// The future is dropped if it is still running shortly after the caller's deadline ([`crate::transport`]).
pub trait Serve: Send + Sync {
    fn serve(&self, from: NodeId, service: Service, request: Bytes) -> ServeFuture;
}

/// The reason why a call returned no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The node's address is unknown. The request was not sent.
    #[error("the address of node {0} is unknown")]
    NoAddress(NodeId),
    /// The connection could not be opened or was lost. If the request was sent, its outcome is in doubt.
    #[error("node {node} at {address} is unreachable: {why}")]
    Unreachable { node: NodeId, address: String, why: String },
    /// One node rejected the other because of its fleet, version, certificate or removal. The request was not
    /// sent.
    #[error("the handshake with node {node} at {address} failed: {why}")]
    Refused { node: NodeId, address: String, why: HandshakeError },
    #[error("node {node} did not respond within {within:?}")]
    Deadline { node: NodeId, within: Duration },
    /// The request was not sent.
    #[error("the request has {bytes} bytes, which exceeds the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    /// Too many calls to the node are in flight. The request was not served.
    #[error("node {0} is busy: too many calls are in flight")]
    Busy(NodeId),
    /// The node received the call but could not produce a response.
    #[error("node {node} could not serve the call: {why}")]
    NotServed { node: NodeId, why: String },
    #[error("this node is stopping")]
    Stopping,
}

impl CallError {
    /// Returns the metric label value.
    pub fn name(&self) -> &'static str {
        match self {
            Self::NoAddress(_) => "no_address",
            Self::Unreachable { .. } => "unreachable",
            Self::Refused { .. } => "refused",
            Self::Deadline { .. } => "deadline",
            Self::TooLarge { .. } => "too_large",
            Self::Busy(_) => "busy",
            Self::NotServed { .. } => "unanswered",
            Self::Stopping => "stopping",
        }
    }
}

/// The transport of a single-node fleet. It fails every call with `NoAddress`.
pub struct NoPeers;

impl Call for NoPeers {
    fn call(&self, to: NodeId, _: Service, _: Bytes, _: Duration) -> CallFuture {
        Box::pin(std::future::ready(Err(CallError::NoAddress(to))))
    }
}
