//! Rewrites the producer ids and wall-clock timestamps in encoded record batches, because they differ between
//! two clusters. All other bytes stay unchanged. Truncated and corrupt batches are supported.

use bytes::{Bytes, BytesMut};
use test_client::batch::{
    CONTROL, CRC_AT, CRC_START, HEADER_BYTES, LOG_APPEND_TIME, OVERHEAD_BYTES, update_checksum,
};

const BASE_TIMESTAMP_AT: usize = 27;
const MAX_TIMESTAMP_AT: usize = 35;
const PRODUCER_ID_AT: usize = 43;

/// Replaces placeholders with a cluster's own producer ids. A valid checksum stays valid.
pub fn localised(records: &Bytes, own: impl Fn(i64) -> i64) -> Bytes {
    let mut out = BytesMut::from(&records[..]);
    each_batch(&mut out, |batch, whole| {
        let mark = i64_at(batch, PRODUCER_ID_AT);
        let intact = whole && is_intact(batch);
        put(batch, PRODUCER_ID_AT, &own(mark).to_be_bytes());
        if intact {
            update_checksum(batch);
        }
    });
    out.freeze()
}

/// Replaces producer ids with placeholders, and wall-clock timestamps with 0. Brokers write such timestamps
/// into markers and `LogAppendTime` batches. A valid checksum becomes 0, and an invalid one is kept.
pub fn with_placeholders(
    records: &Bytes,
    mut mark: impl FnMut(i64) -> i64,
    is_now: impl Fn(i64) -> bool,
) -> Bytes {
    let mut out = BytesMut::from(&records[..]);
    each_batch(&mut out, |batch, whole| {
        let attributes = i16::from_be_bytes([batch[21], batch[22]]);
        if !whole || is_intact(batch) {
            put(batch, CRC_AT, &[0; 4]);
        }
        let own = i64_at(batch, PRODUCER_ID_AT);
        put(batch, PRODUCER_ID_AT, &mark(own).to_be_bytes());
        let clocked: &[usize] = match (attributes & CONTROL != 0, attributes & LOG_APPEND_TIME != 0) {
            (true, _) => &[BASE_TIMESTAMP_AT, MAX_TIMESTAMP_AT],
            (_, true) => &[MAX_TIMESTAMP_AT],
            _ => &[],
        };
        for at in clocked.iter().copied() {
            if is_now(i64_at(batch, at)) {
                put(batch, at, &[0; 8]);
            }
        }
    });
    out.freeze()
}

/// Calls `act` with each batch that has a complete header. The last batch may be truncated. In a truncated header, the
/// bytes after the magic are not compared, because they may end in the middle of an id.
fn each_batch(records: &mut [u8], mut act: impl FnMut(&mut [u8], bool)) {
    let mut rest = records;
    while rest.len() >= OVERHEAD_BYTES {
        let claimed = i32::from_be_bytes([rest[8], rest[9], rest[10], rest[11]]);
        let Ok(claimed) = usize::try_from(claimed) else { return };
        let total = claimed + OVERHEAD_BYTES;
        let (batch, behind) = rest.split_at_mut(total.min(rest.len()));
        if batch.len() >= HEADER_BYTES {
            let whole = batch.len() == total;
            act(batch, whole);
        } else if batch.len() > CRC_AT {
            batch[CRC_AT..].fill(0);
        }
        rest = behind;
    }
}

fn is_intact(batch: &[u8]) -> bool {
    batch[CRC_AT..CRC_START] == crc32c::crc32c(&batch[CRC_START..]).to_be_bytes()
}

fn i64_at(batch: &[u8], at: usize) -> i64 {
    i64::from_be_bytes(std::array::from_fn(|index| batch[at + index]))
}

fn put(batch: &mut [u8], at: usize, value: &[u8]) {
    batch[at..at + value.len()].copy_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::differential::batches::{Batch, Record};

    fn batch(producer_id: i64, max_timestamp: i64, value: &[u8]) -> Bytes {
        let value = Some(value.to_vec());
        let record = Record { timestamp_delta: 0, offset_delta: 0, key: None, value, headers: 0 };
        let mut batch = Batch::new(1_000, vec![record]);
        (batch.producer_id, batch.max_timestamp, batch.flags) = (producer_id, max_timestamp, LOG_APPEND_TIME);
        batch.encode()
    }

    fn normalized(records: &Bytes) -> Bytes {
        with_placeholders(records, |_| 7, |time| time > 5_000)
    }

    #[test]
    fn normalizes_only_ids_and_wall_clock_times() {
        assert_eq!(normalized(&batch(1, 6_000, b"same")), normalized(&batch(2, 7_000, b"same")));
        assert_ne!(normalized(&batch(1, 6_000, b"same")), normalized(&batch(1, 6_000, b"sama")));
        assert_ne!(normalized(&batch(1, 4_000, b"same")), normalized(&batch(1, 4_001, b"same")));
    }

    #[test]
    fn wrong_checksum_and_truncation_stay_visible() {
        let whole = batch(1, 6_000, b"same");
        let mut corrupt = BytesMut::from(&whole[..]);
        corrupt[CRC_AT] ^= 1;
        assert_ne!(normalized(&whole), normalized(&corrupt.freeze()));
        for cut in [0, 10, 30, 62] {
            assert_ne!(normalized(&whole), normalized(&whole.slice(..cut)));
        }
    }

    #[test]
    fn replacing_an_id_preserves_checksum_validity() {
        let own = localised(&batch(1, 6_000, b"same"), |_| 9);
        assert_eq!(own, batch(9, 6_000, b"same"));
        let mut corrupt = BytesMut::from(&batch(1, 6_000, b"same")[..]);
        corrupt[CRC_AT] ^= 1;
        let own = localised(&corrupt.freeze(), |_| 9);
        assert!(!is_intact(&own));
    }
}
