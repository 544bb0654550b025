//! Determines which offsets of a partition are compared, and explains why others are not.

use std::fmt;
use std::ops::Range;

use serde::Serialize;

use super::Side;
use super::report::{Difference, DifferenceKind};

/// The offset range of a partition in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LogRange {
    pub start_offset: i64,
    /// The last stable offset. It equals the high watermark if no transaction is open.
    pub end_offset: i64,
}

/// The part of each partition to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    All,
    /// The last N offsets.
    Last(u64),
}

/// The offsets of one partition that the audit compares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    pub range: Range<i64>,
    pub notes: Vec<Note>,
    /// A difference that applies even if the whole range is equal: the mirror ends after the source.
    pub beyond: Option<Difference>,
}

/// A remark about offsets that were not compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The log on `side` starts at a higher offset than the other log.
    StartsAbove { side: Side, start: i64, other: i64 },
    /// These offsets were excluded by `--last`.
    Earlier(Range<i64>),
    /// The two logs have no offset in common.
    NothingInCommon { source: LogRange, mirror: LogRange },
    /// The source ends this many offsets after the mirror.
    Behind(i64),
    /// These offsets were deleted before the audit could read them.
    DeletedMeanwhile(Range<i64>),
    /// The mirror lacks this many records without a key, and reports that it left them out.
    KeylessLeftOut(u64),
    /// A failover reports that it has turned these offsets into gaps.
    OutsideCut(Range<i64>),
    /// The log on `side` has this many fillers at offsets where the other log has no record.
    Fillers { side: Side, count: u64 },
    /// The mirror lacks this many records that later records or tombstones have replaced.
    Compacted(u64),
    /// One log has this many tombstones in place of those that the other has removed.
    Substitutes(u64),
}

/// Returns the range to compare. The caller must read the mirror's end offset before the source's. Otherwise
/// a live mirror could appear to be ahead of its source.
pub fn extent(source: LogRange, mirror: LogRange, limit: Limit) -> Extent {
    let start = source.start_offset.max(mirror.start_offset);
    let end = source.end_offset.min(mirror.end_offset);
    let mut notes = Vec::new();
    let mut from = start;
    if start > end {
        notes.push(Note::NothingInCommon { source, mirror });
    } else if let Limit::Last(count) = limit
        && let Some(first) = end.checked_sub_unsigned(count)
        && first > start
    {
        notes.push(Note::Earlier(start..first));
        from = first;
    } else if source.start_offset != mirror.start_offset {
        let (side, other) = match source.start_offset > mirror.start_offset {
            true => (Side::Source, mirror.start_offset),
            false => (Side::Mirror, source.start_offset),
        };
        notes.push(Note::StartsAbove { side, start, other });
    }
    if source.end_offset > mirror.end_offset {
        notes.push(Note::Behind(source.end_offset - mirror.end_offset));
    }
    let beyond = (mirror.end_offset > source.end_offset).then(|| Difference {
        kind: DifferenceKind::BeyondSource,
        offset: Some(source.end_offset),
        fields: Vec::new(),
    });
    Extent { range: from..end.max(from), notes, beyond }
}

/// Returns the offset at which to continue if a log no longer contains `position`, or `None` if both logs
/// still do.
pub fn deleted_to(position: i64, source: LogRange, mirror: LogRange) -> Option<i64> {
    let start = source.start_offset.max(mirror.start_offset);
    (start > position).then_some(start)
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StartsAbove { side, start, other } => write!(
                f,
                "the {side}'s log starts at {start} and the other log at {other}; offsets below {start} \
                 were not compared"
            ),
            Self::Earlier(range) => {
                write!(f, "offsets {} to {} were left out (see --last)", range.start, range.end - 1)
            }
            Self::NothingInCommon { source, mirror } => write!(
                f,
                "the logs do not overlap: the source has offsets {} to {}, and the mirror has {} to {}",
                source.start_offset, source.end_offset, mirror.start_offset, mirror.end_offset
            ),
            Self::Behind(offsets) => {
                write!(f, "the mirror was {offsets} offsets behind; compared up to its log end")
            }
            Self::OutsideCut(range) => write!(
                f,
                "the failover left out offsets {} to {}, whose transactions are not in its cut",
                range.start,
                range.end - 1
            ),
            Self::KeylessLeftOut(count) => {
                write!(f, "{count} records without a key are left out of the compacted mirror")
            }
            Self::Fillers { side, count } => write!(
                f,
                "the {side} has {count} fillers in gaps; consumers see them, and they were not compared"
            ),
            Self::Substitutes(count) => {
                write!(f, "{count} tombstones in gaps stand for those that the other log has removed")
            }
            Self::Compacted(count) => {
                write!(f, "compaction has removed {count} replaced or deleted records from the mirror only")
            }
            Self::DeletedMeanwhile(range) => write!(
                f,
                "offsets {} to {} were deleted before they could be read",
                range.start,
                range.end - 1
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(start_offset: i64, end_offset: i64) -> LogRange {
        LogRange { start_offset, end_offset }
    }

    fn check(source: LogRange, mirror: LogRange, limit: Limit, range: Range<i64>, notes: &[&str]) {
        let found = extent(source, mirror, limit);
        assert_eq!(found.range, range, "{source:?}, {mirror:?}");
        let shown: Vec<String> = found.notes.iter().map(ToString::to_string).collect();
        assert_eq!(shown, notes, "{source:?}, {mirror:?}");
        assert_eq!(found.beyond.is_some(), mirror.end_offset > source.end_offset);
    }

    #[test]
    fn the_whole_of_equal_logs_is_compared() {
        check(log(0, 10), log(0, 10), Limit::All, 0..10, &[]);
        check(log(4, 10), log(4, 10), Limit::All, 4..10, &[]);
        check(log(0, 0), log(0, 0), Limit::All, 0..0, &[]);
        check(log(7, 7), log(7, 7), Limit::Last(1), 7..7, &[]);
    }

    #[test]
    fn a_live_mirror_is_compared_up_to_its_end() {
        let note = "the mirror was 5 offsets behind; compared up to its log end";
        check(log(0, 15), log(0, 10), Limit::All, 0..10, &[note]);
        check(log(0, 5), log(0, 0), Limit::All, 0..0, &[note]);
    }

    #[test]
    fn the_common_range_is_compared_where_log_starts_differ() {
        let note = "the source's log starts at 4 and the other log at 0; offsets below 4 were not compared";
        check(log(4, 10), log(0, 10), Limit::All, 4..10, &[note]);
        let note = "the mirror's log starts at 6 and the other log at 0; offsets below 6 were not compared";
        check(log(0, 10), log(6, 10), Limit::All, 6..10, &[note]);
        // All records were deleted on one side.
        let note = "the source's log starts at 10 and the other log at 0; offsets below 10 were not compared";
        check(log(10, 10), log(0, 10), Limit::All, 10..10, &[note]);
    }

    #[test]
    fn a_prefix_that_is_still_being_filled_has_nothing_to_compare() {
        let notes = [
            "the logs do not overlap: the source has offsets 100 to 120, and the mirror has 0 to 50",
            "the mirror was 70 offsets behind; compared up to its log end",
        ];
        check(log(100, 120), log(0, 50), Limit::All, 100..100, &notes);
    }

    #[test]
    fn a_limit_leaves_out_the_earlier_offsets() {
        check(log(2, 10), log(2, 10), Limit::Last(3), 7..10, &["offsets 2 to 6 were left out (see --last)"]);
        check(log(0, 10), log(4, 10), Limit::Last(3), 7..10, &["offsets 4 to 6 were left out (see --last)"]);
        check(log(0, 10), log(0, 10), Limit::Last(10), 0..10, &[]);
        check(log(0, 10), log(0, 10), Limit::Last(u64::MAX), 0..10, &[]);
    }

    #[test]
    fn mirror_longer_than_its_source_differs_at_the_source_end() {
        let found = extent(log(0, 10), log(0, 12), Limit::All);
        assert_eq!(found.range, 0..10);
        let beyond = found.beyond.expect("a difference");
        assert_eq!(
            beyond.to_string(),
            "offset 10: the source's log ends here, but the mirror's log continues"
        );
        // The source topic was recreated.
        assert!(extent(log(0, 3), log(50, 60), Limit::All).beyond.is_some());
    }

    #[test]
    fn deleted_offsets_are_skipped_forward_only() {
        assert_eq!(deleted_to(5, log(9, 20), log(0, 20)), Some(9));
        assert_eq!(deleted_to(5, log(0, 20), log(7, 20)), Some(7));
        assert_eq!(deleted_to(5, log(5, 20), log(0, 20)), None);
    }
}
