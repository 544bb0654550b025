//! Tests sources that withhold records because of slow remote storage, a quota or compaction.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use actors::lifecycle::preflight::{self, MirrorRequest};
use broker::{Caller, Fault, Profile, Quirk, TopicConfigs};
use catalog::{Action, MirrorStatus};
use data_path::status::registry::ProgressView;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use test_client::batch::{BatchIdentity, Record};
use tokio::time::sleep;

use crate::SECOND;
use crate::clusters::mirror;
use crate::world::{TestFleet, node};

async fn caught_up() -> TestFleet {
    let world = TestFleet::start(1, 1).await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    world
}

/// Returns the number of fetches from now on.
fn throttle_next_fetch(world: &TestFleet, ms: i32) -> Arc<AtomicUsize> {
    let fetches = Arc::new(AtomicUsize::new(0));
    let (counted, mute) = (fetches.clone(), SECOND / 1_000 * ms.unsigned_abs());
    world.clusters.east.interceptors().add(move |_: &Caller, _: &FetchRequest| {
        match counted.fetch_add(1, Relaxed) {
            0 => Fault::Throttle(
                mute,
                Box::new(move |response: FetchResponse| response.with_throttle_time_ms(ms)),
            ),
            _ => Fault::Pass,
        }
    });
    fetches
}

fn progress(world: &TestFleet) -> ProgressView {
    world.consensus.engine(node(1)).status_registry().partitions(&mirror()).remove(0).progress
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn fetches_shrink_to_what_remote_storage_serves_and_the_partition_says_so() {
    let world = caught_up().await;
    let serve_at_most = |bytes_max| {
        let quirk = Quirk::RemoteReadsExpire { local_offsets: 0, bytes_max };
        world.clusters.east.set_profile(Profile::default().with(quirk));
    };
    serve_at_most(0);
    // A fetch that already waits at the broker would get the records, so they are written during a mute.
    throttle_next_fetch(&world, 5_000);
    sleep(3 * SECOND).await;
    world.write_once();
    sleep(20 * SECOND).await;
    let fault = progress(&world).fault.expect("a reason");
    assert!(fault.contains("32 KiB") && fault.contains("remote.fetch.max.wait.ms"), "{fault}");
    assert!(fault.contains("may have removed its last offsets"), "{fault}");
    serve_at_most(100_000);
    world.wait_until_exact(30 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_throttle_time_above_the_fetch_timeout_is_obeyed() {
    let world = caught_up().await;
    let fetches = throttle_next_fetch(&world, 90_000);
    sleep(80 * SECOND).await;
    assert_eq!(fetches.load(Relaxed), 1, "a new connection has evaded the quota");
    assert!(progress(&world).is_source_throttled);
    world.write_once();
    world.wait_until_exact(20 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_promotion_that_waits_for_a_removed_tail_names_the_write_that_ends_it() {
    const TOPIC: &str = "_schemas";
    let world = caught_up().await;
    let mut configs = TopicConfigs::default();
    configs.set("cleanup.policy", "compact").expect("a policy");
    let rules = configs.rules();
    world.east.with(|state| state.create_topic(TOPIC, 1, 1, configs));
    let write = || {
        let now_ms = world.clocks().wall.now_ms();
        let record = Record { key: Some("k".into()), ..Record::new(now_ms, "v") };
        let batch = test_client::batch::write(&[record], BatchIdentity::NONE);
        world.east.with(|state| {
            let log = &mut state.partition_mut(TOPIC, 0).expect("a partition").log;
            log.append(&batch, &rules, 0, now_ms).expect("appended");
        });
    };
    write();
    // No fetch returns the batch at offset 0. The throttle simulates the wait of a broker that has nothing to return.
    world.east.interceptors().add(|_: &Caller, _: &FetchRequest| {
        Fault::Throttle(
            SECOND / 2,
            Box::new(|mut response: FetchResponse| {
                let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
                for records in partitions.filter_map(|partition| partition.records.as_mut()) {
                    if let Some(first) = kafka::record::batch::containing(records, 0) {
                        *records = records.slice(first.size_bytes()..);
                    }
                }
                response
            }),
        )
    });
    let request = MirrorRequest {
        source_topic: TOPIC.into(),
        mirror_topic: TOPIC.into(),
        replication_factor: Some(1),
        configs: [].into(),
        adopt: false,
        estimates_gaps: false,
    };
    let catalog = world.consensus.catalog();
    let link = &catalog.links[&mirror().link];
    let plan = preflight::MirrorPlanner::default()
        .plan(&world.clients(), &catalog, link, &request)
        .await
        .expect("a plan");
    assert!(plan.warnings.iter().any(|text| text.contains("schema registry")), "{:?}", plan.warnings);
    world.consensus.apply(plan.into_action(link)).expect("accepted");
    sleep(20 * SECOND).await;

    let key = link.key(&TOPIC.into());
    world.consensus.apply(Action::PromoteMirror { mirror: key.clone() }).expect("accepted");
    sleep(70 * SECOND).await;
    let waits_for = world.consensus.engine(node(1)).status_registry().waiting_for(&key).expect("a reason");
    assert!(waits_for.contains("write a tombstone"), "{waits_for}");
    write();
    let is_stopped =
        || world.consensus.catalog().mirror(&key).expect("a mirror").status == MirrorStatus::Stopped;
    world.until("the end of the promotion", 120 * SECOND, is_stopped).await;
}
