//! Tests a mirror that takes more bytes than its source, under the source's `retention.bytes`.

use std::time::Duration;

use actors::lifecycle::preflight::after_delete;
use broker::{Caller, Fault};
use catalog::{Action, MirrorStatus};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, mirror};
use crate::source_log::{config, configure, log_bytes, log_start, read, start_mirror, write_keys};
use crate::world::TestFleet;

const KEY: &str = "retention.bytes";
const LIMIT: u64 = 20_000;

/// The brokers apply retention twice a second, so that a short time under the limit shows.
fn clusters(policy: &str, offers_sizes: bool) -> Clusters {
    let clusters = Clusters::new(1, Duration::ZERO);
    clusters.west.with(|state| state.settings.offers_log_sizes = offers_sizes);
    for cluster in [&clusters.east, &clusters.west] {
        cluster.with(|state| state.settings.retention_check_ms = 500);
    }
    configure(
        &clusters.east,
        &[("cleanup.policy", policy), ("segment.ms", "1000"), (KEY, &LIMIT.to_string())],
    );
    clusters
}

async fn start(clusters: Clusters) -> TestFleet {
    // The first retention check is still due after the default interval.
    tokio::time::sleep(301 * SECOND).await;
    let world = start_mirror(clusters).await;
    world.until("the copy", 60 * SECOND, || world.is_caught_up()).await;
    world
}

/// Mirrors a source of about 3 kB whose gaps take about 55 kB of markers. It is no longer compacted.
async fn outgrown(offers_sizes: bool) -> TestFleet {
    let clusters = clusters("compact", offers_sizes);
    for round in 0..10 {
        let repeated = (0..80).map(|_| "repeated".to_owned());
        write_keys(&clusters, (0..10).map(|key| format!("{round}-{key}")).chain(repeated), Some("v"));
        tokio::time::sleep(2 * SECOND).await;
    }
    tokio::time::sleep(20 * SECOND).await;
    configure(&clusters.east, &[("cleanup.policy", "delete")]);
    let world = start(clusters).await;
    tokio::time::sleep(2 * SECOND).await;
    write_keys(&world, ["last"], Some("v"));
    tokio::time::sleep(5 * SECOND).await;
    for cluster in [&world.east, &world.west] {
        cluster.with(|state| state.settings.retention_check_ms = 4_000);
    }
    assert_eq!(read(&world.west).len(), read(&world.east).len(), "the mirror has deleted records");
    assert!(log_bytes(&world.east) < LIMIT / 2 && log_bytes(&world.west) > 2 * LIMIT);
    world
}

async fn write_kilobytes(world: &TestFleet, kilobytes: usize) {
    for key in 0..kilobytes {
        write_keys(world, [key], Some(&"v".repeat(1_000)));
        tokio::time::sleep(2 * SECOND).await;
    }
    tokio::time::sleep(100 * SECOND).await;
}

/// Returns the remarks of the stop.
async fn stop(world: &TestFleet, action: Action) -> String {
    world.consensus.apply(action).expect("accepted");
    let topic = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
    world.until("the stop", 60 * SECOND, || topic().status == MirrorStatus::Stopped).await;
    tokio::time::sleep(5 * SECOND).await;
    topic().stop.as_ref().expect("a stop").remarks.join(" ")
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_with_markers_deletes_by_size_only_what_its_source_has_deleted() {
    for offers_sizes in [true, false] {
        let world = outgrown(offers_sizes).await;
        write_kilobytes(&world, 18).await;
        assert!((1..=log_start(&world.east)).contains(&log_start(&world.west)));
        assert!(log_bytes(&world.west) < LIMIT * 3 / 2, "{} bytes", log_bytes(&world.west));
        write_kilobytes(&world, 60).await;
        tokio::time::sleep(360 * SECOND).await;
        assert!(log_start(&world.west) <= log_start(&world.east));
        assert!(log_bytes(&world.west) < LIMIT * 5 / 4, "{} bytes", log_bytes(&world.west));
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_source_that_is_emptied_leaves_its_mirror_the_bytes_of_the_limit() {
    let world = outgrown(true).await;
    write_kilobytes(&world, 60).await;
    let kept = read(&world.west).len();
    world.east.with(|state| state.partition_mut(TOPIC, 0).expect("a partition").log.raise_start(i64::MAX));
    tokio::time::sleep(200 * SECOND).await;
    assert!(read(&world.west).len() + 2 >= kept, "{} of {kept}", read(&world.west).len());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_stop_sets_no_limit_that_would_delete_records() {
    for offers_sizes in [true, false] {
        let world = outgrown(offers_sizes).await;
        let remarks = stop(&world, Action::FailOverMirror { mirror: mirror() }).await;
        assert_eq!(read(&world.west), read(&world.east));
        let limit = config(&world.west, KEY);
        assert_eq!(limit == "-1", !offers_sizes, "{limit}");
        assert!(remarks.contains(&format!("{KEY} is {limit} instead of the source's {LIMIT}")), "{remarks}");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_promotion_does_not_copy_a_limit_that_would_delete_records() {
    let world = outgrown(true).await;
    stop(&world, Action::PromoteMirror { mirror: mirror() }).await;
    assert_eq!(read(&world.west), read(&world.east));
    assert_ne!(config(&world.west, KEY), "-1");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_stop_sets_the_latest_limit_of_the_source_if_the_log_fits() {
    let world = outgrown(true).await;
    configure(&world.east, &[(KEY, "900000")]);
    tokio::time::sleep(10 * SECOND).await;
    assert_eq!(config(&world.west, KEY), "-1");
    let remarks = stop(&world, Action::FailOverMirror { mirror: mirror() }).await;
    assert_eq!(config(&world.west, KEY), "900000");
    assert!(!remarks.contains(KEY), "{remarks}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_topic_of_a_deleted_mirror_gets_a_limit_that_keeps_its_records() {
    let world = outgrown(true).await;
    let (catalog, clients) = (world.consensus.catalog(), world.clients());
    let link = &catalog.links[&mirror().link];
    world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
    let gate = std::sync::Arc::new(|| true);
    let remarks =
        after_delete::release_held_configs(&clients, &catalog, link, &link.mirrors[TOPIC], gate).await;
    assert_eq!(remarks.expect("released").len(), 1);
    assert_eq!(config(&world.west, KEY), log_bytes(&world.west).to_string());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_without_gaps_has_the_limit_of_its_source_unless_it_is_compacted() {
    for (policy, expected) in [("delete", LIMIT.to_string()), ("compact,delete", "-1".to_owned())] {
        let world = start(clusters(policy, true)).await;
        tokio::time::sleep(10 * SECOND).await;
        assert_eq!(config(&world.west, KEY), expected);
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_destination_that_demands_a_limit_still_gets_that_of_the_source() {
    let clusters = clusters("compact,delete", true);
    clusters.west.interceptors().add(|_: &Caller, request: &IncrementalAlterConfigsRequest| {
        let mut configs = request.resources.iter().flat_map(|resource| &resource.configs);
        if !configs.any(|config| config.name.as_str() == KEY && config.value.as_deref() == Some("-1")) {
            return Fault::Pass;
        }
        let refusal = AlterConfigsResourceResponse::default()
            .with_resource_type(request.resources[0].resource_type)
            .with_resource_name(TOPIC.into())
            .with_error_code(kafka::ErrorCode::POLICY_VIOLATION.0);
        Fault::Answer(IncrementalAlterConfigsResponse::default().with_responses(vec![refusal]))
    });
    let world = start(clusters).await;
    configure(&world.east, &[(KEY, "900000")]);
    world.until("the raised limit", 20 * SECOND, || config(&world.west, KEY) == "900000").await;
}
