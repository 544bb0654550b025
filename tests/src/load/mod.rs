//! Load generators. This module runs several librdkafka producers at once, each with its own codec and
//! batching, and counts the acknowledged records. The submodules write transactions, keyed records and edge
//! cases.
//!
//! The seed determines the records. Their division into batches depends on timing.

#[cfg(feature = "witness")]
pub mod changelog;
#[cfg(feature = "witness")]
pub mod compaction;
#[cfg(feature = "witness")]
pub mod file_source;
#[cfg(feature = "witness")]
pub mod ledger;
#[cfg(feature = "witness")]
pub mod shapes;
#[cfg(feature = "witness")]
pub mod streams;
#[cfg(feature = "witness")]
pub mod transactions;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use rdkafka::ClientContext;
use rdkafka::Message;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};

use crate::poll_until;

/// This limit outlasts a broker restart. A record that is not acknowledged in time fails the load.
const DELIVERY_LIMIT: Duration = Duration::from_secs(60);
const ADMIN_LIMIT: Duration = Duration::from_secs(30);
/// Leaves the replication factor to the brokers' `default.replication.factor`.
const REPLICATION_DEFAULT: i32 = -1;
const METADATA_POLL: Duration = Duration::from_millis(100);
/// Pause when librdkafka's queue is full.
const QUEUE_FULL_PAUSE: Duration = Duration::from_millis(10);
/// The interval at which producers check the stop flag.
const STOP_POLL: Duration = Duration::from_millis(20);

/// This size exceeds the largest batch of any test, so that only the brokers limit the size of a batch.
const BATCH_BYTES_MAX: &str = "16000000";

/// Consecutive records for one partition, so that producers that linger fill real batches.
const BURST_RECORDS_MAX: u32 = 200;
/// A producer pauses while it has more unacknowledged records. Without this limit, a slow machine builds a
/// backlog that takes longer than [`DELIVERY_LIMIT`] to send.
const BACKLOG_RECORDS_MAX: i32 = 500;
/// Half of Kafka's default limit for a batch (1 MiB), so that no codec can push one over it.
const VALUE_BYTES_MAX: usize = 400 * 1024;
/// Backdated records stay well inside a day, the time a broker remembers producers by default.
const BACKDATED_MS_MAX: i64 = 60 * 60 * 1000;

/// The settings of one producer.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub codec: &'static str,
    pub idempotent: bool,
    /// 0 sends most records in batches of one.
    pub linger_ms: u32,
    /// The maximum number of records in a batch.
    pub batch_records_max: u32,
}

impl Profile {
    pub(crate) fn producer_config(self, bootstrap: &str) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", bootstrap)
            .set("compression.codec", self.codec)
            .set("enable.idempotence", self.idempotent.to_string())
            .set("linger.ms", self.linger_ms.to_string())
            .set("batch.num.messages", self.batch_records_max.to_string())
            .set("acks", "all")
            .set("message.max.bytes", BATCH_BYTES_MAX)
            .set("message.timeout.ms", DELIVERY_LIMIT.as_millis().to_string());
        config
    }
}

/// The default limit of librdkafka on the records in a batch.
const DEFAULT_BATCH_RECORDS: u32 = 10_000;

/// Profiles that together cover every codec, plain and idempotent producers, and small and large batches.
pub const PROFILES: [Profile; 6] = [
    Profile { codec: "none", idempotent: false, linger_ms: 0, batch_records_max: DEFAULT_BATCH_RECORDS },
    Profile { codec: "none", idempotent: true, linger_ms: 20, batch_records_max: DEFAULT_BATCH_RECORDS },
    Profile { codec: "gzip", idempotent: false, linger_ms: 20, batch_records_max: DEFAULT_BATCH_RECORDS },
    Profile { codec: "snappy", idempotent: true, linger_ms: 5, batch_records_max: DEFAULT_BATCH_RECORDS },
    Profile { codec: "lz4", idempotent: false, linger_ms: 50, batch_records_max: DEFAULT_BATCH_RECORDS },
    Profile { codec: "zstd", idempotent: true, linger_ms: 20, batch_records_max: DEFAULT_BATCH_RECORDS },
];

/// Codecs as librdkafka calls them.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Returns a plain and an idempotent profile for each codec.
pub fn every_profile() -> Vec<Profile> {
    let both = |codec| {
        [true, false].map(|idempotent| Profile {
            codec,
            idempotent,
            linger_ms: 20,
            batch_records_max: DEFAULT_BATCH_RECORDS,
        })
    };
    CODECS.into_iter().flat_map(both).collect()
}

/// The target, rate and producers of a load.
#[derive(Clone, Debug)]
pub struct LoadConfig {
    pub bootstrap: String,
    pub topic: String,
    pub partitions: i32,
    pub profiles: Vec<Profile>,
    /// The total rate of all producers.
    pub records_per_second: u32,
    pub seed: u64,
    /// The age of the record timestamps. With an age above one day, destination brokers expire the mirror's
    /// producer state.
    pub age: Duration,
}

impl LoadConfig {
    /// Returns a config with every profile and current timestamps.
    pub fn fresh(
        bootstrap: &str,
        topic: &str,
        partitions: i32,
        records_per_second: u32,
        seed: u64,
    ) -> LoadConfig {
        let (bootstrap, topic) = (bootstrap.to_owned(), topic.to_owned());
        let (profiles, age) = (PROFILES.to_vec(), Duration::ZERO);
        LoadConfig { bootstrap, topic, partitions, profiles, records_per_second, seed, age }
    }
}

/// The numbers of acknowledged records, by partition.
#[derive(Clone, Debug, Default)]
pub struct LoadReport {
    pub acknowledged: BTreeMap<i32, u64>,
    failures: Vec<String>,
}

impl LoadReport {
    pub fn total(&self) -> u64 {
        self.acknowledged.values().sum()
    }
}

/// Running producers, which stop without a report when they are dropped.
#[derive(Debug)]
pub struct Load {
    stop: Arc<AtomicBool>,
    report: Arc<Mutex<LoadReport>>,
    threads: Vec<JoinHandle<Result<()>>>,
}

impl Load {
    pub fn start(config: &LoadConfig) -> Result<Load> {
        ensure!(!config.profiles.is_empty(), "a load needs a producer");
        let share = f64::from(config.records_per_second) / config.profiles.len() as f64;
        let mut load = Load { stop: Arc::default(), report: Arc::default(), threads: Vec::new() };
        for (index, profile) in config.profiles.iter().enumerate() {
            let worker = Worker {
                sender: Sender::new(&config.bootstrap, &config.topic, *profile, load.report.clone())?,
                partitions: config.partitions,
                records_per_second: share,
                rng: StdRng::seed_from_u64(config.seed.wrapping_add(index as u64)),
                stop: load.stop.clone(),
                age_ms: i64::try_from(config.age.as_millis()).context("an age of centuries")?,
            };
            load.threads.push(std::thread::spawn(move || worker.run()));
        }
        Ok(load)
    }

    /// Returns the number of records acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        lock(&self.report).total()
    }

    /// Waits until `count` records are acknowledged.
    pub fn wait_acknowledged(&self, count: u64, limit: Duration) -> Result<()> {
        poll_until(limit, STOP_POLL, || (self.acknowledged() >= count).then_some(())).with_context(|| {
            let (report, ended) =
                (lock(&self.report), self.threads.iter().filter(|thread| thread.is_finished()).count());
            format!(
                "{} of {count} records acknowledged after {limit:?}; {ended} producers have ended, the \
                 first failure: {:?}",
                report.total(),
                report.failures.first()
            )
        })
    }

    /// Stops sending, waits for every acknowledgement, and fails when one was refused.
    pub fn stop(mut self) -> Result<LoadReport> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().map_err(|_| anyhow::anyhow!("a producer thread panicked"))??;
        }
        all_acknowledged(&self.report)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Returns the report, or an error if a record was not acknowledged. The producers must have been flushed.
pub(crate) fn all_acknowledged(report: &Mutex<LoadReport>) -> Result<LoadReport> {
    let report = lock(report).clone();
    if let Some(first) = report.failures.first() {
        bail!("{} records were not acknowledged, the first: {first}", report.failures.len());
    }
    Ok(report)
}

/// Locks the report. Poisoning is ignored, because each update leaves the counts consistent.
fn lock(report: &Mutex<LoadReport>) -> std::sync::MutexGuard<'_, LoadReport> {
    report.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A producer context that counts librdkafka's delivery reports.
pub(crate) struct Acknowledgements(Arc<Mutex<LoadReport>>);

impl ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let mut report = lock(&self.0);
        match result {
            Ok(message) => *report.acknowledged.entry(message.partition()).or_default() += 1,
            Err((error, message)) => {
                let failure = format!("partition {}: {error}", message.partition());
                report.failures.push(failure);
            }
        }
    }
}

/// A producer for one topic, whose records are counted once brokers acknowledge them.
pub(crate) struct Sender {
    pub(crate) producer: ThreadedProducer<Acknowledgements>,
    topic: String,
}

impl Sender {
    pub(crate) fn new(
        bootstrap: &str,
        topic: &str,
        profile: Profile,
        report: Arc<Mutex<LoadReport>>,
    ) -> Result<Sender> {
        Self::from_config(&profile.producer_config(bootstrap), topic, report)
    }

    pub(crate) fn from_config(
        config: &ClientConfig,
        topic: &str,
        report: Arc<Mutex<LoadReport>>,
    ) -> Result<Sender> {
        let producer = config.create_with_context(Acknowledgements(report)).context("create a producer")?;
        Ok(Sender { producer, topic: topic.to_owned() })
    }

    pub(crate) fn send(&self, partition: i32, record: &Record) -> Result<()> {
        self.send_to(&self.topic, partition, record)
    }

    fn send_to(&self, topic: &str, partition: i32, record: &Record) -> Result<()> {
        let deadline = Instant::now() + DELIVERY_LIMIT;
        let mut pending = record.for_topic(topic, partition);
        while let Err((error, back)) = self.producer.send(pending) {
            let full = matches!(error, KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull));
            if !full || Instant::now() >= deadline {
                return Err(error).context("hand a record to librdkafka");
            }
            pending = back;
            std::thread::sleep(QUEUE_FULL_PAUSE);
        }
        Ok(())
    }

    /// Waits until everything is acknowledged or refused.
    pub(crate) fn flush(&self) -> Result<()> {
        self.producer.flush(DELIVERY_LIMIT).context("wait for the last acknowledgements")
    }
}

struct Worker {
    sender: Sender,
    partitions: i32,
    records_per_second: f64,
    rng: StdRng,
    stop: Arc<AtomicBool>,
    age_ms: i64,
}

impl Worker {
    fn run(mut self) -> Result<()> {
        let started = Instant::now();
        let mut sent = 0u32;
        while !self.stopped() {
            let partition = self.rng.random_range(0..self.partitions);
            // A random upper bound makes short bursts more likely than long ones.
            let burst_max = self.rng.random_range(1..=BURST_RECORDS_MAX);
            for _ in 0..self.rng.random_range(1..=burst_max) {
                let record = Record::random(&mut self.rng, self.age_ms);
                self.sender.send(partition, &record)?;
                sent += 1;
            }
            let due = Duration::from_secs_f64(f64::from(sent) / self.records_per_second);
            let is_backlogged = || self.sender.producer.in_flight_count() > BACKLOG_RECORDS_MAX;
            while (started.elapsed() < due || is_backlogged()) && !self.stopped() {
                std::thread::sleep(STOP_POLL);
            }
        }
        self.sender.flush()
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// One record to send.
#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Option<OwnedHeaders>,
    /// The timestamp. `None` uses the current time.
    pub(crate) timestamp_ms: Option<i64>,
}

impl Record {
    /// Returns a random record. Most are small, and some are empty, null or huge. Some timestamps are out of order.
    pub(crate) fn random(rng: &mut StdRng, age_ms: i64) -> Record {
        let key = match rng.random_range(0..10) {
            0..3 => None,
            3 => Some(Vec::new()),
            _ => Some(format!("key-{}", rng.random_range(0..5_000)).into_bytes()),
        };
        let value = match rng.random_range(0..1_000) {
            0..50 => None,
            50..100 => Some(Vec::new()),
            100..150 => Some(bytes(rng, 1)),
            150..950 => Some(random_length(rng, 300)),
            950..997 => Some(random_length(rng, 16 * 1024)),
            _ => Some(random_length(rng, VALUE_BYTES_MAX)),
        };
        let headers = rng.random_bool(0.3).then(|| random_headers(rng));
        let scattered = rng.random_bool(0.1).then(|| rng.random_range(0..BACKDATED_MS_MAX));
        let timestamp_ms = match age_ms {
            0 => scattered.map(|ms| now_ms() - ms),
            age_ms => Some(now_ms() - age_ms - scattered.unwrap_or(0)),
        };
        Record { key, value, headers, timestamp_ms }
    }

    fn for_topic<'a>(&'a self, topic: &'a str, partition: i32) -> BaseRecord<'a, [u8], [u8]> {
        let mut record = BaseRecord::to(topic).partition(partition);
        record.key = self.key.as_deref();
        record.payload = self.value.as_deref();
        record.headers = self.headers.clone();
        record.timestamp = self.timestamp_ms;
        record
    }
}

fn random_headers(rng: &mut StdRng) -> OwnedHeaders {
    let mut headers = OwnedHeaders::new();
    for index in 0..rng.random_range(1..4) {
        let value = match rng.random_range(0..4) {
            0 => None,
            1 => Some(Vec::new()),
            _ => Some(random_length(rng, 40)),
        };
        // Header names repeat on purpose. Kafka allows duplicates, but a map would lose them.
        let key = if index % 2 == 0 { "trace" } else { "überschrift" };
        headers = headers.insert(Header { key, value: value.as_deref() });
    }
    headers
}

fn random_length(rng: &mut StdRng, bytes_max: usize) -> Vec<u8> {
    let count = rng.random_range(1..=bytes_max);
    bytes(rng, count)
}

/// Returns `count` bytes, which are incompressible in half of the calls and repetitive in the others.
fn bytes(rng: &mut StdRng, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    if rng.random_bool(0.5) {
        rng.fill_bytes(&mut bytes);
    } else {
        let word = *b"lockstep";
        let shift = rng.random_range(0..word.len());
        bytes.iter_mut().enumerate().for_each(|(at, byte)| *byte = word[(at + shift) % word.len()]);
    }
    bytes
}

pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("the clock is past 1970");
    i64::try_from(since.as_millis()).expect("the clock is before the year 292,277,026")
}

/// Creates a topic with the cluster's default replication and waits until every partition has a leader.
pub fn create_topic(bootstrap: &str, topic: &str, partitions: i32, configs: &[(&str, &str)]) -> Result<()> {
    create_topics(bootstrap, &[topic.to_owned()], partitions, configs)
}

/// Like [`create_topic`], for several topics with the same settings.
pub fn create_topics(
    bootstrap: &str,
    topics: &[String],
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<()> {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create().context("create an admin client")?;
    let request = |topic| {
        let plain = NewTopic::new(topic, partitions, TopicReplication::Fixed(REPLICATION_DEFAULT));
        configs.iter().fold(plain, |request, (key, value)| request.set(key, value))
    };
    let requests: Vec<NewTopic> = topics.iter().map(|topic| request(topic)).collect();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("start a runtime")?;
    let options = AdminOptions::new().operation_timeout(Some(ADMIN_LIMIT)).request_timeout(Some(ADMIN_LIMIT));
    let results = runtime
        .block_on(admin.create_topics(&requests, &options))
        .with_context(|| format!("create topics {topics:?}"))?;
    for result in results {
        result.map_err(|(name, code)| anyhow::anyhow!("create topic {name}: {code}"))?;
    }
    for topic in topics {
        let ready = || {
            let metadata = admin.inner().fetch_metadata(Some(topic), ADMIN_LIMIT).ok()?;
            let found = metadata.topics().first()?;
            let leaders = found.partitions().iter().filter(|partition| partition.leader() >= 0).count();
            (i32::try_from(leaders) == Ok(partitions)).then_some(())
        };
        poll_until(ADMIN_LIMIT, METADATA_POLL, ready)
            .with_context(|| format!("topic {topic} has not all its leaders after {ADMIN_LIMIT:?}"))?;
    }
    Ok(())
}
