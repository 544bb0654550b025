//! Tests a mirror whose records have no timestamp, and share their segment with markers.

use std::time::Duration;

use catalog::{Action, MirrorStatus};
use test_client::batch::{BatchIdentity, Record};

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, append, mirror};
use crate::source_log::{config, configure, log_start, read, start_mirror};
use crate::world::TestFleet;

const KEY: &str = "retention.ms";

fn write(clusters: &Clusters, is_dated: bool) {
    let now_ms = clusters.clocks().wall.now_ms();
    let record = Record {
        key: Some(now_ms.to_string().into()),
        ..Record::new(if is_dated { now_ms } else { -1 }, "v")
    };
    append(&clusters.east, 0, &test_client::batch::write(&[record], BatchIdentity::NONE), now_ms);
}

/// Mirrors a compacted log that starts at offset 3, so that its prefix gets markers. It then keeps records for 200 s.
async fn start(is_dated: bool) -> TestFleet {
    let clusters = Clusters::new(1, Duration::ZERO);
    configure(&clusters.east, &[("cleanup.policy", "compact")]);
    (0..4).for_each(|_| write(&clusters, is_dated));
    clusters.east.with(|state| state.partition_mut(TOPIC, 0).expect("a partition").log.raise_start(3));
    let world = start_mirror(clusters).await;
    world.turn_delay_off();
    world.until("the copy", 60 * SECOND, || world.is_caught_up()).await;
    configure(&world.east, &[("cleanup.policy", "delete"), (KEY, "200000"), ("segment.ms", "20000")]);
    world
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_marker_does_not_date_the_later_records_without_a_timestamp() {
    let world = start(false).await;
    // The brokers apply retention 300 s after their start.
    for _ in 0..11 {
        tokio::time::sleep(30 * SECOND).await;
        write(&world, false);
    }
    tokio::time::sleep(40 * SECOND).await;
    assert!(log_start(&world.east) > 3);
    assert_eq!(read(&world.west), read(&world.east));

    world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
    let topic = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
    world.until("the stop", 60 * SECOND, || topic().status == MirrorStatus::Stopped).await;
    let remarks = topic().stop.as_ref().expect("a stop").remarks.join(" ");
    assert!(remarks.contains("retention.ms is -1 instead of the source's 200000"), "{remarks}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_with_timestamps_keeps_the_retention_of_its_source() {
    let world = start(true).await;
    tokio::time::sleep(20 * SECOND).await;
    assert_eq!(config(&world.west, KEY), "200000");
}
