//! Tests of disk failures at runtime. The affected node stops and reports the cause, the other nodes
//! continue, and no acknowledged command is lost or changed.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use catalog::{Action, NodeId};
use consensus::{Consensus, SubmitError};
use tokio::time::sleep;

use crate::support::disk::Disk;
use crate::support::fleet::Fleet;
use crate::support::{SECOND, action, catalog, commands_held, model, options};

fn create(name: &str, bytes: usize) -> Action {
    let configs = BTreeMap::from([("client.id".to_owned(), "x".repeat(bytes))]);
    Action::CreateCluster { name: name.into(), cluster_id: name.into(), configs }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_stops_that_node_only() {
    for leads in [true, false] {
        let mut fleet = Fleet::of(3, 1).await;
        fleet.leader().await.submit(action(1)).await.expect("submit");
        let leader = fleet.number_of(fleet.leader().await.node_id());
        let number = if leads { leader } else { fleet.a_follower().await };
        fleet.nodes[number].disk.fail(Some(ErrorKind::StorageFull));
        let full = fleet.nodes[number].get().clone();
        if leads {
            let told = full.submit(action(2)).await;
            assert!(matches!(told, Err(SubmitError::Stopped)), "{told:?}");
        } else {
            fleet.leader().await.submit(action(2)).await.expect("the others are a majority");
        }
        fleet.until("it has stopped", |_| full.status().stopped.is_some()).await;
        let status = full.status();
        let why = status.stopped.expect("a reason");
        assert!(why.contains("no space left for memory: free disk space and restart the node"), "{why}");
        assert_eq!((status.is_leader, status.leader), (false, None));
        assert!(matches!(full.read().await, Err(SubmitError::Stopped)));
        let result = full.serve(NodeId(1), bytes::Bytes::from_static(&[])).await;
        assert!(String::from_utf8_lossy(&result).contains("no space left for memory"), "{result:?}");

        fleet.leader().await.submit(action(4)).await.expect("the others go on");
        fleet.nodes[number].disk.fail(None);
        fleet.kill(number).await;
        fleet.start(number).await;
        fleet.until_equal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_fails_in_the_middle_of_a_commit_loses_nothing_acknowledged() {
    for operations in 0..40 {
        let disk = Disk::default();
        let options = || options("memory".as_ref());
        let node = Consensus::bootstrap_on(disk.clone(), options()).await.expect("bootstrap");
        disk.fail_in(operations, ErrorKind::Other);
        let mut acknowledged = 0;
        while node.submit(action(acknowledged)).await.is_ok() {
            acknowledged += 1;
        }
        let why = node.status().stopped.expect("a reason");
        assert!(why.starts_with("cannot read or write memory"), "{why}");
        assert_eq!(catalog(&node), model(acknowledged), "what it shows is what it acknowledged");
        node.shutdown().await;
        let disk = disk.after_power_cut(operations);
        let again = Consensus::open_on(disk, options()).await.expect("open");
        let held = commands_held(&catalog(&again));
        assert!(held == acknowledged || held == acknowledged + 1, "{operations}: {held}, {acknowledged}");
    }
}

/// Changes the Raft leader's disk, makes the leader read its log again, and returns the resulting error.
async fn error_after_disk_change(change: impl FnOnce(&Disk)) -> String {
    let fleet = Fleet::of(3, 1).await;
    let leader = fleet.leader().await.clone();
    let away = fleet.a_follower().await;
    fleet.net.isolate(fleet.nodes[away].id);
    // These commands exceed redb's cache.
    for n in 0..60 {
        leader.submit(create(&format!("c{n}"), 400_000)).await.expect("submit");
    }
    change(&fleet.nodes[fleet.number_of(leader.node_id())].disk);
    fleet.net.heal();
    fleet.until("the Raft leader has stopped", |_| leader.status().stopped.is_some()).await;
    fleet.leader().await;
    sleep(3 * SECOND).await;
    let others: Vec<usize> = (0..3).filter(|number| fleet.nodes[*number].id != leader.node_id()).collect();
    fleet.until_equal_of(&others).await;
    let clusters = catalog(fleet.nodes[away].get()).clusters;
    assert_eq!(clusters.len(), 60);
    for cluster in clusters.values() {
        assert_eq!(cluster.configs["client.id"], "x".repeat(400_000));
    }
    leader.status().stopped.expect("a reason")
}

#[tokio::test(start_paused = true)]
async fn corrupted_entries_are_never_replicated() {
    let why = error_after_disk_change(|disk| disk.corrupt_bytes(b'x')).await;
    assert!(why.starts_with("memory is damaged (log entry "), "{why}");
    assert!(why.contains("does not match its checksum") && why.contains("join again as a new node"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn unreadable_redb_pages_stop_the_whole_node() {
    let why = error_after_disk_change(|disk| disk.corrupt_pages(64 * 1024)).await;
    assert!(why.starts_with("memory is damaged ("), "{why}");
}

/// Damage to a page of the last commit must not be mistaken for a commit torn by a power cut, because that
/// would silently drop acknowledged commands.
#[tokio::test(start_paused = true)]
async fn page_damaged_while_down_loses_nothing_or_is_reported() {
    let disk = Disk::default();
    let options = || options("memory".as_ref());
    let node = Consensus::bootstrap_on(disk.clone(), options()).await.expect("bootstrap");
    const COMMANDS: u64 = 30;
    for n in 0..COMMANDS {
        node.submit(action(n)).await.expect("submit");
    }
    // The image is taken without a clean shutdown, as after a kill.
    let disk = disk.after_power_cut(1);
    let (mut told, mut opened) = (0, 0);
    for page in 0..disk.pages() {
        for damaged in [disk.with_zeroed_page(page), disk.with_a_wrong_bit(page, page * 997 % (8 * 4096))] {
            match Consensus::open_on(damaged, options()).await {
                Ok(node) => {
                    assert_eq!(commands_held(&catalog(&node)), COMMANDS, "page {page}");
                    node.shutdown().await;
                    opened += 1;
                }
                Err(error) => {
                    let why = error.to_string();
                    // The first page identifies the file format, so damage to it may give another error.
                    assert!(page == 0 || why.starts_with("memory is damaged ("), "page {page}: {why}");
                    told += 1;
                }
            }
        }
    }
    assert!(told > 10 && opened > 10, "{told} told, {opened} opened");
}
