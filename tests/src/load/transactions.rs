//! Writes transactions through librdkafka: a load of several producers that abort some transactions,
//! transactions that stay open, and runs of consecutive markers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::Producer;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::load::{LoadReport, PROFILES, Profile, Record, Sender, all_acknowledged};
use crate::poll_until;
use crate::verify::wire::{Marker, RawReader};

/// The timeout of one librdkafka call. A broker on two busy cores responds within seconds.
const CALL_LIMIT: Duration = Duration::from_secs(60);
/// The timeout is long, so that the broker does not abort a transaction that a test holds open.
const TRANSACTION_TIMEOUT_MS: &str = "600000";
/// Brokers write the markers shortly after they respond to the commit.
const MARKERS_LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);

const ABORTED_SHARE: f64 = 0.1;
/// The fraction of transactions with one record for each partition. They make a log dense with markers.
const TINY_SHARE: f64 = 0.5;
const RECORDS_MAX: u32 = 40;
/// The fraction of transactions that pause before they end, so that others begin and end meanwhile.
const HELD_SHARE: f64 = 0.3;
const HELD_MS_MAX: u64 = 150;
/// [`write_consecutive_markers`] aborts one in this many transactions.
const ABORTED_EVERY: u32 = 3;

/// One transactional producer.
pub struct TransactionalProducer {
    sender: Sender,
    report: Arc<Mutex<LoadReport>>,
    written: u64,
}

impl TransactionalProducer {
    /// Creates a producer with the transactional id `id`.
    pub fn new(bootstrap: &str, topic: &str, id: &str, profile: Profile) -> Result<TransactionalProducer> {
        let mut config = Profile { idempotent: true, ..profile }.producer_config(bootstrap);
        config.set("transactional.id", id).set("transaction.timeout.ms", TRANSACTION_TIMEOUT_MS);
        let report: Arc<Mutex<LoadReport>> = Arc::default();
        let sender = Sender::from_config(&config, topic, report.clone())?;
        with_retries(|| sender.producer.init_transactions(CALL_LIMIT)).context("become transactional")?;
        Ok(TransactionalProducer { sender, report, written: 0 })
    }

    pub fn begin(&mut self) -> Result<()> {
        self.written = 0;
        self.sender.producer.begin_transaction().context("begin a transaction")
    }

    /// Writes a random record.
    pub fn write(&mut self, partition: i32, rng: &mut StdRng) -> Result<()> {
        self.send(partition, &Record::random(rng, 0))
    }

    pub(crate) fn send(&mut self, partition: i32, record: &Record) -> Result<()> {
        self.written += 1;
        self.sender.send(partition, record)
    }

    /// Writes a record to the first partition of any topic.
    pub fn write_text(&mut self, topic: &str, key: &str, value: &str) -> Result<()> {
        self.written += 1;
        let record = Record { key: Some(key.into()), value: Some(value.into()), ..Record::default() };
        self.sender.send_to(topic, 0, &record)
    }

    /// Adds a group's offset in the topic's first partition to the transaction.
    pub fn send_offset(&self, group: &str, topic: &str, offset: i64) -> Result<()> {
        // Only a consumer can describe a group. It needs no broker for that.
        let consumer: BaseConsumer = ClientConfig::new().set("group.id", group).create()?;
        let group = consumer.group_metadata().context("describe the group")?;
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, 0, Offset::Offset(offset))?;
        with_retries(|| self.sender.producer.send_offsets_to_transaction(&offsets, &group, CALL_LIMIT))
            .context("add an offset to the transaction")
    }

    /// Waits until all that was written is in the log.
    pub fn flush(&self) -> Result<()> {
        self.sender.flush()?;
        all_acknowledged(&self.report).map(drop)
    }

    /// Commits or aborts the transaction and returns its number of records. Aborted records are in the log
    /// too.
    pub fn end(&mut self, outcome: Marker) -> Result<u64> {
        self.flush()?;
        let producer = &self.sender.producer;
        match outcome {
            Marker::Commit => with_retries(|| producer.commit_transaction(CALL_LIMIT)).context("commit")?,
            Marker::Abort => with_retries(|| producer.abort_transaction(CALL_LIMIT)).context("abort")?,
        }
        Ok(self.written)
    }
}

/// Counts of committed and aborted transactions and their records.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionCounts {
    pub committed: u64,
    pub aborted: u64,
    pub committed_records: u64,
    pub aborted_records: u64,
}

impl TransactionCounts {
    pub fn add(&mut self, outcome: Marker, records: u64) {
        let (transactions, of_them) = match outcome {
            Marker::Commit => (&mut self.committed, &mut self.committed_records),
            Marker::Abort => (&mut self.aborted, &mut self.aborted_records),
        };
        *transactions += 1;
        *of_them += records;
    }

    pub fn plus(self, other: TransactionCounts) -> TransactionCounts {
        TransactionCounts {
            committed: self.committed + other.committed,
            aborted: self.aborted + other.aborted,
            committed_records: self.committed_records + other.committed_records,
            aborted_records: self.aborted_records + other.aborted_records,
        }
    }
}

/// The target and rate of a transactional load.
#[derive(Clone, Debug)]
pub struct TransactionsConfig {
    pub bootstrap: String,
    pub topic: String,
    pub partitions: i32,
    pub producers: u32,
    /// The total rate of all producers.
    pub transactions_per_second: u32,
    pub seed: u64,
}

/// Running producers, which stop without a report when they are dropped.
#[derive(Debug)]
pub struct TransactionalLoad {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<TransactionCounts>>>,
}

impl TransactionalLoad {
    pub fn start(config: &TransactionsConfig) -> Result<TransactionalLoad> {
        let mut running = TransactionalLoad { stop: Arc::default(), threads: Vec::new() };
        for index in 0..config.producers {
            let profile = PROFILES[index as usize % PROFILES.len()];
            let id = format!("{}-{index}", config.topic);
            let worker = Worker {
                producer: TransactionalProducer::new(&config.bootstrap, &config.topic, &id, profile)?,
                partitions: config.partitions,
                pause: Duration::from_secs(1) * config.producers / config.transactions_per_second,
                rng: StdRng::seed_from_u64(config.seed.wrapping_add(u64::from(index))),
                stop: running.stop.clone(),
            };
            running.threads.push(std::thread::spawn(move || worker.run()));
        }
        Ok(running)
    }

    /// Stops the producers after their current transactions, and returns the total counts.
    pub fn stop(mut self) -> Result<TransactionCounts> {
        self.stop.store(true, Ordering::Relaxed);
        let mut written = TransactionCounts::default();
        for thread in self.threads.drain(..) {
            let one = thread.join().map_err(|_| anyhow::anyhow!("a producer thread panicked"))?;
            written = written.plus(one?);
        }
        Ok(written)
    }
}

impl Drop for TransactionalLoad {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Worker {
    producer: TransactionalProducer,
    partitions: i32,
    pause: Duration,
    rng: StdRng,
    stop: Arc<AtomicBool>,
}

impl Worker {
    fn run(mut self) -> Result<TransactionCounts> {
        let started = Instant::now();
        let (mut written, mut due) = (TransactionCounts::default(), Duration::ZERO);
        while !self.stopped() {
            let outcome = if self.rng.random_bool(ABORTED_SHARE) { Marker::Abort } else { Marker::Commit };
            written.add(outcome, self.transact(outcome)?);
            due += self.pause;
            while started.elapsed() < due && !self.stopped() {
                std::thread::sleep(POLL);
            }
        }
        Ok(written)
    }

    /// Runs one transaction on a random range of partitions.
    fn transact(&mut self, outcome: Marker) -> Result<u64> {
        let first = self.rng.random_range(0..self.partitions);
        let span = self.rng.random_range(1..=self.partitions);
        let chosen: Vec<i32> = (0..span).map(|step| (first + step) % self.partitions).collect();
        self.producer.begin()?;
        for partition in &chosen {
            self.producer.write(*partition, &mut self.rng)?;
        }
        if !self.rng.random_bool(TINY_SHARE) {
            for _ in 0..self.rng.random_range(1..=RECORDS_MAX) {
                let partition = chosen[self.rng.random_range(0..chosen.len())];
                self.producer.write(partition, &mut self.rng)?;
            }
        }
        if self.rng.random_bool(HELD_SHARE) {
            self.producer.flush()?;
            std::thread::sleep(Duration::from_millis(self.rng.random_range(0..=HELD_MS_MAX)));
        }
        self.producer.end(outcome)
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Opens several transactions with one record for each partition, and then ends them one after the other.
/// Their markers are consecutive if no other producer writes.
pub fn write_consecutive_markers(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
    transactions: u32,
    rng: &mut StdRng,
) -> Result<TransactionCounts> {
    let mut open = Vec::new();
    for index in 0..transactions {
        let id = format!("{topic}-row-{index}");
        let mut producer = TransactionalProducer::new(bootstrap, topic, &id, PROFILES[0])?;
        producer.begin()?;
        for partition in 0..partitions {
            producer.write(partition, rng)?;
        }
        producer.flush()?;
        open.push(producer);
    }
    let mut written = TransactionCounts::default();
    for (index, producer) in (0..).zip(&mut open) {
        let outcome = if index % ABORTED_EVERY == 1 { Marker::Abort } else { Marker::Commit };
        written.add(outcome, producer.end(outcome)?);
    }
    wait_ended(bootstrap, topic)?;
    Ok(written)
}

/// Waits until no transaction is open and all markers are in the log. All producers must have stopped.
pub fn wait_ended(bootstrap: &str, topic: &str) -> Result<()> {
    let mut reader = RawReader::new(bootstrap)?;
    for partition in reader.partitions(topic)? {
        let ended = poll_until(MARKERS_LIMIT, POLL, || {
            let ends = reader
                .last_stable_offset(topic, partition)
                .and_then(|stable| Ok((stable, reader.log_end(topic, partition)?)));
            ends.map(|(stable, end)| (stable == end).then_some(())).transpose()
        });
        ended
            .with_context(|| format!("{topic}-{partition}: open transactions after {MARKERS_LIMIT:?}"))??;
    }
    Ok(())
}

/// Repeats `call` while librdkafka reports a retriable error.
fn with_retries(mut call: impl FnMut() -> KafkaResult<()>) -> Result<()> {
    let deadline = Instant::now() + CALL_LIMIT;
    loop {
        match call() {
            Ok(()) => return Ok(()),
            Err(KafkaError::Transaction(error)) if error.is_retriable() => {
                ensure!(Instant::now() < deadline, "given up after {CALL_LIMIT:?}: {error}");
            }
            Err(error) => return Err(error.into()),
        }
        std::thread::sleep(POLL);
    }
}
