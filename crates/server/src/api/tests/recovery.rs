//! Tests that a link can be recovered from each kind of destination, or that its creation has said otherwise.

use std::sync::Arc;
use std::time::Duration;

use broker::{ConfigRule, Profile};
use data_path::clusters::link_clients::LinkClients;
use runtime::clock::WallClock;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{Clusters, RECORDS};
use super::refused_deletions::{OPERATION, assert_mentions, complete};
use super::{AccessControl, Exporter, LINKS, MIRRORS, TestNode, router};

const RECOVERY_RECORDS: &str = "/lockstep/v1/clusters/west/recovery-records";

fn policy_against(configs: &'static [&'static str]) -> Profile {
    Profile::default().with_config_rule(ConfigRule::AgainstPolicy(configs))
}

/// Returns a node with a link that keeps a record, and the warnings of the link's creation.
pub(super) async fn with_recorded_link(destination: Profile) -> (TestNode, Value) {
    let node = TestNode::start().await;
    node.west().set_profile(destination);
    for name in ["east", "west"] {
        assert_eq!(node.create_cluster(name).await.status, 201);
    }
    let configs = json!([{"name": "source.cluster", "value": "east"}, {"name": "recovery.record.enable", "value": "true"}]);
    let created = node.post(&format!("{LINKS}?link_name=east-west"), json!({"configs": configs})).await;
    assert_eq!(created.status, 201, "{created:?}");
    (node, created.body["warnings"].clone())
}

/// Starts an empty node that reaches the clusters of `old`.
pub(super) async fn new_fleet(old: &TestNode) -> TestNode {
    let mut new = TestNode::start().await;
    new.clusters = old.clusters.clone();
    new.api.clock = old.api.clock.clone();
    new.api.clients = LinkClients::new(Arc::new(old.clusters.clone()));
    new.router = router(new.api.clone(), AccessControl::open(), Exporter::gauges_only());
    new.start_data_plane().await;
    assert_eq!(new.create_cluster("west").await.status, 201);
    new
}

pub(super) async fn recover(node: &TestNode, cluster: &str, link: &str) {
    let path = format!("/lockstep/v1/clusters/{cluster}/recovery-records:recover");
    let plan = node.post(&format!("{path}?validate_only=true"), json!({"link": link})).await.body;
    let recovered = node.post(&path, json!({"link": link, "consent": plan["consent"]})).await.body;
    assert_eq!(recovered["recovered"], true, "{recovered:#}");
}

async fn recover_and_fail_over(destination: Profile) {
    let (old, warnings) = with_recorded_link(destination).await;
    assert!(!warnings.to_string().contains("recovery record"), "{warnings}");
    old.start_data_plane().await;
    old.create_mirror("orders").await;
    let end = || old.west().with(|state| Some(state.partition("orders", 1)?.log.end()));
    old.wait_for(MIRRORS, |_| end() == Some(RECORDS)).await;
    sleep(Duration::from_secs(5)).await;

    let new = new_fleet(&old).await;
    recover(&new, "west", "east-west").await;
    assert_mentions(&complete(&new, OPERATION, "failover", json!({})).await["outcomes"], "STOPPED");
    old.wait_for(LINKS, |_| old.link().is_taken()).await;
    assert!(new.delete(&format!("{LINKS}/east-west")).await.status < 300);
    assert_eq!(new.get(RECOVERY_RECORDS).await.body["records"], json!([]));
}

#[test]
fn a_link_is_recovered_under_each_profile() {
    for name in Profile::NAMES {
        println!("profile {name}");
        // Each runtime takes its two fleets with it.
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(recover_and_fail_over(Profile::named(name).unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_is_recovered_under_a_topic_policy() {
    recover_and_fail_over(policy_against(&["unclean.*", "segment.bytes"])).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_link_says_that_it_keeps_no_record_where_one_would_expire() {
    let clamped = ConfigRule::Clamped { name: "retention.ms", min: 1_000, max: 86_400_000 };
    for profile in [policy_against(&["retention.ms"]), Profile::default().with_config_rule(clamped)] {
        let (node, warnings) = with_recorded_link(profile).await;
        assert_mentions(&warnings, "keeps no recovery record");
        assert_mentions(&warnings, "retention.ms=-1");
        assert_eq!(node.west().with(|state| state.topics().count()), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_clock_is_hours_ahead_writes_its_record_and_stages_its_cuts() {
    let began = tokio::time::Instant::now();
    let now_ms = move || 1_800_000_000_000 + began.elapsed().as_millis() as i64;
    let clock: broker::Clock = Arc::new(now_ms);
    let ahead = WallClock::new(move || now_ms() + 9 * 3_600_000);
    let node = TestNode::start_beside(Clusters::new(&clock), ahead, catalog::fleet::LEVEL).await;
    node.east().with(|state| state.keep_coordinator_logs());
    for name in ["east", "west"] {
        assert_eq!(node.create_cluster(name).await.status, 201);
    }
    let configs = [
        ("source.cluster", "east"),
        ("recovery.record.enable", "true"),
        ("failover.consistency", "transactional"),
    ];
    let configs = configs.map(|(name, value)| json!({"name": name, "value": value}));
    assert_eq!(
        node.post(&format!("{LINKS}?link_name=east-west"), json!({"configs": configs})).await.status,
        201
    );
    node.start_data_plane().await;
    node.create_mirror("orders").await;
    node.wait_for(RECOVERY_RECORDS, |found| found["records"][0]["link_name"] == "east-west").await;

    let step = catalog::cuts::CutStep::Enlist(vec!["orders".into()]);
    let enlist =
        catalog::Action::AdvanceCuts { link: node.link().id.clone(), term: node.link().cuts.term, step };
    node.api.consensus.submit(enlist).await.expect("accepted");
    node.wait_for(MIRRORS, |_| node.link().has_cut()).await;
    node.east().write_until("orders", 0, 2 * RECORDS);
    let end = || node.west().with(|state| Some(state.partition("orders", 0)?.log.end()));
    node.wait_for(MIRRORS, |_| end() == Some(2 * RECORDS)).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovered_link_fails_back_over_its_recorded_reverse_link() {
    let (old, _) = with_recorded_link(Profile::default()).await;
    old.start_data_plane().await;
    old.create_mirror("orders").await;
    let end = || old.west().with(|state| Some(state.partition("orders", 1)?.log.end()));
    old.wait_for(MIRRORS, |_| end() == Some(RECORDS)).await;
    complete(&old, OPERATION, "promote", json!({"reverse": true})).await;
    let back = "/lockstep/v1/clusters/east/links/east-west-back/operation";
    sleep(Duration::from_secs(30)).await;
    complete(&old, back, "promote", json!({"reverse": true})).await;
    sleep(Duration::from_secs(30)).await;

    let new = new_fleet(&old).await;
    recover(&new, "west", "east-west").await;
    complete(&new, OPERATION, "failover", json!({})).await;
    let refused = new.post(&format!("{OPERATION}:failback"), json!({})).await;
    assert_mentions(&refused.body, "run 'lockstep link recover east-west-back --destination east'");
    recover(&new, "east", "east-west-back").await;
    let paused = "/kafka/v3/clusters/east/links/east-west-back/configs/cluster.link.paused";
    assert!(new.delete(paused).await.status < 300);
    complete(&new, OPERATION, "failback", json!({})).await;
    old.west().write_until("orders", 0, 2 * RECORDS);
    let end = || old.east().with(|state| Some(state.partition("orders", 0)?.log.end()));
    new.wait_for(LINKS, |_| end() == Some(2 * RECORDS)).await;
    assert_eq!(new.api.catalog().catalog.links.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_link_cannot_take_the_place_of_a_recorded_one() {
    let (old, _) = with_recorded_link(Profile::default()).await;
    old.start_data_plane().await;
    old.create_mirror("orders").await;
    old.wait_for(RECOVERY_RECORDS, |found| found["records"][0]["mirrors"] == 1).await;
    let new = new_fleet(&old).await;
    assert_eq!(new.create_cluster("east").await.status, 201);
    let create = async |name: &str, topic: &str| {
        let filters =
            json!({"topicFilters": [{"name": topic, "patternType": "LITERAL", "filterType": "INCLUDE"}]});
        let configs = json!([
            {"name": "source.cluster", "value": "east"},
            {"name": "auto.create.mirror.topics.enable", "value": "true"},
            {"name": "auto.create.mirror.topics.filters", "value": filters.to_string()},
        ]);
        new.post(&format!("{LINKS}?link_name={name}"), json!({"configs": configs})).await
    };
    for (name, topic, why) in
        [("east-west", "other", "the same name"), ("second", "*", "mirrors topic 'orders'")]
    {
        let refused = create(name, topic).await;
        assert_eq!(refused.status, 409, "{refused:?}");
        assert_mentions(&refused.body, why);
        assert_mentions(&refused.body, "lockstep link recover east-west --destination west");
    }
    assert_eq!(create("second", "other").await.status, 201);
}
