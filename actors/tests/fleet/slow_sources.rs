//! Tests sources that withhold records because of slow remote storage or a quota.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use actors::status::registry::ProgressView;
use broker::{Caller, Fault, Profile, Quirk};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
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

#[tokio::test(start_paused = true)]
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
    serve_at_most(100_000);
    world.wait_until_exact(30 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_throttle_time_above_the_fetch_timeout_is_obeyed() {
    let world = caught_up().await;
    let fetches = throttle_next_fetch(&world, 90_000);
    sleep(80 * SECOND).await;
    assert_eq!(fetches.load(Relaxed), 1, "a new connection has evaded the quota");
    assert!(progress(&world).is_source_throttled);
    world.write_once();
    world.wait_until_exact(20 * SECOND).await;
}
