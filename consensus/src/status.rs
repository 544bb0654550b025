//! Reports the local consensus state without contacting other nodes.

use std::time::Duration;

use catalog::NodeId;
use openraft::error::Fatal;
use openraft::{BasicNode, Membership, RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::handle::{Consensus, Inner};
use crate::raft::LogId;

/// This node's local view of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub node_id: NodeId,
    pub node_name: String,
    /// True if this node considers itself the leader. A partitioned leader does too, so trust this only with
    /// a recent [`Status::millis_since_quorum_ack`].
    pub is_leader: bool,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_applied: u64,
    /// The time since a quorum last confirmed this node as leader, or `None` if this node is not the leader.
    /// It is 0 for a sole voter.
    pub millis_since_quorum_ack: Option<u64>,
    /// All voters, including both the old and the new ones during a change of voters.
    pub voters: Vec<NodeId>,
    /// The nodes that remain voters however a pending change ends. Count only these to decide whether the
    /// group can lose a voter.
    pub settled_voters: Vec<NodeId>,
    /// The reason why consensus has stopped on this node, if it has.
    pub stopped: Option<String>,
    /// True if a member has rejected this node as removed from the fleet. A removed id can never rejoin.
    pub removed: bool,
}

/// The state of this node's own leadership.
#[derive(Default)]
pub(crate) struct LeaderState {
    /// The last time at which a quorum is known to have confirmed this node as leader.
    quorum_acked_at: Option<Instant>,
    /// True during a leadership transfer, when this node proposes nothing.
    transferring: bool,
}

impl Consensus {
    pub fn status(&self) -> Status {
        let metrics = self.inner.raft.metrics().borrow().clone();
        let me = self.node_id();
        let stopped = self.inner.stopped();
        let running = stopped.is_none();
        let is_leader = running && metrics.state == ServerState::Leader;
        let voters = voters(&metrics);
        let since_ack =
            self.inner.quorum_ack_age().map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        // A sole voter receives no acknowledgements.
        let since_ack = if voters == [me] { Some(0) } else { since_ack };
        Status {
            node_id: me,
            node_name: self.inner.identity.node_name.clone(),
            is_leader,
            leader: metrics.current_leader.filter(|_| running).map(NodeId),
            term: metrics.current_term,
            last_applied: self.inner.applied.borrow().index,
            millis_since_quorum_ack: since_ack.filter(|_| is_leader),
            voters,
            settled_voters: settled_voters(self.inner.membership.borrow().membership()),
            stopped,
            removed: self.inner.rpc.removed(),
        }
    }
}

impl Inner {
    /// Returns the reason why consensus has stopped on this node, if it has.
    pub(crate) fn stopped(&self) -> Option<String> {
        if let Some(panic) = self.critical.failure() {
            return Some(self.failure.text().unwrap_or(panic));
        }
        let metrics = self.raft.metrics();
        let why = match metrics.borrow().running_state.clone() {
            // openraft does not report a panic. It only closes its metrics channel.
            Ok(()) if metrics.has_changed().is_err() => Some(Fatal::Panicked),
            Ok(()) => None,
            Err(fatal) => Some(fatal),
        };
        let why = why.or_else(|| self.closing.borrow().then_some(Fatal::Stopped))?;
        Some(self.failure.text().unwrap_or_else(|| match why {
            Fatal::Stopped => "shut down".to_owned(),
            other => format!(
                "consensus on {} failed ({other}): see the log for details. Restart the node, and if it \
                 fails again, let it join again as a new node",
                self.path.display()
            ),
        }))
    }

    /// Returns the id of this node's last log entry.
    pub(crate) fn last_log(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow().last_log
    }

    /// Returns the time since a quorum confirmed this node as leader. The value keeps growing if openraft
    /// hangs.
    pub(crate) fn quorum_ack_age(&self) -> Option<Duration> {
        self.leader_state.lock().quorum_acked_at.map(|at| at.elapsed())
    }

    /// Records the age of the last quorum acknowledgement. The leader calls this on each heartbeat with
    /// openraft's latest metrics, which are at most one heartbeat old.
    pub(crate) fn set_quorum_ack_age(&self, since: Option<Duration>) {
        self.leader_state.lock().quorum_acked_at = since.map(|since| Instant::now() - since);
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.leader_state.lock().transferring
    }

    pub(crate) fn set_transferring(&self, transferring: bool) {
        self.leader_state.lock().transferring = transferring;
    }
}

fn voters(metrics: &RaftMetrics<u64, BasicNode>) -> Vec<NodeId> {
    metrics.membership_config.membership().voter_ids().map(NodeId).collect()
}

/// Returns the voters that are in every set of the joint configuration.
fn settled_voters(committed: &Membership<u64, BasicNode>) -> Vec<NodeId> {
    let sets = committed.get_joint_config();
    committed.voter_ids().filter(|id| sets.iter().all(|set| set.contains(id))).map(NodeId).collect()
}
