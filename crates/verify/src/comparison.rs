//! Compares two streams of records pair by pair over a range of offsets. The comparison ends at the first
//! difference, because the records after it may no longer line up.

use std::ops::Range;

use super::Side;
use super::record::{Record, differences};
use super::report::{Difference, DifferenceKind};

/// The progress of comparing one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    position: i64,
    to: i64,
    pub records: u64,
    /// The total size of the compared keys, values and headers, counted on one side.
    pub bytes: u64,
    /// The offset of the last record without a key that the mirror reports as left out.
    pub last_keyless: Option<i64>,
    /// The offsets that the mirror's failover reports as left out.
    pub outside_cut: Vec<Range<i64>>,
    /// The number of records without a key that were skipped.
    pub keyless_left_out: u64,
    /// The number of fillers that were skipped at the source.
    pub source_fillers: u64,
    /// The number of fillers that were skipped at the mirror.
    pub mirror_fillers: u64,
    /// The number of tombstones in gaps that were skipped on either side.
    pub substitutes: u64,
}

/// The result of comparing one pair of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read the next record from both sides.
    Next,
    /// Both sides are equal up to the end of the range.
    Equal,
    Differs(Difference),
}

impl Comparison {
    pub fn new(range: Range<i64>) -> Self {
        let (position, to) = (range.start, range.end.max(range.start));
        Self {
            position,
            to,
            records: 0,
            bytes: 0,
            last_keyless: None,
            outside_cut: Vec::new(),
            keyless_left_out: 0,
            source_fillers: 0,
            mirror_fillers: 0,
            substitutes: 0,
        }
    }

    fn is_outside_cut(&self, source: &Record<'_>) -> bool {
        self.outside_cut.iter().any(|range| range.contains(&source.offset))
    }

    /// Returns whether the mirror reports that it has left out this record of the source.
    pub fn may_be_left_out(&self, source: &Record<'_>) -> bool {
        self.is_outside_cut(source)
            || (source.key.is_none() && self.last_keyless.is_some_and(|last| source.offset <= last))
    }

    /// Skips the source's next record if the mirror has left it out on purpose. Returns true if the
    /// record was skipped. `mirror` is the mirror's next record that is not a filler.
    pub fn skip_left_out(&mut self, source: &Record<'_>, mirror: Option<&Record<'_>>) -> bool {
        let is_left_out =
            self.may_be_left_out(source) && mirror.is_none_or(|mirror| mirror.offset > source.offset);
        if is_left_out {
            self.keyless_left_out += u64::from(!self.is_outside_cut(source));
            self.position = source.offset + 1;
        }
        is_left_out
    }

    /// Skips the source's next record if it is a filler that the mirror lacks. A source that is or was a mirror
    /// may hold fillers. Returns true if the record was skipped.
    pub fn skip_filler(&mut self, source: &Record<'_>, mirror: Option<&Record<'_>>) -> bool {
        let is_in_gap = source.is_filler() || source.is_substitute_tombstone();
        let is_skipped = is_in_gap && mirror.is_none_or(|mirror| mirror.offset > source.offset);
        if is_skipped {
            *(if source.is_filler() { &mut self.source_fillers } else { &mut self.substitutes }) += 1;
            self.position = source.offset + 1;
        }
        is_skipped
    }

    /// Returns the first offset that has not been compared yet.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// Returns the exclusive end of the range.
    pub fn to(&self) -> i64 {
        self.to
    }

    pub fn is_done(&self) -> bool {
        self.position == self.to
    }

    /// Skips deleted offsets, at most up to the end of the range.
    pub fn skip_to(&mut self, offset: i64) {
        self.position = offset.clamp(self.position, self.to);
    }

    /// Compares the next record of each side. `None` means that the side has no more records in the range. An
    /// offset without a record on both sides counts as equal.
    ///
    /// # Panics
    /// Panics if a record is outside the remaining range, because it would be compared twice or needlessly.
    pub fn compare_next(&mut self, source: Option<&Record<'_>>, mirror: Option<&Record<'_>>) -> Step {
        for record in [source, mirror].into_iter().flatten() {
            let left = self.position..self.to;
            assert!(left.contains(&record.offset), "offset {} is not in {left:?}", record.offset);
        }
        let (source, mirror) = match (source, mirror) {
            (None, None) => {
                self.position = self.to;
                return Step::Equal;
            }
            (Some(record), None) => return self.only_at(Side::Source, record.offset),
            (None, Some(record)) => return self.only_at(Side::Mirror, record.offset),
            (Some(source), Some(mirror)) => (source, mirror),
        };
        if source.offset < mirror.offset {
            return self.only_at(Side::Source, source.offset);
        }
        if mirror.offset < source.offset {
            return self.only_at(Side::Mirror, mirror.offset);
        }
        if source != mirror {
            self.position = source.offset;
            let fields = differences(source, mirror);
            return Step::Differs(Difference {
                kind: DifferenceKind::Record,
                offset: Some(source.offset),
                fields,
            });
        }
        self.records += 1;
        self.bytes += source.bytes();
        self.position = source.offset + 1;
        if self.is_done() { Step::Equal } else { Step::Next }
    }

    /// Ends the comparison at a record that only `side` has.
    pub fn only_at(&mut self, side: Side, offset: i64) -> Step {
        self.position = offset;
        let kind = match side {
            Side::Source => DifferenceKind::OnlyAtSource,
            Side::Mirror => DifferenceKind::OnlyAtMirror,
        };
        Step::Differs(Difference { kind, offset: Some(offset), fields: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns identical records at these offsets.
    fn at(offsets: &[i64]) -> Vec<Record<'static>> {
        let record = |offset: &i64| Record {
            offset: *offset,
            timestamp_ms: Some(1),
            key: None,
            value: Some(b"value"),
            headers: vec![],
        };
        offsets.iter().map(record).collect()
    }

    /// Runs a comparison to its end as the audit does, with one record from each side at a time.
    fn run(range: Range<i64>, source: &[Record<'_>], mirror: &[Record<'_>]) -> (Comparison, String) {
        let mut comparison = Comparison::new(range);
        let (mut source, mut mirror) = (source.iter(), mirror.iter());
        while !comparison.is_done() {
            match comparison.compare_next(source.next(), mirror.next()) {
                Step::Next => {}
                Step::Equal => break,
                Step::Differs(difference) => return (comparison, difference.to_string()),
            }
        }
        let end = format!("equal to {}", comparison.position());
        (comparison, end)
    }

    #[test]
    fn only_the_ranges_that_a_failover_reports_may_be_missing() {
        let (mut comparison, records) = (Comparison::new(0..9), at(&[3, 4, 5]));
        comparison.outside_cut.push(3..4);
        assert!(
            !comparison.skip_left_out(&records[0], Some(&records[0])),
            "a record that exists is compared"
        );
        assert!(comparison.skip_left_out(&records[0], Some(&records[2])));
        assert!(!comparison.skip_left_out(&records[1], Some(&records[2])));
        assert_eq!((comparison.position(), comparison.keyless_left_out), (4, 0));
    }

    #[test]
    fn equal_records_are_counted() {
        let records = at(&[5, 6, 7]);
        let (comparison, end) = run(5..8, &records, &records);
        assert_eq!((comparison.records, comparison.bytes, &*end), (3, 15, "equal to 8"));
    }

    #[test]
    fn an_empty_range_is_equal_without_a_record() {
        let (comparison, end) = run(5..5, &[], &[]);
        assert_eq!((comparison.records, &*end), (0, "equal to 5"));
        assert_eq!(Comparison::new(Range { start: 9, end: 5 }).to(), 9);
    }

    #[test]
    fn same_gaps_on_both_sides_are_equal() {
        for offsets in [&[5, 9][..], &[6, 7], &[], &[9]] {
            let records = at(offsets);
            let (comparison, end) = run(5..10, &records, &records);
            assert_eq!((comparison.records, &*end), (offsets.len() as u64, "equal to 10"), "{offsets:?}");
        }
    }

    #[test]
    fn gap_on_one_side_is_a_difference_at_its_offset() {
        for (source, mirror, expected, position) in [
            (&[5, 6, 7][..], &[5, 7][..], "offset 6: only the source has a record", 6),
            (&[5, 7], &[5, 6, 7], "offset 6: only the mirror has a record", 6),
            (&[5, 6, 7], &[5, 6], "offset 7: only the source has a record", 7),
            (&[], &[7], "offset 7: only the mirror has a record", 7),
        ] {
            let (comparison, end) = run(5..8, &at(source), &at(mirror));
            assert_eq!((&*end, comparison.position()), (expected, position));
        }
    }

    #[test]
    fn comparison_ends_at_the_first_difference() {
        let (source, mut mirror) = (at(&[5, 6, 7]), at(&[5, 6, 7]));
        mirror[1].value = Some(b"valve");
        mirror[2].value = None;
        let (comparison, end) = run(5..8, &source, &mirror);
        assert!(end.starts_with("offset 6: value: 5 bytes"), "{end}");
        assert_eq!((comparison.records, comparison.position()), (1, 6));
    }

    #[test]
    fn only_reported_records_without_a_key_may_be_missing() {
        let [five, six, seven] = [5, 6, 7].map(|offset| at(&[offset]).remove(0));
        assert!(!Comparison::new(5..8).skip_left_out(&five, None), "the mirror reports none");
        let mut comparison = Comparison { last_keyless: Some(6), ..Comparison::new(5..8) };
        assert!(!comparison.skip_left_out(&Record { key: Some(b"key"), ..five.clone() }, None));
        assert!(!comparison.skip_left_out(&five, Some(&five)), "the mirror has a record to compare");
        assert!(comparison.skip_left_out(&five, Some(&seven)) && comparison.skip_left_out(&six, None));
        assert!(!comparison.skip_left_out(&seven, None), "it lies above the reported offsets");
        assert_eq!((comparison.keyless_left_out, comparison.position()), (2, 7));
    }

    #[test]
    fn a_filler_at_the_source_is_a_gap() {
        let [five, six] = [5, 6].map(|offset| at(&[offset]).remove(0));
        let filler = Record { value: None, headers: vec![("__lockstep.filler", None)], ..five.clone() };
        let mut comparison = Comparison::new(5..8);
        assert!(!comparison.skip_filler(&five, Some(&six)) && !comparison.skip_filler(&filler, Some(&five)));
        assert!(comparison.skip_filler(&filler, Some(&six)));
        assert_eq!((comparison.source_fillers, comparison.position()), (1, 6));
    }

    #[test]
    fn deleted_offsets_are_skipped() {
        let mut comparison = Comparison::new(0..10);
        comparison.skip_to(4);
        comparison.skip_to(2);
        assert_eq!(comparison.position(), 4, "the position never moves backwards");
        comparison.skip_to(99);
        assert!(comparison.is_done());
    }

    #[test]
    #[should_panic(expected = "offset 8 is not in 5..8")]
    fn record_outside_the_range_panics() {
        Comparison::new(5..8).compare_next(at(&[8]).first(), None);
    }
}
