//! Tests the forms of credentials, changes to the API keys file, and the rate limit.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::super::TestNode;
use super::{KeyedNode, access_control, from_host, key, request, signed, with_wrong_key};

const SESSION: &str = "GET /lockstep/v1/session";

#[tokio::test(start_paused = true)]
async fn a_key_is_accepted_as_basic_and_as_bearer() {
    let node = KeyedNode::new(TestNode::start().await);
    let (_, whole) = key("west-admin");
    let (_, secret) = whole.split_once(':').unwrap();
    for header in
        [format!("Basic {}", STANDARD.encode(&whole)), format!("Bearer {whole}"), format!("Bearer {secret}")]
    {
        let reply = node.send(request(SESSION).header("authorization", header)).await;
        assert_eq!(reply.body, json!({"name": "west-admin", "role": "admin", "clusters": ["west"]}));
    }
    let misnamed =
        node.send(request(SESSION).header("authorization", format!("Bearer admin:{secret}"))).await;
    assert_eq!(misnamed.error().0, 401);
    assert!(!misnamed.error().2.contains(secret));
    assert_eq!(misnamed.headers.get_all("www-authenticate").iter().count(), 2);
}

#[tokio::test(start_paused = true)]
async fn without_keys_the_header_is_ignored_and_the_caller_is_an_admin() {
    let node = TestNode::start().await;
    let reply = node.send(with_wrong_key(request(SESSION)).body(axum::body::Body::empty())).await;
    assert_eq!(reply.body, json!({"name": null, "role": "admin", "clusters": null}));
}

#[tokio::test(start_paused = true)]
async fn every_response_has_the_security_headers() {
    let node = KeyedNode::new(TestNode::start().await);
    for request in [request("GET /healthz"), request(SESSION), signed(request("GET /unknown"), "viewer")] {
        let headers = node.send(request).await.headers;
        assert_eq!(headers["x-content-type-options"], "nosniff");
        assert_eq!(headers["cache-control"], "no-store");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_to_the_file_applies_to_the_next_request() {
    let node = KeyedNode::new(TestNode::start().await);
    assert_eq!(node.status("admin", SESSION).await, 200);
    let only_viewer = (200, 401);
    let statuses = async || (node.status("viewer", SESSION).await, node.status("admin", SESSION).await);

    fs::write(&node.file, key("viewer").0).unwrap();
    assert_eq!(statuses().await, only_viewer);
    fs::write(&node.file, format!("{}\nbroken", key("admin").0)).unwrap();
    assert_eq!(statuses().await, only_viewer, "an invalid version is ignored as a whole");
    fs::remove_file(&node.file).unwrap();
    assert_eq!(statuses().await, only_viewer);
    fs::write(&node.file, key("admin").0).unwrap();
    assert_eq!(statuses().await, (401, 200));
    fs::write(&node.file, "").unwrap();
    assert_eq!(statuses().await, (401, 401), "deleting the last key does not open the API");
}

#[test]
fn a_node_does_not_start_with_a_missing_or_invalid_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys");
    let error =
        || format!("{:#}", access_control(&["--api-keys-file", file.to_str().unwrap()]).err().unwrap());
    assert!(error().starts_with("cannot use the API keys file"), "{}", error());
    fs::write(&file, "\nadmin:hunter2").unwrap();
    assert!(error().contains("line 2: must be") && !error().contains("hunter2"), "{}", error());
}

#[tokio::test(start_paused = true)]
async fn only_wrong_keys_are_limited_and_only_for_their_address() {
    let node = KeyedNode::new(TestNode::start().await);
    for _ in 0..30 {
        assert_eq!(node.send(from_host(request(SESSION), 1)).await.status, 401);
        let forbidden = signed(request("GET /lockstep/v1/clusters/east"), "north-viewer");
        assert_eq!(node.send(from_host(forbidden, 1)).await.status, 403);
    }
    let mut failures = 0;
    let limited = loop {
        let reply = node.send(from_host(with_wrong_key(request(SESSION)), 1)).await;
        if reply.status != 401 || failures == 100 {
            break reply;
        }
        failures += 1;
    };
    assert!(limited.status == 429 && failures >= 20, "after {failures} failures: {limited:?}");
    assert!(["1", "2", "3"].contains(&limited.headers["retry-after"].to_str().unwrap()));

    assert_eq!(node.send(from_host(with_wrong_key(request(SESSION)), 2)).await.status, 401);
    assert_eq!(node.send(from_host(with_wrong_key(request("GET /healthz")), 1)).await.status, 200);
    for host in [1, 2] {
        assert_eq!(node.send(from_host(signed(request(SESSION), "viewer"), host)).await.status, 200);
    }
}
