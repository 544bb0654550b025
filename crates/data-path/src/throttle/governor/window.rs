//! The control law: it steers the bytes in flight to one broker by their wait in queues.
//!
//! A wait above the target cuts the window, so that the queue empties. The window then grows slowly at first, so the
//! resource has spare capacity for most of the time. The window may be smaller than a batch. The sender then pauses
//! between its requests.

use std::time::Duration;

/// No request is made smaller than Kafka's default batch size.
pub const BATCH_BYTES: usize = 16 * 1024;
/// No connection carries more in one round trip.
const BYTES_MAX: f64 = 256.0 * 1024.0 * 1024.0;

/// In the first second after a cut, the window grows by about this part of the geometric mean of itself and the full
/// window. A small window so gains on a large one, until all nodes and fleets have similar ones.
const GROWTH_PER_SECOND: f64 = 0.06;
/// The growth doubles in each such time without a queue.
const CALM_PER_DOUBLING: Duration = Duration::from_millis(700);
/// A new window grows as if it had been calm for this time, so that it soon fills an idle path.
const CALM_MAX: Duration = Duration::from_secs(7);
/// A cut takes between these parts of the window, depending on how far the queue exceeds its target.
const CUT_MIN: f64 = 0.1;
const CUT_MAX: f64 = 0.4;
/// A cut gets one round trip and this time to take effect.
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
        Self { bytes, calm: CALM_MAX, steered_at: None, next_cut_at: Duration::ZERO }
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
        self.bytes = self.bytes.max(bytes_min).clamp(1.0, BYTES_MAX);
    }

    pub fn cut(&mut self, now: Duration, latency: Duration, fullness: f64) {
        self.calm = Duration::ZERO;
        if now >= self.next_cut_at {
            self.next_cut_at = now + latency + CUT_INTERVAL;
            self.bytes *= 1.0 - CUT_MAX + (CUT_MAX - CUT_MIN) / fullness;
        }
    }

    fn grow(&mut self, time: Duration, feedback: &Feedback, fullness: f64) {
        let mean = (self.bytes * feedback.full_bytes.max(self.bytes)).sqrt();
        let haste = self.calm.div_duration_f64(CALM_PER_DOUBLING).exp2();
        let step = GROWTH_PER_SECOND * time.as_secs_f64() * mean * haste;
        // The window at most doubles in a round trip.
        let step_max = self.bytes * time.div_duration_f64(feedback.latency).min(1.0);
        self.bytes += step.min(step_max) * (1.0 - fullness);
        self.calm = (self.calm + time).min(CALM_MAX);
    }
}
