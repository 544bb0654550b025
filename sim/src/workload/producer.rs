//! The producers of the source topics. They share one host, with one task and connection per partition and,
//! for idempotent topics, one producer id each. Like Kafka's producers they retry until they know the
//! outcome, so a non-idempotent producer can write duplicates to the source. Transactional producers run
//! beside them or replace them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, MetadataRequest, ProduceRequest, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use test_client::batch::{self, BatchIdentity, Record};

use crate::env::clusters::{Side, topic_name};
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::model::batches::StoredBatch;
use crate::model::oracle::Oracle;
use crate::model::source_history::TopicPartition;
use crate::model::source_topic::{CompactionPlan, RecordAge, SourceTopic};
use crate::model::stopped_topics::StoppedTopics;
use crate::workload::kafka_client::KafkaConnection;
use crate::workload::options::WorkloadOptions;
use crate::workload::promoted_clients;
use crate::workload::transactional_producer::{self, TransactionalProducer};

pub const HOST: &str = "producer";

const HOUR_MS: u64 = 3_600_000;
/// The age of old records, from beyond the brokers' producer state expiry up to a month.
const OLD_HOURS: std::ops::RangeInclusive<u64> = 25..=720;
const RECORDS_MAX: u64 = 30;
/// The percentage of tombstones in a compacted topic.
const TOMBSTONES_PERCENT: u64 = 15;
const BURST_MAX: u64 = 8;
/// The delay between two attempts to send a batch.
pub const RETRY_DELAY_MS: std::ops::RangeInclusive<u64> = 50..=800;
/// The number of attempts after which a batch is abandoned with an unknown outcome.
pub const TRIES_MAX: u32 = 12;
/// The interval of checks for added partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(1);
/// How long a broker may wait for its followers.
const PRODUCE_TIMEOUT_MS: i32 = 3_000;

const OUT_OF_ORDER: i16 = 45;
const DUPLICATE: i16 = 46;
const INVALID_EPOCH: i16 = 47;
const UNKNOWN_PRODUCER: i16 = 59;

#[derive(Clone)]
pub struct Producers {
    pub options: Arc<WorkloadOptions>,
    pub time: SimTime,
    pub oracle: Oracle,
    pub stopped: StoppedTopics,
}

/// The offset and time at which a broker appended a batch.
#[derive(Clone, Copy, Debug)]
pub struct AppendPosition {
    pub base_offset: i64,
    /// The append time in Unix milliseconds, which is the records' timestamp under `LogAppendTime`.
    pub time_ms: i64,
}

/// The producer of one partition.
pub struct Producer {
    pub side: Side,
    pub topic: SourceTopic,
    partition: i32,
    pub rng: SeededRng,
    pub time: SimTime,
    pub oracle: Oracle,
    until: Duration,
    connection: Option<KafkaConnection>,
    pub identity: BatchIdentity,
    /// The id that a transactional producer sends with each batch.
    pub transactional_id: Option<String>,
    /// A counter of the generated records, whether acknowledged or not.
    pub written: u64,
    /// At least one batch was acknowledged.
    has_written: bool,
}

impl Producers {
    /// Runs the producers' host. Source producers write during the busy period.
    pub async fn run(self) -> turmoil::Result {
        for (number, of) in (1..).zip(&self.options.transactions.producers) {
            tokio::task::spawn_local(TransactionalProducer::new(&self, number, of).run());
        }
        let mut known: BTreeSet<TopicPartition> = BTreeSet::new();
        while self.time.elapsed() < self.options.busy {
            let transactions = &self.options.transactions;
            for topic in
                self.options.topics.iter().filter(|topic| !transactions.is_only_transactional(&topic.name))
            {
                for partition in 0..partitions_of(&topic.name).await.unwrap_or_default() {
                    if known.insert((topic.name.clone(), partition)) {
                        let (producer, time) = (self.producer(topic, partition), self.time.clone());
                        let (name, on_done) = (topic.name.clone(), self.options.on_producer_done.clone());
                        tokio::task::spawn_local(async move {
                            producer.run().await;
                            on_done(&name, time.elapsed());
                        });
                    }
                }
            }
            promoted_clients::spawn_for_stopped_topics(&self);
            tokio::time::sleep(METADATA_INTERVAL).await;
        }
        if !self.options.stops.has_clients {
            return std::future::pending().await;
        }
        loop {
            promoted_clients::spawn_for_stopped_topics(&self);
            tokio::time::sleep(METADATA_INTERVAL).await;
        }
    }

    pub fn producer(&self, topic: &SourceTopic, partition: i32) -> Producer {
        let purpose = format!("producer of {} {partition}", topic.name);
        let quiet_from = self.options.stops.quiet_from.get(&topic.name).copied();
        Producer {
            side: Side::Source,
            topic: topic.clone(),
            partition,
            rng: SeededRng::new(self.options.seed, &purpose),
            time: self.time.clone(),
            oracle: self.oracle.clone(),
            until: quiet_from.unwrap_or(self.options.busy),
            connection: None,
            identity: BatchIdentity::NONE,
            transactional_id: None,
            written: 0,
            has_written: false,
        }
    }
}

impl Producer {
    pub fn key(&self) -> TopicPartition {
        (self.topic.name.clone(), self.partition)
    }

    pub fn acknowledge(&self, position: AppendPosition, batch: &Bytes) {
        self.record_in_oracle(position, batch, true);
    }

    /// Records the batch's position in the oracle, as committed or aborted.
    pub fn record_in_oracle(
        &self,
        AppendPosition { base_offset, time_ms }: AppendPosition,
        batch: &Bytes,
        is_committed: bool,
    ) {
        let stored = StoredBatch::read(batch).map(|(stored, _)| match self.topic.has_append_time {
            true => stored.appended_at(time_ms),
            false => stored,
        });
        let records = stored.and_then(|stored| stored.records()).unwrap_or_default();
        match is_committed {
            true => self.oracle.record_acknowledged(&self.key(), base_offset, &records),
            false => self.oracle.record_aborted(&self.key(), base_offset, &records),
        }
    }

    pub fn records(&mut self) -> Vec<Record> {
        let old = match self.topic.age {
            RecordAge::Fresh => false,
            RecordAge::Old => true,
            RecordAge::Mixed => self.rng.percent(50),
            RecordAge::FreshUntil(until) => self.time.elapsed() >= until,
        };
        let age_ms = if old { self.rng.between(OLD_HOURS) * HOUR_MS } else { 0 };
        let now_ms = self.time.wall_ms() - age_ms as i64;
        (0..self.rng.between(1..=RECORDS_MAX)).map(|_| self.record(now_ms)).collect()
    }

    fn record(&mut self, now_ms: i64) -> Record {
        self.written += 1;
        let rng = &mut self.rng;
        let mut value = format!("{} {} {} ", self.topic.name, self.partition, self.written).into_bytes();
        value.resize(value.len() + rng.between(0..=self.topic.value_bytes_max) as usize, b'.');
        let is_tombstone = self.topic.compacted.is_some() && rng.percent(TOMBSTONES_PERCENT);
        let header = |number| (format!("header-{number}"), vec![number as u8; number as usize]);
        Record {
            timestamp_ms: now_ms + rng.between(0..=20) as i64 - 10,
            key: match self.topic.compacted {
                Some(CompactionPlan { keys, .. }) => Some(rng.between(1..=keys).to_be_bytes().to_vec()),
                None => rng.percent(70).then(|| self.written.to_be_bytes().to_vec()),
            },
            value: (!is_tombstone).then_some(value),
            headers: (0..rng.between(0..=3)).map(header).collect(),
        }
    }

    async fn run(mut self) {
        while self.time.elapsed() < self.until {
            let twice_ms = u64::try_from(self.topic.pause.as_millis() * 2).unwrap_or(u64::MAX);
            tokio::time::sleep(Duration::from_millis(self.rng.between(0..=twice_ms))).await;
            for _ in 0..self.rng.between(1..=BURST_MAX) {
                let records = self.records();
                self.send(&records).await;
            }
        }
    }

    /// Sends the records until they are acknowledged. Returns false if they are rejected or abandoned.
    pub async fn send(&mut self, records: &[Record]) -> bool {
        if self.topic.is_idempotent && self.identity == BatchIdentity::NONE {
            let Some(identity) = self.init_producer_id().await else { return false };
            self.identity = identity;
        }
        let batch = batch::write(records, self.identity);
        for _ in 0..TRIES_MAX {
            match self.try_once(&batch).await {
                Some((0, position)) => {
                    if !std::mem::replace(&mut self.has_written, true) {
                        let kind = if self.topic.is_idempotent { "an idempotent" } else { "a plain" };
                        let what = match self.side {
                            Side::Source => "producer of",
                            Side::Destination => "client of the stopped mirror",
                        };
                        tracing::trace!(mark = "client-writes", side = ?self.side, is_idempotent = self.topic.is_idempotent);
                        tracing::info!("{kind} {what} {}[{}] has written", self.topic.name, self.partition);
                    }
                    self.acknowledge(position, &batch);
                    self.identity.base_sequence += records.len() as i32;
                    return true;
                }
                Some((OUT_OF_ORDER | DUPLICATE | INVALID_EPOCH | UNKNOWN_PRODUCER, _)) => break,
                Some(_) | None => self.connection = None,
            }
            let pause = Duration::from_millis(self.rng.between(RETRY_DELAY_MS));
            tokio::time::sleep(pause).await;
        }
        // After it gives up a batch, an idempotent producer requests a new producer id. A plain one just continues.
        self.identity = BatchIdentity::NONE;
        false
    }

    /// Sends a batch that the caller has encoded, and returns its position. Returns `None` if the batch was rejected or
    /// its outcome is unknown.
    pub async fn send_batch(&mut self, batch: &Bytes, records: usize) -> Option<AppendPosition> {
        for _ in 0..TRIES_MAX {
            match self.try_once(batch).await {
                Some((0, position)) => {
                    self.identity.base_sequence += records as i32;
                    return Some(position);
                }
                Some((code, _)) if transactional_producer::is_fatal(code) => return None,
                Some(_) | None => self.connection = None,
            }
            let pause = Duration::from_millis(self.rng.between(RETRY_DELAY_MS));
            tokio::time::sleep(pause).await;
        }
        None
    }

    /// Sends the batch once, and returns the error code and position from the response.
    async fn try_once(&mut self, batch: &Bytes) -> Option<(i16, AppendPosition)> {
        let mut connection = match self.connection.take() {
            Some(wire) => wire,
            None => self.leader().await?,
        };
        let data =
            PartitionProduceData::default().with_index(self.partition).with_records(Some(batch.clone()));
        let topic = TopicProduceData::default()
            .with_name(topic_name(&self.topic.name))
            .with_partition_data(vec![data]);
        let id = self.transactional_id.as_ref();
        let request = ProduceRequest::default()
            .with_transactional_id(id.map(|id| TransactionalId(StrBytes::from_string(id.clone()))))
            .with_acks(-1)
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let response = connection.call(9, &request).await.ok()?;
        self.connection = Some(connection);
        let row = response.responses.first()?.partition_responses.first()?;
        Some((
            row.error_code,
            AppendPosition { base_offset: row.base_offset, time_ms: row.log_append_time_ms },
        ))
    }

    /// A connection to the partition's leader.
    async fn leader(&mut self) -> Option<KafkaConnection> {
        let request = metadata_of(&self.topic.name);
        let response =
            any_broker(
                self.side,
                |mut connection| async move { connection.call(9, &request.clone()).await.ok() },
            );
        let answer = response.await?;
        let topic = answer.topics.first()?;
        let found = topic.partitions.iter().find(|found| found.partition_index == self.partition)?;
        let position = usize::try_from(found.leader_id.0 - 1).ok()?;
        KafkaConnection::connect(self.side.spec().hosts.get(position)?, HOST).await.ok()
    }

    async fn init_producer_id(&mut self) -> Option<BatchIdentity> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1)
            .with_transaction_timeout_ms(60_000);
        let response =
            any_broker(
                self.side,
                |mut connection| async move { connection.call(4, &request.clone()).await.ok() },
            );
        let answer = response.await?;
        let identity = BatchIdentity {
            producer_id: answer.producer_id.0,
            producer_epoch: answer.producer_epoch,
            base_sequence: 0,
        };
        (answer.error_code == 0).then_some(identity)
    }
}

fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false)
}

pub async fn partitions_of(topic: &str) -> Option<i32> {
    let request = metadata_of(topic);
    let response =
        any_broker(
            Side::Source,
            |mut connection| async move { connection.call(9, &request.clone()).await.ok() },
        );
    let answer = response.await?;
    i32::try_from(answer.topics.first()?.partitions.len()).ok()
}

/// Asks one broker after the other until one answers.
pub async fn any_broker<T, F: Future<Output = Option<T>>>(
    side: Side,
    ask: impl FnOnce(KafkaConnection) -> F + Clone,
) -> Option<T> {
    for host in side.spec().hosts {
        let Ok(connection) = KafkaConnection::connect(host, HOST).await else { continue };
        if let Some(response) = (ask.clone())(connection).await {
            return Some(response);
        }
    }
    None
}
