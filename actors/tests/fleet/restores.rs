//! Tests that a restore deletes only the records that its plan has counted. A revert restores the destination's topic.

use actors::lifecycle::preflight::failback::whole_link::{PlannedTopic, submit_plans};
use test_client::batch::{BatchIdentity, Record, write};
use tokio::time::Instant;

use crate::SECOND;
use crate::budgets::revert;
use crate::clusters::{TOPIC, append, mirror};
use crate::fake_consensus::FakeCatalogPort;
use crate::world::{TestFleet, node};

/// Returns a link whose two partitions have stopped at offset 20. A client has then written to partition 0.
async fn diverged() -> TestFleet {
    let world = TestFleet::start(1, 2).await;
    world.write_once();
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    revert::fail_over(&world).await;
    write_to_destination(&world, 0);
    world
}

fn write_to_destination(world: &TestFleet, partition: u32) {
    let now_ms = world.west.with(|state| state.now_ms());
    let batch = write(&[Record::new(now_ms, "only here")], BatchIdentity::NONE);
    append(&world.west, partition, &batch, now_ms);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_write_to_any_partition_after_the_plan_keeps_the_topic() {
    for (written, expected_ends) in [(0, [22, 20]), (1, [21, 21])] {
        let world = diverged().await;
        let plans = revert::plan(&world).await;
        write_to_destination(&world, written);
        revert::start(&world, &plans, false);
        // With these plans the operation counts nothing again, so only the set-up can notice the write.
        let link = || world.consensus.catalog().links[&mirror().link].clone();
        let port = FakeCatalogPort { group: world.consensus.clone(), node: node(1) };
        let plans = plans.into_iter().map(|plan| PlannedTopic::swap(plan, Instant::now())).collect();
        submit_plans(&port, &link(), plans).await.expect("submitted");
        world.until("the revert has ended", 200 * SECOND, || link().running_operation().is_none()).await;
        assert_eq!([0, 1].map(|partition| world.mirror_end(partition)), expected_ends);
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn records_that_the_new_source_has_expired_count_as_lost() {
    let world = diverged().await;
    world.east.with(|state| state.partition_mut(TOPIC, 1).expect("a partition").log.raise_start(10));
    let plans = revert::plan(&world).await;
    let lost = Vec::from_iter(plans[0].partitions().iter().map(|partition| partition.ranges()));
    assert_eq!(lost, [[0..0, 20..21], [0..10, 20..20]]);
}
