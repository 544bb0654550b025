//! Limits the rate of a warning that another party can cause.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) struct WarningLimit {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl WarningLimit {
    pub fn new(interval: Duration) -> Self {
        Self { interval, last: Mutex::default() }
    }

    /// Returns true at most once in each interval.
    pub fn allows(&self) -> bool {
        let mut last = self.last.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= self.interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
