//! Tests a node that starts from a backup of its data directory.

use std::time::Duration;

use actors::supervisor::engine::Engine;
use broker::Profile;
use catalog::MirrorStatus;
use catalog::ownership::RECORD_PREFIX;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::clusters::RECORDS;
use super::recovery::{recover, with_recorded_link};
use super::refused_deletions::{OPERATION, assert_mentions, complete};
use super::{LINKS, MIRRORS, TestNode};

const LINK: &str = "/kafka/v3/clusters/west/links/east-west";
/// Every sync has run within this time.
const ROUNDS: Duration = Duration::from_secs(90);

async fn run(node: &TestNode) -> Engine {
    let engine = node.start_engine().await;
    tokio::spawn(engine.member().clone().run());
    engine
}

fn mirror_end(node: &TestNode) -> Option<i64> {
    node.west().with(|state| Some(state.partition("orders", 0)?.log.end()))
}

/// Returns a node that mirrors, and its backup.
async fn backed_up() -> (TestNode, Engine, TempDir) {
    back_up(with_recorded_link(Profile::default()).await.0).await
}

async fn backed_up_without_record() -> (TestNode, Engine, TempDir) {
    let (node, _) = with_recorded_link(Profile::default()).await;
    node.set_config("recovery.record.enable", "false").await;
    back_up(node).await
}

async fn back_up(node: TestNode) -> (TestNode, Engine, TempDir) {
    let engine = run(&node).await;
    node.create_mirror("orders").await;
    node.wait_for(MIRRORS, |_| mirror_end(&node) == Some(RECORDS)).await;
    sleep(ROUNDS).await;
    let backup = tempfile::tempdir().expect("a directory");
    std::fs::copy(node._directory.path().join("raft.redb"), backup.path().join("raft.redb")).expect("copied");
    (node, engine, backup)
}

/// Ends the node, lets east's producers go on, and starts the backup.
async fn restore(old: &TestNode, engine: Engine, backup: TempDir) -> TestNode {
    assert!(engine.stop(ROUNDS).await);
    old.api.consensus.shutdown().await;
    old.east().write_until("orders", 0, 2 * RECORDS);
    let node =
        TestNode::start_in(backup, old.clusters.clone(), old.api.clock.clone(), catalog::fleet::LEVEL).await;
    run(&node).await;
    sleep(ROUNDS).await;
    node
}

/// Returns the log ends and the topic configs at the destination, which include those of the recovery record.
fn destination(node: &TestNode) -> String {
    node.west().with(|state| {
        let topics = state.topics().map(|(name, topic)| {
            let ends = Vec::from_iter(topic.partitions.iter().map(|partition| partition.log.end()));
            format!("{name} {ends:?} {:?}", topic.configs)
        });
        Vec::from_iter(topics).join("\n")
    })
}

async fn risks(node: &TestNode) -> Value {
    node.get(LINK).await.body["protection"]["risks"].clone()
}

#[tokio::test(start_paused = true)]
async fn a_backup_from_before_a_failover_changes_nothing_and_continues_from_the_record() {
    let (old, engine, backup) = backed_up().await;
    complete(&old, OPERATION, "failover", json!({})).await;
    old.west().with(|state| state.configure_topic("orders", "retention.ms", "3000000000000")).expect("valid");
    sleep(ROUNDS).await;
    let before = destination(&old);

    let node = restore(&old, engine, backup).await;
    assert_eq!(destination(&node), before);
    assert_mentions(&risks(&node).await, "lockstep link recover east-west --destination west");
    let refused = node.post(&format!("{OPERATION}:failover"), json!({})).await;
    assert_mentions(&refused.body, "restore from a backup");
    let turned_off =
        node.put(&format!("{LINK}/configs/recovery.record.enable"), json!({"value": "false"})).await;
    assert_eq!(turned_off.status, 409, "{turned_off:?}");

    recover(&node, "west", "east-west").await;
    assert_eq!(node.link().mirrors["orders"].status, MirrorStatus::Stopped);
    sleep(ROUNDS).await;
    assert!(!node.link().is_taken() && node.link().stamps.expects_record);
    assert_eq!(mirror_end(&node), Some(RECORDS));
}

#[tokio::test(start_paused = true)]
async fn a_backup_from_before_the_deletion_of_its_link_changes_nothing() {
    let (old, engine, backup) = backed_up().await;
    complete(&old, OPERATION, "failover", json!({})).await;
    assert!(old.delete(LINK).await.status < 300);
    sleep(ROUNDS).await;
    let before = destination(&old);

    let node = restore(&old, engine, backup).await;
    assert_mentions(&risks(&node).await, "lockstep link delete east-west");
    assert!(node.delete(LINK).await.status < 300);
    assert_eq!(node.get(LINKS).await.body["data"], json!([]));
    assert_eq!(destination(&node), before);
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_an_unchanged_link_goes_on_mirroring() {
    let (old, engine, backup) = backed_up().await;
    sleep(ROUNDS).await;
    assert_eq!(mirror_end(&restore(&old, engine, backup).await), Some(2 * RECORDS));
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_go_on_without_a_record_that_was_deleted_by_accident() {
    let (old, engine, backup) = backed_up().await;
    old.west()
        .with(|state| state.delete_topic(&format!("{RECORD_PREFIX}{}", old.link().id.0)))
        .expect("the topic");
    let node = restore(&old, engine, backup).await;
    assert_eq!(mirror_end(&node), Some(RECORDS));
    assert_mentions(&risks(&node).await, "recovery.record.enable=false");
    for value in ["false", "true"] {
        node.set_config("recovery.record.enable", value).await;
    }
    node.wait_for(LINK, |_| mirror_end(&node) == Some(2 * RECORDS) && node.link().stamps.expects_record)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_a_record_finds_the_failover_in_its_mirrors() {
    let (old, engine, backup) = backed_up_without_record().await;
    complete(&old, OPERATION, "failover", json!({})).await;
    old.west().with(|state| state.configure_topic("orders", "retention.ms", "3000000000000")).expect("valid");
    old.west().write_until("orders", 1, RECORDS + 1);
    let before = destination(&old);

    let node = restore(&old, engine, backup).await;
    assert_eq!(destination(&node), before);
    assert_mentions(&risks(&node).await, &format!("orders[1] at offset {RECORDS}"));
    let other_key =
        node.put(&format!("{LINK}/configs/recovery.record.enable"), json!({"value": "false"})).await;
    assert_eq!(other_key.status, 409, "{other_key:?}");
    assert!(node.delete(LINK).await.status < 300);
    assert_eq!(destination(&node), before);
}

#[tokio::test(start_paused = true)]
async fn a_stray_write_while_the_fleet_was_down_costs_one_confirmation() {
    let (old, engine, backup) = backed_up_without_record().await;
    old.west().write_until("orders", 1, RECORDS + 1);
    let node = restore(&old, engine, backup).await;
    assert_mentions(&risks(&node).await, "lockstep link resume east-west");
    assert_eq!(mirror_end(&node), Some(RECORDS));

    node.set_config("cluster.link.paused", "false").await;
    sleep(ROUNDS).await;
    assert_eq!(mirror_end(&node), Some(2 * RECORDS));
    assert!(!node.link().is_taken() && node.link().mirrors["orders"].partitions[1].failure.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_restart_without_a_record_goes_on_beside_a_known_stray_write() {
    let (old, engine, backup) = backed_up_without_record().await;
    old.west().write_until("orders", 1, RECORDS + 1);
    sleep(ROUNDS).await;
    std::fs::copy(old._directory.path().join("raft.redb"), backup.path().join("raft.redb")).expect("copied");
    assert_eq!(mirror_end(&restore(&old, engine, backup).await), Some(2 * RECORDS));
}
