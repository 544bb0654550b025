//! Decides, without I/O, when one principal's links on one node may use one broker, and with how many bytes.
//!
//! This module only passes each event to its three parts. `path` estimates the queues and the capacity on the way to the
//! broker, `quota` knows what the principal's quota leaves, and `pacing` turns both into pauses and request sizes.

mod pacing;
mod path;
mod quota;

use std::time::Duration;

pub use self::pacing::FLOOR_PART;
use self::pacing::Pacing;
use self::path::PathEstimate;
use self::quota::Quota;
use super::exchange::{Fetched, Load};
use super::usage::Traffic;

#[derive(Clone, Debug)]
pub struct BrokerControl {
    pub path: PathEstimate,
    pub quota: Quota,
    pub pacing: Pacing,
    /// The principal's part of the fleet's partitions, so that more principals do not take more of the path.
    pub principal_part: f64,
    /// The bytes of records since the last poll.
    unpolled_bytes: usize,
}

impl Default for BrokerControl {
    fn default() -> Self {
        Self::new(1.0, None)
    }
}

impl BrokerControl {
    /// `share` is this node's part of the principal's traffic.
    pub fn new(share: f64, quota: Option<f64>) -> Self {
        Self {
            path: PathEstimate::new(share),
            quota: Quota::new(share, quota),
            pacing: Pacing::default(),
            principal_part: 1.0,
            unpolled_bytes: 0,
        }
    }

    /// Starts again with a small window, because clients have appeared.
    pub fn restart(&mut self) {
        self.pacing.restart(&self.path);
    }

    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.path.round_trip = round_trip;
    }

    pub fn record_client_rate(&mut self, bytes_per_second: Option<f64>) {
        self.path.record_client_rate(bytes_per_second);
    }

    /// Sets the byte rate that the cluster has configured for the principal, if that is known.
    pub fn set_quota(&mut self, bytes_per_second: Option<f64>) {
        if self.quota.set_configured(bytes_per_second) {
            self.pacing.end_pause();
        }
    }

    /// Counts bytes for the next poll.
    pub fn count(&mut self, bytes: usize) {
        self.unpolled_bytes += bytes;
    }

    /// Records a poll that covers `time`. `observed` is the growth of the broker's logs, which is known only at a
    /// destination. All links log in there with the cluster's one login, so the mirrors' growth is this principal's.
    pub fn record_poll(&mut self, now: Duration, time: Duration, observed: Option<Traffic>, share: f64) {
        let own_bytes = std::mem::take(&mut self.unpolled_bytes) as f64;
        self.path.usage.record(time, own_bytes, observed, share * self.principal_part);
        self.quota.record_poll(now, time, own_bytes, observed, share);
    }

    /// Records the latency of a request that costs the broker no work.
    pub fn record_probe(&mut self, now: Duration, latency: Duration) {
        if let Some(fullness) = self.path.record_probe(now, latency, self.pacing.sent_at()) {
            self.pacing.cut(now, latency, fullness);
        }
    }

    pub fn on_throttle(&mut self, now: Duration, throttle: Duration) {
        self.quota.record_throttle(now, throttle);
    }

    /// Returns the time until the next request may be sent.
    pub fn pause(&self, now: Duration) -> Duration {
        self.pacing.pause(now)
    }

    pub fn requests_max(&self) -> usize {
        self.path.requests_max()
    }

    /// Returns the size of each of the `requests` that share the window.
    pub fn request_bytes_max(&self, now: Duration, requests: usize) -> usize {
        self.pacing.request_bytes_max(now, requests, &self.path, &self.quota)
    }

    /// Returns the size of a request while the cluster has no clients.
    pub fn unlimited_bytes_max(&self) -> usize {
        self.quota.steady_rate().map_or(usize::MAX, pacing::request_bytes_at)
    }

    /// Returns the rate that the window and the quota allow.
    pub fn bytes_per_second(&self, now: Duration) -> f64 {
        self.pacing.rate(now, self.path.period(), &self.path, &self.quota).bytes_per_second()
    }

    /// Leaves the savings of a configured quota to the clients that may appear.
    pub fn on_unlimited_bytes(&mut self, now: Duration, bytes: usize) {
        if let Some(rate) = self.quota.steady_rate() {
            self.pacing.charge(now, bytes, rate);
        }
    }

    /// Learns the base latency from a request that was not limited.
    pub fn on_unlimited_response(&mut self, now: Duration, load: Load, latency: Duration) {
        self.path.remember_response(now, load, latency);
    }

    pub fn on_unlimited_fetch(&mut self, now: Duration, fetched: &Fetched) {
        self.on_unlimited_bytes(now.saturating_sub(fetched.latency), fetched.backlog_bytes);
        self.path.remember_fetch(now, fetched);
    }

    pub fn on_produce_sent(&mut self, now: Duration, load: Load) {
        let rate = self.pacing.rate(now, self.path.period_of(load), &self.path, &self.quota);
        self.pacing.charge(now, load.bytes, rate);
    }

    /// Records the response to a Produce request. Returns the length of the broker's stall, if it had one.
    pub fn on_produce_response(&mut self, now: Duration, load: Load, latency: Duration) -> Option<Duration> {
        self.on_response(now, load, latency, self.path.requests_max())
    }

    /// Records markers that cost the broker as much as `bytes` of records.
    pub fn on_markers_sent(&mut self, now: Duration, bytes: usize) {
        let rate = self.pacing.marker_rate(now, &self.path, &self.quota);
        self.pacing.charge(now, bytes, rate);
    }

    pub fn on_markers_response(&mut self, now: Duration, bytes: usize, latency: Duration) {
        let reading = self.path.measure_markers(now, bytes, latency, self.quota.capacity(now));
        self.pacing.steer(
            now,
            &reading,
            (bytes * 2) as f64 >= self.pacing.window_bytes(),
            &self.path,
            &self.quota,
        );
    }

    pub fn on_fetch_sent(&mut self, now: Duration) {
        self.pacing.charge_fetch(now, &self.path, &self.quota);
    }

    /// Records the response to one of the `fetches` that share the window.
    pub fn on_fetched(&mut self, now: Duration, fetched: &Fetched, fetches: usize) {
        self.pacing.record_fetched(now, fetched);
        self.on_response(now, fetched.load, fetched.latency, fetches);
    }

    fn on_response(
        &mut self,
        now: Duration,
        load: Load,
        latency: Duration,
        requests: usize,
    ) -> Option<Duration> {
        if self.path.batch_bytes() == 0 {
            self.pacing.fit_first_batch(load, &self.path);
        }
        let reading = self.path.measure(now, load, latency, self.quota.capacity(now));
        let is_used = self.pacing.is_window_used(load, requests, &reading);
        self.pacing.steer(now, &reading, is_used, &self.path, &self.quota);
        reading.delay.stall
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
