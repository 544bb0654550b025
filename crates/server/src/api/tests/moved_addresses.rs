//! Tests the messages about a registered cluster whose address leads to another Kafka cluster.

use catalog::Action;
use serde_json::json;

use super::refused_deletions::{OPERATION, assert_mentions, complete};
use super::{CLUSTERS, LINKS, TestNode};

/// Has the effect of a DNS name that was moved.
async fn move_address(node: &TestNode, cluster: &str, host: &str) {
    let expected = node.catalog().clusters[cluster].configs.clone();
    let configs = [("bootstrap.servers".to_owned(), format!("{host}:9092"))].into();
    let update = Action::UpdateCluster { name: cluster.into(), expected, configs };
    node.api.consensus.submit(update).await.expect("updated");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_leads_to_a_registered_cluster_is_not_taken_for_a_rebuild() {
    let node = TestNode::mirroring().await;
    move_address(&node, "east", "west").await;
    let failed = node.wait_for(&format!("{LINKS}/east-west"), |link| link["link_state"] == "FAILED").await;
    complete(&node, OPERATION, "failover", json!({})).await;
    let east = format!("{CLUSTERS}/east");
    let duplicate = json!({"name": "new", "configs": [{"name": "bootstrap.servers", "value": "west:9092"}]});
    for body in [
        failed["link_error_message"].clone(),
        node.post(&format!("{OPERATION}:failback"), json!({})).await.body,
        node.get(&east).await.body,
        node.get(&format!("{east}/doctor")).await.body,
        node.get(&format!("{CLUSTERS}/west/links/east-west/doctor")).await.body,
        node.patch(&east, json!({"configs": [], "rebuilt": true})).await.body,
        node.create_link("second").await.body,
        node.post(CLUSTERS, duplicate).await.body,
    ] {
        assert_mentions(&body, "the registered cluster 'west'");
        let text = body.to_string();
        assert!(!text.contains("rebuilt") && !text.contains("cluster delete"), "{body:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_cluster_gets_only_the_cure_for_its_role() {
    for (cluster, cure, other) in
        [("east", "fail back", "--abandon-mirrors"), ("west", "--abandon-mirrors", "fail back")]
    {
        let node = TestNode::with_mirror().await;
        move_address(&node, cluster, "rebuilt").await;
        let message = node.get(&format!("{CLUSTERS}/{cluster}")).await.body["state_message"].to_string();
        assert!(message.contains(cure) && !message.contains(other), "{message}");
    }
}
