//! Tests of a node whose fleet still has a member of a release before the previous one.

use std::collections::BTreeMap;

use catalog::command::NodeDescription;
use catalog::{Action, NodeId};
use serde_json::{Value, json};

use super::{CLUSTERS, TestNode};

/// Returns an upgraded node. Its fleet has the cluster `east`, and the member `old`, which does not respond.
async fn beside_lost_old_member() -> TestNode {
    let node = TestNode::start().await;
    let consensus = &node.api.consensus;
    let east =
        Action::CreateCluster { name: "east".into(), cluster_id: "e".into(), configs: BTreeMap::new() };
    // The catalog admits no older node, except by the command of level 1.
    let old = Action::StartNode { node: NodeId(2), name: "old".into() };
    let description =
        NodeDescription { name: "old".into(), address: None, level: 17, version: "0.1.0".into() };
    for action in [east, old, Action::RecordStart { node: NodeId(2), description }] {
        consensus.submit(action).await.expect("applied");
    }
    node
}

#[track_caller]
fn assert_is_notice(text: &Value) {
    let text = text.as_str().expect("a text");
    assert!(text.contains("node 'old'") && text.contains("upgrade the remaining nodes"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn changes_are_refused_until_the_lost_old_member_is_removed() {
    let node = beside_lost_old_member().await;
    for reply in [
        node.create_cluster("west").await,
        node.delete(&format!("{CLUSTERS}/east")).await,
        // This request writes to a cluster before it has a command, so the refusal must precede its handler.
        node.post(&format!("{CLUSTERS}/east/doctor:trial"), json!({})).await,
    ] {
        assert_eq!(reply.status, 409, "{reply:?}");
        assert_is_notice(&reply.body["message"]);
    }
    let removed = node.delete("/lockstep/v1/nodes/old?lost=true").await;
    assert_eq!(removed.status, 200, "{removed:?}");
    assert_eq!(node.create_cluster("west").await.status, 201);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_node_names_the_old_member_and_lets_a_rolling_update_continue() {
    let node = beside_lost_old_member().await;
    let row = node.get("/lockstep/v1/nodes/node-1").await.body;
    assert_eq!(row["state"], "STARTING");
    assert_is_notice(&row["state_message"]);
    let ready = node.get("/readyz?member=true").await;
    assert_eq!(ready.status, 200, "{ready:?}");
    assert_is_notice(&ready.body);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_not_recorded_its_own_upgrade_has_not_rejoined() {
    assert_eq!(TestNode::start_at_level(20).await.get("/readyz?member=true").await.status, 503);
}
