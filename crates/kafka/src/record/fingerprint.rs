//! Identifies one record in a few bytes, so that a later read can tell whether the log still has it.
//!
//! A fingerprint does not depend on the batch around the record. Compaction rewrites batches, and some brokers
//! build new ones for each fetch.

use bytes::Bytes;

use crate::record::batch::{self, RawBatch};
use crate::record::checksum;
use crate::record::filler::is_filler;
use crate::record::records::{Records, decompress};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFingerprint {
    pub offset: i64,
    timestamp_ms: i64,
    /// The CRC32C of the key, the value and the headers.
    body_crc: u32,
}

impl RecordFingerprint {
    /// Returns the fingerprint of the batch's last record below `end`. Markers, fillers and unreadable batches
    /// have none.
    pub fn last_of(batch: &RawBatch, end: i64) -> Option<Self> {
        if !batch.header.has_data() {
            return None;
        }
        let plain = decompress(batch).ok()?;
        let records = Records::new(&batch.header, &plain).ok()?.map_while(Result::ok);
        let last = records.filter(|record| record.offset < end && !is_filler(record)).last()?;
        Some(Self {
            offset: last.offset,
            timestamp_ms: last.timestamp_ms,
            body_crc: checksum::crc32c(last.body),
        })
    }

    /// Works like [`last_of`](Self::last_of) on fetched bytes. It decodes only one batch.
    pub fn last_in(records: &Bytes, end: i64) -> Option<Self> {
        let (mut at, mut last_at) = (0, None);
        while let Some((Ok(total_bytes), 2)) = batch::size_and_magic_at(records, at)
            && let Some(bytes) = records.get(at..at + total_bytes)
        {
            let header = batch::parse(bytes);
            if header.base_offset < end && header.has_data() {
                last_at = Some(at);
            }
            at += total_bytes;
        }
        Self::last_of(&batch::at_or_after(&records.slice(last_at?..), i64::MIN)?, end)
    }

    /// Returns true if the fetched bytes have another record at this offset. A missing record proves nothing,
    /// because compaction may have removed it.
    pub fn is_contradicted_by(&self, records: &Bytes) -> bool {
        let Some(batch) = batch::containing(records, self.offset) else { return false };
        let found = Self::last_of(&batch, self.offset.saturating_add(1));
        found.filter(|found| found.offset == self.offset).is_some_and(|found| {
            // With LogAppendTime, the timestamp belongs to the batch.
            let has_other_time =
                found.timestamp_ms != self.timestamp_ms && !batch.header.is_log_append_time();
            found.body_crc != self.body_crc || has_other_time
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::batch::CONTROL_BIT;
    use crate::record::batch::tests::{batch, update_crc};
    use crate::record::records::put_record;

    /// Builds a batch with one record for each byte of `values`. A space is a record that compaction removed.
    fn records(offset: i64, timestamp_delta: i64, values: &str) -> Vec<u8> {
        let (mut payload, mut count) = (Vec::new(), 0i32);
        for (delta, value) in (0..).zip(values.bytes()).filter(|(_, value)| *value != b' ') {
            put_record(&mut payload, 0, timestamp_delta, delta, &[1, 2, value, 0]);
            count += 1;
        }
        let mut bytes = batch(offset, values.len() as i32, 0, &payload);
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        update_crc(&mut bytes);
        bytes
    }

    #[test]
    fn the_last_record_is_found_before_markers_and_a_truncated_batch() {
        let mut log =
            [records(0, 0, "ab"), records(2, 0, "cd"), batch(4, 1, CONTROL_BIT, b""), records(5, 0, "e")]
                .concat();
        log.pop();
        let log = Bytes::from(log);
        let last = |end| RecordFingerprint::last_in(&log, end).map(|found| found.offset);
        assert_eq!([9, 3, 2, 0].map(last), [Some(3), Some(2), Some(1), None]);
    }

    #[test]
    fn only_another_record_at_the_same_offset_contradicts() {
        let fingerprint = RecordFingerprint::last_in(&records(0, 0, "abc").into(), 3).unwrap();
        for (log, contradicts, what) in [
            (records(0, 0, "abc"), false, "the same batch"),
            (records(1, 0, "bcd"), false, "another batch around the record"),
            (records(0, 0, "ab "), false, "a compacted record"),
            (records(3, 0, "d"), false, "a compacted batch"),
            (Vec::new(), false, "an empty response"),
            (records(0, 0, "abx"), true, "another value"),
            (records(0, 1, "abc"), true, "another timestamp"),
        ] {
            assert_eq!(fingerprint.is_contradicted_by(&log.into()), contradicts, "{what}");
        }
    }
}
