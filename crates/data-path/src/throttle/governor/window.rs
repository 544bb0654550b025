//! The control law: it steers the bytes in flight to one broker by their wait in queues, as LEDBAT does (RFC 6817).
//!
//! The window may be smaller than a batch. The sender then pauses between its requests.

use std::time::Duration;

/// A window starts at Kafka's default batch size, and no request is made smaller.
pub const BATCH_BYTES: usize = 16 * 1024;
/// No connection carries more in one round trip.
const BYTES_MAX: f64 = 256.0 * 1024.0 * 1024.0;

/// In a round trip without a queue, the window grows by this part of the geometric mean of itself and a batch. A small
/// window so gains on a large one, until all nodes and fleets have similar ones.
const GROWTH: f64 = 0.05;
/// The growth doubles with every this many round trips in which the queue stays below half of its target.
const CALM_ROUNDS_PER_DOUBLING: f64 = 4.0;
/// A new window grows as if it had been calm for this many round trips, so that it soon fills an idle path.
const FIRST_CALM_ROUNDS: f64 = 16.0;
const CALM_ROUNDS_MAX: f64 = 64.0;
/// In a round trip, the window shrinks by up to this part, if the queue is far above its target.
const SHRINKING_MAX: f64 = 0.5;

/// The result of one request.
#[derive(Clone, Copy, Debug)]
pub struct Feedback {
    pub latency: Duration,
    pub queue: Duration,
    pub target: Duration,
    /// The size of the request's largest batch, as far as it is known.
    pub batch_bytes: usize,
    /// True if a larger window would have been used. An unused one that kept growing would limit nothing later.
    pub may_grow: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Window {
    bytes: f64,
    calm_rounds: f64,
    steered_at: Option<Duration>,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: BATCH_BYTES as f64, calm_rounds: FIRST_CALM_ROUNDS, steered_at: None }
    }
}

impl Window {
    pub fn bytes(&self) -> f64 {
        self.bytes
    }

    /// Adapts the window, and keeps it at `bytes_min` or above. `share` is the node's part of the fleet's traffic, so
    /// that many nodes together grow as fast as one.
    pub fn steer(&mut self, now: Duration, feedback: &Feedback, share: f64, bytes_min: f64) {
        let since = self.steered_at.replace(now).map_or(feedback.latency, |at| now.saturating_sub(at));
        // Several responses within one round trip share its step.
        let rounds = if since < feedback.latency { since.div_duration_f64(feedback.latency) } else { 1.0 };
        let fullness = feedback.queue.div_duration_f64(feedback.target);
        if fullness >= 0.5 {
            self.calm_rounds = 0.0;
        }
        if fullness > 1.0 {
            let factor = 1.0 - SHRINKING_MAX * (1.0 - 1.0 / fullness);
            self.bytes *= factor.powf(rounds);
        } else if feedback.may_grow {
            let mean = (self.bytes * feedback.batch_bytes.max(BATCH_BYTES) as f64 * share).sqrt();
            let haste = (self.calm_rounds / CALM_ROUNDS_PER_DOUBLING).exp2();
            let step = GROWTH * mean * haste * (1.0 - fullness);
            self.bytes += step.min(self.bytes) * rounds;
            self.calm_rounds = (self.calm_rounds + rounds).min(CALM_ROUNDS_MAX);
        }
        self.bytes = self.bytes.max(bytes_min).clamp(1.0, BYTES_MAX);
    }
}
