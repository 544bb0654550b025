//! The control law: it steers the bytes in flight to one broker by their wait in queues.
//!
//! A wait above the target cuts the window, so that the queue empties. The window then grows slowly at first, so the
//! resource has spare capacity for most of the time. The window may be smaller than a batch. The sender then pauses
//! between its requests.

use std::time::Duration;

/// No request is limited to less than Kafka's default batch size, because a batch cannot be divided.
pub const BATCH_BYTES: usize = 16 * 1024;
/// No connection carries more in one round trip, and a larger window would only need more cuts before it limits anything.
const WINDOW_BYTES_MAX: f64 = 256.0 * 1024.0 * 1024.0;

/// After a cut, the window grows by this part of the geometric mean of itself and the full window, because faster growth
/// would refill the queue at once, and growth by its own size would never let a small window gain on a large one.
const GROWTH_PART_PER_SECOND: f64 = 0.06;
/// The growth doubles in each such time without a queue, or the mirror would take minutes to use what clients have freed.
const CALM_TIME_PER_DOUBLING: Duration = Duration::from_millis(700);
/// The calm counts up to this time, or the growth would overflow, and a new window starts there to fill an idle path soon.
const CALM_TIME_MAX: Duration = Duration::from_secs(7);
/// A cut takes at least this part of the window, or a queue just above its target would stay.
const CUT_PART_MIN: f64 = 0.1;
/// A cut takes at most this part, or one long delay would leave the resource unused while the window grows back.
const CUT_PART_MAX: f64 = 0.4;
/// A cut gets one round trip and this time to take effect, or one queue would cause a cut for each response.
const CUT_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one request.
#[derive(Clone, Copy, Debug)]
pub struct Feedback {
    pub latency: Duration,
    pub queue: Duration,
    pub target: Duration,
    /// The window at which the node would use its share of all that the broker has been seen to carry.
    pub full_bytes: f64,
    /// True if a larger window would have been used. An unused one that kept growing would limit nothing later.
    pub may_grow: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Window {
    bytes: f64,
    calm: Duration,
    steered_at: Option<Duration>,
    next_cut_at: Duration,
}

impl Window {
    pub fn new(bytes: f64) -> Self {
        Self { bytes, calm: CALM_TIME_MAX, steered_at: None, next_cut_at: Duration::ZERO }
    }

    pub fn bytes(&self) -> f64 {
        self.bytes
    }

    /// Adapts the window, and keeps it at `bytes_min` or above.
    pub fn steer(&mut self, now: Duration, feedback: &Feedback, bytes_min: f64) {
        let since = self.steered_at.replace(now).map_or(feedback.latency, |at| now.saturating_sub(at));
        let fullness = feedback.queue.div_duration_f64(feedback.target);
        if fullness > 1.0 {
            self.cut(now, feedback.latency, fullness);
        } else if feedback.may_grow {
            self.grow(since, feedback, fullness);
        }
        self.bytes = self.bytes.max(bytes_min).clamp(1.0, WINDOW_BYTES_MAX);
    }

    pub fn cut(&mut self, now: Duration, latency: Duration, fullness: f64) {
        self.calm = Duration::ZERO;
        if now >= self.next_cut_at {
            self.next_cut_at = now + latency + CUT_INTERVAL;
            self.bytes *= 1.0 - CUT_PART_MAX + (CUT_PART_MAX - CUT_PART_MIN) / fullness;
        }
    }

    fn grow(&mut self, time: Duration, feedback: &Feedback, fullness: f64) {
        let mean = (self.bytes * feedback.full_bytes.max(self.bytes)).sqrt();
        let haste = self.calm.div_duration_f64(CALM_TIME_PER_DOUBLING).exp2();
        let step = GROWTH_PART_PER_SECOND * time.as_secs_f64() * mean * haste;
        // The window at most doubles in a round trip.
        let step_max = self.bytes * time.div_duration_f64(feedback.latency).min(1.0);
        self.bytes += step.min(step_max) * (1.0 - fullness);
        self.calm = (self.calm + time).min(CALM_TIME_MAX);
    }
}
