//! Compares a mirror batch with a source batch whose bytes may differ.

use kafka::record::batch::RawBatch;
use kafka::record::cleaner_filler::skip_fillers;
use kafka::record::filler::is_gap_filler;
use kafka::record::reencode::{self, RecordMismatch};
use kafka::record::split::Piece;
use kafka::record::tombstones::has_substitute;

use crate::clusters::log::invisible_tail::has_records;

/// Checks that the two batches have the same record at every offset where both have one.
///
/// Compaction may have thinned either batch, and the mirror batch may have been re-encoded. A marker or
/// filler matches where the source has no record. It also matches a transactional record, which may have been
/// aborted.
pub(crate) fn compare_batches(mirror: &RawBatch, source: &RawBatch) -> Result<(), RecordMismatch> {
    let header_fields = |batch: &RawBatch| {
        let header = &batch.header;
        (
            header.is_control(),
            header.base_offset,
            header.last_offset(),
            header.record_count,
            header.base_timestamp,
            header.max_timestamp,
        )
    };
    let is_copy = header_fields(source) == header_fields(mirror) && source.payload() == mirror.payload();
    let last = mirror.header.last_offset();
    // If the source has nothing left at these offsets, compaction has removed the records.
    if is_copy || source.header.base_offset > last || source.header.record_count == 0 {
        return Ok(());
    }
    // A marker at the source where the mirror has a record means that the source lost the record. The
    // exception is a source that used to be the mirror. Its markers replace records that were aborted in this
    // topic (ADR 15). Those records are transactional, and Lockstep's own batches never are.
    if source.header.is_control() {
        let what = "marker, where the mirror has a record,";
        // A padded batch has a filler or a hole at the marker's offset.
        let from = source.header.base_offset.max(mirror.header.base_offset);
        let has_gap = || {
            skip_fillers(mirror, from) > from
                || matches!(reencode::reencode(mirror, from).as_deref(), Ok([Piece::Gap(_), ..]))
        };
        let is_mirrored_record =
            has_records(mirror) && !mirror.header.is_transactional() && !has_gap() && !has_substitute(mirror);
        return if is_mirrored_record { Err(RecordMismatch::Differs { offset: last, what }) } else { Ok(()) };
    }
    if !mirror.header.is_control() {
        // Compare the records first. If the source is itself a mirror, its fillers are mirrored like any
        // other records.
        let same = reencode::same_records(mirror, source);
        if same.is_ok() || !is_gap_filler(mirror) {
            return same;
        }
    }
    // After a reversal, the source may have put a tombstone into a gap that the mirror has as a marker.
    if source.header.is_transactional() || has_substitute(source) {
        return Ok(());
    }
    match reencode::reencode(source, last).as_deref() {
        Ok([Piece::Gap(_), ..]) => Ok(()),
        Ok(_) => Err(RecordMismatch::Differs { offset: last, what: "record, of which the mirror has none," }),
        Err(reason) => Err(RecordMismatch::Unreadable {
            side: "source",
            base_offset: source.header.base_offset,
            reason: reason.to_owned(),
        }),
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::clusters::sequences;
    use kafka::record::batch;

    /// Returns a batch of ten records at `offset` whose sequence belongs to offset `meant_for`.
    pub fn batch_at(offset: i64, meant_for: i64, producer_id: i64) -> RawBatch {
        let out = kafka::record::filler::filler_batch(meant_for, 10, false).rewrite_header(
            producer_id,
            0,
            sequences::sequence_at(meant_for),
        );
        let mut bytes = [out.head, out.payload].concat();
        bytes[0..8].copy_from_slice(&offset.to_be_bytes());
        batch::containing(&bytes.into(), offset).expect("a whole batch")
    }

    /// Returns a batch of ten records with the given attributes. The tests use producer id 70 for gap
    /// markers.
    pub fn batch_with(attributes: i16, offset: i64, producer_id: i64) -> RawBatch {
        batch::containing(&batch_bytes(attributes, offset, producer_id).into(), offset)
            .expect("a whole batch")
    }

    pub fn batch_bytes(attributes: i16, offset: i64, producer_id: i64) -> Vec<u8> {
        stored_bytes(
            &kafka::record::filler::filler_batch(offset, 10, false).rewrite_header(producer_id, 0, 0),
            attributes,
            offset,
        )
    }

    /// Returns the bytes of the batch as a log stores it at `offset`.
    pub fn stored_bytes(out: &batch::OutgoingBatch, attributes: i16, offset: i64) -> Vec<u8> {
        let mut bytes = [&out.head[..], &out.payload].concat();
        bytes[0..8].copy_from_slice(&offset.to_be_bytes());
        bytes[21..23].copy_from_slice(&attributes.to_be_bytes());
        test_client::batch::update_checksum(&mut bytes);
        bytes
    }

    #[test]
    fn a_marker_matches_only_where_the_source_has_no_record() {
        const CONTROL: i16 = 0x30;
        const TRANSACTIONAL: i16 = 0x10;
        let marker = batch_with(CONTROL, 20, 70);
        for source in [batch_with(CONTROL, 20, 9), batch_with(TRANSACTIONAL, 20, 9), batch_at(40, 40, -1)] {
            assert_eq!(compare_batches(&marker, &source), Ok(()));
        }
        assert!(compare_batches(&marker, &batch_at(20, 20, -1)).is_err());
    }

    #[test]
    fn the_empty_records_of_a_padded_batch_match_markers_and_aborted_records() {
        use kafka::record::split::{PadFillers, Padding, SplitOptions, split_with};
        const CONTROL: i16 = 0x30;
        const TRANSACTIONAL: i16 = 0x10;
        const GZIP: i16 = 1;
        let records = batch_at(20, 20, -1);
        let padding =
            Padding { fillers: PadFillers::Record { is_compacted: false }, batch_bytes_max: 1 << 20 };
        let options = SplitOptions { padding: Some(padding), ..SplitOptions::default() };
        let pieces = split_with(&batch_bytes(GZIP, 20, -1).into(), 10, Vec::new(), options).pieces;
        let [Piece::Padded(padded)] = &pieces[..] else { panic!("{pieces:?}") };
        assert!(has_records(&padded.batch));
        for source in [batch_with(CONTROL, 10, 9), batch_with(TRANSACTIONAL | GZIP, 10, 9), records] {
            assert_eq!(compare_batches(&padded.batch, &source), Ok(()));
        }
        assert!(compare_batches(&padded.batch, &batch_with(CONTROL, 20, 9)).is_err());
    }

    /// An unclean election lost the record, and a transaction marker took its offset.
    #[test]
    fn a_mirrored_record_does_not_match_a_source_marker() {
        const CONTROL: i16 = 0x30;
        let marker = batch_with(CONTROL, 29, 9);
        let found = compare_batches(&batch_at(20, 20, 7), &marker).expect_err("a record");
        assert!(matches!(found, RecordMismatch::Differs { offset: 29, .. }), "{found}");
        assert_eq!(
            compare_batches(&batch_at(20, 20, 7), &batch_with(CONTROL, 30, 9)),
            Ok(()),
            "the marker follows the batch"
        );
        const TRANSACTIONAL: i16 = 0x10;
        assert_eq!(
            compare_batches(&batch_with(TRANSACTIONAL, 20, 7), &marker),
            Ok(()),
            "aborted before the mirror was reversed"
        );
    }

    /// A filler at the mirror's end must not be compared with the aborted records at the same offsets of the
    /// source.
    #[test]
    fn a_filler_matches_only_where_the_source_has_no_record() {
        const TRANSACTIONAL: i16 = 0x10;
        for is_compacted in [false, true] {
            let filler = kafka::record::filler::gap_filler_batch(20, 10, 1, is_compacted);
            assert_eq!(compare_batches(&filler, &batch_with(TRANSACTIONAL, 20, 9)), Ok(()));
            assert!(compare_batches(&filler, &batch_at(20, 20, -1)).is_err());
        }
        assert!(
            compare_batches(&batch_at(20, 20, 7), &kafka::record::filler::gap_filler_batch(20, 10, 1, false))
                .is_err()
        );
    }
}
