//! Tests when partitions are rebalanced across the nodes and when they stay in place.

use crate::world::{TestFleet, node};
use crate::{FRESH, SECOND};

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_moved_partition_stays_in_place_across_raft_leader_changes() {
    let world = TestFleet::start(2, 6).await;
    world.consensus.set_leader(None);
    tokio::time::sleep(SECOND).await;
    (0..6).for_each(|partition| world.reassign(partition, 2));
    tokio::time::sleep(SECOND).await;
    (0..6).for_each(|partition| world.reassign(partition, 1));
    let moved = tokio::time::Instant::now();
    for leader in [2, 1, 2] {
        world.consensus.set_leader(Some(node(leader)));
        tokio::time::sleep(15 * SECOND).await;
        assert!((0..6).all(|partition| world.owner(partition) == node(1)), "after {:?}", moved.elapsed());
    }
    world
        .until("the partitions are balanced", 30 * SECOND, || {
            (0..6).filter(|p| world.owner(*p) == node(2)).count() == 3
        })
        .await;
    assert!(moved.elapsed() >= 60 * SECOND);
}

/// Both nodes have the same number of partitions, but one node has nearly all of the traffic.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn partitions_are_balanced_by_measured_throughput() {
    let world = TestFleet::start(2, 4).await;
    let load = [world.produce(FRESH), world.produce_to(vec![0, 2], FRESH, 2_500)];
    world.wait_until_replicating().await;
    assert_eq!([0, 2].map(|partition| world.owner(partition)), [node(1); 2]);
    world.until("one of the two has moved", 120 * SECOND, || world.owner(0) != world.owner(2)).await;
    load.iter().for_each(|load| load.abort());
    world.wait_until_exact(10 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_idle_fleet_commits_no_commands() {
    let world = TestFleet::start(3, 6).await;
    // The mirror is recorded as open after its first minute.
    tokio::time::sleep(90 * SECOND).await;
    let before = world.consensus.entries();
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(world.consensus.entries(), before);
}
