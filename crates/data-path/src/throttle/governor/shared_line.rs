//! Decides whether a node's traffic with one cluster can hold up the clients of a link's other cluster.
//!
//! A node in the destination's site reads over the line by which remote producers reach the destination. A node in the
//! source's site writes over the line by which remote consumers read. No request to those clients' own cluster meets
//! that line's queue.

use std::collections::BTreeMap;
use std::time::Duration;

use super::accounts::Lane;
use super::delay::ROUND_TRIP_NOISE_DIVISOR;

/// A link's report of its other end counts for this time, or the node would keep yielding after the backlog has ended.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
/// A probe must wait this much longer than the noise of its round trip, or a short path's jitter would pass for a full line.
const QUEUE_TIME_MIN: Duration = Duration::from_millis(8);
/// This many probes in a row must wait, or a garbage collection, which delays one, would pass for a full line.
const DELAYED_PROBES_MIN: u32 = 2;
/// The network counts as full for this time, or a mirror would stop yielding as soon as that has emptied the queue.
const FULL_TIME: Duration = Duration::from_secs(600);

/// What the governor at a link's other end knows while its cluster has clients.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OtherEnd {
    /// The rate at which those clients write, if it is known.
    pub client_bytes_per_second: Option<f64>,
    /// The rate at which this node's backlogs grow, which is known only at a source.
    pub growth_bytes_per_second: f64,
}

#[derive(Clone, Debug, Default)]
pub struct SharedLine {
    /// The last report, and its time.
    other_end: Option<(OtherEnd, Duration)>,
    /// The number of delayed probes in a row for each lane whose last probe was delayed.
    delayed_probes: BTreeMap<Lane, u32>,
    full_until: Duration,
}

impl SharedLine {
    pub fn record_other_end(&mut self, now: Duration, other_end: OtherEnd) {
        self.other_end = Some((other_end, now));
    }

    /// Records a request without work. A full disk does not delay it, so the mirrors may still fill an idle cluster's.
    pub fn record_probe(&mut self, now: Duration, lane: Lane, latency: Duration, round_trip: Duration) {
        let has_waited = latency > round_trip + round_trip / ROUND_TRIP_NOISE_DIVISOR + QUEUE_TIME_MIN;
        let probes_min = if self.was_full(now) { 1 } else { DELAYED_PROBES_MIN };
        let before = self.delayed_probes.remove(&lane).unwrap_or(0);
        if !has_waited {
            return;
        }
        let delayed = before.saturating_add(1);
        self.delayed_probes.insert(lane, delayed);
        if delayed >= probes_min {
            self.full_until = now + FULL_TIME;
        }
    }

    pub fn was_full(&self, now: Duration) -> bool {
        now < self.full_until
    }

    /// Returns the other end's report if that cluster has clients and the network has been full.
    pub fn other_end(&self, now: Duration) -> Option<OtherEnd> {
        let (other_end, reported_at) = self.other_end?;
        (now < reported_at + REPORT_AGE_MAX && self.was_full(now)).then_some(other_end)
    }
}

#[cfg(test)]
mod tests {
    use super::super::LoginId;
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Probes a broker at 80 ms once a second, and returns whether the line counts as shared at `at_s`.
    fn is_shared(latencies_ms: &[u64], at_s: u64) -> bool {
        let mut line = SharedLine::default();
        for (second, latency) in (0..).zip(latencies_ms) {
            line.record_probe(
                ms(second * 1_000),
                Lane { login: LoginId(0), broker: 1 },
                ms(*latency),
                ms(80),
            );
        }
        line.record_other_end(ms(at_s * 1_000), OtherEnd::default());
        line.other_end(ms(at_s * 1_000)).is_some()
    }

    #[test]
    fn only_a_lasting_queue_makes_a_line_count_as_shared() {
        assert!(!is_shared(&[80, 95, 95, 95], 5), "jitter");
        assert!(!is_shared(&[80, 400, 80, 400], 5), "garbage collections");
        assert!(is_shared(&[80, 130, 130, 80], 5));
        assert!(!is_shared(&[80, 130, 130, 80], 603));
        assert!(
            is_shared(&[80, 130, 130, 80, 130], 603),
            "a mirror that yields meets the queue only briefly"
        );
    }
}
