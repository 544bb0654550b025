//! Tests that a reverse link follows the filters and syncs of its original.

use std::sync::Arc;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{Action, Catalog, Command, Link};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::TestNode;

pub(super) const OUT: &str = "clusters/west/links/east-west";
pub(super) const BACK: &str = "clusters/east/links/east-west-back";
const GROUPS: &str = Link::GROUP_FILTERS_KEY;
const TOPICS: &str = Link::AUTO_CREATE_FILTERS_KEY;
const LOG_STARTS: &str = "log.start.offset.sync.enable";
/// Every task of a link has had a round in this time.
pub(super) const ROUNDS: Duration = Duration::from_secs(20);

/// Returns the warnings.
pub(super) async fn update(node: &TestNode, link: &str, body: Value) -> String {
    let reply = node.put(&format!("/kafka/v3/{link}/configs:alter"), body).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body["warnings"].to_string()
}

/// Waits for the end of the operation, and returns its plan.
pub(super) async fn operate(node: &TestNode, link: &str, verb: &str, body: Value) -> String {
    let path = format!("/lockstep/v1/{link}/operation");
    let started = node.post(&format!("{path}:{verb}"), body).await;
    assert!(started.status < 300, "{started:?}");
    node.wait_for(&path, |row| row["operation"]["state"] != "RUNNING").await;
    sleep(ROUNDS).await;
    started.body.to_string()
}

/// Returns the plan of the failback.
pub(super) async fn leave(node: &TestNode) -> String {
    operate(node, OUT, "failover", json!({})).await;
    operate(node, OUT, "failback", json!({"discard": true})).await
}

async fn go_home(node: &TestNode) {
    operate(node, BACK, "promote", json!({"reverse": true})).await;
}

fn select(groups: &[&str], topics: &[&str]) -> Value {
    json!({"selection": {"groups": groups, "topics": topics}})
}

fn back(catalog: &Catalog) -> Link {
    Link::clone(catalog.link_on("east", "east-west-back").expect("the reverse link"))
}

/// Plays the upgrade of the catalog's only node from the previous release.
fn upgrade(catalog: &mut Catalog) {
    let (&node, member) = catalog.nodes.iter_mut().next().expect("a member");
    let description = NodeDescription {
        name: member.name.clone(),
        address: None,
        level: std::mem::replace(&mut member.level, catalog::upgrade::OLDEST_PEER_LEVEL),
        version: member.version.clone(),
    };
    catalog.apply(Command { at_ms: 0, action: Action::RecordStart { node, description } }).expect("a start");
}

/// Commits in west, and returns true if the offset reaches east.
async fn returns(node: &TestNode, group: &str, offset: i64) -> bool {
    node.west().commit(group, "orders", 0, offset);
    sleep(ROUNDS).await;
    node.east().committed(group, "orders", 0) == Some(offset)
}

#[tokio::test(start_paused = true)]
async fn each_trip_brings_back_the_groups_and_topics_that_the_original_selects() {
    let node = TestNode::mirroring().await;
    update(&node, OUT, json!({"selection": {"groups": ["first"]}})).await;
    leave(&node).await;
    go_home(&node).await;

    update(&node, OUT, select(&["first", "second"], &["orders", "new-*"])).await;
    node.west().add_topic("new-at-home");
    sleep(ROUNDS).await;
    assert!(back(&node.catalog()).mirrors.is_empty(), "an idle reverse link creates nothing");
    node.west().with(|state| state.delete_topic("new-at-home"));
    assert!(!leave(&node).await.contains("bring back less"));
    assert!(returns(&node, "second", 3).await);
    node.west().add_topic("new-in-west");
    node.wait_for(&format!("/kafka/v3/{BACK}/mirrors/new-in-west"), |row| row["mirror_status"] == "ACTIVE")
        .await;

    let warnings = update(&node, OUT, json!({"selection": {"groups": ["third"]}})).await;
    assert!(warnings.contains("the running reverse link 'east-west-back' follows"), "{warnings}");
    assert!(returns(&node, "third", 4).await && !returns(&node, "second", 5).await);
    // This sync could delete records that east has never given away, and only a plan protects them.
    update(&node, OUT, json!({"data": [{"name": LOG_STARTS, "value": "true"}]})).await;
    assert_eq!(back(&node.catalog()).configs[LOG_STARTS], "delayed");
    go_home(&node).await;

    update(&node, OUT, json!({"selection": {"groups": ["fourth"]}})).await;
    leave(&node).await;
    assert!(returns(&node, "fourth", 6).await);
    assert_eq!(back(&node.catalog()).configs[LOG_STARTS], "true");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_an_operator_has_set_stays_until_it_is_deleted() {
    let node = TestNode::mirroring().await;
    update(&node, OUT, select(&["first"], &["orders"])).await;
    leave(&node).await;
    let origin =
        async |key| node.get(&format!("/kafka/v3/{BACK}/configs/{key}")).await.body["inherited"].take();
    assert_eq!(origin(GROUPS).await, json!({"link_name": "east-west"}));
    let unchanged = json!({"data": [{"name": GROUPS, "value": back(&node.catalog()).configs[GROUPS]}]});
    assert!(update(&node, BACK, unchanged).await.contains("no longer follows"));
    assert_eq!(origin(GROUPS).await, Value::Null);
    go_home(&node).await;

    let command = format!("lockstep link update east-west-back --cluster east --delete-config {GROUPS}");
    let warnings = update(&node, OUT, select(&["second"], &["orders", "more"])).await;
    assert!(warnings.contains(&command), "{warnings}");
    assert!(back(&node.catalog()).configs[TOPICS].contains("more"));
    let plan = leave(&node).await;
    assert!(plan.contains(&command), "{plan}");
    assert!(!returns(&node, "second", 3).await);

    update(&node, BACK, json!({"data": [{"name": GROUPS, "operation": "DELETE"}]})).await;
    assert!(returns(&node, "second", 4).await);
    update(&node, OUT, json!({"selection": {"groups": ["third"]}})).await;
    assert!(returns(&node, "third", 5).await);
}

#[tokio::test(start_paused = true)]
async fn a_reverse_link_of_an_earlier_version_follows_as_far_as_the_audit_trail_shows() {
    let node = TestNode::mirroring().await;
    update(&node, OUT, select(&["first"], &["orders"])).await;
    leave(&node).await;
    update(&node, BACK, json!({"selection": {"topics": ["orders", "own"]}})).await;
    go_home(&node).await;
    let stale = back(&node.catalog()).configs;
    update(&node, OUT, json!({"selection": {"groups": ["second"]}})).await;

    let mut earlier = node.catalog();
    let unrelated = Link { following: None, configs: stale, ..back(&earlier) };
    let id = unrelated.id.clone();
    earlier.links.insert(id.clone(), Arc::new(unrelated));
    let for_trip = |mut catalog: Catalog| {
        upgrade(&mut catalog);
        catalog.follow_for_trip(&id, &node.link(), 0).expect("the link");
        let configs = back(&catalog).configs;
        [configs[GROUPS].contains("second"), configs[TOPICS].contains("own")]
    };
    assert_eq!(for_trip(earlier.clone()), [true, true]);
    earlier.audit = Default::default();
    assert_eq!(for_trip(earlier.clone()), [false, true]);
    // An exported file creates the link again without its inherited keys.
    Arc::make_mut(earlier.links.get_mut(&id).expect("the link")).configs.clear();
    assert_eq!(for_trip(earlier), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_reverse_link_that_an_operator_has_created_does_not_follow() {
    let node = TestNode::with_link().await;
    let configs = json!([{"name": "source.cluster", "value": "west"}]);
    let body = json!({"configs": configs, "selection": {"groups": ["first"]}});
    assert_eq!(node.post("/kafka/v3/clusters/east/links?link_name=east-west-back", body).await.status, 201);
    let before = back(&node.catalog());
    for group in ["first", "second"] {
        update(&node, OUT, json!({"selection": {"groups": [group]}})).await;
    }
    assert_eq!(back(&node.catalog()), before);
}
