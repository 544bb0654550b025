//! A destination without markers gets a new mirror only if a sample of the source has shown no gap.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker::{ApiKey, Caller, Fault, Profile};
use kafka::ErrorCode;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use serde_json::json;

use super::clusters::RECORDS;
use super::{LINKS, MIRRORS, Reply, TestNode};

const TOPIC: &str = "orders";

/// Each source partition ends with a gap. `fault` meets every fetch of that offset.
async fn with_gaps(fault: impl Fn() -> Fault<FetchResponse> + Send + Sync + 'static) -> TestNode {
    let node = TestNode::start().await;
    node.west().set_profile(Profile::default().without(&[ApiKey::WriteTxnMarkers]));
    for name in ["east", "west"] {
        assert_eq!(node.create_cluster(name).await.status, 201);
    }
    assert_eq!(node.create_link("east-west").await.status, 201);
    node.east().add_topic(TOPIC);
    node.east().write_fence(TOPIC, 1);
    node.east().interceptors().add(move |_: &Caller, request: &FetchRequest| {
        let offset = request.topics[0].partitions[0].fetch_offset;
        if offset == RECORDS { fault() } else { Fault::Pass }
    });
    node
}

fn without_records(change: fn(&mut PartitionData)) -> Fault<FetchResponse> {
    Fault::ApplyThenAnswer(Box::new(move |mut response| {
        let partition = &mut response.responses[0].partitions[0];
        partition.records = None;
        change(partition);
        response
    }))
}

async fn create(node: &TestNode) -> Reply {
    node.post(MIRRORS, json!({"source_topic_name": TOPIC})).await
}

async fn assert_refused(node: &TestNode, reason: &str) {
    let reply = create(node).await;
    assert_ne!(reply.status, 201, "expected a refusal with '{reason}'");
    assert!(reply.error().2.contains(reason), "{reply:?}");
    assert!(node.link().mirrors.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_slow_sample_finds_the_gaps() {
    let node = with_gaps(|| Fault::Delay(Duration::from_secs(4))).await;
    assert_refused(&node, "The topic has about 2 gaps").await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_fetch_is_repeated() {
    let has_failed = AtomicBool::new(false);
    let fail_once = move || match has_failed.swap(true, Ordering::Relaxed) {
        true => Fault::Pass,
        false => without_records(|partition| partition.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.0),
    };
    assert_refused(&with_gaps(fail_once).await, "The topic has about 2 gaps").await;
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_sample_fails_the_request() {
    let denied =
        || without_records(|partition| partition.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0);
    assert_refused(&with_gaps(denied).await, "the source of link 'east-west' denied access").await;
    assert_refused(&with_gaps(|| Fault::Drop).await, "the source of link 'east-west' cannot be used").await;
    assert_refused(&with_gaps(|| without_records(|_| ())).await, "returned no records").await;
    assert_refused(&with_gaps(|| Fault::Delay(Duration::from_secs(600))).await, "cannot be used").await;
}

#[tokio::test(start_paused = true)]
async fn offsets_that_no_consumer_can_read_do_not_fail_the_request() {
    let in_open_transaction: fn(&mut PartitionData) = |partition| partition.last_stable_offset = RECORDS;
    let expired: fn(&mut PartitionData) = |partition| partition.error_code = ErrorCode::OFFSET_OUT_OF_RANGE.0;
    for change in [in_open_transaction, expired] {
        let reply = create(&with_gaps(move || without_records(change)).await).await;
        assert_eq!(reply.status, 201, "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_with_filler_records_needs_no_sample() {
    let node = with_gaps(|| Fault::Drop).await;
    let body = json!({"data": [{"name": "gap.fill", "value": "record"}]});
    let altered = node.put(&format!("{LINKS}/east-west/configs:alter"), body).await;
    assert!(altered.status < 300, "{altered:?}");
    let reply = create(&node).await;
    assert_eq!(reply.status, 201, "{reply:?}");
}
