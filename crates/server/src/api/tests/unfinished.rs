//! Tests how the API shows the steps that a stop still owes, and how a repeated command retries them.

use catalog::command::Move;
use catalog::link_operation::OperationStep;
use catalog::stop::StoppedPartition;
use catalog::unfinished::{Owed, Unfinished};
use catalog::{Action, MirrorKey};
use serde_json::{Value, json};

use super::{LINKS, MIRRORS, TestNode};

const OPERATION: &str = "/lockstep/v1/clusters/west/links/east-west/operation";
/// This text sorts after the refusals of the groups, so a list that is only shortened would lose it.
const ACL_REFUSAL: &str = "the write ACLs were refused";

fn key(node: &TestNode) -> MirrorKey {
    node.catalog().link_on("west", "east-west").expect("the link").key(&"orders".into())
}

async fn submit(node: &TestNode, action: Action) {
    node.api.consensus.submit(action).await.expect("accepted");
}

/// Returns a node after a failover in which the ACLs and the offsets of thirty groups were refused.
async fn with_refusals() -> TestNode {
    let mut steps =
        Unfinished { acls: Some(Owed::refused(Default::default(), ACL_REFUSAL)), ..Unfinished::default() };
    for number in 0..30 {
        steps
            .groups
            .insert(format!("g{number}"), Owed::refused(Default::default(), format!("g{number} is in use")));
    }
    failed_over_without(steps).await
}

async fn failed_over_without(steps: Unfinished) -> TestNode {
    let node = TestNode::with_mirror().await;
    node.mark_mirror_ready("orders").await;
    let owner = node.api.consensus.node_id();
    let moves = vec![Move { mirror: key(&node), partition: 0, node: owner, expected_epoch: None }];
    submit(&node, Action::Assign { moves }).await;
    fail_over(&node, "").await;
    let mirror = node.catalog().mirror(&key(&node)).expect("the mirror").clone();
    let producer = mirror.producer.expect("set up");
    let assignment_epoch = mirror.manager_assignment().expect("assigned").epoch;
    submit(&node, Action::RecordUnfinished { mirror: key(&node), producer, assignment_epoch, steps }).await;
    let ends =
        vec![StoppedPartition { records_end: 1, log_end: 1, source_end: Some(1) }; mirror.partitions.len()];
    submit(
        &node,
        Action::MirrorStopped { mirror: key(&node), producer, assignment_epoch, ends, remarks: vec![] },
    )
    .await;
    let step = OperationStep::End { unmirrored: None };
    submit(&node, Action::AdvanceOperation { link: key(&node).link, number: 1, step }).await;
    node
}

async fn fail_over(node: &TestNode, query: &str) -> Value {
    node.post(&format!("{OPERATION}:failover{query}"), json!({})).await.body
}

#[tokio::test(start_paused = true)]
async fn every_view_names_a_refusal() {
    let node = with_refusals().await;
    let operation = node.get(OPERATION).await.body;
    assert_eq!(operation["operation"]["state"], "FAILED");
    assert!(!operation["next_steps"].to_string().contains("point them at"), "{operation:#}");
    assert_eq!(operation["outcomes"][0]["outcome"], "FAILED");
    assert_eq!(
        operation["outcomes"][0]["message"],
        "the mirror has stopped, but the topic lacks ACLs and group offsets"
    );
    let mirror = node.get(&format!("{MIRRORS}/orders")).await.body;
    assert_eq!(mirror["unfinished_stop"]["refusals"][0], ACL_REFUSAL);
    assert_eq!(mirror["mirror_state_transition_errors"][0]["error_message"], ACL_REFUSAL);
    assert_eq!(mirror["health"], "DEGRADED");
    let link = node.get(&format!("{LINKS}/east-west")).await.body;
    for view in [operation, mirror, link] {
        assert!(view["protection"]["risks"].to_string().contains(ACL_REFUSAL), "{view:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_operation_runs_until_nothing_is_owed() {
    let node = with_refusals().await;
    assert_eq!(fail_over(&node, "?validate_only=true").await["operation"]["state"], "FAILED");
    let row = fail_over(&node, "").await;
    assert_eq!(row["operation"]["state"], "RUNNING");
    assert!(row["waiting_for"].to_string().contains("its ACLs and the offsets of groups 'g0'"), "{row:#}");
    let revision = node.catalog().unfinished_stop(&key(&node)).expect("a record").revision;
    submit(
        &node,
        Action::AdvanceUnfinished {
            mirror: key(&node),
            revision,
            steps: Unfinished::default(),
            repaired_groups: Vec::new(),
        },
    )
    .await;
    assert_eq!(node.get(OPERATION).await.body["operation"]["state"], "DONE");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_stop_of_one_mirror_retries_its_steps() {
    for verb in ["promote", "failover"] {
        let node = with_refusals().await;
        node.post(&format!("{MIRRORS}:{verb}"), json!({"mirror_topic_names": ["orders"]})).await;
        let mirror = node.get(&format!("{MIRRORS}/orders")).await.body;
        assert_eq!(mirror["unfinished_stop"]["refusals"], json!([]));
        assert!(mirror["waiting_for"].to_string().contains("its ACLs"), "{mirror:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_announced_without_its_offsets_but_not_without_its_acls() {
    let groups = [("app".to_owned(), Owed::pending(Default::default()))].into();
    let node = failed_over_without(Unfinished { groups, ..Unfinished::default() }).await;
    assert_eq!(
        node.get(OPERATION).await.body["stop_notice"],
        "The topic is writable on 'west' now. The consumers of topic 'orders' must still wait for their offsets."
    );
    let acls = Some(Owed::pending(Default::default()));
    let node = failed_over_without(Unfinished { acls, ..Unfinished::default() }).await;
    let row = node.get(OPERATION).await.body;
    assert!(row["operation"]["state"] == "RUNNING" && row["stop_notice"].is_null(), "{row:#}");
}
