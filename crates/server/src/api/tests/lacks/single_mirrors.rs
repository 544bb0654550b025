//! Tests that the commands for single mirrors check their needs too.

use broker::Acl;
use kafka::api::acls::{Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};

use super::lack::{CLIENT_ID, PRINCIPAL, allow, with_acls};
use crate::api::tests::clusters::TestCluster;
use crate::api::tests::{MIRRORS, TestNode};

/// Allows Lockstep everything but one operation on the topic `orders`.
fn deny(cluster: &TestCluster, operation: Operation) {
    let grant = |operation, kind, name| allow(PRINCIPAL, operation, kind, PatternType::Literal, name);
    with_acls(cluster, |acls| {
        acls.extend(ResourceType::EVERY.iter().map(|kind| grant(Operation::All, *kind, "*")));
        acls.insert(Acl {
            permission: Permission::Deny.code(),
            ..grant(operation, ResourceType::Topic, "orders")
        });
    });
    cluster.with(|state| state.principals.insert(CLIENT_ID.to_owned(), PRINCIPAL.to_owned()));
}

async fn request(node: &TestNode, action: &str) -> Value {
    let body = json!({"mirror_topic_names": ["orders"]});
    node.post(&format!("{MIRRORS}:{action}"), body).await.body["data"][0].take()
}

#[tokio::test(start_paused = true)]
async fn a_lack_refuses_a_reversal_and_a_promotion_and_only_warns_a_failover() {
    let node = TestNode::mirroring().await;
    let configs = json!({"configs": [{"name": "source.cluster", "value": "west"}]});
    assert_eq!(node.post("/kafka/v3/clusters/east/links?link_name=back", configs).await.status, 201);
    deny(node.east(), Operation::Write);
    let row = request(&node, "reverse-and-start-mirror").await;
    assert!(row["error_message"].to_string().contains("lacks WRITE on the topic in 'east'"), "{row}");

    deny(node.west(), Operation::AlterConfigs);
    let row = request(&node, "promote").await;
    assert!(row["error_message"].to_string().contains("lacks ALTER_CONFIGS"), "{row}");
    assert!(node.link().mirrors["orders"].stop.is_none());

    let row = request(&node, "failover?validate_only=true").await;
    assert!(row["warnings"].to_string().contains("lacks ALTER_CONFIGS"), "{row}");
    assert!(request(&node, "failover").await["error_message"].is_null());
}
