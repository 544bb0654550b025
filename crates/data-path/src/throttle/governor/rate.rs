//! A byte rate by which the pacers may divide.

use std::time::Duration;

/// A finite and positive number of bytes per second. A value from a broker or a user is checked where it is read.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate(f64);

impl Rate {
    #[track_caller]
    pub fn new(bytes_per_second: f64) -> Self {
        assert!(
            bytes_per_second.is_finite() && bytes_per_second > 0.0,
            "a rate must be finite and positive, but is {bytes_per_second} bytes per second"
        );
        Self(bytes_per_second)
    }

    pub fn bytes_per_second(self) -> f64 {
        self.0
    }

    pub fn bytes_in(self, time: Duration) -> f64 {
        self.0 * time.as_secs_f64()
    }

    pub fn time_for(self, bytes: f64) -> Duration {
        Duration::from_secs_f64(bytes / self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_finite_and_positive() {
        for value in [0.0, -1.0, f64::NAN, f64::INFINITY] {
            assert!(std::panic::catch_unwind(|| Rate::new(value)).is_err(), "{value}");
        }
        assert_eq!(Rate::new(0.5).time_for(2.0), Duration::from_secs(4));
    }
}
