//! Works out this node's part of one principal's quota at one broker.

use std::time::Duration;

use super::super::rate::Rate;
use super::super::shared_quota::SharedQuota;
use super::super::usage::{NodeUsage, Traffic};

#[derive(Clone, Debug)]
pub struct Quota {
    of_fleet: SharedQuota,
    /// The traffic of the clients and of this principal's mirrors.
    usage: NodeUsage,
}

impl Quota {
    pub fn new(share: f64, configured_bytes_per_second: Option<f64>) -> Self {
        let mut quota = Self { of_fleet: SharedQuota::default(), usage: NodeUsage::new(share) };
        quota.set_configured(configured_bytes_per_second);
        quota
    }

    /// Returns true if the quota has changed.
    pub fn set_configured(&mut self, bytes_per_second: Option<f64>) -> bool {
        self.of_fleet.set_configured(bytes_per_second)
    }

    pub fn record_throttle(&mut self, now: Duration, throttle: Duration) {
        self.of_fleet.record_throttle(now, throttle);
    }

    pub fn record_poll(
        &mut self,
        now: Duration,
        time: Duration,
        own_bytes: f64,
        observed: Option<Traffic>,
        share: f64,
    ) {
        self.usage.record(time, own_bytes, observed, share);
        self.of_fleet.borrow((observed.is_none() && own_bytes > 0.0).then_some(time), self.share());
        self.of_fleet.record_poll(now, self.usage.of_all());
    }

    /// Returns true if the broker has throttled, and only a poll can turn that into an estimate.
    pub fn awaits_poll(&self) -> bool {
        self.of_fleet.awaits_poll()
    }

    /// Returns true if the estimate alone keeps the mirrors below the quota.
    pub fn is_precise(&self) -> bool {
        self.of_fleet.is_precise()
    }

    /// Returns this node's part of the principal's mirror traffic.
    pub fn share(&self) -> f64 {
        self.usage.share()
    }

    /// Returns the bytes per second of the whole quota, if it is configured or estimated.
    pub fn capacity(&self, now: Duration) -> Option<f64> {
        self.of_fleet.capacity(now)
    }

    /// Returns the rate at which this node spends none of a configured quota's savings.
    pub fn steady_rate(&self) -> Option<Rate> {
        Some(Rate::new(self.of_fleet.steady_bytes_per_second()? * self.share()))
    }

    /// Returns this node's part of what the clients leave, which may be nothing, or `None` if no quota is known.
    pub fn spare_bytes_per_second(&self, now: Duration) -> Option<f64> {
        Some(self.of_fleet.spare_bytes_per_second(now, self.usage.of_all())? * self.share())
    }
}
