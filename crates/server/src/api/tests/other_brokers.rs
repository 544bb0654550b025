//! Runs links on the imitations of Apache Ranger, AutoMQ and the services whose ACLs do not work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use broker::{Acl, Caller, Fault, Profile};
use catalog::Capability;
use catalog::capabilities::Support;
use catalog::risks::RiskKind;
use kafka::api::acls::Operation::{self, All, ClusterAction, Describe, DescribeConfigs, Read};
use kafka::api::acls::Permission;
use kafka::api::acls::ResourceType::{Group, Topic, TransactionalId};
use kafka::authorizer::Resource;
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use serde_json::json;
use tokio::time::sleep;

use super::clusters::{RECORDS, TestCluster};
use super::mistakes::enforce_acls;
use super::refused_deletions::{OPERATION, assert_mentions, complete};
use super::selection::create_all;
use super::{CLUSTERS, LINKS, TestNode};

const MINUTE: Duration = Duration::from_secs(60);
const PRINCIPAL: &str = "User:ANONYMOUS";
/// A grant on the prefix `7` covers this topic, and one of the three names that stand for all topics.
const TOPIC: &str = "7-orders";

fn grant(cluster: &TestCluster, operations: &[Operation], on: &Resource) {
    let acls = operations.iter().map(|operation| Acl {
        resource_type: on.kind.code(),
        pattern_type: on.pattern.code(),
        resource_name: on.name.clone(),
        principal: PRINCIPAL.into(),
        host: "*".into(),
        operation: operation.code(),
        permission: Permission::Allow.code(),
    });
    cluster.with(|state| state.acls.get_or_insert_default().extend(acls));
}

/// Returns a node with two clusters of this profile that look like Apache Kafka.
async fn with_profile(name: &str) -> TestNode {
    let node = TestNode::start().await;
    for (cluster, cluster_name) in [(node.east(), "east"), (node.west(), "west")] {
        cluster.with(|state| state.settings.cluster_id = format!("{cluster_name:_<22}"));
        cluster.set_profile(Profile::named(name).expect("a profile"));
        assert_eq!(node.create_cluster(cluster_name).await.status, 201);
    }
    node
}

/// Starts a link that selects all topics and groups. At the source, Lockstep may only read the topics with this prefix and the
/// groups. At the destination, it has the documented grants, which lack IDEMPOTENT_WRITE.
async fn under_ranger(prefix: &str, on_source_cluster: &[Operation]) -> TestNode {
    let node = with_profile("ranger").await;
    let (east, west) = (node.east(), node.west());
    grant(east, &[Read, DescribeConfigs], &Resource::prefixed(Topic, prefix));
    grant(east, &[Describe], &Resource::prefixed(Group, ""));
    grant(east, on_source_cluster, &Resource::cluster());
    for (kind, prefix) in [(Topic, ""), (Group, ""), (TransactionalId, "lockstep.")] {
        grant(west, &[All], &Resource::prefixed(kind, prefix));
    }
    grant(west, &[Describe, DescribeConfigs, ClusterAction], &Resource::cluster());
    east.add_topic(TOPIC);
    east.commit("app", TOPIC, 0, 3);
    create_all(&node, "east-west", &[("acl.sync.enable", "false")]).await;
    for cluster in [east, west] {
        cluster.with(|state| state.principals = [("lockstep".to_owned(), PRINCIPAL.to_owned())].into());
    }
    node.start_data_plane().await;
    wait_for_end(&node, node.west(), RECORDS).await;
    node
}

async fn wait_for_end(node: &TestNode, cluster: &TestCluster, end: i64) {
    let found = || cluster.with(|state| Some(state.partition(TOPIC, 0)?.log.end()));
    node.wait_for(LINKS, |_| found() == Some(end)).await;
}

/// What a cluster has logged.
#[derive(Debug)]
struct Logged {
    denials: BTreeMap<String, usize>,
    acl_requests: usize,
}

/// Returns what east and west log in ten minutes, once the link has been idle for as long.
async fn logged_when_idle(node: &TestNode) -> [Logged; 2] {
    sleep(10 * MINUTE).await;
    let counters = [node.east(), node.west()].map(|cluster| {
        cluster.with(|state| state.take_denials());
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        cluster.interceptors().add(move |_: &Caller, _: &DescribeAclsRequest| {
            counted.fetch_add(1, Ordering::Relaxed);
            Fault::Pass
        });
        (cluster, requests)
    });
    sleep(10 * MINUTE).await;
    counters.map(|(cluster, requests)| Logged {
        denials: cluster.with(|state| state.take_denials()),
        acl_requests: requests.load(Ordering::Relaxed),
    })
}

#[tokio::test(start_paused = true)]
async fn an_idle_link_causes_no_denial_under_ranger() {
    let node = under_ranger("", &[Describe]).await;
    let logged = logged_when_idle(&node).await;
    assert!(logged.iter().all(|logged| logged.denials.is_empty() && logged.acl_requests <= 2), "{logged:#?}");
    let link = node.get(&format!("{LINKS}/east-west")).await.body;
    assert_eq!(link["protection"]["level"], "PROTECTED", "{link:#}");
}

#[tokio::test(start_paused = true)]
async fn a_hidden_pattern_costs_one_denial_a_minute_and_ends_only_with_a_grant_on_all_its_names() {
    let node = under_ranger("7", &[]).await;
    let [source, _] = logged_when_idle(&node).await;
    let count = |request: &str| -> usize {
        source.denials.iter().filter(|(denial, _)| denial.starts_with(request)).map(|(_, count)| count).sum()
    };
    assert!((9..=12).contains(&count("Metadata")) && source.acl_requests <= 1, "{source:#?}");

    let is_hidden = || node.link().risks.contains_key(&RiskKind::TopicsHidden);
    assert!(is_hidden());
    assert!(source.denials.keys().any(|denial| denial.ends_with("'Q-access-probe'")), "{source:#?}");
    grant(node.east(), &[Read], &Resource::prefixed(Topic, "Q"));
    for _ in 0..90 {
        sleep(Duration::from_secs(1)).await;
        assert!(is_hidden(), "the grant covers only the name that was asked for");
    }
    grant(node.east(), &[Read], &Resource::prefixed(Topic, ""));
    sleep(MINUTE).await;
    assert!(!is_hidden());
}

#[tokio::test(start_paused = true)]
async fn markers_and_a_trial_need_no_further_grant_under_ranger() {
    let node = under_ranger("", &[Describe]).await;
    node.east().write_fence(TOPIC, 77);
    node.east().write_until(TOPIC, 0, RECORDS + 2);
    wait_for_end(&node, node.west(), RECORDS + 2).await;
    let denials = node.west().with(|state| state.take_denials());
    assert!(denials.keys().any(|denial| denial.starts_with("InitProducerId")), "{denials:?}");
    assert_eq!(after_trial(&node, "west", Capability::Markers).await, Support::Confirmed);
}

async fn after_trial(node: &TestNode, cluster: &str, capability: Capability) -> Support {
    // The tests of one process share the doctor's limit on concurrent checks.
    while node.post(&format!("{CLUSTERS}/{cluster}/doctor:trial"), json!({})).await.status == 503 {}
    node.catalog().capabilities_of(&format!("{cluster:_<22}")).support[&capability].clone()
}

#[tokio::test(start_paused = true)]
async fn a_link_reverses_to_automq_after_its_trial() {
    let node = with_profile("automq").await;
    node.east().add_topic(TOPIC);
    assert_eq!(after_trial(&node, "east", Capability::AnyFirstSequence).await, Support::Confirmed);
    create_all(&node, "east-west", &[]).await;
    node.start_data_plane().await;
    node.wait_for(&format!("{LINKS}/east-west"), |link| link["protection"]["level"] == "PROTECTED").await;
    wait_for_end(&node, node.west(), RECORDS).await;
    complete(&node, OPERATION, "promote", json!({"reverse": true})).await;
    node.west().write_until(TOPIC, 0, 20);
    wait_for_end(&node, node.east(), 20).await;
}

#[tokio::test(start_paused = true)]
async fn a_trial_finds_acls_that_cannot_be_created_or_have_no_effect() {
    for (profile, cause) in [("aiven", "the creation of an ACL failed"), ("msk-iam", "did not stop a write")]
    {
        let node = with_profile(profile).await;
        enforce_acls(node.west());
        let found = after_trial(&node, "west", Capability::Acls).await;
        assert!(matches!(&found, Support::FailedTrial(why) if why.contains(cause)), "{profile}: {found:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_trial_does_not_blame_a_broker_that_is_slow_to_apply_an_acl() {
    let node = with_profile("msk-express").await;
    enforce_acls(node.west());
    assert_eq!(after_trial(&node, "west", Capability::Acls).await, Support::Confirmed);
    node.west().interceptors().add(|_: &Caller, _: &CreateAclsRequest| {
        use kafka_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};
        Fault::Answer(CreateAclsResponse::default().with_results(vec![AclCreationResult::default()]))
    });
    assert_eq!(after_trial(&node, "west", Capability::Acls).await, Support::Offered);
}

#[tokio::test(start_paused = true)]
async fn a_failover_ends_where_acls_can_only_be_listed() {
    let node = with_profile("aiven").await;
    [node.east(), node.west()].into_iter().for_each(enforce_acls);
    node.west().with(|state| state.acls.get_or_insert_default().retain(|acl| acl.principal == PRINCIPAL));
    node.east().add_topic("orders");
    create_all(&node, "east-west", &[]).await;
    node.start_data_plane().await;
    let end = || node.west().with(|state| Some(state.partition("orders", 0)?.log.end()));
    node.wait_for(LINKS, |_| end() == Some(RECORDS)).await;
    sleep(MINUTE / 4).await;
    node.post(&format!("{OPERATION}:failover"), json!({})).await;
    let ended = node.wait_for(OPERATION, |row| row["operation"]["state"] != "RUNNING").await;
    assert_mentions(&ended, "the mirror has stopped, but the topic lacks ACLs");
}
