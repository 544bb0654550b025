//! Changes the voters and learners of the Raft group at the coordinator's request.
//!
//! Each call makes one change, works only on the leader, and has a deadline. A change of voters passes
//! through a joint configuration. [`Inner::finish_change`] completes a change that was interrupted there.
//! [`catalog::voters`] decides which nodes should vote.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use catalog::voters::RaftMembers;
use catalog::{Action, CommandError, NodeId};
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, RaftMetrics, ServerState};
use tokio::time::timeout;

use crate::error::MemberError;
use crate::handle::{Consensus, Inner};
use crate::raft::Raft;

/// The timeout of one membership change, which takes two commits and at worst an election between them.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of entries that a member may lag behind and still count as caught up. It covers a short burst
/// of commands.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// A member that takes a snapshot over a narrow line responds once for each chunk.
const RESPONDED_WITHIN: Duration = Duration::from_secs(15);

impl Consensus {
    /// Returns the members of the Raft group as this node knows them. Only the leader reports any member as
    /// caught up.
    pub fn members(&self) -> RaftMembers {
        self.inner.members()
    }

    /// Returns the voters that have responded recently, but lack the entry at `index`. Only the leader knows any.
    pub fn responding_voters_below(&self, index: u64) -> Vec<NodeId> {
        let metrics = self.inner.raft.metrics().borrow().clone();
        let Some(matched) = &metrics.replication else { return Vec::new() };
        // A new leader knows no member's log before its first response.
        let is_below = |id: &u64| matched.get(id).copied().flatten().is_some_and(|last| last.index < index);
        let voters = metrics.membership_config.voter_ids();
        voters
            .filter(|id| is_below(id) && self.inner.rpc.seen_within(*id, RESPONDED_WITHIN))
            .map(NodeId)
            .collect()
    }

    /// Starts replicating the log to a node. [`RaftMembers::caught_up`] shows when the node has caught up.
    ///
    /// # Errors
    /// Fails if this node is not the leader, another change is in progress, or the node was removed.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), MemberError> {
        let inner = &self.inner;
        if inner.applied.borrow().catalog.fleet.removed.contains_key(&node) {
            return Err(MemberError::Removed(node));
        }
        let members = inner.members();
        if members.voters.contains(&node) || members.learners.contains(&node) {
            return Ok(());
        }
        inner.change(|raft| async move { raft.add_learner(node.0, BasicNode::default(), false).await }).await
    }

    /// Makes exactly these nodes the voters. Former voters become learners.
    ///
    /// # Errors
    /// Fails unless this node is the leader, this node remains a voter, and all new voters have caught up.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), MemberError> {
        let members = self.inner.members();
        if voters.is_empty() {
            return Err(MemberError::NoVoters);
        }
        if !voters.contains(&self.node_id()) {
            return Err(self.inner.self_removal_error());
        }
        if let Some(behind) = voters.difference(&members.voters).find(|id| !members.caught_up.contains(id)) {
            return Err(self.inner.not_leader_or(MemberError::NotCaughtUp(*behind)));
        }
        let voters = voters.iter().map(|id| id.0).collect();
        self.inner
            .change(|raft| async move {
                raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), true).await
            })
            .await
    }

    /// Removes a voter or learner from the group. Does nothing if the node is not a member.
    ///
    /// # Errors
    /// Fails if this node is not the leader, or if `node` is the leader or the only voter.
    pub async fn remove(&self, node: NodeId) -> Result<(), MemberError> {
        let members = self.inner.members();
        if node == self.node_id() {
            return Err(self.inner.self_removal_error());
        }
        let change = if members.voters.contains(&node) {
            ChangeMembers::RemoveVoters([node.0].into())
        } else if members.learners.contains(&node) {
            ChangeMembers::RemoveNodes([node.0].into())
        } else {
            return Ok(());
        };
        self.inner.change(|raft| async move { raft.change_membership(change, false).await }).await
    }
}

/// Returns the voters with which a new leader completes an interrupted change: the new set if it contains the
/// leader, and otherwise the old set.
///
/// A leader must not remove its own vote. If it then lost contact with the others, its log would be newer
/// than that of every eligible voter, and no node could be elected again.
fn final_voters(sets: &[BTreeSet<u64>], leader: u64) -> BTreeSet<u64> {
    let has_leader = |set: &&BTreeSet<u64>| set.contains(&leader);
    sets.iter().rev().find(has_leader).or(sets.last()).cloned().unwrap_or_default()
}

impl Inner {
    fn members(&self) -> RaftMembers {
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        // During a change of voters, the last set is the new one.
        let voters: BTreeSet<NodeId> =
            membership.get_joint_config().last().into_iter().flatten().map(|id| NodeId(*id)).collect();
        let nodes: BTreeSet<NodeId> = membership.nodes().map(|(id, _)| NodeId(*id)).collect();
        let learners = nodes.difference(&voters).copied().collect();
        let caught_up = nodes.iter().copied().filter(|id| self.caught_up(&metrics, *id)).collect();
        let raft_leader = metrics.current_leader.map(NodeId);
        RaftMembers { raft_leader, voters, learners, caught_up }
    }

    fn caught_up(&self, metrics: &RaftMetrics<u64, BasicNode>, node: NodeId) -> bool {
        if metrics.state != ServerState::Leader {
            return false;
        }
        if node.0 == self.identity.node_id {
            return true;
        }
        let matched = metrics.replication.as_ref().and_then(|held| held.get(&node.0)).copied().flatten();
        let held = matched.map_or(0, |log_id| log_id.index + 1);
        let last = metrics.last_log_index.map_or(0, |index| index + 1);
        held > 0 && held + CAUGHT_UP_ENTRIES >= last && self.rpc.seen_within(node.0, self.lease)
    }

    async fn change<F, T>(&self, change: impl FnOnce(Raft) -> F) -> Result<(), MemberError>
    where
        F: Future<Output = Result<T, RaftError<u64, ClientWriteError<u64, BasicNode>>>>,
    {
        let _permit = self.membership_changes.try_acquire().map_err(|_| MemberError::InProgress)?;
        match timeout(CHANGE_TIMEOUT, self.unless_closing(change(self.raft.clone()))).await {
            Ok(Some(Ok(_))) => Ok(()),
            Ok(Some(Err(RaftError::APIError(e)))) => Err(to_member_error(e)),
            Ok(Some(Err(RaftError::Fatal(_))) | None) => Err(MemberError::Stopped),
            Err(_) => Err(MemberError::Deadline),
        }
    }

    /// Completes a change of voters that the previous leader did not finish.
    pub(crate) async fn finish_change(self: Arc<Self>) {
        let (is_joint, goal) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let sets = metrics.membership_config.membership().get_joint_config();
            (sets.len() > 1, final_voters(sets, self.identity.node_id))
        };
        if is_joint {
            let finish = |raft: Raft| async move {
                raft.change_membership(ChangeMembers::ReplaceAllVoters(goal), true).await
            };
            match self.change(finish).await {
                Ok(()) => tracing::info!("consensus: completed an interrupted change of voters"),
                Err(error) => tracing::debug!(%error, "consensus: the change of voters is not complete yet"),
            }
        }
    }

    /// Rejects the removal of a node whose vote is needed for a quorum.
    ///
    /// Members that have applied a removal no longer serve the removed node. If its vote were still needed,
    /// the group could never commit the change that replaces it.
    pub(crate) fn check_removal_keeps_quorum(&self, action: &Action) -> Result<(), CommandError> {
        let Action::RemoveNode { node, .. } = action.inner() else { return Ok(()) };
        let applied = self.applied.borrow();
        if applied.catalog.nodes.len() == 1 {
            // The catalog has a more specific error for removing the last node.
            return Ok(());
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        // A node that was already removed is about to leave, so it does not count.
        let stays = |id: u64| !applied.catalog.fleet.removed.contains_key(&NodeId(id));
        let is_live = |id: u64| id == self.identity.node_id || self.rpc.seen_within(id, self.lease);
        let has_quorum_without = |voters: &BTreeSet<u64>| {
            let others = voters.iter().filter(|id| **id != node.0 && stays(**id) && is_live(**id));
            !voters.contains(&node.0) || others.count() > voters.len() / 2
        };
        if metrics.membership_config.membership().get_joint_config().iter().all(has_quorum_without) {
            return Ok(());
        }
        let name = applied.catalog.nodes.get(node).map_or("?", |node| &node.name);
        Err(CommandError::Illegal(format!(
            "node '{name}' is a voter, and without its vote the fleet has no majority of live voters. \
             Drain it and wait until other nodes are voters ('lockstep node list' shows them), or wait \
             until the unreachable voters are back"
        )))
    }

    /// Returns `NotLeader` if this node is not the leader, and `otherwise` if it is.
    fn not_leader_or(&self, otherwise: MemberError) -> MemberError {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        if metrics.state == ServerState::Leader {
            return otherwise;
        }
        MemberError::NotLeader { leader: metrics.current_leader.map(NodeId) }
    }

    fn self_removal_error(&self) -> MemberError {
        self.not_leader_or(MemberError::IsLeader)
    }
}

fn to_member_error(error: ClientWriteError<u64, BasicNode>) -> MemberError {
    match error {
        ClientWriteError::ForwardToLeader(to) => MemberError::NotLeader { leader: to.leader_id.map(NodeId) },
        ClientWriteError::ChangeMembershipError(e) => match e {
            ChangeMembershipError::InProgress(_) => MemberError::InProgress,
            ChangeMembershipError::EmptyMembership(_) => MemberError::NoVoters,
            ChangeMembershipError::LearnerNotFound(e) => MemberError::Unknown(NodeId(e.node_id)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One of three nodes is removed, and a node outside the new single-voter set becomes leader during the
    /// change.
    #[test]
    fn a_leader_never_completes_a_change_that_removes_its_own_vote() {
        let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1]));
        let sets = [old.clone(), new.clone()];
        assert_eq!(final_voters(&sets, 1), new);
        assert_eq!(final_voters(&sets, 3), old);
    }
}
