//! A token bucket that limits a byte rate.

use std::time::Duration;

use super::rate::Rate;

/// The bucket saves up this much idle time, because less would lower the rate after a late timer, and a larger burst
/// would delay the destination's clients.
const BURST_TIME: Duration = Duration::from_millis(2);

/// A token bucket that can go into debt. A request of any size may be sent while there is no debt, and the
/// next request waits until the debt is paid off. A batch that exceeds one second's allowance can therefore
/// still be sent.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    bytes_per_second: u64,
    /// The available tokens. A negative value is a debt.
    level_bytes: f64,
    refilled_at: Duration,
}

impl TokenBucket {
    /// Creates an empty bucket. `now` may have any origin.
    pub fn new(bytes_per_second: u64, now: Duration) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), level_bytes: 0.0, refilled_at: now }
    }

    pub fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Changes the rate from `now` on. An existing debt remains.
    pub fn set_rate(&mut self, bytes_per_second: u64, now: Duration) {
        self.refill(now);
        self.bytes_per_second = bytes_per_second.max(1);
    }

    /// Returns the time until the next request may be sent, or `None` if it may be sent now.
    pub fn wait(&mut self, now: Duration) -> Option<Duration> {
        self.refill(now);
        (self.level_bytes < 0.0).then(|| Rate::new(self.bytes_per_second as f64).time_for(-self.level_bytes))
    }

    pub fn consume(&mut self, bytes: usize, now: Duration) {
        self.refill(now);
        self.level_bytes -= bytes as f64;
    }

    fn refill(&mut self, now: Duration) {
        let earned = now.saturating_sub(self.refilled_at).as_secs_f64() * self.bytes_per_second as f64;
        self.refilled_at = self.refilled_at.max(now);
        let most = BURST_TIME.as_secs_f64() * self.bytes_per_second as f64;
        self.level_bytes = (self.level_bytes + earned).min(most);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_next_request_waits_until_the_debt_is_paid() {
        let mut bucket = TokenBucket::new(1_000_000, ms(0));
        assert_eq!(bucket.wait(ms(0)), None);
        bucket.consume(500_000, ms(0));
        assert_eq!(bucket.wait(ms(100)), Some(ms(400)));
        bucket.set_rate(2_000_000, ms(100));
        assert_eq!(bucket.wait(ms(100)), Some(ms(200)), "owed bytes are paid at the new rate");
        assert_eq!(bucket.wait(ms(300)), None);
    }

    #[test]
    fn an_hours_pause_earns_no_more_than_a_burst() {
        let mut bucket = TokenBucket::new(1_000_000, ms(0));
        assert_eq!(bucket.wait(ms(3_600_000)), None);
        bucket.consume(2_000 + 100_000, ms(3_600_000));
        assert_eq!(bucket.wait(ms(3_600_000)), Some(ms(100)));
    }

    #[test]
    fn over_a_minute_the_rate_is_kept_whatever_the_sizes() {
        let mut bucket = TokenBucket::new(10_000_000, ms(0));
        let (mut now, mut sent) = (ms(0), 0usize);
        for bytes in [64_000, 1_000_000, 300, 4_000_000].into_iter().cycle() {
            now += bucket.wait(now).unwrap_or_default();
            if now >= ms(60_000) {
                break;
            }
            bucket.consume(bytes, now);
            sent += bytes;
        }
        assert!((590_000_000..=605_000_000).contains(&sent), "{sent}");
    }
}
