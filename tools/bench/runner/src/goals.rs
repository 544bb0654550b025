//! Checks the measured figures against the performance goals. The goals are not tests, because a busy machine
//! must not fail a build.

use serde::Serialize;

use super::outcome::{BenchRun, CopyResult, RunKey, partitions};
use super::plan::{BenchPart, NetworkPath, ROUND_TRIP_MS, Row, Shape, System};
use super::stats::median;

/// The maximum ratio of Lockstep's CPU time per GB to the floor's.
const CPU_RATIO_MAX: f64 = 1.25;
/// The minimum ratio of Lockstep's rate to the floor's.
const RATE_RATIO_MIN: f64 = 0.9;
/// The most that Lockstep may add to the floor's median latency.
const LATENCY_ADDED_MS_MAX: f64 = 0.3;
const MEMORY_MIB_MAX: f64 = 100.0;
/// The minimum ratio of Lockstep's rate with a long round trip to its rate without delay.
const DELAYED_RATIO_MIN: f64 = 0.7;
/// Uncompressed batches on many partitions need the least work, so their goals are stricter.
const LARGE_CPU_RATIO_MAX: f64 = 1.15;
const PLAIN_RATE_RATIO_MIN: f64 = 0.95;
/// The goals of the part `backlogs`.
const BACKLOG_GOALS: [RateRatio; 10] = [
    RateRatio::within(Row::Compacted, System::MirrorMaker, 2.0),
    RateRatio {
        own: Row::ExactlyOnce.key(System::LockstepRecord),
        other: Row::ExactlyOnce.key(System::MirrorMaker),
        min: 1.5,
    },
    RateRatio {
        own: Row::ExactlyOnce.key(System::LockstepSingle),
        other: Row::ExactlyOnce.key(System::Lockstep),
        min: 4.0,
    },
    RateRatio {
        own: Row::ExactlyOnce1.key(System::LockstepSingle),
        other: Row::ExactlyOnce1.key(System::Lockstep),
        min: 4.0,
    },
    RateRatio {
        own: Row::Compacted.key(System::LockstepAll),
        other: Row::Compacted.key(System::MirrorMaker),
        min: 2.0,
    },
    RateRatio::within(Row::ExactlyOnce, System::GapProbe, 0.85),
    // Old batches should be as fast as fresh batches. A tenth allows for noise.
    RateRatio { own: Row::Old.key(System::Lockstep), other: Row::Small16.key(System::Lockstep), min: 0.9 },
    RateRatio::within(Row::Single, System::FloorJoining, 0.9),
    RateRatio::within(Row::Single, System::MirrorMaker, 4.0),
    RateRatio::within(Row::Lz4, System::MirrorMaker, 4.0),
];

/// A lower bound on the rate of the runs `own`, relative to the runs `other`.
#[derive(Clone, Copy, Debug)]
pub struct RateRatio {
    pub own: RunKey,
    pub other: RunKey,
    pub min: f64,
}

impl RateRatio {
    /// Compares Lockstep with another system on the same backlog.
    pub const fn within(row: Row, other: System, min: f64) -> RateRatio {
        RateRatio { own: row.key(System::Lockstep), other: row.key(other), min }
    }

    pub fn evaluate(&self, runs: &[BenchRun]) -> Goal {
        let RateRatio { own, other, min } = *self;
        let mut what =
            format!("{}: rate of {} over {}", own.load_label(), own.system.label(), other.system.label());
        if own.shape != other.shape {
            what += &format!(" ({})", other.shape.label());
        }
        if own.road != other.road {
            what += &format!(" ({} over {})", own.road.label(), other.road.label());
        }
        at_least(what, min, ratio(runs, own, other, |copied| copied.megabytes_per_second))
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Goal {
    pub what: String,
    pub wanted: String,
    pub measured: String,
    pub verdict: GoalStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GoalStatus {
    Met,
    Missed,
    Unmeasured,
}

impl GoalStatus {
    pub fn label(self) -> &'static str {
        match self {
            GoalStatus::Met => "met",
            GoalStatus::Missed => "MISSED",
            GoalStatus::Unmeasured => "not measured",
        }
    }
}

/// Returns the system that a table's ratios refer to.
pub fn reference(shape: Shape) -> System {
    shape.baseline().unwrap_or(System::Floor)
}

/// The goals of the parts that ran.
pub fn evaluate(runs: &[BenchRun]) -> Vec<Goal> {
    let mut goals = Vec::new();
    let mut keys: Vec<RunKey> = Vec::new();
    for run in runs {
        if run.key.system == System::Lockstep && !keys.contains(&run.key) {
            keys.push(run.key);
        }
    }
    for key in keys {
        match (key.part, key.road) {
            (BenchPart::Throughput | BenchPart::Small, _) => {
                goals.extend(throughput(runs, key, reference(key.shape)));
                if key == Row::Large16.key(System::Lockstep) {
                    goals.push(memory(runs, key));
                }
            }
            (BenchPart::Latency, NetworkPath::Plain) => goals.push(latency(runs, key)),
            (BenchPart::Delay, NetworkPath::Proxied { round_trip_ms: ROUND_TRIP_MS }) => {
                goals.push(delay(runs, key));
            }
            _ => {}
        }
    }
    let ran = BACKLOG_GOALS.iter().filter(|goal| runs.iter().any(|run| run.key == goal.own));
    goals.extend(ran.map(|goal| goal.evaluate(runs)));
    goals
}

fn throughput(runs: &[BenchRun], key: RunKey, floor: System) -> [Goal; 2] {
    let floor = RunKey { system: floor, ..key };
    let of = |value: fn(&CopyResult) -> f64| ratio(runs, key, floor, value);
    let place = key.load_label();
    let cpu_max = if key == Row::Large16.key(System::Lockstep) { LARGE_CPU_RATIO_MAX } else { CPU_RATIO_MAX };
    let is_plain_on_many = [Row::Large16, Row::Small16].iter().any(|row| row.key(key.system) == key);
    let rate_min = if is_plain_on_many { PLAIN_RATE_RATIO_MIN } else { RATE_RATIO_MIN };
    let against = floor.system.label();
    [
        at_most(format!("{place}: CPU per GB over the {against}'s"), cpu_max, of(|c| c.mirror_cpu)),
        at_least(format!("{place}: MB/s over the {against}'s"), rate_min, of(|c| c.megabytes_per_second)),
    ]
}

fn latency(runs: &[BenchRun], key: RunKey) -> Goal {
    let floor = RunKey { system: System::Floor, ..key };
    let p50 = |run: &BenchRun| Some(run.probed()?.p50_ms);
    let added: Vec<f64> = pairs(runs, key, floor, p50).map(|(own, floor)| own - floor).collect();
    at_most("latency at rest: ms added to the floor's p50".to_owned(), LATENCY_ADDED_MS_MAX, median(&added))
}

/// Evaluates the memory goal on the worst run, because the goal is an upper bound.
fn memory(runs: &[BenchRun], key: RunKey) -> Goal {
    let peaks = runs.iter().filter(|run| run.key == key).filter_map(BenchRun::copied);
    let peak = peaks.map(|copied| copied.memory_peak_bytes).max();
    let mib = peak.map(|bytes| bytes as f64 / (1024.0 * 1024.0));
    at_most(
        format!("catching up on {}: MiB resident at most", partitions(key.partitions)),
        MEMORY_MIB_MAX,
        mib,
    )
}

fn delay(runs: &[BenchRun], key: RunKey) -> Goal {
    let without = RunKey { road: NetworkPath::Proxied { round_trip_ms: 0 }, ..key };
    at_least(
        format!("{ROUND_TRIP_MS} ms, {}: MB/s over those at 0 ms", partitions(key.partitions)),
        DELAYED_RATIO_MIN,
        ratio(runs, key, without, |copied| copied.megabytes_per_second),
    )
}

/// Computes the ratio of `own` to `other` within each round, and returns the median.
pub fn ratio(
    runs: &[BenchRun],
    own: RunKey,
    other: RunKey,
    value: impl Fn(&CopyResult) -> f64,
) -> Option<f64> {
    let of = |run: &BenchRun| Some(value(run.copied()?));
    let ratios: Vec<f64> = pairs(runs, own, other, of).map(|(own, other)| own / other).collect();
    median(&ratios)
}

/// Returns the values of `own` and `other` for each round that has both.
fn pairs<'a>(
    runs: &'a [BenchRun],
    own: RunKey,
    other: RunKey,
    value: impl Fn(&BenchRun) -> Option<f64> + 'a,
) -> impl Iterator<Item = (f64, f64)> + 'a {
    runs.iter().filter(move |run| run.key == own).filter_map(move |run| {
        let beside = runs.iter().find(|beside| beside.key == other && beside.round == run.round)?;
        Some((value(run)?, value(beside)?))
    })
}

pub fn at_most(what: String, limit: f64, measured: Option<f64>) -> Goal {
    goal(what, format!("≤ {limit}"), measured, |value| value <= limit)
}

pub fn at_least(what: String, limit: f64, measured: Option<f64>) -> Goal {
    goal(what, format!("≥ {limit}"), measured, |value| value >= limit)
}

fn goal(what: String, wanted: String, measured: Option<f64>, holds: impl Fn(f64) -> bool) -> Goal {
    let verdict = match measured {
        Some(value) if holds(value) => GoalStatus::Met,
        Some(_) => GoalStatus::Missed,
        None => GoalStatus::Unmeasured,
    };
    let measured = measured.map_or_else(|| "–".to_owned(), |value| format!("{value:.2}"));
    Goal { what, wanted, measured, verdict }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::outcome::{BacklogFigures, ProbeResult, RunOutcome};

    pub fn key(part: BenchPart, system: System, road: NetworkPath) -> RunKey {
        RunKey { part, shape: Shape::Large, partitions: 16, system, road }
    }

    pub fn copied(key: RunKey, round: u32, rate: f64, cpu: f64, mib: u64) -> BenchRun {
        let copied = CopyResult {
            seconds: 2.0,
            bytes: 2e6 * rate,
            megabytes_per_second: rate,
            mirror_cpu: cpu,
            source_cpu: 1.0,
            destination_cpu: 1.5,
            mirror_system_share: 0.5,
            memory_peak_bytes: mib * 1024 * 1024,
            first_record_seconds: 0.25,
            cut: false,
            steal_seconds: 0.0,
            backlog: BacklogFigures::default(),
            profile: None,
        };
        BenchRun { key, round, outcome: RunOutcome::Copied(copied) }
    }

    fn probed(system: System, round: u32, p50_ms: f64) -> BenchRun {
        let probed =
            ProbeResult { records: 1, p50_ms, p99_ms: 9.0, produce_p50_ms: 1.0, memory_peak_bytes: 1 };
        let key = key(BenchPart::Latency, system, NetworkPath::Plain);
        BenchRun { key, round, outcome: RunOutcome::Probed(probed) }
    }

    fn verdicts(runs: &[BenchRun]) -> Vec<(String, GoalStatus)> {
        evaluate(runs).into_iter().map(|goal| (goal.measured, goal.verdict)).collect()
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        let own = RunKey { partitions: 1, ..Row::Large16.key(System::Lockstep) };
        let floor = RunKey { system: System::Floor, ..own };
        // A machine that halves its speed in the second round changes no ratio.
        let runs = [
            copied(floor, 1, 600.0, 1.0, 50),
            copied(own, 1, 570.0, 1.2, 50),
            copied(own, 2, 285.0, 2.4, 50),
            copied(floor, 2, 300.0, 2.0, 50),
        ];
        assert_eq!(verdicts(&runs), [("1.20".into(), GoalStatus::Met), ("0.95".into(), GoalStatus::Met)]);
        let slow = [copied(floor, 1, 600.0, 1.0, 50), copied(own, 1, 500.0, 1.3, 50)];
        assert_eq!(
            verdicts(&slow),
            [("1.30".into(), GoalStatus::Missed), ("0.83".into(), GoalStatus::Missed)]
        );
    }

    #[test]
    fn a_goal_without_its_floor_is_not_measured() {
        let own = RunKey { partitions: 1, ..Row::Large16.key(System::Lockstep) };
        let floor = RunKey { system: System::Floor, ..own };
        let failed = BenchRun { key: floor, round: 1, outcome: RunOutcome::Failed { reason: "gone".into() } };
        let runs = [failed, copied(own, 1, 500.0, 1.0, 50)];
        assert!(verdicts(&runs).iter().all(|(_, verdict)| *verdict == GoalStatus::Unmeasured));
    }

    #[test]
    fn large_batches_on_many_partitions_have_stricter_goals() {
        let run = |system, rate, cpu| copied(Row::Large16.key(system), 1, rate, cpu, 101);
        let runs = [run(System::Floor, 100.0, 1.0), run(System::Lockstep, 92.0, 1.2)];
        assert_eq!(
            verdicts(&runs),
            ["1.20", "0.92", "101.00"].map(|value| (value.into(), GoalStatus::Missed))
        );
    }

    #[test]
    fn exactly_once_output_is_compared_with_the_gap_probe() {
        let runs = [(System::Lockstep, 30.0), (System::MirrorMaker, 20.0), (System::GapProbe, 60.0)]
            .map(|(system, rate)| copied(Row::ExactlyOnce.key(system), 1, rate, 1.0, 50));
        assert_eq!(verdicts(&runs), [("0.50".into(), GoalStatus::Missed)]);
    }

    #[test]
    fn latency_is_what_is_added_to_the_floor() {
        let runs = |own| [probed(System::Floor, 1, 1.0), probed(System::Lockstep, 1, own)];
        assert_eq!(verdicts(&runs(1.25))[0].1, GoalStatus::Met);
        assert_eq!(verdicts(&runs(1.4))[0].1, GoalStatus::Missed);
    }

    #[test]
    fn the_highest_memory_peak_counts() {
        let own = Row::Large16.key(System::Lockstep);
        let runs = [copied(own, 1, 500.0, 1.0, 80), copied(own, 2, 500.0, 1.0, 120)];
        assert_eq!(verdicts(&runs)[2], ("120.00".into(), GoalStatus::Missed));
    }

    #[test]
    fn the_delayed_rate_is_compared_with_the_undelayed_rate() {
        let far = Row::Delay1.key(System::Lockstep);
        let near = RunKey { road: NetworkPath::Proxied { round_trip_ms: 0 }, ..far };
        let runs = |rate| [copied(near, 1, 400.0, 1.0, 50), copied(far, 1, rate, 1.0, 50)];
        assert_eq!(verdicts(&runs(330.0)), [("0.82".into(), GoalStatus::Met)]);
        assert_eq!(verdicts(&runs(260.0)), [("0.65".into(), GoalStatus::Missed)]);
    }
}
