//! What the planner knows of one source partition.

use std::collections::BTreeMap;
use std::ops::Range;

use catalog::cuts::Outcomes;

use super::counts::{MarkerCount, OwnedPart, Part};

#[derive(Debug, Default)]
pub struct Log {
    /// The next offset to read.
    pub position: i64,
    /// The offset after the last record that belongs to the cut.
    pub included_end: i64,
    /// The parts without a marker, by producer id. With transaction version 2, the marker has another epoch.
    pub open: BTreeMap<i64, Part>,
    /// The counts by the producer id and epoch of the markers.
    pub counts: BTreeMap<(i64, i16), MarkerCount>,
    /// A part that starts below this offset may have been read with `read_uncommitted`.
    pub uncommitted_end: i64,
    pub outcomes: Outcomes,
}

impl Log {
    pub fn owned_parts(&self) -> impl Iterator<Item = OwnedPart<'_>> {
        self.counts.values().flat_map(MarkerCount::owned_parts)
    }

    /// Returns the parts that are not in the cut.
    pub fn pending_parts(&self) -> impl Iterator<Item = &Part> {
        self.open.values().chain(self.counts.values().flat_map(MarkerCount::parts))
    }

    /// Returns the first offset of the parts that may still abort.
    pub fn first_undecided(&self) -> Option<i64> {
        self.open.values().map(Part::start).min().filter(|start| *start < self.uncommitted_end)
    }

    /// Notes that any number of markers may have been missed.
    pub fn loosen_counts(&mut self) {
        self.counts.values_mut().for_each(|count| count.add_slack(usize::MAX));
    }

    /// Returns the end of the cut, and the ranges below it that are left out.
    pub fn cut(&self) -> (i64, Vec<Range<i64>>) {
        let limit = self.pending_parts().map(Part::start).min();
        let end = limit.map_or(self.position, |limit| limit.max(self.included_end));
        let below_end = self
            .pending_parts()
            .flat_map(|part| part.ranges.iter().take_while(move |range| range.start < end));
        let mut left_out: Vec<_> = below_end.cloned().collect();
        left_out.sort_by_key(|range| range.start);
        (end, left_out)
    }
}
