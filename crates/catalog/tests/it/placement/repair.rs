//! Tests of placement for partitions that have no owner, or whose owner is lost, leaving or cut off from a
//! cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::placement::{HAND_OVER_MAX, HAND_OVERS_MAX, MOVES_MAX, MoveReason, PlacementPlan, STOPPING_MAX};
use catalog::*;

use super::fleet_model::{FleetModel, HAND_OVER, key, mirror};

/// Nodes 1 to 3, each with a third of `orders`.
fn three_node_fleet(partitions: u32) -> FleetModel {
    let mut world = FleetModel::with_nodes(3);
    world.topic("orders", partitions);
    world.settle();
    world
}

fn receivers(planned: &[placement::PlannedMove]) -> Vec<u64> {
    let mut nodes: Vec<_> = planned.iter().map(|p| p.step.node.0).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

#[test]
fn new_partitions_are_spread_and_the_plan_gives_the_reason() {
    let mut world = FleetModel::with_nodes(2);
    world.topic("orders", 3);
    let plan = world.plan();
    assert_eq!(
        plan.to_string(),
        "assign orders[0] -> 0000000000000001 (new), orders[1] -> 0000000000000002 (new), \
         orders[2] -> 0000000000000001 (new)"
    );
    world.propose(plan);
    world.advance(Duration::from_secs(1));
    world.set_node_state(1, NodeState::Draining);
    world.topic("clicks", 1);
    assert_eq!(
        world.plan().to_string(),
        "assign clicks[0] -> 0000000000000002 (new); hand over orders[0] -> 0000000000000002 \
         (owner-drains), orders[2] -> 0000000000000002 (owner-drains)"
    );
}

#[test]
fn long_plan_has_a_short_summary() {
    let mut world = FleetModel::with_nodes(1);
    world.topic("orders", 1_000);
    let line = world.plan().to_string();
    assert!(line.ends_with("(new) and 984 more"), "{line}");
    assert!(line.len() < 1_000, "{line}");
}

#[test]
fn nothing_moves_while_nobody_is_live() {
    let mut world = three_node_fleet(9);
    world.topic("clicks", 5);
    for node in 1..=3 {
        world.lost(node);
    }
    assert_eq!(world.plan(), PlacementPlan::default());
    for node in 1..=3 {
        world.unknown(node);
    }
    assert_eq!(world.plan(), PlacementPlan::default());
}

#[test]
fn nothing_goes_to_a_node_that_is_lost_unknown_drains_or_stops() {
    let mut world = FleetModel::with_nodes(5);
    world.lost(2);
    world.unknown(3);
    world.set_node_state(4, NodeState::Draining);
    world.set_node_state(5, NodeState::Stopping);
    world.topic("orders", 10);
    assert_eq!(receivers(&world.plan().assign), [1]);
}

#[test]
fn node_of_unknown_liveness_keeps_its_partitions() {
    let mut world = three_node_fleet(9);
    world.unknown(2);
    assert!(world.plan().is_empty());
}

#[test]
fn a_lost_nodes_partitions_go_to_the_others_at_once_and_evenly() {
    let mut world = three_node_fleet(3_000);
    world.lost(2);
    let plan = world.plan();
    assert_eq!((plan.assign.len(), plan.hand_over.len()), (1_000, 0));
    assert!(plan.assign.iter().all(|p| p.reason == MoveReason::OwnerLost));
    world.propose(plan);
    assert_eq!(world.counts(), [1_500, 0, 1_500]);
}

#[test]
fn a_removed_nodes_partitions_go_to_the_others() {
    let mut world = three_node_fleet(9);
    world.apply_ok(Action::RemoveNode { node: NodeId(2), lost: true });
    let plan = world.plan();
    assert!(plan.assign.iter().all(|p| p.reason == MoveReason::OwnerRemoved));
    assert_eq!(receivers(&plan.assign), [1, 3]);
    assert_eq!(plan.assign.len(), 3);
}

#[test]
fn no_plan_is_longer_than_a_command_may_be() {
    let mut world = FleetModel::with_nodes(2);
    world.topic("orders", 10_000);
    assert_eq!(world.plan().assign.len(), MOVES_MAX);
    world.settle();
    assert_eq!(world.counts(), [5_000, 5_000]);
}

#[test]
fn leaving_node_hands_over_in_bounded_steps() {
    for (duty, first, next) in
        [(NodeState::Stopping, 2 * STOPPING_MAX, 2 * STOPPING_MAX), (NodeState::Draining, HAND_OVERS_MAX, 0)]
    {
        let mut world = three_node_fleet(6_000);
        world.set_node_state(3, duty);
        let plan = world.plan();
        assert_eq!((plan.assign.len(), plan.hand_over.len()), (0, first), "{duty:?}");
        assert_eq!(receivers(&plan.hand_over), [1, 2]);
        world.propose(plan);
        assert!(world.plan().is_empty(), "those under way count");
        world.advance(HAND_OVER);
        assert_eq!(world.plan().hand_over.len(), next, "{duty:?}: only one that stops is in a hurry");
        world.settle();
        assert_eq!(world.counts(), [3_000, 3_000, 0]);
    }
}

#[test]
fn exiting_node_gives_its_remaining_partitions_to_its_current_receivers() {
    let mut world = three_node_fleet(6_000);
    let rest = |world: &FleetModel| -> Vec<command::Move> {
        let actions = placement::hand_over_remaining(&world.catalog, NodeId(3)).into_iter();
        let moves = actions.map(|action| match action {
            Action::HandOver { moves } => moves,
            other => panic!("{other:?}"),
        });
        moves.flatten().collect()
    };
    let takers = |moves: &[command::Move]| moves.iter().map(|step| step.node.0).collect::<BTreeSet<u64>>();
    let all = rest(&world);
    assert_eq!((all.len(), takers(&all)), (2_000, [1, 2].into()), "nothing is on its way");
    world.set_node_state(3, NodeState::Stopping);
    world.lost(2);
    let plan = world.plan();
    world.propose(plan);
    let (left, under_way) = (rest(&world), world.catalog.fleet.hand_overs.len());
    assert!((1..=STOPPING_MAX).contains(&under_way), "{under_way}");
    assert_eq!((left.len(), takers(&left)), (2_000 - under_way, [1].into()), "the other may be lost");
    world.apply_ok(Action::HandOver { moves: left });
    assert!(rest(&world).is_empty(), "all are on their way");
    world.advance(HAND_OVER);
    assert_eq!(world.counts(), [6_000, 0, 0]);
}

#[test]
fn stopping_node_hands_over_slowly_to_a_new_node_if_another_is_available() {
    for (nodes, to_young) in [(3, 8), (2, STOPPING_MAX)] {
        let mut world = FleetModel::with_nodes(nodes);
        world.topic("orders", 600);
        world.settle();
        world.live(2);
        world.set_node_state(1, NodeState::Stopping);
        let plan = world.plan();
        assert_eq!(plan.hand_over.len(), if nodes == 3 { 8 + STOPPING_MAX } else { STOPPING_MAX });
        let young = plan.hand_over.iter().filter(|planned| planned.step.node == NodeId(2));
        assert_eq!(young.count(), to_young);
    }
}

#[test]
fn the_only_live_node_keeps_what_it_has_when_it_drains() {
    let mut world = three_node_fleet(9);
    world.lost(1);
    world.lost(2);
    world.settle();
    world.set_node_state(3, NodeState::Draining);
    assert!(world.plan().is_empty());
    assert_eq!(world.counts(), [0, 0, 9]);
}

#[test]
fn node_that_cannot_reach_a_links_clusters_loses_its_partitions_and_gets_none() {
    let mut world = three_node_fleet(9);
    for partition in 0..9 {
        world.rate("orders", partition, 8_000_000);
    }
    world.unreached(&[3], &[]);
    assert!(world.plan().is_empty(), "it may pass");
    world.unreached(&[3], &[3]);
    let plan = world.plan();
    assert_eq!((plan.assign.len(), plan.hand_over.len()), (0, 3));
    assert!(plan.hand_over.iter().all(|p| p.reason == MoveReason::OwnerCutOff), "{plan}");
    assert_eq!(receivers(&plan.hand_over), [1, 2]);
    world.topic("clicks", 6);
    world.settle();
    assert_eq!(world.counts()[2], 0, "neither by count, nor by bytes per second, nor what is new");
    world.situation.unreachable.clear();
    world.settle();
    assert_eq!(world.counts(), [5, 5, 5]);
}

#[test]
fn cluster_unreachable_from_all_nodes_stops_balancing_but_not_repair() {
    let mut world = three_node_fleet(9);
    for partition in 0..3 {
        world.put("orders", partition, 1);
    }
    world.unreached(&[1, 2, 3], &[]);
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.lost(1);
    assert_eq!(receivers(&world.plan().assign), [2, 3]);
    world.lost(2);
    assert_eq!(receivers(&world.plan().assign), [3]);
}

#[test]
fn a_hand_over_to_a_node_that_is_lost_is_taken_back() {
    let mut world = three_node_fleet(9);
    let step =
        command::Move { mirror: mirror("orders"), partition: 0, node: NodeId(2), expected_epoch: Some(1) };
    world.apply_ok(Action::HandOver { moves: vec![step] });
    world.lost(2);
    let plan = world.plan();
    assert_eq!(
        plan.to_string().split("; ").nth(1),
        Some("hand over orders[0] -> 0000000000000001 (receiver-gone)")
    );
    world.propose(plan);
    assert!(world.catalog.fleet.hand_overs.is_empty());
    assert_eq!(world.catalog.owner(&key("orders", 0)), Some(NodeId(1)));
}

#[test]
fn unreleased_hand_over_is_cancelled_and_restarted_only_if_needed() {
    for drains in [false, true] {
        let mut world = three_node_fleet(9);
        if drains {
            world.set_node_state(1, NodeState::Draining);
        }
        let epoch = |world: &FleetModel| {
            world.catalog.mirror(&mirror("orders")).expect("there").partitions[0]
                .assignment
                .as_ref()
                .map(|a| a.epoch)
        };
        let (node, before) = (NodeId(2), epoch(&world));
        let step = command::Move { mirror: mirror("orders"), partition: 0, node, expected_epoch: before };
        world.apply_ok(Action::HandOver { moves: vec![step] });
        world.situation.handing_over.insert(key("orders", 0), world.situation.now);
        let of_it = |plan: &PlacementPlan| plan.to_string().matches("orders[0]").count();
        world.situation.now += HAND_OVER_MAX - Duration::from_millis(1);
        assert_eq!(of_it(&world.plan()), 0, "its owner may take so long");
        world.situation.now += Duration::from_millis(1);
        let plan = world.plan();
        assert!(plan.to_string().contains("orders[0] -> 0000000000000001 (not-released)"), "{plan}");
        world.propose(plan);
        assert!(!world.catalog.fleet.hand_overs.contains_key(&key("orders", 0)));
        assert!(epoch(&world) > before, "a release that is still on its way counts no more");
        world.situation.handing_over.clear();
        assert_eq!(of_it(&world.plan()), usize::from(drains));
    }
}

#[test]
fn a_draining_nodes_hand_over_to_a_node_that_is_lost_goes_to_another() {
    let mut world = three_node_fleet(9);
    world.set_node_state(1, NodeState::Draining);
    let plan = world.plan();
    world.propose(plan);
    let to_two = world.catalog.fleet.hand_overs.values().filter(|to| to.0 == 2).count();
    assert!(to_two > 0);
    world.lost(2);
    let plan = world.plan();
    let redirected = plan.hand_over.iter().filter(|p| p.reason == MoveReason::ReceiverGone);
    assert_eq!(redirected.clone().count(), to_two);
    assert!(redirected.clone().all(|p| p.step.node == NodeId(3)));
    world.propose(plan);
    world.lost(3);
    let plan = world.plan();
    assert!(plan.assign.is_empty(), "nobody is left who could take any: {plan}");
    assert!(plan.hand_over.iter().all(|p| p.step.node == NodeId(1)), "it keeps what it has: {plan}");
    world.propose(plan);
    assert!(world.plan().is_empty());
}

#[test]
fn lost_nodes_hand_overs_go_to_their_receivers() {
    let mut world = three_node_fleet(9);
    let step =
        command::Move { mirror: mirror("orders"), partition: 0, node: NodeId(3), expected_epoch: Some(1) };
    world.apply_ok(Action::HandOver { moves: vec![step] });
    world.lost(1);
    let plan = world.plan();
    let first = plan.assign.iter().find(|p| p.step.partition == 0).expect("assigned");
    assert_eq!(first.step.node, NodeId(3));
}

#[test]
fn busiest_partitions_move_first_and_failed_or_paused_ones_last() {
    let mut world = FleetModel::with_nodes(2);
    world.topic("clicks", 2);
    world.topic("orders", 4);
    for (topic, partition) in [("clicks", 0), ("clicks", 1), ("orders", 0), ("orders", 1), ("orders", 2)] {
        world.put(topic, partition, 1);
    }
    world.put("orders", 3, 1);
    world.apply_ok(Action::PauseMirror { mirror: mirror("clicks") });
    let message = "another producer wrote".into();
    let failure = Failure { error: MirrorError::ForeignWrite, offset: 1, message, at_ms: 1 };
    world.apply_ok(Action::FailPartition {
        mirror: mirror("orders"),
        partition: 0,
        assignment_epoch: 1,
        failure,
    });
    world.rate("orders", 3, 5_000);
    world.rate("orders", 2, 900);
    world.rate("orders", 0, 9_000);
    world.lost(1);
    let order: Vec<_> =
        world.plan().assign.iter().map(|p| (p.step.mirror.topic.to_string(), p.step.partition)).collect();
    let expected = [("orders", 3), ("orders", 2), ("orders", 1), ("orders", 0), ("clicks", 0), ("clicks", 1)];
    assert_eq!(order, expected.map(|(topic, partition)| (topic.to_owned(), partition)));
}

#[test]
fn a_lost_nodes_busy_partitions_are_shared_out_by_rate_as_well() {
    let mut world = FleetModel::with_nodes(3);
    world.topic("orders", 12);
    for partition in 0..12 {
        world.put("orders", partition, 3);
        world.rate("orders", partition, 1_000_000 * u64::from(partition));
    }
    world.lost(3);
    world.settle();
    assert_eq!(world.counts(), [6, 6, 0]);
    let rates = world.node_rates();
    assert!(rates[0].abs_diff(rates[1]) <= 2_000_000, "{rates:?}");
}

#[test]
fn new_node_does_not_get_all_partitions_of_a_lost_node() {
    let mut world = three_node_fleet(3_000);
    world.lost(1);
    world.settle();
    world.live(1);
    world.lost(2);
    let plan = world.plan();
    world.propose(plan);
    assert_eq!(world.counts(), [8, 0, 2_992]);
    let plan = world.plan();
    assert!(plan.is_empty(), "it has got what it may in its first second: {plan}");
    assert!(plan.replan_after.is_some_and(|again| again <= Duration::from_secs(1)));
    world.settle();
    assert_eq!(world.counts(), [1_500, 0, 1_500]);
}
