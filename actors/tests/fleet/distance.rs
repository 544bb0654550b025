//! Tests a fleet of which one node is 80 ms from the clusters.

use std::time::Duration;

use tokio::time::sleep;

use crate::SECOND;
use crate::clusters::Clusters;
use crate::world::{TestFleet, node};

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_partition_moves_to_the_near_node_at_its_first_gap_and_stays_there() {
    let world = TestFleet::without_engines(2, Clusters::new(4, Duration::ZERO));
    world.run_node(1, world.dial()).await;
    world.run_node(2, world.dial_with_delay(Duration::from_millis(40))).await;
    world.write_once();
    sleep(30 * SECOND).await;
    assert_eq!([1, 3].map(|partition| world.owner(partition)), [node(2); 2]);

    world.write_marker(1);
    world.write_once();
    world.until("the move", 15 * SECOND, || world.owner(1) == node(1)).await;
    let moved = world.assignment(1);
    world.consensus.set_leader(Some(node(2)));
    sleep(90 * SECOND).await;
    assert_eq!((world.assignment(1), world.owner(3)), (moved, node(2)));
    assert!(world.is_caught_up());
}
