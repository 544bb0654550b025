//! Exponential backoff, for every retry whose delay doubles.
//!
//! The caller counts the failures, sleeps and adds any jitter, so this module needs no clock or randomness.

use std::time::Duration;

/// A delay that starts at `first` and doubles after each failure, up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct ExponentialBackoff {
    pub first: Duration,
    pub max: Duration,
}

impl ExponentialBackoff {
    /// Returns the delay after a failure that follows `earlier_failures` consecutive failures.
    pub fn delay(self, earlier_failures: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(earlier_failures)).min(self.max)
    }

    /// Returns the delay that follows the delay `previous`.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: ExponentialBackoff =
        ExponentialBackoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

    #[test]
    fn the_delay_doubles_up_to_the_maximum() {
        let delays = [200, 400, 800, 1_600, 3_200, 5_000, 5_000].map(Duration::from_millis);
        assert_eq!([0, 1, 2, 3, 4, 5, 6].map(|failures| BACKOFF.delay(failures)), delays);
        for pair in delays.windows(2) {
            assert_eq!(BACKOFF.after(pair[0]), pair[1]);
        }
    }

    #[test]
    fn the_delay_never_overflows() {
        assert_eq!(BACKOFF.delay(u32::MAX), BACKOFF.max);
        assert_eq!(BACKOFF.after(Duration::MAX), BACKOFF.max);
    }
}
