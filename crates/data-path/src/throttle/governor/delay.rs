//! Splits the latency of a broker's responses into the time that a request takes on its own, and its wait in queues.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The base latency expires in spans of this time, or it would be forgotten all at once and the queue would become the base.
const SPAN_TIME: Duration = Duration::from_secs(30);
/// The base is the minimum of this many spans, because fewer would take the clients' own queue for it, and more would
/// notice a longer route too late.
const BASE_SPANS: usize = 10;
/// The sizes in one class differ by 2 %, or the transfer of a somewhat larger batch would pass for a queue.
const CLASSES_PER_DOUBLING: f64 = 32.0;
/// The least delay of this time counts as the queue, or one short hold-up of many fast requests would cut the window.
const QUEUE_TIME: Duration = Duration::from_millis(30);
/// At least this many requests count, or a garbage collection or a lost packet, which delays one, would cut the window.
const QUEUE_SAMPLES_MIN: usize = 3;
/// Each multiple of this jitter adds a request, because jitter delays a few in a row by chance.
const JITTER_TIME_PER_SAMPLE: Duration = Duration::from_millis(2);
/// Jitter raises the number of requests only up to this, or a jittery path would hide a real queue for too long.
const QUEUE_SAMPLES_MAX: usize = 5;
/// The jitter is measured over this many requests, or a few calm ones would pass for the least jitter of a span.
const JITTER_SAMPLES: usize = 64;
/// Fewer requests show no jitter, because the first step of a queue would pass for it.
const JITTER_SAMPLES_MIN: usize = 6;
/// The least jitter of this many spans counts, or the jitter that a mirror causes by filling a queue would excuse it.
const JITTER_SPANS: usize = 2;
/// The least jitter is at most this multiple of a low delay, or a queue that is empty at times would pass for noise.
const LOW_DELAY_FACTOR: u32 = 2;
/// The low delay is that of the fastest quarter of the requests, because the very fastest has none even on a noisy path.
const LOW_DELAY_DIVISOR: usize = 4;
/// The least of many measurements is too low by about this factor, and the usual jitter would then pass for a queue.
const LEAST_JITTER_FACTOR: f64 = 1.5;
/// A stall lasts at least this time, or the noise of a very fast broker would make the appender yield.
const STALL_TIME_MIN: Duration = Duration::from_millis(5);
/// A stall takes this multiple of the usual latency, or the noise of a slow broker would make the appender yield.
const STALL_FACTOR: u32 = 8;
/// This part of a round trip counts as noise, or the small changes of a long path would pass for a queue.
pub const ROUND_TRIP_NOISE_DIVISOR: u32 = 8;

/// What the recent responses say about a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    /// The latency of the last request if it had met no queue.
    pub base: Duration,
    pub queue: Duration,
    /// The usual difference between the delays of two requests in a row. A queue changes little in that time.
    pub jitter: Duration,
    /// The delay of the last request, if the broker seems to have paused, as for a garbage collection.
    pub stall: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
struct Span {
    began_at: Duration,
    /// The least latency in each size class.
    fastest: BTreeMap<u32, Duration>,
    least_jitter: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub struct DelayEstimator {
    /// The spans, oldest first.
    spans: VecDeque<Span>,
    /// The time and the delay of the recent responses, newest first.
    recent: VecDeque<(Duration, Duration)>,
    jitter: Duration,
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
        if self.spans.back().is_some_and(|span| now >= span.began_at + SPAN_TIME) {
            self.spans.push_back(Span { began_at: now, ..Span::default() });
        }
        if self.spans.len() > BASE_SPANS {
            self.spans.pop_front();
        }
        self.remember(now, bytes, latency);
        let base = self.base(unavoidable_bytes.min(bytes)).unwrap_or(latency);
        let delay = latency - base;
        let usual = base + self.queue();
        self.recent.truncate(JITTER_SAMPLES - 1);
        self.recent.push_front((now, delay));
        self.jitter = self.measure_jitter();
        let has_stalled = delay >= STALL_TIME_MIN && latency > usual * STALL_FACTOR;
        Delay { base, queue: self.queue(), jitter: self.jitter, stall: has_stalled.then_some(delay) }
    }

    /// Records the latency of a request that no window has limited. Such requests keep the queue full, so they can
    /// only lower the base, and do not make it expire.
    pub fn remember(&mut self, now: Duration, bytes: usize, latency: Duration) {
        if self.spans.is_empty() {
            self.spans.push_back(Span { began_at: now, ..Span::default() });
        }
        if let Some(span) = self.spans.back_mut() {
            let known = span.fastest.entry(class(bytes)).or_insert(latency);
            *known = latency.min(*known);
        }
    }

    /// Returns the least latency of the requests with at least about `bytes`.
    pub fn base(&self, bytes: usize) -> Option<Duration> {
        let at_least_as_large = self.spans.iter().flat_map(|span| span.fastest.range(class(bytes)..));
        at_least_as_large.map(|(_, latency)| *latency).min()
    }

    fn queue(&self) -> Duration {
        let Some((newest_at, _)) = self.recent.front() else { return Duration::ZERO };
        let within_time = self.recent.iter().take_while(|(at, _)| *at + QUEUE_TIME > *newest_at).count();
        let for_jitter = self.jitter.div_duration_f64(JITTER_TIME_PER_SAMPLE) as usize;
        let samples = (QUEUE_SAMPLES_MIN + for_jitter).min(QUEUE_SAMPLES_MAX);
        let counted = self.recent.iter().take(within_time.max(samples));
        counted.map(|(_, delay)| *delay).min().unwrap_or_default()
    }

    fn measure_jitter(&mut self) -> Duration {
        if self.recent.len() < JITTER_SAMPLES_MIN {
            return Duration::ZERO;
        }
        let pairs = self.recent.iter().zip(self.recent.iter().skip(1));
        let mut differences: Vec<Duration> =
            pairs.map(|((_, one), (_, other))| one.abs_diff(*other)).collect();
        let middle = (differences.len() - 1) / 2;
        let median = *differences.select_nth_unstable(middle).1;
        let mut delays: Vec<Duration> = self.recent.iter().map(|(_, delay)| *delay).collect();
        let low_delay = *delays.select_nth_unstable(self.recent.len() / LOW_DELAY_DIVISOR + 1).1;
        if let Some(span) = self.spans.back_mut().filter(|_| self.recent.len() == JITTER_SAMPLES) {
            let jitter = median.min(low_delay * LOW_DELAY_FACTOR);
            span.least_jitter = Some(span.least_jitter.map_or(jitter, |least| least.min(jitter)));
        }
        let earlier = self.spans.iter().rev().take(JITTER_SPANS).filter_map(|span| span.least_jitter);
        earlier.map(|least| least.mul_f64(LEAST_JITTER_FACTOR)).fold(median, Duration::min)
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
        let measure = |(index, latency): (u64, &u64)| {
            estimator.measure(ms(at_s * 1_000 + index * 50), 16_000, 16_000, ms(*latency))
        };
        let delays: Vec<Delay> = (0..).zip(latencies_ms).map(measure).collect();
        delays[delays.len() - 1]
    }

    #[test]
    fn one_slow_request_is_a_stall_and_only_several_are_a_queue() {
        let estimator = &mut DelayEstimator::default();
        let stalled = after(estimator, 0, &[1, 1, 1, 26]);
        assert_eq!((stalled.queue, stalled.stall), (ms(0), Some(ms(25))));
        let queued = after(estimator, 1, &[26, 26, 26]);
        assert_eq!((queued.queue, queued.jitter, queued.stall), (ms(25), ms(0), None));
        assert_eq!(after(estimator, 2, &[1, 9, 1, 9, 1, 9, 1, 9]).jitter, ms(8));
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
