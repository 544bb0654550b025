//! Tests of how brokers acknowledge, replicate and lose transaction markers, and how they list aborted
//! transactions.
#![allow(clippy::unwrap_used, reason = "a test ends at what it didn't expect")]

use broker::Fault;
use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, ProducerId, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use crate::support::{TestBatch, TestCluster, TestConnection, topic_name};

const TOPIC: &str = "orders";
/// A producer id without a transactional id, like the one that fills gaps.
const FILLER: i64 = 77;
const TRANSACTIONAL: i16 = 0x10;

fn markers(producer_id: i64, epoch: i16, count: usize) -> WriteTxnMarkersRequest {
    let topic =
        WritableTxnMarkerTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer_id))
        .with_producer_epoch(epoch)
        .with_topics(vec![topic]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker; count])
}

fn code(response: &WriteTxnMarkersResponse) -> i16 {
    response.markers[0].topics[0].partitions[0].error_code
}

/// Returns the last stable offset, the high watermark and the log end offset.
fn ends(world: &TestCluster) -> (i64, i64, i64) {
    world.cluster.with(|state| {
        let partition = state.partition(TOPIC, 0).unwrap();
        (partition.last_stable_offset(), partition.high_watermark(), partition.log.end())
    })
}

async fn fetch(wire: &mut TestConnection, offset: i64, isolation: i8) -> PartitionData {
    let partition = FetchPartition::default()
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_bytes(1 << 20)
        .with_isolation_level(isolation)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    wire.call(11, &request).await.responses[0].partitions[0].clone()
}

/// Returns the producer id and first offset of each aborted transaction in the response.
fn aborted(data: &PartitionData) -> Vec<(i64, i64)> {
    let listed = data.aborted_transactions.iter().flatten();
    listed.map(|aborted| (aborted.producer_id.0, aborted.first_offset)).collect()
}

fn lead(world: &TestCluster, broker: i32) {
    assert!(world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().lead(broker)));
}

#[tokio::test]
async fn read_committed_fetch_ends_at_the_last_stable_offset_and_lists_aborted_transactions() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let mut producer = world.transactional().await;
    let mut sequence = 0;
    for commit in [false, true, false] {
        producer.add(TOPIC).await;
        let batch = producer.batch(sequence, &["a", "b"]);
        assert_eq!(producer.wire.produce(TOPIC, &batch).await.error_code, 0);
        sequence += 2;
        assert_eq!(producer.end(commit).await, 0);
        world.advance(5);
    }
    producer.add(TOPIC).await;
    let open = producer.batch(sequence, &["c"]);
    producer.wire.produce(TOPIC, &open).await;
    let mut wire = world.connect(1);
    let (committed, all) = (fetch(&mut wire, 0, 1).await, fetch(&mut wire, 0, 0).await);
    let id = producer.producer_id;
    assert_eq!((committed.last_stable_offset, committed.high_watermark), (9, 10));
    assert_eq!(aborted(&committed), [(id, 0), (id, 6)]);
    assert_eq!(all.aborted_transactions, None, "nobody is told who doesn't ask");
    assert!(committed.records.unwrap().len() < all.records.unwrap().len());
    assert_eq!(aborted(&fetch(&mut wire, 2, 1).await), [(id, 0), (id, 6)], "its marker is still to come");
    assert_eq!(aborted(&fetch(&mut wire, 3, 1).await), [(id, 6)]);
    assert_eq!(fetch(&mut wire, 9, 1).await.records.map(|records| records.len()), Some(0));
}

#[tokio::test]
async fn markers_are_acknowledged_after_replication() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().hold_followers());
    let mut wire = world.connect(world.leader(TOPIC));
    let write = tokio::spawn(async move { code(&wire.call(1, &markers(FILLER, 0, 3)).await) });
    while ends(&world).2 < 3 {
        tokio::task::yield_now().await;
    }
    assert_eq!(ends(&world), (0, 0, 3));
    assert!(!write.is_finished());
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().release_followers());
    assert_eq!((write.await.unwrap(), ends(&world)), (0, (3, 3, 3)));
}

#[tokio::test]
async fn leader_change_may_keep_only_some_markers_of_a_request() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    let leader = world.leader(TOPIC);
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().hold_followers_after(2));
    let mut wire = world.connect(leader);
    let write = tokio::spawn(async move { code(&wire.call(1, &markers(FILLER, 0, 5)).await) });
    while ends(&world).2 < 5 {
        tokio::task::yield_now().await;
    }
    assert_eq!(ends(&world), (2, 2, 5));
    lead(&world, 3 - leader);
    assert_eq!(write.await.unwrap(), Code::NotLeaderOrFollower.code());
    assert_eq!(ends(&world), (2, 2, 2));
}

/// Aborted records must not be read as committed after their lost marker is written again.
#[tokio::test]
async fn marker_lost_with_its_leader_does_not_end_the_transaction() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    let mut producer = world.transactional().await;
    producer.add(TOPIC).await;
    let leader = world.leader(TOPIC);
    let batch = producer.batch(0, &["a", "b"]);
    assert_eq!(world.connect(leader).produce(TOPIC, &batch).await.error_code, 0);
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().hold_followers());
    assert_eq!(producer.end(false).await, 0);
    world.advance(5);
    assert_eq!(ends(&world), (0, 2, 3), "its marker isn't replicated");
    lead(&world, 3 - leader);
    assert_eq!(ends(&world), (0, 2, 2), "open again");
    world.advance(100);
    assert_eq!(ends(&world), (3, 3, 3));
    let data = fetch(&mut world.connect(3 - leader), 0, 1).await;
    assert_eq!(aborted(&data), [(producer.producer_id, 0)]);
}

#[tokio::test]
async fn marker_lost_with_its_leader_does_not_fence_the_producer() {
    let world = TestCluster::new(2);
    world.topic(TOPIC, 1, 2);
    let leader = world.leader(TOPIC);
    let mut wire = world.connect(leader);
    assert_eq!(wire.produce(TOPIC, &TestBatch::of(FILLER, 3, 0, &["a"])).await.error_code, 0);
    world.cluster.with(|state| state.partition_mut(TOPIC, 0).unwrap().hold_followers());
    let write = tokio::spawn(async move { code(&wire.call(1, &markers(FILLER, 4, 1)).await) });
    while ends(&world).2 < 2 {
        tokio::task::yield_now().await;
    }
    let stale = TestBatch::of(FILLER, 3, 1, &["b"]);
    assert_eq!(world.connect(leader).produce(TOPIC, &stale).await.error_code, 47);
    lead(&world, 3 - leader);
    assert_ne!(write.await.unwrap(), 0);
    let mut wire = world.connect(3 - leader);
    let taken = wire.produce(TOPIC, &stale).await;
    assert_eq!((taken.error_code, taken.base_offset), (0, 1));
    assert_eq!(wire.produce(TOPIC, &stale).await.base_offset, 1, "a duplicate");
}

#[tokio::test]
async fn markers_may_be_written_late_or_despite_a_lost_or_failed_response() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    let lost = world.cluster.interceptors().add(|_, _: &WriteTxnMarkersRequest| Fault::ApplyThenDrop);
    assert!(world.connect(1).try_call(1, &markers(FILLER, 0, 2)).await.is_none());
    world.cluster.interceptors().remove(lost);
    let lied = world.cluster.interceptors().add(|_, _: &WriteTxnMarkersRequest| {
        Fault::ApplyThenAnswer(Box::new(|mut response: WriteTxnMarkersResponse| {
            response.markers[0].topics[0].partitions[0].error_code = Code::RequestTimedOut.code();
            response
        }))
    });
    let answer = world.connect(1).call(1, &markers(FILLER, 0, 2)).await;
    assert_eq!((code(&answer), ends(&world).2), (Code::RequestTimedOut.code(), 4));
    world.cluster.interceptors().remove(lied);
    world.cluster.interceptors().add(|_, request: &WriteTxnMarkersRequest| {
        match request.markers[0].producer_epoch {
            0 => Fault::drop_then_apply(std::time::Duration::from_millis(50)),
            _ => Fault::Pass,
        }
    });
    assert!(world.connect(1).try_call(1, &markers(FILLER, 0, 2)).await.is_none());
    // The marker of the next epoch arrives first, so the delayed request writes nothing.
    assert_eq!(code(&world.connect(1).call(1, &markers(FILLER, 1, 1)).await), 0);
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    assert_eq!(ends(&world), (5, 5, 5));
}

#[tokio::test]
async fn a_marker_is_a_batch_of_its_own() {
    let world = TestCluster::new(1);
    world.topic(TOPIC, 1, 1);
    assert_eq!(code(&world.connect(1).call(1, &markers(FILLER, 2, 3)).await), 0);
    world.cluster.with(|state| {
        let log = &state.partition(TOPIC, 0).unwrap().log;
        let headers: Vec<_> = log.batches().map(|batch| batch.header).collect();
        assert_eq!(headers.iter().map(|header| header.base_offset).collect::<Vec<_>>(), [0, 1, 2]);
        for header in headers {
            assert!(header.is_control() && header.attributes & TRANSACTIONAL != 0);
            assert_eq!((header.producer_id, header.producer_epoch, header.count), (FILLER, 2, 1));
        }
    });
}
