//! Decides when this node starts an election, and sends heartbeats while it is the Raft leader.
//!
//! openraft has no pre-vote. A partitioned node would raise its term repeatedly and depose a healthy leader
//! when it reconnects. This module therefore disables openraft's election timer, except in a single-voter
//! group, and implements pre-vote. A node first asks the voters whether they would vote for it. A voter
//! declines if it has recent contact with a leader or has a newer log. A pre-vote changes no state.
//!
//! A non-voter that has lost contact with the leader sends a pre-vote request to every known member, but
//! never starts an election. The request lets the node learn that it was removed while it was down, and lets
//! the members learn its new address if it has moved.
//!
//! [`step`] and [`has_majority`] make the decisions, and [`run`] carries them out. This module never casts a
//! vote.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::{BasicNode, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::handle::Inner;
use crate::network::DETOURS_AFTER;
use crate::network::wire::{RaftRequest, RaftResponse};
use crate::raft::LogId;

/// How often a single-voter group checks whether its state has changed.
const SOLE_VOTER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// This node's view of its Raft group.
#[derive(Debug)]
struct GroupView {
    me: u64,
    /// One set of voters, or two during a membership change (joint consensus).
    voters: Vec<BTreeSet<u64>>,
    has_other_members: bool,
    is_leader: bool,
    /// The time since this node last received a message from a leader or granted a vote.
    since_contact: Duration,
    /// True if the last contact was with an elected leader, and false if it was with a candidate.
    follows_leader: bool,
    last_log_id: Option<LogId>,
}

impl GroupView {
    /// Returns true if this node is the only voter.
    fn is_sole_voter(&self) -> bool {
        !self.voters.is_empty() && self.voters.iter().all(|voters| voters.iter().eq([&self.me]))
    }

    fn all_voters(&self) -> BTreeSet<u64> {
        self.voters.iter().flatten().copied().collect()
    }
}

#[derive(Clone, Copy, Debug)]
struct ElectionTiming {
    /// How long voters reject other candidates after a message from their leader.
    lease: Duration,
    /// How long a candidate has to collect its votes.
    vote_timeout: Duration,
    /// A random delay, chosen again for each election, so that two nodes rarely become candidates at once.
    jitter: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum ElectionStep {
    /// Let openraft elect the only voter automatically.
    AutoElect,
    SendHeartbeat,
    /// Do nothing for this long.
    Wait(Duration),
    PreVote,
    /// Send pre-vote requests only to make contact with the members.
    Announce,
}

fn step(view: &GroupView, timing: ElectionTiming) -> ElectionStep {
    if view.is_sole_voter() && !(view.is_leader && view.has_other_members) {
        return ElectionStep::AutoElect;
    }
    if view.is_leader {
        return ElectionStep::SendHeartbeat;
    }
    let is_voter = view.voters.iter().any(|voters| voters.contains(&view.me));
    let election_timeout =
        timing.jitter + if view.follows_leader || !is_voter { timing.lease } else { timing.vote_timeout };
    match election_timeout.checked_sub(view.since_contact) {
        Some(left) if !left.is_zero() => ElectionStep::Wait(left),
        _ if is_voter => ElectionStep::PreVote,
        _ => ElectionStep::Announce,
    }
}

/// Returns true if `votes` contains a majority of each set of voters.
pub(crate) fn has_majority(voters: &[BTreeSet<u64>], votes: &BTreeSet<u64>) -> bool {
    voters.iter().all(|set| set.intersection(votes).count() > set.len() / 2)
}

/// Runs until consensus stops or its last handle is dropped.
pub(crate) async fn run(inner: Weak<Inner>) {
    let started = Instant::now();
    let mut jitter = None;
    let Some((mut metrics, mut server)) =
        inner.upgrade().map(|inner| (inner.raft.metrics(), inner.raft.server_metrics()))
    else {
        return;
    };
    loop {
        let Some(inner) = inner.upgrade() else { return };
        server.mark_unchanged();
        let current_jitter = *jitter.get_or_insert_with(|| inner.random_jitter());
        let Some(view) = inner.view(started).await else { return };
        update_quorum_ack(&inner, &mut metrics);
        let step = step(&view, inner.timing(current_jitter));
        inner.raft.runtime_config().elect(view.is_sole_voter());
        let wait = match step {
            ElectionStep::AutoElect => SOLE_VOTER_CHECK_INTERVAL,
            ElectionStep::SendHeartbeat => {
                let Some(Ok(())) = inner.unless_closing(inner.raft.trigger().heartbeat()).await else {
                    return;
                };
                if view.voters.len() > 1 {
                    // The change runs in its own task. It needs a quorum, which needs this loop's heartbeats.
                    tokio::spawn(inner.clone().finish_change());
                }
                inner.heartbeat
            }
            ElectionStep::Wait(wait) => wait,
            ElectionStep::PreVote => {
                if inner.wins_pre_vote(&view).await {
                    jitter = None;
                    let Some(Ok(())) = inner.unless_closing(inner.raft.trigger().elect()).await else {
                        return;
                    };
                }
                inner.heartbeat
            }
            ElectionStep::Announce => {
                let mut requests = inner.send_pre_votes(&view, &inner.known_members(&view));
                while requests.join_next().await.is_some() {}
                inner.lease
            }
        };
        // Holding the reference during the wait would keep an unused group alive.
        drop(inner);
        tokio::select! {
            biased;
            changed = server.changed() => if changed.is_err() { return },
            () = sleep(wait) => {}
        }
    }
}

/// Records the time of the last quorum acknowledgement. openraft reports its age as of the moment when it
/// published the metrics, so only new metrics are used.
fn update_quorum_ack(inner: &Inner, metrics: &mut watch::Receiver<RaftMetrics<u64, BasicNode>>) {
    if metrics.has_changed().unwrap_or(false) {
        let since = metrics.borrow_and_update().millis_since_quorum_ack;
        inner.set_quorum_ack_age(since.map(Duration::from_millis));
    }
}

impl Inner {
    fn timing(&self, jitter: Duration) -> ElectionTiming {
        ElectionTiming { lease: self.lease, vote_timeout: self.vote_timeout, jitter }
    }

    /// Returns a random delay of up to one heartbeat interval.
    fn random_jitter(&self) -> Duration {
        let fraction = self.entropy.number() >> 32;
        self.heartbeat.mul_f64(fraction as f64 / f64::from(u32::MAX))
    }

    async fn view(&self, started: Instant) -> Option<GroupView> {
        let me = self.identity.node_id;
        let last = self.last_log();
        let view = self.read_raft_state(move |state| {
            let members = state.membership_state.effective().membership();
            let last_contact = state.vote_last_modified().map_or(started, |at| at.max(started));
            GroupView {
                me,
                voters: members.get_joint_config().clone(),
                has_other_members: members.nodes().any(|(id, _)| *id != me),
                is_leader: state.server_state == ServerState::Leader,
                since_contact: last_contact.elapsed(),
                follows_leader: state.vote_ref().is_committed(),
                last_log_id: last,
            }
        });
        self.unless_closing(view).await?.ok()
    }

    async fn wins_pre_vote(self: &Arc<Self>, view: &GroupView) -> bool {
        let is_stuck = view.since_contact >= DETOURS_AFTER;
        let detours =
            view.all_voters().into_iter().filter(|id| is_stuck && self.rpc.seen_within(*id, DETOURS_AFTER));
        self.rpc.set_detours(detours.collect());
        let mut votes = BTreeSet::from([view.me]);
        let mut requests = self.send_pre_votes(view, &view.all_voters());
        while !has_majority(&view.voters, &votes) {
            match requests.join_next().await {
                Some(response) => votes.extend(response.ok().flatten()),
                None => return false,
            }
        }
        true
    }

    /// Returns the voters and all members with a known address. A learner that has received no entries yet
    /// does not know the voters.
    fn known_members(&self, view: &GroupView) -> BTreeSet<u64> {
        let members = self.rpc.members().into_iter().map(|node| node.0);
        view.all_voters().into_iter().chain(members).collect()
    }

    /// Sends a pre-vote request to each target except this node. Each task returns the target's id if the
    /// target would vote for this node.
    fn send_pre_votes(self: &Arc<Self>, view: &GroupView, targets: &BTreeSet<u64>) -> JoinSet<Option<u64>> {
        let mut requests = JoinSet::new();
        for id in targets.iter().copied().filter(|id| *id != view.me) {
            let (calls, last, within) = (self.rpc.clone(), view.last_log_id, self.append_timeout);
            requests.spawn(async move {
                let response = calls.ask_voter(id, &RaftRequest::PreVote { last }, within).await;
                matches!(response, Ok(RaftResponse::PreVote(true))).then_some(id)
            });
        }
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn timing() -> ElectionTiming {
        ElectionTiming { lease: 700 * MS, vote_timeout: 500 * MS, jitter: 50 * MS }
    }

    fn view(voters: &[&[u64]]) -> GroupView {
        GroupView {
            me: 1,
            voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
            has_other_members: true,
            is_leader: false,
            since_contact: Duration::ZERO,
            follows_leader: true,
            last_log_id: None,
        }
    }

    #[test]
    fn pre_vote_starts_only_after_the_leader_lease_expires() {
        let silent = |ms| step(&GroupView { since_contact: ms * MS, ..view(&[&[1, 2, 3]]) }, timing());
        assert_eq!(silent(0), ElectionStep::Wait(750 * MS));
        assert_eq!(silent(749), ElectionStep::Wait(MS));
        assert_eq!(silent(750), ElectionStep::PreVote);
    }

    #[test]
    fn a_failed_election_is_retried_after_the_shorter_timeout() {
        let view = GroupView { since_contact: 550 * MS, follows_leader: false, ..view(&[&[1, 2, 3]]) };
        assert_eq!(step(&view, timing()), ElectionStep::PreVote);
    }

    #[test]
    fn a_non_voter_announces_itself_but_never_starts_an_election() {
        assert_eq!(step(&view(&[]), timing()), ElectionStep::Wait(750 * MS), "a new node waits to be added");
        for led in [true, false] {
            let silent = |ms| {
                step(
                    &GroupView { since_contact: ms * MS, follows_leader: led, ..view(&[&[2, 3, 4]]) },
                    timing(),
                )
            };
            assert_eq!(silent(700), ElectionStep::Wait(50 * MS));
            assert_eq!(silent(60_000), ElectionStep::Announce);
        }
    }

    #[test]
    fn a_leader_sends_heartbeats_even_if_it_has_only_learners() {
        assert_eq!(
            step(&GroupView { is_leader: true, ..view(&[&[1, 2, 3]]) }, timing()),
            ElectionStep::SendHeartbeat
        );
        assert_eq!(
            step(&GroupView { is_leader: true, ..view(&[&[1]]) }, timing()),
            ElectionStep::SendHeartbeat
        );
        assert_eq!(
            step(&GroupView { is_leader: true, has_other_members: false, ..view(&[&[1]]) }, timing()),
            ElectionStep::AutoElect
        );
    }

    #[test]
    fn while_voters_change_a_majority_of_both_sets_is_needed() {
        let sets = |sets: &[&[u64]]| view(sets).voters;
        let votes = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        assert!(has_majority(&sets(&[&[1, 2, 3]]), &votes(&[1, 2])));
        assert!(!has_majority(&sets(&[&[1, 2, 3]]), &votes(&[1, 4])));
        assert!(!has_majority(&sets(&[&[1, 2, 3, 4]]), &votes(&[1, 2])));
        assert!(!has_majority(&sets(&[&[1, 2, 3], &[1, 4, 5]]), &votes(&[1, 2])));
        assert!(has_majority(&sets(&[&[1, 2, 3], &[1, 4, 5]]), &votes(&[1, 2, 4])));
    }
}
