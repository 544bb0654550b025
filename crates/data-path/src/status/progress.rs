//! Records when a mirror partition last made progress, and what has delayed it since.
//!
//! A partition makes progress when it appends, and when its source confirms that there is nothing to append.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use parking_lot::Mutex;

use crate::status::causes::Causes;
use crate::status::copy_work::CopyWork;
use crate::status::flow::ThrottleReason;
use crate::status::partition::PartitionState;
use crate::status::trend::Trend;

/// A fetch response or a throttle time explains a delay for this long after its end.
pub const RECENT: Duration = Duration::from_secs(15);
const RECENT_MS: i64 = RECENT.as_millis() as i64;

/// The progress of one partition. Times are milliseconds since 1970, and 0 means never.
#[derive(Debug, Default)]
pub struct Progress {
    progressed_ms: AtomicI64,
    /// The time of the last fetch response that covered the partition.
    fetched_ms: AtomicI64,
    /// The offsets in that response. They are kept apart because ListOffsets gives no last stable offset here.
    high_watermark: AtomicI64,
    last_stable_offset: AtomicI64,
    /// The last time at which only an open transaction kept records from the mirror.
    transaction_wait_ms: AtomicI64,
    throttled_ms: AtomicI64,
    throttled_until_ms: AtomicI64,
    /// True from the moment the partition parks until it works again. A retry alone does not clear it.
    is_parked: AtomicBool,
    park_error: Mutex<Option<(&'static str, String)>>,
    pub causes: Causes,
}

/// A snapshot of a partition's progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgressView {
    /// The time of the last progress, or of the partition's start on this node, in milliseconds since 1970.
    pub progressed_ms: i64,
    /// The milliseconds that have passed since then.
    pub idle_ms: i64,
    /// The error that parked the partition. It stays set during retries, until the partition works again.
    pub park_error: Option<(&'static str, String)>,
    /// The first offset of an open source transaction, if the mirror has everything before that offset.
    pub open_transaction: Option<i64>,
    /// The partition waits for an open transaction, or has not had the time to catch up since.
    pub awaits_transaction: bool,
    /// A source broker is throttling the partition's fetches.
    pub is_source_throttled: bool,
    /// The source has answered a fetch for the partition recently.
    pub is_fetched: bool,
    /// The limit that has recently held back the link's writes on this node.
    pub write_throttle: Option<ThrottleReason>,
    /// What has recently prevented progress, although the partition retries.
    pub fault: Option<Arc<str>>,
    /// What has recently made the partition slow.
    pub slowness: Option<Arc<str>>,
    /// Why the partition leader still holds fillers that its cleaner should have removed.
    pub stuck_cleaner: Option<Arc<str>>,
    pub trend: Trend,
    /// `None` before the partition's first run on this node.
    pub copy: Option<CopyWork>,
}

impl Progress {
    /// Records that the partition was put into `state`, also when it was in that state already.
    pub fn state_set(&self, before: &PartitionState, state: &PartitionState, mirror_end: i64, now_ms: i64) {
        let is_off =
            |state: &PartitionState| matches!(state, PartitionState::Stopped | PartitionState::Failed { .. });
        if is_off(before) || is_off(state) || self.progressed_ms.load(Relaxed) == 0 {
            self.record_progress(now_ms);
        }
        match state {
            PartitionState::Parked { error, message, .. } => {
                *self.park_error.lock() = Some((error.name(), message.clone()));
                self.is_parked.store(true, Relaxed);
            }
            // The prefix is complete, and the partition may append nothing until its log start is durable.
            PartitionState::Filling { to } if *to <= mirror_end => self.had_no_work(now_ms),
            _ => {}
        }
    }

    /// Records an append, or a fetch that found nothing to append.
    pub fn record_progress(&self, now_ms: i64) {
        self.progressed_ms.store(now_ms, Relaxed);
        self.is_parked.store(false, Relaxed);
    }

    /// Records that there is nothing to append. This does not prove that the cause of a park is gone.
    pub fn had_no_work(&self, now_ms: i64) {
        self.progressed_ms.store(now_ms, Relaxed);
    }

    /// Records the offsets of a fetch response. Call [`fetched`](Self::fetched) afterwards.
    pub fn set_source_ends(&self, high_watermark: i64, last_stable_offset: i64) {
        self.high_watermark.store(high_watermark, Relaxed);
        self.last_stable_offset.store(last_stable_offset, Relaxed);
    }

    /// Records the high watermark at the start of a run. The fetch session may already hold the partition, for an
    /// earlier run or for another mirror, and then reports nothing until the source changes.
    pub fn set_high_watermark(&self, high_watermark: i64) {
        if self.high_watermark.swap(high_watermark, Relaxed) != high_watermark {
            self.last_stable_offset.store(high_watermark, Relaxed);
        }
    }

    pub fn last_stable_offset(&self) -> i64 {
        self.last_stable_offset.load(Relaxed)
    }

    /// Records a fetch response that covered the partition.
    pub fn fetched(&self, mirror_end: i64, now_ms: i64) {
        self.fetched_ms.store(now_ms, Relaxed);
        let readable = self.last_stable_offset.load(Relaxed)..=self.high_watermark.load(Relaxed);
        if readable.contains(&mirror_end) {
            self.record_progress(now_ms);
            if mirror_end < *readable.end() {
                self.record_transaction_wait(now_ms);
            }
        }
    }

    pub fn record_transaction_wait(&self, now_ms: i64) {
        self.transaction_wait_ms.store(now_ms, Relaxed);
        self.had_no_work(now_ms);
    }

    /// Records a fetch response with a throttle time.
    pub fn throttled(&self, throttle_ms: i64, now_ms: i64) {
        self.throttled_ms.store(now_ms, Relaxed);
        self.throttled_until_ms.store(now_ms + throttle_ms, Relaxed);
    }

    /// Returns true if the source has throttled a fetch after `at_ms`.
    pub fn is_throttled_after(&self, at_ms: i64) -> bool {
        self.throttled_ms.load(Relaxed) > at_ms
    }

    pub fn view(&self, mirror_end: i64, now_ms: i64) -> ProgressView {
        let is_recent =
            |at: &AtomicI64| Some(at.load(Relaxed)).is_some_and(|at| at > 0 && now_ms - at <= RECENT_MS);
        let progressed_ms = Some(self.progressed_ms.load(Relaxed)).filter(|at| *at > 0).unwrap_or(now_ms);
        let is_fetched = is_recent(&self.fetched_ms);
        let stable = self.last_stable_offset.load(Relaxed);
        let is_open = is_fetched && (stable..self.high_watermark.load(Relaxed)).contains(&mirror_end);
        ProgressView {
            progressed_ms,
            idle_ms: (now_ms - progressed_ms).max(0),
            park_error: self.is_parked.load(Relaxed).then(|| self.park_error.lock().clone()).flatten(),
            open_transaction: is_open.then_some(stable),
            awaits_transaction: is_recent(&self.transaction_wait_ms),
            is_source_throttled: is_recent(&self.throttled_until_ms),
            is_fetched,
            write_throttle: None,
            fault: self.causes.fault(progressed_ms, now_ms),
            slowness: self.causes.slowness(now_ms),
            stuck_cleaner: self.causes.stuck_cleaner(now_ms),
            trend: Trend::default(),
            copy: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::MirrorError;

    use crate::status::registry::{PartitionState, PartitionStats};

    /// Returns a running partition that has all 10 records of its source at 1 s.
    fn caught_up() -> PartitionStats {
        let stats = PartitionStats::default();
        stats.set_state(PartitionState::Running, 1_000);
        stats.record_log_ends(10, 10, 1_000);
        stats.record_fetch_response(10, 10, 1_000);
        stats
    }

    fn park(stats: &PartitionStats, now_ms: i64) {
        let (error, message) = (MirrorError::AuthorizationError, "grant WRITE".to_owned());
        stats.set_state(PartitionState::Parked { error, message, retry_at_ms: now_ms + 5_000 }, now_ms);
    }

    #[test]
    fn a_transaction_explains_a_lag_until_shortly_after_its_end() {
        let stats = caught_up();
        let awaits = |now_ms| stats.view(0, now_ms).progress.awaits_transaction;
        stats.record_fetch_response(20, 15, 2_000);
        assert!(!awaits(2_000), "the mirror lacks committed records too");
        stats.appended_to(15, 3_000);
        stats.source_unchanged(90_000);
        stats.record_fetch_response(21, 21, 91_000);
        assert_eq!([95_000, 110_000].map(awaits), [true, false]);
    }

    #[test]
    fn an_idle_source_counts_as_progress_and_a_backlog_without_appends_does_not() {
        let stats = caught_up();
        stats.source_unchanged(100_000);
        assert_eq!(stats.view(0, 100_500).progress.idle_ms, 500);
        stats.record_fetch_response(20, 20, 101_000);
        stats.source_unchanged(170_000);
        stats.set_state(PartitionState::Checking, 170_000);
        stats.record_log_ends(10, 20, 170_000);
        stats.set_state(PartitionState::Running, 170_000);
        assert_eq!(stats.view(0, 170_000).progress.idle_ms, 70_000, "a new run is no progress");
        stats.appended_to(11, 171_000);
        assert_eq!(stats.view(0, 171_000).progress.idle_ms, 0);
    }

    #[test]
    fn a_second_mirror_of_an_idle_partition_is_not_stalled() {
        let stats = PartitionStats::default();
        stats.set_state(PartitionState::Running, 1_000);
        stats.record_log_ends(10, 10, 1_000);
        stats.source_unchanged(100_000);
        assert_eq!(stats.view(0, 100_000).progress.idle_ms, 0);
    }

    #[test]
    fn a_pause_does_not_count_as_time_without_progress() {
        let stats = caught_up();
        stats.set_state(PartitionState::Stopped, 2_000);
        stats.set_state(PartitionState::Checking, 900_000);
        assert_eq!(stats.view(0, 900_100).progress.idle_ms, 100);
    }

    #[test]
    fn a_park_lasts_through_retries_until_the_partition_works() {
        let stats = caught_up();
        let is_parked = |now_ms| stats.view(0, now_ms).progress.park_error.is_some();
        park(&stats, 2_000);
        stats.set_state(PartitionState::Running, 7_000);
        stats.record_log_ends(10, 10, 7_000);
        assert!(is_parked(7_000), "no fetch has succeeded yet");
        stats.record_fetch_response(12, 12, 7_100);
        assert!(is_parked(7_100), "no append has succeeded yet");
        stats.appended_to(12, 7_200);
        assert!(!is_parked(7_200));
        park(&stats, 8_000);
        stats.set_state(PartitionState::Running, 13_000);
        stats.record_fetch_response(12, 12, 13_100);
        assert!(!is_parked(13_100), "there is nothing to append");
    }

    #[test]
    fn an_open_transaction_is_no_stall_even_after_a_new_run() {
        let stats = caught_up();
        stats.record_fetch_response(15, 10, 2_000);
        stats.record_log_ends(10, 15, 99_000);
        stats.source_unchanged(100_000);
        let progress = stats.view(0, 100_000).progress;
        assert_eq!((progress.idle_ms, progress.open_transaction), (0, Some(10)));
    }

    #[test]
    fn lag_is_unknown_after_a_throttled_fetch_until_the_source_reports_its_end() {
        let stats = caught_up();
        assert_eq!(stats.view(0, 1_500).lag, Some(0));
        stats.source_throttled(30_000, 2_000);
        let view = stats.view(0, 2_000);
        assert_eq!((view.lag, view.lag_ms, view.source_end_offset), (None, None, None));
        assert!(view.progress.is_source_throttled);
        stats.record_polled_high_watermark(40, 5_000, 5_100);
        assert_eq!(stats.view(0, 5_100).lag, Some(30));
        assert!(!stats.view(0, 60_000).progress.is_source_throttled);
    }

    #[test]
    fn a_high_watermark_below_the_mirror_end_gives_no_lag_and_no_progress() {
        let stats = caught_up();
        stats.record_fetch_response(7, 7, 5_000);
        let view = stats.view(0, 5_000);
        assert_eq!((view.lag, view.last_known_lag, view.progress.idle_ms), (None, None, 4_000));
    }

    #[test]
    fn lag_zero_expires_quickly_while_the_partition_does_not_fetch() {
        let stats = caught_up();
        park(&stats, 1_500);
        assert_eq!([2_000, 6_000].map(|now_ms| stats.view(0, now_ms).lag), [Some(0), None]);
        assert_eq!(stats.view(0, 6_000).last_known_lag, Some(0));
    }
}
