//! Raft requests between the members of the group.
//!
//! - `wire`: the message types. They belong to this crate, and openraft's errors are never sent.
//! - `client`: sends openraft's requests to one member over [`peers::Call`].
//! - `transfer`: sends a large append in parts.
//! - `server`: serves the requests of other members.
//! - `detour`: asks for a vote through another voter.
//!
//! The `peers` crate manages addresses and connections. This module never retries, because openraft does.

mod client;
mod detour;
mod no_peers;
mod server;
mod transfer;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;
use catalog::codec;
use parking_lot::Mutex;
use peers::{Call, CallError, Service};
use tokio::time::Instant;

use crate::raft::Vote;
use wire::{RaftRequest, RaftResponse, RemoteFailure};

pub(crate) use client::RaftClientFactory;
pub(crate) use detour::DETOURS_AFTER;
pub(crate) use no_peers::NoTransport;
pub(crate) use server::AppendAssembler;

/// The maximum payload of one call. The transport allows 8 MiB, but a heartbeat may have to wait behind a call.
pub(crate) const CALL_BYTES_MAX: usize = 512 * 1024;

/// A contact of this age makes room for a new member's, because it may be that of a removed member. No decision reads one
/// that is older than an election takes.
const CONTACT_KEPT_FOR: Duration = Duration::from_secs(3_600);

/// Sends this node's requests, and tracks what it has learned from contact with other members.
#[derive(Clone)]
pub(crate) struct Rpc {
    peers: Arc<dyn Call>,
    contacts: Arc<Mutex<MemberContacts>>,
}

#[derive(Default)]
struct MemberContacts {
    /// The time of the last request or response from each member.
    last_seen: BTreeMap<u64, Instant>,
    /// True once a member has reported that this node was removed from the fleet.
    removed: bool,
    /// The vote of the leader that asked this node to take over.
    transfer_from: Option<Vote>,
    /// The voters through which this node also asks for votes.
    detours: Vec<u64>,
}

/// An error from a request to another member.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RpcError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("node {0} sent a response that this build cannot decode")]
    Unreadable(NodeId, #[source] Option<codec::CodecError>),
    #[error("node {0}: {1}")]
    Failed(NodeId, RemoteFailure),
}

impl Rpc {
    pub(crate) fn new(peers: Arc<dyn Call>) -> Self {
        Self { peers, contacts: Arc::default() }
    }

    pub(crate) async fn call(
        &self,
        to: u64,
        request: &RaftRequest,
        within: Duration,
    ) -> Result<RaftResponse, RpcError> {
        self.send(to, codec::encode(request).into(), within).await
    }

    /// Returns the members whose address is known.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.peers.members()
    }

    async fn send(&self, to: u64, request: Bytes, within: Duration) -> Result<RaftResponse, RpcError> {
        let node = NodeId(to);
        let response = self.peers.call(node, Service::Raft, request, within).await?;
        self.mark_seen(to);
        match codec::decode(&response) {
            Ok(RaftResponse::Failed(failure)) => {
                if failure == RemoteFailure::Removed {
                    self.contacts.lock().removed = true;
                }
                Err(RpcError::Failed(node, failure))
            }
            Ok(reply) => Ok(reply),
            Err(e) => Err(RpcError::Unreadable(node, Some(e))),
        }
    }

    pub(crate) fn mark_seen(&self, from: u64) {
        let last_seen = &mut self.contacts.lock().last_seen;
        if last_seen.insert(from, Instant::now()).is_none() {
            last_seen.retain(|_, at| at.elapsed() < CONTACT_KEPT_FOR);
        }
    }

    pub(crate) fn seen_within(&self, node: u64, age: Duration) -> bool {
        self.contacts.lock().last_seen.get(&node).is_some_and(|at| at.elapsed() <= age)
    }

    pub(crate) fn removed(&self) -> bool {
        self.contacts.lock().removed
    }

    pub(crate) fn set_transfer_from(&self, leader_vote: Option<Vote>) {
        self.contacts.lock().transfer_from = leader_vote;
    }

    /// Returns the vote of the leader that requested this election, if the election is a leadership transfer.
    fn transfer_for(&self, candidate_vote: &Vote) -> Option<Vote> {
        let term = candidate_vote.leader_id().term;
        self.contacts.lock().transfer_from.filter(|leader_vote| leader_vote.leader_id().term + 1 == term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_contacts_of_former_members_do_not_accumulate() {
        let rpc = Rpc::new(Arc::new(NoTransport));
        for node in 1..=5 {
            tokio::time::advance(CONTACT_KEPT_FOR / 2).await;
            rpc.mark_seen(node);
        }
        assert!(rpc.contacts.lock().last_seen.keys().eq(&[4, 5]));
    }
}
