//! Finds records without a key. A compacted topic rejects such records. Its log can still contain some from
//! before the topic became compacted, until the log cleaner reaches them.

use crate::record::batch::RawBatch;
use crate::record::records::{Records, decompress};

/// Returns the offsets of the batch's records that have no key, in ascending order.
///
/// # Errors
/// Returns the reason why the records cannot be read.
pub fn offsets(batch: &RawBatch) -> Result<Vec<i64>, String> {
    let plain = decompress(batch)?;
    let mut keyless = Vec::new();
    for record in Records::new(&batch.header, &plain)? {
        let record = record?;
        if record.key.is_none() {
            keyless.push(record.offset);
        }
    }
    Ok(keyless)
}

/// Returns whether an encoded record body (key, value and headers) starts with a null key.
pub fn has_null_key(body: &[u8]) -> bool {
    /// The length -1 as a zigzag varint.
    const NULL_LENGTH: u8 = 1;
    body.first() == Some(&NULL_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::records::tests::{BatchSpec, TestRecord, decode_independently, source_batch_of};
    use crate::record::split::{AppendPath, Piece, SplitOptions, split_with};

    /// Builds a batch with one record per character. `k` has a key, `e` has an empty key, and `-` has none.
    fn batch(base_offset: i64, codec: i16, keys: &str) -> (RawBatch, Vec<TestRecord>) {
        let record = |(offset, letter)| TestRecord {
            offset,
            timestamp_ms: 5_000,
            key: (letter != '-').then(|| if letter == 'e' { Vec::new() } else { b"key".to_vec() }),
            value: Some(format!("value {offset}").into_bytes()),
            headers: Vec::new(),
        };
        let records: Vec<TestRecord> = (base_offset..).zip(keys.chars()).map(record).collect();
        let last_offset = base_offset + keys.len() as i64 - 1;
        let (base_timestamp, max_timestamp) = (5_000, 5_000);
        let spec = BatchSpec { base_offset, last_offset, attributes: codec, base_timestamp, max_timestamp };
        (source_batch_of(spec, &records), records)
    }

    #[test]
    fn an_empty_key_is_a_key() {
        let (batch, _) = batch(10, 0, "-ke-");
        assert_eq!(offsets(&batch), Ok(vec![10, 13]));
        let plain = decompress(&batch).expect("uncompressed");
        let records = Records::new(&batch.header, &plain).expect("records");
        let null: Vec<bool> = records.map(|record| has_null_key(record.expect("a record").body)).collect();
        assert_eq!(null, [true, false, false, true]);
    }

    #[test]
    fn keyless_records_become_gaps_only_below_the_bound() {
        for codec in 0..5 {
            let batches = [batch(0, codec, "k--k-"), batch(5, codec, "--"), batch(7, codec, "ke")];
            let batches = [&batches[..], &[batch(9, codec, "-k-"), batch(12, codec, "-k")]].concat();
            let log: Vec<u8> = batches.iter().flat_map(|(batch, _)| batch.bytes.to_vec()).collect();
            let cut = split_with(
                &log.into(),
                0,
                Vec::new(),
                SplitOptions { keyless_below: 10, ..SplitOptions::default() },
            );
            assert_eq!((&cut.unmirrorable, cut.first_removed), (&None, None), "compaction removed nothing");
            let show = |piece: &Piece| match piece {
                Piece::Batch(batch, AppendPath::Raw) => format!("raw {}", batch.header.base_offset),
                Piece::Batch(batch, _) => batch.header.base_offset.to_string(),
                Piece::Padded(_) => panic!("padding is off"),
                Piece::Gap(gap) => format!("{}..{}", gap.from, gap.to),
            };
            let shown: Vec<String> = cut.pieces.iter().map(show).collect();
            assert_eq!(shown, ["0", "1..3", "3", "4..7", "raw 7", "9..10", "10", "raw 12"]);
            let reencoded = cut.pieces.iter().flat_map(|piece| match piece {
                Piece::Batch(batch, AppendPath::Reencoded) => decode_independently(batch),
                _ => Vec::new(),
            });
            let written = batches.into_iter().flat_map(|(_, records)| records);
            let expected: Vec<TestRecord> = written.filter(|r| [0, 3, 10, 11].contains(&r.offset)).collect();
            assert_eq!(reencoded.collect::<Vec<_>>(), expected);
        }
    }
}
