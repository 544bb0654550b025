//! Splits the latency of a broker's responses into the time that a request takes on its own, and its wait in queues.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The base latency is the minimum of five minutes, which is tracked in ten spans. A shorter time would soon take the
/// clients' own queue for the base, and a longer one would notice a longer route too late.
const SPAN: Duration = Duration::from_secs(30);
const SPANS: usize = 10;
/// The sizes in one class differ by 2 %. A batch of 1 MB takes 250 ms at 4 MB/s, and 2 % of that must not pass for a
/// queue.
const CLASSES_PER_DOUBLING: f64 = 32.0;
/// A queue delays every request, and a garbage collection or a lost packet only one. The least delay of this many
/// requests therefore counts as the queue.
const QUEUE_SAMPLES: usize = 2;
/// The jitter is measured over this many requests.
const JITTER_SAMPLES: usize = 24;
/// A broker has stalled if a request waited at least `STALL_MIN` and took more than `STALL_FACTOR` times the
/// usual latency.
const STALL_MIN: Duration = Duration::from_millis(5);
const STALL_FACTOR: u32 = 8;

/// What the recent responses say about a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    /// The latency of the last request if it had met no queue.
    pub base: Duration,
    pub queue: Duration,
    /// The median difference between the delays of two requests in a row. A queue changes little in that time.
    pub jitter: Duration,
    /// The delay of the last request, if the broker seems to have paused, as for a garbage collection.
    pub stall: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub struct DelayEstimator {
    /// The start of each span and its least latency in each size class, oldest first.
    spans: VecDeque<(Duration, BTreeMap<u32, Duration>)>,
    /// The delays of the recent requests, newest first.
    recent: VecDeque<Duration>,
}

impl DelayEstimator {
    /// Records the latency of a request of `bytes`, and compares it with the fastest request of at least
    /// `unavoidable_bytes`. Whatever the request carries beyond those counts as a queue, because clients wait behind it.
    pub fn measure(
        &mut self,
        now: Duration,
        bytes: usize,
        unavoidable_bytes: usize,
        latency: Duration,
    ) -> Delay {
        if self.spans.back().is_some_and(|(since, _)| now >= *since + SPAN) {
            self.spans.push_back((now, BTreeMap::new()));
        }
        if self.spans.len() > SPANS {
            self.spans.pop_front();
        }
        self.remember(now, bytes, latency);
        let base = self.base(unavoidable_bytes.min(bytes)).unwrap_or(latency);
        let delay = latency - base;
        let usual = base + self.queue();
        self.recent.truncate(JITTER_SAMPLES - 1);
        self.recent.push_front(delay);
        let has_stalled = delay >= STALL_MIN && latency > usual * STALL_FACTOR;
        Delay { base, queue: self.queue(), jitter: self.jitter(), stall: has_stalled.then_some(delay) }
    }

    /// Records the latency of a request that no window has limited. Such requests keep the queue full, so they can
    /// only lower the base, and do not make it expire.
    pub fn remember(&mut self, now: Duration, bytes: usize, latency: Duration) {
        if self.spans.is_empty() {
            self.spans.push_back((now, BTreeMap::new()));
        }
        if let Some((_, fastest)) = self.spans.back_mut() {
            let known = fastest.entry(class(bytes)).or_insert(latency);
            *known = latency.min(*known);
        }
    }

    /// Returns the least latency of the requests with at least about `bytes`.
    pub fn base(&self, bytes: usize) -> Option<Duration> {
        let at_least_as_large = self.spans.iter().flat_map(|(_, fastest)| fastest.range(class(bytes)..));
        at_least_as_large.map(|(_, latency)| *latency).min()
    }

    pub fn queue(&self) -> Duration {
        self.recent.iter().take(QUEUE_SAMPLES).min().copied().unwrap_or_default()
    }

    fn jitter(&self) -> Duration {
        let pairs = self.recent.iter().zip(self.recent.iter().skip(1));
        let mut differences: Vec<Duration> = pairs.map(|(one, other)| one.abs_diff(*other)).collect();
        if differences.is_empty() {
            return Duration::ZERO;
        }
        let middle = (differences.len() - 1) / 2;
        *differences.select_nth_unstable(middle).1
    }
}

fn class(bytes: usize) -> u32 {
    ((bytes.max(1) as f64).log2() * CLASSES_PER_DOUBLING) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn after(estimator: &mut DelayEstimator, at_s: u64, latencies_ms: &[u64]) -> Delay {
        let measure = |latency: &u64| estimator.measure(ms(at_s * 1_000), 16_000, 16_000, ms(*latency));
        let delays: Vec<Delay> = latencies_ms.iter().map(measure).collect();
        delays[delays.len() - 1]
    }

    #[test]
    fn one_slow_request_is_a_stall_and_only_several_are_a_queue() {
        let estimator = &mut DelayEstimator::default();
        let stalled = after(estimator, 0, &[1, 1, 1, 26]);
        assert_eq!((stalled.queue, stalled.stall), (ms(0), Some(ms(25))));
        let queued = after(estimator, 0, &[26, 26, 26]);
        assert_eq!((queued.queue, queued.jitter, queued.stall), (ms(25), ms(0), None));
        assert_eq!(after(estimator, 0, &[1, 9, 1, 9, 1, 9, 1, 9]).jitter, ms(8));
    }

    #[test]
    fn only_the_avoidable_part_of_a_large_request_counts_as_a_queue() {
        let mut estimator = DelayEstimator::default();
        estimator.remember(ms(0), 16_000, ms(5));
        assert_eq!(estimator.measure(ms(0), 1_000_000, 1_000_000, ms(250)).base, ms(250), "one batch");
        assert_eq!(estimator.measure(ms(0), 1_000_000, 8_000, ms(250)).base, ms(5), "many batches");
    }

    #[test]
    fn the_base_expires_after_five_minutes_of_measurements_and_not_during_a_flood() {
        let estimator = &mut DelayEstimator::default();
        after(estimator, 0, &[3]);
        (0..3_600).for_each(|second| estimator.remember(ms(second * 1_000), 16_000, ms(900)));
        let bases = (3_600..3_900).map(|second| after(estimator, second, &[8]).base);
        assert_eq!(bases.filter(|base| *base == ms(3)).count(), 270);
    }
}
