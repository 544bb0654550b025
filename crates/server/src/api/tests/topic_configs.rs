//! Tests which topic configs a mirror has by default, during a pause and after its deletion.

use catalog::Link;
use data_path::config::topic::{DEAD_LETTERS, RECORD_LIMIT, is_held};
use serde_json::json;
use settings::topic::{SYNCED, SYNCED_IF_SET, belongs_to_brokers};
use tokio::time::sleep;

use super::clusters::TestCluster;
use super::following::{OUT, ROUNDS, leave, operate};
use super::{MIRRORS, TestNode};

fn set(cluster: &TestCluster, key: &str, value: &str) {
    cluster.with(|state| state.configure_topic("orders", key, value)).expect("a valid config");
}

/// Returns the values that the topic sets itself.
fn own<const N: usize>(cluster: &TestCluster, keys: [&str; N]) -> [String; N] {
    cluster.with(|state| {
        keys.map(|key| {
            state.topic("orders").expect("the topic").configs.explicit(key).unwrap_or("").to_owned()
        })
    })
}

#[test]
fn every_config_of_kafka_has_a_rule() {
    let mut keys = Vec::from_iter(broker::TOPIC_CONFIGS.iter().map(|config| config.name));
    keys.retain(|key| {
        !SYNCED.contains(key) && !SYNCED_IF_SET.contains(key) && !is_held(key) && !belongs_to_brokers(key)
    });
    // It could fail a running mirror.
    assert_eq!(keys, [DEAD_LETTERS]);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_has_no_limit_on_decompressed_records_until_its_stop() {
    let (key, highest) = RECORD_LIMIT;
    let node = TestNode::mirroring().await;
    set(node.east(), key, "5000000");
    set(node.west(), key, "200000");
    sleep(ROUNDS).await;
    assert_eq!(own(node.west(), [key]), [highest]);
    operate(&node, OUT, "failover", json!({})).await;
    assert_eq!(own(node.west(), [key]), ["5000000"]);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_follows_what_its_source_topic_sets_unless_it_has_its_own_value() {
    const KEYS: [&str; 5] =
        ["flush.ms", "flush.messages", "index.interval.bytes", "segment.jitter.ms", "preallocate"];
    let node = TestNode::with_link().await;
    node.east().add_topic("orders");
    for (key, value) in [("flush.ms", "5"), ("flush.messages", "6"), ("preallocate", "true")] {
        set(node.east(), key, value);
    }
    let body = json!({"source_topic_name": "orders", "configs": [{"name": "flush.messages", "value": "7"}]});
    assert_eq!(node.post(MIRRORS, body).await.status, 201);
    node.start_data_plane().await;
    sleep(ROUNDS).await;
    assert_eq!(own(node.west(), KEYS), ["5", "7", "", "", ""]);
    set(node.east(), "index.interval.bytes", "8192");
    set(node.west(), "flush.ms", "9");
    sleep(ROUNDS).await;
    assert_eq!(own(node.west(), KEYS), ["5", "7", "8192", "", ""]);
    let row = node.get(&format!("{MIRRORS}/orders")).await.body;
    assert!(row["protection"]["level"] == "PROTECTED" && row["configs_left_out"] == json!([]), "{row:#}");

    node.set_config(Link::TOPIC_CONFIGS_KEY, "retention.ms").await;
    set(node.east(), "flush.ms", "8");
    sleep(ROUNDS).await;
    assert_eq!(own(node.west(), ["flush.ms"]), ["5"]);
}

#[tokio::test(start_paused = true)]
async fn a_config_that_is_set_after_a_failover_comes_home() {
    let node = TestNode::mirroring().await;
    leave(&node).await;
    set(node.west(), "flush.ms", "5");
    sleep(ROUNDS).await;
    assert_eq!(own(node.east(), ["flush.ms"]), ["5"]);
}

#[tokio::test(start_paused = true)]
async fn a_paused_mirror_follows_only_a_raised_retention() {
    for pauses_link in [false, true] {
        let node = TestNode::mirroring().await;
        node.set_config(Link::DELETION_DELAY_KEY, "0").await;
        set(node.east(), "retention.ms", "100000000");
        sleep(ROUNDS).await;
        match pauses_link {
            true => node.set_config(Link::PAUSED_KEY, "true").await,
            false => {
                drop(node.post(&format!("{MIRRORS}:pause"), json!({"mirror_topic_names": ["orders"]})).await)
            }
        }
        sleep(ROUNDS).await;
        set(node.east(), "retention.ms", "200000000");
        set(node.east(), "retention.bytes", "1000000");
        sleep(ROUNDS).await;
        assert_eq!(
            own(node.west(), ["retention.ms", "retention.bytes"]),
            ["200000000", "-1"],
            "{pauses_link}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_mirror_leaves_the_configs_that_a_stop_leaves() {
    const KEYS: [&str; 3] = ["message.timestamp.before.max.ms", "message.timestamp.type", "compression.type"];
    for is_deleted in [true, false] {
        let node = TestNode::mirroring().await;
        set(node.east(), KEYS[0], "86400000");
        sleep(ROUNDS).await;
        assert_eq!(own(node.west(), KEYS), [&*i64::MAX.to_string(), "CreateTime", "producer"]);
        if is_deleted {
            let reply = node.delete(&format!("{MIRRORS}/orders")).await;
            assert!(reply.status == 200 && !reply.body.to_string().contains("held"), "{reply:?}");
        } else {
            operate(&node, OUT, "failover", json!({})).await;
        }
        assert_eq!(own(node.west(), KEYS), ["86400000", "", ""], "{is_deleted}");
    }
}
