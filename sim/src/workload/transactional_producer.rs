//! Transactional producers that write to partitions of several topics. Some transactions have one record or
//! none. Most commit, some abort and are written again, and some stay open for a long time or are abandoned.
//! After abandoning one, the producer restarts with the same or a new transactional id.
//!
//! Like Kafka's clients, they retry with the same sequence numbers until they know the outcome, and
//! reinitialize if they cannot. The oracle records only confirmed outcomes, so a transaction whose end was
//! not confirmed is unknown.

mod processing;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProducerId,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use test_client::batch::{self, BatchIdentity, Record};

use crate::env::clusters::{Side, topic_name};
use crate::env::rng::SeededRng;
use crate::model::source_history::TopicPartition;
use crate::model::source_topic::SourceTopic;
use crate::workload::kafka_client::KafkaConnection;
use crate::workload::producer::{self, AppendPosition, HOST, Producer, Producers, RETRY_DELAY_MS, TRIES_MAX};
use crate::workload::transaction_plan::TransactionalProducerPlan;

/// The percentage of transactions that are abandoned, and the percentage that are abandoned or aborted.
const CRASH_PERCENT: u64 = 4;
const NOT_COMMITTED_PERCENT: u64 = 14;
const LONG_PERCENT: u64 = 8;
const ONE_RECORD_PERCENT: u64 = 30;
const EMPTY_PERCENT: u64 = 4;
/// The percentage of aborted transactions that are written again.
const REWRITE_PERCENT: u64 = 60;
const SAME_ID_PERCENT: u64 = 50;

const PARTITIONS_MAX: u64 = 4;
const BATCHES_MAX: u64 = 6;
const LONG_MS: RangeInclusive<u64> = 500..=12_000;
const DOWN_MS: RangeInclusive<u64> = 1..=4_000;

const TRANSACTION: i8 = 1;
const NOT_COORDINATOR: i16 = 16;
/// Out of order, invalid epoch, invalid transaction state, invalid producer id mapping, unknown producer id, producer
/// fenced, transaction abortable: to ask again would change nothing.
const FATAL_CODES: [i16; 7] = [45, 47, 48, 49, 59, 90, 120];

/// Returns true if the producer must reinitialize after this error.
pub fn is_fatal(code: i16) -> bool {
    FATAL_CODES.contains(&code)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionEnd {
    Commits,
    Aborts,
    /// The producer leaves the transaction open.
    Crashes,
}

pub struct TransactionalProducer {
    plan: TransactionalProducerPlan,
    shared: Producers,
    rng: SeededRng,
    until: Duration,
    number: u64,
    /// The number of restarts with a new transactional id.
    incarnation: u64,
    coordinator: Option<KafkaConnection>,
    /// Producer id and epoch.
    identity: Option<(i64, i16)>,
    /// One producer for each partition discovered so far.
    partition_producers: BTreeMap<TopicPartition, Producer>,
    /// The aborted records that will be written again.
    to_rewrite: Vec<(TopicPartition, Vec<Record>)>,
}

impl TransactionalProducer {
    pub fn new(all: &Producers, number: u64, plan: &TransactionalProducerPlan) -> Self {
        // The producer stops as soon as any of its topics must be quiet.
        let quiet_from = plan.topics.iter().filter_map(|topic| all.options.stops.quiet_from.get(topic)).min();
        Self {
            plan: plan.clone(),
            shared: all.clone(),
            rng: SeededRng::new(all.options.seed, &format!("transactional producer {number}")),
            until: quiet_from.copied().unwrap_or(all.options.busy),
            number,
            incarnation: 0,
            coordinator: None,
            identity: None,
            partition_producers: BTreeMap::new(),
            to_rewrite: Vec::new(),
        }
    }

    /// Runs transactions until the producer's time is up. The transaction in progress is then completed.
    pub async fn run(mut self) {
        while self.shared.time.elapsed() < self.until {
            let twice_ms = u64::try_from(self.plan.pause.as_millis() * 2).unwrap_or(u64::MAX);
            tokio::time::sleep(Duration::from_millis(self.rng.between(0..=twice_ms))).await;
            self.discover_partitions().await;
            if self.identity.is_none() && !self.init_producer_id().await {
                continue;
            }
            self.transaction().await;
        }
    }

    /// Writes the caller's records in one transaction. Returns true if the coordinator confirms the commit.
    pub async fn write(&mut self, topic: &SourceTopic, partition: i32, records: Vec<Record>) -> bool {
        let key = (topic.name.clone(), partition);
        self.partition_producers.entry(key.clone()).or_insert_with(|| self.shared.producer(topic, partition));
        self.reset_sequences();
        let is_committed = (self.identity.is_some() || self.init_producer_id().await)
            && self.add_partitions(&[key.clone()].into()).await
            && self.send(&[(key, records)]).await.is_some()
            && self.end(true).await;
        if !is_committed {
            self.identity = None;
        }
        is_committed
    }

    pub fn id(&self) -> String {
        format!("tx-{}-{}", self.number, self.incarnation)
    }

    fn transactional_id(&self) -> TransactionalId {
        TransactionalId(StrBytes::from_string(self.id()))
    }

    async fn discover_partitions(&mut self) {
        for name in self.plan.topics.clone() {
            let Some(topic) = self.shared.options.topics.iter().find(|topic| topic.name == name) else {
                continue;
            };
            for partition in 0..producer::partitions_of(&name).await.unwrap_or_default() {
                let key = (name.clone(), partition);
                if self.partition_producers.contains_key(&key) {
                    continue;
                }
                let mut line = self.shared.producer(topic, partition);
                let purpose = format!("transactional producer {} of {name} {partition}", self.number);
                line.rng = SeededRng::new(self.shared.options.seed, &purpose);
                // A separate counter range keeps these records distinct from those of other producers.
                line.written = (1 + self.number) << 40;
                self.partition_producers.insert(key, line);
            }
        }
        self.reset_sequences();
    }

    /// Restarts the sequence numbers if the producer id or epoch has changed.
    fn reset_sequences(&mut self) {
        let Some((producer_id, producer_epoch)) = self.identity else { return };
        let id = self.id();
        for line in self.partition_producers.values_mut() {
            let BatchIdentity { producer_id: known, producer_epoch: at, .. } = line.identity;
            if (known, at) != (producer_id, producer_epoch) {
                line.identity = BatchIdentity { producer_id, producer_epoch, base_sequence: 0 };
                line.transactional_id = Some(id.clone());
            }
        }
    }

    async fn transaction(&mut self) {
        let parts = self.random_batches();
        if parts.is_empty() {
            return;
        }
        let end = match self.rng.between(0..=99) {
            0..CRASH_PERCENT => TransactionEnd::Crashes,
            CRASH_PERCENT..NOT_COMMITTED_PERCENT => TransactionEnd::Aborts,
            _ => TransactionEnd::Commits,
        };
        let keys: BTreeSet<TopicPartition> = parts.iter().map(|(key, _)| key.clone()).collect();
        let sent = match self.add_partitions(&keys).await {
            true => self.send(&parts).await,
            false => None,
        };
        let Some(sent) = sent else {
            // Like a real client that cannot continue, the producer asks the coordinator to abort.
            let confirmed = self.end(false).await;
            tracing::trace!(mark = "transaction-ends", confirmed);
            tracing::info!(
                "transaction of {}: aborts after a failed request ({})",
                self.id(),
                outcome_label(confirmed)
            );
            self.identity = None;
            return;
        };
        if self.rng.percent(LONG_PERCENT) {
            let long = Duration::from_millis(self.rng.between(LONG_MS));
            tracing::trace!(mark = "transaction-stays-open");
            tracing::info!("transaction of {}: stays open for {long:?}", self.id());
            tokio::time::sleep(long).await;
        }
        if end == TransactionEnd::Crashes {
            return self.crash().await;
        }
        let commits = end == TransactionEnd::Commits;
        let confirmed = self.end(commits).await;
        let what = if commits { "commit" } else { "abort" };
        tracing::trace!(mark = "transaction-ends", commits, confirmed);
        tracing::info!("transaction of {}: {what} of {keys:?} ({})", self.id(), outcome_label(confirmed));
        if !confirmed {
            self.identity = None;
            return;
        }
        for (key, place, batch) in &sent {
            if let Some(line) = self.partition_producers.get(key) {
                line.record_in_oracle(*place, batch, commits);
            }
        }
        if !commits && self.rng.percent(REWRITE_PERCENT) {
            self.to_rewrite = parts;
        }
    }

    /// Returns the batches of the next transaction in order.
    fn random_batches(&mut self) -> Vec<(TopicPartition, Vec<Record>)> {
        if !self.to_rewrite.is_empty() {
            return std::mem::take(&mut self.to_rewrite);
        }
        let keys: Vec<TopicPartition> = self.partition_producers.keys().cloned().collect();
        if keys.is_empty() {
            return Vec::new();
        }
        let among: Vec<TopicPartition> =
            (0..self.rng.between(1..=PARTITIONS_MAX)).map(|_| self.rng.pick(&keys).clone()).collect();
        if self.rng.percent(EMPTY_PERCENT) {
            return among.into_iter().map(|key| (key, Vec::new())).collect();
        }
        let is_one = self.rng.percent(ONE_RECORD_PERCENT);
        let batches = if is_one { 1 } else { self.rng.between(1..=BATCHES_MAX) };
        let mut parts = Vec::new();
        for _ in 0..batches {
            let key = self.rng.pick(&among).clone();
            let mut records =
                self.partition_producers.get_mut(&key).map(Producer::records).unwrap_or_default();
            records.truncate(if is_one { 1 } else { usize::MAX });
            parts.push((key, records));
        }
        parts
    }

    /// Sends the batches one after another, and returns their positions.
    async fn send(
        &mut self,
        parts: &[(TopicPartition, Vec<Record>)],
    ) -> Option<Vec<(TopicPartition, AppendPosition, Bytes)>> {
        let mut sent = Vec::new();
        for (key, records) in parts.iter().filter(|(_, records)| !records.is_empty()) {
            let line = self.partition_producers.get_mut(key)?;
            let batch = batch::write_with(batch::TRANSACTIONAL, records, line.identity);
            let place = line.send_batch(&batch, records.len()).await?;
            sent.push((key.clone(), place, batch));
        }
        Some(sent)
    }

    /// Simulates a crash. The transaction stays open until the producer returns or the coordinator times it out.
    async fn crash(&mut self) {
        let comes_back = self.rng.percent(SAME_ID_PERCENT);
        tracing::trace!(mark = "transaction-abandoned");
        tracing::info!("transaction of {}: is left open", self.id());
        (self.identity, self.coordinator) = (None, None);
        self.incarnation += u64::from(!comes_back);
        let away = self.rng.between(DOWN_MS);
        tokio::time::sleep(Duration::from_millis(away)).await;
    }

    /// Requests a producer id and a new epoch, which aborts any open transaction of this transactional id.
    async fn init_producer_id(&mut self) -> bool {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.transactional_id()))
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1)
            .with_transaction_timeout_ms(self.plan.timeout_ms);
        for _ in 0..TRIES_MAX {
            if let Some(mut connection) = self.coordinator().await
                && let Ok(response) = connection.call(4, &request).await
            {
                if response.error_code == 0 {
                    self.identity = Some((response.producer_id.0, response.producer_epoch));
                    self.coordinator = Some(connection);
                    self.reset_sequences();
                    return true;
                }
                self.keep_coordinator(connection, response.error_code);
            }
            self.back_off().await;
        }
        false
    }

    async fn add_partitions(&mut self, keys: &BTreeSet<TopicPartition>) -> bool {
        let Some((producer_id, epoch)) = self.identity else { return false };
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in keys {
            topics.entry(topic).or_default().push(*partition);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| {
            AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id())
            .with_v3_and_below_producer_id(ProducerId(producer_id))
            .with_v3_and_below_producer_epoch(epoch)
            .with_v3_and_below_topics(topics.collect());
        for _ in 0..TRIES_MAX {
            if let Some(mut connection) = self.coordinator().await
                && let Ok(response) = connection.call(3, &request).await
            {
                let rows = response.results_by_topic_v3_and_below.iter();
                let mut rows = rows.flat_map(|topic| &topic.results_by_partition);
                let wrong = rows.find(|row| row.partition_error_code != 0);
                let code = wrong.map_or(0, |row| row.partition_error_code);
                self.keep_coordinator(connection, code);
                if code == 0 || is_fatal(code) {
                    return code == 0;
                }
            }
            self.back_off().await;
        }
        false
    }

    /// Ends the transaction, and returns true if the coordinator confirms it. A transaction without partitions cannot
    /// be ended.
    pub async fn end(&mut self, commits: bool) -> bool {
        let Some((producer_id, epoch)) = self.identity else { return false };
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(epoch)
            .with_committed(commits);
        for _ in 0..TRIES_MAX {
            if let Some(mut connection) = self.coordinator().await
                && let Ok(response) = connection.call(3, &request).await
            {
                self.keep_coordinator(connection, response.error_code);
                if response.error_code == 0 || is_fatal(response.error_code) {
                    return response.error_code == 0;
                }
            }
            self.back_off().await;
        }
        false
    }

    async fn coordinator(&mut self) -> Option<KafkaConnection> {
        if let Some(connection) = self.coordinator.take() {
            return Some(connection);
        }
        let key = StrBytes::from_string(self.id());
        let request = FindCoordinatorRequest::default().with_key(key).with_key_type(TRANSACTION);
        let ask = |mut wire: KafkaConnection| async move { wire.call(2, &request.clone()).await.ok() };
        let found = producer::any_broker(Side::Source, ask).await.filter(|found| found.error_code == 0)?;
        KafkaConnection::connect(found.host.as_str(), HOST).await.ok()
    }

    fn keep_coordinator(&mut self, connection: KafkaConnection, code: i16) {
        self.coordinator = (code != NOT_COORDINATOR).then_some(connection);
    }

    async fn back_off(&mut self) {
        let pause = Duration::from_millis(self.rng.between(RETRY_DELAY_MS));
        tokio::time::sleep(pause).await;
    }
}

fn outcome_label(confirmed: bool) -> &'static str {
    if confirmed { "confirmed" } else { "unknown" }
}
