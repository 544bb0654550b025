//! Tests a compacted mirror whose source has removed tombstones before they were mirrored.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::{Caller, Cluster, Fault};
use catalog::{Action, MissedDeletions};
use kafka_protocol::messages::ProduceRequest;

use crate::SECOND;
use crate::clusters::{Clusters, mirror};
use crate::source_log::{configure, read, start_mirror, write_keys};
use crate::world::TestFleet;

/// Returns the keys and values of a consumer that has read the whole log.
fn table(cluster: &Cluster) -> BTreeMap<String, String> {
    let last: BTreeMap<_, _> = read(cluster).into_iter().map(|(_, key, value)| (key, value)).collect();
    last.into_iter().filter_map(|(key, value)| key.zip(value)).collect()
}

fn reported(world: &TestFleet) -> Option<MissedDeletions> {
    world.consensus.catalog().mirror(&mirror()).expect("a mirror").partitions[0].missed_deletions
}

fn set_paused(world: &TestFleet, is_paused: bool) {
    let action = match is_paused {
        true => Action::PauseMirror { mirror: mirror() },
        false => Action::ResumeMirror { mirror: mirror() },
    };
    world.consensus.apply(action).expect("accepted");
}

/// Returns a paused mirror of 200 keys.
async fn paused(gap_fill: &str) -> TestFleet {
    let mut clusters = Clusters::new(1, Duration::ZERO);
    clusters.mirror_configs.insert("gap.fill".into(), gap_fill.into());
    let cleaning =
        [("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "10000")];
    configure(&clusters.east, &[("cleanup.policy", "compact")]);
    configure(&clusters.east, &cleaning);
    write_keys(&clusters, 0..200, Some("first"));
    let world = start_mirror(clusters).await;
    world.wait_until_exact(30 * SECOND).await;
    set_paused(&world, true);
    tokio::time::sleep(SECOND).await;
    world
}

/// Lets the source's cleaner work until it has removed every tombstone.
async fn remove_tombstones(world: &TestFleet) {
    for _ in 0..4 {
        tokio::time::sleep(11 * SECOND).await;
        write_keys(world, ["pulse"], Some("tick"));
        world.east.with(broker::State::compact);
    }
    assert!(read(&world.east).iter().all(|(_, _, value)| value.is_some()));
}

/// Deletes 50 keys for good, and changes or deletes and writes again 40 others.
async fn delete_keys(world: &TestFleet) {
    write_keys(world, 100..120, Some("second"));
    write_keys(world, (0..25).chain(120..140), None);
    write_keys(world, 120..140, Some("again"));
    write_keys(world, 25..50, None);
    remove_tombstones(world).await;
}

async fn assert_equal_tables(world: &TestFleet, keys: usize) {
    world.until("the mirror has caught up", 120 * SECOND, || world.is_caught_up()).await;
    assert_eq!((table(&world.east).len(), table(&world.west).len()), (keys, keys));
    assert_eq!(table(&world.west), table(&world.east));
    let mirrored = read(&world.west);
    assert!(read(&world.east).iter().all(|record| mirrored.contains(record)), "a record has moved");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn keys_that_were_deleted_during_a_pause_are_deleted_in_the_mirror() {
    for gap_fill in ["first-copy", "cleaner", "record"] {
        let world = paused(gap_fill).await;
        delete_keys(&world).await;
        set_paused(&world, false);
        assert_equal_tables(&world, 151).await;
        tokio::time::sleep(10 * SECOND).await;
        assert_eq!(reported(&world), None);
    }
}

/// The second actor knows nothing of the first one's scan, and may find its tombstones at the end of the log.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_new_actor_deletes_the_remaining_keys_after_a_lost_response() {
    for lost in 1..=3 {
        let world = paused("first-copy").await;
        delete_keys(&world).await;
        let (sender, mut has_lost) = tokio::sync::watch::channel(false);
        let mut count = 0;
        world.west.interceptors().add(move |_: &Caller, _: &ProduceRequest| {
            count += 1;
            sender.send_replace(count >= lost);
            if count == lost { Fault::ApplyThenDrop } else { Fault::Pass }
        });
        set_paused(&world, false);
        has_lost.wait_for(|has_lost| *has_lost).await.expect("an interceptor");
        set_paused(&world, true);
        tokio::time::sleep(SECOND).await;
        set_paused(&world, false);
        assert_equal_tables(&world, 151).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_tombstone_that_is_removed_after_the_comparison_is_written_too() {
    let world = paused("first-copy").await;
    delete_keys(&world).await;
    write_keys(&world, 50..60, None);
    let east = world.east.clone();
    let (sender, mut has_scanned) = tokio::sync::watch::channel(false);
    let refusing = world.west.interceptors().add(move |_: &Caller, _: &ProduceRequest| {
        sender.send_replace(true);
        Fault::Drop
    });
    set_paused(&world, false);
    has_scanned.wait_for(|has_scanned| *has_scanned).await.expect("an interceptor");
    assert!(read(&east).iter().any(|(_, _, value)| value.is_none()));
    remove_tombstones(&world).await;
    world.west.interceptors().remove(refusing);
    assert_equal_tables(&world, 141).await;
}

/// An earlier release has filled the gaps of the deleted keys with markers.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn keys_for_which_the_gaps_have_no_room_are_reported() {
    let world = paused("first-copy").await;
    write_keys(&world, 0..50, None);
    remove_tombstones(&world).await;
    configure(&world.east, &[("delete.retention.ms", "86400000")]);
    set_paused(&world, false);
    world.until("the mirror has caught up", 60 * SECOND, || world.is_caught_up()).await;
    assert_eq!((table(&world.west).len(), reported(&world)), (201, None));
    set_paused(&world, true);
    configure(&world.east, &[("delete.retention.ms", "10000")]);
    remove_tombstones(&world).await;
    set_paused(&world, false);
    world.until("the report", 60 * SECOND, || reported(&world).is_some() && world.is_caught_up()).await;
    assert!((152..201).contains(&table(&world.west).len()));
}
