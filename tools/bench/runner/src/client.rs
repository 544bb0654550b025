//! A small Kafka client for the benchmarks. It manages topics and quotas, reads log end offsets and writes and
//! fetches single batches.

mod fetch;
mod transactions;

use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, BrokerId, CreateTopicsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest, ListOffsetsRequest, MetadataRequest, ProduceRequest, TopicName,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use test_client::BlockingConnection;
use test_client::batch::{self, BatchIdentity, Record};

pub const PRODUCE_VERSION: i16 = 7;
const METADATA_VERSION: i16 = 4;
const LIST_OFFSETS_VERSION: i16 = 2;
const CREATE_TOPICS_VERSION: i16 = 4;
const ALTER_CONFIGS_VERSION: i16 = 0;
const ALTER_QUOTAS_VERSION: i16 = 0;
const DELETE_TOPICS_VERSION: i16 = 1;

const CLIENT_ID: &str = "lockstep-bench";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
pub const BROKER_TIMEOUT_MS: i32 = 20_000;
/// The time limit for a deleted topic's name to become free, which usually takes only a moment.
const RECREATE_TIMEOUT: Duration = Duration::from_secs(10);
const RECREATE_INTERVAL: Duration = Duration::from_millis(100);

const TOPIC_RESOURCE: i8 = 2;
const DELETE_OPERATION: i8 = 1;
const LATEST: i64 = -1;
const UNKNOWN_TOPIC: i16 = 3;
const TOPIC_ALREADY_EXISTS: i16 = 36;

/// A connection to the broker that leads every partition.
pub struct Client(BlockingConnection);

impl Client {
    pub fn open(address: &str) -> Result<Client> {
        let address: SocketAddr =
            address.parse().with_context(|| format!("{address:?} is not an address"))?;
        let connection = BlockingConnection::connect(address, CLIENT_ID, REQUEST_TIMEOUT);
        Ok(Client(connection.with_context(|| format!("connect to {address}"))?))
    }

    pub fn create_topic(&mut self, topic: &str, partitions: i32) -> Result<()> {
        self.create_topic_with(topic, partitions, &[])
    }

    pub fn create_topic_with(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let creatable = CreatableTopic::default()
            .with_name(TopicName(text(topic)))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.collect());
        self.create(topic, creatable)
    }

    /// Creates a topic on the first brokers. Broker 1 leads all of its partitions.
    pub fn create_topic_on(&mut self, topic: &str, partitions: i32, brokers: u16) -> Result<()> {
        let assignment = |index| {
            let ids = (1..=brokers.into()).map(BrokerId).collect();
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(ids)
        };
        let creatable = CreatableTopic::default()
            .with_name(TopicName(text(topic)))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments((0..partitions).map(assignment).collect());
        self.create(topic, creatable)
    }

    fn create(&mut self, topic: &str, creatable: CreatableTopic) -> Result<()> {
        let request =
            CreateTopicsRequest::default().with_topics(vec![creatable]).with_timeout_ms(BROKER_TIMEOUT_MS);
        let deadline = Instant::now() + RECREATE_TIMEOUT;
        loop {
            let response = self
                .0
                .call(CREATE_TOPICS_VERSION, &request)
                .with_context(|| format!("create topic {topic}"))?;
            let result = response.topics.into_iter().next().context("the CreateTopics response is empty")?;
            match result.error_code {
                0 => return Ok(()),
                TOPIC_ALREADY_EXISTS if Instant::now() < deadline => std::thread::sleep(RECREATE_INTERVAL),
                code => {
                    bail!("create topic {topic}: error {code}: {}", result.error_message.unwrap_or_default())
                }
            }
        }
    }

    /// Restores the default of a topic config.
    pub fn reset_config(&mut self, topic: &str, key: &str) -> Result<()> {
        let config = AlterableConfig::default().with_name(text(key)).with_config_operation(DELETE_OPERATION);
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(topic))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        for result in self.0.call(ALTER_CONFIGS_VERSION, &request).context("alter a topic config")?.responses
        {
            ensure!(result.error_code == 0, "reset {key} of {topic}: error {}", result.error_code);
        }
        Ok(())
    }

    /// Sets a quota `key`, such as `producer_byte_rate`. The `kind` of its owner is `client-id` or `user`.
    pub fn set_quota(&mut self, (kind, name): (&str, &str), key: &str, bytes_per_second: u64) -> Result<()> {
        let entity = EntityData::default().with_entity_type(text(kind)).with_entity_name(Some(text(name)));
        let change = OpData::default().with_key(text(key)).with_value(bytes_per_second as f64);
        let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change]);
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let response = self.0.call(ALTER_QUOTAS_VERSION, &request).context("alter a client quota")?;
        let result = response.entries.first().context("the AlterClientQuotas response is empty")?;
        ensure!(result.error_code == 0, "set {key} of {name}: error {}", result.error_code);
        Ok(())
    }

    /// Deletes topics, and ignores those that do not exist.
    pub fn delete_topics(&mut self, topics: &[String]) -> Result<()> {
        let names = topics.iter().map(|topic| TopicName(text(topic)));
        let request = DeleteTopicsRequest::default()
            .with_topic_names(names.collect())
            .with_timeout_ms(BROKER_TIMEOUT_MS);
        for result in self.0.call(DELETE_TOPICS_VERSION, &request).context("delete topics")?.responses {
            let (topic, code) = (result.name.unwrap_or_default().0, result.error_code);
            ensure!(code == 0 || code == UNKNOWN_TOPIC, "delete topic {topic}: error {code}");
        }
        Ok(())
    }

    pub fn topic_names(&mut self) -> Result<Vec<String>> {
        let request = MetadataRequest::default().with_topics(None);
        let topics = self.0.call(METADATA_VERSION, &request).context("list the topics")?.topics;
        Ok(topics.into_iter().filter_map(|topic| Some(topic.name?.0.to_string())).collect())
    }

    pub fn produce(&mut self, topic: &str, partition: i32, records: &[Record]) -> Result<()> {
        self.produce_to_each(topic, partition..partition + 1, records)
    }

    /// Writes the same batch to each of the partitions, in one request.
    pub fn produce_to_each(
        &mut self,
        topic: &str,
        partitions: impl Iterator<Item = i32>,
        records: &[Record],
    ) -> Result<()> {
        let data =
            PartitionProduceData::default().with_records(Some(batch::write(records, BatchIdentity::NONE)));
        self.send(topic, partitions.map(|index| data.clone().with_index(index)).collect(), None)
    }

    fn send(
        &mut self,
        topic: &str,
        data: Vec<PartitionProduceData>,
        id: Option<TransactionalId>,
    ) -> Result<()> {
        let data = TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(data);
        let request = ProduceRequest::default()
            .with_transactional_id(id)
            .with_acks(-1)
            .with_timeout_ms(BROKER_TIMEOUT_MS)
            .with_topic_data(vec![data]);
        let response = self.0.call(PRODUCE_VERSION, &request).with_context(|| format!("write to {topic}"))?;
        for result in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            ensure!(result.error_code == 0, "write to {topic}: error {}", result.error_code);
        }
        Ok(())
    }

    /// Returns the sum of all log end offsets. A partition that does not exist yet counts as 0.
    pub fn end_offset_sum(&mut self, topic: &str, partitions: i32) -> Result<i64> {
        Ok(self.end_offsets(topic, partitions)?.iter().sum())
    }

    pub fn lowest_end_offset(&mut self, topic: &str, partitions: i32) -> Result<i64> {
        let ends = self.end_offsets(topic, partitions)?;
        ensure!(ends.len() == partitions as usize, "a partition of {topic} has no leader");
        Ok(ends.into_iter().min().unwrap_or(0))
    }

    /// Waits until every partition of a new topic has a leader.
    pub fn await_leaders(&mut self, topic: &str, partitions: i32) -> Result<()> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while self.end_offsets(topic, partitions)?.len() < partitions as usize {
            ensure!(
                Instant::now() < deadline,
                "a partition of {topic} has no leader after {REQUEST_TIMEOUT:?}"
            );
            std::thread::sleep(RECREATE_INTERVAL);
        }
        Ok(())
    }

    fn end_offsets(&mut self, topic: &str, partitions: i32) -> Result<Vec<i64>> {
        let latest =
            |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST);
        let listed = ListOffsetsTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions((0..partitions).map(latest).collect());
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![listed]);
        let response = self
            .0
            .call(LIST_OFFSETS_VERSION, &request)
            .with_context(|| format!("list the offsets of {topic}"))?;
        let ends = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(ends.filter(|end| end.error_code == 0).map(|end| end.offset).collect())
    }
}

/// Returns a record of the current time whose value has this many zeros.
pub fn zeroed_record(bytes: usize) -> Result<Record> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    Ok(Record::new(now_ms, vec![0; bytes]))
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
