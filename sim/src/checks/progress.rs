//! Extends the end of a run while lagging partitions still make progress. A link with little credit and high
//! latency can need longer than the quiet period to clear the backlog of a long fault.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::checks::checker::ReportedStatus;
use crate::model::source_history::TopicPartition;

/// The time within which each lagging partition must advance. It exceeds a round trip that waits for the other
/// partitions of a full link.
const PROGRESS_WINDOW: Duration = Duration::from_secs(10);
/// The longest extension. A backlog cannot explain a longer delay.
pub const EXTENSION_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub struct ProgressTracker {
    checked_at: Duration,
    /// The end offset of each partition that lagged at the last check.
    ends: BTreeMap<TopicPartition, i64>,
    until: Duration,
}

impl ProgressTracker {
    /// Returns the deadline as of the last check.
    pub fn until(&self) -> Duration {
        self.until
    }

    /// Checks for progress once per window. `behind` returns the ends of the lagging partitions, if nothing else is
    /// wrong.
    pub fn update(&mut self, now: Duration, behind: impl FnOnce() -> BTreeMap<TopicPartition, i64>) {
        if now < self.checked_at + PROGRESS_WINDOW {
            return;
        }
        let ends = behind();
        let gets_on =
            |(key, end): (&TopicPartition, &i64)| self.ends.get(key).is_some_and(|before| before < end);
        if !ends.is_empty() && ends.iter().all(gets_on) {
            self.until = now + PROGRESS_WINDOW * 2;
        }
        (self.checked_at, self.ends) = (now, ends);
    }
}

/// Returns the ends of the lagging partitions, or nothing if a partition is neither RUNNING nor FAILED.
pub fn lagging_partitions(reported: &ReportedStatus<'_>) -> BTreeMap<TopicPartition, i64> {
    let owned = || reported.rows.iter().filter(|row| row.is_owned && row.view.state != "FAILED");
    if owned().any(|row| row.view.state != "RUNNING") {
        return BTreeMap::new();
    }
    let late = owned().filter(|row| row.view.lag != Some(0));
    late.filter_map(|row| Some((row.key.clone(), row.view.mirror_end_offset?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    fn ends(of: &[(i32, i64)]) -> BTreeMap<TopicPartition, i64> {
        of.iter().map(|(index, end)| (("m".to_owned(), *index), *end)).collect()
    }

    #[test]
    fn deadline_extends_only_while_all_lagging_partitions_progress() {
        let mut catching_up = ProgressTracker::default();
        catching_up.update(s(100), || ends(&[(0, 5), (1, 5)]));
        assert_eq!(catching_up.until(), s(0), "one observation shows no progress");
        catching_up.update(s(105), || panic!("the next check is not due yet"));
        catching_up.update(s(110), || ends(&[(1, 6)]));
        assert_eq!(catching_up.until(), s(130));
        catching_up.update(s(120), || ends(&[(1, 6)]));
        catching_up.update(s(130), || ends(&[]));
        assert_eq!(catching_up.until(), s(130), "progress stalled, and then another check failed");
    }
}
