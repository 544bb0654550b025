//! Tests topics with many partitions on distant clusters, with a round-trip time of 100 ms.

use std::time::Duration;

use actors::lifecycle::preflight::{self, MirrorRequest};
use catalog::{Action, MirrorStatus};
use tokio::time::Instant;

use crate::SECOND;
use crate::clusters::{TOPIC, mirror};
use crate::world::TestFleet;

const ONE_WAY: Duration = Duration::from_millis(50);
const PARTITIONS: u32 = 200;
/// A partition count that puts about 2,000 partitions into one fetch request, because the source has two
/// brokers.
const MANY: u32 = 4_000;

/// The API times out after 20 s, so the partitions must not be queried one at a time.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn planning_a_mirror_takes_less_than_two_seconds() {
    let world = TestFleet::start_with_delay(1, PARTITIONS, ONE_WAY).await;
    let catalog = world.consensus.catalog();
    let link = catalog.links.values().next().expect("a link");
    let request = MirrorRequest {
        source_topic: TOPIC.into(),
        mirror_topic: "copy".into(),
        replication_factor: None,
        configs: [("mirror.start.offset.spec".to_owned(), "latest".to_owned())].into(),
        adopt: false,
        estimates_gaps: false,
    };
    let begun = Instant::now();
    let plan = preflight::MirrorPlanner::default()
        .plan(&world.clients(), &catalog, link, &request)
        .await
        .expect("a valid plan");
    assert_eq!(plan.source_logs.len(), PARTITIONS as usize);
    assert!(begun.elapsed() < 2 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_new_mirror_replicates_within_five_seconds() {
    assert_replicates(PARTITIONS, ONE_WAY).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn thousands_of_partitions_are_fetched_together() {
    assert_replicates(MANY, Duration::ZERO).await;
}

/// An aborted transaction at the source's end leaves such a run of markers in the mirror.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_that_ends_in_a_long_gap_fails_over_within_five_seconds() {
    let world = TestFleet::start_with_delay(1, 1, ONE_WAY).await;
    world.write_once();
    (0..200).for_each(|_| world.write_marker(0));
    world.until("the gap is filled", 60 * SECOND, || world.mirror_end(0) == 210).await;
    world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
    let current = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
    world.until("the stop", 5 * SECOND, || current().status == MirrorStatus::Stopped).await;
    let end = current().stop.as_ref().expect("a stop").ends[0];
    assert_eq!((end.records_end, end.source_end), (210, Some(210)));
}

async fn assert_replicates(partitions: u32, delay: Duration) {
    let world = TestFleet::start_with_delay(1, partitions, delay).await;
    world.write_once();
    let all = || (0..partitions).all(|partition| world.mirror_end(partition) > 0);
    world.until("every partition replicates", 5 * SECOND, all).await;
    world.wait_until_exact(10 * SECOND).await;
}
