//! Turns the window, the quota and the floor into the size of each request and the pause after it.

use std::time::Duration;

use super::super::exchange::{Fetched, Load};
use super::super::rate::Rate;
use super::super::window::{BATCH_BYTES, Feedback, Window};
use super::path::{PathEstimate, Reading};
use super::quota::Quota;

/// The whole fleet keeps this part of a resource, or clients that need everything would stop the protection (LV-3).
pub const FLOOR_PART: f64 = 0.05;
/// The fleet keeps at least this rate, because a resource that has carried nothing yet would give it no floor.
const FLOOR_BYTES_PER_SECOND_MIN: f64 = 32.0 * 1024.0;
/// A late request can make up for this time, or a coarse timer would lower the rate and an idle time would allow a burst.
const LATENESS_MAX: Duration = Duration::from_millis(2);
/// Under a quota, a request carries the bytes of this time, because a larger one would spend the quota in bursts.
const REQUEST_TIME: Duration = Duration::from_millis(100);
/// The growth of the source's topics is averaged over about this time, or one burst of a producer would lift the floor
/// to its own rate.
const GROWTH_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct Pacing {
    window: Window,
    sent_at: Duration,
    next_request_at: Duration,
    /// The rate at which the backlogs grow at the source, and the time of that figure.
    growth: (f64, Duration),
    /// The rate that the node keeps beyond the floor, because its backlogs grow so fast at another cluster.
    reserved_bytes_per_second: f64,
    /// The bytes of backlogs in the last fetch response, which the next one is expected to have too.
    fetched_bytes: usize,
}

impl Default for Pacing {
    fn default() -> Self {
        Self {
            window: Window::new(BATCH_BYTES as f64),
            sent_at: Duration::ZERO,
            next_request_at: Duration::ZERO,
            growth: (0.0, Duration::ZERO),
            reserved_bytes_per_second: 0.0,
            fetched_bytes: BATCH_BYTES,
        }
    }
}

/// Returns the size of a request that only this rate limits.
pub fn request_bytes_at(rate: Rate) -> usize {
    BATCH_BYTES.max(rate.bytes_in(REQUEST_TIME) as usize)
}

/// Applies `part_of` to the path's capacity and to the quota, and returns the lesser of this node's shares.
fn least_share(now: Duration, path: &PathEstimate, quota: &Quota, part_of: fn(f64) -> f64) -> f64 {
    let of_quota = quota.capacity(now).map(|capacity| part_of(capacity) * quota.share());
    of_quota.into_iter().fold(part_of(path.capacity()) * path.usage.share(), f64::min)
}

impl Pacing {
    /// Starts again at one batch. After a flood, it starts at the floor.
    pub fn restart(&mut self, path: &PathEstimate) {
        self.window = Window::new(if path.was_flooded() { 0.0 } else { BATCH_BYTES as f64 });
        self.end_pause();
    }

    /// The first window is one batch, whose size only the first response shows.
    pub fn fit_first_batch(&mut self, load: Load, path: &PathEstimate) {
        if self.window.bytes() > 0.0 {
            self.window =
                Window::new(self.window.bytes().max(load.unavoidable_bytes as f64 * path.usage.share()));
        }
    }

    pub fn window_bytes(&self) -> f64 {
        self.window.bytes()
    }

    /// Returns true if a larger window would have made this one of the `requests` larger.
    pub fn is_window_used(&self, load: Load, requests: usize, reading: &Reading) -> bool {
        // A fetch of fewer than four batches returns only one. A second long batch would only wait for the first.
        let unused_factor = if reading.has_long_batches { 1 } else { 4 };
        (load.bytes * unused_factor * requests) as f64 > self.window.bytes()
    }

    pub fn steer(
        &mut self,
        now: Duration,
        reading: &Reading,
        is_used: bool,
        path: &PathEstimate,
        quota: &Quota,
    ) {
        let &Reading { delay, queue, target, is_clear, .. } = reading;
        let period = delay.base + target;
        let full_bytes = least_share(now, path, quota, |capacity| capacity) * period.as_secs_f64();
        let may_grow = is_used && is_clear;
        let feedback = Feedback { latency: delay.base + delay.queue, queue, target, full_bytes, may_grow };
        self.window.steer(now, &feedback, self.floor(now, path, quota).bytes_in(period));
    }

    pub fn cut(&mut self, now: Duration, latency: Duration, fullness: f64) {
        self.window.cut(now, latency, fullness);
    }

    pub fn set_reserved_rate(&mut self, bytes_per_second: f64) {
        self.reserved_bytes_per_second = bytes_per_second;
    }

    pub fn record_fetched(&mut self, now: Duration, fetched: &Fetched) {
        self.growth = (self.growth_rate(now) + fetched.grown_bytes / GROWTH_TIME.as_secs_f64(), now);
        self.fetched_bytes = fetched.backlog_bytes;
    }

    pub fn growth_rate(&self, now: Duration) -> f64 {
        let (rate, measured_at) = self.growth;
        rate / now.saturating_sub(measured_at).div_duration_f64(GROWTH_TIME).exp()
    }

    /// Returns the rate that this node always keeps. At the source, that includes the growth of its backlogs.
    fn floor(&self, now: Duration, path: &PathEstimate, quota: &Quota) -> Rate {
        let of_fleet = |capacity: f64| (capacity * FLOOR_PART).max(FLOOR_BYTES_PER_SECOND_MIN);
        let own = least_share(now, path, quota, of_fleet);
        Rate::new(own + self.growth_rate(now) + self.reserved_bytes_per_second)
    }

    fn window_bytes_per_second(&self, period: Duration) -> f64 {
        // A period is zero if the clock has not moved during an unlimited request.
        self.window.bytes() / period.as_secs_f64().max(1e-6)
    }

    /// Returns the rate of records if the node sends one window in each `period`.
    pub fn rate(&self, now: Duration, period: Duration, path: &PathEstimate, quota: &Quota) -> Rate {
        let spare = quota.spare_bytes_per_second(now);
        let allowed = spare.into_iter().fold(self.window_bytes_per_second(period), f64::min);
        Rate::new(allowed.max(self.floor(now, path, quota).bytes_per_second()))
    }

    /// No quota counts markers.
    pub fn marker_rate(&self, now: Duration, path: &PathEstimate, quota: &Quota) -> Rate {
        let allowed = self.window_bytes_per_second(path.marker_period());
        Rate::new(allowed.max(self.floor(now, path, quota).bytes_per_second()))
    }

    /// Returns the size of each of the `requests` that share the window.
    pub fn request_bytes_max(
        &self,
        now: Duration,
        requests: usize,
        path: &PathEstimate,
        quota: &Quota,
    ) -> usize {
        let of_floor = self.floor(now, path, quota).bytes_in(path.period().max(path.usual_latency()));
        let of_window = self.window.bytes().max(of_floor) / requests as f64;
        let of_quota = quota.spare_bytes_per_second(now).map(|spare| spare * REQUEST_TIME.as_secs_f64());
        (of_quota.into_iter().fold(of_window, f64::min) as usize).max(BATCH_BYTES)
    }

    /// Delays the next request by the time that `bytes` take at `rate`.
    pub fn charge(&mut self, sent_at: Duration, bytes: usize, rate: Rate) {
        self.sent_at = sent_at;
        let due_at = self.next_request_at.max(sent_at.saturating_sub(LATENESS_MAX));
        self.next_request_at = due_at + rate.time_for(bytes as f64);
    }

    /// Charges the bytes that a fetch is expected to return.
    pub fn charge_fetch(&mut self, now: Duration, path: &PathEstimate, quota: &Quota) {
        let bytes_max = self.request_bytes_max(now, 1, path, quota).max(path.batch_bytes());
        self.charge(now, self.fetched_bytes.min(bytes_max), self.rate(now, path.period(), path, quota));
    }

    pub fn sent_at(&self) -> Duration {
        self.sent_at
    }

    pub fn pause(&self, now: Duration) -> Duration {
        self.next_request_at.saturating_sub(now)
    }

    pub fn end_pause(&mut self) {
        self.next_request_at = Duration::ZERO;
    }
}
