//! Helpers for compacted topics: a load that overwrites its keys repeatedly, statistics about compacted logs,
//! and a comparison of two logs that were compacted independently.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::load::transactions::TransactionalProducer;
use crate::load::{LoadReport, PROFILES, Profile, Record, Sender, all_acknowledged, every_profile};
use crate::poll_until;
use crate::verify::compare::Side;
use crate::verify::image::{LogImage, check_same_record};
use crate::verify::wire::Marker;

/// Broker properties that make the log cleaner run often.
pub const BROKER_PROPERTIES: [(&str, &str); 2] =
    [("log.cleaner.backoff.ms", "200"), ("log.cleaner.min.cleanable.ratio", "0.01")];
/// Segments roll after a second, so that all but the newest records are compacted.
pub const TOPIC_CONFIGS: [(&str, &str); 3] =
    [("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0.01"), ("retention.ms", "-1")];

/// The pause between two bursts. Each burst has its own producer.
const PAUSE: Duration = Duration::from_millis(300);
const BURST_RECORDS: std::ops::RangeInclusive<u32> = 20..=80;
const KEYS: u32 = 60;
/// The fraction of records whose key is never repeated.
const UNIQUE_SHARE: f64 = 0.05;
const TOMBSTONE_SHARE: f64 = 0.15;
/// The fraction of bursts that send each record in its own batch.
const SINGLE_SHARE: f64 = 0.25;
const COMPACTED_POLL: Duration = Duration::from_secs(1);

/// The codec and the use of transactions for the bursts of one topic.
#[derive(Clone, Copy, Debug)]
pub struct BurstStyle {
    /// The codec's name in librdkafka. With `None`, each burst uses a random codec.
    pub codec: Option<&'static str>,
    /// The fraction of bursts that are transactions.
    pub transactional_share: f64,
    /// The fraction of transactions that are aborted.
    pub aborted_share: f64,
}

/// Random codecs, with some committed and some aborted transactions.
pub const MIXED: BurstStyle = BurstStyle { codec: None, transactional_share: 0.2, aborted_share: 0.3 };

/// A running load, which stops when it is dropped.
#[derive(Debug)]
pub struct KeyedLoad {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<u64>>>,
}

impl KeyedLoad {
    /// Starts writing bursts to every partition of each topic in turn.
    pub fn start(bootstrap: &str, topics: &[(&str, BurstStyle)], partitions: i32, seed: u64) -> KeyedLoad {
        let stop: Arc<AtomicBool> = Arc::default();
        let worker = Worker {
            bootstrap: bootstrap.to_owned(),
            topics: topics.iter().map(|(topic, style)| ((*topic).to_owned(), *style)).collect(),
            partitions,
            rng: StdRng::seed_from_u64(seed),
            unique: 0,
            transactions: BTreeMap::new(),
            stop: stop.clone(),
        };
        KeyedLoad { stop, thread: Some(std::thread::spawn(move || worker.run())) }
    }

    /// Stops the load and returns the number of records written.
    pub fn stop(mut self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("stopped twice")?;
        thread.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?
    }
}

impl Drop for KeyedLoad {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Worker {
    bootstrap: String,
    topics: Vec<(String, BurstStyle)>,
    partitions: i32,
    rng: StdRng,
    unique: u64,
    /// The number of transactions so far, by topic.
    transactions: BTreeMap<String, u32>,
    stop: Arc<AtomicBool>,
}

impl Worker {
    fn run(mut self) -> Result<u64> {
        let mut written = 0;
        for (topic, style) in self.topics.clone().iter().cycle() {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            written += match self.rng.random_bool(style.transactional_share) {
                true => self.transaction(topic, *style)?,
                false => self.burst(topic, *style)?,
            };
            std::thread::sleep(PAUSE);
        }
        Ok(written)
    }

    fn profile(&mut self, style: BurstStyle) -> Profile {
        let mut profiles = every_profile();
        profiles.retain(|profile| style.codec.is_none_or(|codec| profile.codec == codec));
        profiles[self.rng.random_range(0..profiles.len())]
    }

    fn burst(&mut self, topic: &str, style: BurstStyle) -> Result<u64> {
        let report: Arc<Mutex<LoadReport>> = Arc::default();
        let mut profile = self.profile(style);
        if self.rng.random_bool(SINGLE_SHARE) {
            profile.batch_records_max = 1;
        }
        let sender = Sender::new(&self.bootstrap, topic, profile, report.clone())?;
        for partition in 0..self.partitions {
            for _ in 0..self.rng.random_range(BURST_RECORDS) {
                let record = self.record();
                sender.send(partition, &record)?;
            }
        }
        sender.flush()?;
        Ok(all_acknowledged(&report)?.total())
    }

    fn transaction(&mut self, topic: &str, style: BurstStyle) -> Result<u64> {
        let profile = self.profile(style);
        let mut producer =
            TransactionalProducer::new(&self.bootstrap, topic, &format!("{topic}-keyed"), profile)?;
        producer.begin()?;
        for partition in 0..self.partitions {
            for _ in 0..self.rng.random_range(BURST_RECORDS) {
                let record = self.record();
                producer.send(partition, &record)?;
            }
        }
        let count = self.transactions.entry(topic.to_owned()).or_default();
        let is_aborted = is_nth(*count, style.aborted_share);
        *count += 1;
        producer.end(if is_aborted { Marker::Abort } else { Marker::Commit })
    }

    /// Returns a random record with a key that suits a compacted topic.
    fn record(&mut self) -> Record {
        let mut record = Record::random(&mut self.rng, 0);
        let key = match self.rng.random_bool(UNIQUE_SHARE) {
            true => {
                self.unique += 1;
                format!("unique-{}", self.unique)
            }
            false => format!("key-{}", self.rng.random_range(0..KEYS)),
        };
        record.key = Some(key.into_bytes());
        if self.rng.random_bool(TOMBSTONE_SHARE) {
            record.value = None;
        }
        // Out-of-order timestamps would keep segments from rolling.
        record.timestamp_ms = None;
        record
    }
}

/// Writes `count` tiny records with a few keys, like the commits in `__consumer_offsets`. Compaction keeps
/// one record for each key.
pub fn write_commits(bootstrap: &str, topic: &str, partition: i32, count: u32) -> Result<()> {
    let report: Arc<Mutex<LoadReport>> = Arc::default();
    let sender = Sender::new(bootstrap, topic, PROFILES[4], report.clone())?;
    for commit in 0..count {
        let key = Some(format!("group-{}", commit % KEYS).into_bytes());
        sender.send(
            partition,
            &Record { key, value: Some(commit.to_be_bytes().to_vec()), ..Record::default() },
        )?;
    }
    sender.flush()?;
    all_acknowledged(&report).map(drop)
}

/// Selects the fraction `share` of all indexes at even intervals, starting with an early index. A random
/// choice could select none in a short run.
fn is_nth(index: u32, share: f64) -> bool {
    const EARLY: f64 = 0.85;
    let before = |count: u32| (f64::from(count) * share + EARLY).floor();
    before(index + 1) > before(index)
}

/// Counts of the effects of compaction in a topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionStats {
    pub records: usize,
    /// Ranges that no batch covers.
    pub holes: usize,
    pub thinned: usize,
    /// The number of thinned batches that are compressed.
    pub thinned_compressed: usize,
    pub emptied: u64,
    /// Batches with tombstones that the cleaner has seen and not thinned.
    pub intact_with_delete_horizon: usize,
}

impl CompactionStats {
    pub fn has_every_kind(&self) -> bool {
        [self.holes, self.thinned_compressed, self.intact_with_delete_horizon].iter().all(|count| *count > 0)
            && self.emptied > 0
    }

    pub fn from_images(images: &[LogImage]) -> CompactionStats {
        images.iter().fold(CompactionStats::default(), |sum, image| CompactionStats {
            records: sum.records + image.records.len(),
            holes: sum.holes + image.holes.len(),
            thinned: sum.thinned + image.thinned.len(),
            thinned_compressed: sum.thinned_compressed
                + image.thinned.iter().filter(|codec| **codec != 0).count(),
            emptied: sum.emptied + image.emptied,
            intact_with_delete_horizon: sum.intact_with_delete_horizon
                + image.horizons.values().filter(|(_, is_whole)| *is_whole).count(),
        })
    }
}

/// Waits until the topic's compaction statistics satisfy `enough`.
pub fn wait_compacted(
    side: &Side,
    limit: Duration,
    enough: impl Fn(&CompactionStats) -> bool,
) -> Result<CompactionStats> {
    let mut last = CompactionStats::default();
    let found = poll_until(limit, COMPACTED_POLL, || {
        let images = LogImage::read_all(side);
        let traces = images.map(|images| CompactionStats::from_images(&images));
        traces
            .map(|traces| {
                last = traces;
                enough(&traces).then_some(traces)
            })
            .transpose()
    });
    found.with_context(|| format!("{} {} after {limit:?}: {last:?}", side.name, side.topic))?
}

/// The result of comparing a compacted topic with its mirror.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactedComparison {
    /// The offsets at which both logs have a record.
    pub at_both: u64,
    pub only_at_source: u64,
    pub only_at_mirror: u64,
    pub keys: usize,
}

/// Compares two copies of a log that were compacted independently. It checks that:
///
/// - the log end offsets are equal;
/// - records that both logs have are identical;
/// - a record that only one log has is a tombstone, or the other log dropped it for a newer record with the
///   same key;
/// - the latest value of each key is the same.
pub fn check_compacted(source: &LogImage, mirror: &LogImage) -> Result<CompactedComparison> {
    ensure!(source.end == mirror.end, "log end {} at the source, {} at the mirror", source.end, mirror.end);
    ensure!(source.open.is_empty(), "transactions are open at {:?}", source.open);
    ensure!(mirror.transactional == 0, "{} transactional batches at the mirror", mirror.transactional);
    let mut agreed = CompactedComparison::default();
    for (offset, record) in &source.records {
        match mirror.records.get(offset) {
            Some(other) => {
                check_same_record(record, other).with_context(|| format!("offset {offset}"))?;
                agreed.at_both += 1;
            }
            None => {
                check_compacted_away(source, *offset, mirror).context("the mirror lacks it")?;
                agreed.only_at_source += 1;
            }
        }
    }
    for offset in mirror.records.keys().filter(|offset| !source.records.contains_key(offset)) {
        check_compacted_away(mirror, *offset, source).context("only the mirror has it")?;
        agreed.only_at_mirror += 1;
    }
    let (ours, theirs) = (latest_offsets_by_key(source)?, latest_offsets_by_key(mirror)?);
    for key in ours.keys().chain(theirs.keys()) {
        let places = (ours.get(key), theirs.get(key));
        let key = key.escape_ascii();
        ensure!(places.0 == places.1, "{key} stands at {:?}, at the mirror at {:?}", places.0, places.1);
    }
    agreed.keys = ours.len();
    Ok(agreed)
}

/// Checks that the mirror keeps tombstones for its own `delete.retention.ms`, regardless of the time that
/// passed at the source. The period starts when the mirror's cleaner first sees a tombstone, which is after
/// `earliest_known_ms`. Returns the number of batches with a delete horizon.
pub fn check_horizons(mirror: &LogImage, begun_ms: i64, retention_ms: i64) -> Result<usize> {
    for (offset, (horizon_ms, _)) in &mirror.horizons {
        let early_ms = begun_ms + retention_ms - horizon_ms;
        ensure!(
            early_ms <= 0,
            "tombstones of the batch at {offset} may go {early_ms} ms early at the mirror"
        );
    }
    Ok(mirror.horizons.len())
}

/// Checks that compaction explains why `other` lacks the record that `holder` has at `offset`.
fn check_compacted_away(holder: &LogImage, offset: i64, other: &LogImage) -> Result<()> {
    let record = &holder.records[&offset];
    let key = record.key.as_deref().context("a record without a key")?;
    let newer = other.records.range(offset + 1..).any(|(_, record)| record.key.as_deref() == Some(key));
    // The newer record may be a tombstone that `other` has already removed.
    let newer =
        newer || holder.records.range(offset + 1..).any(|(_, record)| record.key.as_deref() == Some(key));
    if record.value.is_none() || newer {
        return Ok(());
    }
    bail!("partition {}, offset {offset}: the newest of key {}", holder.partition, key.escape_ascii())
}

/// Returns the offset of the latest value of each key that is not deleted.
fn latest_offsets_by_key(image: &LogImage) -> Result<BTreeMap<Vec<u8>, i64>> {
    let mut standing = BTreeMap::new();
    for (offset, record) in &image.records {
        let key = record.key.clone().with_context(|| format!("no key at offset {offset}"))?;
        match record.value {
            Some(_) => standing.insert(key, *offset),
            None => standing.remove(&key),
        };
    }
    Ok(standing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::wire::RawRecord;

    fn image(records: &[(i64, &str, Option<&str>)]) -> LogImage {
        let bytes = |text: &str| text.as_bytes().to_vec();
        let record = |(offset, key, value): &(i64, &str, Option<&str>)| {
            let (key, value) = (Some(bytes(key)), value.map(bytes));
            (*offset, RawRecord { offset: *offset, timestamp_ms: 1, key, value, headers: Vec::new() })
        };
        LogImage { end: 10, records: records.iter().map(record).collect(), ..LogImage::default() }
    }

    #[test]
    fn one_in_ten_is_one_of_the_first_ten() {
        let of = |share| (0..20).filter(|index| is_nth(*index, share)).collect::<Vec<u32>>();
        assert_eq!((of(0.1), of(0.0), of(1.0).len()), (vec![1, 11], vec![], 20));
    }

    #[test]
    fn compacted_records_are_not_a_difference() {
        let source = image(&[(1, "a", Some("1")), (4, "b", Some("2")), (7, "a", Some("3"))]);
        let mirror = image(&[(2, "c", None), (4, "b", Some("2")), (7, "a", Some("3"))]);
        let agreed = check_compacted(&source, &mirror).unwrap();
        assert_eq!((agreed.at_both, agreed.only_at_source, agreed.only_at_mirror, agreed.keys), (2, 1, 1, 2));
    }

    #[test]
    fn reports_missing_or_different_latest_record() {
        let source = image(&[(1, "a", Some("1")), (4, "b", Some("2"))]);
        let check =
            |mirror| check_compacted(&source, &mirror).map(drop).map_err(|error| format!("{error:#}"));
        assert!(check(image(&[(1, "a", Some("1"))])).unwrap_err().contains("the mirror lacks it"));
        let one_up = image(&[(1, "a", Some("1")), (5, "b", Some("2"))]);
        assert!(check(one_up).unwrap_err().contains("only the mirror has it"));
        let another = image(&[(1, "a", Some("1")), (4, "b", Some("3"))]);
        assert!(check(another).unwrap_err().contains("another value"));
        let more = image(&[(1, "a", Some("1")), (4, "b", Some("2")), (6, "d", Some("2"))]);
        assert!(check(more).unwrap_err().contains("only the mirror has it"));
        // The key is deleted only at the mirror.
        let deleted = image(&[(1, "a", Some("1")), (4, "b", Some("2")), (6, "b", None)]);
        assert!(check(deleted).unwrap_err().contains("b stands at"));
    }
}
