//! Estimates the bytes per second that one partition needs.
//!
//! The demand is the source's growth in offsets, times the size of the offsets that were copied last. It therefore
//! stays the same when the owner cannot keep up.

use std::time::Duration;

use data_path::status::load::LoadReading;

use super::report::{CATCH_UP_SECONDS, Flow};

/// Each sample leaves this weight to the earlier ones. A lasting change shows after about 20 s, and a short burst has
/// little effect.
const DECAY: f64 = 0.8;
/// A new owner's estimate replaces that of the former owner after this many samples.
const SAMPLES_MIN: u32 = 3;
/// Until this sample, the copied rate includes the time before the first response.
const WARM_UP_SAMPLES: u32 = 7;
/// A partition that keeps up gets several responses per second. A change of its leader takes less than this time too.
const WAITING_FROM_MS: i64 = 3_000;
/// Each slow response ends a wait and begins the next. A partition has therefore caught up only after this many samples
/// in a row with a wait below this time.
const PROMPT_SAMPLES: u32 = 2;
const PROMPT_BELOW_MS: i64 = 1_000;

/// The moving average of a quotient. Unlike an average that starts at zero, it is right from its first sample on.
#[derive(Debug, Default)]
struct Average {
    amount: f64,
    units: f64,
}

impl Average {
    fn add(&mut self, amount: f64, units: f64) {
        if units > 0.0 {
            self.amount = self.amount * DECAY + amount;
            self.units = self.units * DECAY + units;
        }
    }

    fn get(&self) -> Option<f64> {
        (self.units > 0.0).then(|| self.amount.max(0.0) / self.units)
    }
}

#[derive(Debug, Default)]
pub struct Demand {
    last: LoadReading,
    samples: u32,
    /// The number of prompt samples that are still needed to end the wait.
    prompt_samples_due: u32,
    offsets_per_second: Average,
    bytes_per_offset: Average,
    copied_per_second: Average,
}

impl Demand {
    pub fn new(first: LoadReading) -> Self {
        Self { last: first, ..Self::default() }
    }

    /// Records the next reading, and returns the bytes that were appended since the last one.
    pub fn record(&mut self, reading: LoadReading, elapsed: Duration) -> u64 {
        let last = std::mem::replace(&mut self.last, reading);
        let bytes = reading.appended_bytes.saturating_sub(last.appended_bytes);
        self.samples = self.samples.saturating_add(1);
        self.prompt_samples_due = match reading.waited_ms {
            ..PROMPT_BELOW_MS => self.prompt_samples_due.saturating_sub(1),
            waited_ms if waited_ms >= WAITING_FROM_MS || self.prompt_samples_due > 0 => PROMPT_SAMPLES,
            _ => 0,
        };
        self.copied_per_second.add(bytes as f64, elapsed.as_secs_f64());
        if last.brokers.is_some() && reading.brokers.is_some() {
            // A slow node learns the source's end seldom, so the times of the responses count. A late
            // response moves the end back, and the next one makes up for that.
            let seconds = (reading.source_end_at_ms - last.source_end_at_ms) as f64 / 1_000.0;
            self.offsets_per_second.add((reading.source_end - last.source_end) as f64, seconds);
            self.bytes_per_offset.add(bytes as f64, (reading.mirror_end - last.mirror_end) as f64);
        }
        bytes
    }

    /// Returns true if a wait says nothing about this node yet, because the partition has brought its backlog along.
    pub fn is_new(&self) -> bool {
        self.samples < WARM_UP_SAMPLES
    }

    pub fn copied_per_second(&self) -> u64 {
        self.copied_per_second.get().unwrap_or_default() as u64
    }

    /// Returns `None` until the partition has copied something on this node.
    pub fn bytes_per_offset(&self) -> Option<f64> {
        self.bytes_per_offset.get()
    }

    /// Returns the partition's growth and backlog. `usual_bytes` stands in for an unknown size of its offsets.
    pub fn flow(&self, usual_bytes: f64) -> Flow {
        let offset_bytes = self.bytes_per_offset().unwrap_or(usual_bytes);
        let growth = (self.offsets_per_second.get().unwrap_or_default() * offset_bytes) as u64;
        let lag = (self.last.source_end - self.last.mirror_end).max(0);
        let is_waiting = self.prompt_samples_due > 0 && (lag > 0 || growth > 0);
        // A very slow node does not even learn where the source ends.
        let unseen_bytes = growth as f64 * self.last.waited_ms as f64 / 1_000.0;
        let backlog_bytes = if is_waiting { (lag as f64 * offset_bytes).max(unseen_bytes) as u64 } else { 0 };
        Flow { growth, waiting: is_waiting.into(), backlog_bytes, ..Flow::default() }
    }

    /// Returns the demand for the partition's `flow`, once there are enough samples.
    pub fn bytes_per_second(&self, flow: Flow) -> Option<u64> {
        // A long backlog takes all that it gets. A short one, as after a move, must not cause the next move.
        let has_long_backlog = flow.backlog_bytes / CATCH_UP_SECONDS > flow.growth;
        let demand = match self.last.brokers {
            None => self.copied_per_second(),
            Some(_) if has_long_backlog => flow.growth.max(self.copied_per_second()),
            Some(_) => flow.growth,
        };
        (self.samples >= SAMPLES_MIN).then_some(demand)
    }
}
