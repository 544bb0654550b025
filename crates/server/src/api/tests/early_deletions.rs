//! A topic that already had records when it became a mirror reports their deletion like that of mirrored records.

use std::time::Duration;

use broker::Stop;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{MIRRORS, TestNode};

const LINK: &str = "/lockstep/v1/clusters/west/links/east-west";
/// The link's manager compares the log starts at least twice in this time.
const ROUNDS: Duration = Duration::from_secs(40);

async fn operate(node: &TestNode, verb: &str, body: Value) {
    let started = node.post(&format!("{LINK}/operation:{verb}"), body).await;
    assert!(started.status < 300, "{started:?}");
    sleep(ROUNDS).await;
}

async fn active_mirror(node: &TestNode, path: &str) -> Value {
    node.wait_for(path, |mirror| mirror["mirror_status"] == "ACTIVE").await;
    sleep(ROUNDS).await;
    node.get(path).await.body
}

#[tokio::test(start_paused = true)]
async fn a_former_source_reports_only_what_it_deletes_after_the_reversal() {
    let node = TestNode::mirroring().await;
    node.east().trim("orders", 0, 2);
    operate(&node, "promote", json!({"reverse": true})).await;
    let path = "/kafka/v3/clusters/east/links/east-west-back/mirrors/orders";
    let mirror = active_mirror(&node, path).await;
    assert_eq!(mirror["protection"]["level"], "PROTECTED", "{mirror:#}");
    assert!(
        mirror["protection"]["risks"].to_string().contains("partition 0 lacks offsets below 2"),
        "{mirror:#}"
    );

    node.east().trim("orders", 0, 5);
    let mirror = active_mirror(&node, path).await;
    assert_eq!(mirror["deleted_early"], json!([{"partition": 0, "first_offset": 2, "last_offset": 4}]));
    assert_eq!(mirror["protection"]["level"], "AT_RISK");
}

#[tokio::test(start_paused = true)]
async fn a_deletion_just_after_a_reversal_is_reported() {
    let node = TestNode::mirroring().await;
    node.east().trim("orders", 0, 2);
    let started = node.post(&format!("{LINK}/operation:promote"), json!({"reverse": true})).await;
    assert!(started.status < 300, "{started:?}");
    node.wait_for(&format!("{LINK}/operation"), |row| row["operation"]["state"] == "DONE").await;
    node.east().trim("orders", 0, 5);
    let mirror = active_mirror(&node, "/kafka/v3/clusters/east/links/east-west-back/mirrors/orders").await;
    assert_eq!(mirror["deleted_early"], json!([{"partition": 0, "first_offset": 2, "last_offset": 4}]));
}

#[tokio::test(start_paused = true)]
async fn a_revert_reports_what_the_drill_has_deleted() {
    let node = TestNode::mirroring().await;
    operate(&node, "failover", json!({})).await;
    node.west().trim("orders", 0, 5);
    operate(&node, "revert", json!({})).await;
    let mirror = active_mirror(&node, &format!("{MIRRORS}/orders")).await;
    assert_eq!(mirror["deleted_early"], json!([{"partition": 0, "first_offset": 0, "last_offset": 4}]));
}

#[tokio::test(start_paused = true)]
async fn a_deletion_during_an_outage_is_reported_unless_the_retention_explains_it() {
    // The test's records have a timestamp in 1970.
    for (retention_ms, is_early) in [("-1", true), ("9000000000000", true), ("3000000000000", false)] {
        let node = TestNode::mirroring().await;
        node.set_config(catalog::Link::DELETION_DELAY_KEY, "0").await;
        let path = format!("{MIRRORS}/orders");
        node.east()
            .with(|state| state.configure_topic("orders", "retention.ms", retention_ms))
            .expect("a valid config");
        for cluster in [node.east(), node.west()] {
            cluster.trim("orders", 0, 2);
        }
        assert!(active_mirror(&node, &path).await["deleted_early"].as_array().is_none_or(Vec::is_empty));
        node.east().stop_broker(1, Stop::Clean);
        node.west().trim("orders", 0, 5);
        sleep(2 * ROUNDS).await;
        let mirror = node.get(&path).await.body;
        let expected = json!([{"partition": 0, "first_offset": 2, "last_offset": 4}]);
        assert_eq!(mirror["deleted_early"] == expected, is_early, "{retention_ms}: {mirror:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revert_copies_a_topic_again_that_the_drill_has_compacted() {
    let node = TestNode::mirroring().await;
    operate(&node, "failover", json!({})).await;
    let topic_id = node.west().topic_id("orders");
    node.west()
        .with(|state| state.configure_topic("orders", "cleanup.policy", "compact"))
        .expect("a valid config");
    operate(&node, "revert", json!({})).await;
    active_mirror(&node, &format!("{MIRRORS}/orders")).await;
    assert_ne!(node.west().topic_id("orders"), topic_id);
    node.west().with(|state| {
        assert!(state.topic("orders").expect("a topic").configs.get("cleanup.policy") == "delete")
    });
}

#[tokio::test(start_paused = true)]
async fn a_report_outlasts_a_revert() {
    let node = TestNode::mirroring().await;
    let path = format!("{MIRRORS}/orders");
    let expected = json!([{"partition": 0, "first_offset": 0, "last_offset": 4}]);
    node.west().trim("orders", 0, 5);
    assert_eq!(active_mirror(&node, &path).await["deleted_early"], expected);
    let topic_id = node.west().topic_id("orders");

    operate(&node, "failover", json!({})).await;
    operate(&node, "revert", json!({})).await;
    let mirror = active_mirror(&node, &path).await;
    assert_eq!(node.west().topic_id("orders"), topic_id, "the revert keeps the topic");
    assert_eq!(mirror["deleted_early"], expected);
}
