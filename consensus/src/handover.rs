//! Transfers the Raft leadership before a planned stop, or to a voter with better network paths. That takes a few
//! round trips instead of an election timeout.
//!
//! The leader stops proposing, waits until the most up-to-date live voter has its whole log, and asks that
//! voter to start an election. In that election the voters do not wait for the leader's lease to expire
//! ([`crate::network`]). If the transfer fails, the leader continues to lead.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::{Node, NodeId, NodeState};
use openraft::{LogIdOptionExt, ServerState};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::election::has_majority;
use crate::handle::{Consensus, Inner};
use crate::network::wire::{RaftRequest, RaftResponse};

/// How long the successor has to catch up. A live voter lacks only a few entries and receives them within a
/// round trip.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to wait for the successor to take over, which needs two round trips and two durable commits.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(1);

impl Consensus {
    /// Transfers the leadership to another voter and returns the new leader. Returns `None` if this node is
    /// not the leader or no other voter takes over. Takes at most 2.5 s.
    pub async fn yield_leadership(&self) -> Option<NodeId> {
        self.yield_to(|_| true).await
    }

    /// Works like [`Self::yield_leadership`], but only an [outdated member](catalog::upgrade) may take over.
    pub async fn yield_to_outdated_member(&self) -> Option<NodeId> {
        let applied = self.watch().borrow().clone();
        self.yield_to(|id| applied.catalog.nodes.get(&id).is_some_and(Node::is_outdated)).await
    }

    /// Works like [`Self::yield_leadership`], but only `successor` may take over.
    pub async fn yield_to_voter(&self, successor: NodeId) -> Option<NodeId> {
        self.yield_to(|id| id == successor).await
    }

    async fn yield_to(&self, is_eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let inner = &self.inner;
        let successor = inner.successor(is_eligible)?;
        let _guard = TransferGuard::begin(inner);
        inner.hand_over_to(successor).await
    }
}

/// Blocks proposals until it is dropped, which also happens if the transfer is cancelled.
struct TransferGuard<'a>(&'a Inner);

impl<'a> TransferGuard<'a> {
    fn begin(inner: &'a Inner) -> Self {
        inner.set_transferring(true);
        Self(inner)
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.0.set_transferring(false);
    }
}

impl Inner {
    /// Returns true if a majority responds to this node. A successor checks that before it deposes the leader. The
    /// check also opens its connections, which between regions takes longer than a round of voting may.
    pub(crate) async fn reaches_majority(&self) -> bool {
        let members = self.raft.metrics().borrow().membership_config.clone();
        let mut responded = BTreeSet::from([self.identity.node_id]);
        let mut calls = JoinSet::new();
        for id in members.voter_ids().filter(|id| !responded.contains(id)) {
            let (rpc, within) = (self.rpc.clone(), self.lease);
            // A pre-vote changes no state, and a refusal is a response too.
            calls.spawn(async move {
                rpc.call(id, &RaftRequest::PreVote { last: None }, within).await.ok().map(|_| id)
            });
        }
        while !has_majority(members.membership().get_joint_config(), &responded) {
            let Some(response) = calls.join_next().await else { return false };
            responded.extend(response.ok().flatten());
        }
        true
    }

    /// Returns the live voter with the most log entries, preferring voters that are not about to stop.
    fn successor(&self, is_eligible: impl Fn(NodeId) -> bool) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let matched = metrics.replication.as_ref()?;
        metrics
            .membership_config
            .voter_ids()
            .filter(|id| *id != self.identity.node_id && self.rpc.seen_within(*id, self.lease))
            .filter(|id| is_eligible(NodeId(*id)))
            .max_by_key(|id| (self.successor_rank(NodeId(*id)), matched.get(id).copied().flatten()))
    }

    /// Ranks a node by how long it is expected to stay in the fleet. A removed node ranks lowest, because it
    /// would have to transfer the leadership again.
    fn successor_rank(&self, node: NodeId) -> u8 {
        match self.applied.borrow().catalog.nodes.get(&node).map(|node| node.state) {
            Some(NodeState::Active) => 2,
            Some(NodeState::Draining | NodeState::Stopping) => 1,
            None => 0,
        }
    }

    async fn hand_over_to(&self, successor: u64) -> Option<NodeId> {
        let mut metrics = self.raft.metrics();
        let caught_up = metrics.wait_for(|m| {
            let matched = m.replication.as_ref().and_then(|held| held.get(&successor)).copied().flatten();
            m.state != ServerState::Leader || matched.index() >= m.last_log_index
        });
        let vote = match timeout(CATCH_UP_TIMEOUT, caught_up).await {
            Ok(Ok(state)) if state.state == ServerState::Leader => state.vote,
            _ => return None,
        };
        let request = RaftRequest::TakeOver { vote };
        match self.rpc.call(successor, &request, TAKE_OVER_TIMEOUT).await {
            Ok(RaftResponse::TakesOver(true)) => {}
            _ => return None,
        }
        let me = self.identity.node_id;
        let new_leader = metrics.wait_for(|m| m.current_leader.is_some_and(|leader| leader != me));
        let state = timeout(TAKE_OVER_TIMEOUT, new_leader).await.ok()?.ok()?;
        state.current_leader.map(NodeId)
    }
}
