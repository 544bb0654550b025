//! Clusters on another continent: an answer takes a tenth of a second, and a topic has many partitions.

use std::time::Duration;

use actors::preflight::{self, MirrorRequest};
use tokio::time::Instant;

use crate::SECOND;
use crate::clusters::TOPIC;
use crate::world::World;

const ONE_WAY: Duration = Duration::from_millis(50);
const PARTITIONS: u32 = 200;
/// Some thousand in one fetch: the source has two brokers.
const MANY: u32 = 4_000;

/// Found by reading: partitions were asked one after the other, and the API gives up after 20 s.
#[tokio::test(start_paused = true)]
async fn what_a_mirror_would_do_is_known_within_two_seconds() {
    let world = World::start_apart(1, PARTITIONS, ONE_WAY).await;
    let catalog = world.group.catalog();
    let link = catalog.links.values().next().expect("a link");
    let request = MirrorRequest {
        source_topic: TOPIC.into(),
        mirror_topic: "copy".into(),
        replication_factor: None,
        configs: [("mirror.start.offset.spec".to_owned(), "latest".to_owned())].into(),
        adopt: false,
    };
    let begun = Instant::now();
    let plan = preflight::plan_mirror(world.dial(), &catalog, link, &request).await.expect("possible");
    assert_eq!(plan.source_logs.len(), PARTITIONS as usize);
    assert!(begun.elapsed() < 2 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_new_mirror_flows_within_five_seconds() {
    flows(PARTITIONS, ONE_WAY).await;
}

#[tokio::test(start_paused = true)]
async fn thousands_of_partitions_are_fetched_together() {
    flows(MANY, Duration::ZERO).await;
}

async fn flows(partitions: u32, distance: Duration) {
    let world = World::start_apart(1, partitions, distance).await;
    world.write_once();
    let all = || (0..partitions).all(|partition| world.mirror_end(partition) > 0);
    world.until("every partition flows", 5 * SECOND, all).await;
    world.is_exact(10 * SECOND).await;
}
