//! Writes edge-case records with every codec, with and without idempotence. A census by the raw reader
//! confirms that a topic contains all the cases.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rdkafka::message::{Header, OwnedHeaders};

use crate::load::{LoadReport, Profile, Record, Sender, all_acknowledged, every_profile};
use crate::verify::wire::{RawBatch, RawReader, RawRecord};

/// A timestamp in 1971. Brokers expire the producer state for records this old.
pub const LONG_AGO_MS: i64 = 31_536_000_000 + 86_400_000;
/// A timestamp in 2100. Brokers reject it unless the topic allows it.
pub const FAR_AHEAD_MS: i64 = 4_102_444_800_000 + 86_400_000;

/// The size of the largest value. Its batch is larger by less than [`LARGE_ROOM_BYTES`].
pub const LARGE_VALUE_BYTES: usize = 8 * 1024 * 1024;
pub const LARGE_ROOM_BYTES: usize = 64 * 1024;
/// The size of the large value's compressible part. Without it, librdkafka would send the batch uncompressed.
const LARGE_TAIL_BYTES: usize = LARGE_VALUE_BYTES / 16;

/// The number of tiny records that are queued at once, so that they fill a few large batches.
const TINY_RECORDS: usize = 6_000;
/// This step does not divide the number of combinations of timestamps and headers, so all of them occur.
const ALONE_EVERY: usize = 7;
const FULL_BATCH_RECORDS_MIN: i32 = 1_000;

const WIDEST_MS: &str = "9223372036854775807";
/// The configs that make a topic accept and keep records with any timestamp.
pub const TOPIC_CONFIGS: [(&str, &str); 3] = [
    // Time-based retention would delete the old records at different times in the two clusters.
    ("retention.ms", "-1"),
    ("message.timestamp.before.max.ms", WIDEST_MS),
    ("message.timestamp.after.max.ms", WIDEST_MS),
];

/// Returns a limit that fits the largest batch, for `max.message.bytes` or a broker's `message.max.bytes`.
pub fn batch_bytes_max() -> String {
    (LARGE_VALUE_BYTES + LARGE_ROOM_BYTES).to_string()
}

/// Writes every kind of record to `partitions` with all profiles concurrently. Returns the number of records.
pub fn write_every_shape(bootstrap: &str, topic: &str, partitions: Range<i32>, seed: u64) -> Result<u64> {
    let report: Arc<Mutex<LoadReport>> = Arc::default();
    let large_go_to = partitions.clone().cycle();
    std::thread::scope(|scope| {
        let mut writers = Vec::new();
        for (profile, large_to) in every_profile().into_iter().zip(large_go_to) {
            let (report, partitions) = (report.clone(), partitions.clone());
            writers.push(scope.spawn(move || {
                let sender = Sender::new(bootstrap, topic, profile, report.clone())?;
                write_together(&sender, partitions, large_to, seed)?;
                let alone = Profile { batch_records_max: 1, ..profile };
                write_alone(&Sender::new(bootstrap, topic, alone, report)?, large_to)
            }));
        }
        for writer in writers {
            writer.join().map_err(|_| anyhow::anyhow!("a writer panicked"))??;
        }
        Ok::<(), anyhow::Error>(())
    })?;
    Ok(all_acknowledged(&report)?.total())
}

/// Writes all small records to each partition, and the large record and many tiny records to `large_to`.
fn write_together(sender: &Sender, partitions: Range<i32>, large_to: i32, seed: u64) -> Result<()> {
    for partition in partitions {
        for record in small_records() {
            sender.send(partition, &record)?;
        }
    }
    sender.send(large_to, &large_record(seed))?;
    // The flush keeps the tiny records from sharing a batch with earlier records.
    sender.flush()?;
    for _ in 0..TINY_RECORDS {
        sender.send(large_to, &Record { value: Some(b"tick".to_vec()), ..Record::default() })?;
    }
    sender.flush()
}

/// Writes a sample of the small records, each in its own batch.
fn write_alone(sender: &Sender, partition: i32) -> Result<()> {
    for record in small_records().iter().step_by(ALONE_EVERY) {
        sender.send(partition, record)?;
    }
    sender.flush()
}

/// Returns every combination of null, empty, one-byte and longer keys and values, with and without headers, and with
/// past, current and future timestamps.
fn small_records() -> Vec<Record> {
    let texts = [None, Some(Vec::new()), Some(vec![7]), Some(b"lockstep".repeat(40))];
    let mut records = Vec::new();
    for key in &texts {
        for value in &texts {
            for timestamp_ms in [None, Some(LONG_AGO_MS), Some(FAR_AHEAD_MS)] {
                for headers in [None, Some(headers())] {
                    records.push(Record { key: key.clone(), value: value.clone(), headers, timestamp_ms });
                }
            }
        }
    }
    records
}

/// Returns headers with a null, an empty and an ordinary value. One name occurs twice, as Kafka allows.
fn headers() -> OwnedHeaders {
    OwnedHeaders::new()
        .insert(Header { key: "trace", value: None::<&[u8]> })
        .insert(Header { key: "trace", value: Some(&b""[..]) })
        .insert(Header { key: "überschrift", value: Some(&b"7"[..]) })
}

fn large_record(seed: u64) -> Record {
    let mut value = vec![0; LARGE_VALUE_BYTES];
    StdRng::seed_from_u64(seed).fill_bytes(&mut value[..LARGE_VALUE_BYTES - LARGE_TAIL_BYTES]);
    Record { key: Some(b"large".to_vec()), value: Some(value), ..Record::default() }
}

/// Counts of the kinds of records and batches in a topic.
#[derive(Clone, Debug, Default)]
pub struct Census {
    pub empty_partitions: u32,
    /// The codec ids of batches from non-idempotent producers.
    pub codecs_plain: BTreeSet<i16>,
    pub codecs_idempotent: BTreeSet<i16>,
    /// Codecs of batches with a large record.
    pub codecs_large: BTreeSet<i16>,
    pub batches_of_one: u64,
    pub records_in_a_batch_max: i32,
    pub null_keys: u64,
    pub null_values: u64,
    pub empty_values: u64,
    pub values_of_one_byte: u64,
    pub with_headers: u64,
    pub long_ago: u64,
    pub far_ahead: u64,
}

impl Census {
    pub fn take(bootstrap: &str, topic: &str) -> Result<Census> {
        let mut census = Census::default();
        let mut reader = RawReader::new(bootstrap)?;
        for (partition, (start, end)) in reader.ends(topic)? {
            census.empty_partitions += u32::from(start == end);
            for batch in reader.batches(topic, partition, start..end) {
                census.add(&batch?)?;
            }
        }
        Ok(census)
    }

    fn add(&mut self, batch: &RawBatch) -> Result<()> {
        let codecs = if batch.producer_id < 0 { &mut self.codecs_plain } else { &mut self.codecs_idempotent };
        codecs.insert(batch.codec());
        self.batches_of_one += u64::from(batch.record_count == 1);
        self.records_in_a_batch_max = self.records_in_a_batch_max.max(batch.record_count);
        for record in batch.records()? {
            self.add_record(&record, batch.codec());
        }
        Ok(())
    }

    fn add_record(&mut self, record: &RawRecord, codec: i16) {
        let value_bytes = record.value.as_ref().map(Vec::len);
        self.null_keys += u64::from(record.key.is_none());
        self.null_values += u64::from(value_bytes.is_none());
        self.empty_values += u64::from(value_bytes == Some(0));
        self.values_of_one_byte += u64::from(value_bytes == Some(1));
        self.with_headers += u64::from(!record.headers.is_empty());
        self.long_ago += u64::from(record.timestamp_ms == LONG_AGO_MS);
        self.far_ahead += u64::from(record.timestamp_ms == FAR_AHEAD_MS);
        if value_bytes.is_some_and(|bytes| bytes >= LARGE_VALUE_BYTES) {
            self.codecs_large.insert(codec);
        }
    }

    /// Fails if a kind of record is missing, because the test would then not cover it.
    pub fn check_every_shape(&self) -> Result<()> {
        let all: BTreeSet<i16> = (0..5).collect();
        for codecs in [&self.codecs_plain, &self.codecs_idempotent, &self.codecs_large] {
            ensure!(*codecs == all, "not every codec in {self:#?}");
        }
        ensure!(self.records_in_a_batch_max >= FULL_BATCH_RECORDS_MIN, "no large batch in {self:#?}");
        let found = [
            self.batches_of_one,
            self.null_keys,
            self.null_values,
            self.empty_values,
            self.values_of_one_byte,
            self.with_headers,
            self.long_ago,
            self.far_ahead,
        ];
        ensure!(found.iter().all(|count| *count > 0), "a shape is missing in {self:#?}");
        Ok(())
    }
}
