//! The producers of the source's topics, on one host: one task a partition, each with a connection and,
//! where its topic says so, a producer id of its own. They try again until they know, as Kafka's do: a
//! plain one may so write twice, and then the source has it twice. Beside them, or in their place, those that
//! write in transactions ([`transactional`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, MetadataRequest, ProduceRequest, TransactionalId};
use kafka_protocol::protocol::StrBytes;

use crate::batches::{self, Identity, Record, Stored};
use crate::chance::Chance;
use crate::clients;
use crate::clusters::Side;
use crate::history::Key;
use crate::options::{Age, Compacted, Options, SourceTopic};
use crate::oracle::Oracle;
use crate::stops::Stopped;
use crate::time::Time;
use crate::transactional::{self, Writer};
use crate::wire::{Wire, topic_name};

pub const HOST: &str = "producer";

const HOUR_MS: u64 = 3_600_000;
/// Older than brokers remember a producer, and up to a month.
const OLD_HOURS: std::ops::RangeInclusive<u64> = 25..=720;
const RECORDS_MAX: u64 = 30;
/// Of a topic that is compacted.
const TOMBSTONES_PERCENT: u64 = 15;
const BURST_MAX: u64 = 8;
/// Between two tries of a batch.
pub const AGAIN_MS: std::ops::RangeInclusive<u64> = 50..=800;
/// Then a batch is given up, and whether it was appended stays unknown.
pub const TRIES_MAX: u32 = 12;
/// How often partitions that were added are looked for.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a broker may wait for its followers.
const PRODUCE_TIMEOUT_MS: i32 = 3_000;

const OUT_OF_ORDER: i16 = 45;
const DUPLICATE: i16 = 46;
const INVALID_EPOCH: i16 = 47;
const UNKNOWN_PRODUCER: i16 = 59;

#[derive(Clone)]
pub struct Producers {
    pub options: Arc<Options>,
    pub time: Time,
    pub oracle: Oracle,
    pub stopped: Stopped,
}

/// Where a broker has put a batch.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub base_offset: i64,
    /// Of its append, ms since 1970: what its records have where their topic says so.
    pub time_ms: i64,
}

/// The producer of one partition.
pub struct Producer {
    pub side: Side,
    pub topic: SourceTopic,
    partition: i32,
    pub chance: Chance,
    pub time: Time,
    pub oracle: Oracle,
    until: Duration,
    wire: Option<Wire>,
    pub identity: Identity,
    /// Who writes in transactions says so with each batch.
    pub transactional_id: Option<String>,
    /// Records, acknowledged or not.
    pub written: u64,
    /// One batch was acknowledged.
    has_written: bool,
}

impl Producers {
    /// Their host, as long as the busy time lasts.
    pub async fn run(self) -> turmoil::Result {
        for (number, of) in (1..).zip(&self.options.transactions.producers) {
            tokio::task::spawn_local(Writer::new(&self, number, of).work());
        }
        let mut known: BTreeSet<Key> = BTreeSet::new();
        while self.time.elapsed() < self.options.busy {
            let transactions = &self.options.transactions;
            for topic in self.options.topics.iter().filter(|topic| !transactions.are_alone_in(&topic.name)) {
                for partition in 0..partitions_of(&topic.name).await.unwrap_or_default() {
                    if known.insert((topic.name.clone(), partition)) {
                        let (producer, time) = (self.producer(topic, partition), self.time.clone());
                        let trip =
                            self.options.round_trip.clone().filter(|trip| trip.topic.name == topic.name);
                        tokio::task::spawn_local(async move {
                            producer.work().await;
                            trip.iter().for_each(|trip| trip.producer_is_done(time.elapsed()));
                        });
                    }
                }
            }
            clients::come_to_what_has_stopped(&self);
            tokio::time::sleep(LOOK_EVERY).await;
        }
        if !self.options.stops.has_clients {
            return std::future::pending().await;
        }
        loop {
            clients::come_to_what_has_stopped(&self);
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub fn producer(&self, topic: &SourceTopic, partition: i32) -> Producer {
        let purpose = format!("producer of {} {partition}", topic.name);
        let quiet_from = self.options.stops.quiet_from.get(&topic.name).copied();
        Producer {
            side: Side::Source,
            topic: topic.clone(),
            partition,
            chance: Chance::of(self.options.seed, &purpose),
            time: self.time.clone(),
            oracle: self.oracle.clone(),
            until: quiet_from.unwrap_or(self.options.busy),
            wire: None,
            identity: Identity::NONE,
            transactional_id: None,
            written: 0,
            has_written: false,
        }
    }
}

impl Producer {
    pub fn key(&self) -> Key {
        (self.topic.name.clone(), self.partition)
    }

    pub fn acknowledge(&self, place: Place, batch: &Bytes) {
        self.tell(place, batch, true);
    }

    /// That it stands there, and whether anybody is to see it.
    pub fn tell(&self, Place { base_offset, time_ms }: Place, batch: &Bytes, is_committed: bool) {
        let stored = Stored::read(batch).map(|(stored, _)| match self.topic.has_append_time {
            true => stored.appended_at(time_ms),
            false => stored,
        });
        let records = stored.and_then(|stored| stored.records()).unwrap_or_default();
        match is_committed {
            true => self.oracle.acknowledged(&self.key(), base_offset, &records),
            false => self.oracle.aborted(&self.key(), base_offset, &records),
        }
    }

    pub fn records(&mut self) -> Vec<Record> {
        let old = match self.topic.age {
            Age::Fresh => false,
            Age::Old => true,
            Age::Mixed => self.chance.percent(50),
            Age::FreshUntil(until) => self.time.elapsed() >= until,
        };
        let age_ms = if old { self.chance.between(OLD_HOURS) * HOUR_MS } else { 0 };
        let now_ms = self.time.wall_ms() - age_ms as i64;
        (0..self.chance.between(1..=RECORDS_MAX)).map(|_| self.record(now_ms)).collect()
    }

    fn record(&mut self, now_ms: i64) -> Record {
        self.written += 1;
        let chance = &mut self.chance;
        let mut value = format!("{} {} {} ", self.topic.name, self.partition, self.written).into_bytes();
        value.resize(value.len() + chance.between(0..=self.topic.value_bytes_max) as usize, b'.');
        let is_tombstone = self.topic.compacted.is_some() && chance.percent(TOMBSTONES_PERCENT);
        let header = |number| (format!("header-{number}"), vec![number as u8; number as usize]);
        Record {
            timestamp_ms: now_ms + chance.between(0..=20) as i64 - 10,
            key: match self.topic.compacted {
                Some(Compacted { keys, .. }) => Some(chance.between(1..=keys).to_be_bytes().to_vec()),
                None => chance.percent(70).then(|| self.written.to_be_bytes().to_vec()),
            },
            value: (!is_tombstone).then_some(value),
            headers: (0..chance.between(0..=3)).map(header).collect(),
        }
    }

    async fn work(mut self) {
        while self.time.elapsed() < self.until {
            let twice_ms = u64::try_from(self.topic.pause.as_millis() * 2).unwrap_or(u64::MAX);
            tokio::time::sleep(Duration::from_millis(self.chance.between(0..=twice_ms))).await;
            for _ in 0..self.chance.between(1..=BURST_MAX) {
                let records = self.records();
                self.send(&records).await;
            }
        }
    }

    /// Until it is acknowledged; false when it can't be, or is given up.
    pub async fn send(&mut self, records: &[Record]) -> bool {
        if self.topic.is_idempotent && self.identity == Identity::NONE {
            let Some(identity) = self.identify().await else { return false };
            self.identity = identity;
        }
        let batch = batches::write(records, self.identity);
        for _ in 0..TRIES_MAX {
            match self.try_once(&batch).await {
                Some((0, place)) => {
                    if !std::mem::replace(&mut self.has_written, true) {
                        let kind = if self.topic.is_idempotent { "an idempotent" } else { "a plain" };
                        let what = match self.side {
                            Side::Source => "producer of",
                            Side::Destination => "client of what has stopped,",
                        };
                        tracing::info!("{kind} {what} {}[{}] has written", self.topic.name, self.partition);
                    }
                    self.acknowledge(place, &batch);
                    self.identity.base_sequence += records.len() as i32;
                    return true;
                }
                Some((OUT_OF_ORDER | DUPLICATE | INVALID_EPOCH | UNKNOWN_PRODUCER, _)) => break,
                Some(_) | None => self.wire = None,
            }
            let pause = Duration::from_millis(self.chance.between(AGAIN_MS));
            tokio::time::sleep(pause).await;
        }
        // A plain one goes on as if nothing were; an idempotent one begins anew.
        self.identity = Identity::NONE;
        false
    }

    /// A batch that was written elsewhere, as part of a transaction or alone: where it was appended. None when it wasn't, or nobody knows.
    pub async fn send_part(&mut self, batch: &Bytes, records: usize) -> Option<Place> {
        for _ in 0..TRIES_MAX {
            match self.try_once(batch).await {
                Some((0, place)) => {
                    self.identity.base_sequence += records as i32;
                    return Some(place);
                }
                Some((code, _)) if transactional::is_final(code) => return None,
                Some(_) | None => self.wire = None,
            }
            let pause = Duration::from_millis(self.chance.between(AGAIN_MS));
            tokio::time::sleep(pause).await;
        }
        None
    }

    /// With what code it was answered.
    async fn try_once(&mut self, batch: &Bytes) -> Option<(i16, Place)> {
        let mut wire = match self.wire.take() {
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
        let answer = wire.call(9, &request).await.ok()?;
        self.wire = Some(wire);
        let row = answer.responses.first()?.partition_responses.first()?;
        Some((row.error_code, Place { base_offset: row.base_offset, time_ms: row.log_append_time_ms }))
    }

    /// A connection to the partition's leader.
    async fn leader(&mut self) -> Option<Wire> {
        let request = metadata_of(&self.topic.name);
        let answer =
            any_broker(self.side, |mut wire| async move { wire.call(9, &request.clone()).await.ok() });
        let answer = answer.await?;
        let topic = answer.topics.first()?;
        let found = topic.partitions.iter().find(|found| found.partition_index == self.partition)?;
        let place = usize::try_from(found.leader_id.0 - 1).ok()?;
        Wire::connect(self.side.registered().hosts.get(place)?, HOST).await.ok()
    }

    async fn identify(&mut self) -> Option<Identity> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1)
            .with_transaction_timeout_ms(60_000);
        let answer =
            any_broker(self.side, |mut wire| async move { wire.call(4, &request.clone()).await.ok() });
        let answer = answer.await?;
        let identity = Identity {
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
    let answer =
        any_broker(Side::Source, |mut wire| async move { wire.call(9, &request.clone()).await.ok() });
    let answer = answer.await?;
    i32::try_from(answer.topics.first()?.partitions.len()).ok()
}

/// Asks one broker after the other until one answers.
pub async fn any_broker<T, F: Future<Output = Option<T>>>(
    side: Side,
    ask: impl FnOnce(Wire) -> F + Clone,
) -> Option<T> {
    for host in side.registered().hosts {
        let Ok(wire) = Wire::connect(host, HOST).await else { continue };
        if let Some(answer) = (ask.clone())(wire).await {
            return Some(answer);
        }
    }
    None
}
