//! Tests the requests that start and end a schema sync. No registry responds.

use catalog::Action;
use catalog::schemas::SchemaStep;
use operations::caller::{Caller, Role};
use serde_json::{Value, json};

use super::selection::create_all;
use super::{CLUSTERS, LINKS, Reply, TestNode};

const URL: &str = "schema.registry.url";

async fn set(node: &TestNode, cluster: &str, name: &str, value: &str) -> Reply {
    node.patch(&format!("{CLUSTERS}/{cluster}"), json!({"configs": [{"name": name, "value": value}]})).await
}

async fn switch(node: &TestNode, link: &str, value: &str) -> Reply {
    let body = json!({"data": [{"name": "schema.sync.enable", "value": value}]});
    node.put(&format!("{LINKS}/{link}/configs:alter"), body).await
}

async fn with_registries() -> TestNode {
    let node = TestNode::with_mirror().await;
    for cluster in ["east", "west"] {
        assert_eq!(set(&node, cluster, URL, &format!("http://{cluster}.invalid")).await.status, 200);
    }
    node
}

fn syncs(node: &TestNode, link: &str) -> bool {
    node.catalog().link_on("west", link).expect("link").syncs_schemas()
}

#[track_caller]
fn assert_has(body: &Value, text: &str) {
    assert!(body.to_string().contains(text), "{body}");
}

#[tokio::test(start_paused = true)]
async fn the_sync_needs_two_different_registries_and_keeps_them() {
    let node = with_registries().await;
    for (url, refusal) in [
        ("", "has no schema registry"),
        ("ftp://west.invalid", "cannot be used"),
        ("http://EAST.invalid/", "the same schema registry"),
    ] {
        assert_eq!(set(&node, "west", URL, url).await.status, 200);
        assert_has(&switch(&node, "east-west", "true").await.body["message"], refusal);
        assert_has(&create_all(&node, "l&validate_only=true", &[]).await["warnings"], refusal);
    }
    set(&node, "west", URL, "http://west.invalid").await;
    assert_has(&switch(&node, "east-west", "true").await.body["warnings"], "cannot copy anything yet");
    assert_has(&node.get(&format!("{LINKS}/east-west?include_tasks=true")).await.body["tasks"], "SchemaSync");
    assert_eq!(set(&node, "east", URL, "").await.status, 409);
}

#[tokio::test(start_paused = true)]
async fn all_turns_the_sync_on_for_one_link_in_each_context() {
    let node = with_registries().await;
    for (name, configs, is_on) in [
        ("off", &[("schema.sync.enable", "false")][..], false),
        ("both", &[("link.mode", "BIDIRECTIONAL")], false),
        ("first", &[], true),
        ("second", &[], false),
        ("apart", &[("schema.sync.context", ".east")], true),
    ] {
        let created = create_all(&node, &format!("{name}&validate_link=false"), configs).await;
        let is_shown = created["selected_configs"].to_string().contains("schema.sync.enable");
        assert_eq!((syncs(&node, name), is_shown), (is_on, is_on), "{created}");
    }
    assert_has(&switch(&node, "second", "true").await.body["message"], "link 'first' already syncs");
}

#[tokio::test(start_paused = true)]
async fn only_a_forced_deletion_leaves_a_registry_unreleased_and_it_says_so() {
    let node = with_registries().await;
    create_all(&node, "l&validate_link=false", &[]).await;
    for step in [SchemaStep::Claim, SchemaStep::Fenced, SchemaStep::SawId(7)] {
        let link = node.catalog().link_on("west", "l").expect("link").clone();
        let action = Action::AdvanceSchemas { link: link.id.clone(), term: link.schemas.term, step };
        node.api.consensus.submit(action).await.expect("a step");
    }
    assert_eq!(node.delete(&format!("{LINKS}/l")).await.status, 409);
    assert_has(&switch(&node, "l", "false").await.body["warnings"], "becomes writable");
    for query in ["force=true&validate_only=true", "force=true"] {
        assert_has(&node.delete(&format!("{LINKS}/l?{query}")).await.body["warnings"], "the id 100007");
    }
    assert!(node.catalog().link_on("west", "l").is_none());
}

#[tokio::test(start_paused = true)]
async fn the_credentials_of_a_registry_are_neither_stored_nor_shown_as_text() {
    let node = with_registries().await;
    for (key, value) in [
        ("basic.auth.user.info", "u:hunter2"),
        ("bearer.auth.token", "hunter2"),
        (URL, "https://u:hunter2@east.invalid"),
    ] {
        let reply = set(&node, "east", key, value).await;
        assert!(reply.status == 200 && !reply.body.to_string().contains("hunter2"), "{reply:?}");
        assert!(kafka::config::secret::is_stored(&node.catalog().clusters["east"].configs[key]), "{key}");
        assert_eq!(set(&node, "east", key, "[hidden]").await.status, 400, "{key}");
    }
}

#[test]
fn a_client_file_loses_only_the_registry_keys_that_the_caller_may_not_set() {
    let limited = Caller { clusters: Some(vec!["west".to_owned()].into()), ..Caller::unrestricted() };
    let operator = Caller { role: Role::Operator, ..Caller::unrestricted() };
    let file = [("sasl.password", "env:A"), (URL, "https://r.invalid"), ("bearer.auth.token", "env:B")];
    for (caller, kept) in [(Caller::unrestricted(), 3), (limited, 2), (operator, 1)] {
        let mut entries = file.to_vec();
        assert_eq!(caller.leave_out_tolerated(&mut entries, |entry| *entry).len(), 3 - kept);
        assert_eq!(entries, file[..kept]);
    }
}
