//! Tests that a stop ends without a Fetch, and that it names a broker which does not respond.

use std::time::Duration;

use broker::{Caller, Fault, InterceptorId};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, MetadataRequest};
use kafka_protocol::protocol::Request;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{RECORDS, TestCluster};
use super::refused_deletions::{OPERATION, assert_mentions};
use super::{LINKS, TestNode};

pub(super) const DOCTOR: &str = "/lockstep/v1/clusters/west/links/east-west/doctor";
const ORDERS: &str = "/kafka/v3/clusters/west/links/east-west/mirrors/orders";
const SECOND: Duration = Duration::from_secs(1);

fn ignore<Q: Request + 'static>(cluster: &TestCluster) -> InterceptorId {
    cluster.interceptors().add(|_: &Caller, _: &Q| Fault::Delay(3_600 * SECOND))
}

fn drop_fetches(cluster: &TestCluster) -> InterceptorId {
    cluster.interceptors().add(|_: &Caller, _: &FetchRequest| Fault::Drop)
}

async fn begin(node: &TestNode, operation: &str) {
    let reply = node.post(&format!("{OPERATION}:{operation}"), json!({})).await;
    assert_eq!(reply.body["operation"]["state"], "RUNNING", "{reply:?}");
}

async fn assert_wait_soon_names(node: &TestNode, cause: &str) {
    sleep(4 * SECOND).await;
    for path in [ORDERS, OPERATION] {
        assert_mentions(&node.get(path).await.body["waiting_for"], cause);
    }
}

async fn stopped(node: &TestNode) -> Value {
    node.wait_for(ORDERS, |row| row["mirror_status"] == "STOPPED").await
}

fn assert_stopped_unread(row: &Value) {
    assert_eq!(row["stop_result"]["complete"], false, "{row:#}");
    assert_mentions(&row["mirror_state_transition_errors"], "served no Fetch of partition 0 and of 1 more");
    assert_eq!(row["mirror_lags"][0]["mirror_end_offset"], RECORDS);
}

#[tokio::test(start_paused = true)]
async fn the_doctor_tries_a_fetch() {
    for fail in [drop_fetches, ignore::<FetchRequest>] {
        let node = TestNode::mirroring().await;
        node.leave_mirrors_open().await;
        assert_eq!(node.get(DOCTOR).await.body["failover"]["readiness"], "READY");
        fail(node.west());
        let report = node.get(DOCTOR).await.body;
        assert_eq!(report["failover"]["readiness"], "UNCERTAIN");
        assert_mentions(&report["findings"], "broker 1 of cluster 'west' serves no Fetch for node 'node-1'");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_ends_without_a_fetch_and_says_so() {
    for fail in [drop_fetches, ignore::<FetchRequest>] {
        let node = TestNode::mirroring().await;
        let record = json!({"data": [{"name": "recovery.record.enable", "value": "true"}]});
        let reply = node.put(&format!("{LINKS}/east-west/configs:alter"), record).await;
        assert!(reply.status < 300, "{reply:?}");
        sleep(30 * SECOND).await;
        fail(node.west());
        sleep(30 * SECOND).await;
        begin(&node, "failover").await;
        assert_wait_soon_names(&node, "Fetch").await;
        sleep(20 * SECOND).await;
        assert_stopped_unread(&node.get(ORDERS).await.body);
        assert_eq!(node.get(OPERATION).await.body["operation"]["state"], "DONE");
    }
}

#[tokio::test(start_paused = true)]
async fn a_promotion_waits_a_minute_for_a_fetch() {
    let node = TestNode::mirroring().await;
    begin(&node, "promote").await;
    drop_fetches(node.west());
    sleep(50 * SECOND).await;
    assert_wait_soon_names(&node, "to serve a Fetch").await;
    assert_stopped_unread(&stopped(&node).await);
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_of_fetches_leaves_the_result_complete() {
    let node = TestNode::mirroring().await;
    let outage = drop_fetches(node.west());
    begin(&node, "failover").await;
    sleep(3 * SECOND).await;
    node.west().interceptors().remove(outage);
    assert_eq!(stopped(&node).await["stop_result"]["complete"], true);
}

#[tokio::test(start_paused = true)]
async fn a_failover_names_the_request_that_gets_no_response() {
    let node = TestNode::mirroring().await;
    ignore::<ListOffsetsRequest>(node.west());
    begin(&node, "failover").await;
    assert_wait_soon_names(&node, "at the destination, west:9092 has not responded to ListOffsets").await;
}

#[tokio::test(start_paused = true)]
async fn a_promotion_names_a_source_that_falls_silent() {
    let node = TestNode::mirroring().await;
    begin(&node, "promote").await;
    ignore::<MetadataRequest>(node.east());
    assert_wait_soon_names(&node, "at the source, east:9092 has not responded to Metadata").await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_no_node_runs_says_so() {
    let node = TestNode::with_mirror().await;
    node.mark_mirror_ready("orders").await;
    begin(&node, "failover").await;
    assert_wait_soon_names(&node, "the Raft leader to name a manager").await;
}

#[tokio::test(start_paused = true)]
async fn a_write_block_is_pending_until_its_acls_exist() {
    let node = TestNode::mirroring().await;
    super::mistakes::enforce_acls(node.east());
    ignore::<kafka_protocol::messages::CreateAclsRequest>(node.east());
    let reply = node.post(&format!("{OPERATION}:promote"), json!({"block_writes": true})).await;
    assert_eq!(reply.body["operation"]["blocks_writes"], true, "{reply:?}");
    sleep(4 * SECOND).await;
    assert_eq!(node.get(OPERATION).await.body["operation"]["is_block_pending"], true);
}
