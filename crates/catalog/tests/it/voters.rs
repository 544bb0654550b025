//! Tests of the planner that chooses Raft voters.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::placement::{NodeLiveness, PlacementInput};
use catalog::voters::{self, MembershipChange, RaftMembers, VOTER_REPLACE_AFTER};
use catalog::*;
use proptest::prelude::*;

#[derive(Clone, Debug)]
struct Group {
    catalog: Catalog,
    situation: PlacementInput,
    members: RaftMembers,
}

fn ids(nodes: &[u64]) -> BTreeSet<NodeId> {
    nodes.iter().map(|id| NodeId(*id)).collect()
}

fn set_voters(nodes: &[u64]) -> Option<MembershipChange> {
    Some(MembershipChange::SetVoters(ids(nodes)))
}

impl Group {
    /// Returns a group of `nodes` live members with ids from 1. The first of `voters` is the Raft leader.
    fn new(nodes: u64, voters: &[u64]) -> Self {
        let members = RaftMembers {
            raft_leader: voters.first().map(|id| NodeId(*id)),
            voters: ids(voters),
            learners: (1..=nodes).map(NodeId).filter(|id| !voters.contains(&id.0)).collect(),
            caught_up: (1..=nodes).map(NodeId).collect(),
        };
        let now = Duration::from_secs(1_000);
        let mut group = Self {
            catalog: Catalog::default(),
            situation: PlacementInput { now, ..PlacementInput::default() },
            members,
        };
        for node in 1..=nodes {
            group.admit(node);
        }
        group
    }

    fn apply_ok(&mut self, action: Action) {
        self.catalog.apply(Command { at_ms: 1, action }).expect("applied");
    }

    fn admit(&mut self, node: u64) {
        let (name, version) = (format!("n{node}").into(), "".into());
        let description = NodeDescription { name, address: None, level: fleet::LEVEL, version };
        let node = NodeId(node);
        self.apply_ok(match self.catalog.nodes.is_empty() {
            true => Action::RecordStart { node, description },
            false => Action::AdmitNode { node, description, token: None },
        });
        self.situation.nodes.insert(node, NodeLiveness::Live { since: Duration::ZERO });
    }

    fn lost(&mut self, node: u64, ago: Duration) {
        let since = self.situation.now - ago;
        self.situation.nodes.insert(NodeId(node), NodeLiveness::Lost { since });
    }

    fn set_node_state(&mut self, node: u64, duty: NodeState) {
        self.apply_ok(Action::SetNodeState { node: NodeId(node), state: duty });
    }

    fn remove(&mut self, node: u64) {
        self.apply_ok(Action::RemoveNode { node: NodeId(node), lost: true });
    }

    fn plan(&self) -> Option<MembershipChange> {
        voters::plan(&self.catalog, &self.situation, &self.members)
    }

    /// Applies a change as Raft does. A former voter becomes a learner, and live learners catch up.
    fn change(&mut self, change: MembershipChange) {
        let members = &mut self.members;
        match change {
            MembershipChange::AddLearner(id) => {
                assert!(!members.voters.contains(&id), "a voter isn't added");
                assert!(members.learners.insert(id), "a learner isn't added twice");
            }
            MembershipChange::SetVoters(voters) => {
                let everybody: BTreeSet<_> = members.voters.union(&members.learners).copied().collect();
                assert!(voters.is_subset(&everybody), "only who learns may vote");
                members.learners = everybody.difference(&voters).copied().collect();
                members.voters = voters;
                if members.raft_leader.is_some_and(|id| !members.voters.contains(&id)) {
                    members.raft_leader = None;
                }
            }
            MembershipChange::Remove(id) => {
                assert!(members.learners.remove(&id), "only a learner is removed")
            }
        }
        let live = members.learners.iter().filter(|id| self.situation.is_live(**id));
        members.caught_up = members.voters.iter().chain(live).copied().collect();
    }

    fn settle(&mut self) -> Vec<MembershipChange> {
        let mut changes = Vec::new();
        while let Some(change) = self.plan() {
            changes.push(change.clone());
            assert!(changes.len() <= 40, "no end: {changes:?}");
            self.change(change);
        }
        changes
    }

    fn has_live_majority(&self) -> bool {
        let live = self.members.voters.iter().filter(|id| self.is_live(**id)).count();
        live > self.members.voters.len() / 2
    }

    fn is_removed(&self, id: NodeId) -> bool {
        self.catalog.fleet.removed.contains_key(&id)
    }

    fn is_live(&self, id: NodeId) -> bool {
        self.members.raft_leader == Some(id) || self.situation.is_live(id)
    }
}

#[test]
fn one_and_two_members_have_one_voter_three_and_four_have_three_more_have_five() {
    assert_eq!((0..=9).map(voters::voter_count).collect::<Vec<_>>(), [1, 1, 1, 3, 3, 5, 5, 5, 5, 5]);
    for (nodes, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (9, 5)] {
        let mut group = Group::new(nodes, &[1]);
        group.settle();
        assert_eq!(group.members.voters.len(), voters, "of {nodes}");
        assert_eq!(group.members.learners.len() + voters, nodes as usize);
    }
}

#[test]
fn a_fleet_grows_by_learners_that_vote_once_they_have_caught_up() {
    let mut group = Group::new(1, &[1]);
    assert_eq!(group.plan(), None);
    group.admit(2);
    group.admit(3);
    assert_eq!(group.plan(), Some(MembershipChange::AddLearner(NodeId(2))));
    group.change(MembershipChange::AddLearner(NodeId(2)));
    assert_eq!(group.plan(), Some(MembershipChange::AddLearner(NodeId(3))));
    group.change(MembershipChange::AddLearner(NodeId(3)));
    group.members.caught_up = ids(&[1, 2]);
    assert_eq!(group.plan(), None, "never two voters, and 3 isn't fit yet");
    group.members.caught_up = ids(&[1, 2, 3]);
    assert_eq!(group.plan(), set_voters(&[1, 2, 3]));
}

#[test]
fn voters_stay_when_others_come() {
    let mut group = Group::new(4, &[4, 2, 3]);
    assert_eq!(group.plan(), None);
    group.admit(5);
    group.settle();
    assert_eq!(group.members.voters, ids(&[1, 2, 3, 4, 5]));
    group.admit(6);
    assert_eq!(group.settle(), [MembershipChange::AddLearner(NodeId(6))]);
}

#[test]
fn a_lost_voter_is_replaced_after_a_minute_by_a_live_learner_that_has_caught_up() {
    let mut group = Group::new(4, &[1, 2, 3]);
    group.lost(3, VOTER_REPLACE_AFTER - Duration::from_millis(1));
    assert_eq!(group.plan(), None);
    group.lost(3, VOTER_REPLACE_AFTER);
    assert_eq!(group.plan(), set_voters(&[1, 2, 4]));
    group.members.caught_up = ids(&[1, 2, 3]);
    assert_eq!(group.plan(), None, "4 isn't fit to vote");
    group.members.caught_up = ids(&[1, 2, 3, 4]);
    group.lost(4, Duration::ZERO);
    assert_eq!(group.plan(), None, "4 isn't live");
}

#[test]
fn a_quorum_never_shrinks_because_voters_are_lost() {
    let mut group = Group::new(5, &[1, 2, 3, 4, 5]);
    group.lost(4, 10 * VOTER_REPLACE_AFTER);
    group.lost(5, 10 * VOTER_REPLACE_AFTER);
    assert_eq!(group.plan(), None);
    group.remove(5);
    assert_eq!(
        group.settle(),
        [MembershipChange::SetVoters(ids(&[1, 2, 3])), MembershipChange::Remove(NodeId(5))]
    );
}

#[test]
fn replaced_voter_returns_as_a_learner() {
    let mut group = Group::new(4, &[1, 2, 3]);
    group.lost(3, VOTER_REPLACE_AFTER);
    group.settle();
    group.situation.nodes.insert(NodeId(3), NodeLiveness::Live { since: group.situation.now });
    assert_eq!(group.settle(), []);
    assert_eq!(group.members.learners, ids(&[3]));
}

#[test]
fn a_removed_voter_is_replaced_and_then_leaves_raft() {
    let mut group = Group::new(4, &[1, 2, 3]);
    group.remove(2);
    assert_eq!(
        group.settle(),
        [MembershipChange::SetVoters(ids(&[1, 3, 4])), MembershipChange::Remove(NodeId(2))]
    );
}

#[test]
fn of_two_that_are_left_the_raft_leader_votes() {
    let mut group = Group::new(3, &[3, 1, 2]);
    group.remove(1);
    assert_eq!(group.settle(), [MembershipChange::SetVoters(ids(&[3])), MembershipChange::Remove(NodeId(1))]);
}

#[test]
fn a_removed_voter_keeps_its_place_for_a_member_that_is_catching_up() {
    let mut group = Group::new(4, &[1, 2, 3]);
    group.members.caught_up = ids(&[1, 2, 3]);
    group.remove(3);
    assert_eq!(group.plan(), None);
    group.members.caught_up = ids(&[1, 2, 4]);
    assert_eq!(group.plan(), set_voters(&[1, 2, 4]));
}

#[test]
fn a_draining_voter_is_replaced_if_another_can_vote_and_stays_otherwise() {
    let mut group = Group::new(4, &[1, 2, 3]);
    group.set_node_state(1, NodeState::Draining);
    assert_eq!(group.plan(), set_voters(&[2, 3, 4]), "the Raft leader too");
    group.set_node_state(4, NodeState::Draining);
    assert_eq!(group.plan(), None);
    let mut group = Group::new(3, &[1, 2, 3]);
    group.set_node_state(2, NodeState::Draining);
    assert_eq!(group.plan(), None);
}

#[test]
fn only_voter_is_replaced_through_a_set_of_both_nodes() {
    let mut group = Group::new(2, &[1]);
    group.set_node_state(1, NodeState::Draining);
    assert_eq!(group.plan(), set_voters(&[1, 2]), "so that there is one to lead after it");
    group.members.caught_up = ids(&[1]);
    assert_eq!(group.plan(), None, "2 isn't fit to vote");
    group.members.caught_up = ids(&[1, 2]);
    group.members.voters = ids(&[1, 2]);
    group.members.learners.clear();
    assert_eq!(group.plan(), set_voters(&[2]), "which its consensus takes as: let 2 lead");
    group.lost(2, Duration::ZERO);
    assert_eq!(group.plan(), None, "2 couldn't lead");
    group.situation.nodes.insert(NodeId(2), NodeLiveness::Live { since: Duration::ZERO });
    group.members.raft_leader = Some(NodeId(2));
    assert_eq!(group.settle(), [MembershipChange::SetVoters(ids(&[2]))]);
    group.remove(1);
    assert_eq!(group.settle(), [MembershipChange::Remove(NodeId(1))]);
}

#[test]
fn all_voters_are_replaced_through_a_set_that_can_elect_a_leader() {
    let mut group = Group::new(8, &[1, 2, 3]);
    for node in 1..=3 {
        group.set_node_state(node, NodeState::Draining);
    }
    assert_eq!(group.plan(), set_voters(&[1, 4, 5, 6, 7, 8]), "else 1, 2 and 3 would lead in turns");
    group.change(MembershipChange::SetVoters(ids(&[1, 4, 5, 6, 7, 8])));
    assert_eq!(group.plan(), set_voters(&[4, 5, 6, 7, 8]));
}

#[test]
fn a_node_that_stops_for_a_restart_stays_a_voter_and_isnt_made_one() {
    let mut group = Group::new(4, &[1, 2, 3]);
    group.set_node_state(2, NodeState::Stopping);
    assert_eq!(group.plan(), None);
    group.set_node_state(4, NodeState::Stopping);
    group.lost(3, VOTER_REPLACE_AFTER);
    assert_eq!(group.plan(), None);
}

#[test]
fn no_voter_is_removed_without_a_live_majority() {
    let mut group = Group::new(4, &[1, 2, 3, 4]);
    group.lost(2, Duration::ZERO);
    group.lost(3, Duration::ZERO);
    group.remove(4);
    assert_eq!(group.plan(), None, "of 1, 2 and 3 only 1 is live");
}

#[test]
fn a_founder_that_the_catalog_doesnt_know_yet_stays_alone_in_raft() {
    let mut group = Group::new(0, &[1]);
    assert_eq!(group.plan(), None);
    group.members.learners = ids(&[2]);
    assert_eq!(group.plan(), None, "Raft's membership may be newer than the catalog");
}

#[test]
fn possibly_unreachable_member_is_added_last() {
    let mut group = Group::new(1, &[1]);
    for node in 2..=4 {
        group.admit(node);
    }
    group.lost(2, Duration::ZERO);
    group.situation.nodes.remove(&NodeId(3));
    let added = [4, 3, 2].map(|id| MembershipChange::AddLearner(NodeId(id)));
    assert_eq!(group.settle(), added);
}

#[derive(Clone, Debug)]
struct ArbitraryNode {
    votes: bool,
    learns: bool,
    caught_up: bool,
    is_removed: bool,
    duty: NodeState,
    /// The node's liveness: `None` if unknown, `Ok` if live, or `Err` with the seconds since it was lost.
    presence: Option<Result<(), u64>>,
}

fn any_node() -> impl Strategy<Value = ArbitraryNode> {
    let duty = prop_oneof![3 => Just(NodeState::Active), 1 => Just(NodeState::Draining), 1 => Just(NodeState::Stopping)];
    let presence =
        prop_oneof![5 => Just(Some(Ok(()))), 2 => (0u64..200).prop_map(|s| Some(Err(s))), 1 => Just(None)];
    let flags = (any::<bool>(), any::<bool>(), any::<bool>(), prop::bool::weighted(0.2));
    (flags, duty, presence).prop_map(|((votes, learns, caught_up, is_removed), duty, presence)| {
        ArbitraryNode { votes, learns, caught_up, is_removed, duty, presence }
    })
}

/// Generates a group in which member 1 is live and is the first Raft leader. As consensus enforces, member 1 is removed
/// only if the other members can continue without it.
fn any_group() -> impl Strategy<Value = Group> {
    (prop::collection::vec(any_node(), 0..9), any_node()).prop_map(|(nodes, first)| {
        let mut group = Group::new(1 + nodes.len() as u64, &[1]);
        group.members.learners.clear();
        for (id, node) in (2..).zip(nodes) {
            if node.votes {
                group.members.voters.insert(NodeId(id));
            } else if node.learns {
                group.members.learners.insert(NodeId(id));
            }
            if !node.caught_up {
                group.members.caught_up.remove(&NodeId(id));
            }
            group.set_node_state(id, node.duty);
            match node.presence {
                Some(Ok(())) => {}
                Some(Err(seconds)) => group.lost(id, Duration::from_secs(seconds)),
                None => drop(group.situation.nodes.remove(&NodeId(id))),
            }
            if node.is_removed {
                group.remove(id);
            }
        }
        group.set_node_state(1, first.duty);
        let stays = |id: &&NodeId| id.0 != 1 && group.situation.is_live(**id) && !group.is_removed(**id);
        let others = group.members.voters.iter().filter(stays);
        if first.is_removed
            && group.catalog.nodes.len() > 1
            && others.count() > group.members.voters.len() / 2
        {
            group.remove(1);
        }
        group
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn from_any_state_the_plan_ends_in_an_odd_number_of_members_by_way_of_live_majorities(
        mut group in any_group()
    ) {
        let began_live = group.has_live_majority();
        let mut changes = 0;
        loop {
            // Live learners catch up in time.
            group.members.caught_up.extend(group.members.learners.iter().filter(|id| group.situation.is_live(**id)));
            let Some(change) = group.plan() else {
                if group.lose_permanently() { continue } else { break }
            };
            changes += 1;
            prop_assert!(changes <= 20, "no end");
            if let MembershipChange::SetVoters(voters) = &change {
                let leads = group.members.raft_leader.expect("one leads");
                if !voters.contains(&leads) {
                    let next = group.successor(leads);
                    prop_assert!(next.is_some(), "nobody is to lead: {:?}", group);
                    group.members.raft_leader = next;
                    continue;
                }
                let is_transient = voters.len() % 2 == 0 && group.is_leaving(leads);
                prop_assert!(voters.len() % 2 == 1 || is_transient, "{:?}", voters);
                prop_assert!(voters.len() <= voters::VOTERS_MAX + usize::from(is_transient), "{:?}", voters);
                for added in voters.difference(&group.members.voters) {
                    prop_assert!(group.members.caught_up.contains(added) && group.situation.is_live(*added));
                }
            }
            group.change(change);
            prop_assert!(group.has_live_majority() || !began_live);
        }
        if began_live {
            let removed = |id: &NodeId| group.is_removed(*id);
            let members = &group.members;
            prop_assert!(members.voters.len() % 2 == 1 || !group.could_replace(), "{:?}", group);
            prop_assert!(!members.voters.iter().any(removed) || !group.could_replace(), "{:?}", group);
            prop_assert!(!members.learners.iter().any(removed));
            let known: BTreeSet<_> = members.voters.union(&members.learners).copied().collect();
            prop_assert!(group.catalog.nodes.keys().all(|id| known.contains(id)));
        }
    }
}

impl Group {
    /// Returns the voter to which the Raft leader transfers leadership, chosen as consensus does.
    fn successor(&self, leads: NodeId) -> Option<NodeId> {
        let others = self.members.voters.iter().filter(|id| **id != leads && self.situation.is_live(**id));
        others.copied().max_by_key(|id| {
            let duty = self.catalog.nodes.get(id).map(|node| node.state);
            (duty == Some(NodeState::Active), duty.is_some(), *id)
        })
    }

    /// Marks every node that is not live as lost long enough to be replaced. Returns false if nothing changed.
    fn lose_permanently(&mut self) -> bool {
        let before = self.situation.clone();
        let away: Vec<u64> =
            self.catalog.nodes.keys().filter(|id| !self.is_live(**id)).map(|id| id.0).collect();
        for id in away {
            self.lost(id, VOTER_REPLACE_AFTER);
        }
        self.situation != before
    }

    fn is_leaving(&self, id: NodeId) -> bool {
        self.catalog.nodes.get(&id).is_none_or(|node| node.state == NodeState::Draining)
    }

    /// Returns true if at least as many members are live as the fleet should have voters.
    fn could_replace(&self) -> bool {
        let live = self.catalog.nodes.keys().filter(|id| self.is_live(**id)).count();
        live >= voters::voter_count(self.catalog.nodes.len())
    }
}
