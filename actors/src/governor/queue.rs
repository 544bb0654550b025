//! How many requests of ours wait at a cluster: what they take beyond what they take in its quiet times, by how many
//! there are. TCP Vegas tells a full path by the same measure. And how far the cluster is.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The quickest of a minute tells of quiet times, ten seconds each.
const SPAN: Duration = Duration::from_secs(10);
const SPANS: usize = 6;
/// What the last ones took, of which the median counts: a pause of the broker's isn't a queue.
const LATEST_FOR: Duration = Duration::from_millis(500);
const LATEST_MAX: usize = 256;
/// Fewer say little, unless no more came.
const LATEST_MIN: usize = 5;

/// A broker has stood still when a request has waited so long, and has taken so many times what they usually do.
const STALL_MIN: Duration = Duration::from_millis(5);
const STALL_TIMES: u32 = 8;

/// The quickest requests with their bytes, by the binary logarithm of those: a larger one isn't one that waits.
type BySize = BTreeMap<u32, (Duration, usize)>;

#[derive(Clone, Debug, Default)]
pub struct Queue {
    /// Since when, and the quickest since then; the newest last.
    quickest: VecDeque<(Duration, BySize)>,
    /// When it was answered, and how much of that it waited.
    latest: VecDeque<(Duration, Duration)>,
    /// The median of those, when the length was asked for last.
    usual_wait: Duration,
}

impl Queue {
    /// For how long its broker seems to have stood still, if it has: mostly to collect garbage.
    pub fn took(&mut self, now: Duration, bytes: usize, after: Duration) -> Option<Duration> {
        if self.quickest.back().is_none_or(|(since, _)| now >= *since + SPAN) {
            self.quickest.push_back((now, BySize::new()));
        }
        while self.quickest.len() > SPANS {
            self.quickest.pop_front();
        }
        let size = bytes.max(1).ilog2();
        if let Some((_, quickest)) = self.quickest.back_mut() {
            let quickest = quickest.entry(size).or_insert((after, bytes));
            *quickest = (after, bytes).min(*quickest);
        }
        let waited = after.saturating_sub(self.quickest_of(size).map_or(after, |(quickest, _)| quickest));
        if self.latest.len() == LATEST_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back((now, waited));
        let usual = after - waited + self.usual_wait;
        (waited >= STALL_MIN && after > usual * STALL_TIMES).then_some(waited)
    }

    /// How many requests wait, on average over half a second. None while too little is known.
    pub fn length(&mut self, now: Duration) -> Option<f64> {
        let from = now.saturating_sub(LATEST_FOR);
        while self.latest.len() > LATEST_MIN && self.latest.front().is_some_and(|(at, _)| *at < from) {
            self.latest.pop_front();
        }
        if self.latest.len() < LATEST_MIN {
            return None;
        }
        let (since, _) = *self.latest.front()?;
        let seconds = now.saturating_sub(since).max(LATEST_FOR / 2).as_secs_f64();
        let mut waited: Vec<Duration> = self.latest.iter().map(|(_, waited)| *waited).collect();
        let middle = waited.len() / 2;
        self.usual_wait = *waited.select_nth_unstable(middle).1;
        Some(self.latest.len() as f64 / seconds * self.usual_wait.as_secs_f64())
    }

    /// What a request without records would take there and back: small ones and large ones tell it together, as long as
    /// there are both. None before the first answer.
    pub fn distance(&self) -> Option<Duration> {
        let sizes = || self.quickest.iter().flat_map(|(_, quickest)| quickest.keys().copied());
        let (small, small_bytes) = self.quickest_of(sizes().min()?)?;
        let (large, large_bytes) = self.quickest_of(sizes().max()?)?;
        if large <= small || large_bytes <= small_bytes {
            return Some(small.min(large));
        }
        let for_records = (large - small).mul_f64(small_bytes as f64 / (large_bytes - small_bytes) as f64);
        Some(small.saturating_sub(for_records))
    }

    fn quickest_of(&self, size: u32) -> Option<(Duration, usize)> {
        self.quickest.iter().filter_map(|(_, quickest)| quickest.get(&size)).min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A hundred requests a second.
    fn take(queue: &mut Queue, from: u64, until: u64, after: u64) -> f64 {
        for at in (from..until).step_by(10) {
            queue.took(ms(at), 100_000, ms(after));
        }
        queue.length(ms(until)).expect("enough")
    }

    #[test]
    fn what_is_taken_beyond_quiet_times_is_a_queue() {
        let mut queue = Queue::default();
        assert_eq!(queue.length(ms(0)), None);
        assert_eq!(take(&mut queue, 0, 2_000, 3), 0.0);
        // 100 a second that wait for 5 ms each.
        let length = take(&mut queue, 2_000, 3_000, 8);
        assert!((0.45..0.55).contains(&length), "{length}");
        let length = take(&mut queue, 3_000, 4_000, 33);
        assert!((2.7..3.3).contains(&length), "{length}");
        assert_eq!(take(&mut queue, 4_000, 5_000, 3), 0.0);
    }

    /// On one core small requests made large ones look as if they waited, and mirrors had half of what they may.
    #[test]
    fn a_large_request_beside_small_ones_does_not_wait() {
        let mut queue = Queue::default();
        for at in (0..2_000).step_by(10) {
            queue.took(ms(at), 1_000, ms(1));
            queue.took(ms(at), 100_000, ms(9));
        }
        assert_eq!(queue.length(ms(2_000)), Some(0.0));
    }

    #[test]
    fn distance_is_what_is_left_without_records() {
        let mut queue = Queue::default();
        assert_eq!(queue.distance(), None);
        queue.took(ms(0), 100_000, ms(9));
        assert_eq!(queue.distance(), Some(ms(9)), "of one size all of it");
        queue.took(ms(0), 20_000, ms(5));
        assert_eq!(queue.distance(), Some(ms(4)), "1 ms for 20 kB");
        queue.took(ms(0), 10_000, ms(9));
        assert_eq!(queue.distance(), Some(ms(9)), "that waited");
        queue.took(ms(0), 10_000, ms(1));
        assert!(queue.distance() < Some(ms(1)));
    }

    #[test]
    fn a_broker_has_stood_still_where_one_request_takes_far_longer_than_the_others() {
        let mut near = Queue::default();
        take(&mut near, 0, 1_000, 1);
        assert_eq!(
            [4, 8, 26].map(|after| near.took(ms(1_000), 100_000, ms(after))),
            [None, None, Some(ms(25))]
        );
        take(&mut near, 1_000, 2_000, 26);
        assert_eq!(near.took(ms(2_000), 100_000, ms(26)), None, "all do: that is a queue");
        let mut far = Queue::default();
        take(&mut far, 0, 1_000, 80);
        assert_eq!(far.took(ms(1_000), 100_000, ms(105)), None, "it may be the way");
    }

    #[test]
    fn quiet_times_are_those_of_the_last_minute() {
        let mut queue = Queue::default();
        take(&mut queue, 0, 10_000, 3);
        assert!(take(&mut queue, 10_000, 50_000, 8) > 0.4);
        assert_eq!(take(&mut queue, 50_000, 80_000, 8), 0.0, "by now that is what one takes");
    }

    #[test]
    fn one_that_is_late_is_no_queue_and_a_few_an_hour_are_none() {
        let mut queue = Queue::default();
        take(&mut queue, 0, 1_000, 3);
        queue.took(ms(1_000), 100_000, ms(900));
        assert_eq!(queue.length(ms(1_000)), Some(0.0));
        for n in 1..=10 {
            queue.took(ms(n * 1_000_000), 100_000, ms(50));
        }
        let length = queue.length(ms(10_000_000)).expect("known");
        assert!(length < 0.01, "{length}");
    }
}
