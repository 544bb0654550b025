//! Tests the evidence that a running link collects, and what a stop does without it.

use std::time::Duration;

use actors::sync::group_offsets::stops::groups_below_start;
use broker::{Acl, Caller, Fault, Stop};
use catalog::Action;
use catalog::access::{AccessDifference, AccessDifferences};
use kafka::api::acls::Operation;
use kafka::api::acls::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use kafka_protocol::messages::ListGroupsRequest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::clusters::{Network, TestCluster, read_grant};
use super::{LINKS, MIRRORS, TestNode};

const LINK: &str = "/kafka/v3/clusters/west/links/east-west";
const BACK: &str = "/kafka/v3/clusters/east/links/east-west-back";
const DOCTOR: &str = "/lockstep/v1/clusters/west/links/east-west/doctor";
const OPERATION: &str = "/lockstep/v1/clusters/west/links/east-west/operation";
/// This time covers two rounds of every task.
const SETTLING: Duration = Duration::from_secs(30);
const HOUR_MS: &str = "3600000";

/// Returns a node whose link selects all topics, and syncs the group `app` and the configs at this interval.
async fn protecting(interval_ms: &str) -> TestNode {
    let node = TestNode::with_mirror().await;
    node.east().commit("app", "orders", 0, 3);
    let selection = json!({"selection": {"topics": ["*"], "groups": ["*"]}});
    assert_eq!(node.put(&format!("{LINK}/configs:alter"), selection).await.status, 200);
    let keys = ["consumer.offset.sync.ms", "topic.config.sync.ms"];
    let data = keys.map(|name| json!({"name": name, "value": interval_ms}));
    let altered = node.put(&format!("{LINKS}/east-west/configs:alter"), json!({"data": data})).await;
    assert!(altered.status < 300, "{altered:?}");
    if interval_ms == HOUR_MS {
        // Ordered offsets are synced every five seconds.
        node.set_config("failover.consistency", "partition").await;
    }
    node.start_data_plane().await;
    node.wait_for(LINK, is_protected).await;
    assert_eq!(node.west().committed("app", "orders", 0), Some(3));
    node
}

fn is_protected(link: &Value) -> bool {
    link["protection"]["level"] == "PROTECTED"
}

async fn stop_orders(node: &TestNode, mirrors: &str, verb: &str) -> Value {
    let reply = node.post(&format!("{mirrors}:{verb}"), json!({"mirror_topic_names": ["orders"]})).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    let path = format!("{mirrors}/orders");
    node.wait_for(&path, |mirror| mirror["mirror_status"] == "STOPPED").await["stop_result"].take()
}

#[tokio::test(start_paused = true)]
async fn a_healthy_link_stays_protected_at_any_interval() {
    for interval_ms in ["1000", HOUR_MS] {
        let node = protecting(interval_ms).await;
        for _ in 0..60 {
            sleep(Duration::from_secs(2)).await;
            let link = node.get(LINK).await.body;
            assert!(is_protected(&link), "{link:#}");
        }
        let age_ms = node.get(LINK).await.body["protection"]["aspects"]["offsets"]["age_ms"].as_i64();
        assert_eq!(age_ms >= Some(120_000), interval_ms == HOUR_MS, "{age_ms:?}");
        let result = stop_orders(&node, MIRRORS, "failover").await;
        assert_eq!(result["complete"], true, "{result:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_is_not_complete_if_the_offsets_were_not_read_recently() {
    let node = protecting("1000").await;
    node.post(&format!("{MIRRORS}:pause"), json!({"mirror_topic_names": ["orders"]})).await;
    sleep(Duration::from_secs(100)).await;
    let protection = node.get(LINK).await.body["protection"].take();
    assert_eq!(protection["aspects"]["offsets"], json!({"state": "UNKNOWN", "cause": "mirroring is paused"}));
    let result = stop_orders(&node, MIRRORS, "failover").await;
    assert_eq!(result["complete"], false);
    assert!(result["summary"].to_string().contains("no recent check of the group offsets"), "{result:#}");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_chain_is_complete_only_if_the_upstream_link_has_read_the_offsets() {
    const SOUTH: &str = "/kafka/v3/clusters/south/links";
    for is_read in [true, false] {
        let node = protecting("1000").await;
        node.create_cluster("south").await;
        let link =
            json!({"configs": [{"name": "source.cluster", "value": "west"}], "selection": {"groups": ["*"]}});
        assert_eq!(node.post(&format!("{SOUTH}?link_name=onwards"), link).await.status, 201);
        let mirrors = format!("{SOUTH}/onwards/mirrors");
        node.post(&mirrors, json!({"source_topic_name": "orders"})).await;
        node.wait_for(&format!("{SOUTH}/onwards"), is_protected).await;
        if !is_read {
            node.east().interceptors().add(|_: &Caller, _: &ListGroupsRequest| Fault::Drop);
        }
        sleep(Duration::from_secs(10)).await;
        let result = stop_orders(&node, &mirrors, "failover").await;
        assert_eq!(result["complete"], is_read, "{result:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_failover_finds_a_commit_that_the_sync_has_not_seen() {
    const PLAN: &str = "/lockstep/v1/clusters/west/links/east-west/operation:failover?validate_only=true";
    let node = protecting(HOUR_MS).await;
    let skipping = async || {
        let plan = node.post(PLAN, json!({})).await.body;
        let mut risks = plan["protection"]["risks"].as_array().expect("risks").iter();
        risks.find(|risk| risk["code"] == "GROUP_OFFSET_OBSOLETE").map(|risk| risk["groups"].clone())
    };
    sleep(Duration::from_secs(30)).await;
    node.west().commit("local", "orders", 0, 7);
    assert_eq!(skipping().await, None);
    node.west().commit("app", "orders", 0, 7);
    assert!(is_protected(&node.get(LINK).await.body));
    for network in [Network::Open, Network::Silent] {
        node.east().set_network(network);
        assert_eq!(skipping().await, Some(json!(["app"])));
    }
}

#[tokio::test(start_paused = true)]
async fn no_stop_is_complete_if_the_source_hides_groups() {
    for stop in ["promote", "failover"] {
        let node = TestNode::with_mirror().await;
        node.east().commit("app", "orders", 0, 3);
        node.sync_groups().await;
        node.set_config("promotion.block.writes", "false").await;
        limit_to(node.east(), &[(Topic, "orders")]);
        node.start_data_plane().await;
        sleep(Duration::from_secs(20)).await;
        let protection = node.get(LINK).await.body["protection"].take();
        let cause = "Lockstep may not describe all groups at the source";
        assert_eq!(protection["level"], "UNKNOWN", "{protection:#}");
        assert_eq!(protection["aspects"]["offsets"]["cause"], cause);
        let result = stop_orders(&node, MIRRORS, stop).await;
        assert_eq!(result["complete"], false);
        assert!(result["summary"].to_string().contains(cause), "{result:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_promotion_needs_no_grant_on_a_group_that_the_link_does_not_select() {
    let node = TestNode::with_mirror().await;
    node.put(&format!("{LINK}/configs:alter"), json!({"selection": {"groups": ["app"]}})).await;
    node.set_config("acl.sync.own.principals", "User:link").await;
    node.west().add_topic("local");
    node.west().commit("other", "local", 0, 1);
    let grants = [(Topic, "*"), (Group, "app"), (Cluster, "kafka-cluster"), (TransactionalId, "*")];
    limit_to(node.west(), &grants);
    node.start_data_plane().await;
    node.wait_for(LINK, is_protected).await;
    let result = stop_orders(&node, MIRRORS, "promote").await;
    assert_eq!(result["complete"], true, "{result:#}");
}

/// Returns the groups and the message of the link's risk with this code.
fn risk(link: &Value, code: &str) -> Option<(Value, String)> {
    let risk = link["protection"]["risks"].as_array()?.iter().find(|risk| risk["code"] == code)?;
    Some((risk["groups"].clone(), risk["message"].to_string()))
}

async fn operate(node: &TestNode, verb: &str, body: Value) {
    let started = node.post(&format!("{OPERATION}:{verb}"), body).await;
    assert!(started.status < 300, "{started:?}");
    node.wait_for(OPERATION, |row| row["operation"]["state"] == "DONE").await;
}

#[tokio::test(start_paused = true)]
async fn an_adopted_topic_is_not_protected_while_a_group_needs_what_it_has_deleted() {
    let node = TestNode::with_link().await;
    for cluster in [node.east(), node.west()] {
        cluster.add_topic("orders");
    }
    node.west().trim("orders", 0, 5);
    node.east().commit("slow", "orders", 0, 2);
    node.east().commit("app", "orders", 0, 5);
    node.sync_groups().await;
    node.start_data_plane().await;
    let adopted = node.post(MIRRORS, json!({"source_topic_name": "orders", "adopt": true})).await;
    assert_eq!(adopted.status, 201, "{adopted:?}");
    let is_named = |link: &Value| {
        risk(link, "GROUP_WITHOUT_OFFSET").is_some_and(|(groups, message)| {
            groups == json!(["slow"]) && message.contains("'slow' would skip up to 3 offsets")
        })
    };
    let is_partial = |link: &Value| is_named(link) && link["protection"]["level"] == "PARTIAL";
    node.wait_for(LINK, is_partial).await;

    node.east().commit("slow", "orders", 0, 5);
    node.wait_for(LINK, is_protected).await;
    node.east().commit("slow", "orders", 0, 2);
    node.wait_for(LINK, is_partial).await;

    node.east().stop_broker(1, Stop::Clean);
    sleep(SETTLING).await;
    assert!(is_named(&node.get(LINK).await.body), "the risk outlasts the source");
    let result = stop_orders(&node, MIRRORS, "failover").await;
    assert!(result.to_string().contains("'slow' would skip"), "{result:#}");
}

#[tokio::test(start_paused = true)]
async fn a_former_source_is_not_protected_while_a_group_needs_what_it_has_deleted() {
    let node = protecting("1000").await;
    node.east().trim("orders", 0, 5);
    operate(&node, "promote", json!({"reverse": true})).await;
    let link = node.wait_for(BACK, |link| risk(link, "GROUP_WITHOUT_OFFSET").is_some()).await;
    assert!(
        !is_protected(&link) && link.to_string().contains("'app' would skip up to 2 offsets"),
        "{link:#}"
    );

    let catalog = node.catalog();
    let back = catalog.link_on("east", "east-west-back").expect("the reverse link");
    let (source, destination) = node.api.clients.both(&catalog, back).expect("two clients");
    let mirrors = [&*back.mirrors["orders"]];
    let found = groups_below_start((&source, &destination), back, &mirrors, Instant::now() + SETTLING).await;
    assert_eq!(found.expect("a result").describe().as_deref(), Some("'app' would skip 2 offsets"));

    node.west().trim("orders", 0, 5);
    node.wait_for(BACK, is_protected).await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_was_deleted_while_the_clients_were_away_is_named_until_its_reset() {
    const RESET: &str = "/lockstep/v1/clusters/east/links/east-west-back/consumer-offsets:reset";
    for is_restored in [false, true] {
        let node = protecting("1000").await;
        node.east().commit("gone", "orders", 0, 4);
        sleep(SETTLING).await;
        operate(&node, "failover", json!({})).await;
        node.west().with(|state| state.groups.delete("gone")).expect("deleted");
        node.west().write_value_until("orders", 0, "west", 20);
        if is_restored {
            node.east().write_value_until("orders", 0, "east", 9);
        }
        operate(&node, "failback", json!({"discard": true})).await;
        sleep(SETTLING).await;
        // This reader of the mirror is east's own.
        node.east().commit("local", "orders", 0, 15);
        sleep(SETTLING).await;

        let link = node.get(BACK).await.body;
        let (groups, message) = risk(&link, "GROUP_OFFSET_OBSOLETE").unwrap_or_else(|| panic!("{link:#}"));
        assert_eq!(link["protection"]["level"], "PARTIAL", "{link:#}");
        assert!(groups == json!(["gone"]) && message.contains("from before the clients left"), "{link:#}");
        assert_eq!(node.east().committed("gone", "orders", 0), Some(4), "only an operator removes offsets");

        let reset = node.post(RESET, json!({"consumer_group_id": "gone"})).await;
        assert!(reset.status < 300, "{reset:?}");
        node.wait_for(BACK, is_protected).await;
        assert_eq!(
            ["gone", "local"].map(|group| node.east().committed(group, "orders", 0)),
            [Some(-1), Some(15)]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_doctor_is_uncertain_about_a_group_that_the_sync_has_not_seen() {
    let node = protecting(HOUR_MS).await;
    sleep(SETTLING).await;
    let forecast = node.get(DOCTOR).await.body["failover"].take();
    assert!(!forecast["obstacles"].to_string().contains("lacks an offset"), "{forecast:#}");
    node.east().commit("new", "orders", 0, 2);
    let forecast = node.get(DOCTOR).await.body["failover"].take();
    assert!(
        forecast["readiness"] == "UNCERTAIN" && forecast["obstacles"].to_string().contains("'new'"),
        "{forecast:#}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_doctor_is_uncertain_in_an_outage_only_if_a_risk_harms_clients() {
    for is_ahead in [false, true] {
        let node = protecting("1000").await;
        node.leave_mirrors_open().await;
        if is_ahead {
            node.west().commit("app", "orders", 1, 6);
        }
        sleep(SETTLING).await;
        node.east().stop_broker(1, Stop::Clean);
        sleep(SETTLING).await;
        let forecast = node.get(DOCTOR).await.body["failover"].take();
        assert_eq!(forecast["readiness"], if is_ahead { "UNCERTAIN" } else { "READY" }, "{forecast:#}");
        assert_eq!(forecast["obstacles"].to_string().contains("GROUP_OFFSET_OBSOLETE"), is_ahead);
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_starts_in_an_outage_claims_no_check_of_the_access() {
    let node = TestNode::with_mirror().await;
    let configs = [("acl.sync.enable", "true"), ("acl.filters", settings::acl_filters::EXAMPLE)];
    let data = configs.map(|(name, value)| json!({"name": name, "value": value}));
    assert!(node.put(&format!("{LINK}/configs:alter"), json!({"data": data})).await.status < 300);
    // Another producer's records would hold the link.
    node.west().add_empty_topic("orders");
    node.mark_existing_topic_ready("orders").await;
    // The previous manager has left this result.
    let mut differences = AccessDifferences::default();
    differences.refused.listed.push(AccessDifference::new("User:app", "a DENY", ["orders".into()].into()));
    let record = Action::RecordAccess { link: node.link().id.clone(), differences };
    node.api.consensus.submit(record).await.expect("recorded");
    node.east().stop_broker(1, Stop::Clean);
    node.start_data_plane().await;
    sleep(2 * SETTLING).await;

    let link = node.get(&format!("{LINK}?include_tasks=true")).await.body;
    let unknown = json!({"state": "UNKNOWN", "cause": "the source is unavailable"});
    assert_eq!(link["protection"]["aspects"]["access"], unknown, "{link:#}");
    assert!(risk(&link, "ACCESS_LOST").is_some(), "{link:#}");
    assert!(link["tasks"].to_string().contains("misses changes at the destination"), "{link:#}");
    let forecast = node.get(DOCTOR).await.body["failover"].take();
    assert_eq!(forecast["readiness"], "UNCERTAIN", "{forecast:#}");
    assert_eq!(forecast["remarks"].to_string().matches("only from the link's last comparison").count(), 1);
}

/// Makes Lockstep an ordinary user, who may use only these resources.
fn limit_to(cluster: &TestCluster, resources: &[(ResourceType, &str)]) {
    let grant = |(kind, name): &(ResourceType, &str)| Acl {
        resource_type: kind.code(),
        resource_name: (*name).to_owned(),
        operation: Operation::All.code(),
        ..read_grant("User:link")
    };
    cluster.with(|state| {
        state.acls = Some(resources.iter().map(grant).collect());
        state.principals = [("lockstep".to_owned(), "User:link".to_owned())].into();
    });
}
