//! The limited resource. It serves requests in the order of their arrival.

use std::collections::VecDeque;
use std::time::Duration;

/// A traffic shaper lets the savings of this time pass at once.
const SHAPER_BURST: Duration = Duration::from_millis(10);
/// A control group grants its bytes at the start of each slice.
const DISK_SLICE_MS: u64 = 100;
/// Each flush also writes this much metadata, and takes this time.
const FLUSH_BYTES: usize = 10_000;
const FLUSH_TIME: Duration = Duration::from_micros(400);
/// A broker keeps a quota's samples of this many whole seconds, and that of the current one.
const QUOTA_SECONDS: u64 = 11;
/// The rate of a broker whose only limit is a quota.
const BROKER_BYTES_PER_SECOND: f64 = 100e6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Line,
    ShapedLine,
    ThrottledDisk,
    Quota { is_shared: bool, is_readable: bool },
}

pub struct Service {
    pub start: Duration,
    pub end: Duration,
    pub throttle: Duration,
}

pub struct Resource {
    kind: Kind,
    bytes_per_second: f64,
    free_at: Duration,
    /// The second and the bytes of each sample of the quota, oldest first.
    samples: VecDeque<(u64, usize)>,
}

impl Resource {
    pub fn new(kind: Kind, bytes_per_second: f64) -> Self {
        Self { kind, bytes_per_second, free_at: Duration::ZERO, samples: VecDeque::new() }
    }

    pub fn serve(&mut self, now: Duration, bytes: usize, is_client: bool) -> Service {
        let (earliest, cost_bytes, rate) = match self.kind {
            Kind::Line => (now, bytes, self.bytes_per_second),
            Kind::ShapedLine => (now.saturating_sub(SHAPER_BURST), bytes, self.bytes_per_second),
            Kind::ThrottledDisk => (slice_start(now), bytes + FLUSH_BYTES, self.bytes_per_second),
            Kind::Quota { .. } => (now, bytes, BROKER_BYTES_PER_SECOND),
        };
        let start = self.free_at.max(earliest);
        self.free_at = start + Duration::from_secs_f64(cost_bytes as f64 / rate);
        let end = match self.kind {
            Kind::ThrottledDisk => slice_start(self.free_at).max(now) + FLUSH_TIME,
            _ => self.free_at.max(now),
        };
        let throttle = match self.kind {
            Kind::Quota { is_shared, .. } if is_shared || !is_client => self.count(now, bytes),
            _ => Duration::ZERO,
        };
        Service { start: start.clamp(now, end), end, throttle }
    }

    /// Counts bytes against the quota, and returns the throttle time.
    fn count(&mut self, now: Duration, bytes: usize) -> Duration {
        let second = now.as_secs();
        self.samples.retain(|(of, _)| of + QUOTA_SECONDS >= second);
        match self.samples.back_mut() {
            Some((of, sum)) if *of == second => *sum += bytes,
            _ => self.samples.push_back((second, bytes)),
        }
        let whole_seconds = (second - self.samples[0].0).max(QUOTA_SECONDS - 1);
        let window = Duration::new(whole_seconds, now.subsec_nanos());
        let used: usize = self.samples.iter().map(|(_, bytes)| bytes).sum();
        Duration::from_secs_f64(used as f64 / self.bytes_per_second).saturating_sub(window)
    }
}

fn slice_start(time: Duration) -> Duration {
    Duration::from_millis(time.as_millis() as u64 / DISK_SLICE_MS * DISK_SLICE_MS)
}
