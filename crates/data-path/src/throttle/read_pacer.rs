//! Decides when a fetcher may read its backlogs. Two limits apply: the link's throughput cap, and the source's governor.
//! Live partitions wait for neither.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::governor::{BATCH_BYTES, Fetched, Priority};
use super::link_pacer::{LinkPacer, Waiting};
use crate::status::flow::ThrottleReason;

/// Under a cap, a response carries the bytes of this time.
const CAPPED_RESPONSE_TIME: Duration = Duration::from_millis(50);

/// The pacer of one fetcher.
pub struct ReadPacer {
    link: Arc<LinkPacer>,
    broker: i32,
    waiting: Waiting,
}

impl ReadPacer {
    pub fn new(link: Arc<LinkPacer>, broker: i32) -> Self {
        Self { link, broker, waiting: Waiting::default() }
    }

    /// Returns the time for which the backlogs must wait, or `None` if they may be fetched now.
    pub fn backlog_wait(&mut self, now: Instant, has_backlog: bool) -> Option<Duration> {
        if !has_backlog {
            self.waiting.update(&self.link, now, None);
            return None;
        }
        let governor = self.link.source_governor();
        let for_clients = governor.and_then(|governor| {
            governor.with(|state, at| state.wait(at, self.broker, 0, Priority::Backlog))
        });
        self.waiting.update(&self.link, now, for_clients.map(|wait| (wait, ThrottleReason::SourceClients)));
        // The appenders count the time that the link waits for its cap.
        let for_cap = self.link.read_cap.wait();
        if let Some(wait) = for_cap {
            self.link.record_wait(now + wait, ThrottleReason::Cap);
        }
        for_clients.max(for_cap)
    }

    /// Returns the size that the governor allows each of the `fetches` from the broker, if it limits them.
    pub fn governed_bytes(&self, fetches: usize) -> Option<usize> {
        let bytes =
            self.link.source_governor()?.with(|state, now| state.bytes_max(now, self.broker, fetches));
        (bytes < usize::MAX).then_some(bytes)
    }

    /// Returns the size of a response with backlogs under the link's cap, if it has one.
    pub fn capped_bytes(&self) -> Option<usize> {
        let bytes = self.link.read_cap.bytes_per_second()? as f64 * CAPPED_RESPONSE_TIME.as_secs_f64();
        Some((bytes as usize).max(BATCH_BYTES))
    }

    /// Records that a fetch for backlogs is sent.
    pub fn on_fetch_sent(&self) {
        if let Some(governor) = self.link.source_governor() {
            governor.with(|state, now| state.on_fetch_sent(now, self.broker));
        }
    }

    /// Keeps the link from yielding for a while, because the source's retention is about to overtake a backlog.
    pub fn outrun_retention(&self) {
        self.link.hurry();
    }

    /// Counts the records of any response against the cap.
    pub fn count(&self, bytes: usize) {
        self.link.read_cap.consume(bytes);
    }

    /// Records a response with records of backlogs.
    pub fn on_fetched(&self, fetched: &Fetched, fetches: usize) {
        let Some(governor) = self.link.source_governor() else { return };
        if governor.with(|state, now| state.on_fetched(now, self.broker, fetched, fetches)) {
            self.link.record_wait(Instant::now(), ThrottleReason::SourceClients);
        }
    }
}
