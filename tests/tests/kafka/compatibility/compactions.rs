//! Tests that compaction and retention in the embedded broker leave the same batches as in Kafka, pass by
//! pass.
//!
//! The records have explicit timestamps, which determine the segment boundaries. Compaction is off while they
//! are written, so each pass sees the same log in both brokers. The batches are uncompressed, because the
//! embedded broker does not compact compressed batches.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use broker::{Settings, TcpCluster, system_clock};
use rand::RngExt;
use rand::rngs::StdRng;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tests::kafka::admin::set_topic_config;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::compaction;
use tests::load::transactions::wait_ended;
use tests::load::{create_topic, now_ms};
use tests::support::scenario::Scenario;
use tests::verify::wire::{RawReader, RawRecord};
use tokio::runtime::Runtime;

const TOPIC: &str = "keyed";
const KEYS: u32 = 6;
const BURSTS: u64 = 12;
const PASSES: u64 = 2;

const AGED_TOPIC: &str = "aged";
const HOUR_MS: i64 = 3_600_000;
/// Retention deletes whole segments, so a segment stays as long as its newest record is retained.
const AGED_CONFIGS: [(&str, &str); 3] =
    [("segment.ms", "5400000"), ("retention.ms", "-1"), ("message.timestamp.type", "CreateTime")];
/// The tombstone retention. After this time, a cleaner pass removes the tombstones that an earlier pass has seen.
const TOMBSTONES_STAY: Duration = Duration::from_secs(2);
/// Record timestamps are ahead of the markers, which have the broker's time, so that every burst starts a segment.
const AHEAD_MS: i64 = 600_000;
const BURST_MS: i64 = 2_000;

/// These properties make the broker check retention as often as the cleaner runs.
const RETENTION_PROPERTIES: [(&str, &str); 2] =
    [("log.retention.check.interval.ms", "200"), ("log.initial.task.delay.ms", "100")];

const LIMIT: Duration = Duration::from_secs(60);
/// The cleaner runs every 200 ms, and compacts a log of this size within milliseconds.
const STABLE_FOR: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteMode {
    Plain,
    Idempotent,
    Committed,
    Aborted,
}

/// One batch, followed by a marker if the batch is transactional.
#[derive(Clone, Debug)]
struct Burst {
    mode: WriteMode,
    at_ms: i64,
    /// Keys and values.
    records: Vec<(String, Option<String>)>,
}

/// A batch without the fields that each cluster chooses itself.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RemainingBatch {
    offsets: (i64, i64),
    attributes: i16,
    base_sequence: i32,
    has_horizon: bool,
    is_control: bool,
    records: Vec<RawRecord>,
}

#[test]
fn embedded_broker_compacts_and_deletes_like_kafka() {
    Scenario::share("compactions", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut config = KafkaConfig::single("reference", parent).version(version);
            for (key, value) in compaction::BROKER_PROPERTIES.into_iter().chain(RETENTION_PROPERTIES) {
                config = config.property(key, value);
            }
            let real = KafkaCluster::start(config)?;
            let runtime = Runtime::new().context("start a runtime")?;
            let settings = |endpoints| Settings {
                compaction_check_ms: 200,
                retention_check_ms: 200,
                ..Settings::new("embedded", endpoints, 1)
            };
            let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
            let embedded = runtime.block_on(TcpCluster::listen(ip, &[0], settings, system_clock()))?;
            let clusters = [real.bootstrap(), embedded.bootstrap.clone()];
            compare(&mut scenario.rng(), &clusters)?;
            compare_retention(&mut scenario.rng(), &clusters)
        })
    });
}

fn compare(rng: &mut StdRng, clusters: &[String; 2]) -> Result<()> {
    let stay = TOMBSTONES_STAY.as_millis().to_string();
    let configs: Vec<_> =
        compaction::TOPIC_CONFIGS.into_iter().chain([("delete.retention.ms", &*stay)]).collect();
    clusters.iter().try_for_each(|bootstrap| create_topic(bootstrap, TOPIC, 1, &configs))?;
    let begin_ms = now_ms() + AHEAD_MS;
    for pass in 0..PASSES {
        let bursts: Vec<Burst> = (0..BURSTS)
            .map(|n| random_burst(rng, begin_ms + BURST_MS * (pass * BURSTS + n) as i64))
            .collect();
        let mut left = Vec::new();
        for bootstrap in clusters {
            set_topic_config(bootstrap, TOPIC, "cleanup.policy", "delete")?;
            write(bootstrap, TOPIC, &bursts)?;
            let whole = read(bootstrap)?;
            set_topic_config(bootstrap, TOPIC, "cleanup.policy", "compact")?;
            left.push((whole.clone(), compacted(bootstrap, &whole)?));
        }
        let [(whole, real), (also_whole, embedded)] = &left[..] else { unreachable!("of two clusters") };
        same(whole, also_whole).with_context(|| format!("before pass {pass}"))?;
        same(real, embedded).with_context(|| format!("after pass {pass}"))?;
        let records = |all: &[RemainingBatch]| all.iter().map(|batch| batch.records.len()).sum::<usize>();
        let emptied = real.iter().filter(|batch| batch.records.is_empty()).count();
        let waiting = real.iter().filter(|batch| batch.has_horizon).count();
        eprintln!(
            "pass {pass}: of {} batches with {} records {} with {} are left, {emptied} without any, \
             {waiting} to go",
            whole.len(),
            records(whole),
            real.len(),
            records(real)
        );
        ensure!(records(real) < records(whole), "it proves nothing");
        std::thread::sleep(TOMBSTONES_STAY);
    }
    Ok(())
}

/// Compares retention by age, then by size, and then the deletion of the whole log.
fn compare_retention(rng: &mut StdRng, clusters: &[String; 2]) -> Result<()> {
    clusters.iter().try_for_each(|bootstrap| create_topic(bootstrap, AGED_TOPIC, 1, &AGED_CONFIGS))?;
    // Each timestamp is at least half an hour away from the retention boundary.
    let ages = (0..BURSTS as i64).rev().map(|hours| hours * HOUR_MS + HOUR_MS / 2);
    let now_ms = now_ms();
    let bursts: Vec<Burst> =
        ages.map(|age_ms| Burst { mode: WriteMode::Plain, ..random_burst(rng, now_ms - age_ms) }).collect();
    for bootstrap in clusters {
        write(bootstrap, AGED_TOPIC, &bursts)?;
    }
    let hours = rng.random_range(3..BURSTS as i64 - 2);
    let steps = [
        ("retention.ms", (hours * HOUR_MS).to_string()),
        ("retention.bytes", rng.random_range(40..80).to_string()),
        ("retention.ms", "1000".to_owned()),
    ];
    let mut starts = vec![0];
    for (key, value) in steps {
        let mut of_each = Vec::new();
        for bootstrap in clusters {
            set_topic_config(bootstrap, AGED_TOPIC, key, &value)?;
            of_each.push(retained(bootstrap, starts[starts.len() - 1])?);
        }
        ensure!(
            of_each[0] == of_each[1],
            "{key}={value}: real Kafka's log, and the in-memory broker's: {of_each:?}"
        );
        starts.push(of_each[0].0);
    }
    eprintln!("log starts by retention: {starts:?}");
    Ok(())
}

/// Waits until the log start has moved from `before` and is stable. Returns the log start and end offsets.
fn retained(bootstrap: &str, before: i64) -> Result<(i64, i64)> {
    let mut reader = RawReader::new(bootstrap)?;
    let (started_at, mut last, mut since) = (Instant::now(), before, Instant::now());
    loop {
        std::thread::sleep(POLL);
        let now = reader.log_start(AGED_TOPIC, 0)?;
        if now != last {
            (last, since) = (now, Instant::now());
        } else if last != before && since.elapsed() >= STABLE_FOR {
            return Ok((last, reader.log_end(AGED_TOPIC, 0)?));
        }
        ensure!(started_at.elapsed() < LIMIT, "retention takes nothing at {bootstrap} after {LIMIT:?}");
    }
}

fn random_burst(rng: &mut StdRng, at_ms: i64) -> Burst {
    const MODES: [WriteMode; 4] =
        [WriteMode::Plain, WriteMode::Idempotent, WriteMode::Committed, WriteMode::Aborted];
    let record = |rng: &mut StdRng| {
        let value = rng.random_bool(0.7).then(|| format!("{:x}", rng.random::<u64>()));
        (format!("key-{}", rng.random_range(0..KEYS)), value)
    };
    Burst {
        mode: MODES[rng.random_range(0..MODES.len())],
        at_ms,
        records: (0..rng.random_range(1..6)).map(|_| record(rng)).collect(),
    }
}

/// Writes each burst as one batch. The producer lingers until it is flushed.
fn write(bootstrap: &str, topic: &str, bursts: &[Burst]) -> Result<()> {
    for Burst { mode: manner, at_ms, records } in bursts {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("linger.ms", "10000");
        let is_transaction = matches!(manner, WriteMode::Committed | WriteMode::Aborted);
        match manner {
            WriteMode::Plain => {}
            WriteMode::Idempotent => drop(config.set("enable.idempotence", "true")),
            WriteMode::Committed | WriteMode::Aborted => drop(config.set("transactional.id", "writer")),
        }
        let producer: BaseProducer = config.create().context("create a producer")?;
        if is_transaction {
            producer.init_transactions(LIMIT)?;
            producer.begin_transaction()?;
        }
        for (place, (key, value)) in (0..).zip(records) {
            let mut record: BaseRecord<'_, str, str> =
                BaseRecord::to(topic).partition(0).key(key.as_str()).timestamp(at_ms + place);
            record.payload = value.as_deref();
            producer.send(record).map_err(|(error, _)| error).context("hand a record to librdkafka")?;
        }
        producer.flush(LIMIT)?;
        match manner {
            WriteMode::Committed => producer.commit_transaction(LIMIT)?,
            WriteMode::Aborted => producer.abort_transaction(LIMIT)?,
            WriteMode::Plain | WriteMode::Idempotent => {}
        }
        if is_transaction {
            wait_ended(bootstrap, topic)?;
        }
    }
    Ok(())
}

fn read(bootstrap: &str) -> Result<Vec<RemainingBatch>> {
    let mut reader = RawReader::new(bootstrap)?;
    let (start, end) = (reader.log_start(TOPIC, 0)?, reader.log_end(TOPIC, 0)?);
    let batches = reader.batches(TOPIC, 0, start..end).collect::<Result<Vec<_>>>()?;
    let left = |batch: &tests::verify::wire::RawBatch| {
        let is_control = batch.is_control();
        Ok(RemainingBatch {
            offsets: (batch.base_offset, batch.last_offset()),
            attributes: batch.attributes,
            base_sequence: batch.base_sequence,
            has_horizon: batch.delete_horizon_ms().is_some(),
            is_control,
            // Markers are not compared, because they contain the broker's time and the coordinator's epoch.
            records: if is_control { Vec::new() } else { batch.records()? },
        })
    };
    batches.iter().map(left).collect()
}

/// Waits until the cleaner has finished, and returns the remaining batches.
fn compacted(bootstrap: &str, whole: &[RemainingBatch]) -> Result<Vec<RemainingBatch>> {
    let started_at = Instant::now();
    let (mut last, mut since) = (whole.to_vec(), Instant::now());
    loop {
        std::thread::sleep(POLL);
        let now = read(bootstrap)?;
        if now != last {
            (last, since) = (now, Instant::now());
        } else if last != whole && since.elapsed() >= STABLE_FOR {
            return Ok(last);
        }
        ensure!(started_at.elapsed() < LIMIT, "nothing is compacted after {LIMIT:?}");
    }
}

fn same(real: &[RemainingBatch], embedded: &[RemainingBatch]) -> Result<()> {
    let shown =
        |all: &[RemainingBatch]| all.iter().map(RemainingBatch::to_string).collect::<Vec<_>>().join("\n  ");
    ensure!(
        real == embedded,
        "real Kafka has\n  {}\nthe in-memory broker\n  {}",
        shown(real),
        shown(embedded)
    );
    Ok(())
}

impl fmt::Display for RemainingBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offsets: (first, last), attributes, base_sequence, has_horizon, is_control, records } =
            self;
        let what = if *is_control { "marker" } else { "data" };
        write!(f, "{first} to {last}: {what}, attributes {attributes:#x}, sequence {base_sequence}")?;
        write!(f, "{}", if *has_horizon { ", to go:" } else { ":" })?;
        for RawRecord { offset, key, value, .. } in records {
            let text = |bytes: &Option<Vec<u8>>| {
                String::from_utf8_lossy(bytes.as_deref().unwrap_or(b"-")).into_owned()
            };
            write!(f, " {offset} {}={}", text(key), text(value))?;
        }
        Ok(())
    }
}
