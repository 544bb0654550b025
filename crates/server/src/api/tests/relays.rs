//! Tests the routes of relays, and every refusal that keeps writes away from a relay.

use serde_json::{Value, json};

use super::{CLUSTERS, LINKS, MIRRORS, Reply, TestNode};

const RELAYS: &str = "/lockstep/v1/relays";

fn configs(pairs: &[(&str, &str)]) -> Value {
    json!({"configs": pairs.iter().map(|(name, value)| json!({"name": name, "value": value})).collect::<Vec<_>>()})
}

async fn give_relay(node: &TestNode, cluster: &str) -> Reply {
    node.patch(&format!("{CLUSTERS}/{cluster}"), configs(&[("connection.relay", "dc")])).await
}

#[tokio::test(start_paused = true)]
async fn a_token_is_shown_once_and_a_deleted_relay_stays_listed_while_it_is_used() {
    let node = TestNode::with_mirror().await;
    let created = node.post(RELAYS, json!({"name": "dc"})).await;
    let token = relay::Token::parse(created.body["token"].as_str().unwrap()).unwrap();
    assert_eq!(node.catalog().relays.by_name["dc"].keys, token.keys());
    assert!(created.body["warnings"][0].as_str().unwrap().contains("--relay-listen"));
    assert_eq!(node.post(RELAYS, json!({"name": "dc"})).await.status, 409);
    assert_eq!(node.post(RELAYS, json!({"name": "a:b"})).await.status, 400);

    assert_eq!(give_relay(&node, "east").await.status, 200);
    let summary = |row: &Value| json!([row["state"], row["clusters"], row["links"], row["not_listening"]]);
    let listed = node.get(RELAYS).await.body;
    assert_eq!(summary(&listed["data"][0]), json!(["DISCONNECTED", ["east"], ["east-west"], ["node-1"]]));
    assert!(!listed.to_string().contains("token"));

    assert_eq!(node.delete(&format!("{RELAYS}/dc")).await.body["links"], json!(["east-west"]));
    assert_eq!(node.delete(&format!("{RELAYS}/dc")).await.status, 404);
    let fleet = node.get("/lockstep/v1/fleet").await.body;
    assert_eq!(summary(&fleet["relays"][0]), json!(["DELETED", ["east"], ["east-west"], []]));
    let events = node.get("/lockstep/v1/events").await.body.to_string();
    assert!(events.contains("RELAY_CREATED") && events.contains("RELAY_DELETED"), "{events}");
}

#[tokio::test(start_paused = true)]
async fn offsets_are_synced_back_neither_through_a_relay_nor_under_the_source_policy() {
    let node = TestNode::with_mirror().await;
    assert_eq!(give_relay(&node, "east").await.status, 200);
    for (policy, cause) in [("no-rewind", "through a relay"), ("source", "would overwrite")] {
        let back = ("consumer.offset.sync.back.enable", "true");
        let body = configs(&[("source.cluster", "east"), ("consumer.offset.sync.policy", policy), back]);
        let reply = node.post(&format!("{LINKS}?link_name=back"), body).await;
        assert!(reply.error().2.contains(cause), "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_that_would_write_through_a_relay_is_accepted() {
    let node = TestNode::with_mirror().await;
    assert_eq!(give_relay(&node, "east").await.status, 200);
    let both_ways = configs(&[("source.cluster", "east"), ("link.mode", "BIDIRECTIONAL")]);
    for reply in [
        give_relay(&node, "west").await,
        node.post("/kafka/v3/clusters/east/links?link_name=back", configs(&[("source.cluster", "west")]))
            .await,
        node.post(&format!("{LINKS}?link_name=both"), both_ways).await,
        node.post(&format!("{CLUSTERS}/east/doctor:trial"), Value::Null).await,
    ] {
        assert!(reply.status == 409 && reply.error().2.contains("relay 'dc'"), "{reply:?}");
    }
    for action in ["reverse-and-start-mirror", "reverse-and-pause-mirror", "truncate-and-restore"] {
        let reply =
            node.post(&format!("{MIRRORS}:{action}"), json!({"mirror_topic_names": ["orders"]})).await;
        let message = reply.body["data"][0]["error_message"].as_str().unwrap_or_default();
        assert!(message.contains("failback") && message.contains("relay 'dc'"), "{action}: {reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_modes_of_a_source_initiated_link_lead_to_a_relay() {
    let node = TestNode::with_mirror().await;
    let path = format!("{LINKS}?link_name=inbound");
    let inbound = configs(&[("source.cluster", "east"), ("connection.mode", "inbound")]);
    assert!(node.post(&path, inbound.clone()).await.error().2.contains("lockstep relay create"));
    let source_half =
        node.post(&path, configs(&[("bootstrap.servers", "a:1"), ("link.mode", "SOURCE")])).await;
    assert!(source_half.error().2.contains("lockstep relay run --connect"), "{source_half:?}");
    assert_eq!(give_relay(&node, "east").await.status, 200);
    assert_eq!(node.post(&path, inbound).await.status, 201);
}
