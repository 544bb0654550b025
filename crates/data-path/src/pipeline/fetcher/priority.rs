//! Decides which partitions are live, and gives them fetches of their own where backlogs would delay them (ADR 34).

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kafka::api::fetch::FetchedPartition;
use tokio::time::Instant;

use super::{FetchAssignment, FetcherTask};

/// A run that begins behind is still live if its mirror has a record of at most this age, as after a handover.
const LIVE_AGE_MAX_MS: i64 = 30_000;
/// A burst that takes longer than this to fetch is a backlog.
const BURST_TIME_MAX: Duration = Duration::from_secs(5);
/// A backlog that is fetched completely ends when no more than this waits for the destination.
const DRAINED_BYTES_MAX: usize = 16 * 1024;
/// While backlogs fill the responses, the live partitions get a fetch at this interval.
const LIVE_TURN_INTERVAL: Duration = Duration::from_secs(1);

/// The position of a run relative to the source's end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUp {
    #[default]
    NotYet,
    Reached,
    /// The run had reached the end, but since this time its responses have been too small.
    LostAt(Instant),
}

/// The partitions that one fetch serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    All,
    /// The broker may wait for records of live partitions for this time.
    Live(Duration),
}

impl FetchAssignment {
    pub(super) fn is_live(&self) -> bool {
        self.stats.is_live.load(Relaxed)
    }

    pub(super) fn set_live(&self, is_live: bool) {
        self.stats.is_live.store(is_live, Relaxed);
    }

    fn unfetched_offsets(&self) -> i64 {
        self.stats.readable_end() - self.position.offset
    }

    pub(super) fn classify_at_start(&self, now_ms: i64) {
        let is_recent = self.newest_ms.is_some_and(|newest_ms| newest_ms >= now_ms - LIVE_AGE_MAX_MS);
        self.set_live(self.is_live() || is_recent || self.unfetched_offsets() <= 0);
    }

    /// Call this before a response is forwarded, when the destination has had time for the previous one.
    pub(super) fn classify_before_response(&mut self) {
        if self.unfetched_offsets() <= 0 {
            self.catch_up = CatchUp::Reached;
            self.set_live(self.is_live() || self.stats.outstanding_bytes.load(Relaxed) <= DRAINED_BYTES_MAX);
        }
    }

    /// Call this after the partition has received records. One for which a response had no room stays live.
    pub(super) fn classify_after_records(&mut self) {
        if self.unfetched_offsets() <= 0 {
            return;
        }
        match self.catch_up {
            CatchUp::Reached => self.catch_up = CatchUp::LostAt(Instant::now()),
            CatchUp::LostAt(at) if at.elapsed() < BURST_TIME_MAX => {}
            CatchUp::LostAt(_) | CatchUp::NotYet => self.set_live(false),
        }
    }
}

impl FetcherTask {
    /// `paced_for` is the time for which the cap or the governor holds the backlogs back.
    pub(super) fn next_turn(&mut self, paced_for: Option<Duration>) -> Turn {
        let now = Instant::now();
        self.backlog_pacer.advance(now);
        if self.backlog_pacer.has_quota() && self.read_pacer.governs_quota() {
            self.backlog_pacer.stop_pacing();
        }
        let backlogs = || self.entries.values().filter(|entry| !entry.is_live());
        if backlogs().next().is_none() {
            return Turn::All;
        }
        let held_for = self.backlog_pacer.held_until(now).map(|until| until - now);
        if let Some(pause) = held_for.or(paced_for.filter(|_| self.read_pacer.waits_for_quota())) {
            let now_ms = self.clock.now_ms();
            backlogs().for_each(|entry| entry.stats.source_throttled(pause.as_millis() as i64, now_ms));
            return Turn::Live(pause);
        }
        if let Some(pause) = paced_for {
            return Turn::Live(pause);
        }
        // A throttled response is empty, so it does not show who waits.
        let was_throttled = self.session.throttled_ms().is_some();
        let may_wait =
            |entry: &FetchAssignment| entry.is_live() && (was_throttled || entry.unfetched_offsets() > 0);
        let is_due = self.last_turn == Turn::All && now >= self.live_turn_at + LIVE_TURN_INTERVAL;
        if is_due && self.entries.values().any(may_wait) {
            self.live_turn_at = now;
            return Turn::Live(Duration::ZERO);
        }
        Turn::All
    }

    /// Returns true if the requested partitions may fill a large response while others are up to date.
    pub(super) fn may_delay_live(&self) -> bool {
        let is_up_to_date = |entry: &FetchAssignment| entry.is_live() && entry.catch_up != CatchUp::NotYet;
        self.entries.values().any(|entry| entry.is_behind() && !is_up_to_date(entry))
            && self.entries.values().any(is_up_to_date)
    }

    /// Returns the records that a response has for backlogs, one slice for each partition.
    pub(super) fn backlog_records<'a>(&self, partitions: &'a [FetchedPartition]) -> Vec<&'a [u8]> {
        let with_records = partitions.iter().filter(|fetched| !fetched.records.is_empty());
        let is_backlog = |fetched: &&FetchedPartition| {
            self.requested_mirrors(&fetched.partition).any(|(_, entry)| !entry.is_live())
        };
        with_records.filter(is_backlog).map(|fetched| &fetched.records[..]).collect()
    }
}
