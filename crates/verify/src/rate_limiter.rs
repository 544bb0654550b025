//! Limits the read rate of the audit.

use std::time::{Duration, Instant};

/// The shortest wait. Shorter sleeps overshoot too much to be accurate.
const WAIT_MIN: Duration = Duration::from_millis(10);

/// A limiter of bytes per second. Idle time does not build up a burst allowance.
#[derive(Clone, Debug)]
pub struct ReadRateLimiter {
    bytes_per_second: f64,
    free_at: Instant,
}

impl ReadRateLimiter {
    pub fn new(bytes_per_second: u64, now: Instant) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1) as f64, free_at: now }
    }

    /// Accounts for `bytes`, and returns how long to wait before the next read.
    pub fn consume(&mut self, bytes: u64, now: Instant) -> Option<Duration> {
        self.free_at = self.free_at.max(now) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
        let wait = self.free_at.saturating_duration_since(now);
        (wait >= WAIT_MIN).then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_is_limited_to_the_rate() {
        let start = Instant::now();
        let mut now = start;
        let mut limiter = ReadRateLimiter::new(1_000_000, now);
        for _ in 0..2_000 {
            now += limiter.consume(1_000, now).unwrap_or_default();
        }
        let took = now - start;
        assert!(took > Duration::from_millis(1_985) && took <= Duration::from_secs(2), "{took:?}");
    }

    #[test]
    fn idle_time_allows_no_burst() {
        let now = Instant::now();
        let mut limiter = ReadRateLimiter::new(1_000_000, now);
        let later = now + Duration::from_secs(60);
        assert_eq!(limiter.consume(500_000, later), Some(Duration::from_millis(500)));
    }
}
