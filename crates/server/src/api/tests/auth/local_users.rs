//! Tests whom a node without keys admits.

use axum::body::Body;

use super::super::{Reply, TestNode};
use super::{KeyedNode, own_user, owned_by, request, signed};
use crate::api::auth::Owner;

const READ: &str = "GET /lockstep/v1/nodes";

fn other_user() -> Owner {
    Owner::User(own_user() + 1)
}

async fn send(node: &TestNode, route: &str, owner: Option<Owner>) -> Reply {
    node.send(owned_by(request(route), owner).body(Body::empty())).await
}

#[tokio::test(start_paused = true)]
async fn a_node_on_loopback_admits_only_its_own_user_and_root() {
    let mut node = TestNode::start().await;
    // The second node needs `--insecure` only for its metrics.
    for flags in [&[][..], &["--insecure", "--metrics-listen", "0.0.0.0:7782"], &["--listen", "[::1]:7780"]] {
        node.use_flags(flags);
        for user in [own_user(), 0] {
            assert_eq!(send(&node, READ, Some(Owner::User(user))).await.status, 200);
        }
        for (owner, cause) in [
            (Some(other_user()), format!("comes from uid {}", own_user() + 1)),
            (Some(Owner::Unknown("it is closed".into())), "(it is closed)".to_owned()),
            (None, "cannot tell".to_owned()),
        ] {
            for route in [READ, "POST /lockstep/v1/secret-keys", "GET /kafka/v3/clusters", "GET /unknown"] {
                let reply = send(&node, route, owner.clone()).await;
                let (status, _, message) = reply.error();
                assert_eq!(status, 403, "{route}");
                assert!(message.contains(&cause) && message.contains("--api-keys-file"), "{message}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_user_may_probe_a_node() {
    let mut node = TestNode::start().await;
    node.use_flags(&[]);
    for route in ["GET /healthz", "GET /readyz", "GET /metrics"] {
        assert_eq!(send(&node, route, Some(other_user())).await.status, 200, "{route}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_or_an_insecure_address_admits_other_users() {
    let mut node = TestNode::start().await;
    node.use_flags(&["--insecure", "--listen", "0.0.0.0:7780"]);
    assert_eq!(send(&node, READ, None).await.status, 200);

    let keyed = KeyedNode::new(node);
    assert_eq!(keyed.send(owned_by(signed(request(READ), "viewer"), Some(other_user()))).await.status, 200);
    assert_eq!(send(&keyed.node, READ, Some(Owner::User(0))).await.status, 401);
}
