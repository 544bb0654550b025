//! Tests the layouts in which a failover must leave a returning source open, although it was down.

use std::time::Duration;

use broker::{Acl, Stop};
use kafka::api::acls::{Operation, Permission, ResourceType};
use serde_json::json;
use tokio::time::sleep;

use super::clusters::{RECORDS, read_grant};
use super::refused_deletions::{OPERATION, complete};
use super::{CLUSTERS, LINKS, MIRRORS, TestNode};

const LOCKSTEP: &str = "User:ANONYMOUS";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Standby,
    ActiveActive,
    SharedWithoutAlter,
    Relay,
}

/// Makes the source enforce its ACLs, which allow Lockstep everything but the `denied` operation on the cluster.
fn grant_at_source(node: &TestNode, denied: Option<Operation>) {
    let all = |kind: &ResourceType| Acl {
        resource_type: kind.code(),
        resource_name: "*".into(),
        operation: Operation::All.code(),
        ..read_grant(LOCKSTEP)
    };
    let deny = |operation: Operation| Acl {
        operation: operation.code(),
        permission: Permission::Deny.code(),
        ..all(&ResourceType::Cluster)
    };
    node.east().with(|state| {
        state.acls = Some(ResourceType::EVERY.iter().map(all).chain(denied.map(deny)).collect());
        state.principals.insert("lockstep".into(), LOCKSTEP.into());
    });
}

/// Returns a node that mirrors `orders`, and the name of the mirror.
async fn start(layout: Layout) -> (TestNode, &'static str) {
    let node = TestNode::start().await;
    for name in ["east", "west"] {
        assert_eq!(node.create_cluster(name).await.status, 201);
    }
    node.east().add_topic("orders");
    grant_at_source(&node, (layout == Layout::SharedWithoutAlter).then_some(Operation::Alter));
    if layout == Layout::Relay {
        assert_eq!(node.post("/lockstep/v1/relays", json!({"name": "dc"})).await.status, 201);
        let relay = json!({"configs": [{"name": "connection.relay", "value": "dc"}]});
        assert_eq!(node.patch(&format!("{CLUSTERS}/east"), relay).await.status, 200);
    }
    let mut mirror = "orders";
    if layout == Layout::ActiveActive {
        mirror = "east.orders";
        for (from, to) in [("east", "west"), ("west", "east")] {
            let configs = json!({"configs": [
                {"name": "source.cluster", "value": from},
                {"name": "cluster.link.prefix", "value": format!("{from}.")},
                // Not even this makes the failover of such a link block.
                {"name": "promotion.block.writes", "value": "true"},
            ]});
            let created =
                node.post(&format!("/kafka/v3/clusters/{to}/links?link_name={from}-{to}"), configs).await;
            assert_eq!(created.status, 201, "{created:?}");
        }
    } else {
        assert_eq!(node.create_link("east-west").await.status, 201);
    }
    let created =
        node.post(MIRRORS, json!({"source_topic_name": "orders", "mirror_topic_name": mirror})).await;
    assert_eq!(created.status, 201, "{created:?}");
    node.start_data_plane().await;
    let end = |partition| node.west().with(|state| Some(state.partition(mirror, partition)?.log.end()));
    node.wait_for(MIRRORS, |_| [end(0), end(1)] == [Some(RECORDS); 2]).await;
    (node, mirror)
}

#[tokio::test(start_paused = true)]
async fn only_a_standby_that_may_block_closes_its_returning_source() {
    for layout in [Layout::Standby, Layout::ActiveActive, Layout::SharedWithoutAlter, Layout::Relay] {
        let (node, mirror) = start(layout).await;
        node.east().stop_broker(1, Stop::Clean);
        let plan = node.post(&format!("{OPERATION}:failover?validate_only=true"), json!({})).await.body;
        let announces = matches!(layout, Layout::Standby | Layout::SharedWithoutAlter);
        assert_eq!(plan.to_string().contains("is down and returns"), announces, "{layout:?}: {plan:#}");
        complete(&node, OPERATION, "failover", json!({})).await;
        node.west().write_value_until(mirror, 0, "moved", RECORDS + 10);
        node.east().start_broker(1);
        sleep(Duration::from_secs(30)).await;

        let is_block = |acl: &Acl| acl.principal == "User:*" && acl.permission == Permission::Deny.code();
        let is_blocked = node.east().with(|state| state.acls.iter().flatten().any(is_block));
        assert_eq!(is_blocked, layout == Layout::Standby, "{layout:?}");
        // Nothing keeps trying.
        assert_eq!(node.catalog().write_blocks.is_empty(), !is_blocked, "{layout:?}");
        let catalog = node.catalog();
        let mut mirrors = catalog.links.values().flat_map(|link| link.mirrors.values());
        assert!(mirrors.all(|mirror| mirror.return_block.is_none()), "{layout:?}");
        let link = node.get(&format!("{LINKS}/east-west?include_tasks=true")).await.body.to_string();
        assert!(!link.contains("write block at the source cannot"), "{layout:?}: {link}");
    }
}
