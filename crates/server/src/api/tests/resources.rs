//! Tests successful operations on clusters, links, mirror topics and nodes.

use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{Action, NodeId};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::Network;
use super::{CLUSTERS, LINKS, MIRRORS, PRODUCER, TestNode};

#[tokio::test(start_paused = true)]
async fn a_cluster_is_registered_listed_and_deleted() {
    let node = TestNode::start().await;
    let created = node.create_cluster("east").await;
    assert_eq!((created.status, &created.body["cluster_id"]), (201, &json!("id-east")));
    assert_eq!(created.body["metadata"]["self"], "/lockstep/v1/clusters/east");
    let away = json!({
        "name": "away", "cluster_id": "id-away",
        "configs": [{"name": "bootstrap.servers", "value": "away:1"}, {"name": "acks", "value": "all"}],
    });
    let made = node.post(&format!("{CLUSTERS}?validate_cluster=false"), away).await;
    assert_eq!(made.body["warnings"], json!(["acks: has no effect in Lockstep and was ignored"]));

    let listed = node.get(CLUSTERS).await.body;
    let states: Vec<_> =
        listed["data"].as_array().expect("list").iter().map(|c| (&c["name"], &c["state"])).collect();
    assert_eq!(states, [(&json!("away"), &json!("UNAVAILABLE")), (&json!("east"), &json!("ACTIVE"))]);
    // The Kafka cluster id also identifies the cluster.
    assert_eq!(node.get("/lockstep/v1/clusters/id-east").await.body["name"], "east");

    let dry_run = node.delete("/lockstep/v1/clusters/east?validate_only=true").await;
    assert_eq!(dry_run.status, 200);
    assert_eq!(node.delete("/lockstep/v1/clusters/east").await.status, 200);
    assert_eq!(node.get("/lockstep/v1/clusters/east").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn a_link_has_an_id_a_source_and_a_configuration() {
    let node = TestNode::with_mirror().await;
    let link = node.get(&format!("{LINKS}/east-west?include_tasks=true")).await.body;
    let id = link["cluster_link_id"].as_str().expect("id");
    assert!(id.len() == 22 && id.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)), "{id}");
    assert_eq!(link["source_cluster_id"], "id-east");
    assert_eq!(link["destination_cluster_id"], "id-west");
    assert_eq!(link["topic_names"], json!(["orders"]));
    assert_eq!(link["category_counts"], json!([{"state_category": "PENDING_MIRROR", "count": 1}]));
    assert_eq!(link["tasks"].as_array().map(Vec::len), Some(5));

    let configs = node.get(&format!("{LINKS}/east-west/configs")).await.body;
    let value = |name: &str| {
        let rows = configs["data"].as_array().expect("list");
        let row = rows.iter().find(|row| row["name"] == name).expect("key");
        (row["value"].clone(), row["source"].clone())
    };
    assert_eq!(value("source.cluster"), (json!("east"), json!("DYNAMIC_CLUSTER_LINK_CONFIG")));
    assert_eq!(value("metadata.max.age.ms"), (json!("5000"), json!("DEFAULT_CONFIG")));
}

#[tokio::test(start_paused = true)]
async fn links_of_all_clusters_are_listed_under_a_dash() {
    let node = TestNode::with_mirror().await;
    assert_eq!(node.create_cluster("south").await.status, 201);
    let path = "/kafka/v3/clusters/south/links?link_name=east-west";
    let body = json!({"configs": [{"name": "bootstrap.servers", "value": "east:9092"}]});
    assert_eq!(node.post(path, body).await.status, 201);
    let listed = node.get("/kafka/v3/clusters/-/links").await.body;
    let on: Vec<&Value> =
        listed["data"].as_array().expect("list").iter().map(|l| &l["destination_cluster"]).collect();
    assert_eq!(on, ["south", "west"]);
    let page = node.get("/kafka/v3/clusters/-/links?page_size=1").await.body;
    let next = page["metadata"]["next"].as_str().expect("another page");
    let page = node.get(next).await.body;
    assert_eq!(
        (&page["data"][0]["destination_cluster"], &page["metadata"]["next"]),
        (&json!("west"), &Value::Null)
    );
}

#[tokio::test(start_paused = true)]
async fn validate_only_changes_nothing() {
    let node = TestNode::with_mirror().await;
    node.east().add_topic("t");
    node.east().write_until("t", 0, 10);
    node.east().write_until("t", 1, 25);
    node.east().trim("t", 1, 5);
    let before = node.catalog();
    let plan = node.post(&format!("{MIRRORS}?validate_only=true"), json!({"source_topic_name": "t"})).await;
    assert_eq!(plan.status, 200);
    assert_eq!((&plan.body["offsets_to_fill"], &plan.body["offsets_to_mirror"]), (&json!(5), &json!(30)));
    let configs = plan.body["configs"].as_array().expect("a list");
    for (name, value) in [("compression.type", "producer"), ("retention.ms", "-1")] {
        assert!(configs.contains(&json!({"name": name, "value": value})), "{configs:?}");
    }
    assert_eq!(node.west().topic_id("t"), None);
    let link = json!({"configs": [{"name": "source.cluster", "value": "east"}]});
    assert_eq!(node.post(&format!("{LINKS}?link_name=l&validate_only=true"), link).await.status, 200);
    assert_eq!(node.delete(&format!("{MIRRORS}/orders?validate_only=true")).await.status, 200);
    let pause = format!("{MIRRORS}:pause?validate_only=true");
    assert_eq!(node.post(&pause, json!({"mirror_topic_names": ["orders"]})).await.status, 200);
    assert_eq!(node.catalog(), before);
}

#[tokio::test(start_paused = true)]
async fn an_error_for_one_topic_does_not_affect_the_others() {
    let node = TestNode::with_mirror().await;
    let created =
        node.post(MIRRORS, json!({"source_topic_name": "orders", "mirror_topic_name": "copy"})).await;
    assert_eq!(created.status, 201);
    let names = json!({"mirror_topic_names": ["nope", "orders", "orders"]});
    let paused = node.post(&format!("{MIRRORS}:pause"), names).await;
    let rows: Vec<_> = paused.body["data"]
        .as_array()
        .expect("list")
        .iter()
        .map(|r| (r["mirror_topic_name"].clone(), r["error_code"].clone()))
        .collect();
    assert_eq!(rows, [(json!("nope"), json!(40_403)), (json!("orders"), Value::Null)]);
    let listed = node.get(&format!("{MIRRORS}?mirror_status=paused")).await.body;
    assert_eq!(listed["data"].as_array().map(Vec::len), Some(1));

    // A pattern must match whole names.
    let matching = async |pattern: &str| {
        let reply =
            node.post(&format!("{MIRRORS}:resume"), json!({"mirror_topic_name_pattern": pattern})).await;
        reply.body["data"].as_array().map(Vec::len)
    };
    assert_eq!(matching("order").await, Some(0));
    assert_eq!(matching("order.*|copy").await, Some(2));
    let all = node.get("/kafka/v3/clusters/-/links/-/mirrors").await.body;
    let statuses: Vec<&Value> =
        all["data"].as_array().expect("list").iter().map(|m| &m["mirror_status"]).collect();
    assert_eq!(statuses, ["PENDING_MIRROR", "PENDING_MIRROR"]);
}

#[tokio::test(start_paused = true)]
async fn a_link_can_be_deleted_after_its_last_mirror() {
    let node = TestNode::with_mirror().await;
    assert_eq!(node.delete(&format!("{MIRRORS}/orders")).await.status, 200);
    assert_eq!(node.get(&format!("{MIRRORS}/orders")).await.status, 404);
    assert_eq!(node.delete(&format!("{LINKS}/east-west")).await.status, 200);
    assert_eq!(node.delete("/lockstep/v1/clusters/east").await.status, 200);
}

/// A node that does not respond may be cut off from the fleet and may not know that the mirror was deleted.
#[tokio::test(start_paused = true)]
async fn a_deleted_mirrors_topic_is_fenced_if_a_node_does_not_respond() {
    let node = TestNode::with_mirror().await;
    let is_fenced_by_deletion = async |topic: &str, is_ready: bool| {
        node.create_mirror(topic).await;
        node.west().add_topic(topic);
        if is_ready {
            node.mark_mirror_ready(topic).await;
        }
        let reply = node.delete(&format!("{MIRRORS}/{topic}")).await;
        assert_eq!((reply.status, &reply.body["error_code"]), (200, &Value::Null), "{reply:?}");
        node.west().is_fenced(topic, PRODUCER.producer_id)
    };
    assert!(!is_fenced_by_deletion("confirmed", true).await, "all nodes confirm that they have stopped");
    let name = "node-2".into();
    let address = Some("b:1".into());
    let version = "1".into();
    let description = NodeDescription { name, address, level: catalog::fleet::LEVEL, version };
    let admit = Action::AdmitNode { node: NodeId(2), description, token: None };
    node.api.consensus.submit(admit).await.expect("admitted");
    assert!(is_fenced_by_deletion("unconfirmed", true).await);
    assert!(!is_fenced_by_deletion("pending", false).await, "nothing was ever written to it");
    node.mark_mirror_ready("orders").await;
    node.west().set_network(Network::Refuses);
    let body = node.delete(&format!("{MIRRORS}/orders")).await.body;
    assert!(body["error_message"].to_string().contains("topic 'orders' is not fenced yet"), "{body}");
    node.west().set_network(Network::Open);
    sleep(Duration::from_secs(10)).await;
    assert!(node.west().is_fenced("orders", PRODUCER.producer_id), "fencing outlasts the request");
}

#[tokio::test(start_paused = true)]
async fn delete_topic_deletes_the_topic_or_reports_why_it_remains() {
    let node = TestNode::with_mirror().await;
    let kept = json!({"source_topic_name": "orders", "mirror_topic_name": "kept"});
    assert_eq!(node.post(MIRRORS, kept).await.status, 201);
    for topic in ["orders", "kept"] {
        node.mark_mirror_ready(topic).await;
    }
    node.west().deny_deletion("kept");
    let outcome = |reply: &super::Reply| {
        let body = &reply.body;
        (
            reply.status,
            body["topic_deleted"] == true,
            body["error_code"].clone(),
            body["error_message"].clone(),
        )
    };
    let dry_run = node.delete(&format!("{MIRRORS}/orders?delete_topic=true&validate_only=true")).await;
    assert_eq!(outcome(&dry_run), (200, false, Value::Null, Value::Null));
    assert_eq!(node.get(&format!("{MIRRORS}/orders")).await.status, 200);
    let deleted = node.delete(&format!("{MIRRORS}/orders?delete_topic=true")).await;
    assert_eq!(outcome(&deleted), (200, true, Value::Null, Value::Null));
    let stays = node.delete(&format!("{MIRRORS}/kept?delete_topic=true")).await;
    let message = json!(
        "topic 'kept' was not deleted from cluster 'west': grant DELETE on it, or delete it with Kafka's tools"
    );
    assert_eq!(outcome(&stays), (200, false, json!(409), message));
    for topic in ["orders", "kept"] {
        assert_eq!(
            node.get(&format!("{MIRRORS}/{topic}")).await.status,
            404,
            "the mirror of {topic} is deleted"
        );
        assert_eq!(node.west().topic_id(topic).is_some(), topic == "kept");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_is_described_and_invalid_drains_and_removals_are_rejected() {
    let node = TestNode::with_mirror().await;
    const NODES: &str = "/lockstep/v1/nodes";
    assert_eq!(node.get(NODES).await.body["data"][0]["name"], "node-1");
    // The node id also identifies the node.
    let id = node.get(NODES).await.body["data"][0]["node_id"].as_str().expect("an id").to_owned();
    assert_eq!(node.get(&format!("{NODES}/{id}")).await.body["name"], "node-1");
    let nobody = node.get(&format!("{NODES}/nobody")).await;
    assert_eq!(nobody.error().0, 404);
    let refused = node.post(&format!("{NODES}/node-1:drian"), json!({})).await;
    assert_eq!(refused.error(), (400, 40_002, "path: 'node-1:drian' must end in :drain or :undrain"));
    let lost = node.delete(&format!("{NODES}/node-1?lost=true")).await;
    let message = "node 'node-1' still responds, so it cannot be removed as lost; drain it, then remove it";
    assert_eq!(lost.error(), (409, 409, message));
    let last = node.delete(&format!("{NODES}/node-1")).await;
    assert!(last.error().2.contains("is the last of its fleet"), "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn a_join_token_is_created_and_its_lifetime_is_validated() {
    let node = TestNode::start().await;
    for wrong in [0, 700_000] {
        let refused = node.post("/lockstep/v1/join-tokens", json!({"expires_in_seconds": wrong})).await;
        assert_eq!(refused.error(), (400, 40_002, "expires_in_seconds: must be from 1 to 604800"));
    }
    let created = node.post("/lockstep/v1/join-tokens", json!({})).await;
    assert_eq!((created.status, &created.body["addresses"]), (201, &json!(["a:1"])));
    let token = peers::Token::parse(created.body["token"].as_str().expect("a token")).expect("a token");
    let stored = node.catalog().fleet.join_tokens[&token.id].clone();
    assert_eq!(stored.secret, token.secret);
}

#[tokio::test(start_paused = true)]
async fn assignments_are_listed_and_filtered() {
    let node = TestNode::with_mirror().await;
    let owned = catalog::command::Move {
        mirror: node.catalog().link_on("west", "east-west").expect("a link").key(&"orders".into()),
        partition: 1,
        node: node.api.consensus.node_id(),
        expected_epoch: None,
    };
    node.api.consensus.submit(Action::Assign { moves: vec![owned] }).await.expect("assigned");
    let listed = async |query: &str| {
        let rows = node.get(&format!("/lockstep/v1/assignments{query}")).await.body["data"].clone();
        let summary =
            |row: &Value| json!([row["topic"], row["partition"], row["node"], row["assignment_epoch"]]);
        rows.as_array().expect("a list").iter().map(summary).collect::<Vec<_>>()
    };
    let unassigned = json!(["orders", 0, null, null]);
    let assigned = json!(["orders", 1, "node-1", 1]);
    assert_eq!(listed("").await, [unassigned.clone(), assigned.clone()]);
    assert_eq!(listed("?cluster=west&link=east-west&topic=orders&page_size=1").await, [unassigned]);
    assert_eq!(listed("?node=node-1").await, [assigned]);
    assert!(listed("?topic=clicks").await.is_empty());
    assert_eq!(node.get("/lockstep/v1/assignments?node=nobody").await.error().0, 404);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_fleet_metrics_leaves_the_topics_health_to_a_reachable_raft_leader() {
    use crate::metrics::gauges::{NodeFacts, render};
    let node = TestNode::with_mirror().await;
    for (fleet_metrics, is_leader, reaches_majority, is_exported) in [
        (true, false, true, true),
        (false, true, true, true),
        (false, false, false, true),
        (false, false, true, false),
    ] {
        let mut raft = node.api.consensus.status();
        raft.is_leader = is_leader;
        let hub = node.api.fleet.relays.status();
        let facts = NodeFacts { raft, reaches_majority, hub, partition_metrics: true, fleet_metrics };
        let mut text = String::new();
        render(&mut text, &node.api.catalog().catalog, &Default::default(), None, &facts);
        for name in ["health", "healthy", "partitions"] {
            assert_eq!(text.contains(&format!("\nlockstep_mirror_topic_{name}{{")), is_exported, "{name}");
        }
        assert!(text.contains("\nlockstep_link_healthy{"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_fleet_and_its_gauges_are_shown() {
    let node = TestNode::with_mirror().await;
    let fleet = node.get("/lockstep/v1/fleet").await.body;
    assert_eq!(fleet["raft_leader"], "node-1");
    let row = &fleet["nodes"][0];
    assert_eq!(
        (&row["raft_role"], &row["state"], &row["duty"]),
        (&json!("LEADER"), &json!("STARTING"), &json!("MIRRORS")),
        "the data plane does not run in this test"
    );
    assert_eq!((&fleet["links"], &fleet["mirror_partitions"]), (&json!(1), &json!(2)));
    let metrics = node.get("/metrics").await;
    assert_eq!(metrics.headers["content-type"], "text/plain; version=0.0.4; charset=utf-8");
    let text = metrics.body.as_str().expect("text");
    for line in [
        "# TYPE lockstep_link_count gauge",
        "lockstep_link_count{state=\"UNKNOWN\"} 1",
        "lockstep_mirror_topic_count{link=\"east-west\",cluster=\"west\",state=\"PENDING_MIRROR\"} 1",
        "lockstep_mirror_partition_count{link=\"east-west\",cluster=\"west\",state=\"PENDING\"} 2",
        "lockstep_mirror_lag_known{link=\"east-west\",cluster=\"west\",topic=\"orders\",partition=\"1\"} 0",
        "lockstep_link_task_count{link=\"east-west\",cluster=\"west\",task=\"AclSync\",state=\"NOT_CONFIGURED\"} 1",
        "# TYPE process_cpu_seconds_total counter",
        "# TYPE process_resident_memory_bytes gauge",
        "lockstep_raft_leader{node=\"node-1\"} 1",
        "lockstep_raft_majority_reachable{node=\"node-1\"} 1",
        "lockstep_mirror_topic_partitions{link=\"east-west\",cluster=\"west\",topic=\"orders\"} 2",
        "lockstep_mirror_topic_lag_known_partitions{link=\"east-west\",cluster=\"west\",topic=\"orders\"} 0",
        "lockstep_assignments{node=\"node-1\"} 0",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("_lag_records"), "an unknown lag has no series:\n{text}");
    assert_eq!(crate::metrics::tests::check_declared(text), Ok(()));
}
