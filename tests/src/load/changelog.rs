//! Writes a compacted topic in steps, and lets the broker's cleaner make its holes. After a compaction each
//! key occurs once, so no later cleaning of the topic or its mirror may remove a record.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::transactions::{TransactionalProducer, wait_ended};
use super::{
    PROFILES, Profile, Record, Sender, all_acknowledged, create_topic, every_profile, now_ms, random_headers,
    random_length,
};
use crate::kafka::admin::set_topic_config;
use crate::poll_until;
use crate::verify::compare::Side;
use crate::verify::image::LogImage;
use crate::verify::wire::Marker;

/// The broker property that makes an idle cleaner check for work often.
pub const CLEANER_BACKOFF: (&str, &str) = ("log.cleaner.backoff.ms", "200");
/// The topic's `segment.ms`. It is 30 days, so that no record of a test rolls a segment of the mirror.
pub const SEGMENT_MS: &str = "2592000000";

/// The topic's `segment.ms` during [`Changelog::compact`].
const ROLL_MS: i64 = 1_000;
/// Timestamps start this far back, so that they never reach the future.
const HEAD_START_MS: i64 = 20 * 60 * 1_000;
const UPDATES_PER_KEY: usize = 3;
const TOMBSTONE_SHARE: f64 = 0.1;
const HEADERS_SHARE: f64 = 0.2;
const VALUE_BYTES_MAX: usize = 200;
const BATCH_RECORDS_MAX: u32 = 100;
const COMPACTED_LIMIT: Duration = Duration::from_secs(120);
const COMPACTED_POLL: Duration = Duration::from_millis(500);

/// A compacted topic and its only writer. Timestamps never decrease.
#[derive(Debug)]
pub struct Changelog {
    side: Side,
    partitions: i32,
    clock_ms: i64,
    rng: StdRng,
}

impl Changelog {
    /// Creates the topic. Its records are at least `age` old.
    pub fn create(
        bootstrap: &str,
        topic: &str,
        partitions: i32,
        age: Duration,
        seed: u64,
    ) -> Result<Changelog> {
        create_topic(
            bootstrap,
            topic,
            partitions,
            &[("cleanup.policy", "compact"), ("segment.ms", SEGMENT_MS)],
        )?;
        let side = Side { name: "source", bootstrap: bootstrap.to_owned(), topic: topic.to_owned() };
        let clock_ms = now_ms() - HEAD_START_MS - i64::try_from(age.as_millis())?;
        Ok(Changelog { side, partitions, clock_ms, rng: StdRng::seed_from_u64(seed) })
    }

    /// Writes and compacts `updates` records in each partition, and ends each log with a hole.
    pub fn write_history(&mut self, updates: usize) -> Result<()> {
        self.write_updates(updates)?;
        self.compact()?;
        self.write_transactions()
    }

    /// Writes `count` values and tombstones to each partition, in every codec. Compaction leaves about a third.
    pub fn write_updates(&mut self, count: usize) -> Result<()> {
        let profiles = every_profile();
        for profile in &profiles {
            let mut records = Vec::new();
            for partition in 0..self.partitions {
                for _ in 0..count / profiles.len() {
                    let key = format!("key-{}", self.rng.random_range(0..count / UPDATES_PER_KEY));
                    let mut record = self.record(&key);
                    record.value.take_if(|_| self.rng.random_bool(TOMBSTONE_SHARE));
                    records.push((partition, record));
                }
            }
            self.send(Profile { batch_records_max: BATCH_RECORDS_MAX, ..*profile }, records)?;
        }
        Ok(())
    }

    /// Writes one key `count` times to partition 0. Compaction leaves one hole and the last record.
    pub fn write_run(&mut self, key: &str, count: u32) -> Result<()> {
        self.clock_ms += 1;
        let record = |number: u32| Record {
            key: Some(key.into()),
            value: Some(number.to_be_bytes().to_vec()),
            headers: None,
            timestamp_ms: Some(self.clock_ms),
        };
        self.send(PROFILES[1], (0..count).map(|number| (0, record(number))))
    }

    /// Writes a new key to each partition. Its timestamp rolls the segment if `segment.ms` is one second.
    pub fn write_later(&mut self) -> Result<()> {
        self.clock_ms += 2 * ROLL_MS;
        let records: Vec<_> = (0..self.partitions).map(|partition| (partition, self.unique())).collect();
        self.send(PROFILES[0], records)
    }

    /// Writes committed and aborted transactions with new keys. Each log then ends with a commit marker, an
    /// aborted record and an abort marker.
    pub fn write_transactions(&mut self) -> Result<()> {
        let Side { bootstrap, topic, .. } = self.side.clone();
        let mut producer = TransactionalProducer::new(&bootstrap, &topic, &topic, PROFILES[3])?;
        for outcome in [Marker::Commit, Marker::Abort, Marker::Commit, Marker::Abort] {
            producer.begin()?;
            for partition in 0..self.partitions {
                producer.send(partition, &self.unique())?;
            }
            producer.end(outcome)?;
        }
        wait_ended(&bootstrap, &topic)
    }

    /// Rolls the active segments and waits until each key occurs once in its partition.
    pub fn compact(&mut self) -> Result<()> {
        let Side { bootstrap, topic, .. } = self.side.clone();
        set_topic_config(&bootstrap, &topic, "segment.ms", &ROLL_MS.to_string())?;
        let compacted = poll_until(COMPACTED_LIMIT, COMPACTED_POLL, || {
            let images = self.write_later().and_then(|()| LogImage::read_all(&self.side));
            images.map(|images| images.iter().all(has_unique_keys).then_some(())).transpose()
        });
        compacted.with_context(|| format!("{topic} is not compacted after {COMPACTED_LIMIT:?}"))??;
        set_topic_config(&bootstrap, &topic, "segment.ms", SEGMENT_MS)
    }

    fn unique(&mut self) -> Record {
        self.record(&format!("unique-{}", self.clock_ms))
    }

    fn record(&mut self, key: &str) -> Record {
        self.clock_ms += 1;
        Record {
            key: Some(key.into()),
            value: Some(random_length(&mut self.rng, VALUE_BYTES_MAX)),
            headers: self.rng.random_bool(HEADERS_SHARE).then(|| random_headers(&mut self.rng)),
            timestamp_ms: Some(self.clock_ms),
        }
    }

    fn send(&self, profile: Profile, records: impl IntoIterator<Item = (i32, Record)>) -> Result<()> {
        let report = Arc::default();
        let sender = Sender::new(&self.side.bootstrap, &self.side.topic, profile, Arc::clone(&report))?;
        records.into_iter().try_for_each(|(partition, record)| sender.send(partition, &record))?;
        sender.flush()?;
        all_acknowledged(&report).map(drop)
    }
}

fn has_unique_keys(image: &LogImage) -> bool {
    let mut keys = BTreeSet::new();
    image.records.values().all(|record| keys.insert(&record.key))
}
