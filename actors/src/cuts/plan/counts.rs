//! Matches the parts in one partition with the transactions of one producer id and epoch, by counting their markers.

use std::collections::VecDeque;
use std::ops::Range;

use catalog::cuts::Uncovered;

use super::offsets::Commit;

/// A range takes less memory than the planner's other entries.
const RANGES_PER_ENTRY: usize = 4;

/// Transactions are numbered in the order in which their PrepareCommit was read.
pub type TransactionId = u64;

/// What one transaction wrote to one partition.
#[derive(Debug, Default)]
pub struct Part {
    pub ranges: Vec<Range<i64>>,
    /// The commits of synced groups, if the partition belongs to `__consumer_offsets`.
    pub commits: Vec<Commit>,
    /// The topics and groups that keep the part's other commits out of the cut.
    pub uncovered: Uncovered,
}

impl Part {
    /// Returns the part's share of the planner's size limit.
    pub fn entries(&self) -> usize {
        1 + self.ranges.len() / RANGES_PER_ENTRY
            + self.commits.len()
            + self.uncovered.topics.len()
            + self.uncovered.groups.len()
    }

    pub fn start(&self) -> i64 {
        self.ranges.first().map_or(i64::MAX, |first| first.start)
    }

    pub fn end(&self) -> i64 {
        self.ranges.last().map_or(0, |last| last.end)
    }
}

/// The least and the most transactions that can have had their marker.
#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    min: usize,
    max: usize,
}

impl Bounds {
    fn narrow(&mut self, min: usize, max: usize) {
        *self = Self { min: self.min.max(min), max: self.max.min(max) };
    }
}

#[derive(Debug)]
struct CountedPart {
    part: Part,
    marker: i64,
    /// The count with this part's marker.
    count: Bounds,
    /// The most transactions that can lie between the previous part and this one.
    slack_before: usize,
}

/// A committed part with the first and the last transaction that can own it.
pub struct OwnedPart<'a> {
    pub part: &'a Part,
    pub marker: i64,
    pub first_owner: TransactionId,
    pub last_owner: TransactionId,
}

/// All counts start at the first transaction that is not in the cut yet.
#[derive(Debug, Default)]
pub struct MarkerCount {
    pub transactions: VecDeque<TransactionId>,
    parts: VecDeque<CountedPart>,
    count: Bounds,
    /// The most transactions that can have had their marker since the last part.
    slack: usize,
}

impl MarkerCount {
    pub fn add_part(&mut self, part: Part, marker: i64) {
        self.count = Bounds { min: self.count.min + 1, max: self.count.max.saturating_add(1) };
        let slack_before = std::mem::take(&mut self.slack);
        self.parts.push_back(CountedPart { part, marker, count: self.count, slack_before });
    }

    /// Notes that up to this many transactions have had a marker without a part.
    pub fn add_slack(&mut self, transactions: usize) {
        self.count.max = self.count.max.saturating_add(transactions);
        self.slack = self.slack.saturating_add(transactions);
    }

    /// Applies the bounds of a round to all parts. Returns false if the markers contradict them.
    pub fn settle(&mut self, is_complete: impl Fn(TransactionId) -> bool) -> bool {
        let completed = self.transactions.iter().take_while(|id| is_complete(**id)).count();
        self.count.narrow(completed, self.transactions.len());
        if self.count.min > self.count.max {
            return false;
        }
        let (mut min, mut max) = (self.count.min.saturating_sub(self.slack), self.count.max);
        for CountedPart { count, slack_before, .. } in self.parts.iter_mut().rev() {
            count.narrow(min, max);
            (min, max) = ((count.min - 1).saturating_sub(*slack_before), count.max - 1);
        }
        true
    }

    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().map(|counted| &counted.part)
    }

    /// Returns the parts, newest first. The count must be settled.
    pub fn owned_parts(&self) -> impl Iterator<Item = OwnedPart<'_>> {
        self.parts.iter().rev().map(|CountedPart { part, marker, count, .. }| OwnedPart {
            part,
            marker: *marker,
            first_owner: self.transactions[count.min - 1],
            last_owner: self.transactions[count.max - 1],
        })
    }

    /// Removes the chosen transactions and returns their parts. No part may have owners on both sides.
    pub fn take_chosen(&mut self, is_chosen: impl Fn(TransactionId) -> bool) -> Vec<Part> {
        let chosen = self.transactions.iter().take_while(|id| is_chosen(**id)).count();
        self.transactions.drain(..chosen);
        let parts = self.parts.partition_point(|counted| counted.count.max <= chosen);
        let parts = self.parts.drain(..parts).map(|counted| counted.part).collect();
        for count in self.parts.iter_mut().map(|counted| &mut counted.count).chain([&mut self.count]) {
            *count = Bounds { min: count.min - chosen, max: count.max - chosen };
        }
        parts
    }
}
