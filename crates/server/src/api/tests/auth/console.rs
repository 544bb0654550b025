//! Tests that the console's files are public, and that its summaries keep to a key's clusters.

use serde_json::{Value, json};

use super::super::TestNode;
use super::{KeyedNode, request};

#[tokio::test(start_paused = true)]
async fn the_files_need_no_key_and_carry_the_policy() {
    let node = KeyedNode::new(TestNode::start().await);
    for (path, media_type) in [
        ("/", "text/html"),
        ("/console/main.js", "text/javascript"),
        ("/console/style/theme.css", "text/css"),
    ] {
        let reply = node.send(request(&format!("GET {path}"))).await;
        let header = |name: &str| reply.headers[name].to_str().unwrap();
        assert_eq!(reply.status, 200, "{path}");
        assert!(header("content-type").starts_with(media_type), "{path}");
        assert!(header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
    }
    assert_eq!(node.send(request("GET /console/mod.rs")).await.status, 404);
    assert_eq!(node.send(request("POST /")).await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn the_console_gets_no_challenge_that_opens_a_password_prompt() {
    let node = KeyedNode::new(TestNode::start().await);
    let reply = node.send(request("GET /lockstep/v1/session").header("x-lockstep-console", "1")).await;
    let challenges: Vec<_> = reply.headers.get_all("www-authenticate").iter().collect();
    assert_eq!(reply.status, 401);
    assert_eq!(challenges, ["Bearer realm=\"Lockstep\""]);
}

#[tokio::test(start_paused = true)]
async fn an_unreported_lag_is_unknown_and_other_clusters_are_left_out() {
    let node = KeyedNode::new(TestNode::with_mirror().await);
    let unknown =
        json!({"partitions": 2, "partitions_unknown": 2, "offsets": null, "offsets_min": 0, "ms": null});
    let lags = node.call("viewer", "GET /lockstep/v1/lags", Value::Null).await.body;
    assert_eq!(lags["links"][0]["lag"], unknown);
    let topics = "GET /lockstep/v1/clusters/west/links/east-west/topics";
    assert_eq!(node.call("viewer", topics, Value::Null).await.body["topics"][0]["lag"], unknown);
    let limited = node.call("north-viewer", "GET /lockstep/v1/lags", Value::Null).await.body;
    assert_eq!(limited["links"], json!([]));
}
