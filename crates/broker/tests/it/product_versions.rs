//! Runs Lockstep's Kafka client against brokers that offer only one version of a request.
#![allow(clippy::unwrap_used, reason = "a test ends at what it didn't expect")]

use std::collections::BTreeMap;
use std::time::Duration;

use broker::{ApiKey, Profile};
use kafka::api::fetch::{self, FetchLimits, FetchPosition, FetchSession, Isolation, TopicPartition};
use kafka::api::topics::{self, ConfigSource};
use kafka::api::transactions::{self, TransactionalIdentity};
use kafka::api::{offsets, produce, producers, versions};
use kafka::record::batch::containing;
use kafka::{Client, Connection, ErrorCode};
use uuid::Uuid;

use crate::product_client::{TOPIC, cluster_and_client, created, refusal, source_batch};

/// The requests that [`use_a_topic`] sends.
const SENT: [ApiKey; 17] = {
    use ApiKey::*;
    [
        Metadata,
        CreateTopics,
        CreatePartitions,
        DeleteTopics,
        DescribeConfigs,
        AlterConfigs,
        IncrementalAlterConfigs,
        FindCoordinator,
        InitProducerId,
        Produce,
        Fetch,
        ListOffsets,
        OffsetForLeaderEpoch,
        DeleteRecords,
        AddPartitionsToTxn,
        EndTxn,
        WriteTxnMarkers,
    ]
};

#[tokio::test]
async fn every_version_of_the_topic_requests_works() {
    let mut failed = Vec::new();
    for key in SENT {
        let api = versions::spoken().iter().find(|api| api.key == key as i16).unwrap();
        for &(version, ..) in api.versions {
            let mut profile = Profile::default().with_versions(key, version..=version);
            if key == ApiKey::AlterConfigs {
                profile = profile.without(&[ApiKey::IncrementalAlterConfigs]);
            }
            if tokio::spawn(use_a_topic(profile)).await.is_err() {
                failed.push((key, version));
            }
        }
    }
    assert_eq!(failed, []);
}

#[tokio::test]
async fn a_deletion_by_name_spares_a_topic_with_another_or_an_unknown_id() {
    let (cluster, client) = cluster_and_client().await;
    cluster.cluster.set_profile(Profile::default().with_versions(ApiKey::DeleteTopics, 1..=5));
    created(&client, 1).await;
    for (id, code) in
        [(Uuid::from_u128(9), ErrorCode::UNKNOWN_TOPIC_ID), (Uuid::nil(), ErrorCode::INCONSISTENT_TOPIC_ID)]
    {
        assert_eq!(refusal(topics::delete_topic(&client, TOPIC, id, None).await), code);
    }
    assert!(cluster.cluster.with(|state| state.topic(TOPIC).is_some()));
}

async fn use_a_topic(profile: Profile) {
    let (cluster, client) = cluster_and_client().await;
    cluster.cluster.set_profile(profile);
    created(&client, 1).await;
    topics::create_partitions(&client, TOPIC, 2, None).await.unwrap();
    alter_configs(&client).await;

    let topic = client.metadata(Some(&[TOPIC])).await.unwrap().topics.remove(TOPIC).unwrap().unwrap();
    assert_eq!(topic.partitions.len(), 2);
    let (topic_id, leader_epoch) = (topic.topic_id, topic.partitions[&0].leader_epoch);
    let connection = client.control(topic.partitions[&0].leader.unwrap()).await.unwrap();
    let (producer_id, producer_epoch) = producers::init_producer_id(&client, "mirror", None).await.unwrap();
    let producer = TransactionalIdentity { id: "mirror".into(), producer_id, producer_epoch };
    let at = TopicPartition { topic: TOPIC.into(), partition: 0 };
    let position = FetchPosition { topic_id, offset: 0, leader_epoch, bytes_max: None };
    produce_and_fetch(&connection, &producer, &at, position).await;

    transactions::write_markers(&connection, (producer_id + 1, 0), TOPIC, &[0], 1, None).await.unwrap();
    offsets::delete_records(&connection, TOPIC, 0, 2).await.unwrap();
    let ends = offsets::log_ends(&connection, TOPIC, 0, leader_epoch).await.unwrap();
    assert_eq!((ends.start_offset, ends.known_end()), (2, Some(7)));
    assert_eq!(offsets::last_stable_offset(&connection, TOPIC, 0, leader_epoch).await.unwrap(), 7);
    assert_eq!(offsets::epoch_end(&connection, &at, leader_epoch, 0).await.unwrap().unwrap().end_offset, 7);
    transactions::add_partitions(&client, &producer, TOPIC, &[0, 1], None).await.unwrap();
    transactions::commit(&client, &producer, None).await.unwrap();

    topics::delete_topic(&client, TOPIC, topic_id, None).await.unwrap();
    assert_eq!(
        refusal(topics::delete_topic(&client, TOPIC, topic_id, None).await),
        ErrorCode::UNKNOWN_TOPIC_ID
    );
}

/// The override from the topic's creation must survive, and no default may become an override.
async fn alter_configs(client: &Client) {
    let change =
        |name: &str, value: Option<&str>| BTreeMap::from([(name.to_owned(), value.map(str::to_owned))]);
    let (bytes, ms) = (change("retention.bytes", Some("5000000")), change("segment.ms", Some("60000")));
    let alter = |changes| topics::alter_topic_configs(client, TOPIC, changes, None);
    tokio::try_join!(alter(&bytes), alter(&ms)).unwrap();
    topics::alter_topic_configs(client, TOPIC, &change("segment.ms", None), None).await.unwrap();
    topics::validate_topic_configs(client, TOPIC, &change("retention.ms", Some("1"))).await.unwrap();
    let configs = topics::topic_configs(client, TOPIC).await.unwrap();
    let overrides = configs.iter().filter(|(_, config)| config.source == ConfigSource::Topic);
    let overrides: Vec<String> = overrides.map(|(name, config)| format!("{name}={}", config.value)).collect();
    assert_eq!(overrides, ["retention.bytes=5000000", "retention.ms=-1"]);
}

/// Appends and fetches two batches. The second fetch drops a partition from the session.
async fn produce_and_fetch(
    connection: &Connection,
    producer: &TransactionalIdentity,
    at: &TopicPartition,
    start: FetchPosition,
) {
    let limits = FetchLimits {
        wait_max_ms: 0,
        min_bytes: 0,
        isolation: Isolation::ReadCommitted,
        response_bytes_max: 1 << 20,
        partition_bytes_max: 1 << 20,
    };
    let (source, mut session) = (source_batch(), FetchSession::default());
    session.set_rack(Some("a".into()));
    for offset in [0, 3] {
        let batch = source.rewrite_header(producer.producer_id, producer.producer_epoch, offset as i32);
        let parts = [(TOPIC, 0), (TOPIC, 9), ("unknown", 0)].map(|(topic, partition)| {
            produce::PartitionBatch { topic: topic.into(), partition, batch: batch.clone() }
        });
        let mut reply = produce::start(connection, &parts, Duration::from_secs(5), None).await.unwrap();
        let (responses, _) = produce::decode_response(connection, reply.wait().await.unwrap()).unwrap();
        let appended: Vec<_> = responses.into_iter().map(|response| response.base_offset.ok()).collect();
        assert_eq!(appended, [Some(offset), None, None]);

        let mut wanted = BTreeMap::from([(at.clone(), FetchPosition { offset, ..start })]);
        if offset == 0 {
            wanted.insert(TopicPartition { partition: 1, ..at.clone() }, start);
        }
        let body = session.start(connection, &wanted, limits).await.unwrap().wait().await.unwrap();
        let fetched = session.finish(connection, body).unwrap().into_iter().find(|one| one.partition == *at);
        assert_eq!(containing(&fetched.unwrap().records, offset).unwrap().payload(), source.payload());
    }
    assert_eq!(fetch::fetch_once(connection, at, start, 1).await.unwrap().high_watermark, 6);
}
