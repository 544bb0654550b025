//! Runs several nodes in one process between two embedded clusters. The tests hand over partitions, isolate
//! owners and stop nodes, and verify that the mirror stays an exact copy of the source.

mod balancing;
mod budgets;
mod clusters;
mod cuts;
mod distance;
mod empty_logs;
mod empty_policy;
mod fake_consensus;
mod first_copies;
mod foreign_configs;
mod former_manager;
mod gap_fill;
mod hidden_mirrors;
mod high_latency;
mod ignored_configs;
mod large_clusters;
mod logins;
mod many_topics;
mod min_in_sync;
mod missed_tombstones;
mod ownership;
mod paced_reads;
mod panics;
mod prefix_readers;
mod preparation;
mod principals;
mod recovery;
mod recovery_topic;
mod redpanda_configs;
mod restores;
mod seeded;
mod single_replica;
mod size_limits;
mod skipped_history;
mod slow_nodes;
mod slow_sources;
mod source_log;
mod source_return;
mod stop_waits;
mod supervision;
mod trial;
mod undated_records;
mod world;

use std::time::Duration;

use broker::Fault;
use catalog::fill::FILL_EPOCHS_MAX;
use catalog::{Action, FillIdentity, NodeState};
use clusters::{DAY_MS, mirror};
use kafka_protocol::messages::ProduceRequest;
use world::{TestFleet, node};

const SECOND: Duration = Duration::from_secs(1);
const FRESH: i64 = 0;
/// A record age beyond the expiry of the broker's producer state. A mirror of such records is unguarded.
const OLD: i64 = 2 * DAY_MS;

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_hand_over_under_load_loses_and_duplicates_nothing() {
    let world = TestFleet::start(3, 6).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    let pauses = world.watch_pauses();
    for round in 0..6 {
        let partition = round % 3;
        let to = 1 + (world.owner(partition).0 % 3);
        world.hand_over(partition, to);
        world.until("handed over", SECOND, || world.owner(partition) == node(to)).await;
        assert!(!world.assignment(partition).unclean, "nothing was in doubt");
        tokio::time::sleep(SECOND).await;
    }
    let pauses = pauses.end();
    assert!(pauses[..3].iter().all(|pause| *pause < Duration::from_millis(200)), "moved: {pauses:?}");
    assert!(pauses[3..].iter().all(|pause| *pause < Duration::from_millis(100)), "untouched: {pauses:?}");
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// A fetcher must handle all pending stop commands together. If it handled only the first 256, the others
/// would wait for its next fetch response.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn hundreds_of_idle_partitions_are_handed_over_quickly() {
    const EACH: u32 = 1_600;
    let world = TestFleet::start(2, 2 * EACH).await;
    let running = |id| world.consensus.engine(node(id)).status_registry().running();
    world.until("all run", 10 * SECOND, || running(1) == EACH && running(2) == EACH).await;
    tokio::time::sleep(SECOND).await;
    world.hand_over_all(1, 2);
    world.until("handed over", SECOND / 5, || world.consensus.catalog().owned_by(node(1)) == 0).await;
    world.until("all run again", SECOND, || running(2) == 2 * EACH).await;
}

/// A partition that moves to a node must not wait for that node's long-polling fetch of its idle partitions
/// to time out.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_moved_partition_does_not_wait_for_the_fetch_of_idle_partitions() {
    const PARTITIONS: u32 = 16;
    let world = TestFleet::start(2, PARTITIONS).await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    tokio::time::sleep(5 * SECOND).await;
    for partition in (0..PARTITIONS).step_by(2) {
        world.hand_over(partition, 2);
        world.until("handed over", SECOND, || world.owner(partition) == node(2)).await;
        world.write_once_to(partition);
        let within = if partition == 0 { SECOND } else { SECOND / 5 };
        world.until("mirrored", within, || world.is_caught_up()).await;
    }
}

/// The former owner does not learn of the takeover. It keeps sending the same bytes until it runs into the
/// next owner's writes.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_isolated_owner_does_not_harm_a_guarded_mirror() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    tokio::time::sleep(3 * SECOND).await;
    let zombie = node(2);
    assert_eq!(world.owner(1), zombie);
    let pauses = world.watch_pauses();
    world.consensus.cut_off(zombie);
    world.until("the partition is reassigned", 3 * SECOND, || world.owner(1) != zombie).await;
    assert!(world.assignment(1).unclean);
    tokio::time::sleep(40 * SECOND).await;
    assert_eq!(
        world.state(2, 1),
        Some("WAITING_FOR_LEASE"),
        "the former owner has run into the next owner's writes"
    );
    let pauses = pauses.end();
    assert!(pauses[1] < SECOND, "two owners cause no long pause: {pauses:?}");
    assert!(pauses[0] < SECOND / 10 && pauses[2] < SECOND / 10, "untouched: {pauses:?}");
    world.consensus.reconnect(zombie);
    world.until("the former owner has dropped the partition", SECOND, || world.state(2, 1).is_none()).await;
    tokio::time::sleep(SECOND).await;
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// Only the lease and the takeover wait prevent duplicates here.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_isolated_owner_stops_an_unguarded_mirror_before_the_next_owner_starts() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    tokio::time::sleep(3 * SECOND).await;
    let zombie = node(2);
    world.consensus.cut_off(zombie);
    // The last grant is measured from a heartbeat that was sent before the isolation.
    tokio::time::sleep(3_010 * SECOND / 1_000).await;
    let end = world.mirror_end(1);
    assert_eq!(world.state(2, 1), Some("WAITING_FOR_LEASE"));
    assert_ne!(world.owner(1), zombie, "the isolated node is lost by now");
    tokio::time::sleep(20 * SECOND).await;
    assert_eq!(world.mirror_end(1), end, "the next owner waits for requests that may still arrive");
    world.until("the next owner replicates", 6 * SECOND, || world.mirror_end(1) > end).await;
    world.consensus.reconnect(zombie);
    tokio::time::sleep(3 * SECOND).await;
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// An isolated node still considers itself the Raft leader, but it must not grant leases.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_isolated_raft_leader_grants_itself_no_lease() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    tokio::time::sleep(3 * SECOND).await;
    let alone = node(1);
    assert_eq!(world.owner(0), alone);
    let entries = world.consensus.entries();
    world.consensus.cut_off(alone);
    tokio::time::sleep(3_210 * SECOND / 1_000).await;
    assert_eq!(world.state(1, 0), Some("WAITING_FOR_LEASE"));
    let end = world.mirror_end(0);
    tokio::time::sleep(30 * SECOND).await;
    assert_eq!(
        (world.mirror_end(0), world.consensus.entries()),
        (end, entries),
        "the isolated leader also commits nothing"
    );
    world.consensus.reconnect(alone);
    world.until("the partition replicates again", 3 * SECOND, || world.mirror_end(0) > end).await;
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn without_a_raft_leader_guarded_mirrors_continue_and_unguarded_mirrors_wait() {
    for (age_ms, continues) in [(FRESH, true), (OLD, false)] {
        let world = TestFleet::start(3, 3).await;
        let load = world.produce(age_ms);
        world.wait_until_replicating().await;
        tokio::time::sleep(3 * SECOND).await;
        let epochs = [0, 1, 2].map(|partition| world.assignment(partition).epoch);
        world.consensus.set_leader(None);
        tokio::time::sleep(5 * SECOND).await;
        let pauses = world.watch_pauses();
        tokio::time::sleep(20 * SECOND).await;
        let longest = pauses.end();
        assert_eq!(longest.iter().all(|pause| *pause < SECOND / 10), continues, "{longest:?}");
        assert_eq!(longest.iter().all(|pause| *pause > 15 * SECOND), !continues, "{longest:?}");
        let ends = [0, 1, 2].map(|partition| world.mirror_end(partition));
        world.consensus.set_leader(Some(node(3)));
        // No request was in doubt, so the partitions wait only for the lease.
        let grown = |p: usize| world.mirror_end(p as u32) > ends[p] + 100;
        world.until("all partitions replicate", 2 * SECOND, || (0..3).all(grown)).await;
        // The new coordinator gives every node time to send a heartbeat.
        tokio::time::sleep(5 * SECOND).await;
        assert_eq!([0, 1, 2].map(|partition| world.assignment(partition).epoch), epochs);
        load.abort();
        world.wait_until_exact(10 * SECOND).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_node_that_leaves_hands_everything_over_and_nothing_pauses() {
    let world = TestFleet::start(3, 9).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    // The leaving node must first learn that other nodes are live.
    tokio::time::sleep(3 * SECOND).await;
    let pauses = world.watch_pauses();
    let leaving = node(2);
    let untouched = [0, 2, 3, 5, 6, 8].map(|partition| (partition, world.assignment(partition)));
    assert!(world.consensus.engine(leaving).leave(10 * SECOND).await, "everything was handed over");
    assert!((0..9).all(|partition| world.owner(partition) != leaving));
    assert!([1, 4, 7].iter().all(|partition| !world.assignment(*partition).unclean));
    world.consensus.cut_off(leaving);
    tokio::time::sleep(5 * SECOND).await;
    for (partition, assignment) in untouched {
        assert_eq!(world.assignment(partition), assignment);
    }
    let pauses = pauses.end();
    assert!(pauses.iter().all(|pause| *pause < SECOND / 5), "{pauses:?}");
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_only_node_stops_without_a_hand_over() {
    let world = TestFleet::start(1, 2).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    assert!(
        !world.consensus.engine(node(1)).leave(10 * SECOND).await,
        "no other node can take the partitions"
    );
    assert_eq!(world.owner(0), node(1));
    assert_eq!(world.state(1, 0), Some("STOPPED"));
    load.abort();
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_partition_resumes_after_its_hand_over_is_cancelled() {
    let world = TestFleet::start(2, 2).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    let before = world.assignment(0);
    for _ in 0..5 {
        world.hand_over(0, 2);
        tokio::time::sleep(SECOND / 500).await;
        if world.owner(0) == before.node {
            world.hand_over(0, 1);
        }
        tokio::time::sleep(SECOND).await;
        if world.owner(0) != before.node {
            world.hand_over(0, 1);
            world.until("back", SECOND, || world.owner(0) == before.node).await;
        }
    }
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// No request is in doubt after a clean handover, so the new owner does not wait even though the mirror is
/// unguarded.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_unguarded_mirror_is_handed_over_without_a_wait() {
    let world = TestFleet::start(2, 2).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    tokio::time::sleep(SECOND).await;
    let pauses = world.watch_pauses();
    for to in [2, 1, 2] {
        world.hand_over(0, to);
        world.until("handed over", SECOND, || world.owner(0) == node(to)).await;
        tokio::time::sleep(SECOND).await;
    }
    let pauses = pauses.end();
    assert!(pauses[0] < SECOND / 5, "{pauses:?}");
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// The owner's heartbeats get responses, but the owner does not learn that its partition was reassigned.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_owner_that_applies_nothing_loses_its_lease_despite_heartbeats() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    tokio::time::sleep(3 * SECOND).await;
    let zombie = node(2);
    world.consensus.stop_applying(zombie);
    tokio::time::sleep(10 * SECOND).await;
    assert_eq!(world.state(2, 1), Some("RUNNING"), "the node has missed no entry yet");
    world.reassign(1, 3);
    tokio::time::sleep(3_010 * SECOND / 1_000).await;
    assert_eq!(world.state(2, 1), Some("WAITING_FOR_LEASE"));
    let end = world.mirror_end(1);
    tokio::time::sleep(18 * SECOND).await;
    assert_eq!(world.mirror_end(1), end);
    world.until("the next owner replicates", 6 * SECOND, || world.mirror_end(1) > end).await;
    world.consensus.catch_up(zombie);
    world.until("the former owner has dropped the partition", SECOND, || world.state(2, 1).is_none()).await;
    load.abort();
    // The node had no partition left, so it was assigned another one. That partition then went through an
    // unclean takeover.
    world.wait_until_exact(30 * SECOND).await;
}

/// The node can reach the other nodes, but they cannot reach it.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_owner_that_applies_nothing_is_lost_despite_heartbeats() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    // The last steps of a new mirror come within a minute.
    tokio::time::sleep(60 * SECOND).await;
    world.consensus.stop_applying(node(2));
    world.consensus.take_commands();
    tokio::time::sleep(15 * SECOND).await;
    assert_eq!(world.owner(1), node(2), "there was nothing to apply: {:?}", world.consensus.take_commands());
    let changes_nothing = Action::SetNodeState { node: node(3), state: NodeState::Active };
    world.consensus.apply(changes_nothing).expect("accepted");
    world.until("the partition is reassigned", 15 * SECOND, || world.owner(1) != node(2)).await;
    world.consensus.catch_up(node(2));
    world.until("the former owner has dropped the partition", SECOND, || world.state(2, 1).is_none()).await;
    load.abort();
    world.wait_until_exact(30 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_idle_unguarded_mirror_shows_that_it_has_no_lease() {
    let world = TestFleet::start(2, 2).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    load.abort();
    world.until("the mirror has caught up", 5 * SECOND, || world.is_caught_up()).await;
    let states =
        |world: &TestFleet| [world.state(1, 0), world.state(2, 1)].map(|state| state.unwrap_or_default());
    assert_eq!(states(&world), ["RUNNING"; 2]);
    world.consensus.set_leader(None);
    tokio::time::sleep(3_010 * SECOND / 1_000).await;
    assert_eq!(states(&world), ["WAITING_FOR_LEASE"; 2]);
    let row = world.consensus.engine(node(1)).status_registry().partitions(&clusters::mirror()).remove(0);
    assert!(row.since_ms > 0, "since its lease ended: {row:?}");
    world.consensus.set_leader(Some(node(2)));
    world.until("run again", 3 * SECOND, || states(&world) == ["RUNNING"; 2]).await;
    world.wait_until_exact(SECOND).await;
}

/// The owner is alive and sends heartbeats, but it cannot submit its release.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_hand_over_that_its_owner_never_releases_is_cancelled() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    tokio::time::sleep(3 * SECOND).await;
    let (stuck, before) = (node(2), world.assignment(1));
    world.consensus.mute(stuck);
    world.hand_over(1, 3);
    tokio::time::sleep(29 * SECOND).await;
    assert!(!world.consensus.catalog().fleet.hand_overs.is_empty());
    tokio::time::sleep(7 * SECOND).await;
    assert!(world.consensus.catalog().fleet.hand_overs.is_empty());
    assert_eq!(world.owner(1), stuck);
    assert!(world.assignment(1).epoch > before.epoch, "a release under the old epoch is now invalid");
    world.consensus.unmute(stuck);
    world.until("the partition runs again", 2 * SECOND, || world.state(2, 1) == Some("RUNNING")).await;
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// The broker is slow, and handles each batch long after it was sent.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_hand_over_waits_for_in_flight_requests() {
    let world = TestFleet::start(2, 1).await;
    let load = world.produce(OLD);
    world.wait_until_replicating().await;
    let late = world.west.interceptors().add(|_, _: &ProduceRequest| Fault::Delay(SECOND / 2));
    // Start the handover while a batch is being delayed.
    tokio::time::sleep(SECOND * 5 / 4).await;
    world.hand_over(0, 2);
    tokio::time::sleep(SECOND / 10).await;
    assert_eq!(world.owner(0), node(1), "the partition has not stopped yet");
    world.until("handed over", SECOND, || world.owner(0) == node(2)).await;
    world.west.interceptors().remove(late);
    tokio::time::sleep(2 * SECOND).await;
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

/// The last check of the destination's producer state is too old. The partition only needs to repeat that
/// check.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_idle_guarded_mirror_resumes_immediately_without_a_raft_leader() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    load.abort();
    world.consensus.set_leader(None);
    tokio::time::sleep(60 * SECOND).await;
    let ends = [0, 1, 2].map(|partition| world.mirror_end(partition));
    let load = world.produce(FRESH);
    let grown = |p: usize| world.mirror_end(p as u32) > ends[p];
    world.until("all partitions replicate", SECOND, || (0..3).all(grown)).await;
    load.abort();
    world.wait_until_exact(SECOND).await;
}

/// The append queue holds the batch back, and no later event would make the partition check again.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn old_records_after_fresh_ones_are_sent_automatically_after_the_takeover_wait() {
    let world = TestFleet::start(3, 3).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    tokio::time::sleep(3 * SECOND).await;
    let zombie = node(2);
    world.consensus.cut_off(zombie);
    world.until("the partition is reassigned", 3 * SECOND, || world.owner(1) != zombie).await;
    tokio::time::sleep(SECOND).await;
    load.abort();
    world.until("the mirror has caught up", 5 * SECOND, || world.is_caught_up()).await;
    let (end, begun) = (world.mirror_end(1), tokio::time::Instant::now());
    let load = world.produce(OLD);
    tokio::time::sleep(SECOND / 100).await;
    load.abort();
    tokio::time::sleep(18 * SECOND).await;
    assert_eq!(world.mirror_end(1), end, "the former owner's requests may still arrive");
    world.until("the batch is sent", 8 * SECOND, || world.mirror_end(1) > end).await;
    assert!(begun.elapsed() >= 20 * SECOND, "{:?}", begun.elapsed());
    world.consensus.reconnect(zombie);
    world.wait_until_exact(10 * SECOND).await;
}

/// The owner has exhausted the epochs of its producer id for markers, and continues with a new id.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn gap_filling_continues_when_a_producer_id_has_no_epochs_left() {
    let world = TestFleet::start(1, 1).await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    let fill =
        || world.consensus.catalog().mirror(&mirror()).and_then(|mirror| mirror.partitions[0].fill.clone());
    let identity = FillIdentity { producer_id: 7_777, producer_epoch: FILL_EPOCHS_MAX - 1 };
    let assignment_epoch = world.assignment(0).epoch;
    let last = Action::BeginFill { mirror: mirror(), partition: 0, assignment_epoch, identity };
    world.consensus.apply(last).expect("accepted");
    world.write_marker(0);
    world.write_once();
    world.until("the gap is filled", 60 * SECOND, || world.is_caught_up()).await;
    let fill = fill().expect("begun");
    assert!(fill.producer_id != 7_777 && fill.has_used(7_777), "{fill:?}");
}
