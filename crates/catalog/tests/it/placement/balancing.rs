//! Tests of partition moves that balance the load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::placement::{HAND_OVERS_MAX, MOVE_COOLDOWN, MoveReason, RECEIVER_MAX};
use catalog::*;

use super::fleet_model::{FleetModel, key_of_move, mirror};

const SECOND: Duration = Duration::from_secs(1);
const MIB: u64 = 1024 * 1024;

fn balanced(nodes: u64, partitions: u32) -> FleetModel {
    let mut world = FleetModel::with_nodes(nodes);
    world.topic("orders", partitions);
    world.settle();
    world
}

/// Returns a fleet in which node `i + 1` owns `counts[i]` movable partitions of `orders`.
fn uneven(counts: &[u32]) -> FleetModel {
    let mut world = FleetModel::with_nodes(counts.len() as u64);
    world.topic("orders", counts.iter().sum());
    let mut next = 0;
    for (node, count) in (1..).zip(counts) {
        for _ in 0..*count {
            world.put("orders", next, node);
            next += 1;
        }
    }
    world
}

#[test]
fn balanced_fleet_moves_nothing() {
    let world = balanced(3, 3_000);
    let plan = world.plan();
    assert!(plan.is_empty(), "{plan}");
    assert_eq!(plan.replan_after, Some(10 * SECOND), "rates change without a word");
}

#[test]
fn small_imbalance_moves_nothing() {
    assert!(uneven(&[4, 2]).plan().is_empty());
    assert!(uneven(&[1, 1, 0]).plan().is_empty(), "there is nothing to share");
    assert_eq!(uneven(&[5, 2]).plan().hand_over.len(), 1);
    assert!(uneven(&[1_010, 990]).plan().is_empty());
    let plan = uneven(&[1_050, 950]).plan();
    assert_eq!(plan.hand_over.len(), 50, "what has begun goes on to the end");
    assert!(plan.hand_over.iter().all(|p| p.reason == MoveReason::Count));
}

/// Each new owner restarts the wait for the prefix trim. If the partition moved every minute, no record would
/// ever be mirrored.
#[test]
fn compacted_mirror_does_not_move_while_it_waits_for_its_prefix_trim() {
    let mut world = uneven(&[5, 2]);
    let mut set = |policy: &str, settled| {
        let link = world.catalog.links.get_mut(&mirror("").link).expect("there");
        let topic = Arc::make_mut(link).mirrors.get_mut("orders").expect("there");
        let topic = Arc::make_mut(topic);
        topic.configs.insert("cleanup.policy".into(), policy.into());
        topic.partitions.iter_mut().for_each(|p| p.prefix = Some(Prefix { log_start: 9, settled }));
        world.plan().hand_over.len()
    };
    assert_eq!(set("compact", false), 0);
    assert_eq!(set("compact", true), 1);
    assert_eq!(set("delete", false), 1, "its records come meanwhile");
}

#[test]
fn node_without_partitions_gets_some_even_if_there_are_few() {
    let mut world = uneven(&[2, 2]);
    world.join(3);
    assert!(world.plan().is_empty(), "one that comes and goes takes nothing from others");
    world.settle();
    assert_eq!(world.counts().iter().min(), Some(&1), "{:?}", world.counts());
    assert!(world.plan().is_empty());
}

#[test]
fn partitions_do_not_move_during_a_promotion() {
    let mut world = uneven(&[5, 2]);
    let mirror = || mirror("orders");
    let producer = ProducerIdentity { producer_id: 1, producer_epoch: 0 };
    world.apply_ok(Action::MirrorReady {
        mirror: mirror(),
        destination_topic_id: TopicId([2; 16]),
        producer,
    });
    for partition in 0..5 {
        world.apply_ok(Action::SetPrefix { mirror: mirror(), partition, assignment_epoch: 1, log_start: 9 });
    }
    assert_eq!(world.plan().hand_over.len(), 1, "nobody waits for it yet");
    world.apply_ok(Action::PromoteMirror { mirror: mirror() });
    assert!(world.plan().hand_over.is_empty());
    world.apply_ok(Action::SettlePrefix { mirror: mirror(), partition: 3, log_start: 9 });
    let moves: Vec<u32> = world.plan().hand_over.iter().map(|planned| planned.step.partition).collect();
    assert_eq!(moves, [3]);
}

#[test]
fn in_flight_hand_overs_are_bounded_per_receiver_and_in_total() {
    let mut world = uneven(&[9_000, 0, 0, 0, 0, 0]);
    let plan = world.plan();
    assert_eq!(plan.hand_over.len(), HAND_OVERS_MAX);
    let mut received = BTreeMap::new();
    for planned in &plan.hand_over {
        *received.entry(planned.step.node).or_insert(0) += 1;
    }
    assert!(received.values().all(|count| *count <= RECEIVER_MAX), "{received:?}");
    world.propose(plan);
    assert!(world.plan().is_empty(), "those under way count");

    let mut world = uneven(&[3_000, 0]);
    let plan = world.plan();
    assert_eq!(plan.hand_over.len(), RECEIVER_MAX);
    world.propose(plan);
    assert!(world.plan().is_empty(), "those under way to it count");
}

#[test]
fn new_node_receives_partitions_slowly() {
    let mut world = balanced(2, 3_000);
    world.join(3);
    let plan = world.plan();
    assert_eq!(plan.hand_over.len(), 8);
    world.propose(plan);
    world.advance(SECOND / 2);
    let plan = world.plan();
    assert!(plan.is_empty(), "eight have come within its first second: {plan}");
    assert!(plan.replan_after.is_some_and(|again| again <= SECOND));
    world.advance(SECOND);
    assert_eq!(world.plan().hand_over.len(), 16);
}

#[test]
fn a_third_of_twenty_thousand_partitions_moves_to_a_node_that_joins_two_within_thirty_seconds() {
    let mut world = balanced(2, 20_000);
    world.join(3);
    let began = world.situation.now;
    world.changes.clear();
    while world.catalog.owned_by(NodeId(3)) < 6_666 {
        let plan = world.plan();
        world.propose(plan);
        world.advance(Duration::from_millis(100));
        assert!(world.situation.now - began < 30 * SECOND, "{:?}", world.counts());
    }
    println!("moved after {:?}", world.situation.now - began);
    assert_eq!(world.counts(), [6_667, 6_667, 6_666]);
    assert_eq!(world.changes.len(), 6_666, "each of them once");
}

#[test]
fn nobody_opens_a_thousand_partitions_in_a_second_however_fast_they_change_hands() {
    let mut world = balanced(2, 9_000);
    world.hand_over = Duration::from_millis(20);
    world.join(3);
    world.changes.clear();
    while world.catalog.owned_by(NodeId(3)) < 3_000 {
        let plan = world.plan();
        world.propose(plan);
        world.advance(world.hand_over);
    }
    let came: Vec<Duration> = world.changes.iter().map(|(at, ..)| *at).collect();
    let within_a_second =
        |from: &Duration| came.iter().filter(|at| (*from..*from + SECOND).contains(*at)).count();
    assert_eq!(came.iter().map(within_a_second).max(), Some(RECEIVER_MAX));
}

#[test]
fn nothing_is_balanced_until_every_members_liveness_is_known() {
    let mut world = balanced(3, 300);
    world.join(4);
    world.unknown(2);
    assert!(world.plan().is_empty());
    world.live(2);
    assert!(!world.plan().is_empty());
}

#[test]
fn nothing_is_balanced_while_repairs_are_pending() {
    let mut world = balanced(3, 300);
    world.join(4);
    world.lost(2);
    let plan = world.plan();
    assert_eq!((plan.assign.len(), plan.hand_over.len()), (100, 0));
}

#[test]
fn busy_partitions_are_shared_out_at_equal_counts() {
    let mut world = uneven(&[50, 50]);
    for partition in 0..50 {
        world.rate("orders", partition, MIB);
    }
    let plan = world.plan();
    assert!(plan.hand_over.iter().all(|p| p.reason == MoveReason::Rate), "{plan}");
    world.settle();
    assert_eq!(world.counts(), [50, 50]);
    let rates = world.node_rates();
    assert!(*rates.iter().max().expect("rates") <= 25 * MIB * 125 / 100, "{rates:?}");
}

#[test]
fn a_busy_partition_goes_alone_only_if_the_counts_allow_it() {
    for (counts, moves) in [([2, 2], 2), ([3, 2], 1)] {
        let mut world = uneven(&counts);
        world.rate("orders", 0, 8 * MIB);
        world.rate("orders", 1, 8 * MIB);
        let plan = world.plan();
        assert_eq!(plan.hand_over.len(), moves, "{plan}");
    }
}

#[test]
fn a_joining_node_gets_its_share_of_the_bytes_with_its_share_of_the_partitions() {
    let mut world = balanced(2, 600);
    for partition in 0..600 {
        world.rate("orders", partition, if partition % 10 == 0 { 10 * MIB } else { 10_000 });
    }
    world.settle();
    world.join(3);
    world.changes.clear();
    world.settle();
    assert_eq!(world.counts(), [200, 200, 200]);
    let rates = world.node_rates();
    assert!(*rates.iter().max().expect("rates") <= 200 * MIB * 125 / 100, "{rates:?}");
    assert!(world.changes.len() <= 220, "{} moves where 200 are needed", world.changes.len());
}

#[test]
fn one_partition_that_is_more_than_a_share_moves_nothing() {
    let mut world = uneven(&[10, 10]);
    world.rate("orders", 0, 500 * MIB);
    for partition in 1..20 {
        world.rate("orders", partition, MIB);
    }
    let plan = world.plan();
    assert!(plan.is_empty(), "{plan}");
}

#[test]
fn rates_that_differ_little_move_nothing_and_neither_do_small_ones() {
    let mut world = uneven(&[10, 10]);
    for partition in 0..20 {
        world.rate("orders", partition, if partition < 10 { 6 * MIB } else { 4 * MIB });
    }
    assert!(world.plan().is_empty(), "20 % above the mean");
    for partition in 0..20 {
        world.rate("orders", partition, if partition < 10 { 50_000 } else { 0 });
    }
    assert!(world.plan().is_empty(), "half a megabyte a second");
}

#[test]
fn no_partition_moves_twice_within_a_minute_however_rates_jump() {
    let mut world = balanced(3, 90);
    world.changes.clear();
    for round in 0..400u64 {
        for partition in 0..90u64 {
            let busy = (partition + round / 7) % 3 == round % 3;
            world.rate("orders", partition as u32, if busy { 8 * MIB } else { 1_000 });
        }
        let plan = world.plan();
        world.propose(plan);
        world.advance(SECOND);
    }
    let mut last: BTreeMap<PartitionKey, Duration> = BTreeMap::new();
    assert!(world.changes.len() > 10, "rates that jump like that move something");
    for (at, key, _) in &world.changes {
        if let Some(before) = last.insert(key.clone(), *at) {
            assert!(*at - before >= MOVE_COOLDOWN, "{key:?} moved {:?} after the last time", *at - before);
        }
    }
}

#[test]
fn first_assignment_allows_a_move_but_a_move_starts_a_cooldown() {
    let mut world = FleetModel::with_nodes(2);
    world.topic("orders", 100);
    let plan = world.plan();
    world.propose(plan);
    world.join(3);
    assert_eq!(world.plan().hand_over.len(), 8, "nothing ran before: nothing has moved");
    world.settle();
    assert_eq!(world.counts(), [34, 33, 33]);
    world.lost(2);
    let plan = world.plan();
    world.propose(plan);
    world.live(2);
    let just_moved = |step| world.situation.changed[&key_of_move(step)] == world.situation.now;
    let back = world.plan().hand_over;
    assert_eq!(back.len(), 8);
    assert!(!back.iter().any(|planned| just_moved(&planned.step)));
}

#[test]
fn node_failure_overrides_the_move_cooldown() {
    let mut world = balanced(2, 100);
    world.join(3);
    world.settle();
    world.lost(3);
    assert_eq!(world.plan().assign.len(), 33);
}
