//! Tests what a running promotion says about the topics that have already stopped.

use broker::{Caller, Fault};
use kafka_protocol::messages::InitProducerIdRequest;
use serde_json::json;

use super::TestNode;
use super::refused_deletions::{OPERATION, assert_mentions};

#[tokio::test(start_paused = true)]
async fn a_waiting_reversal_announces_its_writable_topics_and_what_it_waits_for() {
    let node = TestNode::mirroring().await;
    let promote = format!("{OPERATION}:promote");
    let held = node.post(&promote, json!({"reverse": true})).await.body;
    assert_eq!(held["operation"]["state"], "RUNNING", "{held:#}");
    assert!(held["stop_notice"].is_null() && held["operation"]["stops_are_final"].is_null(), "{held:#}");
    let outage = node.east().interceptors().add(|_: &Caller, _: &InitProducerIdRequest| Fault::Drop);

    let row = node
        .wait_for(OPERATION, |row| {
            row["waiting_for"].to_string().contains("the new mirror of topic 'orders'")
        })
        .await;
    assert_mentions(
        &row["stop_notice"],
        "The topic is writable on 'west' now. The promotion can no longer be cancelled.",
    );
    assert_eq!(row["operation"]["stops_are_final"], true);
    assert_eq!(node.post(&promote, json!({"cancel": true})).await.status, 409);

    node.east().interceptors().remove(outage);
    let done = node.wait_for(OPERATION, |row| row["operation"]["state"] == "DONE").await;
    assert!(done["stop_notice"].is_null(), "{done:#}");
}
