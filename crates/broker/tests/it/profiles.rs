//! Tests that each quirk of a profile shows on the wire.

use std::time::Duration;

use broker::{ApiKey, Profile, Quirk};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiVersionsRequest, BrokerId, CreateTopicsRequest, DescribeProducersRequest, FetchRequest,
    ListOffsetsRequest, MetadataRequest,
};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{START_MS, TestBatch, TestCluster, TestConnection, topic_name};

const TOPIC: &str = "orders";
const MINUTE: Duration = Duration::from_secs(60);

/// Returns a cluster of two brokers and a connection to the leader of its topic.
fn start(quirks: &[Quirk]) -> (TestCluster, TestConnection) {
    let east = TestCluster::new(2);
    east.cluster.set_profile(quirks.iter().copied().fold(Profile::default(), Profile::with));
    east.topic(TOPIC, 1, 2);
    let wire = east.connect(east.leader(TOPIC));
    (east, wire)
}

async fn responds(wire: &mut TestConnection) -> bool {
    wire.try_call(9, &MetadataRequest::default()).await.is_some()
}

#[tokio::test]
async fn a_masked_version_is_neither_offered_nor_served() {
    let (east, mut wire) = start(&[]);
    let profile = Profile::default().with_versions(ApiKey::Metadata, 0..=8).without(&[ApiKey::Fetch]);
    east.cluster.set_profile(profile.clone().limiting_only("another"));
    assert!(responds(&mut wire).await);

    east.cluster.set_profile(profile.limiting_only("test"));
    let offered = wire.call(0, &ApiVersionsRequest::default()).await.api_keys;
    let highest =
        |key: ApiKey| offered.iter().find(|row| row.api_key == key as i16).map(|row| row.max_version);
    assert_eq!([ApiKey::Metadata, ApiKey::Fetch].map(highest), [Some(8), None]);
    assert!(!responds(&mut wire).await);
}

#[tokio::test]
async fn quirks_change_the_log_end_and_the_producers_during_a_transaction() {
    for (quirk, expected) in [
        (None, (2, 2)),
        (Some(Quirk::IgnoresDebuggingReplica), (1, 2)),
        (Some(Quirk::HoleBeforeTransactions), (3, 2)),
        (Some(Quirk::DescribesOnlyOpenTransactions), (2, 1)),
    ] {
        let (east, mut wire) = start(quirk.as_slice());
        wire.produce(TOPIC, &TestBatch::of(77, 0, 0, &["a"])).await;
        let mut producer = east.transactional().await;
        producer.add(TOPIC).await;
        wire.produce(TOPIC, &producer.batch(0, &["b"])).await;

        let latest = ListOffsetsPartition::default().with_timestamp(-1);
        let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![latest]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-2)).with_isolation_level(1);
        let end = wire.call(2, &request.with_topics(vec![topic])).await.topics[0].partitions[0].offset;
        let topic = TopicRequest::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
        let described = wire.call(0, &DescribeProducersRequest::default().with_topics(vec![topic])).await;
        assert_eq!((end, described.topics[0].partitions[0].active_producers.len()), expected, "{quirk:?}");
    }
}

#[tokio::test]
async fn quirks_change_the_response_to_a_repeated_batch() {
    for (quirk, expected) in [
        (None, (0, 0, START_MS)),
        (Some(Quirk::NoDeduplication), (0, 1, -1)),
        (Some(Quirk::FirstSequenceMustBeZero), (59, -1, -1)),
        (Some(Quirk::OverwritesTimestamps), (0, 0, START_MS + 5)),
    ] {
        let (east, mut wire) = start(quirk.as_slice());
        east.advance(5);
        let batch = TestBatch::of(77, 0, 9, &["a"]);
        wire.produce(TOPIC, &batch).await;
        let row = wire.produce(TOPIC, &batch).await;
        assert_eq!((row.error_code, row.base_offset, row.log_append_time_ms), expected, "{quirk:?}");
    }
}

#[tokio::test]
async fn producer_ids_can_be_refused() {
    for (quirk, code) in [(Quirk::NoTransactions, 53), (Quirk::NoIdempotence, 31)] {
        assert_eq!(start(&[quirk]).0.init(1_000).await.error_code, code);
    }
}

#[tokio::test]
async fn any_broker_appends_and_the_named_leader_changes() {
    let (east, mut wire) = start(&[Quirk::AnyBrokerLeads]);
    let mut leaders = Vec::new();
    for broker in [1, 2] {
        assert_eq!(east.connect(broker).produce(TOPIC, &TestBatch::plain(&["a"])).await.error_code, 0);
        let metadata = wire.call(9, &MetadataRequest::default().with_topics(None)).await;
        leaders.push(metadata.topics[0].partitions[0].leader_id);
        east.advance(10_000);
    }
    assert_ne!(leaders[0], leaders[1]);
}

#[tokio::test(start_paused = true)]
async fn only_large_reads_of_old_records_expire() {
    let (east, mut wire) = start(&[Quirk::RemoteReadsExpire { local_offsets: 1, bytes_max: 100 }]);
    wire.produce(TOPIC, &TestBatch::plain(&["a", "b"])).await;
    for (offset, bytes, is_empty) in [(0, 101, true), (0, 100, false), (1, 101, false)] {
        let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(bytes);
        let topic = FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        let (response, ()) = tokio::join!(wire.call(4, &request), async {
            sleep(Duration::from_millis(1)).await;
            east.advance(500);
        });
        let row = &response.responses[0].partitions[0];
        assert_eq!((row.error_code, row.records.as_ref().unwrap().is_empty()), (0, is_empty));
    }
}

#[tokio::test]
async fn an_overdrawn_mutation_quota_refuses_until_it_is_paid() {
    let (east, mut wire) = start(&[Quirk::MutationQuota { partitions_per_s: 1, burst: 2 }]);
    for (name, after_ms, expected) in [("a", 0, (0, 1_000)), ("b", 400, (89, 600)), ("b", 600, (0, 3_000))] {
        east.advance(after_ms);
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(3);
        let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
        let response = wire.call(7, &request).await;
        assert_eq!((response.topics[0].error_code, response.throttle_time_ms), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn connections_close_or_fall_silent() {
    assert!(!responds(&mut start(&[Quirk::RequestBytesMax(10)]).1).await);
    for (quirk, expected) in
        [(Quirk::SessionLifetime(MINUTE), Some(false)), (Quirk::DropsIdleConnections(MINUTE), None)]
    {
        let (_east, mut wire) = start(&[quirk]);
        assert!(responds(&mut wire).await);
        sleep(2 * MINUTE).await;
        assert_eq!(timeout(MINUTE, responds(&mut wire)).await.ok(), expected, "{quirk:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_takes_virtual_time_for_each_byte() {
    let (_east, mut wire) = start(&[Quirk::SlowLink { bytes_per_s: 1 }]);
    let begun = Instant::now();
    let keys = wire.call(0, &ApiVersionsRequest::default()).await.api_keys.len() as u64;
    let (request_bytes, response_bytes) = (14, 14 + 6 * keys);
    assert_eq!(begun.elapsed().as_secs(), request_bytes + response_bytes);
}
