//! Tests of broker behaviour that a mirror must cope with. Each test shows one fault that the simulation can
//! inject.
#![allow(clippy::unwrap_used, reason = "a test ends at what it didn't expect")]

use std::time::Duration;

use broker::{Fault, Stop};
use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, DescribeProducersRequest, ListOffsetsRequest, ProduceRequest,
    ProduceResponse, ProducerId, WriteTxnMarkersRequest,
};
use tokio::time::Instant;

use crate::support::{DAY_MS, START_MS, TestBatch, TestCluster, TestConnection, topic_name};

const TOPIC: &str = "orders";
const CONCURRENT_TRANSACTIONS: i16 = 51;

fn log_end(world: &TestCluster) -> i64 {
    world.cluster.with(|state| state.partition(TOPIC, 0).unwrap().log.end())
}

fn start_and_end(world: &TestCluster) -> (i64, i64) {
    world.cluster.with(|state| {
        let log = &state.partition(TOPIC, 0).unwrap().log;
        (log.start(), log.end())
    })
}

/// Returns the producer ids for which the leader has producer state, with their epochs.
async fn active_producers(wire: &mut TestConnection) -> Vec<(i64, i32)> {
    let topic = TopicRequest::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let response = wire.call(0, &DescribeProducersRequest::default().with_topics(vec![topic])).await;
    let partition = &response.topics[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition
        .active_producers
        .iter()
        .map(|producer| (producer.producer_id.0, producer.producer_epoch))
        .collect()
}

async fn latest(wire: &mut TestConnection, replica: i32) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(-1);
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(replica)).with_topics(vec![topic]);
    wire.call(5, &request).await.topics[0].partitions[0].offset
}

async fn delete_records(wire: &mut TestConnection, offset: i64) -> i16 {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let response = wire.call(1, &DeleteRecordsRequest::default().with_topics(vec![topic])).await;
    response.topics[0].partitions[0].error_code
}

#[tokio::test]
async fn a_coordinator_may_write_its_marker_several_times() {
    let world = TestCluster::with(1, |settings| settings.marker_copies = 6);
    world.topic(TOPIC, 1, 1);
    let mut producer = world.transactional().await;
    producer.add(TOPIC).await;
    assert_eq!(producer.end(true).await, 0);
    world.advance(5);
    // One empty transaction has used six offsets.
    assert_eq!(log_end(&world), 6);
}

#[tokio::test]
async fn end_txn_is_answered_long_before_its_marker() {
    let world = TestCluster::with(1, |settings| settings.marker_delay_ms = 3_000);
    world.topic(TOPIC, 1, 1);
    let mut producer = world.transactional().await;
    producer.add(TOPIC).await;
    assert_eq!(producer.end(true).await, 0);
    world.advance(2_999);
    assert_eq!((log_end(&world), active_producers(&mut producer.wire).await), (0, vec![]));
    world.advance(1);
    assert_eq!(log_end(&world), 1);
    assert_eq!(
        active_producers(&mut producer.wire).await,
        [(producer.producer_id, i32::from(producer.epoch))]
    );
}

#[tokio::test]
async fn frozen_coordinator_responds_but_writes_no_markers() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let mut producer = world.transactional().await;
    producer.add(TOPIC).await;
    world.cluster.with(|state| state.freeze_coordinators(true));
    assert_eq!(producer.end(true).await, 0);
    world.advance(DAY_MS);
    assert_eq!((log_end(&world), world.init(1_000).await.error_code), (0, CONCURRENT_TRANSACTIONS));
    world.cluster.with(|state| state.freeze_coordinators(false));
    world.advance(5);
    assert_eq!((log_end(&world), world.init(1_000).await.error_code), (1, 0));
}

#[tokio::test]
async fn a_foreign_marker_with_a_higher_epoch_wedges_the_coordinator() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let mut producer = world.transactional().await;
    producer.add(TOPIC).await;
    let topic =
        WritableTxnMarkerTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.epoch + 1)
        .with_topics(vec![topic]);
    producer.wire.call(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker])).await;
    assert_eq!(producer.end(true).await, 0);
    world.advance(5);
    world.advance(DAY_MS);
    assert_eq!((log_end(&world), world.init(1_000).await.error_code), (1, CONCURRENT_TRANSACTIONS));
}

#[tokio::test]
async fn an_expired_transactional_id_comes_back_as_another_producer() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let first = world.init(1_000).await;
    let mut wire = world.connect(1);
    let batch = TestBatch::of(first.producer_id.0, first.producer_epoch, 0, &["a"]);
    assert_eq!(wire.produce(TOPIC, &batch).await.error_code, 0);
    world.advance(7 * DAY_MS + 3_600_000);
    let second = world.init(1_000).await;
    assert_eq!(second.error_code, 0);
    assert_ne!(second.producer_id, first.producer_id);
    // A test can expire the id without waiting a week. Neither expiry fences the first producer.
    assert!(world.cluster.with(|state| state.expire_transactional_id("tx")));
    assert_ne!(world.init(1_000).await.producer_id, second.producer_id);
    let late = TestBatch::of(first.producer_id.0, first.producer_epoch, 1, &["b"]);
    assert_eq!(wire.produce(TOPIC, &late).await.error_code, 0);
}

#[tokio::test]
async fn an_error_is_answered_though_the_batch_was_appended() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let id = world.cluster.interceptors().add(|_, _: &ProduceRequest| {
        Fault::ApplyThenAnswer(Box::new(|mut response: ProduceResponse| {
            response.responses[0].partition_responses[0].error_code = Code::RequestTimedOut.code();
            response
        }))
    });
    let mut wire = world.connect(1);
    let batch = TestBatch::of(9, 0, 0, &["a"]);
    assert_eq!(wire.produce(TOPIC, &batch).await.error_code, Code::RequestTimedOut.code());
    assert_eq!(log_end(&world), 1);
    world.cluster.interceptors().remove(id);
    // The broker recognises the retry as a duplicate.
    let again = wire.produce(TOPIC, &batch).await;
    assert_eq!((again.error_code, again.base_offset, log_end(&world)), (0, 0, 1));
}

#[tokio::test]
async fn a_connection_ends_though_the_batch_was_appended() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    world.cluster.interceptors().add(|_, _: &ProduceRequest| Fault::ApplyThenDrop);
    let request = crate::support::produce_request(TOPIC, &TestBatch::plain(&["a"]));
    assert!(world.connect(1).try_call(9, &request).await.is_none());
    assert_eq!(log_end(&world), 1);
}

#[tokio::test(start_paused = true)]
async fn throttled_client_gets_its_response_and_is_then_muted() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let id = world.cluster.interceptors().add(|_, _: &ProduceRequest| {
        let told = |response: ProduceResponse| response.with_throttle_time_ms(3_000);
        Fault::Throttle(Duration::from_secs(3), Box::new(told))
    });
    let mut wire = world.connect(1);
    let began = Instant::now();
    assert_eq!(wire.produce(TOPIC, &TestBatch::plain(&["a"])).await.error_code, 0);
    assert!(began.elapsed() < Duration::from_secs(1), "answered at once");
    assert_eq!(log_end(&world), 1);
    world.cluster.interceptors().remove(id);
    // The mute does not delay other connections.
    assert_eq!(world.connect(1).produce(TOPIC, &TestBatch::plain(&["b"])).await.error_code, 0);
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!(wire.produce(TOPIC, &TestBatch::plain(&["c"])).await.error_code, 0);
    assert!(began.elapsed() >= Duration::from_secs(3), "{:?}", began.elapsed());
}

#[tokio::test]
async fn deleted_records_come_back_when_the_broker_crashes_within_a_minute() {
    for (wait_ms, stop, start) in
        [(0, Stop::Crash, 0), (59_000, Stop::Crash, 0), (60_000, Stop::Crash, 2), (0, Stop::Clean, 2)]
    {
        let world = TestCluster::new(1);
        world.topic(TOPIC, 1, 1);
        let mut wire = world.connect(1);
        wire.produce(TOPIC, &TestBatch::plain(&["a", "b"])).await;
        wire.produce(TOPIC, &TestBatch::plain(&["c"])).await;
        assert_eq!(delete_records(&mut wire, 2).await, 0);
        assert_eq!(start_and_end(&world), (2, 3));
        world.advance(wait_ms);
        world.cluster.stop_broker(1, stop);
        world.cluster.start_broker(1);
        assert_eq!(start_and_end(&world), (start, 3), "{stop:?} after {wait_ms} ms");
    }
}

#[tokio::test]
async fn an_emptied_log_forgets_its_producers_when_its_broker_starts() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let mut wire = world.connect(1);
    wire.produce(TOPIC, &TestBatch::of(9, 4, 0, &["a"])).await;
    assert_eq!(delete_records(&mut wire, -1).await, 0);
    assert_eq!(active_producers(&mut wire).await, [(9, 4)]);
    world.cluster.stop_broker(1, Stop::Clean);
    world.cluster.start_broker(1);
    let mut wire = world.connect(1);
    assert_eq!(active_producers(&mut wire).await, []);
    // Without producer state, the broker appends the duplicate.
    assert_eq!(wire.produce(TOPIC, &TestBatch::of(9, 4, 0, &["a"])).await.base_offset, 1);
}

#[tokio::test]
async fn producer_state_expires_by_record_timestamps() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let mut wire = world.connect(1);
    let old = TestBatch { timestamp_ms: START_MS - DAY_MS, ..TestBatch::of(9, 4, 0, &["a"]) };
    let young = TestBatch::of(10, 4, 0, &["a"]);
    wire.produce(TOPIC, &old).await;
    wire.produce(TOPIC, &young).await;
    // Both producers have just written. The next expiry check still removes the one with old timestamps.
    world.advance(600_000);
    assert_eq!(active_producers(&mut wire).await, [(10, 4)]);
    assert_eq!(wire.produce(TOPIC, &old).await.base_offset, 2, "the duplicate isn't known as one");
    assert_eq!(wire.produce(TOPIC, &young).await.base_offset, 1);
    let past = TestBatch { timestamp_ms: START_MS - DAY_MS, ..TestBatch::of(9, 3, 0, &["a"]) };
    world.advance(600_000);
    assert_eq!(wire.produce(TOPIC, &past).await.error_code, 0, "nor is an epoch that is past");
}

#[tokio::test]
async fn the_high_watermark_stays_behind_the_log_end_while_followers_stand_still() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    let mut wire = world.connect(world.leader(TOPIC));
    wire.produce(TOPIC, &TestBatch::plain(&["a"])).await;
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().hold_followers());
    let mut writer = world.connect(world.leader(TOPIC));
    let batch = TestBatch::plain(&["b", "c"]);
    let write = tokio::spawn(async move { writer.produce(TOPIC, &batch).await.error_code });
    while log_end(&world) < 3 {
        tokio::task::yield_now().await;
    }
    assert_eq!((latest(&mut wire, -1).await, latest(&mut wire, -2).await), (1, 3));
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().release_followers());
    assert_eq!(write.await.unwrap(), 0);
    assert_eq!((latest(&mut wire, -1).await, latest(&mut wire, -2).await), (3, 3));
}

#[tokio::test]
async fn an_unclean_election_loses_what_was_acknowledged() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    let leader = world.leader(TOPIC);
    let mut wire = world.connect(leader);
    for value in ["a", "b"] {
        assert_eq!(wire.produce(TOPIC, &TestBatch::plain(&[value])).await.error_code, 0);
    }
    let successor = 3 - leader;
    assert!(world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().lead_unclean(successor, 1)));
    assert_eq!(wire.produce(TOPIC, &TestBatch::plain(&["c"])).await.error_code, 6);
    let mut wire = world.connect(successor);
    assert_eq!((latest(&mut wire, -1).await, latest(&mut wire, -2).await), (1, 1));
    assert_eq!(wire.produce(TOPIC, &TestBatch::plain(&["c"])).await.base_offset, 1);
}

/// If a producer loses more than its last five batches, its state must be rebuilt from the remaining log.
/// Otherwise the broker would accept no sequence number from it.
#[tokio::test]
async fn producer_continues_at_the_log_end_after_an_unclean_election() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    let leader = world.leader(TOPIC);
    let mut wire = world.connect(leader);
    for sequence in 0..9 {
        assert_eq!(wire.produce(TOPIC, &TestBatch::of(7, 0, sequence, &["a"])).await.error_code, 0);
    }
    let successor = 3 - leader;
    assert!(world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().lead_unclean(successor, 3)));
    let mut wire = world.connect(successor);
    assert_eq!(wire.produce(TOPIC, &TestBatch::of(7, 0, 9, &["a"])).await.error_code, 45);
    assert_eq!(wire.produce(TOPIC, &TestBatch::of(7, 0, 1, &["a"])).await.base_offset, 1, "a duplicate");
    assert_eq!(wire.produce(TOPIC, &TestBatch::of(7, 0, 3, &["a"])).await.base_offset, 3);
}
