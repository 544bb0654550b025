//! Decides, without I/O, when one node may use one broker and with how many bytes, while the cluster has clients.

use std::time::Duration;

use super::delay::{Delay, DelayEstimator};
use super::quota::SharedQuota;
use super::usage::{Traffic, Usage};
use super::window::{BATCH_BYTES, Feedback, Window};
use crate::clusters::sequences::IN_FLIGHT_MAX;

/// The whole fleet keeps this part of a resource, and at least this rate (LV-3).
pub const FLOOR_PART: f64 = 0.05;
const FLOOR_BYTES_PER_SECOND_MIN: f64 = 32.0 * 1024.0;

/// The queue may hold what the broker takes in a few batches, within these times.
const TARGET_BYTES: f64 = 4.0 * BATCH_BYTES as f64;
const TARGET_MIN: Duration = Duration::from_millis(1);
const TARGET_MAX: Duration = Duration::from_millis(4);
/// The target is also at least these parts of the broker's own time for a request and of the round trip. The first part
/// is capped, because the socket buffers keep the queue of a starved client short.
const WORK_DIVISOR: u32 = 4;
const WORK_TARGET_MAX: Duration = Duration::from_millis(8);
const ROUND_TRIP_DIVISOR: u32 = 8;
/// On a jittery path or a busy node, the target is this multiple of the jitter.
const JITTER_FACTOR: u32 = 5;

/// A broker's work for each partition of a request equals that for about this many bytes.
const PARTITION_BYTES: usize = 4 * 1024;
/// Requests overlap only if the round trip leaves this time between them.
const SPACING_MIN: Duration = Duration::from_millis(5);
/// A request that is this late, as after a coarse timer, can be made up for.
const LATENESS_MAX: Duration = Duration::from_millis(2);
/// Under a rate, a request carries the bytes of this time.
const REQUEST_TIME: Duration = Duration::from_millis(100);
/// The growth of the source's topics is averaged over about this time.
const GROWTH_TIME: Duration = Duration::from_secs(5);
/// A node's part of the fleet's traffic is measured over this time.
const SHARE_TIME: Duration = Duration::from_secs(10);
/// The latency that is assumed before the first response.
const FIRST_LATENCY: Duration = Duration::from_millis(1);

/// The size of one exchange with a broker, by which its latency is judged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    bytes: usize,
    /// The bytes of records that would cost the broker as much as this exchange.
    cost_bytes: usize,
    /// The part of that cost which a smaller window would not have saved.
    unavoidable_bytes: usize,
}

/// A fetch response with records of backlogs.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub load: Load,
    pub backlog_bytes: usize,
    /// The bytes by which the backlogs' partitions have grown since the last response.
    pub grown_bytes: f64,
    /// The time until the first byte arrived.
    pub first_byte: Duration,
    pub latency: Duration,
    /// The least response time of any request on the connection.
    pub round_trip: Duration,
    /// False if the fetch was sized before the clients appeared.
    pub was_limited: bool,
}

#[derive(Clone, Debug)]
pub struct BrokerControl {
    window: Window,
    delays: DelayEstimator,
    /// Transaction markers have latencies of their own.
    marker_delays: DelayEstimator,
    usage: Usage,
    own_usage: Usage,
    quota: SharedQuota,
    /// This node's part of the fleet's traffic.
    share: f64,
    /// The least response time of any request on the connection.
    round_trip: Duration,
    /// The usual latency of the recent requests.
    latency: Duration,
    next_request_at: Duration,
    /// The rate at which the backlogs grow at the source, and the time of that figure.
    growth: (f64, Duration),
    /// The bytes of backlogs in the last fetch response, which the next one is expected to have too.
    fetched_bytes: usize,
    /// The bytes of records since the last poll.
    unpolled_bytes: usize,
}

impl Default for BrokerControl {
    fn default() -> Self {
        Self {
            window: Window::default(),
            delays: DelayEstimator::default(),
            marker_delays: DelayEstimator::default(),
            usage: Usage::default(),
            own_usage: Usage::default(),
            quota: SharedQuota::default(),
            share: 1.0,
            round_trip: Duration::ZERO,
            latency: FIRST_LATENCY,
            next_request_at: Duration::ZERO,
            growth: (0.0, Duration::ZERO),
            fetched_bytes: BATCH_BYTES,
            unpolled_bytes: 0,
        }
    }
}

impl BrokerControl {
    /// Starts again at one batch, because clients have appeared.
    pub fn restart(&mut self) {
        self.window = Window::default();
        self.next_request_at = Duration::ZERO;
    }

    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// Records a poll that covers `time`. `observed` is the growth of the broker's logs, if it is known.
    pub fn record_poll(&mut self, now: Duration, time: Duration, observed: Option<Traffic>, share: f64) {
        let own_bytes = std::mem::take(&mut self.unpolled_bytes) as f64;
        let traffic = match observed {
            Some(observed) => Traffic { mirror_bytes: observed.mirror_bytes.max(own_bytes), ..observed },
            None => Traffic { client_bytes: 0.0, mirror_bytes: own_bytes / share },
        };
        self.usage.record(time, traffic);
        self.own_usage.record(time, Traffic { client_bytes: 0.0, mirror_bytes: own_bytes });
        // A node can be the only one that uses a broker, although it has few of the partitions.
        let measured = self.own_usage.mirror_bytes_within(SHARE_TIME)
            / self.usage.mirror_bytes_within(SHARE_TIME).max(1.0);
        self.share = if observed.is_some() { share.max(measured) } else { share };
        self.quota.record_poll(now, &self.usage);
    }

    pub fn awaits_poll(&self) -> bool {
        self.quota.awaits_poll()
    }

    pub fn paces_quota(&self) -> bool {
        self.quota.is_precise()
    }

    /// Returns the time until the next request may be sent.
    pub fn pause(&self, now: Duration) -> Duration {
        self.next_request_at.saturating_sub(now)
    }

    /// Returns how many Produce requests a connection may have in flight. A broker works on one at a time, so only
    /// their way through the network may overlap.
    pub fn requests_max(&self) -> usize {
        let base = self.delays.base(BATCH_BYTES / 2).unwrap_or(self.round_trip);
        let spacing = base.saturating_sub(self.round_trip).max(SPACING_MIN);
        (base.div_duration_f64(spacing) as usize).clamp(1, IN_FLIGHT_MAX)
    }

    /// Returns the size of each of the `requests` that share the window.
    pub fn request_bytes_max(&self, now: Duration, requests: usize) -> usize {
        let in_flight = self.window.bytes().max(self.floor(now) * self.latency.as_secs_f64());
        let within_quota = self.quota_rate(now) * REQUEST_TIME.as_secs_f64();
        let bytes = (in_flight / requests as f64).min(within_quota);
        (bytes as usize).max(BATCH_BYTES)
    }

    /// Returns the rate that the window and the quota allow.
    pub fn bytes_per_second(&self, now: Duration) -> f64 {
        self.rate_at(now, self.latency)
    }

    /// Counts bytes that were moved without a limit.
    pub fn count(&mut self, bytes: usize) {
        self.unpolled_bytes += bytes;
    }

    /// Delays the next request by the time that this one takes at the allowed rate.
    pub fn on_produce_sent(&mut self, now: Duration, load: Load) {
        let base = self.delays.base(load.unavoidable_bytes);
        self.charge(now, load.bytes, base.map_or(self.latency, |base| base + self.delays.queue()));
    }

    /// Records the response to a Produce request. Returns the length of the broker's stall, if it had one.
    pub fn on_produce_response(&mut self, now: Duration, load: Load, latency: Duration) -> Option<Duration> {
        self.measure(now, load, latency, self.requests_max()).stall
    }

    /// Learns the base latency from a request that was not limited.
    pub fn on_unlimited_response(&mut self, now: Duration, load: Load, latency: Duration) {
        self.delays.remember(now, load.cost_bytes, latency);
    }

    pub fn on_throttle(&mut self, now: Duration, throttle: Duration) {
        self.quota.record_throttle(now, throttle);
    }

    /// Records markers that cost the broker as much as `bytes` of records.
    pub fn on_markers_sent(&mut self, now: Duration, bytes: usize) {
        let latency =
            self.marker_delays.base(0).map_or(self.latency, |base| base + self.marker_delays.queue());
        // No quota counts markers.
        let rate = self.window_rate(latency).max(self.floor(now));
        self.delay_next_request(now, Duration::from_secs_f64(bytes as f64 / rate));
    }

    pub fn on_markers_response(&mut self, now: Duration, bytes: usize, latency: Duration) {
        let delay = self.marker_delays.measure(now, bytes, BATCH_BYTES / 2, latency);
        self.steer(now, delay, 0, (bytes * 2) as f64 >= self.window.bytes());
    }

    pub fn on_fetch_sent(&mut self, now: Duration) {
        self.charge(now, self.fetched_bytes, self.latency);
    }

    /// Records the response to one of the `fetches` that share the window.
    pub fn on_fetched(&mut self, now: Duration, fetched: &Fetched, fetches: usize) {
        self.growth = (self.growth_rate(now) + fetched.grown_bytes / GROWTH_TIME.as_secs_f64(), now);
        self.fetched_bytes = fetched.backlog_bytes;
        self.measure(now, fetched.load, fetched.latency, fetches);
    }

    /// Learns the base latency from a fetch that was not limited, by the time that its first batch took.
    pub fn on_unlimited_fetch(&mut self, now: Duration, fetched: &Fetched) {
        let transfer = fetched.latency.saturating_sub(fetched.first_byte);
        let bytes = fetched.load.bytes.clamp(1, BATCH_BYTES);
        let part = bytes as f64 / fetched.load.bytes.max(1) as f64;
        self.delays.remember(now, bytes, fetched.first_byte + transfer.mul_f64(part));
    }

    fn measure(&mut self, now: Duration, load: Load, latency: Duration, requests: usize) -> Delay {
        let delay = self.delays.measure(now, load.cost_bytes, load.unavoidable_bytes, latency);
        self.latency = delay.base + delay.queue;
        // A fetch of fewer than four batches returns only one.
        let is_used = (load.bytes * 4 * requests) as f64 >= self.window.bytes();
        self.steer(now, delay, load.unavoidable_bytes, is_used);
        delay
    }

    fn steer(&mut self, now: Duration, delay: Delay, batch_bytes: usize, may_grow: bool) {
        let feedback = Feedback {
            latency: delay.base + delay.queue,
            queue: delay.queue,
            target: self.target(now, delay),
            batch_bytes,
            may_grow,
        };
        let bytes_min = self.floor(now) * delay.base.as_secs_f64();
        self.window.steer(now, &feedback, self.share, bytes_min);
    }

    /// Returns the time for which requests may wait in queues.
    fn target(&self, now: Duration, delay: Delay) -> Duration {
        let few_batches = Duration::from_secs_f64(TARGET_BYTES / self.capacity(now).max(1.0));
        let least = few_batches.clamp(TARGET_MIN, TARGET_MAX);
        let work = delay.base.saturating_sub(self.round_trip);
        // Requests that meet each other in the queue cause some of the jitter, and more with larger batches.
        let own_jitter = least.max(work / 2) * 3 / 2;
        let for_jitter = (delay.jitter * JITTER_FACTOR).saturating_sub(own_jitter);
        let for_work = (work / WORK_DIVISOR).min(WORK_TARGET_MAX);
        least.max(for_work).max(self.round_trip / ROUND_TRIP_DIVISOR).max(for_jitter)
    }

    /// Delays the next request by the time that `bytes` take at the allowed rate.
    fn charge(&mut self, sent_at: Duration, bytes: usize, latency: Duration) {
        let time = Duration::from_secs_f64(bytes as f64 / self.rate_at(sent_at, latency));
        self.delay_next_request(sent_at, time);
    }

    fn delay_next_request(&mut self, sent_at: Duration, time: Duration) {
        self.next_request_at = self.next_request_at.max(sent_at.saturating_sub(LATENESS_MAX)) + time;
    }

    fn rate_at(&self, now: Duration, latency: Duration) -> f64 {
        self.window_rate(latency).min(self.quota_rate(now)).max(self.floor(now))
    }

    fn window_rate(&self, latency: Duration) -> f64 {
        self.window.bytes() / latency.as_secs_f64().max(1e-6)
    }

    fn quota_rate(&self, now: Duration) -> f64 {
        self.quota.spare_bytes_per_second(now, &self.usage).map_or(f64::INFINITY, |spare| spare * self.share)
    }

    fn capacity(&self, now: Duration) -> f64 {
        self.usage.peak_bytes_per_second().min(self.quota.capacity(now).unwrap_or(f64::INFINITY))
    }

    /// Returns the rate that this node always keeps. At the source, that includes the growth of its backlogs.
    fn floor(&self, now: Duration) -> f64 {
        let of_fleet = (self.capacity(now) * FLOOR_PART).max(FLOOR_BYTES_PER_SECOND_MIN);
        of_fleet * self.share + self.growth_rate(now)
    }

    fn growth_rate(&self, now: Duration) -> f64 {
        let (rate, measured_at) = self.growth;
        rate / now.saturating_sub(measured_at).div_duration_f64(GROWTH_TIME).exp()
    }
}

impl Load {
    /// Describes an exchange of `bytes` for some `partitions`, which was limited to `bytes_max`.
    pub fn new(bytes: usize, partitions: usize, bytes_max: usize) -> Self {
        let cost_bytes = bytes.max(partitions * PARTITION_BYTES);
        // An exchange exceeds its limit only if it is one batch. The smallest full one has more than half a batch.
        let can_shrink = bytes > BATCH_BYTES && bytes <= bytes_max;
        let part = if can_shrink { (BATCH_BYTES / 2) as f64 / bytes as f64 } else { 1.0 };
        Self { bytes, cost_bytes, unavoidable_bytes: (cost_bytes as f64 * part) as usize }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
