//! Tells whether the source's retention is about to overtake a partition's mirror.

use crate::config::topic::Values;
use crate::config::topic::retention::limit;

/// Retention deletes whole segments, at intervals of five minutes by default. A mirror needs this many such steps in
/// hand.
const STEPS_IN_HAND: i64 = 2;
/// A record is at the edge if its age is within two such intervals, and within a quarter, of `retention.ms`. A much
/// older record belongs to a segment that lasts long, and that is unlikely to be deleted just now.
const MARGIN_MS: i64 = 10 * 60_000;
const TIME_MARGIN_DIVISOR: i64 = 4;
/// The margin around `retention.bytes` is a tenth.
const SIZE_MARGIN_DIVISOR: i64 = 10;

/// The part of a source partition that is not fetched yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unfetched {
    pub from_offset: i64,
    /// The age of the last fetched record, if it has a timestamp.
    pub age_ms: Option<i64>,
    /// The estimated size, if the partition grows.
    pub growing_bytes: Option<i64>,
}

/// What is known of the source's retention. It outlasts a run, because an overtaken run ends.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionEdge {
    log_start: Option<i64>,
    /// The offsets by which the log start has last advanced.
    step: i64,
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
}

impl RetentionEdge {
    /// Records the log start of a response, which is negative if the broker does not report it.
    pub fn record(&mut self, log_start: i64) {
        if log_start < 0 {
            return;
        }
        if let Some(before) = self.log_start.replace(log_start).filter(|before| *before < log_start) {
            self.step = log_start - before;
        }
    }

    /// Records the source topic's configs, which predict the first deletion.
    pub fn set_configs(&mut self, configs: &Values) {
        self.retention_ms = limit("retention.ms", configs);
        self.retention_bytes = limit("retention.bytes", configs);
    }

    /// Returns true if the next deletions would probably remove unfetched records.
    pub fn is_near(&self, unfetched: Unfetched) -> bool {
        let in_hand = self.step.saturating_mul(STEPS_IN_HAND);
        let by_steps = self.log_start.is_some_and(|start| unfetched.from_offset - start < in_hand);
        let by_age =
            is_within(unfetched.age_ms, self.retention_ms, |ms| MARGIN_MS.min(ms / TIME_MARGIN_DIVISOR));
        let by_size =
            is_within(unfetched.growing_bytes, self.retention_bytes, |bytes| bytes / SIZE_MARGIN_DIVISOR);
        by_steps || by_age || by_size
    }
}

fn is_within(value: Option<i64>, limit: Option<i64>, margin_of: impl Fn(i64) -> i64) -> bool {
    value.zip(limit).is_some_and(|(value, limit)| value.abs_diff(limit) < margin_of(limit).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(from_offset: i64) -> Unfetched {
        Unfetched { from_offset, ..Unfetched::default() }
    }

    #[test]
    fn only_a_log_start_that_advances_threatens_a_mirror() {
        let mut edge = RetentionEdge::default();
        [5_000, 5_000].into_iter().for_each(|start| edge.record(start));
        assert!(!edge.is_near(at(5_000)));
        [5_100, -1, 5_100].into_iter().for_each(|start| edge.record(start));
        assert_eq!([5_100, 5_299, 5_300].map(|position| edge.is_near(at(position))), [true, true, false]);
    }

    #[test]
    fn the_configs_predict_the_first_deletion() {
        for (policy, deletes) in [("delete", true), ("compact", false)] {
            let configs =
                [("cleanup.policy", policy), ("retention.ms", "3600000"), ("retention.bytes", "1000")];
            let mut edge = RetentionEdge::default();
            edge.set_configs(&configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
            let aged = |minutes: i64| edge.is_near(Unfetched { age_ms: Some(minutes * 60_000), ..at(0) });
            assert_eq!([49, 51, 69, 71].map(aged), [false, deletes, deletes, false]);
            let sized = |bytes: i64| edge.is_near(Unfetched { growing_bytes: Some(bytes), ..at(0) });
            assert_eq!([890, 910].map(sized), [false, deletes]);
        }
    }
}
