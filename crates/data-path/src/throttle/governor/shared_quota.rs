//! Treats a broker's byte quota as a capacity, because the clients may share it with Lockstep.
//!
//! A quota causes no queue. It shows only when a whole window of it is used up, and the broker then throttles the
//! clients too (`ClientQuotaManager`). The bytes of that window reveal the quota. Clients that do not share it raise the
//! estimate by as much as they are later taken to use.

use std::collections::VecDeque;
use std::time::Duration;

use super::usage::{QUOTA_WINDOW_TIME_MAX, Usage};

/// A broker's window is at least this long by default, and an estimate from the longest alone would be too low.
const QUOTA_WINDOW_TIME_MIN: Duration = Duration::from_secs(10);
/// The mirrors use this part of what the clients leave, or an error of the estimate would get the clients throttled.
const USED_PART: f64 = 0.9;
/// The mirrors use this part of a configured quota, or the headers of their requests would exceed it.
const CONFIGURED_PART: f64 = 0.95;
/// The clients' rate is their average over this time, because a longer one would make room for them too late.
const CLIENTS_TIME: Duration = Duration::from_secs(1);
/// The clients get the whole quota for this time after a throttled response, or they would not catch up.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// The estimate is the median of this many, because a single one is wrong if a burst is about to leave the window.
const ESTIMATES_MAX: usize = 15;
/// A rate holds for this time and has doubled after the same again, because each try to raise it can throttle the clients.
const STEADY_TIME: Duration = Duration::from_secs(120);
/// The estimate is dropped after this time without throttling, or it would outlast a quota that was removed.
const ESTIMATE_AGE_MAX: Duration = Duration::from_secs(600);
/// An unthrottled window that exceeds the estimate by this factor drops it, or clients of another user would starve the
/// mirrors.
const DISPROVED_FACTOR: f64 = 1.2;
/// An estimate above this multiple of the mirrors' own rate consists mostly of other users' clients, whose swings would
/// exceed the quota if the connections stopped their own pacing.
const PRECISE_FACTOR: f64 = 4.0;

#[derive(Clone, Debug, Default)]
pub struct SharedQuota {
    /// The principal's quota, if the cluster has revealed it. Only throttling shows whether clients share it.
    configured_bytes_per_second: Option<f64>,
    /// The time for which the node has copied without throttling, and without seeing the other nodes' traffic.
    unseen_for: Duration,
    /// The part of the other nodes' shares that this node tries, as a multiple of its own.
    borrowed: f64,
    /// The estimates since the broker has throttled without a break of a window, newest first.
    estimates: VecDeque<f64>,
    /// Their median, and the highest median so far.
    bytes_per_second: Option<f64>,
    highest_bytes_per_second: f64,
    /// The highest rate that the mirrors have had before a throttled response.
    mirror_bytes_per_second: f64,
    /// The end of the last throttle time.
    throttled_until: Option<Duration>,
    /// The longest throttle time since the last poll.
    unmeasured: Option<Duration>,
}

impl SharedQuota {
    /// Returns true if the quota has changed.
    pub fn set_configured(&mut self, bytes_per_second: Option<f64>) -> bool {
        let has_changed = self.configured_bytes_per_second != bytes_per_second;
        if has_changed {
            *self = Self { configured_bytes_per_second: bytes_per_second, ..Self::default() };
        }
        has_changed
    }

    /// Returns the rate at which all nodes together spend none of a configured quota's savings.
    pub fn steady_bytes_per_second(&self) -> Option<f64> {
        Some(self.configured_bytes_per_second? * CONFIGURED_PART * (1.0 + self.borrowed))
    }

    /// Lets a node with this `share` slowly take those of the others, which may have nothing to copy. `time` is `None`
    /// if the node is idle or sees their traffic.
    pub fn borrow(&mut self, time: Option<Duration>, share: f64) {
        let time = time.filter(|_| self.unmeasured.is_none());
        self.unseen_for = time.map_or(Duration::ZERO, |time| self.unseen_for + time);
        self.borrowed = probing(self.unseen_for).min(1.0 / share - 1.0);
    }

    pub fn record_throttle(&mut self, now: Duration, throttle: Duration) {
        if throttle.is_zero() {
            return;
        }
        if self.calm_for(now) >= QUOTA_WINDOW_TIME_MAX {
            self.estimates.clear();
            self.highest_bytes_per_second = 0.0;
        }
        self.throttled_until = self.throttled_until.max(Some(now + throttle));
        self.unmeasured = self.unmeasured.max(Some(throttle));
    }

    pub fn awaits_poll(&self) -> bool {
        self.unmeasured.is_some()
    }

    pub fn record_poll(&mut self, now: Duration, usage: &Usage) {
        // A broker throttles for as long as the quota needs for the excess.
        let rate_with = |throttle: Duration| {
            let rate_of =
                |window: Duration| usage.all_bytes_within(window) / (window + throttle).as_secs_f64();
            rate_of((QUOTA_WINDOW_TIME_MIN + QUOTA_WINDOW_TIME_MAX) / 2).max(rate_of(QUOTA_WINDOW_TIME_MAX))
        };
        if let Some(throttle) = self.unmeasured.take() {
            // If the clients' bytes are unknown, only the last window of the throttling shows what they leave. The
            // mirrors have put no burst into it if they know the quota.
            if self.configured_bytes_per_second.is_some()
                && usage.client_bytes_within(QUOTA_WINDOW_TIME_MAX) == 0.0
            {
                self.estimates.clear();
            }
            self.record_estimate(rate_with(throttle));
            let mirror_rate = usage.mirror_bytes_within(QUOTA_WINDOW_TIME_MIN)
                / (QUOTA_WINDOW_TIME_MIN + throttle).as_secs_f64();
            self.mirror_bytes_per_second = self.mirror_bytes_per_second.max(mirror_rate);
            return;
        }
        let calm_for = self.calm_for(now);
        let is_exceeded =
            self.estimate(now).is_some_and(|rate| rate_with(Duration::ZERO) > rate * DISPROVED_FACTOR);
        if calm_for >= ESTIMATE_AGE_MAX || (calm_for >= QUOTA_WINDOW_TIME_MAX && is_exceeded) {
            *self = Self { configured_bytes_per_second: self.configured_bytes_per_second, ..Self::default() };
        }
    }

    fn record_estimate(&mut self, bytes_per_second: f64) {
        self.estimates.truncate(ESTIMATES_MAX - 1);
        self.estimates.push_front(bytes_per_second);
        let mut sorted = Vec::from(self.estimates.clone());
        sorted.sort_by(f64::total_cmp);
        let median = sorted[sorted.len() / 2];
        self.bytes_per_second = Some(median);
        self.highest_bytes_per_second = self.highest_bytes_per_second.max(median);
    }

    /// Returns the rate of clients and mirrors together at which the broker probably begins to throttle.
    fn estimate(&self, now: Duration) -> Option<f64> {
        Some(self.bytes_per_second? * (1.0 + probing(self.calm_for(now))))
    }

    /// Returns true if the estimate alone keeps the mirrors below the quota.
    pub fn is_precise(&self) -> bool {
        self.bytes_per_second.is_some_and(|rate| rate <= self.mirror_bytes_per_second * PRECISE_FACTOR)
    }

    /// Returns the quota for the fleet's floor. It does not fall with the mirrors' rate while the throttling goes on.
    pub fn capacity(&self, now: Duration) -> Option<f64> {
        let estimated = self.estimate(now).map(|rate| rate.max(self.highest_bytes_per_second));
        self.configured_bytes_per_second.or(estimated)
    }

    /// Returns the rate that all nodes together may use, or `None` if no quota is known.
    pub fn spare_bytes_per_second(&self, now: Duration, usage: &Usage) -> Option<f64> {
        if self.throttled_until.is_some_and(|until| now < until + CATCH_UP_TIME) {
            return Some(0.0);
        }
        let clients = usage.client_bytes_within(CLIENTS_TIME) / CLIENTS_TIME.as_secs_f64();
        let left =
            self.estimate(now).map(|quota| (rate_after_bursts(quota, usage) - clients).max(0.0) * USED_PART);
        left.into_iter().chain(self.steady_bytes_per_second()).reduce(f64::min)
    }

    fn calm_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.throttled_until.unwrap_or_default())
    }
}

/// Returns the part by which a rate is raised after this time without throttling.
fn probing(calm_for: Duration) -> f64 {
    calm_for.saturating_sub(STEADY_TIME).div_duration_f64(STEADY_TIME).powi(2)
}

/// Returns the rate that keeps every window within `quota`, although the windows still contain the recent bytes.
fn rate_after_bursts(quota: f64, usage: &Usage) -> f64 {
    let rate_beside = |seconds: u64| {
        let recent = Duration::from_secs(seconds);
        let unused_bytes = quota * QUOTA_WINDOW_TIME_MAX.as_secs_f64() - usage.all_bytes_within(recent);
        unused_bytes / (QUOTA_WINDOW_TIME_MAX - recent).as_secs_f64()
    };
    (1..=QUOTA_WINDOW_TIME_MIN.as_secs()).map(rate_beside).fold(quota, f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::throttle::governor::usage::Traffic;

    const SECOND: Duration = Duration::from_secs(1);

    struct Broker {
        quota: SharedQuota,
        usage: Usage,
        now: Duration,
    }

    impl Broker {
        /// The mirrors have used up a quota of 4,000 bytes a second in one burst.
        fn after_burst() -> Self {
            let mut broker = Self { quota: SharedQuota::default(), usage: Usage::default(), now: SECOND };
            assert_eq!(broker.spare_after(1, 0.0, 26_000.0), None);
            broker.quota.record_throttle(broker.now, 2 * SECOND);
            assert_eq!(broker.spare_after(1, 0.0, 26_000.0), Some(0), "the clients catch up first");
            broker
        }

        fn spare_after(&mut self, seconds: u32, client_bytes: f64, mirror_bytes: f64) -> Option<u32> {
            for _ in 0..seconds {
                self.now += SECOND;
                self.usage.record(SECOND, Traffic { client_bytes, mirror_bytes });
                self.quota.record_poll(self.now, &self.usage);
            }
            self.quota.spare_bytes_per_second(self.now, &self.usage).map(|rate| rate.round() as u32)
        }
    }

    #[test]
    fn the_mirrors_use_most_of_what_the_clients_leave_and_never_the_savings() {
        let mut broker = Broker::after_burst();
        assert_eq!(broker.spare_after(60, 0.0, 0.0), Some(3_600));
        assert_eq!(broker.spare_after(1, 3_000.0, 0.0), Some(900));
        assert_eq!(broker.spare_after(1, 4_100.0, 0.0), Some(0));
    }

    #[test]
    fn a_quota_that_was_raised_or_removed_is_found_within_minutes() {
        let mut broker = Broker::after_burst();
        assert_eq!(broker.spare_after(241, 0.0, 0.0), Some(7_200));
        assert_eq!(broker.spare_after(360, 0.0, 0.0), None);
    }

    #[test]
    fn a_node_takes_the_unused_shares_of_a_configured_quota_until_it_is_throttled() {
        let mut quota = SharedQuota::default();
        quota.set_configured(Some(4_000.0));
        let own_rate_after = |quota: &mut SharedQuota, seconds: u32| {
            quota.borrow(Some(SECOND * seconds), 0.25);
            quota.steady_bytes_per_second().map(|rate| (rate * 0.25) as u32)
        };
        assert_eq!(
            [120, 120, 900].map(|seconds| own_rate_after(&mut quota, seconds)),
            [950, 1_900, 3_800].map(Some)
        );
        quota.record_throttle(SECOND, SECOND);
        assert_eq!(own_rate_after(&mut quota, 1), Some(950));
    }

    #[test]
    fn the_end_of_the_throttling_shows_what_unseen_clients_leave_of_a_configured_quota() {
        let mut broker = Broker { quota: SharedQuota::default(), usage: Usage::default(), now: SECOND };
        broker.quota.set_configured(Some(4_000.0));
        assert_eq!(broker.spare_after(12, 0.0, 3_600.0), Some(3_800));
        for _ in 0..8 {
            broker.quota.record_throttle(broker.now, SECOND / 1_000);
            broker.spare_after(1, 0.0, 0.0);
        }
        assert_eq!(broker.spare_after(3, 0.0, 0.0), Some(1_080), "nine tenths of 4 × 3,600 bytes in 12 s");
    }

    #[test]
    fn clients_that_exceed_the_estimate_unthrottled_do_not_share_the_quota() {
        let mut broker = Broker::after_burst();
        assert!(broker.quota.is_precise());
        assert_eq!(broker.spare_after(13, 50_000.0, 0.0), None);
        broker.spare_after(11, 50_000.0, 4_000.0);
        broker.quota.record_throttle(broker.now, SECOND / 100);
        assert!(broker.spare_after(1, 50_000.0, 4_000.0).is_some() && !broker.quota.is_precise());
    }
}
