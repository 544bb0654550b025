//! Keeps the backlogs of one connection just below a broker's byte quota, so that live partitions are not muted (ADR 34).
//!
//! A broker lets a client use a whole window's quota at once, and then throttles every request until that burst has left
//! the window (`ClientQuotaManager`). The bytes of the window before a throttled response therefore reveal the quota.

use std::time::Duration;

use tokio::time::Instant;

use super::governor::{QUOTA_WINDOW_TIME_MAX, Rate};

/// Kafka's default of `quota.window.num`. Each sample lasts one second.
const WINDOW_SECONDS: usize = 11;
/// The part of the estimated quota that the connection uses. The rest absorbs the bursts of live partitions.
const QUOTA_SHARE: f64 = 0.95;
/// The lowest rate, for a connection that was throttled because of other connections.
const BYTES_PER_SECOND_MIN: f64 = 8_192.0;
/// The rate stays constant, and further throttling is expected, until the excess has left the broker's window.
const STEADY_TIME: Duration = Duration::from_secs(20);
/// After that, the rate doubles in this time until the broker throttles again.
const DOUBLING_TIME: Duration = Duration::from_secs(4);
/// Pacing ends after this time, when the rate has grown a thousandfold.
const PACING_TIME_MAX: Duration = Duration::from_secs(60);
/// Pacing does not help against a quota on request time, or one that other clients use up. It is given up once the
/// broker has throttled for the first of these times, without a break of the second.
const FUTILE_AFTER: Duration = Duration::from_secs(30);
const BREAK_MIN: Duration = Duration::from_secs(5);
/// Backlogs get at least one in this many bytes.
const BACKLOG_SHARE_DIVISOR: usize = 4;
/// One paced request carries the backlog of this time. A request that is this late can be made up for.
const SLICE_TIME: Duration = Duration::from_millis(250);
/// The smallest request sizes, before and after a quota has shown.
const FIRST_FETCH_BYTES: usize = 256 * 1024;
const FIRST_PRODUCE_BYTES: usize = 64 * 1024;
const PACED_BYTES_MIN: usize = 32 * 1024;

#[derive(Clone, Copy, Debug)]
pub enum Traffic {
    /// A throttled fetch returns no records, and does not count.
    Fetch,
    /// A throttled write takes effect, so the excesses of all connections add up.
    Produce,
}

#[derive(Debug)]
pub struct BacklogPacer {
    traffic: Traffic,
    /// The bytes of each recent second, newest first.
    samples: [usize; WINDOW_SECONDS],
    sample_began_at: Instant,
    pacing: Option<Pacing>,
    /// The latest period in which the broker has throttled without a break.
    throttled: Option<std::ops::Range<Instant>>,
}

#[derive(Debug)]
struct Pacing {
    began_at: Instant,
    steady_bytes_per_second: f64,
    backlog_due_at: Instant,
    /// The bytes of live partitions since the last request with a backlog.
    live_bytes: usize,
}

impl Pacing {
    fn rate(&self, now: Instant) -> Rate {
        let growing_for = (now - self.began_at).min(PACING_TIME_MAX).saturating_sub(STEADY_TIME);
        Rate::new(self.steady_bytes_per_second * growing_for.div_duration_f64(DOUBLING_TIME).exp2())
    }
}

impl BacklogPacer {
    pub fn new(traffic: Traffic, now: Instant) -> Self {
        Self { traffic, samples: [0; WINDOW_SECONDS], sample_began_at: now, pacing: None, throttled: None }
    }

    /// Forgets what is older than the window. Call this before the methods that take no time.
    pub fn advance(&mut self, now: Instant) {
        let seconds = (now - self.sample_began_at).as_secs();
        self.sample_began_at += Duration::from_secs(seconds);
        let expired = WINDOW_SECONDS.min(seconds as usize);
        self.samples.rotate_right(expired);
        self.samples[..expired].fill(0);
        self.pacing.take_if(|pacing| now >= pacing.began_at + PACING_TIME_MAX);
        self.throttled.take_if(|period| now >= period.end + BREAK_MIN);
    }

    /// Ends the pacing until the next throttled response.
    pub fn stop_pacing(&mut self) {
        self.pacing = None;
    }

    pub fn has_quota(&self) -> bool {
        self.pacing.is_some() || self.throttled.is_some()
    }

    /// Returns the bytes that the connection has recently carried in `time`. A request of this size cannot cause a
    /// longer mute, and a slow network carries it in that time.
    pub fn bytes_within(&self, time: Duration) -> usize {
        let bytes = self.window_bytes() * time.as_secs_f64() / WINDOW_SECONDS as f64;
        let bytes_min = match self.traffic {
            _ if self.has_quota() => PACED_BYTES_MIN,
            Traffic::Fetch => FIRST_FETCH_BYTES,
            Traffic::Produce => FIRST_PRODUCE_BYTES,
        };
        (bytes as usize).max(bytes_min)
    }

    /// Returns the most that one request may carry of backlogs, or `None` if they are not paced.
    pub fn slice_bytes(&self, now: Instant) -> Option<usize> {
        let bytes = self.pacing.as_ref()?.rate(now).bytes_in(SLICE_TIME);
        Some((bytes as usize).max(PACED_BYTES_MIN))
    }

    /// Returns the time until which backlogs must wait.
    pub fn held_until(&self, now: Instant) -> Option<Instant> {
        Some(self.pacing.as_ref()?.backlog_due_at).filter(|due_at| *due_at > now)
    }

    /// Records `bytes` that count against a quota, of which `backlog_bytes` belong to backlogs.
    pub fn record_bytes(&mut self, now: Instant, bytes: usize, backlog_bytes: usize) {
        self.advance(now);
        self.samples[0] += bytes;
        let Some(pacing) = &mut self.pacing else { return };
        pacing.live_bytes += bytes.saturating_sub(backlog_bytes);
        if backlog_bytes == 0 {
            return;
        }
        let live_bytes = std::mem::take(&mut pacing.live_bytes);
        let charged_bytes = (backlog_bytes + live_bytes).min(backlog_bytes * BACKLOG_SHARE_DIVISOR);
        let pause = pacing.rate(now).time_for(charged_bytes as f64);
        let lost_time = (now - pacing.backlog_due_at).saturating_sub(SLICE_TIME);
        pacing.backlog_due_at += lost_time + pause.min(QUOTA_WINDOW_TIME_MAX);
    }

    pub fn record_throttle(&mut self, now: Instant, throttle: Duration) {
        if throttle.is_zero() {
            return;
        }
        self.advance(now);
        let since = self.throttled.as_ref().map_or(now, |period| period.start);
        self.throttled = Some(since..now + throttle);
        if now >= since + FUTILE_AFTER {
            self.pacing = None;
            return;
        }
        if self.pacing.as_ref().is_some_and(|pacing| now < pacing.began_at + STEADY_TIME) {
            return;
        }
        let excess = match self.traffic {
            Traffic::Fetch => Duration::ZERO,
            Traffic::Produce => throttle,
        };
        let quota = self.window_bytes() / (WINDOW_SECONDS as f64 + excess.as_secs_f64());
        let steady_bytes_per_second = (quota * QUOTA_SHARE).max(BYTES_PER_SECOND_MIN);
        let backlog_due_at = now + self.time_ahead_of(steady_bytes_per_second).min(QUOTA_WINDOW_TIME_MAX);
        self.pacing = Some(Pacing { began_at: now, steady_bytes_per_second, backlog_due_at, live_bytes: 0 });
    }

    fn window_bytes(&self) -> f64 {
        self.samples.iter().sum::<usize>() as f64
    }

    /// Returns how long the recent bytes would still take if they had been sent at this rate.
    fn time_ahead_of(&self, bytes_per_second: f64) -> Duration {
        let add_second =
            |ahead: f64, bytes: &usize| (ahead - 1.0).max(0.0) + *bytes as f64 / bytes_per_second;
        Duration::from_secs_f64(self.samples.iter().rev().fold(0.0, add_second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns a pacer that has used up a quota of 1 MB/s in one burst.
    fn after_burst(start: Instant) -> BacklogPacer {
        let mut pacer = BacklogPacer::new(Traffic::Produce, start);
        pacer.record_bytes(start, 12_000_000, 12_000_000);
        assert_eq!(pacer.held_until(start), None);
        pacer.record_throttle(start, SECOND);
        pacer
    }

    #[test]
    fn backlogs_wait_until_a_burst_has_left_the_window_and_are_free_once_the_quota_is_gone() {
        let start = Instant::now();
        let mut pacer = after_burst(start);
        assert_eq!(pacer.held_until(start), Some(start + QUOTA_WINDOW_TIME_MAX));
        assert_eq!(pacer.slice_bytes(start), Some(237_500));
        assert_eq!(pacer.slice_bytes(start + STEADY_TIME + DOUBLING_TIME), Some(475_000));
        pacer.advance(start + PACING_TIME_MAX);
        assert!(!pacer.has_quota());
    }

    #[test]
    fn live_partitions_leave_backlogs_a_quarter() {
        let start = Instant::now();
        let mut pacer = after_burst(start);
        let now = start + QUOTA_WINDOW_TIME_MAX;
        pacer.record_bytes(now, 9_000_000, 237_500);
        assert_eq!(pacer.held_until(now), Some(now + SECOND));
    }

    #[test]
    fn pacing_is_given_up_if_the_throttling_never_stops() {
        let start = Instant::now();
        let mut pacer = after_burst(start);
        for second in 1..100 {
            let now = start + SECOND * second;
            pacer.record_throttle(now, SECOND / 2);
            assert_eq!(pacer.slice_bytes(now).is_some(), now < start + FUTILE_AFTER);
        }
    }
}
