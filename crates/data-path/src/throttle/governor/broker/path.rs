//! Estimates the way to one broker: its base latency, its jitter, its queue, and the wait that requests may have there.

use std::time::Duration;

use super::super::activity::DECAY_FACTOR;
use super::super::delay::{Delay, DelayEstimator, ROUND_TRIP_NOISE_DIVISOR};
use super::super::exchange::{Fetched, Load};
use super::super::pauses::Pauses;
use super::super::rate::Rate;
use super::super::usage::NodeUsage;
use super::super::window::BATCH_BYTES;
use crate::clusters::sequences::IN_FLIGHT_MAX;

/// The queue may hold a few batches, or the mirror would cut its window whenever it waits behind one other request.
const TARGET_BYTES: f64 = 4.0 * BATCH_BYTES as f64;
/// A fast broker takes those bytes in microseconds, and any noise would then pass for a queue.
const TARGET_TIME_MIN: Duration = Duration::from_millis(1);
/// A slow or unmeasured broker takes long for those bytes, and the clients would wait in such a queue.
const TARGET_TIME_MAX: Duration = Duration::from_millis(4);
/// The target is at least this part of the broker's own time for a request, or a slow broker would starve the mirror.
const WORK_DIVISOR: u32 = 4;
/// Socket buffers keep a starved client's queue short, so a larger target for the broker's work would hide that client.
const WORK_TARGET_TIME_MAX: Duration = Duration::from_millis(8);
/// The target rises by this multiple of the jitter, or a jittery path or a busy node would starve the mirror.
const JITTER_FACTOR: u32 = 4;
/// This much jitter needs no confirmation, because the probes do not see the broker's own work, such as its replication.
const BROKER_JITTER_TIME_MAX: Duration = Duration::from_millis(4);
/// Jitter counts only up to the time in which the clients write these bytes, or their bursts would excuse a lasting queue.
const JITTER_CLIENT_BYTES: f64 = 4.0 * 1024.0;
/// A delay must exceed twice the target by this time to be a pause, or small delays would add up to a throttled disk.
const PAUSE_TIME_MIN: Duration = Duration::from_millis(10);
/// Batches that take this long are so rare that clients would starve while the node waited for several delayed ones.
const LONG_TRANSFER_TIME: Duration = Duration::from_millis(30);
/// A node that has moved more before it notices clients may have held them up, and a window of one batch would keep them
/// from catching up.
const FLOOD_BYTES: f64 = 512.0 * 1024.0;
/// Only the bytes of this time count as a flood, because older ones were moved before the clients appeared.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// The queue that a probe has met counts for this time, or the window would never grow again once the probes stop.
const PROBE_AGE_MAX: Duration = Duration::from_secs(1);
/// Requests overlap only if the round trip leaves this time between them, or they would just queue at a nearby broker.
const SPACING_TIME_MIN: Duration = Duration::from_millis(5);
/// This latency is assumed before the first response, or the first window would allow an unbounded rate.
const FIRST_LATENCY: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub struct PathEstimate {
    /// The least response time of any request on the connection.
    pub round_trip: Duration,
    /// The sender's share is that of the traffic of all principals.
    pub usage: NodeUsage,
    delays: DelayEstimator,
    /// Transaction markers have latencies of their own.
    marker_delays: DelayEstimator,
    /// A probe meets the queues and the jitter of the network and of this node, but needs no disk and no replica.
    probe_delays: DelayEstimator,
    probe_jitter: Duration,
    /// The path counts as queued until this time, because the probes have met a queue.
    queued_until: Duration,
    /// The recent rate at which the cluster's clients write, if it is known.
    client_bytes_per_second: Option<f64>,
    /// The size of the last request's largest batch, as far as it is known.
    batch_bytes: usize,
    pauses: Pauses,
    /// The base latency of the last request plus its target. The node sends one window in this time.
    period: Duration,
    usual_latency: Duration,
    /// The time for which the last request was allowed to wait.
    target: Duration,
}

/// What one response says about the path.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    pub delay: Delay,
    /// The wait that counts against the target.
    pub queue: Duration,
    pub target: Duration,
    /// True if neither this request nor the last probe has waited too long.
    pub is_clear: bool,
    pub has_long_batches: bool,
}

impl PathEstimate {
    pub fn new(share: f64) -> Self {
        Self {
            round_trip: Duration::ZERO,
            usage: NodeUsage::new(share),
            delays: DelayEstimator::default(),
            marker_delays: DelayEstimator::default(),
            probe_delays: DelayEstimator::default(),
            probe_jitter: Duration::ZERO,
            queued_until: Duration::ZERO,
            client_bytes_per_second: None,
            batch_bytes: 0,
            pauses: Pauses::default(),
            period: FIRST_LATENCY,
            usual_latency: FIRST_LATENCY,
            target: Duration::ZERO,
        }
    }

    pub fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    pub fn usual_latency(&self) -> Duration {
        self.usual_latency
    }

    pub fn period(&self) -> Duration {
        self.period
    }

    pub fn period_of(&self, load: Load) -> Duration {
        self.delays.base(load.unavoidable_bytes).map_or(self.period, |base| base + self.target)
    }

    pub fn marker_period(&self) -> Duration {
        self.marker_delays.base(0).map_or(self.period, |base| base + self.target)
    }

    /// Returns the bytes per second that the path has been seen to carry.
    pub fn capacity(&self) -> f64 {
        self.usage.of_all().peak_bytes_per_second()
    }

    pub fn was_flooded(&self) -> bool {
        self.usage.own_bytes_within(NOTICE_TIME) > FLOOD_BYTES
    }

    /// Returns how many Produce requests a connection may have in flight. A broker works on one at a time, so only
    /// their way through the network may overlap.
    pub fn requests_max(&self) -> usize {
        let base = self.delays.base(BATCH_BYTES / 2).unwrap_or(self.round_trip);
        let spacing = base.saturating_sub(self.round_trip).max(SPACING_TIME_MIN);
        (base.div_duration_f64(spacing) as usize).clamp(1, IN_FLIGHT_MAX)
    }

    pub fn record_client_rate(&mut self, bytes_per_second: Option<f64>) {
        let remembered = self.client_bytes_per_second.unwrap_or(0.0) * DECAY_FACTOR;
        self.client_bytes_per_second = bytes_per_second.map(|rate| rate.max(remembered));
    }

    /// Records a probe, and returns its wait as a multiple of its target if it has met a queue. A probe reveals a queue
    /// that has been in the network for so long that it passes for the base latency of the other requests.
    pub fn record_probe(
        &mut self,
        now: Duration,
        latency: Duration,
        request_sent_at: Duration,
    ) -> Option<f64> {
        // A probe waits behind a large batch even if the path has no other user.
        if self.has_large_batches() && now < request_sent_at + self.usual_latency + latency {
            return None;
        }
        // The connection may be older than the queue.
        if self.probe_delays.base(0).is_none() && !self.round_trip.is_zero() {
            self.probe_delays.remember(now, 0, self.round_trip);
        }
        let probe = self.probe_delays.measure(now, 0, 0, latency);
        self.probe_jitter = probe.jitter;
        let target = TARGET_TIME_MAX + probe.jitter.min(self.jitter_max()) * JITTER_FACTOR;
        let fullness = Some(probe.queue.div_duration_f64(target)).filter(|fullness| *fullness > 1.0);
        self.queued_until = fullness.map_or(Duration::ZERO, |_| now + PROBE_AGE_MAX);
        fullness
    }

    /// Learns the base latency from a request that was not limited.
    pub fn remember_response(&mut self, now: Duration, load: Load, latency: Duration) {
        self.delays.remember(now, load.cost_bytes, latency);
    }

    /// Learns the base latency from a fetch that was not limited, by the time that its first batch took.
    pub fn remember_fetch(&mut self, now: Duration, fetched: &Fetched) {
        let transfer = fetched.latency.saturating_sub(fetched.first_byte);
        let bytes = fetched.load.bytes.clamp(1, BATCH_BYTES);
        let part = bytes as f64 / fetched.load.bytes.max(1) as f64;
        self.delays.remember(now, bytes, fetched.first_byte + transfer.mul_f64(part));
    }

    /// Measures an exchange of records. `quota` is the rate that the broker allows, if that is known.
    pub fn measure(&mut self, now: Duration, load: Load, latency: Duration, quota: Option<f64>) -> Reading {
        let delay = self.delays.measure(now, load.cost_bytes, load.unavoidable_bytes, latency);
        self.batch_bytes = load.unavoidable_bytes;
        let reading = self.read(now, delay, latency, quota);
        self.usual_latency = delay.base + delay.queue;
        self.period = delay.base + self.target;
        reading
    }

    pub fn measure_markers(
        &mut self,
        now: Duration,
        bytes: usize,
        latency: Duration,
        quota: Option<f64>,
    ) -> Reading {
        let delay = self.marker_delays.measure(now, bytes, BATCH_BYTES / 2, latency);
        self.read(now, delay, latency, quota)
    }

    fn read(&mut self, now: Duration, delay: Delay, latency: Duration, quota: Option<f64>) -> Reading {
        let target = self.target_for(delay, quota);
        self.target = target;
        let waited = latency - delay.base;
        let has_pauses = waited > target * 2 + PAUSE_TIME_MIN && self.pauses.record(now, waited);
        let has_long_batches = self.has_large_batches() && delay.base > self.round_trip + LONG_TRANSFER_TIME;
        let queue = if has_pauses || has_long_batches { waited } else { delay.queue };
        let is_clear = waited <= target && now >= self.queued_until;
        Reading { delay, queue, target, is_clear, has_long_batches }
    }

    fn has_large_batches(&self) -> bool {
        self.batch_bytes as f64 > TARGET_BYTES
    }

    /// Returns the time for which requests may wait in queues.
    fn target_for(&self, delay: Delay, quota: Option<f64>) -> Duration {
        let capacity = quota.into_iter().fold(self.capacity(), f64::min);
        let least =
            Rate::new(capacity.max(1.0)).time_for(TARGET_BYTES).clamp(TARGET_TIME_MIN, TARGET_TIME_MAX);
        let work = delay.base.saturating_sub(self.round_trip);
        // Only the probes can show that more jitter does not come from a busy broker.
        let confirmed_jitter = (self.probe_jitter * 2).clamp(BROKER_JITTER_TIME_MAX, self.jitter_max());
        let for_jitter = delay.jitter.min(confirmed_jitter) * JITTER_FACTOR;
        let for_work = (work / WORK_DIVISOR).min(WORK_TARGET_TIME_MAX);
        least.max(for_work).max(self.round_trip / ROUND_TRIP_NOISE_DIVISOR) + for_jitter
    }

    /// Returns the most jitter behind which no starved client can hide.
    fn jitter_max(&self) -> Duration {
        let time_of_clients = |rate: f64| Rate::new(rate.max(1.0)).time_for(JITTER_CLIENT_BYTES);
        let of_clients = self.client_bytes_per_second.map_or(Duration::ZERO, time_of_clients);
        of_clients.max(self.round_trip / ROUND_TRIP_NOISE_DIVISOR).max(BROKER_JITTER_TIME_MAX)
    }
}
