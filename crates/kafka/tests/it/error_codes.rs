//! Tests that every error code in every response reaches the caller unchanged and is never treated as
//! success. The `actors` crate decides how to react to each code.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};

use bytes::Bytes;
use kafka::api::fetch::{FetchLimits, FetchPosition, FetchSession, Isolation, TopicPartition};
use kafka::api::produce::{self, PartitionBatch};
use kafka::api::topics::{self, TopicAdminError};
use kafka::api::transactions::{self, TransactionalIdentity};
use kafka::api::{create_topics, offsets, producers};
use kafka::client::{Client, Dial, DialFuture};
use kafka::record::filler::filler_batch;
use kafka::record::split;
use kafka::{ClientConfig, Error, ErrorCode};
use kafka_protocol::messages::{self as m, ApiKey, BrokerId, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const TOPIC: &str = "orders";
/// This is added to a code to put it at the top level of a fetch response instead of in a partition.
const TOP_LEVEL: i16 = 10_000;
/// An API whose response never has an error here. Selecting it disables the injected error.
const NONE: ApiKey = ApiKey::ApiVersions;

/// The error code to inject and the API whose response carries it. All other responses are successful.
#[derive(Default)]
struct InjectedError {
    key: AtomicI16,
    code: AtomicI16,
}

impl InjectedError {
    fn set(&self, key: ApiKey, code: i16) {
        self.key.store(key as i16, Ordering::Relaxed);
        self.code.store(code, Ordering::Relaxed);
    }

    fn code_in(&self, key: ApiKey) -> i16 {
        if self.key.load(Ordering::Relaxed) == key as i16 { self.code.load(Ordering::Relaxed) } else { 0 }
    }
}

struct Broker(Arc<InjectedError>);

impl Dial for Broker {
    fn dial(&self, _: Arc<str>) -> DialFuture {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve(far, self.0.clone()));
        Box::pin(async move { Ok(Box::new(near) as BoxedStream) })
    }
}

/// Serves requests until the client closes the connection.
async fn serve(mut stream: DuplexStream, injected: Arc<InjectedError>) {
    while let Ok(length) = stream.read_i32().await {
        let mut request = vec![0; length as usize];
        stream.read_exact(&mut request).await.expect("the whole request");
        let key = ApiKey::try_from(i16::from_be_bytes([request[0], request[1]])).expect("a known request");
        let (body, flexible) = response_body(key, injected.code_in(key));
        let mut frame = ((4 + usize::from(flexible) + body.len()) as i32).to_be_bytes().to_vec();
        frame.extend_from_slice(&request[4..8]);
        if flexible {
            frame.push(0);
        }
        frame.extend_from_slice(&body);
        stream.write_all(&frame).await.expect("the client reads");
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic() -> TopicName {
    TopicName(text(TOPIC))
}

fn encode(response: &impl Encodable, version: i16) -> Vec<u8> {
    let mut out = Vec::new();
    response.encode(&mut out, version).expect("an encodable response");
    out
}

/// Returns the response body, and whether its header is flexible.
fn response_body(key: ApiKey, code: i16) -> (Vec<u8>, bool) {
    match key {
        ApiKey::ApiVersions => (api_versions(), false),
        ApiKey::Metadata => (metadata(code), true),
        ApiKey::FindCoordinator => {
            let response =
                m::FindCoordinatorResponse::default().with_error_code(code).with_node_id(BrokerId(1));
            (encode(&response, 2), false)
        }
        ApiKey::InitProducerId => {
            (encode(&m::InitProducerIdResponse::default().with_error_code(code), 1), false)
        }
        ApiKey::CreateTopics => {
            use m::create_topics_response::CreatableTopicResult;
            let result = CreatableTopicResult::default().with_name(topic()).with_error_code(code);
            (encode(&m::CreateTopicsResponse::default().with_topics(vec![result]), 7), true)
        }
        ApiKey::CreatePartitions => {
            use m::create_partitions_response::CreatePartitionsTopicResult;
            let result = CreatePartitionsTopicResult::default().with_name(topic()).with_error_code(code);
            (encode(&m::CreatePartitionsResponse::default().with_results(vec![result]), 1), false)
        }
        ApiKey::DescribeConfigs => {
            use m::describe_configs_response::DescribeConfigsResult;
            let result =
                DescribeConfigsResult::default().with_resource_name(text(TOPIC)).with_error_code(code);
            (encode(&m::DescribeConfigsResponse::default().with_results(vec![result]), 2), false)
        }
        ApiKey::IncrementalAlterConfigs => {
            use m::incremental_alter_configs_response::AlterConfigsResourceResponse;
            let result =
                AlterConfigsResourceResponse::default().with_resource_name(text(TOPIC)).with_error_code(code);
            (encode(&m::IncrementalAlterConfigsResponse::default().with_responses(vec![result]), 0), false)
        }
        ApiKey::EndTxn => (encode(&m::EndTxnResponse::default().with_error_code(code), 1), false),
        _ => partition_response_body(key, code),
    }
}

/// Returns the body of a response that has an error code for each partition.
fn partition_response_body(key: ApiKey, code: i16) -> (Vec<u8>, bool) {
    match key {
        ApiKey::ListOffsets => {
            use m::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
            let partition = ListOffsetsPartitionResponse::default().with_error_code(code);
            let topic =
                ListOffsetsTopicResponse::default().with_name(topic()).with_partitions(vec![partition]);
            (encode(&m::ListOffsetsResponse::default().with_topics(vec![topic]), 5), false)
        }
        ApiKey::OffsetForLeaderEpoch => {
            use m::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
            let partition = EpochEndOffset::default().with_error_code(code);
            let topic =
                OffsetForLeaderTopicResult::default().with_topic(topic()).with_partitions(vec![partition]);
            (encode(&m::OffsetForLeaderEpochResponse::default().with_topics(vec![topic]), 3), false)
        }
        ApiKey::DescribeProducers => {
            use m::describe_producers_response::{PartitionResponse, TopicResponse};
            let partition = PartitionResponse::default().with_error_code(code);
            let topic = TopicResponse::default().with_name(topic()).with_partitions(vec![partition]);
            (encode(&m::DescribeProducersResponse::default().with_topics(vec![topic]), 0), true)
        }
        ApiKey::AddPartitionsToTxn => {
            use m::add_partitions_to_txn_response::{
                AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
            };
            let partition = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
            let topic = AddPartitionsToTxnTopicResult::default()
                .with_name(topic())
                .with_results_by_partition(vec![partition]);
            let response =
                m::AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(vec![topic]);
            (encode(&response, 1), false)
        }
        ApiKey::WriteTxnMarkers => {
            use m::write_txn_markers_response::{
                WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
            };
            let partition = WritableTxnMarkerPartitionResult::default().with_error_code(code);
            let topic =
                WritableTxnMarkerTopicResult::default().with_name(topic()).with_partitions(vec![partition]);
            let marker = WritableTxnMarkerResult::default().with_topics(vec![topic]);
            (encode(&m::WriteTxnMarkersResponse::default().with_markers(vec![marker]), 1), true)
        }
        ApiKey::DeleteRecords => {
            use m::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
            let partition = DeleteRecordsPartitionResult::default().with_error_code(code);
            let topic =
                DeleteRecordsTopicResult::default().with_name(topic()).with_partitions(vec![partition]);
            (encode(&m::DeleteRecordsResponse::default().with_topics(vec![topic]), 1), false)
        }
        ApiKey::Produce => {
            use m::produce_response::{PartitionProduceResponse, TopicProduceResponse};
            let partition = PartitionProduceResponse::default().with_error_code(code);
            let topic =
                TopicProduceResponse::default().with_name(topic()).with_partition_responses(vec![partition]);
            (encode(&m::ProduceResponse::default().with_responses(vec![topic]), 8), false)
        }
        ApiKey::Fetch => {
            use m::fetch_response::{FetchableTopicResponse, PartitionData};
            let partition = PartitionData::default().with_error_code(code).with_records(Some(Bytes::new()));
            let topic =
                FetchableTopicResponse::default().with_topic(topic()).with_partitions(vec![partition]);
            let top_level = if code > TOP_LEVEL { code - TOP_LEVEL } else { 0 };
            let response = m::FetchResponse::default().with_error_code(top_level).with_responses(vec![topic]);
            (encode(&response, 11), false)
        }
        other => panic!("unexpected request {other:?}"),
    }
}

fn api_versions() -> Vec<u8> {
    use m::api_versions_response::ApiVersion;
    let api = |(key, version): (ApiKey, i16)| {
        ApiVersion::default().with_api_key(key as i16).with_min_version(version).with_max_version(version)
    };
    let apis = [
        (ApiKey::Produce, 8),
        (ApiKey::Fetch, 11),
        (ApiKey::ListOffsets, 5),
        (ApiKey::OffsetForLeaderEpoch, 3),
        (ApiKey::Metadata, 12),
        (ApiKey::FindCoordinator, 2),
        (ApiKey::CreateTopics, 7),
        (ApiKey::DeleteRecords, 1),
        (ApiKey::InitProducerId, 1),
        (ApiKey::DescribeConfigs, 2),
        (ApiKey::CreatePartitions, 1),
        (ApiKey::DescribeProducers, 0),
        (ApiKey::IncrementalAlterConfigs, 0),
        (ApiKey::AddPartitionsToTxn, 1),
        (ApiKey::EndTxn, 1),
        (ApiKey::WriteTxnMarkers, 1),
    ];
    encode(&m::ApiVersionsResponse::default().with_api_keys(apis.into_iter().map(api).collect()), 0)
}

fn metadata(code: i16) -> Vec<u8> {
    use m::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
    let broker =
        MetadataResponseBroker::default().with_node_id(BrokerId(1)).with_host(text("b")).with_port(9092);
    let topic = MetadataResponseTopic::default().with_name(Some(topic())).with_error_code(code);
    let response = m::MetadataResponse::default()
        .with_brokers(vec![broker])
        .with_cluster_id(Some(text("cluster")))
        .with_topics(vec![topic]);
    encode(&response, 12)
}

fn client(injected: &Arc<InjectedError>) -> Client {
    let configs = BTreeMap::from([("bootstrap.servers".to_owned(), "b:9092".to_owned())]);
    Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(Broker(injected.clone())))
}

fn transactional() -> TransactionalIdentity {
    TransactionalIdentity { id: "id".into(), producer_id: 7, producer_epoch: 1 }
}

/// Returns the error code of a call, or 0 if the call succeeded.
fn code_of<T>(result: Result<T, Error>) -> i16 {
    match result {
        Ok(_) => 0,
        Err(Error::Broker { code, .. }) => code.0,
        Err(other) => panic!("no code: {other}"),
    }
}

fn admin_code_of<T>(result: Result<T, TopicAdminError>) -> i16 {
    match result {
        Ok(_) => 0,
        Err(TopicAdminError::Refused { code, .. }) => code.0,
        Err(TopicAdminError::Failed(other)) => panic!("no code: {other}"),
    }
}

/// Makes a call that sends a request of this type, and returns the resulting error code.
async fn call_api(client: &Client, key: ApiKey) -> i16 {
    let connection = client.control(1).await.expect("a connection");
    match key {
        ApiKey::Metadata => match &client.metadata(Some(&[TOPIC])).await.expect("metadata").topics[TOPIC] {
            Ok(_) => 0,
            Err(code) => code.0,
        },
        ApiKey::FindCoordinator | ApiKey::InitProducerId => {
            code_of(producers::init_producer_id(client, "id", None).await)
        }
        ApiKey::CreateTopics => {
            admin_code_of(create_topics::create_topic(client, TOPIC, 1, None, &BTreeMap::new(), false).await)
        }
        ApiKey::CreatePartitions => admin_code_of(topics::create_partitions(client, TOPIC, 2, None).await),
        ApiKey::DescribeConfigs => code_of(topics::topic_configs(client, TOPIC).await),
        ApiKey::IncrementalAlterConfigs => {
            let configs = BTreeMap::from([("compression.type".to_owned(), None)]);
            admin_code_of(topics::alter_topic_configs(client, TOPIC, &configs, None).await)
        }
        ApiKey::AddPartitionsToTxn => {
            code_of(transactions::add_partitions(client, &transactional(), TOPIC, &[0], None).await)
        }
        ApiKey::EndTxn => code_of(transactions::commit(client, &transactional(), None).await),
        ApiKey::WriteTxnMarkers => {
            code_of(transactions::write_markers(&connection, (7, 1), TOPIC, &[0], 1, None).await)
        }
        ApiKey::ListOffsets => code_of(offsets::log_ends(&connection, TOPIC, 0, 3).await),
        ApiKey::OffsetForLeaderEpoch => {
            let partition = TopicPartition { topic: TOPIC.into(), partition: 0 };
            code_of(offsets::epoch_end(&connection, &partition, 3, 2).await)
        }
        ApiKey::DescribeProducers => code_of(producers::describe_producers(&connection, TOPIC, 0).await),
        ApiKey::DeleteRecords => code_of(offsets::delete_records(&connection, TOPIC, 0, 5).await),
        ApiKey::Produce => {
            let batch = filler_batch(0, 1, false).rewrite_header(7, 0, 0);
            let parts = [PartitionBatch { topic: TOPIC.into(), partition: 0, batch }];
            let timeout = client.request_timeout();
            let mut reply = produce::start(&connection, &parts, timeout, None).await.expect("sent");
            let (responses, _) =
                produce::decode_response(&connection, reply.wait().await.expect("answer")).expect("decoded");
            responses[0].base_offset.as_ref().err().map_or(0, |(code, _)| code.0)
        }
        ApiKey::Fetch => match fetch(client).await {
            Ok(fetched) => fetched[0].error.map_or(0, |code| code.0),
            Err(error) => panic!("{error}"),
        },
        other => panic!("the test has no call for {other:?}"),
    }
}

async fn fetch(client: &Client) -> Result<Vec<kafka::api::fetch::FetchedPartition>, Error> {
    let connection = client.control(1).await.expect("a connection");
    let limits = FetchLimits {
        wait_max_ms: 0,
        min_bytes: 0,
        isolation: Isolation::ReadCommitted,
        response_bytes_max: 1024,
        partition_bytes_max: 1024,
    };
    let partition = TopicPartition { topic: TOPIC.into(), partition: 0 };
    let position =
        FetchPosition { topic_id: uuid::Uuid::nil(), offset: 0, leader_epoch: -1, bytes_max: None };
    let mut session = FetchSession::default();
    let wanted = BTreeMap::from([(partition, position)]);
    let body = session.start(&connection, &wanted, limits).await?.wait().await?;
    let fetched = session.finish(&connection, body)?;
    fetched.iter().for_each(|partition_data| {
        assert!(split::split(&partition_data.records, 0, Vec::new()).pieces.is_empty())
    });
    Ok(fetched)
}

#[tokio::test]
async fn every_error_code_of_every_response_reaches_the_caller() {
    let injected = Arc::new(InjectedError::default());
    let client = client(&injected);
    for key in [
        ApiKey::Metadata,
        ApiKey::FindCoordinator,
        ApiKey::InitProducerId,
        ApiKey::CreateTopics,
        ApiKey::CreatePartitions,
        ApiKey::DescribeConfigs,
        ApiKey::ListOffsets,
        ApiKey::OffsetForLeaderEpoch,
        ApiKey::DescribeProducers,
        ApiKey::IncrementalAlterConfigs,
        ApiKey::AddPartitionsToTxn,
        ApiKey::EndTxn,
        ApiKey::WriteTxnMarkers,
        ApiKey::DeleteRecords,
        ApiKey::Produce,
        ApiKey::Fetch,
    ] {
        injected.set(NONE, 0);
        assert_eq!(call_api(&client, key).await, 0, "{key:?} without an error");
        for code in ErrorCode::every() {
            injected.set(key, code.0);
            assert_eq!(call_api(&client, key).await, code.0, "{key:?}");
        }
    }
}

/// A session error starts a new session. Any other code is an error, which makes the fetcher close its
/// connection.
#[tokio::test]
async fn every_error_code_of_a_whole_fetch_response_is_an_error_or_a_new_session() {
    let injected = Arc::new(InjectedError::default());
    let client = client(&injected);
    for code in ErrorCode::every().filter(|code| code.0 > 0) {
        injected.set(ApiKey::Fetch, TOP_LEVEL + code.0);
        match fetch(&client).await {
            Ok(fetched) => {
                assert!([70, 71, 106].contains(&code.0), "{code} begins a new session");
                assert!(fetched.is_empty(), "{code}: the response must be ignored");
            }
            Err(Error::Broker { code: returned, .. }) => {
                assert_eq!(returned, code);
                assert!(![70, 71, 106].contains(&code.0), "{code} is an error");
            }
            Err(other) => panic!("{code}: {other}"),
        }
    }
}
