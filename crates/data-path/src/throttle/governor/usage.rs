//! Keeps the bytes that clients and mirrors have recently moved through one broker, and the highest rate so far.

use std::collections::VecDeque;
use std::time::Duration;

/// The polls cover a quota's window, which has up to 11 s by default.
const KEPT: Duration = Duration::from_secs(12);
/// The peak is the average of this time, so that a buffer or the savings of a quota do not pass for capacity.
const PEAK_TIME: Duration = Duration::from_secs(10);
/// The peak halves in this time, because a resource may have shrunk.
const PEAK_HALF_LIFE: Duration = Duration::from_secs(600);

/// The bytes between two polls.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    /// The writes of the cluster's own clients. They are 0 if they are unknown.
    pub client_bytes: f64,
    /// The bytes of the whole fleet.
    pub mirror_bytes: f64,
}

impl Traffic {
    pub fn add(&mut self, other: Self, part: f64) {
        self.client_bytes += other.client_bytes * part;
        self.mirror_bytes += other.mirror_bytes * part;
    }
}

#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The time that each poll covers, and its traffic, newest first.
    polls: VecDeque<(Duration, Traffic)>,
    peak_bytes_per_second: f64,
}

impl Usage {
    pub fn record(&mut self, covered: Duration, traffic: Traffic) {
        self.polls.push_front((covered, traffic));
        let mut age = Duration::ZERO;
        self.polls.retain(|(covered, _)| {
            let is_kept = age < KEPT;
            age += *covered;
            is_kept
        });
        let measured = age.clamp(Duration::from_secs(1), PEAK_TIME);
        let rate = self.all_bytes_within(measured) / measured.as_secs_f64();
        let remembered = self.peak_bytes_per_second / covered.div_duration_f64(PEAK_HALF_LIFE).exp2();
        self.peak_bytes_per_second = rate.max(remembered);
    }

    /// Returns a rate that the broker and the way to it have been seen to carry.
    pub fn peak_bytes_per_second(&self) -> f64 {
        self.peak_bytes_per_second
    }

    pub fn all_bytes_within(&self, time: Duration) -> f64 {
        self.sum(time, |traffic| traffic.client_bytes + traffic.mirror_bytes)
    }

    pub fn mirror_bytes_within(&self, time: Duration) -> f64 {
        self.sum(time, |traffic| traffic.mirror_bytes)
    }

    pub fn client_bytes_within(&self, time: Duration) -> f64 {
        self.sum(time, |traffic| traffic.client_bytes)
    }

    /// Counts the poll that reaches back beyond `time` in proportion.
    fn sum(&self, time: Duration, bytes_of: impl Fn(&Traffic) -> f64) -> f64 {
        let mut time_left = time;
        let mut bytes = 0.0;
        for (covered, traffic) in &self.polls {
            let part = if *covered > time_left { time_left.div_duration_f64(*covered) } else { 1.0 };
            bytes += bytes_of(traffic) * part;
            time_left = time_left.saturating_sub(*covered);
        }
        bytes
    }
}
