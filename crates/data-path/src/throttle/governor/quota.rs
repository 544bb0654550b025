//! Treats a broker's byte quota as a capacity, because the clients may share it with Lockstep.
//!
//! A quota causes no queue. It shows only when a whole window of it is used up, and the broker then throttles the
//! clients too (`ClientQuotaManager`). The bytes of that window reveal the quota. Clients that do not share it raise the
//! estimate by as much as they are later taken to use.

use std::time::Duration;

use super::usage::Usage;

/// With Kafka's defaults, a broker's window is between these times long.
const WINDOWS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(11)];
/// The mirrors use this part of what the clients leave. The rest absorbs the error of the estimate.
const USED_PART: f64 = 0.9;
/// The clients' rate is their average over this time.
const CLIENTS_TIME: Duration = Duration::from_secs(1);
/// After a throttled response, the clients get the whole quota for this time, so that they catch up first.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// The estimate holds for this time. It then grows slowly at first, and has doubled after the same time again.
const STEADY_TIME: Duration = Duration::from_secs(120);
/// The estimate is dropped after this time without throttling, or if a window exceeds it by this factor.
const KEPT: Duration = Duration::from_secs(600);
const DISPROVED_FACTOR: f64 = 1.2;
/// An estimate above this multiple of what the mirrors alone have been allowed consists mostly of clients that do not
/// share the quota. Their swings and the fleet's floor can then exceed it.
const PRECISE_FACTOR: f64 = 4.0;

#[derive(Clone, Copy, Debug, Default)]
pub struct SharedQuota {
    bytes_per_second: Option<f64>,
    /// The highest estimate since the broker has throttled without a break of a window.
    highest_bytes_per_second: f64,
    /// The highest rate that the mirrors have had before a throttled response.
    mirror_bytes_per_second: f64,
    /// The end of the last throttle time.
    throttled_until: Option<Duration>,
    /// The longest throttle time since the last poll.
    unmeasured: Option<Duration>,
}

impl SharedQuota {
    pub fn record_throttle(&mut self, now: Duration, throttle: Duration) {
        if throttle.is_zero() {
            return;
        }
        if self.calm_for(now) >= WINDOWS[1] {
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
            let rates =
                WINDOWS.map(|window| usage.all_bytes_within(window) / (window + throttle).as_secs_f64());
            rates[0].max(rates[1])
        };
        if let Some(throttle) = self.unmeasured.take() {
            self.bytes_per_second = Some(rate_with(throttle));
            self.highest_bytes_per_second = self.highest_bytes_per_second.max(rate_with(throttle));
            let mirror_bytes = usage.mirror_bytes_within(WINDOWS[0]);
            let mirror_rate = mirror_bytes / (WINDOWS[0] + throttle).as_secs_f64();
            self.mirror_bytes_per_second = self.mirror_bytes_per_second.max(mirror_rate);
            return;
        }
        let calm_for = self.calm_for(now);
        let is_exceeded =
            self.estimate(now).is_some_and(|rate| rate_with(Duration::ZERO) > rate * DISPROVED_FACTOR);
        if calm_for >= KEPT || (calm_for >= WINDOWS[1] && is_exceeded) {
            *self = Self::default();
        }
    }

    /// Returns the rate of clients and mirrors together at which the broker probably begins to throttle.
    fn estimate(&self, now: Duration) -> Option<f64> {
        let probing = self.calm_for(now).saturating_sub(STEADY_TIME).div_duration_f64(STEADY_TIME);
        Some(self.bytes_per_second? * (1.0 + probing * probing))
    }

    /// Returns true if the estimate alone keeps the mirrors below the quota.
    pub fn is_precise(&self) -> bool {
        self.bytes_per_second.is_some_and(|rate| rate <= self.mirror_bytes_per_second * PRECISE_FACTOR)
    }

    /// Returns the quota for the fleet's floor. It does not fall with the mirrors' rate while the throttling goes on.
    pub fn capacity(&self, now: Duration) -> Option<f64> {
        Some(self.estimate(now)?.max(self.highest_bytes_per_second))
    }

    /// Returns the rate that the whole fleet may use, or `None` if no quota is known.
    pub fn spare_bytes_per_second(&self, now: Duration, usage: &Usage) -> Option<f64> {
        if now < self.throttled_until? + CATCH_UP_TIME {
            return Some(0.0);
        }
        let clients = usage.client_bytes_within(CLIENTS_TIME) / CLIENTS_TIME.as_secs_f64();
        Some((self.estimate(now)? - clients).max(0.0) * USED_PART)
    }

    fn calm_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.throttled_until.unwrap_or_default())
    }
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
            assert_eq!(broker.spare_after(1, 0.0, 24_000.0), None);
            broker.quota.record_throttle(broker.now, 2 * SECOND);
            assert_eq!(broker.spare_after(1, 0.0, 24_000.0), Some(0), "the clients catch up first");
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
    fn clients_that_exceed_the_estimate_unthrottled_do_not_share_the_quota() {
        let mut broker = Broker::after_burst();
        assert!(broker.quota.is_precise());
        assert_eq!(broker.spare_after(13, 50_000.0, 0.0), None);
        broker.spare_after(11, 50_000.0, 4_000.0);
        broker.quota.record_throttle(broker.now, SECOND / 100);
        assert!(broker.spare_after(1, 50_000.0, 4_000.0).is_some() && !broker.quota.is_precise());
    }
}
