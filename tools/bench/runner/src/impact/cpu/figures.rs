//! The measurements of the impact benchmark, and the ratios and goals computed from them. This module does no
//! I/O.

use std::time::Instant;

use clap::ValueEnum;
use serde::Serialize;

use crate::goals::{Goal, at_least, at_most};
use crate::proc::Cpu;
use crate::stats::median;

/// The maximum ratio of the client's p99 with a mirror to its p99 alone.
pub const P99_RATIO_MAX: f64 = 1.25;
/// The stricter target for the same ratio.
const P99_RATIO_TARGET: f64 = 1.05;
/// The minimum ratio of the governed mirror's rate to the ungoverned mirror's while the client runs.
const RATE_RATIO_MIN: f64 = 0.5;
/// The share of the ungoverned rate that the governed mirror must reach after the client stops.
const RECOVERED_RATIO: f64 = 0.9;
const RECOVERED_SECONDS_MAX: usize = 5;
/// The seconds that the reference rate omits, because the ungoverned mirror also speeds up when the client stops.
const SPEED_UP_SECONDS: usize = 1;

/// The workload that runs next to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CompetingLoad {
    /// No other workload
    Alone,
    /// Lockstep at default settings
    Governed,
    /// Lockstep with the governor off
    Ungoverned,
    /// A second client that writes evenly at half the rate of Lockstep with the governor off
    Writer,
    /// MirrorMaker 2
    MirrorMaker,
}

pub const KINDS: [CompetingLoad; 5] = [
    CompetingLoad::Alone,
    CompetingLoad::Governed,
    CompetingLoad::Ungoverned,
    CompetingLoad::Writer,
    CompetingLoad::MirrorMaker,
];

impl CompetingLoad {
    pub fn label(self) -> &'static str {
        match self {
            CompetingLoad::Alone => "client alone",
            CompetingLoad::Governed => "Lockstep",
            CompetingLoad::Ungoverned => "Lockstep, governor off",
            CompetingLoad::Writer => "another client, half of that",
            CompetingLoad::MirrorMaker => "MirrorMaker 2",
        }
    }
}

/// A sample that is taken while a mirror catches up.
#[derive(Clone, Copy, Debug)]
pub struct ImpactSample {
    pub at: Instant,
    /// The number of records at the destination.
    pub mirrored: i64,
    pub destination: Cpu,
    pub mirror: Cpu,
    pub steal_seconds: f64,
    pub reclaimed_pages: u64,
}

/// The figures of one run. Rates are in MB/s, and CPU use is in CPU seconds per second.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Measured {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
    /// The mirror's rate, or `None` in a run without a mirror.
    pub mirror_rate: Option<f64>,
    pub destination_cpu: f64,
    pub mirror_cpu: f64,
    pub steal_seconds: f64,
    /// The pages that the kernel reclaimed. If there are any, memory pressure affected the run.
    pub reclaimed_pages: u64,
    /// The duration of each pause of the destination's JVM.
    pub pauses_ms: Vec<f64>,
    pub p99_ms_by_second: Vec<f64>,
    pub mirror_rate_by_second: Vec<f64>,
    /// The mirror's rate in each second after the client stopped, while a backlog remained.
    pub mirror_rate_after: Vec<f64>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum ImpactOutcome {
    Measured(Box<Measured>),
    /// The mirror was idle for a part of the time.
    Void,
    Failed {
        reason: String,
    },
}

#[derive(Clone, Debug, Serialize)]
pub struct ImpactRun {
    pub kind: CompetingLoad,
    pub round: u32,
    #[serde(flatten)]
    pub outcome: ImpactOutcome,
}

impl Measured {
    /// Returns the median of the per-second p99 values. A single stall of 1% of the run would decide the overall p99.
    pub fn median_second_p99_ms(&self) -> Option<f64> {
        median(&self.p99_ms_by_second)
    }
}

impl ImpactRun {
    pub fn measured(&self) -> Option<&Measured> {
        match &self.outcome {
            ImpactOutcome::Measured(measured) => Some(measured),
            _ => None,
        }
    }
}

/// Returns the rates between consecutive samples.
pub fn rates(samples: &[ImpactSample], record_bytes: f64) -> Vec<f64> {
    samples.windows(2).map(|pair| rate(pair[0], pair[1], record_bytes)).collect()
}

pub fn rate(first: ImpactSample, last: ImpactSample, record_bytes: f64) -> f64 {
    let megabytes = (last.mirrored - first.mirrored) as f64 * record_bytes / 1e6;
    megabytes / last.at.duration_since(first.at).as_secs_f64()
}

/// Returns `value` for each measured run of this kind.
pub fn values(runs: &[ImpactRun], kind: CompetingLoad, value: impl Fn(&Measured) -> Option<f64>) -> Vec<f64> {
    runs.iter().filter(|run| run.kind == kind).filter_map(|run| value(run.measured()?)).collect()
}

/// Returns the median of `value` over the runs of this kind.
pub fn median_for(
    runs: &[ImpactRun],
    kind: CompetingLoad,
    value: impl Fn(&Measured) -> Option<f64>,
) -> Option<f64> {
    median(&values(runs, kind, value))
}

/// Returns the measurements of `own` and `other` for each round that has both.
fn pairs(
    runs: &[ImpactRun],
    own: CompetingLoad,
    other: CompetingLoad,
) -> impl Iterator<Item = (&Measured, &Measured)> {
    runs.iter().filter(move |run| run.kind == own).filter_map(move |run| {
        let beside = runs.iter().find(|beside| beside.kind == other && beside.round == run.round)?;
        Some((run.measured()?, beside.measured()?))
    })
}

/// Returns the ratio of `own` to `other` within each round.
pub fn ratios(
    runs: &[ImpactRun],
    own: CompetingLoad,
    other: CompetingLoad,
    value: impl Fn(&Measured) -> Option<f64>,
) -> Vec<f64> {
    pairs(runs, own, other).filter_map(|(own, other)| Some(value(own)? / value(other)?)).collect()
}

/// The median of [`ratios`].
pub fn ratio(
    runs: &[ImpactRun],
    own: CompetingLoad,
    other: CompetingLoad,
    value: impl Fn(&Measured) -> Option<f64>,
) -> Option<f64> {
    median(&ratios(runs, own, other, value))
}

/// Returns the ungoverned mirror's mean rate after the client has stopped.
fn rate_without_client(ungoverned: &Measured) -> Option<f64> {
    mean(ungoverned.mirror_rate_after.get(SPEED_UP_SECONDS..)?)
}

/// Returns the seconds from the client's end until the governed mirror reached `RECOVERED_RATIO` of the ungoverned
/// rate. The result is infinite if it never did, and `None` if there are too few samples.
fn recovered_after(governed: &Measured, ungoverned: &Measured) -> Option<f64> {
    let (after, wanted) = (&governed.mirror_rate_after, RECOVERED_RATIO * rate_without_client(ungoverned)?);
    let reached = after.iter().position(|rate| *rate >= wanted).map(|second| second + 1);
    let watched_long_enough = after.len() >= RECOVERED_SECONDS_MAX;
    reached.map(|second| second as f64).or(watched_long_enough.then_some(f64::INFINITY))
}

/// Returns the ratio of the governed rate to the ungoverned rate after the time allowed for recovery.
fn sustained_rate_ratio(governed: &Measured, ungoverned: &Measured) -> Option<f64> {
    Some(mean(governed.mirror_rate_after.get(RECOVERED_SECONDS_MAX..)?)? / rate_without_client(ungoverned)?)
}

fn mean(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

pub fn goals(runs: &[ImpactRun]) -> Vec<Goal> {
    let p99 = ratio(runs, CompetingLoad::Governed, CompetingLoad::Alone, |m| Some(m.p99_ms));
    let rate = ratio(runs, CompetingLoad::Governed, CompetingLoad::Ungoverned, |m| m.mirror_rate);
    let after = |value: fn(&Measured, &Measured) -> Option<f64>| {
        let both = pairs(runs, CompetingLoad::Governed, CompetingLoad::Ungoverned);
        median(&both.filter_map(|(own, other)| value(own, other)).collect::<Vec<_>>())
    };
    let percent = RECOVERED_RATIO * 100.0;
    vec![
        at_most("governor: client's p99 over the one alone".to_owned(), P99_RATIO_MAX, p99),
        at_most("the same, as we want it".to_owned(), P99_RATIO_TARGET, p99),
        at_least("governor: catch-up rate over the one without it".to_owned(), RATE_RATIO_MIN, rate),
        at_most(
            format!("client stopped: seconds until {percent} % of the rate without governor"),
            RECOVERED_SECONDS_MAX as f64,
            after(recovered_after),
        ),
        at_least(
            format!("client stopped for {RECOVERED_SECONDS_MAX} s: rate over the one without governor"),
            RECOVERED_RATIO,
            after(sustained_rate_ratio),
        ),
    ]
}

#[cfg(test)]
pub mod tests {
    use std::time::Duration;

    use super::*;
    use crate::goals::GoalStatus;

    pub fn run(kind: CompetingLoad, round: u32, p99_ms: f64, rate: f64, after: &[f64]) -> ImpactRun {
        let measured = Measured {
            p99_ms,
            mirror_rate: (kind != CompetingLoad::Alone).then_some(rate),
            mirror_rate_after: after.to_vec(),
            ..Measured::default()
        };
        ImpactRun { kind, round, outcome: ImpactOutcome::Measured(Box::new(measured)) }
    }

    const UNDISTURBED: [f64; 8] = [150.0, 200.0, 200.0, 200.0, 200.0, 200.0, 200.0, 200.0];

    fn verdicts(runs: &[ImpactRun]) -> Vec<(String, GoalStatus)> {
        goals(runs).into_iter().map(|goal| (goal.measured, goal.verdict)).collect()
    }

    fn governed(p99_ms: f64, rate: f64, after: &[f64]) -> Vec<(String, GoalStatus)> {
        verdicts(&[
            run(CompetingLoad::Alone, 1, 10.0, 0.0, &[]),
            run(CompetingLoad::Governed, 1, p99_ms, rate, after),
            run(CompetingLoad::Ungoverned, 1, 50.0, 100.0, &UNDISTURBED),
        ])
    }

    #[test]
    fn each_governor_goal_is_met_or_missed_separately() {
        let met = |measured: &str| (measured.to_owned(), GoalStatus::Met);
        let missed = |measured: &str| (measured.to_owned(), GoalStatus::Missed);
        let good = governed(10.4, 60.0, &[90.0, 150.0, 180.0, 190.0, 190.0, 200.0, 200.0, 200.0]);
        assert_eq!(good, [met("1.04"), met("1.04"), met("0.60"), met("3.00"), met("1.00")]);
        let bad = governed(13.0, 40.0, &[90.0, 100.0, 110.0, 120.0, 130.0, 140.0, 140.0, 140.0]);
        assert_eq!(bad, [missed("1.30"), missed("1.30"), missed("0.40"), missed("inf"), missed("0.70")]);
        let late = governed(11.0, 60.0, &[90.0, 100.0, 110.0, 120.0, 130.0, 140.0, 180.0, 200.0]);
        assert_eq!(late[1..4], [missed("1.10"), met("0.60"), missed("7.00")]);
    }

    #[test]
    fn recovery_is_unmeasured_if_the_mirror_catches_up_early() {
        let cut = governed(10.0, 60.0, &[90.0, 100.0]);
        assert_eq!([cut[3].1, cut[4].1], [GoalStatus::Unmeasured; 2]);
        let runs = [ImpactRun { kind: CompetingLoad::Governed, round: 1, outcome: ImpactOutcome::Void }];
        assert!(verdicts(&runs).iter().all(|(_, verdict)| *verdict == GoalStatus::Unmeasured));
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        // A machine that halves its speed in the second round changes no ratio.
        let runs = [
            run(CompetingLoad::Alone, 1, 10.0, 0.0, &[]),
            run(CompetingLoad::Governed, 1, 12.0, 0.0, &[]),
            run(CompetingLoad::Governed, 2, 24.0, 0.0, &[]),
            run(CompetingLoad::Alone, 2, 20.0, 0.0, &[]),
            run(CompetingLoad::Governed, 3, 99.0, 0.0, &[]),
        ];
        assert_eq!(
            ratio(&runs, CompetingLoad::Governed, CompetingLoad::Alone, |m| Some(m.p99_ms)),
            Some(1.2)
        );
        assert_eq!(median_for(&runs, CompetingLoad::Alone, |m| Some(m.p99_ms)), Some(15.0));
    }

    #[test]
    fn a_rate_counts_the_records_between_two_samples() {
        let start = Instant::now();
        let sample = |ms, mirrored| ImpactSample {
            at: start + Duration::from_millis(ms),
            mirrored,
            destination: Cpu::default(),
            mirror: Cpu::default(),
            steal_seconds: 0.0,
            reclaimed_pages: 0,
        };
        let samples = [sample(0, 5_000), sample(500, 6_000), sample(2_500, 6_000)];
        assert_eq!(rates(&samples, 1_000.0), [2.0, 0.0]);
    }
}
