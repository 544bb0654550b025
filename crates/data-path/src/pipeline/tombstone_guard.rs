//! Keeps a fetcher from filling a gap that may have held a tombstone, until the logs have been compared (ADR 13).
//!
//! The source's log cleaner removes a tombstone `delete.retention.ms` after it was written, at the earliest. A gap is
//! *suspect* if the record before it and the mirror are both older than that. The fetcher stops at such a gap, the
//! partition compares the logs, and the next run writes the resulting *plan* into the gaps.

use std::sync::Arc;

use bytes::Bytes;
use kafka::record::batch;
use kafka::record::split::{self, AbortedTxn, Piece, RemovedOffsets, SplitOptions, SplitRecords};
use kafka::record::tombstones::{self, Tombstones};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// A run that meets a gap reads the source's configs again after this time, because they may have changed.
const CONFIGS_VALID_MS: i64 = 300_000;

/// The result of a comparison.
#[derive(Debug, Default)]
pub struct Plan {
    /// The gaps below this offset need no further comparison.
    pub covered_to: i64,
    pub tombstones: Tombstones,
    /// Another replica of the source has other gaps.
    pub source_leader_epoch: i32,
    /// The link's memory that `tombstones` takes.
    pub memory: Option<OwnedSemaphorePermit>,
}

/// What the runs of one partition share with its resume checks.
#[derive(Debug, Default)]
pub struct GuardState {
    /// The gap at which the last run has stopped.
    pub stopped_at: Option<RemovedOffsets>,
    pub plan: Option<Box<Plan>>,
    pub failed_searches: u32,
}

pub type SharedGuardState = Arc<Mutex<GuardState>>;

/// What decides whether a gap is suspect. All times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// The source's `delete.retention.ms`, or `None` if it removes no tombstones.
    pub kept_ms: Option<i64>,
    /// The mirror had no record before this time.
    pub created_ms: i64,
    pub read_at_ms: i64,
}

impl Horizon {
    /// Returns the longest time for which a tombstone in the gap can have existed. A timestamp in the future says nothing.
    pub fn behind_ms(&self, gap: RemovedOffsets, now_ms: i64) -> i64 {
        let after_ms = gap.after_ms.filter(|after_ms| *after_ms <= now_ms).unwrap_or(0);
        now_ms.saturating_sub(after_ms.max(self.created_ms))
    }

    pub fn is_suspect(&self, gap: RemovedOffsets, now_ms: i64) -> bool {
        self.kept_ms.is_some_and(|kept_ms| self.behind_ms(gap, now_ms) > kept_ms)
    }
}

/// The guard of one run.
#[derive(Clone, Debug)]
pub struct TombstoneGuard {
    pub state: SharedGuardState,
    /// `None` until a resume check has read the source's configs.
    pub horizon: Option<Horizon>,
    pub batch_bytes_max: usize,
}

/// One partition's part of a fetch response, and how it was split.
pub struct Fetched<'a> {
    pub records: &'a Bytes,
    pub aborted: &'a [AbortedTxn],
    pub from: i64,
    pub options: SplitOptions,
    /// The newest timestamp before these records.
    pub newest_ms: Option<i64>,
}

impl TombstoneGuard {
    /// Returns what may be forwarded of `split`, with the planned tombstones. Returns `None` if the run must end.
    pub fn apply(&self, split: SplitRecords, fetched: &Fetched<'_>, now_ms: i64) -> Option<SplitRecords> {
        let mut state = self.state.lock();
        let covered_to = state.plan.as_ref().map_or(0, |plan| plan.covered_to);
        let horizon = self.horizon.filter(|horizon| now_ms - horizon.read_at_ms < CONFIGS_VALID_MS);
        let open = first_gap_beyond(fetched, covered_to)
            .filter(|gap| horizon.is_none_or(|horizon| horizon.is_suspect(*gap, now_ms)));
        let Some(plan) = state.plan.as_ref().filter(|_| fetched.from < covered_to) else {
            state.stopped_at = open;
            return open.is_none().then_some(split);
        };
        let end = split.pieces.last().map_or(fetched.from, Piece::next_offset);
        if open.is_none() && plan.tombstones.range(fetched.from..end.max(fetched.from)).next().is_none() {
            return Some(split);
        }
        // A padded batch hides its gaps.
        let options = SplitOptions { padding: None, ..fetched.options };
        let mut plain = split::split_with(fetched.records, fetched.from, fetched.aborted.to_vec(), options);
        let plain_end = plain.pieces.last().map(Piece::next_offset);
        if open.is_some() {
            plain.pieces.retain(|piece| piece.base_offset() < covered_to);
            if let Some(Piece::Gap(gap)) = plain.pieces.last_mut() {
                gap.to = gap.to.min(covered_to);
            }
        }
        match tombstones::fill(&plain.pieces, &plan.tombstones, self.batch_bytes_max) {
            Some(filled) => plain.pieces = filled,
            None if open.is_none() && plain_end >= Some(end) => return Some(split),
            None => {}
        }
        if plain.pieces.last().map(Piece::next_offset) != plain_end {
            // Both describe batches that the next fetch returns again.
            (plain.newest_ms, plain.unmirrorable) = (None, None);
        }
        Some(plain)
    }
}

/// Returns the first removed offsets that may reach beyond `offset`.
fn first_gap_beyond(fetched: &Fetched<'_>, offset: i64) -> Option<RemovedOffsets> {
    let (mut next, mut after_ms) = (fetched.from, fetched.newest_ms);
    for header in batch::all(fetched.records).map(|batch| batch.header) {
        let from = next.max(offset);
        if header.base_offset > from || (header.has_holes() && header.next_offset() > from) {
            return Some(RemovedOffsets { from, after_ms });
        }
        (next, after_ms) = (next.max(header.next_offset()), Some(header.max_timestamp));
    }
    None
}

#[cfg(test)]
mod tests {
    use kafka::record::tombstones::Tombstone;
    use test_client::batch::{BatchIdentity, Record};

    use super::*;

    const NOW_MS: i64 = 1_000;

    fn guard(kept_ms: Option<i64>, plan: Option<Plan>) -> TombstoneGuard {
        let state = Arc::new(Mutex::new(GuardState { plan: plan.map(Box::new), ..GuardState::default() }));
        let horizon = Horizon { kept_ms, created_ms: 0, read_at_ms: NOW_MS };
        TombstoneGuard { state, horizon: Some(horizon), batch_bytes_max: 1_000 }
    }

    /// Returns the ends of the pieces, for a log with old records at the offsets 10, 11, 20 and 21.
    fn forwarded(guard: &TombstoneGuard, from: i64, now_ms: i64) -> Option<Vec<i64>> {
        let stored = |offset: i64| {
            let batch =
                test_client::batch::write(&[Record::new(0, "a"), Record::new(0, "b")], BatchIdentity::NONE);
            [&offset.to_be_bytes(), &batch[8..]].concat()
        };
        let records: Bytes = [10, 20].map(stored).concat().into();
        let fetched = Fetched {
            records: &records,
            aborted: &[],
            from,
            options: SplitOptions::default(),
            newest_ms: None,
        };
        let split = guard.apply(split::split(&records, from, Vec::new()), &fetched, now_ms)?;
        Some(split.pieces.iter().map(Piece::next_offset).collect())
    }

    #[test]
    fn a_gap_is_suspect_if_the_record_before_it_and_the_mirror_are_older_than_the_tombstone_retention() {
        let is_suspect = |after_ms, created_ms| {
            let horizon = Horizon { kept_ms: Some(100), created_ms, read_at_ms: NOW_MS };
            horizon.is_suspect(RemovedOffsets { from: 7, after_ms }, NOW_MS)
        };
        assert!(is_suspect(Some(899), 0) && is_suspect(None, 899) && is_suspect(Some(5_000), 0));
        assert!(!is_suspect(Some(900), 0) && !is_suspect(Some(0), 900));
    }

    #[test]
    fn a_run_stops_at_a_suspect_gap_and_at_any_gap_under_old_configs() {
        assert_eq!(forwarded(&guard(None, None), 0, NOW_MS), Some(vec![10, 12, 20, 22]));
        assert_eq!(forwarded(&guard(None, None), 0, NOW_MS + CONFIGS_VALID_MS), None);
        let guard = guard(Some(100), None);
        assert_eq!(forwarded(&guard, 10, NOW_MS), None);
        assert_eq!(guard.state.lock().stopped_at.map(|gap| gap.from), Some(12));
    }

    #[test]
    fn a_run_forwards_only_what_its_plan_covers() {
        let tombstones = [(0, Tombstone::substitute(b"k", 1))].into();
        let guard = guard(Some(100), Some(Plan { covered_to: 15, tombstones, ..Plan::default() }));
        assert_eq!(forwarded(&guard, 0, NOW_MS), Some(vec![1, 10, 12, 15]));
        assert_eq!(forwarded(&guard, 15, NOW_MS), None);
    }
}
