//! Extends the end of a run while lagging partitions still make progress. A link with little credit and high
//! latency can need longer than the quiet period to clear the backlog of a long fault.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::checks::checker::ReportedStatus;
use crate::model::source_history::TopicPartition;

/// In so long each partition that is behind must have got on: longer than a round trip with a full link's
/// other partitions in between.
const PROGRESS_WINDOW: Duration = Duration::from_secs(10);
/// More than that is no matter of a backlog.
pub const EXTENSION_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub struct ProgressTracker {
    checked_at: Duration,
    /// Where each partition that was behind then ended.
    ends: BTreeMap<TopicPartition, i64>,
    until: Duration,
}

impl ProgressTracker {
    /// Until when it may take, as of the last look.
    pub fn until(&self) -> Duration {
        self.until
    }

    /// Looks now and then; `behind` tells which partitions are behind, if nothing else is wrong, and where
    /// they end.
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

/// None is behind unless all of them run.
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
        assert_eq!(catching_up.until(), s(0), "seen once");
        catching_up.update(s(105), || panic!("not so often"));
        catching_up.update(s(110), || ends(&[(1, 6)]));
        assert_eq!(catching_up.until(), s(130));
        catching_up.update(s(120), || ends(&[(1, 6)]));
        catching_up.update(s(130), || ends(&[]));
        assert_eq!(catching_up.until(), s(130), "it stood still, and then something else was wrong");
    }
}
