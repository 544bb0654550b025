//! A mirror that has stopped and its source change places, by what is found at both clusters.

use serde_json::{Value, json};

use super::{MIRRORS, Node};

const LINKS_TO_EAST: &str = "/kafka/v3/clusters/east/links";

impl Node {
    /// Mirror topics that have been failed over with seven offsets in each of two partitions.
    async fn failed_over(topics: &[&str]) -> Self {
        let node = Self::with_mirror().await;
        for topic in topics {
            node.add_running(topic).await;
            let body = json!({"mirror_topic_names": [topic]});
            assert_eq!(node.post(&format!("{MIRRORS}:failover"), body).await.status, 200);
            node.fence_stands(topic).await;
        }
        node
    }

    async fn link_back(&self, name: &str) {
        let configs = json!([{"name": "source.cluster", "value": "west"}]);
        let made = self.post(&format!("{LINKS_TO_EAST}?link_name={name}"), json!({"configs": configs})).await;
        assert_eq!(made.status, 201, "{made:?}");
    }

    /// The one row of the answer.
    async fn asks_back(&self, action: &str, mut body: Value, topic: &str) -> Value {
        body["mirror_topic_names"] = json!([topic]);
        let mut reply = self.post(&format!("{MIRRORS}:{action}"), body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.body["data"][0].take()
    }

    async fn at_east(&self, link: &str, topic: &str) -> Value {
        let shown = self.get(&format!("{LINKS_TO_EAST}/{link}/mirrors/{topic}")).await;
        shown.body["mirror_status"].clone()
    }
}

#[tokio::test]
async fn a_source_at_rest_becomes_the_mirror_on_the_link_that_leads_back() {
    let node = Node::failed_over(&["orders"]).await;
    let refused = node.asks_back("reverse-and-start-mirror", json!({}), "orders").await;
    let message = refused["error_message"].as_str().expect("no link");
    assert!(message.contains("lockstep link create east-back --source west --destination east"), "{message}");
    node.link_back("west-east").await;
    let dry = node.asks_back("reverse-and-pause-mirror?validate_only=true", json!({}), "orders").await;
    assert_eq!((&dry["error_code"], node.at_east("west-east", "orders").await), (&Value::Null, Value::Null));
    let row = node.asks_back("reverse-and-start-mirror", json!({}), "orders").await;
    assert_eq!(row["error_message"], Value::Null);
    assert_eq!(node.at_east("west-east", "orders").await, "PENDING_SETUP_FOR_RESTORE");
}

#[tokio::test]
async fn of_several_links_back_one_is_named() {
    let node = Node::failed_over(&["orders"]).await;
    for name in ["a", "b"] {
        node.link_back(name).await;
    }
    let refused = node.asks_back("reverse-and-start-mirror", json!({}), "orders").await;
    assert!(refused["error_message"].as_str().expect("which").contains("name one of a, b"), "{refused}");
    let row = node.asks_back("reverse-and-pause-mirror?back_link=b", json!({}), "orders").await;
    assert_eq!((&row["error_code"], node.at_east("b", "orders").await), (&Value::Null, "PAUSED".into()));
}

#[tokio::test]
async fn of_several_topics_each_is_told_by_itself_in_the_order_of_their_names() {
    let node = Node::failed_over(&["more", "payments"]).await;
    node.link_back("west-east").await;
    let body = json!({"mirror_topic_names": ["payments", "orders", "unknown", "more"]});
    let reply = node.post(&format!("{MIRRORS}:reverse-and-start-mirror"), body).await;
    let rows = reply.body["data"].as_array().expect("rows").iter();
    let told = rows.map(|row| (row["mirror_topic_name"].as_str(), row["error_message"].as_str()));
    let expected = [
        ("more", Some("10 offsets in all are only there")),
        ("orders", Some("isn't set up yet")),
        ("payments", None),
        ("unknown", Some("no mirror topic 'unknown'")),
    ];
    for ((topic, error), (expected, why)) in told.zip(expected) {
        assert_eq!(topic, Some(expected));
        assert_eq!(error.is_some(), why.is_some(), "{topic:?}: {error:?}");
        assert!(error.unwrap_or_default().contains(why.unwrap_or_default()), "{topic:?}: {error:?}");
    }
    assert_eq!(node.at_east("west-east", "payments").await, "PENDING_SETUP_FOR_RESTORE");
}

#[tokio::test]
async fn a_mirror_that_runs_is_not_restored_and_is_promoted_to_be_reversed() {
    let node = Node::with_mirror().await;
    node.add_running("payments").await;
    node.link_back("west-east").await;
    let refused = node.asks_back("truncate-and-restore", json!({}), "payments").await;
    assert!(refused["error_message"].as_str().expect("why").contains("promote it first"), "{refused}");
    let row = node.asks_back("reverse-and-start-mirror", json!({}), "payments").await;
    assert!(row["reversed_mirror"].as_str().expect("a path").ends_with("/links/west-east/mirrors/payments"));
    let shown = node.get(&format!("{MIRRORS}/payments")).await.body;
    assert_eq!(shown["mirror_status"], "PENDING_STOPPED");
    assert_eq!(shown["reversed_mirror"], row["reversed_mirror"]);
}

#[tokio::test]
async fn a_source_that_has_more_is_counted_read_and_restored_only_as_it_was_shown() {
    let node = Node::failed_over(&["more"]).await;
    node.link_back("west-east").await;
    let refused = node.asks_back("reverse-and-start-mirror", json!({}), "more").await;
    let message = refused["error_message"].as_str().expect("it has more");
    assert!(message.contains("10 offsets in all are only there"), "{message}");

    let dry = node.asks_back("truncate-and-restore?validate_only=true", json!({}), "more").await;
    let partition = |partition| {
        json!({
            "partition": partition, "log_start_offset": 2, "mirrored_start_offset": 5, "mirrored_end_offset": 7,
            "log_end_offset": 12,
        })
    };
    assert_eq!(dry["source_partitions"], json!([partition(0), partition(1)]));
    let path =
        "/lockstep/v1/clusters/west/links/east-west/mirrors/more/divergent-records?partition=1&offset=11";
    let record = json!({
        "partition": 1, "offset": 11, "timestamp_ms": 1, "key": null, "value": "dg==",
        "headers": [{"key": "h", "value": null}], "transactional": false,
    });
    assert_eq!(node.get(path).await.body, json!({"records": [record], "next_offset": 12}));

    let seen = json!({"source_log_ends": {"more": [12, 11]}});
    let refused = node.asks_back("truncate-and-restore", seen, "more").await;
    assert!(refused["error_message"].as_str().expect("moved").contains("written to meanwhile"), "{refused}");
    assert_eq!(node.at_east("west-east", "more").await, Value::Null, "nothing was begun");
    let seen = json!({"source_log_ends": {"more": [12, 12]}});
    assert_eq!(node.asks_back("truncate-and-restore", seen, "more").await["error_message"], Value::Null);
    assert_eq!(node.at_east("west-east", "more").await, "PENDING_RESTORE");
}
