//! Submits commands and serves reads on any node. The node forwards the request to the Raft leader, then
//! waits until it has applied the result locally.
//!
//! - A command reaches the log at most once. It is resent only if it was definitely not proposed.
//! - The leader checks that every member supports the command, and adds the timestamp.
//! - While the fleet has an [outdated member](catalog::upgrade), only the commands that complete the upgrade pass.
//! - A later read on the same node sees the caller's write.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Command, CommandError, Outcome, codec};
use openraft::ServerState;
use openraft::error::{CheckIsLeaderError, ClientWriteError, RaftError};
use peers::CallError;
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::SubmitError;
use crate::handle::Inner;
use crate::network::RpcError;
use crate::network::wire::{RaftRequest, RaftResponse, RemoteFailure, SubmitOutcome};
use crate::store::Applied;

/// The maximum size of an encoded command. It is far above the largest realistic command (assigning 100,000
/// partitions takes about 8 MB) and far below the codec's decoding limit.
pub(crate) const COMMAND_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The maximum size of a forwarded command, which must fit in one transport call of 8 MiB. The failback of
/// 20,000 topics with the longest names and ten partitions each takes about 7 MB.
const FORWARD_BYTES_MAX: usize = 8 * 1024 * 1024 - 1024;

/// The delay before the leader is looked up again. It is shorter than an election and longer than a round
/// trip.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The part of the caller's timeout that is reserved for the leader's response to travel back.
const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

impl Inner {
    /// Submits the action as a Raft entry of its own.
    pub(crate) async fn submit_entry(
        &self,
        action: Action,
        deadline: Instant,
    ) -> Result<Outcome, SubmitError> {
        loop {
            // The Raft leader may be the outdated member, which would not refuse the command.
            self.applied.borrow().catalog.check_upgraded(&action)?;
            let leader = self.wait_for_leader(deadline).await?;
            let attempted_at = Instant::now();
            let submitted = if leader == self.identity.node_id {
                self.propose_locally(action.clone(), deadline).await
            } else {
                self.forward_to_leader(leader, &action, deadline).await?
            };
            match submitted {
                SubmitOutcome::Applied { index, reply } => {
                    // The leader has applied the command. If this node does not apply it in time, the caller
                    // gets a timeout.
                    self.wait_until_applied(index, deadline).await?;
                    return Ok(reply?);
                }
                SubmitOutcome::Refused(rejection) => return Err(rejection.into()),
                // A leader takes this long only if the command has waited for its turn.
                SubmitOutcome::NotProposed(None)
                    if attempted_at.elapsed() > self.lease && Instant::now() + RETRY_DELAY >= deadline =>
                {
                    return Err(self.queue_timeout());
                }
                SubmitOutcome::NotProposed(_) => self.wait_before_retry(deadline).await?,
                SubmitOutcome::InDoubt if self.stopped().is_some() => return Err(SubmitError::Stopped),
                SubmitOutcome::InDoubt => return Err(SubmitError::Deadline),
            }
        }
    }

    /// Proposes the command if this node is the leader.
    pub(crate) async fn propose_locally(&self, action: Action, deadline: Instant) -> SubmitOutcome {
        let Ok(Ok(_permit)) = timeout_at(deadline, self.submits.acquire()).await else {
            return SubmitOutcome::NotProposed(None);
        };
        let (is_leader, leader) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            (metrics.state == ServerState::Leader, metrics.current_leader)
        };
        // A command proposed without a quorum would be in doubt, and would usually be lost.
        if !is_leader || self.is_transferring() || self.has_lost_quorum() {
            return SubmitOutcome::NotProposed(leader.filter(|id| *id != self.identity.node_id));
        }
        // A task of an outdated member could take a refusal to mean that it need not record its step. This outcome
        // makes it wait, as during an election.
        let is_of_task = !matches!(action, Action::OperatorRequest { .. } | Action::AuditedRequest { .. });
        if is_of_task && self.applied.borrow().catalog.check_upgraded(&action).is_err() {
            return SubmitOutcome::NotProposed(None);
        }
        let allowed = self.applied.borrow().catalog.may_propose(&action);
        if let Err(rejection) = allowed.and_then(|()| self.check_removal_keeps_quorum(&action)) {
            return SubmitOutcome::Refused(rejection);
        }
        let command = Command { at_ms: self.clock.now_ms(), action };
        if let Err(refusal) = check_size(codec::encode(&command).len(), COMMAND_BYTES_MAX) {
            return SubmitOutcome::Refused(refusal);
        }
        let proposed = self.unless_closing(self.raft.client_write(command));
        match timeout_at(deadline, proposed).await.ok().flatten() {
            Some(Ok(response)) => SubmitOutcome::applied(response.log_id.index, response.data),
            // A deposed leader returns this error in two cases: it did not propose the command, or its
            // successor truncated the command from this node's log. In the second case another node may still
            // have the command.
            Some(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => SubmitOutcome::InDoubt,
            // openraft returns `ChangeMembershipError` only for membership changes.
            Some(Err(
                RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) | RaftError::Fatal(_),
            ))
            | None => SubmitOutcome::InDoubt,
        }
    }

    async fn forward_to_leader(
        &self,
        leader: u64,
        action: &Action,
        deadline: Instant,
    ) -> Result<SubmitOutcome, SubmitError> {
        check_size(codec::encode(action).len(), FORWARD_BYTES_MAX)?;
        // The metrics still name a leader after it has died. A command sent to it would be in doubt.
        if !self.rpc.seen_within(leader, self.lease) {
            return Ok(SubmitOutcome::NotProposed(None));
        }
        let within = deadline.saturating_duration_since(Instant::now());
        let within_ms = u64::try_from(within.saturating_sub(RESPONSE_MARGIN).as_millis()).unwrap_or(u64::MAX);
        let request = RaftRequest::Submit { action: action.clone(), within_ms };
        Ok(forwarded_outcome(self.rpc.call(leader, &request, within).await))
    }

    pub(crate) async fn read(&self) -> Result<Arc<Applied>, SubmitError> {
        let deadline = Instant::now() + self.submit_timeout;
        loop {
            let leader = self.wait_for_leader(deadline).await?;
            let response = if leader == self.identity.node_id {
                let received = timeout_at(deadline, self.read_index()).await;
                received.unwrap_or(RaftResponse::Failed(RemoteFailure::NoQuorum))
            } else {
                let within = deadline.saturating_duration_since(Instant::now());
                let received = self.rpc.call(leader, &RaftRequest::ReadIndex, within).await;
                received.unwrap_or(RaftResponse::NotLeader(None))
            };
            match response {
                RaftResponse::ReadIndex(index) => return self.wait_until_applied(index, deadline).await,
                RaftResponse::Failed(RemoteFailure::Stopped(_)) if self.stopped().is_some() => {
                    return Err(SubmitError::Stopped);
                }
                _ => self.wait_before_retry(deadline).await?,
            }
        }
    }

    /// Returns the index that a reader must have applied to see every acknowledged command.
    ///
    /// In openraft 0.9 a restarted leader resumes as leader without appending a new entry. Commands
    /// acknowledged before the restart are in its log but may be beyond its known commit index, so the result
    /// includes the whole log.
    pub(crate) async fn read_index(&self) -> RaftResponse {
        // openraft would contact every other member and log an error for each one that does not respond.
        if self.has_lost_quorum() {
            return RaftResponse::Failed(RemoteFailure::NoQuorum);
        }
        match self.unless_closing(self.raft.get_read_log_id()).await {
            Some(Ok((read, _))) => {
                RaftResponse::ReadIndex(read.max(self.last_log()).map_or(0, |id| id.index))
            }
            Some(Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(to)))) => {
                RaftResponse::NotLeader(to.leader_id)
            }
            Some(Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)))) => {
                RaftResponse::Failed(RemoteFailure::NoQuorum)
            }
            Some(Err(RaftError::Fatal(_))) | None => {
                RaftResponse::Failed(RemoteFailure::Stopped(self.stopped().unwrap_or_default()))
            }
        }
    }

    /// Returns true if this node is or was the leader and no quorum has acknowledged it within the lease. A
    /// sole voter receives no acknowledgements and never loses its quorum.
    fn has_lost_quorum(&self) -> bool {
        let is_alone = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let mut voters = metrics.membership_config.membership().voter_ids();
            voters.all(|id| id == self.identity.node_id)
        };
        !is_alone && self.quorum_ack_age().is_some_and(|age| age > self.lease)
    }

    /// Returns the error for a command whose time has run out behind earlier commands.
    pub(crate) fn queue_timeout(&self) -> SubmitError {
        let leader = self.raft.metrics().borrow().current_leader;
        let has_leader = match leader {
            Some(leader) if leader == self.identity.node_id => !self.has_lost_quorum(),
            Some(leader) => self.rpc.seen_within(leader, self.lease),
            None => false,
        };
        if has_leader { SubmitError::Busy } else { SubmitError::NoLeader { leader: None } }
    }

    /// Waits until this node knows a leader.
    async fn wait_for_leader(&self, deadline: Instant) -> Result<u64, SubmitError> {
        let mut metrics = self.raft.metrics();
        let leader_elected = metrics.wait_for(|m| m.current_leader.is_some() || m.running_state.is_err());
        let state = timeout_at(deadline, leader_elected)
            .await
            .map_err(|_| SubmitError::NoLeader { leader: None })?
            .map_err(|_| SubmitError::Stopped)?;
        match state.current_leader {
            Some(leader) if state.running_state.is_ok() => Ok(leader),
            _ => Err(SubmitError::Stopped),
        }
    }

    async fn wait_before_retry(&self, deadline: Instant) -> Result<(), SubmitError> {
        if Instant::now() + RETRY_DELAY >= deadline {
            let leader = self.raft.metrics().borrow().current_leader;
            // The metrics still name a leader after it has died.
            let other =
                leader.filter(|id| *id != self.identity.node_id && self.rpc.seen_within(*id, self.lease));
            return Err(SubmitError::NoLeader { leader: other.map(catalog::NodeId) });
        }
        sleep(RETRY_DELAY).await;
        Ok(())
    }

    async fn wait_until_applied(&self, index: u64, deadline: Instant) -> Result<Arc<Applied>, SubmitError> {
        let mut applied = self.applied.clone();
        let reached = timeout_at(deadline, applied.wait_for(|applied| applied.index >= index)).await;
        match reached {
            Ok(Ok(applied)) => Ok(applied.clone()),
            Ok(Err(_)) => Err(SubmitError::Stopped),
            Err(_) => Err(SubmitError::Deadline),
        }
    }
}

/// Converts the response to a forwarded command into the command's outcome.
fn forwarded_outcome(response: Result<RaftResponse, RpcError>) -> SubmitOutcome {
    match response {
        Ok(RaftResponse::Submitted(submitted)) => submitted,
        Err(RpcError::Failed(node, RemoteFailure::Unreadable(_))) => {
            SubmitOutcome::Refused(unsupported_by_leader(node))
        }
        Err(e) if was_not_executed(&e) => SubmitOutcome::NotProposed(None),
        Ok(_) | Err(_) => SubmitOutcome::InDoubt,
    }
}

/// Returns true if the member definitely did not execute the request.
fn was_not_executed(error: &RpcError) -> bool {
    match error {
        RpcError::Call(e) => {
            matches!(e, CallError::NoAddress(_) | CallError::Refused { .. } | CallError::TooLarge { .. })
        }
        RpcError::Failed(_, failure) => match failure {
            RemoteFailure::Removed | RemoteFailure::Unreadable(_) | RemoteFailure::NoQuorum => true,
            // The member may have stopped partway through the request.
            RemoteFailure::Stopped(_) | RemoteFailure::Deadline | RemoteFailure::NotPassedOn => false,
        },
        RpcError::Unreadable(..) => false,
    }
}

/// Returns the error for a command that the leader cannot decode. A retry would fail in the same way.
fn unsupported_by_leader(leader: catalog::NodeId) -> CommandError {
    CommandError::Illegal(format!(
        "node {leader} is the Raft leader and runs a version of lockstep that does not support this \
         command: upgrade it first"
    ))
}

fn check_size(bytes: usize, max: usize) -> Result<(), CommandError> {
    if bytes <= max {
        return Ok(());
    }
    Err(CommandError::Invalid {
        field: "command".to_owned(),
        message: format!(
            "the size of {bytes} bytes exceeds the limit of {max}: split it into smaller commands"
        ),
    })
}

#[cfg(test)]
mod tests {
    use catalog::NodeId;

    use super::*;

    /// An outdated member forwards its commands without the check of `submit_entry`.
    #[tokio::test]
    async fn the_leader_postpones_a_task_of_an_outdated_member_and_refuses_its_operator() {
        let node = crate::Consensus::in_memory("new").await.expect("consensus");
        node.submit(Action::StartNode { node: NodeId(7), name: "old".into() }).await.expect("applied");
        let propose = |action| node.inner.propose_locally(action, Instant::now() + Duration::from_secs(5));
        let change = Action::DeleteCluster { name: "c".into() };
        let request = Action::OperatorRequest { via_node: NodeId(7), action: Box::new(change.clone()) };
        assert!(matches!(propose(change).await, SubmitOutcome::NotProposed(None)));
        let SubmitOutcome::Refused(refusal) = propose(request).await else { panic!("not refused") };
        assert!(refusal.to_string().contains("upgrade the remaining nodes"), "{refusal}");
    }

    #[test]
    fn a_command_that_an_older_leader_cannot_decode_is_rejected_without_retry() {
        let failed = |failure| forwarded_outcome(Err(RpcError::Failed(NodeId(7), failure)));
        let refused = failed(RemoteFailure::Unreadable("unknown request type".into()));
        let SubmitOutcome::Refused(rejection) = refused else { panic!("{refused:?}") };
        let message = rejection.to_string();
        assert!(
            message.contains("node 0000000000000007") && message.contains("upgrade it first"),
            "{message}"
        );
        assert!(matches!(failed(RemoteFailure::Removed), SubmitOutcome::NotProposed(None)));
        assert!(matches!(failed(RemoteFailure::Deadline), SubmitOutcome::InDoubt));
    }
}
