//! Tests the `selection` in the creation and the change of a link.

use std::collections::BTreeMap;

use broker::{Caller, Fault};
use catalog::Link;
use kafka::ErrorCode;
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::following::{OUT, ROUNDS, update};
use super::{LINKS, TestNode};

pub(super) async fn create_all(node: &TestNode, name_and_query: &str, configs: &[(&str, &str)]) -> Value {
    let configs = configs.iter().chain(&[("source.cluster", "east")]);
    let configs: Vec<Value> = configs.map(|(name, value)| json!({"name": name, "value": value})).collect();
    let body = json!({"configs": configs, "selection": {"all": true}});
    let reply = node.post(&format!("{LINKS}?link_name={name_and_query}"), body).await;
    assert!(reply.status < 300, "{reply:?}");
    reply.body
}

fn stored(node: &TestNode, link: &str) -> BTreeMap<String, String> {
    node.catalog().link_on("west", link).expect("link").own_configs()
}

fn selected(body: &Value) -> BTreeMap<String, String> {
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let entries = body["selected_configs"].as_array().expect("a list");
    entries.iter().map(|entry| (text(&entry["name"]), text(&entry["value"]))).collect()
}

#[tokio::test(start_paused = true)]
async fn all_stores_what_its_dry_run_reports_unless_a_config_overrides_it() {
    let node = TestNode::with_mirror().await;
    let mut planned = selected(&create_all(&node, "l&validate_only=true", &[]).await);
    assert_eq!(planned.values().filter(|value| *value == "true").count(), 3);
    let created = create_all(&node, "l", &[("gap.fill", "control")]).await;
    assert_eq!((&selected(&created), &created["warnings"]), (&planned, &Value::Null));
    planned.insert("gap.fill".into(), "control".into());
    assert_eq!(stored(&node, "l"), planned);
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_new_link_names_the_topics_that_it_would_mirror() {
    let node = TestNode::with_link().await;
    node.east().add_topic("payments");
    let plan = create_all(&node, "l&validate_only=true", &[]).await["plan"].take();
    let mirrored = plan["mirrored"].as_array().expect("a list");
    assert_eq!(
        Vec::from_iter(mirrored.iter().map(|row| &row["mirror_topic_name"])),
        ["payments"],
        "{plan:#}"
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_missing_authorizer_leaves_the_acl_sync_out() {
    for (has_authorizer, query, configs, acl_keys, warning) in [
        (false, "", &[][..], 0, "the source has no authorizer"),
        (false, "", &[("acl.sync.enable", "true")], 2, "the source has no authorizer"),
        (false, "&validate_link=false", &[], 2, "not checked"),
        (true, "", &[], 2, "cannot copy anything yet"),
    ] {
        let node = TestNode::with_mirror().await;
        node.east().with(|state| state.acls = has_authorizer.then(Default::default));
        let denied =
            DescribeAclsResponse::default().with_error_code(ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0);
        node.west()
            .interceptors()
            .add(move |_: &Caller, _: &DescribeAclsRequest| Fault::Answer(denied.clone()));
        let created = create_all(&node, &format!("l{query}"), configs).await;
        assert!(created["warnings"].to_string().contains(warning), "{created}");
        let stored = stored(&node, "l");
        assert_eq!(stored.keys().filter(|key| key.starts_with("acl.")).count(), acl_keys, "{created}");
        assert_eq!(selected(&created).len() + configs.len(), stored.len());
    }
}

#[tokio::test(start_paused = true)]
async fn an_alter_returns_the_configs_that_its_selection_has_set() {
    let node = TestNode::with_mirror().await;
    let body = json!({"selection": {"groups": ["app-*"]}});
    let reply = node.put(&format!("{LINKS}/east-west/configs:alter"), body).await;
    assert_eq!(reply.body["data"].as_array().map(Vec::len), Some(2), "{reply:?}");
    assert_eq!(stored(&node, "east-west")["consumer.offset.sync.enable"], "true");
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_mirrored_again_when_an_update_selects_it_again() {
    let node = TestNode::with_link().await;
    let update = async |selection: Value| {
        let reply =
            node.put(&format!("{LINKS}/east-west/configs:alter"), json!({"selection": selection})).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        node.catalog().was_mirror_deleted(&node.link().id, "orders")
    };
    update(json!({"topics": ["*"]})).await;
    node.create_mirror("orders").await;
    assert!(node.delete(&format!("{LINKS}/east-west/mirrors/orders")).await.status < 300);
    assert!(update(json!({"exclude_topics": ["other"]})).await);
    assert!(update(json!({"exclude_topics": ["orders"]})).await);
    assert!(!update(json!({"exclude_topics": []})).await);
}

#[tokio::test(start_paused = true)]
async fn a_pattern_selects_a_name_with_two_underscores_and_a_useless_name_is_reported() {
    let node = TestNode::with_link().await;
    for topic in ["__private", "__redpanda.connect.logs"] {
        node.east().add_topic(topic);
    }
    let include = |name| json!({"name": name, "patternType": "LITERAL", "filterType": "INCLUDE"});
    let filters = json!({"topicFilters": [include("*"), include("__consumer_offsets")]}).to_string();
    let data = [(Link::AUTO_CREATE_FILTERS_KEY, &*filters), (Link::AUTO_CREATE_KEY, "true")]
        .map(|(name, value)| json!({"name": name, "value": value}));
    let warnings = update(&node, OUT, json!({"data": data})).await;
    assert!(warnings.contains("'__consumer_offsets' selects nothing"), "{warnings}");
    node.start_data_plane().await;
    sleep(ROUNDS).await;
    assert_eq!(Vec::from_iter(node.link().mirrors.keys().map(|name| &**name)), ["__private"]);
}
