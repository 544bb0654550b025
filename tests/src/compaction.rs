//! Compacted topics: a live load whose keys are written over and over, logs that lost records for it, and what
//! may differ between two logs that are compacted each in its own time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::compare::Side;
use crate::image::{Image, check_same_record};
use crate::load::{LoadReport, PROFILES, Profile, Record, Sender, all_acknowledged, every_profile};
use crate::poll_until;
use crate::transactions::Transactor;
use crate::wire::Marker;

/// Cleaners that always find something to do.
pub const BROKER_PROPERTIES: [(&str, &str); 2] =
    [("log.cleaner.backoff.ms", "200"), ("log.cleaner.min.cleanable.ratio", "0.01")];
/// Segments end after a second, so that all but the newest records are compacted.
pub const TOPIC_CONFIGS: [(&str, &str); 3] =
    [("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0.01"), ("retention.ms", "-1")];

/// Between two bursts, each by a producer that ends with it.
const PAUSE: Duration = Duration::from_millis(300);
const BURST_RECORDS: std::ops::RangeInclusive<u32> = 20..=80;
const KEYS: u32 = 60;
/// Of the records: with a key that never comes again.
const UNIQUE_SHARE: f64 = 0.05;
const TOMBSTONE_SHARE: f64 = 0.15;
/// Of the bursts: each record in a batch of its own.
const SINGLE_SHARE: f64 = 0.25;
const COMPACTED_POLL: Duration = Duration::from_secs(1);

/// How bursts are written.
#[derive(Clone, Copy, Debug)]
pub struct Manner {
    /// As librdkafka calls it; without one, each burst draws another.
    pub codec: Option<&'static str>,
    /// Of the bursts.
    pub transactional_share: f64,
    /// Of those.
    pub aborted_share: f64,
}

/// Some of everything.
pub const MIXED: Manner = Manner { codec: None, transactional_share: 0.2, aborted_share: 0.3 };

/// A running load; dropping it stops it.
#[derive(Debug)]
pub struct KeyedLoad {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<u64>>>,
}

impl KeyedLoad {
    /// Bursts for every partition of each topic in turn.
    pub fn start(bootstrap: &str, topics: &[(&str, Manner)], partitions: i32, seed: u64) -> KeyedLoad {
        let stop: Arc<AtomicBool> = Arc::default();
        let worker = Worker {
            bootstrap: bootstrap.to_owned(),
            topics: topics.iter().map(|(topic, manner)| ((*topic).to_owned(), *manner)).collect(),
            partitions,
            rng: StdRng::seed_from_u64(seed),
            unique: 0,
            transactions: BTreeMap::new(),
            stop: stop.clone(),
        };
        KeyedLoad { stop, thread: Some(std::thread::spawn(move || worker.run())) }
    }

    /// How many records were written.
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
    topics: Vec<(String, Manner)>,
    partitions: i32,
    rng: StdRng,
    unique: u64,
    /// By topic, how many there were.
    transactions: BTreeMap<String, u32>,
    stop: Arc<AtomicBool>,
}

impl Worker {
    fn run(mut self) -> Result<u64> {
        let mut written = 0;
        for (topic, manner) in self.topics.clone().iter().cycle() {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            written += match self.rng.random_bool(manner.transactional_share) {
                true => self.transaction(topic, *manner)?,
                false => self.burst(topic, *manner)?,
            };
            std::thread::sleep(PAUSE);
        }
        Ok(written)
    }

    fn profile(&mut self, manner: Manner) -> Profile {
        let mut profiles = every_profile();
        profiles.retain(|profile| manner.codec.is_none_or(|codec| profile.codec == codec));
        profiles[self.rng.random_range(0..profiles.len())]
    }

    fn burst(&mut self, topic: &str, manner: Manner) -> Result<u64> {
        let report: Arc<Mutex<LoadReport>> = Arc::default();
        let mut profile = self.profile(manner);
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

    fn transaction(&mut self, topic: &str, manner: Manner) -> Result<u64> {
        let profile = self.profile(manner);
        let mut producer = Transactor::new(&self.bootstrap, topic, &format!("{topic}-keyed"), profile)?;
        producer.begin()?;
        for partition in 0..self.partitions {
            for _ in 0..self.rng.random_range(BURST_RECORDS) {
                let record = self.record();
                producer.send(partition, &record)?;
            }
        }
        let count = self.transactions.entry(topic.to_owned()).or_default();
        let is_aborted = is_nth(*count, manner.aborted_share);
        *count += 1;
        producer.end(if is_aborted { Marker::Abort } else { Marker::Commit })
    }

    /// A record as any load has it, but for its key.
    fn record(&mut self) -> Record {
        let mut record = Record::draw(&mut self.rng, 0);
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
        // Out of order they would keep segments from ending.
        record.timestamp_ms = None;
        record
    }
}

/// As consumer groups commit to `__consumer_offsets`: so many tiny records of a few keys, of which compaction leaves one each.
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

/// So many of a row, evenly, one of the first few among them: where one in ten was drawn, some topics had none.
fn is_nth(index: u32, share: f64) -> bool {
    const EARLY: f64 = 0.85;
    let before = |count: u32| (f64::from(count) * share + EARLY).floor();
    before(index + 1) > before(index)
}

/// What compaction has left behind in a topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traces {
    pub records: usize,
    /// Ranges that no batch covers.
    pub holes: usize,
    pub thinned: usize,
    /// Of those.
    pub thinned_compressed: usize,
    pub emptied: u64,
    /// Batches with tombstones that the cleaner has seen and not thinned.
    pub stamped_whole: usize,
}

impl Traces {
    pub fn are_of_every_kind(&self) -> bool {
        [self.holes, self.thinned_compressed, self.stamped_whole].iter().all(|count| *count > 0)
            && self.emptied > 0
    }

    pub fn of(images: &[Image]) -> Traces {
        images.iter().fold(Traces::default(), |sum, image| Traces {
            records: sum.records + image.records.len(),
            holes: sum.holes + image.holes.len(),
            thinned: sum.thinned + image.thinned.len(),
            thinned_compressed: sum.thinned_compressed
                + image.thinned.iter().filter(|codec| **codec != 0).count(),
            emptied: sum.emptied + image.emptied,
            stamped_whole: sum.stamped_whole
                + image.horizons.values().filter(|(_, is_whole)| *is_whole).count(),
        })
    }
}

/// Waits until traces of compaction are such that `enough` holds.
pub fn wait_compacted(side: &Side, limit: Duration, enough: impl Fn(&Traces) -> bool) -> Result<Traces> {
    let mut last = Traces::default();
    let found = poll_until(limit, COMPACTED_POLL, || {
        let images = Image::read_all(side);
        let traces = images.map(|images| Traces::of(&images));
        traces
            .map(|traces| {
                last = traces;
                enough(&traces).then_some(traces)
            })
            .transpose()
    });
    found.with_context(|| format!("{} {} after {limit:?}: {last:?}", side.name, side.topic))?
}

/// What was found at both ends of a compacted mirror.
#[derive(Clone, Copy, Debug, Default)]
pub struct Agreed {
    /// Offsets with a record at both ends.
    pub at_both: u64,
    pub only_at_source: u64,
    pub only_at_mirror: u64,
    pub keys: usize,
}

/// Two logs that were the same and were compacted apart: ends are equal; records at both ends are the same; one
/// that only one end has, the other gave up for a newer one of its key, or as a tombstone; and what stands
/// for each key at the end is the same.
pub fn check_compacted(source: &Image, mirror: &Image) -> Result<Agreed> {
    ensure!(source.end == mirror.end, "log end {} at the source, {} at the mirror", source.end, mirror.end);
    ensure!(source.open.is_empty(), "transactions are open at {:?}", source.open);
    ensure!(mirror.transactional == 0, "{} transactional batches at the mirror", mirror.transactional);
    let mut agreed = Agreed::default();
    for (offset, record) in &source.records {
        match mirror.records.get(offset) {
            Some(other) => {
                check_same_record(record, other).with_context(|| format!("offset {offset}"))?;
                agreed.at_both += 1;
            }
            None => {
                check_given_up(source, *offset, mirror).context("the mirror lacks it")?;
                agreed.only_at_source += 1;
            }
        }
    }
    for offset in mirror.records.keys().filter(|offset| !source.records.contains_key(offset)) {
        check_given_up(mirror, *offset, source).context("only the mirror has it")?;
        agreed.only_at_mirror += 1;
    }
    let (ours, theirs) = (standing(source)?, standing(mirror)?);
    for key in ours.keys().chain(theirs.keys()) {
        let places = (ours.get(key), theirs.get(key));
        let key = key.escape_ascii();
        ensure!(places.0 == places.1, "{key} stands at {:?}, at the mirror at {:?}", places.0, places.1);
    }
    agreed.keys = ours.len();
    Ok(agreed)
}

/// Tombstones stay at the mirror for its own `delete.retention.ms`, counted from when its own cleaner saw them,
/// which was after `begun_ms`: a reader there has that time, whatever passed at the source. Returns how many
/// batches wait so.
pub fn check_horizons(mirror: &Image, begun_ms: i64, retention_ms: i64) -> Result<usize> {
    for (offset, (horizon_ms, _)) in &mirror.horizons {
        let early_ms = begun_ms + retention_ms - horizon_ms;
        ensure!(
            early_ms <= 0,
            "tombstones of the batch at {offset} may go {early_ms} ms early at the mirror"
        );
    }
    Ok(mirror.horizons.len())
}

/// `other` may lack the record that `holder` has at `offset`.
fn check_given_up(holder: &Image, offset: i64, other: &Image) -> Result<()> {
    let record = &holder.records[&offset];
    let key = record.key.as_deref().context("a record without a key")?;
    let newer = other.records.range(offset + 1..).any(|(_, record)| record.key.as_deref() == Some(key));
    // The newer one may be a tombstone that has gone since.
    let newer =
        newer || holder.records.range(offset + 1..).any(|(_, record)| record.key.as_deref() == Some(key));
    if record.value.is_none() || newer {
        return Ok(());
    }
    bail!("partition {}, offset {offset}: the newest of key {}", holder.partition, key.escape_ascii())
}

/// Where the newest value of each key stands, but of those that are deleted.
fn standing(image: &Image) -> Result<BTreeMap<Vec<u8>, i64>> {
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
    use crate::wire::RawRecord;

    fn image(records: &[(i64, &str, Option<&str>)]) -> Image {
        let bytes = |text: &str| text.as_bytes().to_vec();
        let record = |(offset, key, value): &(i64, &str, Option<&str>)| {
            let (key, value) = (Some(bytes(key)), value.map(bytes));
            (*offset, RawRecord { offset: *offset, timestamp_ms: 1, key, value, headers: Vec::new() })
        };
        Image { end: 10, records: records.iter().map(record).collect(), ..Image::default() }
    }

    #[test]
    fn one_in_ten_is_one_of_the_first_ten() {
        let of = |share| (0..20).filter(|index| is_nth(*index, share)).collect::<Vec<u32>>();
        assert_eq!((of(0.1), of(0.0), of(1.0).len()), (vec![1, 11], vec![], 20));
    }

    #[test]
    fn what_compaction_may_take_is_no_difference() {
        let source = image(&[(1, "a", Some("1")), (4, "b", Some("2")), (7, "a", Some("3"))]);
        let mirror = image(&[(2, "c", None), (4, "b", Some("2")), (7, "a", Some("3"))]);
        let agreed = check_compacted(&source, &mirror).unwrap();
        assert_eq!((agreed.at_both, agreed.only_at_source, agreed.only_at_mirror, agreed.keys), (2, 1, 1, 2));
    }

    #[test]
    fn a_newest_record_that_is_missing_elsewhere_or_another_is_told() {
        let source = image(&[(1, "a", Some("1")), (4, "b", Some("2"))]);
        let told = |mirror| check_compacted(&source, &mirror).map(drop).map_err(|error| format!("{error:#}"));
        assert!(told(image(&[(1, "a", Some("1"))])).unwrap_err().contains("the mirror lacks it"));
        let one_up = image(&[(1, "a", Some("1")), (5, "b", Some("2"))]);
        assert!(told(one_up).unwrap_err().contains("only the mirror has it"));
        let another = image(&[(1, "a", Some("1")), (4, "b", Some("3"))]);
        assert!(told(another).unwrap_err().contains("another value"));
        let more = image(&[(1, "a", Some("1")), (4, "b", Some("2")), (6, "d", Some("2"))]);
        assert!(told(more).unwrap_err().contains("only the mirror has it"));
        // Deleted at the mirror alone.
        let deleted = image(&[(1, "a", Some("1")), (4, "b", Some("2")), (6, "b", None)]);
        assert!(told(deleted).unwrap_err().contains("b stands at"));
    }
}
