//! Chooses the timestamps of filler records, so that a filler never decides when real records are deleted.
//!
//! A broker ages a segment by the largest timestamp in it. Only a segment without any timestamp ages by the
//! modification time of its file (`LogSegment.largestTimestamp`). A filler with a timestamp therefore sets the age of
//! all records without a timestamp that share its segment. `docs/adr/0003-filler-timestamps.md` has the trade-offs.

use bytes::Bytes;

use crate::record::batch::{self, BatchHeader};
use crate::record::piece::Piece;

/// The timestamp of a record that has none (`RecordBatch.NO_TIMESTAMP`).
pub const NO_TIMESTAMP: i64 = -1;

/// The oldest timestamp, the start of 1970.
pub const EPOCH_MS: i64 = 0;

/// Returns the timestamp for the fillers below a mirror's first record. `first_batches` holds the source's
/// batches from that record on. It is empty if the source has no record there yet.
pub fn prefix_timestamp(first_batches: &Bytes) -> i64 {
    let mut with_records = batch::all(first_batches).filter(|batch| batch.header.has_data()).peekable();
    let all_have_timestamps =
        with_records.peek().is_some() && with_records.all(|batch| has_timestamp(&batch.header));
    if all_have_timestamps { EPOCH_MS } else { NO_TIMESTAMP }
}

/// Tracks whether the records of one partition have timestamps, from one fetch to the next.
#[derive(Clone, Copy, Debug, Default)]
pub struct GapTimestamps {
    /// True if the previous batch of records had timestamps, or `None` until such a batch is known.
    previous_has_timestamp: Option<bool>,
}

impl GapTimestamps {
    /// Starts after a batch of records with this largest timestamp, if one is known.
    pub fn after(max_timestamp_ms: Option<i64>) -> Self {
        Self { previous_has_timestamp: max_timestamp_ms.map(|ms| ms >= 0) }
    }

    /// Removes the timestamp of each gap, unless a neighbouring batch is known and all known neighbours have timestamps.
    pub fn apply(&mut self, pieces: &mut [Piece]) {
        let mut pieces = pieces.iter_mut().peekable();
        while let Some(piece) = pieces.next() {
            let batch_has_timestamp = |piece: &Piece| piece.batch().map(|batch| has_timestamp(&batch.header));
            let Piece::Gap(gap) = piece else {
                self.previous_has_timestamp = batch_has_timestamp(piece);
                continue;
            };
            let neighbours =
                [self.previous_has_timestamp, pieces.peek().and_then(|next| batch_has_timestamp(next))];
            if neighbours.contains(&Some(false)) || !neighbours.contains(&Some(true)) {
                gap.timestamp_ms = NO_TIMESTAMP;
            }
        }
    }
}

fn has_timestamp(header: &BatchHeader) -> bool {
    header.max_timestamp >= 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::batch::RawBatch;
    use crate::record::piece::{AppendPath, Gap};
    use crate::record::records::tests::{BatchSpec, CONTROL, batch_with_payload};

    const DATED: i64 = 1_700_000_000_000;

    fn batch(offset: i64, attributes: i16, timestamp: i64) -> RawBatch {
        let (base_timestamp, max_timestamp) = (timestamp, timestamp);
        let spec =
            BatchSpec { base_offset: offset, last_offset: offset, attributes, base_timestamp, max_timestamp };
        batch_with_payload(spec, 1, b"record")
    }

    #[test]
    fn prefix_fillers_have_a_timestamp_only_before_records_that_have_one() {
        let before = |batches: &[(i16, i64)]| {
            let bytes = |(offset, &(attributes, ms))| batch(offset, attributes, ms).bytes.to_vec();
            prefix_timestamp(&(0..).zip(batches).flat_map(bytes).collect::<Vec<u8>>().into())
        };
        assert_eq!(before(&[(0, DATED), (0, 0)]), EPOCH_MS);
        assert_eq!(before(&[(CONTROL, DATED), (0, DATED)]), EPOCH_MS);
        assert_eq!(before(&[(0, NO_TIMESTAMP)]), NO_TIMESTAMP);
        assert_eq!(before(&[(0, DATED), (0, NO_TIMESTAMP)]), NO_TIMESTAMP);
        assert_eq!(
            before(&[(CONTROL, DATED)]),
            NO_TIMESTAMP,
            "a marker does not show whether records have timestamps"
        );
        assert_eq!(before(&[]), NO_TIMESTAMP, "the first record is not written yet");
    }

    #[test]
    fn a_gap_keeps_its_timestamp_only_next_to_records_that_have_one() {
        let gap = || Piece::Gap(Gap::removed(1, 2, 7));
        let records = |ms| Piece::Batch(batch(2, 0, ms), AppendPath::Raw);
        let timestamp = |timestamps: &mut GapTimestamps, next: Option<i64>| {
            let mut pieces: Vec<Piece> = [gap()].into_iter().chain(next.map(records)).collect();
            timestamps.apply(&mut pieces);
            let Piece::Gap(gap) = pieces[0] else { unreachable!() };
            gap.timestamp_ms
        };
        let (dated, undated) = (Some(DATED), Some(NO_TIMESTAMP));
        for (previous, next, expected) in [
            (dated, dated, 7),
            (dated, None, 7),
            (None, dated, 7),
            (dated, undated, NO_TIMESTAMP),
            (undated, dated, NO_TIMESTAMP),
            (undated, None, NO_TIMESTAMP),
            (None, None, NO_TIMESTAMP),
        ] {
            assert_eq!(
                timestamp(&mut GapTimestamps::after(previous), next),
                expected,
                "{previous:?}, {next:?}"
            );
        }
        let mut dating = GapTimestamps::after(dated);
        dating.apply(&mut [records(NO_TIMESTAMP)]);
        assert_eq!(timestamp(&mut dating, None), NO_TIMESTAMP, "the records came with an earlier fetch");
    }
}
