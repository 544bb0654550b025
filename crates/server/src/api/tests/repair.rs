//! Tests the repair of a partition that differs from its source.

use std::time::Duration;

use catalog::MirrorStatus;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{RECORDS, TestCluster};
use super::refused_deletions::{OPERATION, assert_mentions, complete};
use super::{MIRRORS, TestNode};

const REPAIR: &str = "/lockstep/v1/clusters/west/links/east-west/mirrors/orders/partitions:repair";
const END: i64 = RECORDS + 2;
/// The records of these tests are from 1970, so a partition first waits for its earlier requests.
const SETTLES: Duration = Duration::from_secs(120);

fn offsets(cluster: &TestCluster, partition: i32) -> (i64, i64) {
    cluster.with(|state| {
        let log = &state.partition("orders", partition).expect("a partition").log;
        (log.start(), log.end())
    })
}

/// Returns a node whose mirror has two foreign records in partition 0.
async fn written(retention_ms: &str) -> TestNode {
    let node = TestNode::mirroring().await;
    node.set_config("deletion.delay.ms", "0").await;
    for cluster in [node.east(), node.west()] {
        cluster.with(|state| state.configure_topic("orders", "retention.ms", retention_ms)).expect("valid");
    }
    sleep(SETTLES).await;
    node.west().write_value_until("orders", 0, "stray", END);
    sleep(SETTLES).await;
    assert_eq!(node.link().mirrors["orders"].status, MirrorStatus::Failed);
    node
}

async fn repair(node: &TestNode, ends: &[i64]) -> Value {
    node.post(REPAIR, json!({"log_end_offsets": ends})).await.body
}

#[tokio::test(start_paused = true)]
async fn a_repair_empties_only_the_failed_partition_once_the_source_has_passed_it() {
    let node = written("3000000000000").await;
    let early = repair(&node, &[END]).await;
    assert_eq!(early["partitions"][0]["diverged_offset"], RECORDS, "{early:#}");
    sleep(SETTLES).await;
    assert_eq!(offsets(node.west(), 0), (0, END));

    node.east().write_until("orders", 0, END + 3);
    assert_mentions(&repair(&node, &[END - 1]).await, "nothing was deleted");
    repair(&node, &[END]).await;
    node.wait_for(MIRRORS, |_| offsets(node.west(), 0) == (END, END + 3)).await;
    assert_eq!(offsets(node.west(), 1), (0, RECORDS));
    assert_mentions(
        &node.get("/lockstep/v1/events").await.body,
        "repair of topic 'orders', which empties 1 partition",
    );

    // A new run must accept the batches whose sequences no longer match their offsets.
    for action in ["pause", "resume"] {
        node.post(&format!("{MIRRORS}:{action}"), json!({"mirror_topic_names": ["orders"]})).await;
        sleep(SETTLES).await;
    }
    node.east().write_until("orders", 0, END + 6);
    sleep(SETTLES).await;
    assert_eq!(node.link().mirrors["orders"].status, MirrorStatus::Active);
    complete(&node, OPERATION, "failover", json!({})).await;
    assert_eq!(node.link().mirrors["orders"].stopped().expect("stopped").ends[0].records_end, END + 6);
}

#[tokio::test(start_paused = true)]
async fn a_group_that_would_skip_the_emptied_records_is_a_risk_and_refuses_a_promotion() {
    let node = written("3000000000000").await;
    node.east().commit("billing", "orders", 0, 1);
    node.east().write_until("orders", 0, END + 3);
    repair(&node, &[END]).await;
    let names_group = |row: &Value| row["protection"]["risks"].to_string().contains("'billing' would skip");
    let row = node.wait_for(&format!("{MIRRORS}/orders"), names_group).await;
    assert_ne!(row["protection"]["level"], "PROTECTED");
    let plan =
        node.post(&format!("{OPERATION}:promote?validate_only=true"), json!({"block_writes": false})).await;
    assert_mentions(&plan.body["outcomes"], "billing");

    node.east().commit("billing", "orders", 0, END);
    node.wait_for(&format!("{MIRRORS}/orders"), |row| !names_group(row)).await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_needs_its_history_is_not_repaired() {
    let node = written("-1").await;
    node.east().write_until("orders", 0, END + 3);
    assert_mentions(&repair(&node, &[END]).await, "its retention is unlimited");
    sleep(SETTLES).await;
    assert_eq!(offsets(node.west(), 0), (0, END));
}
