//! Loads a changelog, and waits until the broker's cleaner has left a scattered third of its records. All
//! partitions receive the same batches.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::batch::{self, CODEC_NONE, keyed_record, plain, record_count};
use crate::load::{Shape, Written, await_response, now_ms};
use crate::offsets::send;
use crate::wire::{Connection, FetchLimits, parse_fetch, read_frame};

/// This many records fill a batch of 16 KiB.
const BATCH_RECORDS: i32 = 72;
/// The age of the first batch. It exceeds the topic's `segment.ms`, so that a current record rolls the segment.
const AGE_MS: i64 = 6 * 60 * 1000;
/// The cleaner needs seconds for a gigabyte on an idle machine.
const CLEAN_LIMIT: Duration = Duration::from_secs(180);
/// Each poll reads a whole partition.
const CLEAN_POLL: Duration = Duration::from_secs(1);
const FETCH_LIMITS: FetchLimits = FetchLimits { bytes_max: 8 << 20, partition_bytes_max: 8 << 20 };

/// The keys of one partition. A key repeats until one of its records is chosen to survive compaction.
#[derive(Debug, Default)]
struct Keys {
    survivors: u64,
    removed: u64,
    gaps: u64,
    is_in_gap: bool,
}

impl Keys {
    fn next_key(&mut self, survives: bool) -> String {
        let key = format!("row-{:010}", self.survivors);
        self.survivors += u64::from(survives);
        self.removed += u64::from(!survives);
        self.gaps += u64::from(!survives && !self.is_in_gap);
        self.is_in_gap = !survives;
        key
    }

    /// Returns a batch in which one of `one_in` records survives on average.
    fn next_batch(&mut self, count: i32, one_in: u32, timestamp_ms: i64, rng: &mut StdRng) -> Vec<u8> {
        let mut records = Vec::new();
        for delta in 0..count {
            let key = self.next_key(rng.random_ratio(1, one_in));
            records.extend(keyed_record(Some(key.as_bytes()), &Shape::Compacted.value(rng), delta.into()));
        }
        plain(&records, count, CODEC_NONE, timestamp_ms)
    }
}

/// Writes at least `bytes`, and returns the contents after compaction.
pub fn load(
    mut connection: Connection,
    topic: &str,
    partitions: i32,
    bytes: u64,
    rng: &mut StdRng,
) -> Result<Written> {
    let mut append = |batch: &[u8]| {
        send(&mut connection, topic, partitions, batch)?;
        await_response(&mut connection, topic)
    };
    let (mut keys, mut sent_bytes, copies) = (Keys::default(), 0, partitions as u64);
    while sent_bytes < bytes {
        let batch = keys.next_batch(BATCH_RECORDS, 3, now_ms()? - AGE_MS, rng);
        append(&batch)?;
        sent_bytes += batch.len() as u64 * copies;
    }
    // The cleaner ignores the active segment. The first record ends the last gap, and the second rolls the segment.
    append(&keys.next_batch(1, 1, now_ms()? - AGE_MS, rng))?;
    append(&keys.next_batch(1, 1, now_ms()?, rng))?;
    let raw_bytes = (0..partitions)
        .map(|partition| await_compaction(&mut connection, topic, partition, &keys))
        .sum::<Result<u64>>()?;
    Ok(Written {
        records: keys.survivors * copies,
        empty_offsets: keys.removed * copies,
        gaps: keys.gaps * copies,
        raw_bytes,
        stored_bytes: raw_bytes,
    })
}

/// Waits until the partition has only the surviving records, and returns its size in bytes.
fn await_compaction(connection: &mut Connection, topic: &str, partition: i32, keys: &Keys) -> Result<u64> {
    let (deadline, wanted) = (Instant::now() + CLEAN_LIMIT, keys.survivors);
    loop {
        let (records, bytes) = count(connection, topic, partition, (wanted + keys.removed) as i64)?;
        if records == wanted {
            return Ok(bytes);
        }
        ensure!(
            Instant::now() < deadline,
            "{topic}-{partition} has {records} records instead of {wanted} after {CLEAN_LIMIT:?}"
        );
        std::thread::sleep(CLEAN_POLL);
    }
}

/// Returns the number of records and bytes below the offset `end`.
fn count(connection: &mut Connection, topic: &str, partition: i32, end: i64) -> Result<(u64, u64)> {
    let (mut records, mut bytes, mut offset, mut response) = (0, 0, 0, Vec::new());
    while offset < end {
        connection.send_fetch(topic, &[(partition, offset)], FETCH_LIMITS)?;
        read_frame(&mut connection.stream, &mut response).context("receive a fetch")?;
        let fetched = parse_fetch(&response)?.pop().context("the Fetch response has no partition")?;
        let batches = batch::find(&response, fetched.range, 0, offset);
        offset = batches
            .last()
            .with_context(|| format!("{topic}-{partition} has no batch at {offset}"))?
            .next_offset;
        for batch in batches {
            bytes += batch.range.len() as u64;
            records += record_count(&response[batch.range]) as u64;
        }
    }
    Ok((records, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_survives_exactly_if_its_key_does_not_repeat() {
        let survives = [false, false, true, true, false, true];
        let mut keys = Keys::default();
        let written = survives.map(|survives| keys.next_key(survives));
        for (at, key) in written.iter().enumerate() {
            assert_eq!(!written[at + 1..].contains(key), survives[at], "offset {at}");
        }
        assert_eq!((keys.survivors, keys.removed, keys.gaps), (3, 3, 2));
    }
}
