//! Simulated time, as seen inside and outside the hosts.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// The wall clock begins at 2026-01-01 00:00:00 UTC.
const EPOCH_MS: i64 = 1_767_225_600_000;

#[derive(Clone, Debug, Default)]
pub struct SimTime(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The elapsed time at the end of the last step.
    elapsed_us: AtomicU64,
    /// Hosts run, and their clocks are ahead of the last step's end.
    is_stepping: AtomicBool,
    /// The highest wall clock reading so far. Hosts run in turn within a step, and none may see an earlier time than
    /// another has seen.
    wall_ms: AtomicI64,
}

impl SimTime {
    pub fn step_begins(&self) {
        self.0.is_stepping.store(true, Ordering::Relaxed);
    }

    pub fn step_ends(&self, elapsed: Duration) {
        self.0.is_stepping.store(false, Ordering::Relaxed);
        self.0.elapsed_us.store(micros(elapsed), Ordering::Relaxed);
    }

    /// Returns the time since the simulation began. Between steps, as when a crash drops a host's tasks, the host's own
    /// clock shows real time and is therefore not used.
    pub fn elapsed(&self) -> Duration {
        let in_host = self.0.is_stepping.load(Ordering::Relaxed).then(turmoil::sim_elapsed).flatten();
        in_host.unwrap_or(Duration::from_micros(self.0.elapsed_us.load(Ordering::Relaxed)))
    }

    /// Milliseconds since 1970; never runs backwards.
    pub fn wall_ms(&self) -> i64 {
        let now = EPOCH_MS + i64::try_from(self.elapsed().as_millis()).unwrap_or(i64::MAX - EPOCH_MS);
        self.0.wall_ms.fetch_max(now, Ordering::Relaxed).max(now)
    }
}

/// The clocks of one node's machine. They outlive the node's processes.
#[derive(Clone, Debug)]
pub struct MachineClock {
    time: SimTime,
    /// The amount by which the wall clock is ahead.
    ahead_ms: Arc<AtomicI64>,
    rate: ClockRate,
}

/// The initial value and drift of a machine's monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockRate {
    /// The clock's reading when the simulation begins.
    begins_at: Duration,
    /// The drift in parts per million. A negative value means a slow clock.
    fast_ppm: i64,
}

impl ClockRate {
    pub fn new(begins_at: Duration, fast_ppm: i64) -> Self {
        Self { begins_at, fast_ppm }
    }

    fn reading_at(self, elapsed: Duration) -> Duration {
        let off_ns = elapsed.as_nanos() as i64 / 1_000_000 * self.fast_ppm;
        let off = Duration::from_nanos(off_ns.unsigned_abs());
        self.begins_at + if off_ns < 0 { elapsed - off } else { elapsed + off }
    }
}

impl fmt::Display for ClockRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "starts at {:?} and runs {} ppm fast", self.begins_at, self.fast_ppm)
    }
}

impl MachineClock {
    pub fn new(time: SimTime, rate: ClockRate) -> Self {
        Self { time, ahead_ms: Arc::default(), rate }
    }

    /// Sets the wall clock `ahead_ms` ahead of the true time.
    pub fn set(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    pub fn wall_ms(&self) -> i64 {
        self.time.wall_ms() + self.ahead_ms.load(Ordering::Relaxed)
    }

    pub fn uptime(&self) -> Duration {
        self.rate.reading_at(self.time.elapsed())
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drifting_clock_never_runs_backwards() {
        for fast_ppm in [-500, 0, 500] {
            let rate = ClockRate::new(Duration::from_secs(7), fast_ppm);
            let shown: Vec<Duration> =
                (0..200_000).map(|us| rate.reading_at(Duration::from_micros(us * 50))).collect();
            assert!(shown.is_sorted() && shown[0] == Duration::from_secs(7));
            let off_us = shown[199_999].as_micros() as i64 - 7_000_000 - 199_999 * 50;
            assert!((off_us - 10 * fast_ppm).abs() <= 1, "{off_us}");
        }
    }

    #[test]
    fn setting_the_wall_clock_does_not_change_uptime() {
        let clock = MachineClock::new(SimTime::default(), ClockRate::default());
        let (wall_ms, uptime) = (clock.wall_ms(), clock.uptime());
        clock.set(-60_000);
        assert_eq!((clock.wall_ms(), clock.uptime()), (wall_ms - 60_000, uptime));
    }
}
