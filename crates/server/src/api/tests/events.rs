//! Tests the event list: its order, its filters and its paging.

use catalog::{Action, Command, Failure, MirrorError};
use serde_json::{Value, json};

use super::super::routes::events::matching_events;
use super::{LINKS, MIRRORS, Reply, TestNode};

const EVENTS: &str = "/lockstep/v1/events";

/// Formats each event as `kind from>to cause asked_by asked_at`.
fn event_lines(reply: &Reply) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let row = |row: &Value| {
        let [kind, from, to, cause, asked_by, asked_at] =
            ["kind", "from", "to", "cause", "asked_by", "asked_at"].map(|field| text(&row[field]));
        format!("{kind} {from}>{to} {cause} {asked_by} {asked_at}")
    };
    reply.body["data"].as_array().expect("a list").iter().map(row).collect()
}

async fn fail(node: &TestNode, topic: &str) {
    let failure = Failure {
        error: MirrorError::SourceTopicIdChanged,
        offset: 0,
        message: "the topic was recreated".into(),
        at_ms: 1,
    };
    let catalog = node.catalog();
    let mirror = catalog.link_on("west", "east-west").expect("link").key(&topic.into());
    node.api.consensus.submit(Action::FailMirror { mirror, failure }).await.expect("failed");
}

#[tokio::test(start_paused = true)]
async fn events_are_listed_newest_first_with_their_initiator() {
    let node = TestNode::with_mirror().await;
    node.mark_mirror_ready("orders").await;
    node.post(&format!("{MIRRORS}:pause"), json!({"mirror_topic_names": ["orders"]})).await;
    let reply = node.get(EVENTS).await;
    assert_eq!(
        event_lines(&reply),
        [
            "MIRROR_CHANGED ACTIVE>PAUSED PAUSE_ASKED OPERATOR node-1",
            // The partitions have no owner in this test, so the event names no node.
            "MIRROR_CHANGED PENDING_MIRROR>ACTIVE SET_UP NODE -",
            "MIRROR_CREATED ->PENDING_MIRROR CREATE_ASKED OPERATOR node-1",
            "LINK_CREATED ->- - OPERATOR node-1",
            "CLUSTER_CREATED ->- - OPERATOR node-1",
            "CLUSTER_CREATED ->- - OPERATOR node-1",
        ]
    );
    let first = &reply.body["data"][0];
    assert_eq!([&first["cluster"], &first["link"], &first["topic"]], ["west", "east-west", "orders"]);
    let mirror = node.get(&format!("{MIRRORS}/orders")).await;
    assert_eq!(first["time_ms"], mirror.body["state_time_ms"], "the event and the status have the same time");

    let page = node.get(&format!("{EVENTS}?link=east-west&page_size=3")).await;
    assert_eq!(event_lines(&page).len(), 3);
    node.post(&format!("{MIRRORS}:resume"), json!({"mirror_topic_names": ["orders"]})).await;
    let next = node.get(page.body["metadata"]["next"].as_str().expect("a next page")).await;
    assert_eq!(
        event_lines(&next),
        ["LINK_CREATED ->- - OPERATOR node-1"],
        "new events do not shift the next page"
    );
    assert_eq!(next.body["metadata"]["next"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn state_time_follows_the_pause_and_resume_of_the_link() {
    let node = TestNode::with_mirror().await;
    node.mark_mirror_ready("orders").await;
    let before = node.get(&format!("{MIRRORS}/orders")).await.body["state_time_ms"].as_i64().expect("a time");
    while node.api.clock.now_ms() <= before + 5 {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let paused =
        node.put(&format!("{LINKS}/east-west/configs/cluster.link.paused"), json!({"value": "true"})).await;
    assert_eq!(paused.status, 204, "{paused:?}");
    let event = node.get(EVENTS).await.body["data"][0].clone();
    assert_eq!(event["kind"], "LINK_PAUSED");
    let mirror = node.get(&format!("{MIRRORS}/orders")).await.body;
    assert_eq!(
        (&mirror["mirror_status"], &mirror["state_time_ms"]),
        (&json!("LINK_PAUSED"), &event["time_ms"])
    );
    assert!(
        node.get("/metrics")
            .await
            .body
            .as_str()
            .expect("text")
            .contains("lockstep_link_count{state=\"PAUSED\"} 1")
    );

    node.put(&format!("{LINKS}/east-west/configs/cluster.link.paused"), json!({"value": "false"})).await;
    let event = node.get(EVENTS).await.body["data"][0].clone();
    let shown = node.get(&format!("{MIRRORS}/orders")).await.body;
    assert_eq!((&shown["mirror_status"], &shown["state_time_ms"]), (&json!("ACTIVE"), &event["time_ms"]));
}

#[tokio::test(start_paused = true)]
async fn events_are_filtered_by_cluster_link_topic_and_node() {
    let node = TestNode::with_mirror().await;
    node.create_mirror("payments").await;
    node.post("/lockstep/v1/nodes/node-1:drain", Value::Null).await;
    for (query, count) in [
        ("topic=orders", 1),
        ("topic=orders&link=east-west&cluster=west", 1),
        ("topic=orders&link=other", 0),
        ("cluster=east", 1),
        ("cluster=id-west", 4),
        ("cluster=-&link=-", 6),
        ("link=east-west", 3),
        ("node=node-1", 1),
        ("node=node-2", 0),
    ] {
        let reply = node.get(&format!("{EVENTS}?{query}")).await;
        assert_eq!(event_lines(&reply).len(), count, "{query}: {reply:?}");
    }
    let drained = node.get(&format!("{EVENTS}?node=node-1")).await;
    assert_eq!(event_lines(&drained), ["NODE_DRAINS ->- - OPERATOR node-1"]);
    let reply = node.get(&format!("{EVENTS}?page_size=0")).await;
    assert_eq!(reply.error(), (400, 40_002, "page_size: must be from 1 to 1000"));
}

#[tokio::test(start_paused = true)]
async fn a_topics_history_outlives_the_fleets_latest_events() {
    let node = TestNode::with_mirror().await;
    node.create_mirror("busy").await;
    let mut catalog = node.catalog();
    let busy = catalog.link_on("west", "east-west").expect("link").key(&"busy".into());
    for _ in 0..catalog::events::EVENTS_MAX {
        for action in
            [Action::PauseMirror { mirror: busy.clone() }, Action::ResumeMirror { mirror: busy.clone() }]
        {
            catalog.apply(Command { at_ms: 5, action }).expect("accepted");
        }
    }
    let count =
        |query: Value| matching_events(&catalog, &serde_json::from_value(query).expect("a query")).len();
    // The audit trail keeps the five requests that created the clusters, the link and the mirrors.
    assert_eq!(count(json!({})), catalog::events::EVENTS_MAX + 5);
    assert_eq!(count(json!({"topic": "orders"})), 1);
    assert_eq!(count(json!({"topic": "busy"})), catalog::events::EVENTS_MAX + 1, "no event is listed twice");
    catalog.audit = Default::default();
    let query = serde_json::from_value(json!({"topic": "orders"})).expect("a query");
    assert_eq!(matching_events(&catalog, &query).len(), 1, "the topic's own history has its creation");
}

#[tokio::test(start_paused = true)]
async fn past_failures_are_listed_as_transition_errors_on_request() {
    let node = TestNode::with_mirror().await;
    fail(&node, "orders").await;
    node.post(&format!("{MIRRORS}:resume"), json!({"mirror_topic_names": ["orders"]})).await;
    let mirror = node.get(&format!("{MIRRORS}/orders")).await;
    assert_eq!(mirror.body["mirror_state_transition_errors"], json!([]));
    let shown = node.get(&format!("{MIRRORS}/orders?include_state_transition_errors=true")).await;
    let errors = shown.body["mirror_state_transition_errors"].as_array().expect("a list");
    assert_eq!(errors.len(), 1);
    assert_eq!(errors[0]["error_code"], "SOURCE_TOPIC_ID_CHANGED");
    assert_eq!(errors[0]["error_message"], "the topic was recreated");
    assert!(errors[0]["time_ms"].as_i64() > Some(1_700_000_000_000), "when it was recorded: {errors:?}");
}

#[tokio::test(start_paused = true)]
async fn events_of_deleted_links_and_mirrors_are_still_listed() {
    let node = TestNode::with_mirror().await;
    assert_eq!(node.delete(&format!("{MIRRORS}/orders")).await.status, 200);
    assert_eq!(node.delete(&format!("{LINKS}/east-west")).await.status, 200);
    let reply = node.get(&format!("{EVENTS}?link=east-west&page_size=2")).await;
    assert_eq!(
        event_lines(&reply),
        [
            "LINK_DELETED ->- - OPERATOR node-1",
            "MIRROR_DELETED PENDING_MIRROR>- DELETE_ASKED OPERATOR node-1",
        ]
    );
}

async fn of_kind(node: &TestNode, kind: &str) -> Vec<Value> {
    let events = node.get(&format!("/lockstep/v1/events?kind={kind}")).await.body;
    Vec::from_iter(events["data"].as_array().expect("events").iter().rev().cloned())
}

#[tokio::test(start_paused = true)]
async fn a_drill_and_its_changes_of_protection_outlast_routine_events() {
    use super::refused_deletions::{OPERATION, assert_mentions, complete};
    let settle = || tokio::time::sleep(std::time::Duration::from_secs(50));
    let node = TestNode::mirroring().await;
    node.leave_mirrors_open().await;
    tokio::spawn(operations::status::protection_log::keep(
        node.api.fleet.clone(),
        node.api.consensus.clone(),
    ));
    settle().await;
    node.post(&format!("{}:pause", super::MIRRORS), json!({"mirror_topic_names": ["orders"]})).await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    node.east().write_until("orders", 0, super::clusters::RECORDS + 3);
    complete(&node, OPERATION, "failover", json!({})).await;
    settle().await;
    complete(&node, OPERATION, "revert", json!({})).await;
    settle().await;
    node.lose_an_owner().await;
    for _ in 0..catalog::events::EVENTS_MAX {
        let note = Some(catalog::audit::Change::SecretKeyRotated);
        let nothing = catalog::Action::Batch { actions: Vec::new() };
        let routine = node.catalog().audited_request(node.api.consensus.node_id(), None, note, nothing);
        node.api.consensus.submit(routine).await.expect("recorded");
    }
    assert_eq!(of_kind(&node, "MIRROR_CHANGED").await, [json!(null); 0], "the routine events are gone");

    assert_eq!(of_kind(&node, "NODE_REMOVED").await.len(), 1);
    let ends = of_kind(&node, "link_operation_ended").await;
    assert_eq!(Vec::from_iter(ends.iter().map(|end| &end["lost_offsets"])), [3, 0], "{ends:#?}");
    assert!(ends[0]["duration_ms"].as_i64().is_some_and(|ms| (0..50_000).contains(&ms)), "{ends:#?}");
    let link = node.get("/kafka/v3/clusters/west/links/east-west").await.body;
    assert_eq!(link["last_switch"]["number"], ends[0]["number"]);
    assert_mentions(&link["last_switch"], "the destination lacks 3 offsets");
    let changes = of_kind(&node, "PROTECTION_CHANGED").await;
    let level = link["protection"]["level"].as_str().expect("a level");
    assert_eq!(Vec::from_iter(changes.iter().map(|change| &change["cause"])), [level, "UNPROTECTED", level]);
    assert_mentions(&node.get("/lockstep/v1/events?kind=LOST").await.body, "must be one of");
}
