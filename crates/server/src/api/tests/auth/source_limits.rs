//! Tests that a key that is limited to sources reads from no other cluster.

use serde_json::{Value, json};

use super::super::{LINKS, MIRRORS, TestNode};
use super::{KeyedNode, entries, key};

/// Starts a node with the link `east-west` and the cluster `north`, and limits the named key to `sources`.
async fn limited(name: &str, sources: &str) -> KeyedNode {
    let node = TestNode::with_mirror().await;
    assert_eq!(node.create_cluster("north").await.status, 201);
    let node = KeyedNode::new(node);
    std::fs::write(&node.file, format!("{} sources={sources}", key(name).0)).unwrap();
    node
}

#[tokio::test(start_paused = true)]
async fn a_new_link_needs_a_source_of_the_key_however_the_request_names_it() {
    let root = format!("POST {LINKS}?link_name=new&validate_only=true");
    let unprobed = format!("{root}&validate_link=false");
    let confluent = "POST /confluent/west/kafka/v3/clusters/id-west/links?link_name=new&validate_only=true";
    for sources in ["north", "south,id-north"] {
        let node = limited("west-admin", sources).await;
        for (source, is_allowed) in [("north", true), ("east", false)] {
            let id = format!("id-{source}");
            let address = entries(&[("bootstrap.servers", &format!("{source}:9092"))]);
            for (route, body) in [
                (&*root, json!({"configs": entries(&[("source.cluster", source)])})),
                (&*root, json!({"configs": entries(&[("source.cluster", &id)])})),
                (&*root, json!({"configs": address})),
                (&*unprobed, json!({"configs": address, "source_cluster_id": id})),
                (confluent, json!({"configs": [], "source_cluster_id": id})),
            ] {
                let reply = node.call("west-admin", route, body.clone()).await;
                assert!(
                    if is_allowed { reply.status < 300 } else { reply.status == 403 },
                    "{body} {reply:?}"
                );
            }
        }
        let missing = json!({"configs": entries(&[("source.cluster", "missing")])});
        assert_eq!(node.call("west-admin", &root, missing).await.status, 403);
    }
}

#[tokio::test(start_paused = true)]
async fn every_route_of_a_link_from_another_source_is_refused() {
    let node = limited("west-admin", "north").await;
    let description = serde_json::to_value(crate::api::openapi::describe()).unwrap();
    let mut routes = vec![
        "DELETE /kafka/v3/clusters/west/topics/orders".to_owned(),
        "POST /confluent/west/kafka/v3/clusters/id-west/links/east%2Dwest/mirrors".to_owned(),
    ];
    for (path, methods) in
        description["paths"].as_object().unwrap().iter().filter(|(path, _)| path.contains("{link}"))
    {
        let path = path.replace("{cluster}", "west").replace("{link}", "east-west").replace(['{', '}'], "");
        routes.extend(
            methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())),
        );
    }
    assert!(routes.len() > 20, "{routes:?}");
    for route in routes {
        let reply = node.call("west-admin", &route, Value::Null).await;
        assert!(
            reply.status == 403 && reply.body.to_string().contains("the sources [north]"),
            "{route} {reply:?}"
        );
    }
    assert_eq!(node.status("west-admin", &format!("GET {LINKS}/missing")).await, 404);
}

#[tokio::test(start_paused = true)]
async fn lists_contain_only_the_links_from_the_sources_of_the_key() {
    for (source, is_listed) in [("east", true), ("north", false)] {
        let node = limited("west-admin", source).await;
        for route in [
            "GET /kafka/v3/clusters/-/links",
            "GET /kafka/v3/clusters/west/links",
            "GET /kafka/v3/clusters/west/links/-/mirrors",
            "GET /confluent/west/kafka/v3/clusters/id-west/links",
            "GET /lockstep/v1/assignments",
            "GET /lockstep/v1/events",
        ] {
            let reply = node.call("west-admin", route, Value::Null).await;
            assert_eq!(
                (reply.status, reply.body.to_string().contains("east-west")),
                (200, is_listed),
                "{route}"
            );
        }
        let session = node.call("west-admin", "GET /lockstep/v1/session", Value::Null).await;
        assert_eq!(session.body["sources"], json!([source]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_opposite_direction_needs_the_destination_as_a_source() {
    let topics = json!({"mirror_topic_names": ["orders"]});
    let both_ways =
        json!({"configs": entries(&[("source.cluster", "east"), ("link.mode", "bidirectional")])});
    for (sources, is_refused) in [("east", true), ("east,west", false)] {
        let node = limited("both-operator", sources).await;
        node.node.east().add_topic("payments");
        let mirror = json!({"source_topic_name": "payments"});
        assert_eq!(node.call("both-operator", &format!("POST {MIRRORS}"), mirror).await.status, 201);
        for (route, body) in [
            (format!("POST {MIRRORS}:reverse-and-start-mirror"), &topics),
            (format!("POST {MIRRORS}:truncate-and-restore"), &topics),
            (format!("POST {LINKS}?link_name=both"), &both_ways),
        ] {
            let reply = node.call("both-operator", &route, body.clone()).await;
            assert_eq!(reply.status == 403, is_refused, "{route} {reply:?}");
        }
    }
}
