//! Decides when a fetcher may read its backlogs. Two limits apply: the link's throughput cap, and the source's governor.
//! Live partitions wait for neither.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::governor::{BATCH_BYTES, End, Fetched, GovernorState, Priority};
use super::link_pacer::{Hurry, LinkPacer, Waiting};
use crate::status::flow::ThrottleReason;

/// Under a cap, a response carries the bytes of this time.
const CAPPED_RESPONSE_TIME: Duration = Duration::from_millis(50);

/// If more than this is fetched and not yet written, the reads are not what limits the link.
const UNWRITTEN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The pacer of one fetcher.
pub struct ReadPacer {
    link: Arc<LinkPacer>,
    broker: i32,
    waiting: Waiting,
    is_ahead_of_writes: bool,
}

impl ReadPacer {
    pub fn new(link: Arc<LinkPacer>, broker: i32) -> Self {
        Self { link, broker, waiting: Waiting::default(), is_ahead_of_writes: false }
    }

    /// Records what waits for the destination, so that the source's clients are not blamed for slow writes.
    pub fn set_unwritten(&mut self, bytes: usize, awaits_credit: bool) {
        self.is_ahead_of_writes = awaits_credit || bytes > UNWRITTEN_BYTES_MAX;
    }

    /// Returns the time for which the backlogs must wait, or `None` if they may be fetched now.
    pub fn backlog_wait(&mut self, now: Instant, has_backlog: bool) -> Option<Duration> {
        if !has_backlog {
            self.waiting.update(&self.link, now, None);
            return None;
        }
        self.link.report_other_end_to(End::Source);
        let governor = self.link.source_governor();
        let for_clients = governor.and_then(|governor| {
            governor.with_lane(self.broker, |state, at, lane| state.wait(at, lane, 0, Priority::Backlog))
        });
        let reported = for_clients.filter(|_| !self.is_ahead_of_writes && !self.waits_for_quota());
        self.waiting.update(&self.link, now, reported.map(|wait| (wait, self.clients_reason())));
        // The appenders count the time that the link waits for its cap.
        let for_cap = self.link.read_cap.wait();
        if let Some(wait) = for_cap {
            self.link.record_wait(now + wait, ThrottleReason::Cap);
        }
        for_clients.max(for_cap)
    }

    /// Returns the clients to which the reads yield.
    fn clients_reason(&self) -> ThrottleReason {
        let governor = self.link.source_governor();
        match governor.is_some_and(|governor| governor.with(|state, now| state.yields_to_other_end(now))) {
            true => ThrottleReason::Clients,
            false => ThrottleReason::SourceClients,
        }
    }

    /// Returns the size that the governor allows each of the `fetches` from the broker, if it limits them.
    pub fn governed_bytes(&self, fetches: usize) -> Option<usize> {
        let bytes = self
            .link
            .source_governor()?
            .with_lane(self.broker, |state, now, lane| state.bytes_max(now, lane, fetches));
        (bytes < usize::MAX).then_some(bytes)
    }

    /// Returns the size of a response with backlogs under the link's cap, if it has one.
    pub fn capped_bytes(&self) -> Option<usize> {
        let bytes = self.link.read_cap.bytes_per_second()? as f64 * CAPPED_RESPONSE_TIME.as_secs_f64();
        Some((bytes as usize).max(BATCH_BYTES))
    }

    /// Records that a fetch for backlogs is sent. Returns true if it yields to clients.
    pub fn on_fetch_sent(&self) -> bool {
        let governor = self.link.source_governor();
        governor.is_some_and(|governor| {
            governor.with_lane(self.broker, |state, now, lane| state.on_fetch_sent(now, lane))
        })
    }

    /// Keeps the link from yielding while the result is held.
    pub fn hurry(&self) -> Hurry {
        self.link.hurry()
    }

    pub fn on_throttle(&self, throttle: Duration) {
        if let Some(governor) = self.link.source_governor() {
            governor.with_lane(self.broker, |state, now, lane| state.on_throttle(now, lane, throttle));
        }
    }

    /// Returns true if the source has no clients, and the governor only keeps the reads below its quota.
    pub fn waits_for_quota(&self) -> bool {
        let governor = self.link.source_governor();
        governor.is_some_and(|governor| governor.with_lane(self.broker, GovernorState::waits_for_quota))
    }

    /// Returns true if the governor keeps the reads below the broker's quota.
    pub fn governs_quota(&self) -> bool {
        let governor = self.link.source_governor();
        governor.is_some_and(|governor| {
            governor.with_lane(self.broker, |state, now, lane| state.paces_quota(now, lane))
        })
    }

    /// Counts the records of any response against the cap.
    pub fn count(&self, bytes: usize) {
        self.link.read_cap.consume(bytes);
    }

    /// Records a response with records of backlogs.
    pub fn on_fetched(&self, fetched: &Fetched, fetches: usize) {
        let Some(governor) = self.link.source_governor() else { return };
        let is_limited =
            governor.with_lane(self.broker, |state, now, lane| state.on_fetched(now, lane, fetched, fetches));
        if is_limited && !self.is_ahead_of_writes {
            self.link.record_wait(Instant::now(), self.clients_reason());
        }
    }
}
