//! Tests that an invalid request gets an error that names the problem, and changes nothing.

use std::sync::Arc;

use api_model::error::IN_DOUBT;
use axum::body::Body;
use axum::http::Request;
use consensus::SubmitError;
use data_path::lease::NodeLease;
use data_path::status::registry::StatusRegistry;
use data_path::support::clock::Uptime;
use operations::error::ApiError;
use runtime::clock::WallClock;
use serde_json::{Value, json};

use super::clusters::Network;
use super::{CLUSTERS, LINKS, MIRRORS, TestNode};
use crate::api::extract::{BODY_BYTES_MAX, LARGE_BODY_BYTES_MAX};

/// Sends a POST request, and asserts that it fails with this error and leaves the catalog unchanged.
async fn assert_rejected(node: &TestNode, path: &str, body: Value, status: u16, code: u64, message: &str) {
    let before = node.catalog();
    let reply = node.post(path, body).await;
    assert_eq!(reply.error(), (status, code, message), "{path}");
    assert_eq!(node.catalog(), before, "{path} changed something");
}

fn bootstrap(value: &str) -> Value {
    json!([{"name": "bootstrap.servers", "value": value}])
}

fn source() -> Value {
    json!([{"name": "source.cluster", "value": "east"}])
}

#[tokio::test(start_paused = true)]
async fn a_body_that_cannot_be_decoded_is_rejected_with_its_line() {
    let node = TestNode::start().await;
    let request = Request::post(CLUSTERS).header("content-type", "application/json");
    let reply = node.send(request.body(Body::from(&b"{\n\"name\": \"k\xe4se\"}"[..]))).await;
    let (status, _, message) = reply.error();
    assert!(
        status == 400 && message.starts_with("request body: line 2: a character is not valid"),
        "{reply:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_invalid_body_is_rejected_with_the_name_of_the_field() {
    let node = TestNode::start().await;
    for (body, message) in [
        (
            json!({"name": "a", "cofigs": []}),
            "cofigs: unknown field `cofigs`, expected one of `name`, `configs`, `cluster_id`",
        ),
        (json!({"name": 5}), "name: wrong type, expected a string"),
        (json!({"name": "a", "configs": {}}), "configs: wrong type, expected a sequence"),
        (
            json!({"name": "a", "configs": [{"name": "sasl.password", "value": 12345}]}),
            "configs[0].value: wrong type, expected a string",
        ),
        (json!({"configs": []}), "request body: missing field `name`"),
        (json!([]), "request body: must be a JSON object"),
    ] {
        let reply = node.post(CLUSTERS, body).await;
        let (status, code, found) = reply.error();
        let found = found.split(" at line ").next().expect("text");
        let expected = message;
        assert_eq!((status, code), (400, 40_002));
        assert_eq!(found, expected);
    }
    for (text, start) in [
        ("", "the request body is empty"),
        ("{\"name\":", "name: EOF"),
        ("{\"name\":\"a\"} x", "request body: trailing"),
    ] {
        let reply = node.post_text(CLUSTERS, "application/json", text.into()).await;
        let (status, code, found) = reply.error();
        assert_eq!((status, code), (400, 40_002));
        assert!(found.starts_with(start), "{found}");
    }
}

#[tokio::test(start_paused = true)]
async fn http_errors_use_the_same_error_body() {
    let node = TestNode::start().await;
    let reply = node.post_text(CLUSTERS, "text/plain", "{}".into()).await;
    let message =
        "Content-Type: must be application/json, not 'text/plain'; send the header with the JSON body";
    assert_eq!(reply.error(), (415, 415, message));

    let reply = node.post_text(CLUSTERS, "application/json", "x".repeat(BODY_BYTES_MAX + 1)).await;
    assert_eq!(
        reply.error(),
        (413, 413, "the request body is larger than 1048576 bytes; send a smaller request")
    );

    let reply = node.get("/kafka/v3/nothing").await;
    let message = "unknown path /kafka/v3/nothing; see /openapi.json for the available paths";
    assert_eq!(reply.error(), (404, 404, message));
    assert_eq!(node.post(&format!("{LINKS}/x/mirrors:promote"), json!({})).await.error().0, 404);

    let reply = node.send(Request::put(CLUSTERS).body(Body::empty())).await;
    assert_eq!(
        reply.error(),
        (
            405,
            405,
            "method PUT is not allowed for /lockstep/v1/clusters; the Allow header lists the allowed methods"
        )
    );
    assert_eq!(reply.headers["allow"], "GET,HEAD,POST");

    let reply = node.get("/lockstep/v1/clusters/%FF").await;
    let (status, code, message) = reply.error();
    assert!((status, code) == (400, 40_002) && message.starts_with("path: "), "{message}");
}

#[tokio::test(start_paused = true)]
async fn unknown_and_invalid_query_parameters_are_rejected() {
    let node = TestNode::with_mirror().await;
    for (path, message) in [
        ("/lockstep/v1/fleet?x=1", "query: x: unknown parameter `x`, there are no fields"),
        (
            "/kafka/v3/clusters/west/links/east-west?include_task=true",
            "query: include_task: unknown parameter `include_task`, expected `include_tasks`",
        ),
        ("/kafka/v3/clusters/west/links?page_size=lots", "query: page_size: invalid digit found in string"),
        ("/kafka/v3/clusters/west/links?page_size=0", "page_size: must be from 1 to 1000"),
        ("/kafka/v3/clusters/west/links?page_size=1&page_size=2", "query: duplicate parameter `page_size`"),
    ] {
        assert_eq!(node.get(path).await.error(), (400, 40_002, message));
    }
    let reply = node.get(&format!("{MIRRORS}?mirror_status=dead")).await;
    let (status, code, message) = reply.error();
    assert_eq!((status, code), (400, 40_002));
    assert!(
        message.starts_with("mirror_status: 'DEAD' is not a mirror status; use one of ACTIVE, "),
        "{message}"
    );
}

#[tokio::test(start_paused = true)]
async fn cluster_errors_give_the_cause() {
    let node = TestNode::with_mirror().await;
    let cases = [
        (
            json!({"name": "a b", "configs": bootstrap("north:1")}),
            400,
            40_002,
            "name: must be 1 to 200 of the characters a-z A-Z 0-9 . _ -",
        ),
        (
            json!({"name": "-", "configs": bootstrap("north:1")}),
            400,
            40_002,
            "name: '-' is reserved; choose another name",
        ),
        (
            json!({"name": "c"}),
            400,
            40_002,
            "bootstrap.servers: required: host:port, or several separated by commas",
        ),
        (
            json!({"name": "c", "configs": bootstrap("away:1")}),
            400,
            40_002,
            "bootstrap.servers: cluster 'c' cannot be used: cannot connect to away:1: connection refused",
        ),
        (
            json!({"name": "c", "configs": bootstrap("north:1"), "cluster_id": "other"}),
            400,
            40_002,
            "cluster_id: the brokers belong to Kafka cluster 'id-north', not 'other'",
        ),
        (
            json!({"name": "east", "configs": bootstrap("north:1")}),
            409,
            40_902,
            "cluster 'east' already exists",
        ),
    ];
    for (body, status, code, message) in cases {
        assert_rejected(&node, CLUSTERS, body, status, code, message).await;
    }
    let without_probe = format!("{CLUSTERS}?validate_cluster=false");
    let body = json!({"name": "c", "configs": bootstrap("north:1")});
    assert_rejected(
        &node,
        &without_probe,
        body,
        400,
        40_002,
        "cluster_id: is required when validate_cluster is false",
    )
    .await;
    assert_eq!(node.get("/lockstep/v1/clusters/nope").await.error().0, 404);
    let used = node.delete("/lockstep/v1/clusters/east").await;
    let message = "cluster 'east' is still in use: link 'east-west' on 'west'; delete the link first";
    assert_eq!(used.error(), (409, 409, message));
}

#[tokio::test(start_paused = true)]
async fn link_errors_give_the_cause() {
    let node = TestNode::with_mirror().await;
    let named = format!("{LINKS}?link_name=l");
    let with = |name: &str, value: &str| {
        let mut configs = source();
        configs.as_array_mut().expect("list").push(json!({"name": name, "value": value}));
        json!({"configs": configs})
    };
    let missing = "link_name: is required; pass the new link's name as a query parameter";
    assert_rejected(&node, LINKS, json!({"configs": source()}), 400, 40_002, missing).await;
    let nearest = "consumer.offset.sync.enabled: is not a configuration key of a link; \
                   did you mean 'consumer.offset.sync.enable'?";
    assert_rejected(&node, &named, with("consumer.offset.sync.enabled", "true"), 400, 40_002, nearest).await;
    let other = "source_cluster_id: the brokers belong to Kafka cluster 'id-east', not 'x'";
    let body = json!({"configs": source(), "source_cluster_id": "x"});
    assert_rejected(&node, &named, body, 400, 40_002, other).await;
    let unregistered = "source.cluster: cluster 'south' is not registered; register it first";
    let body = json!({"configs": [{"name": "source.cluster", "value": "south"}]});
    assert_rejected(&node, &named, body, 400, 40_002, unregistered).await;
    let unreachable =
        "bootstrap.servers: cluster 'source' cannot be used: cannot connect to away:1: connection refused";
    assert_rejected(&node, &named, json!({"configs": bootstrap("away:1")}), 400, 40_002, unreachable).await;
    let same = "source_cluster_id: source and destination are the same Kafka cluster (id-west)";
    assert_rejected(&node, &named, json!({"configs": bootstrap("west:1")}), 400, 40_002, same).await;
    let exists = format!("{LINKS}?link_name=east-west");
    assert_rejected(
        &node,
        &exists,
        json!({"configs": source()}),
        409,
        40_902,
        "link 'east-west' already exists",
    )
    .await;
    let nowhere = "/kafka/v3/clusters/south/links?link_name=l";
    let message = "cluster 'south' is not registered; register it with POST /lockstep/v1/clusters first";
    assert_rejected(&node, nowhere, json!({"configs": source()}), 404, 404, message).await;

    let message = "link 'nope' was not found on cluster 'west'";
    assert_eq!(node.get(&format!("{LINKS}/nope")).await.error(), (404, 40_404, message));
    let message = "link 'east-west' is still in use: 1 mirror topic(s) not STOPPED, first 'orders'; promote, fail \
         over or delete them first";
    assert_eq!(node.delete(&format!("{LINKS}/east-west")).await.error(), (409, 409, message));
}

#[tokio::test(start_paused = true)]
async fn mirror_errors_give_the_cause() {
    let node = TestNode::with_mirror().await;
    node.east().add_topic("full");
    node.west().add_topic("full");
    let topic_rule = "source_topic_name: must be a Kafka topic name: 1 to 249 of the characters \
                      a-z A-Z 0-9 . _ -, and neither '.' nor '..'";
    for (body, status, code, message) in [
        (json!({"source_topic_name": ".."}), 400, 40_002, topic_rule),
        (json!({"source_topic_name": "t".repeat(250)}), 400, 40_002, topic_rule),
        (
            json!({"source_topic_name": "t", "replication_factor": 0}),
            400,
            40_002,
            "replication_factor: must be at least 1; omit it to use the destination's default",
        ),
        (
            json!({"source_topic_name": "missing"}),
            404,
            40_403,
            "topic 'missing' does not exist on the source of link 'east-west'",
        ),
        (
            json!({"source_topic_name": "orders"}),
            409,
            40_902,
            "mirror topic (link 'east-west') 'orders' already exists",
        ),
        (
            json!({"source_topic_name": "full"}),
            409,
            40_902,
            "topic 'full' exists on cluster 'west': it is not empty (partition 0 ends at offset 7); choose another \
             name for the mirror, or leave the topic out; if it holds the source's records, adopt it with \
             'mirror create --adopt'",
        ),
    ] {
        assert_rejected(&node, MIRRORS, body.clone(), status, code, message).await;
        assert_rejected(&node, &format!("{MIRRORS}?validate_only=true"), body, status, code, message).await;
    }
    node.east().set_network(Network::Refuses);
    let message =
        "the source of link 'east-west' cannot be used: cannot connect to east:9092: connection refused";
    for path in [MIRRORS.to_owned(), format!("{MIRRORS}?validate_only=true")] {
        assert_rejected(&node, &path, json!({"source_topic_name": "t"}), 503, 503, message).await;
    }
    let message = "link 'east-west' has no mirror topic 'nope'";
    assert_eq!(node.get(&format!("{MIRRORS}/nope")).await.error(), (404, 40_403, message));
    assert_eq!(node.delete(&format!("{MIRRORS}/nope")).await.error(), (404, 40_403, message));
    let reply = node.delete(&format!("{MIRRORS}/orders?delete_topic=true")).await;
    let message =
        "delete_topic: the mirror has no destination topic yet; delete the mirror without this option";
    assert_eq!(reply.error(), (400, 40_002, message));
    assert_eq!(node.get(&format!("{MIRRORS}/orders")).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn actions_need_topics() {
    let node = TestNode::with_mirror().await;
    let pause = format!("{MIRRORS}:pause");
    let either =
        "mirror_topic_names: specify exactly one of mirror_topic_names and mirror_topic_name_pattern";
    assert_rejected(&node, &pause, json!({}), 400, 40_002, either).await;
    let both = json!({"mirror_topic_names": ["a"], "mirror_topic_name_pattern": "a"});
    assert_rejected(&node, &pause, both, 400, 40_002, either).await;
    let none = "mirror_topic_names: must contain at least one mirror topic";
    assert_rejected(&node, &pause, json!({"mirror_topic_names": []}), 400, 40_002, none).await;
    for pattern in ["(", "a)|(b"] {
        let reply = node.post(&pause, json!({"mirror_topic_name_pattern": pattern})).await;
        let (status, code, message) = reply.error();
        assert_eq!((status, code), (400, 40_002));
        assert!(message.starts_with("mirror_topic_name_pattern: regex parse error"), "{message}");
    }
}

#[test]
fn the_error_code_distinguishes_not_applied_from_in_doubt() {
    let code = |error: SubmitError| ApiError::from(error).code;
    assert_eq!(code(SubmitError::Busy), 503);
    assert_eq!(code(SubmitError::NoLeader { leader: None }), 503);
    assert_eq!([SubmitError::Deadline, SubmitError::Stopped].map(code), [IN_DOUBT; 2]);
}

#[tokio::test(start_paused = true)]
async fn without_consensus_changes_fail_with_503_and_reads_succeed() {
    let node = TestNode::with_mirror().await;
    node.api.consensus.shutdown().await;
    let reply = node.delete(&format!("{MIRRORS}/orders")).await;
    assert_eq!(reply.error(), (503, u64::from(IN_DOUBT), "consensus on this node has stopped"));
    assert_eq!(reply.headers["retry-after"], "1");
    assert_eq!(
        node.post(&format!("{MIRRORS}:pause"), json!({"mirror_topic_names": ["orders"]})).await.status,
        503
    );
    assert_eq!(node.get(&format!("{MIRRORS}/orders")).await.status, 200);
    assert_eq!(node.get("/healthz").await.status, 200);
    let message = "consensus has stopped on this node: shut down; restart the node";
    for path in ["/readyz", "/readyz?member=true"] {
        assert_eq!(node.get(path).await.error(), (503, 503, message), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_member_readiness_check_waits_for_the_node_to_rejoin() {
    let node = TestNode::start().await;
    let message = "this node has started but has not rejoined its fleet yet";
    assert_eq!(node.get("/readyz?member=true").await.error(), (503, 503, message));
    assert_eq!(node.get("/readyz").await.status, 200);
    let registry = StatusRegistry::new(WallClock::system(), NodeLease::alone(Uptime::system()));
    let _ = node.api.fleet.registry.set(Arc::new(registry));
    assert_eq!(node.get("/readyz?member=true").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn requests_with_counted_offsets_have_a_larger_body_limit() {
    let node = TestNode::start().await;
    for verb in ["failback", "revert"] {
        let path = format!("/lockstep/v1/clusters/west/links/x/operation:{verb}");
        let reply = node.post_text(&path, "application/json", "x".repeat(BODY_BYTES_MAX + 1)).await;
        assert_eq!(reply.error().2, "request body: must be a JSON object");
        let reply = node.post_text(&path, "application/json", "x".repeat(LARGE_BODY_BYTES_MAX + 1)).await;
        let message = "the request body is larger than 33554432 bytes; send a smaller request";
        assert_eq!(reply.error(), (413, 413, message));
    }
}
