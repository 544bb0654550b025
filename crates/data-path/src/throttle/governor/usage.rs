//! Keeps the bytes that clients and mirrors have recently moved through one broker, and the highest rate so far.

use std::collections::VecDeque;
use std::time::Duration;

/// A broker's quota window is at most this long by default, and a shorter memory would miss bytes that it still counts.
pub const QUOTA_WINDOW_TIME_MAX: Duration = Duration::from_secs(12);
/// Peaks and shares are averages of this time, or a buffer or the savings of a quota would pass for a lasting rate.
const AVERAGING_TIME: Duration = Duration::from_secs(10);
/// The peak halves in this time, or the floor would keep too much of a resource that has shrunk.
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
            let is_kept = age < QUOTA_WINDOW_TIME_MAX;
            age += *covered;
            is_kept
        });
        let measured = age.clamp(Duration::from_secs(1), AVERAGING_TIME);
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

/// The usage of a broker by the clients and the mirrors, and one sender's share of the mirrors' traffic.
#[derive(Clone, Debug)]
pub struct NodeUsage {
    of_all: Usage,
    own: Usage,
    share: f64,
}

impl NodeUsage {
    pub fn new(share: f64) -> Self {
        Self { of_all: Usage::default(), own: Usage::default(), share }
    }

    /// Records a poll that covers `time`, in which the sender has moved `own_bytes`. `observed` is the growth of the
    /// broker's logs, if it is known, and `share` is what the sender's partitions suggest.
    pub fn record(&mut self, time: Duration, own_bytes: f64, observed: Option<Traffic>, share: f64) {
        let traffic = match observed {
            Some(observed) => Traffic { mirror_bytes: observed.mirror_bytes.max(own_bytes), ..observed },
            None => Traffic { client_bytes: 0.0, mirror_bytes: own_bytes / share },
        };
        self.of_all.record(time, traffic);
        self.own.record(time, Traffic { client_bytes: 0.0, mirror_bytes: own_bytes });
        // A node can be the only one that uses a broker, although it has few of the partitions.
        let measured =
            self.own_bytes_within(AVERAGING_TIME) / self.of_all.mirror_bytes_within(AVERAGING_TIME).max(1.0);
        self.share = if observed.is_some() { share.max(measured) } else { share };
    }

    pub fn of_all(&self) -> &Usage {
        &self.of_all
    }

    pub fn own_bytes_within(&self, time: Duration) -> f64 {
        self.own.mirror_bytes_within(time)
    }

    pub fn share(&self) -> f64 {
        self.share
    }
}
