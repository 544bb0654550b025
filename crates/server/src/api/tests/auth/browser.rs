//! Tests that a foreign web page cannot use the API through a browser.

use axum::body::Body;

use super::super::TestNode;
use super::{KeyedNode, key, own_user, owned_by, request};
use crate::api::auth::Owner;

const READ: &str = "GET /lockstep/v1/session";
const CHANGE: &str = "POST /lockstep/v1/nodes/missing:drain";
const FIREFOX: (&str, &str) = ("user-agent", "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0");
const CURL: (&str, &str) = ("user-agent", "curl/8.5.0");

async fn is_refused(node: &TestNode, route: &str, host: &str, name: &str, value: &str) -> bool {
    let request =
        owned_by(request(route), Some(Owner::User(own_user()))).header("host", host).header(name, value);
    let request = request.header("authorization", format!("Bearer {}", key("admin").1));
    let status = node.send(request.body(Body::empty())).await.status;
    assert!([200, 403, 404].contains(&status), "{status}");
    status == 403
}

#[tokio::test(start_paused = true)]
async fn every_request_needs_a_local_host_and_the_same_origin() {
    let mut node = TestNode::start().await;
    node.use_flags(&[]);
    for (route, host, (name, value), expected) in [
        (CHANGE, "localhost:7780", CURL, false),
        (READ, "[::ffff:127.0.0.1]:7780", CURL, false),
        (READ, "node.example:7780", CURL, true),
        (CHANGE, "node.example:7780", CURL, true),
        ("GET /metrics", "node.example", CURL, true),
        (READ, "127.0.0.1:7780", FIREFOX, false),
        (READ, "LOCALHOST", FIREFOX, false),
        (READ, "[::1]:7780", FIREFOX, false),
        (READ, "localhost:7780", ("sec-fetch-site", "cross-site"), false),
        (CHANGE, "localhost:7780", ("origin", "http://localhost:7780"), false),
        (READ, "page.example:7780", FIREFOX, true),
        (READ, "127.0.0.1.page.example", FIREFOX, true),
        (READ, "192.0.2.1:7780", FIREFOX, true),
        ("GET /metrics", "page.example", ("sec-fetch-site", "same-origin"), true),
        (CHANGE, "page.example:7780", ("origin", "http://page.example:7780"), true),
        (CHANGE, "localhost:7780", ("origin", "https://page.example"), true),
        (CHANGE, "localhost:7780", ("origin", "http://localhost:3000"), true),
        (CHANGE, "localhost:7780", ("origin", "null"), true),
        (CHANGE, "localhost:7780", ("sec-fetch-site", "cross-site"), true),
    ] {
        assert_eq!(
            is_refused(&node, route, host, name, value).await,
            expected,
            "{route} {host} {name}: {value}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn allowed_hosts_and_insecure_admit_more_hosts() {
    let mut node = TestNode::start().await;
    node.use_flags(&["--insecure", "--allowed-hosts", "proxy.example,https://tool.example:8443/"]);
    for (host, (name, value), expected) in [
        ("192.0.2.1:7780", FIREFOX, false),
        ("Proxy.example:7780", FIREFOX, false),
        ("proxy.example", CURL, false),
        ("node.example", CURL, true),
        ("localhost:7780", ("origin", "https://proxy.example"), false),
        ("localhost:7780", ("origin", "https://tool.example:8443"), false),
        ("localhost:7780", ("origin", "https://tool.example:9443"), true),
        ("192.0.2.1:7780", ("origin", "http://192.0.2.2"), true),
        ("node.example", FIREFOX, true),
    ] {
        assert_eq!(is_refused(&node, CHANGE, host, name, value).await, expected, "{host} {name}: {value}");
    }
}

#[tokio::test(start_paused = true)]
async fn with_keys_any_host_is_accepted_but_no_foreign_origin() {
    let keyed = KeyedNode::new(TestNode::start().await);
    assert!(!is_refused(&keyed.node, CHANGE, "node.example", "origin", "https://node.example").await);
    assert!(is_refused(&keyed.node, CHANGE, "node.example", "origin", "https://page.example").await);
}
