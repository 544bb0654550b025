//! Tells the pacer what the fetches of backlogs cost the source, and how fast those backlogs grow.

use std::time::Duration;

use kafka::api::fetch::FetchedPartition;
use tokio::time::Instant;

use super::slow_network::whole_batches;
use super::{FetchAssignment, FetcherTask, fetch_group_count};
use crate::status::retention_edge::Unfetched;
use crate::throttle::governor::{Fetched, Load};
use crate::throttle::read_pacer::ReadPacer;

/// Growth counts only between two responses that are less than this apart.
const GROWTH_AGE_MAX: Duration = Duration::from_secs(30);

/// Estimates by how many bytes a source partition grows.
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceGrowth {
    /// The high watermark of the last response, and when it arrived.
    last: Option<(i64, Instant)>,
    bytes_per_offset: f64,
    has_grown: bool,
}

impl SourceGrowth {
    /// Records a response whose `bytes` covered `offsets`, and returns the growth since the previous one.
    fn record(&mut self, high_watermark: i64, bytes: usize, offsets: i64) -> f64 {
        if offsets > 0 && bytes > 0 {
            self.bytes_per_offset = bytes as f64 / offsets as f64;
        }
        let last = self.last.replace((high_watermark, Instant::now()));
        // The partition may have been live since an older response.
        let before =
            last.filter(|(_, at)| at.elapsed() < GROWTH_AGE_MAX).map_or(high_watermark, |(before, _)| before);
        self.has_grown |= high_watermark > before;
        high_watermark.saturating_sub(before).max(0) as f64 * self.bytes_per_offset
    }
}

/// The backlogs' part of one response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BacklogPart {
    bytes: usize,
    grown_bytes: f64,
}

impl BacklogPart {
    /// Adds a backlog's partition after it was forwarded. Its position was `fetched_from` before that.
    pub(super) fn add(&mut self, entry: &mut FetchAssignment, fetched: &FetchedPartition, fetched_from: i64) {
        let position = entry.position.offset;
        self.bytes += fetched.records.len();
        self.grown_bytes +=
            entry.growth.record(fetched.high_watermark, fetched.records.len(), position - fetched_from);
    }
}

impl FetchAssignment {
    /// Keeps the link from yielding if the source is about to delete this backlog's next records.
    pub(super) fn outrun_retention(&mut self, fetched: &FetchedPartition, pacer: &ReadPacer, now_ms: i64) {
        let from_offset = self.position.offset;
        let bytes = (fetched.high_watermark - from_offset) as f64 * self.growth.bytes_per_offset;
        let unfetched = Unfetched {
            from_offset,
            age_ms: self.newest_ms.map(|newest_ms| now_ms.saturating_sub(newest_ms)),
            growing_bytes: self.growth.has_grown.then_some(bytes as i64),
        };
        let mut edge = self.stats.retention_edge.lock();
        edge.record(fetched.log_start_offset);
        let is_near = from_offset < fetched.last_stable_offset && edge.is_near(unfetched);
        self.hurry = is_near.then(|| pacer.hurry());
    }
}

/// The times of one fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchTimes {
    pub first_byte: Duration,
    pub latency: Duration,
}

impl FetcherTask {
    pub(super) fn wants_backlog(&self) -> bool {
        self.entries.values().any(|entry| entry.is_behind() && !entry.is_live())
    }

    /// Returns how many fetches share the broker's window.
    fn parallel_fetches(&self) -> usize {
        fetch_group_count(self.connection.round_trip(), 1) as usize
    }

    /// Returns the size that the source's governor allows the next response, if it limits it.
    pub(super) fn governed_bytes(&self) -> Option<usize> {
        self.read_pacer.governed_bytes(self.parallel_fetches()).filter(|_| self.wants_backlog())
    }

    /// Returns the size of the next response under the governor and the link's cap, if one of them limits it.
    pub(super) fn paced_response_bytes(&self, governed_bytes: Option<usize>) -> Option<usize> {
        let capped_bytes = self.read_pacer.capped_bytes().filter(|_| self.wants_backlog());
        let bytes = capped_bytes.into_iter().chain(governed_bytes).min()?;
        Some(whole_batches(bytes, self.backlog_batch_bytes))
    }

    /// Call this as soon as the response has arrived.
    pub(super) fn fetch_times(&self, started_at: Instant) -> FetchTimes {
        let latency = started_at.elapsed();
        let first_byte_at = self.connection.transfer().map(|transfer| transfer.first_byte_at);
        let first_byte = first_byte_at.map_or(latency, |at| at.saturating_duration_since(started_at));
        FetchTimes { first_byte, latency }
    }

    pub(super) fn report_to_pacer(
        &mut self,
        partitions: &[FetchedPartition],
        backlog: BacklogPart,
        times: FetchTimes,
        governed_bytes: Option<usize>,
    ) {
        let bytes = partitions.iter().map(|fetched| fetched.records.len()).sum();
        self.read_pacer.count(bytes);
        if let Some(throttle_ms) = self.session.throttled_ms() {
            self.read_pacer.on_throttle(Duration::from_millis(throttle_ms.unsigned_abs().into()));
        }
        self.unreported_growth_bytes += backlog.grown_bytes;
        // Without records of a backlog, the broker may have waited for new ones.
        if backlog.bytes == 0 {
            return;
        }
        self.read_retention_if_due();
        let fetched = Fetched {
            load: Load::new(bytes, 1, governed_bytes.unwrap_or(usize::MAX)),
            backlog_bytes: backlog.bytes,
            grown_bytes: std::mem::take(&mut self.unreported_growth_bytes),
            first_byte: times.first_byte,
            latency: times.latency,
            round_trip: self.connection.round_trip().unwrap_or_default(),
            was_limited: governed_bytes.is_some(),
        };
        self.read_pacer.on_fetched(&fetched, self.parallel_fetches());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_offsets_count_with_the_size_of_those_last_fetched() {
        let mut growth = SourceGrowth::default();
        let responses = [(5_000, 16_000, 16), (5_010, 0, 0), (5_030, 1_600, 16), (5_000, 1_600, 16)];
        let grown =
            responses.map(|(high_watermark, bytes, offsets)| growth.record(high_watermark, bytes, offsets));
        assert_eq!(grown, [0.0, 10_000.0, 2_000.0, 0.0]);
    }
}
