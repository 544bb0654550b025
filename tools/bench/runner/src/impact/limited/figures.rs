//! Computes a cell's figures from its readings, and judges them by their goals. This module does no I/O.
//!
//! All times are in seconds since the client appeared.

use std::ops::Range;

use super::matrix::{Batches, Cell};
use crate::stats::percentile;

/// The payload of each of the client's batches.
pub const BATCH_BYTES: usize = 16 * 1024;
pub const CLIENT_SHARE_MIN: f64 = 0.97;
pub const MIRROR_SHARE_MIN: f64 = 0.8;
/// The client's p99 may grow by this factor or by this time, whichever allows more.
pub const P99_FACTOR_MAX: f64 = 1.25;
pub const P99_INCREASE_MS_MAX: f64 = 10.0;
/// Above this load, only the client's share has a goal.
pub const FULL_GOALS_LOAD_PERCENT_MAX: u64 = 70;

/// What happened to a client's batches. They are due at even intervals, and complete in order.
pub struct ClientTrace {
    pub bytes_per_second: f64,
    /// The time at which each batch was acknowledged or consumed.
    pub completions: Vec<f64>,
    /// The time at which the client stopped.
    pub end: f64,
}

/// The bytes that a mirror had copied at a time.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub time: f64,
    /// The bytes that passed the limited resource.
    pub limited_bytes: f64,
    /// The bytes at the destination's other brokers.
    pub other_bytes: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClientFigures {
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// More than 1 % of the batches were unfinished at the end, so the true latencies may be higher.
    pub is_lower_bound: bool,
    /// The client's rate, divided by the rate that it wanted.
    pub share: f64,
}

#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// The payload that the resource carries. All rates are in bytes per second.
    pub capacity: f64,
    /// The client alone and beside the mirror, unless the load is 0.
    pub client: Option<[ClientFigures; 2]>,
    pub mirror_rate: f64,
    pub other_brokers_rate: f64,
}

impl ClientTrace {
    /// The latencies are those of the batches that were due in the window. An unfinished batch counts until the end.
    pub fn figures(&self, window: &Range<f64>) -> ClientFigures {
        let interval = BATCH_BYTES as f64 / self.bytes_per_second;
        let [first, end] = [window.start, window.end].map(|time| (time / interval).ceil() as usize);
        let completion = |number: usize| self.completions.get(number).copied().unwrap_or(self.end);
        let latencies: Vec<f64> =
            (first..end).map(|number| (completion(number) - number as f64 * interval) * 1e3).collect();
        let is_lower_bound = end.saturating_sub(self.completions.len()) * 100 > latencies.len();
        let [p50_ms, p99_ms] =
            [50.0, 99.0].map(|percent| percentile(&latencies, percent).unwrap_or(f64::NAN));
        ClientFigures { p50_ms, p99_ms, is_lower_bound, share: self.rate(window) / self.bytes_per_second }
    }

    pub fn rate(&self, window: &Range<f64>) -> f64 {
        let count = self.completions.iter().filter(|time| window.contains(*time)).count();
        (count * BATCH_BYTES) as f64 / (window.end - window.start)
    }

    /// Returns the rate from the window's first completion to its last. Unlike [`Self::rate`], it is exact even if
    /// many batches complete together.
    pub fn sustained_rate(&self, window: &Range<f64>) -> Option<f64> {
        let times: Vec<f64> = self.completions.iter().copied().filter(|time| window.contains(time)).collect();
        let (first, last) = (*times.first()?, *times.last()?);
        let count = times.iter().filter(|time| **time > first).count();
        (count > 0).then(|| (count * BATCH_BYTES) as f64 / (last - first))
    }
}

impl Progress {
    /// Returns the mirror's rates through the limited resource and at the other brokers.
    pub fn rates_since(self, earlier: Progress) -> [f64; 2] {
        [self.limited_bytes - earlier.limited_bytes, self.other_bytes - earlier.other_bytes]
            .map(|bytes| bytes / (self.time - earlier.time))
    }
}

impl Figures {
    /// Returns the mirror's share of the capacity that the client does not want.
    pub fn mirror_share(&self, cell: Cell) -> f64 {
        self.mirror_rate / (self.capacity * (100 - cell.load_percent) as f64 / 100.0)
    }

    /// Returns each goal that applies to the cell, and whether it is met.
    pub fn goals(&self, cell: Cell) -> Vec<(&'static str, bool)> {
        let (Some([alone, beside]), Batches::Small) = (self.client, cell.batches) else { return Vec::new() };
        let mut goals = vec![("client's share", beside.share >= CLIENT_SHARE_MIN)];
        if cell.load_percent <= FULL_GOALS_LOAD_PERCENT_MAX {
            let p99_ms_max = (alone.p99_ms * P99_FACTOR_MAX).max(alone.p99_ms + P99_INCREASE_MS_MAX);
            goals.push(("p99", beside.p99_ms <= p99_ms_max));
            goals.push(("mirror's share", self.mirror_share(cell) >= MIRROR_SHARE_MIN));
        }
        goals
    }
}

#[cfg(test)]
mod tests {
    use super::super::matrix::{Contender, SetUp};
    use super::*;

    const CELL: Cell = Cell {
        set_up: SetUp::Disk,
        megabytes_per_second: 4,
        load_percent: 70,
        batches: Batches::Small,
        nodes: 1,
        contender: Contender::Lockstep,
    };

    /// Returns the trace of a client that wants four batches a second, and stops after three seconds.
    fn trace(completions: &[f64]) -> ClientTrace {
        ClientTrace {
            bytes_per_second: 4.0 * BATCH_BYTES as f64,
            completions: completions.to_vec(),
            end: 3.0,
        }
    }

    fn missed(
        cell: Cell,
        [alone_ms, beside_ms]: [f64; 2],
        share: f64,
        mirror_rate: f64,
    ) -> Vec<&'static str> {
        let client = Some([alone_ms, beside_ms].map(|p99_ms| ClientFigures {
            p50_ms: 1.0,
            p99_ms,
            is_lower_bound: false,
            share,
        }));
        let figures = Figures { capacity: 1_000.0, client, mirror_rate, other_brokers_rate: 0.0 };
        figures.goals(cell).into_iter().filter(|(_, is_met)| !is_met).map(|(goal, _)| goal).collect()
    }

    #[test]
    fn only_the_window_counts() {
        let figures = trace(&[0.875, 0.875, 0.875, 0.875, 1.125, 1.375, 1.625, 1.9375]).figures(&(1.0..2.0));
        assert_eq!(
            figures,
            ClientFigures { p50_ms: 125.0, p99_ms: 187.5, is_lower_bound: false, share: 1.0 }
        );
    }

    #[test]
    fn a_starved_client_waits_from_when_its_batches_were_due() {
        let figures = trace(&[0.5, 1.0, 1.5, 2.0, 2.5]).figures(&(1.0..2.0));
        assert_eq!(
            figures,
            ClientFigures { p50_ms: 1_500.0, p99_ms: 1_750.0, is_lower_bound: true, share: 0.5 }
        );
    }

    #[test]
    fn a_sustained_rate_leaves_out_the_first_response() {
        let trace = trace(&[0.5, 1.0, 1.0, 1.0, 1.5, 1.5]);
        assert_eq!(trace.sustained_rate(&(1.0..3.0)), Some(4.0 * BATCH_BYTES as f64));
        assert_eq!(trace.sustained_rate(&(1.25..3.0)), None);
    }

    #[test]
    fn a_mirror_has_a_rate_between_two_readings() {
        let earlier = Progress { time: -1.0, limited_bytes: 10.0, other_bytes: 100.0 };
        let later = Progress { time: 1.0, limited_bytes: 30.0, other_bytes: 400.0 };
        assert_eq!(later.rates_since(earlier), [10.0, 150.0]);
    }

    #[test]
    fn each_goal_has_its_limit() {
        assert!(missed(CELL, [12.0, 22.0], 0.97, 240.0).is_empty());
        assert!(missed(CELL, [100.0, 125.0], 1.0, 300.0).is_empty());
        assert_eq!(missed(CELL, [12.0, 22.1], 1.0, 300.0), ["p99"]);
        assert_eq!(missed(CELL, [100.0, 126.0], 1.0, 300.0), ["p99"]);
        assert_eq!(missed(CELL, [12.0, 12.0], 0.96, 239.0), ["client's share", "mirror's share"]);
    }

    #[test]
    fn high_loads_and_large_batches_have_fewer_goals() {
        assert_eq!(missed(Cell { load_percent: 90, ..CELL }, [1.0, 99.0], 0.5, 0.0), ["client's share"]);
        assert!(missed(Cell { batches: Batches::Large, ..CELL }, [1.0, 99.0], 0.5, 0.0).is_empty());
    }
}
