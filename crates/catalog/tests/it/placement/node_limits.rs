//! Tests of the placement around nodes that have fallen behind.

use catalog::NodeId;
use catalog::placement::NodeLimit;

use super::fleet_model::{FleetModel, key};

const MIB: u64 = 1024 * 1024;
const NOTHING: NodeLimit = NodeLimit::Reduced { partitions: 0, bytes_per_second: 0 };

/// Returns three nodes with eight partitions each. Node 1 has the first eight.
fn fleet(rate: impl Fn(u32) -> u64) -> FleetModel {
    let mut world = FleetModel::with_nodes(3);
    world.topic("orders", 24);
    for partition in 0..24 {
        world.put("orders", partition, 1 + u64::from(partition / 8));
        world.rate("orders", partition, rate(partition));
    }
    world
}

fn limit_first(world: &mut FleetModel, limit: NodeLimit) -> Vec<usize> {
    world.situation.limits.insert(NodeId(1), limit);
    world.settle();
    world.counts()
}

#[test]
fn a_slow_node_keeps_what_fits_both_of_its_limits() {
    for (rate, expected) in [(MIB, [2, 11, 11]), (0, [4, 10, 10])] {
        let mut world = fleet(|_| rate);
        let limit = NodeLimit::Reduced { partitions: 4, bytes_per_second: 2 * MIB };
        assert_eq!(limit_first(&mut world, limit), expected);
        assert_eq!(world.changes.len(), 8 - expected[0]);
    }
}

#[test]
fn a_slow_node_receives_partitions_only_if_no_other_node_is_left() {
    let mut world = fleet(|_| MIB);
    limit_first(&mut world, NOTHING);
    world.topic("payments", 6);
    world.lost(2);
    world.settle();
    assert!(world.changes.iter().all(|(_, _, to)| *to != NodeId(1)));
    world.lost(3);
    world.settle();
    assert_eq!(world.counts(), [30, 0, 0]);
}

#[test]
fn a_returning_node_is_filled_up_to_its_limit() {
    let mut world = fleet(|_| MIB);
    limit_first(&mut world, NOTHING);
    for partitions in [1, 2, 4, 8] {
        assert_eq!(limit_first(&mut world, NodeLimit::Returning { partitions })[0], partitions);
    }
}

#[test]
fn a_probe_moves_the_second_busiest_partition_to_a_node_that_keeps_up() {
    let mut world = fleet(|partition| u64::from(partition % 8) * 100_000);
    world.situation.behind.insert(NodeId(2));
    assert_eq!(limit_first(&mut world, NodeLimit::Probing { partitions: 7 }), [7, 8, 9]);
    assert_eq!(world.owners()[&key("orders", 6)], NodeId(3));
}

#[test]
fn a_node_that_is_behind_does_not_count_as_idle() {
    let mut world = fleet(|partition| if partition < 8 { 0 } else { MIB });
    assert!(!world.plan().is_empty());
    world.situation.behind.insert(NodeId(1));
    assert!(world.plan().is_empty());
}
