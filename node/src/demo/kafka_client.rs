//! Produces to and fetches from one partition, for the demo's producers and verifier. It uses the test client
//! instead of the product's client, so that a bug in one cannot hide a bug in the other.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{BrokerId, FetchRequest, MetadataRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use kafka_protocol::records::{Record, RecordBatchDecoder};
use test_client::Connection;
use test_client::batch::OVERHEAD_BYTES;
use tokio::net::TcpStream;

const CLIENT_ID: &str = "lockstep-demo";
const CALL_MAX: Duration = Duration::from_secs(10);
const PRODUCE_WAIT_MS: i32 = 5_000;
const FETCH_WAIT_MS: i32 = 200;
const FETCH_BYTES_MAX: i32 = 1 << 20;
const ACKS_ALL: i16 = -1;

mod version {
    pub const METADATA: i16 = 9;
    pub const PRODUCE: i16 = 8;
    pub const FETCH: i16 = 11;
}

/// A connection to the leader of one partition.
pub struct PartitionClient {
    connection: Connection<TcpStream>,
    topic: TopicName,
    index: i32,
}

impl PartitionClient {
    /// Finds the partition's leader through the first reachable bootstrap address, and connects to the
    /// leader.
    pub async fn open(bootstrap: &str, topic: &str, index: i32) -> Result<Self> {
        let topic = TopicName(StrBytes::from_string(topic.to_owned()));
        let mut failed = anyhow::anyhow!("no addresses");
        for address in bootstrap.split(',') {
            match Self::connect(address, topic.clone(), index).await {
                Ok(mut any) => {
                    let leader = any.leader().await?;
                    return if leader == address {
                        Ok(any)
                    } else {
                        Self::connect(&leader, topic, index).await
                    };
                }
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    async fn connect(address: &str, topic: TopicName, index: i32) -> Result<Self> {
        let stream =
            TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { connection: Connection::new(stream, CLIENT_ID), topic, index })
    }

    async fn leader(&mut self) -> Result<String> {
        let topic = MetadataRequestTopic::default().with_name(Some(self.topic.clone()));
        let request =
            MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
        let response = self.call(version::METADATA, &request).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let found = partitions.into_iter().find(|partition| partition.partition_index == self.index);
        let leader: BrokerId = found.context("the topic does not exist yet")?.leader_id;
        let broker = response
            .brokers
            .iter()
            .find(|broker| broker.node_id == leader)
            .context("the partition has no leader")?;
        Ok(format!("{}:{}", &*broker.host, broker.port))
    }

    /// Appends one batch and returns its base offset.
    pub async fn produce(&mut self, batch: Bytes) -> Result<i64> {
        let data = PartitionProduceData::default().with_index(self.index).with_records(Some(batch));
        let topic = TopicProduceData::default().with_name(self.topic.clone()).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(PRODUCE_WAIT_MS)
            .with_topic_data(vec![topic]);
        let response = self.call(version::PRODUCE, &request).await?;
        let row = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let row = row.context("the Produce response does not contain the partition")?;
        ensure!(row.error_code == 0, "produce: error {}", row.error_code);
        Ok(row.base_offset)
    }

    /// Returns the records from `offset` on, without control records. The result is empty if there are none
    /// yet.
    pub async fn fetch(&mut self, offset: i64) -> Result<Vec<Record>> {
        let partition = FetchPartition::default()
            .with_partition(self.index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(FETCH_BYTES_MAX);
        let topic = FetchTopic::default().with_topic(self.topic.clone()).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES_MAX)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let response = self.call(version::FETCH, &request).await?;
        ensure!(response.error_code == 0, "fetch: error {}", response.error_code);
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data.context("the Fetch response does not contain the partition")?;
        ensure!(data.error_code == 0, "fetch at {offset}: error {}", data.error_code);
        let mut batches = whole_batches(data.records.unwrap_or_default());
        let sets = RecordBatchDecoder::decode_all(&mut batches)?;
        let records = sets.into_iter().flat_map(|set| set.records);
        Ok(records.filter(|record| record.offset >= offset && !record.control).collect())
    }

    async fn call<Q: Request>(&mut self, version: i16, request: &Q) -> Result<Q::Response> {
        let response = tokio::time::timeout(CALL_MAX, self.connection.call(version, request)).await;
        Ok(response.context("the request timed out")??)
    }
}

/// Drops the partial batch that a broker may return at the end of a fetch.
fn whole_batches(records: Bytes) -> Bytes {
    let mut whole = 0;
    while let Some(mut length) = records.get(whole + 8..whole + OVERHEAD_BYTES) {
        let end = whole + OVERHEAD_BYTES + length.get_u32() as usize;
        if end > records.len() {
            break;
        }
        whole = end;
    }
    records.slice(..whole)
}
