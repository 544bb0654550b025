//! Supplies the max timestamp of a batch whose header lacks it.
//!
//! Older Sarama producers send -1 in that field, and Redpanda before 25.2 stores it. Apache Kafka replaces the field
//! with the newest record's timestamp (`LogValidator`). It expires the producer state by that time, and returns that
//! time for a duplicate. The append queue relies on both, so it needs the exact value and not an estimate such as the
//! base timestamp. The value is also sent, so a destination that trusts the header gets the same time.

use bytes::Bytes;

use crate::record::batch::{BatchHeader, RawBatch};
use crate::record::filler_timestamp::NO_TIMESTAMP;
use crate::record::records::{self, Records};

/// Returns the header of the intact batch in `bytes`, with the max timestamp of its records if it had none.
///
/// A batch that cannot be decoded keeps its header. It then counts as old, so it is sent with every precaution.
#[inline]
pub(super) fn complete(header: BatchHeader, bytes: &Bytes) -> BatchHeader {
    // Records without timestamps have the base timestamp -1, or 0 in a padded batch.
    if header.max_timestamp != NO_TIMESTAMP || header.base_timestamp <= 0 || !header.has_data() {
        return header;
    }
    let newest = newest_timestamp(&RawBatch { header, bytes: bytes.clone() });
    newest.map_or(header, |max_timestamp| BatchHeader { max_timestamp, ..header })
}

fn newest_timestamp(batch: &RawBatch) -> Result<i64, String> {
    let uncompressed = records::decompress(batch)?;
    let mut records = Records::new(&batch.header, &uncompressed)?.unparsed_records();
    records.try_fold(NO_TIMESTAMP, |newest, record| Ok(newest.max(record?.timestamp_ms)))
}

#[cfg(test)]
mod tests {
    use crate::record::batch;
    use crate::record::records::tests::{BatchSpec, TestRecord, source_batch_of};
    use crate::record::split::{AppendPath, Piece, split};

    #[test]
    fn a_batch_without_a_max_timestamp_is_queued_and_sent_with_that_of_its_newest_record() {
        for (attributes, times, newest) in [(0, [50, 90, 70], 90), (4, [50, 90, 70], 90), (0, [-1; 3], -1)] {
            let record =
                |(offset, timestamp_ms)| TestRecord { offset, timestamp_ms, ..TestRecord::default() };
            let records: Vec<TestRecord> = (0..).zip(times).map(record).collect();
            let spec = BatchSpec {
                base_offset: 0,
                last_offset: 2,
                attributes,
                base_timestamp: times[0],
                max_timestamp: -1,
            };
            let source = source_batch_of(spec, &records);
            let pieces = split(&source.bytes, 0, Vec::new()).pieces;
            let [Piece::Batch(queued, AppendPath::Raw)] = &pieces[..] else { panic!("{pieces:?}") };
            let sent = queued.rewrite_header(7, 0, 0);
            let sent = batch::containing(&[sent.head, sent.payload].concat().into(), 0).expect("a valid CRC");
            assert_eq!((queued.header.max_timestamp, sent.header.max_timestamp), (newest, newest));
            assert_eq!(sent.payload(), source.payload());
        }
    }
}
