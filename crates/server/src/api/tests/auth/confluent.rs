//! Tests that the address for Confluent's clients has the permissions and the events of `/kafka/v3`.

use serde_json::{Value, json};

use super::super::TestNode;
use super::{KeyedNode, entries, request};

const WEST: &str = "/confluent/west/kafka/v3/clusters/id-west";

#[tokio::test(start_paused = true)]
async fn every_route_refuses_the_callers_that_the_root_refuses() {
    let node = KeyedNode::new(TestNode::with_mirror().await);
    let description = node.send(request("GET /openapi.json")).await.body;
    let mut routes =
        vec![("GET /kafka/v3/clusters/west".to_owned(), "GET /confluent/west/kafka/v3/clusters".to_owned())];
    for (path, item) in description["paths"].as_object().unwrap() {
        let Some(rest) = path.strip_prefix("/kafka/v3/clusters/{cluster}") else { continue };
        // Confluent's API has no such action.
        if rest.ends_with(":dismiss-foreign-config") || rest.ends_with(":clear-overrides") {
            continue;
        }
        let rest = rest.replace("{name}", "acl.sync.ms").replace(['{', '}'], "");
        for method in item.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            // Confluent's API deletes a mirror through its topic.
            if method != "DELETE" || !rest.ends_with("/mirrors/topic") {
                routes.push((
                    format!("{method} /kafka/v3/clusters/west{rest}"),
                    format!("{method} {WEST}{rest}"),
                ));
            }
        }
    }
    assert_eq!(routes.len(), 22);
    for (root, confluent) in routes {
        assert_eq!(node.send(request(&confluent)).await.status, 401, "{confluent}");
        for key in ["viewer", "operator", "west-admin", "north-viewer"] {
            assert_eq!(
                node.status(key, &confluent).await,
                node.status(key, &root).await,
                "{key} {confluent}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn handlers_check_the_body_and_the_source_and_record_the_key() {
    let node = KeyedNode::new(TestNode::with_mirror().await);
    let create = format!("POST {WEST}/links?link_name=inline");
    let inline = json!({"configs": entries(&[("bootstrap.servers", "north:9092")])});
    assert_eq!(node.call("operator", &create, inline.clone()).await.status, 403);
    assert_eq!(node.call("west-admin", &create, inline).await.status, 204);
    let events = node.call("admin", "GET /lockstep/v1/events?key=west-admin", Value::Null).await.body;
    assert_eq!(events["data"][0]["kind"], "LINK_CREATED");

    let restore = format!("POST {WEST}/links/east-west/mirrors:truncate-and-restore");
    for (key, status) in [("west-admin", 403), ("both-operator", 200)] {
        assert_eq!(node.call(key, &restore, json!({"mirror_topic_names": ["orders"]})).await.status, status);
    }
}
