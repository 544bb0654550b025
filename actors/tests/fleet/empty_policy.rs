//! Tests a topic with an empty `cleanup.policy`, which neither retention nor compaction ever shortens.

use std::time::Duration;

use catalog::risks::RiskKind;

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, mirror};
use crate::source_log::{config, configure, log_bytes, log_start, read, start_mirror, write_keys};
use crate::world::TestFleet;

fn delete_records(clusters: &Clusters, offset: i64) {
    clusters.east.with(|state| state.partition_mut(TOPIC, 0).expect("a partition").log.raise_start(offset));
}

/// Mirrors a log that starts at offset 2,000, with a link that has this config.
async fn start(key: &str, value: &str) -> TestFleet {
    let mut clusters = Clusters::new(1, Duration::ZERO);
    clusters.link_configs.insert(key.into(), value.into());
    configure(&clusters.east, &[("cleanup.policy", ""), ("retention.ms", "1000")]);
    write_keys(&clusters, 0..2_000, Some("v"));
    write_keys(&clusters, ["same"; 30], Some("v"));
    delete_records(&clusters, 2_000);
    let world = start_mirror(clusters).await;
    world.until("the copy", 200 * SECOND, || world.is_caught_up()).await;
    world
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_prefix_beyond_the_limit_of_markers_is_filled_and_trimmed() {
    let world = start("gap.fill.markers.max", "100").await;
    tokio::time::sleep(10 * SECOND).await;
    assert_eq!(log_start(&world.west), 2_000, "{} bytes", log_bytes(&world.west));
    assert_eq!(read(&world.west), read(&world.east));
    assert_eq!(["cleanup.policy", "retention.ms"].map(|key| config(&world.west, key)), ["", "1000"]);
    let catalog = world.consensus.catalog();
    assert!(!catalog.mirror(&mirror()).expect("a mirror").risks.contains_key(&RiskKind::ForeignConfig));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_follows_the_log_start_of_its_source_on_request() {
    let world = start("log.start.offset.sync.enable", "true").await;
    delete_records(&world, 2_010);
    world.until("the trim", 20 * SECOND, || log_start(&world.west) == 2_010).await;
}
