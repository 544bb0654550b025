//! The regression check of `cargo xtask bench --quick`. It compares rates within one run, so the speed of the
//! machine matters little.

use anyhow::{Result, ensure};

use super::goals::{Goal, GoalStatus, RateRatio, at_most, ratio};
use super::outcome::{BenchRun, RunKey};
use super::plan::{Row, System};
use super::report::goals_table;

/// The lowest ratios that pass. They lie below the measured ones, so that the noise of short runs does not fail the check.
/// The check makes only the runs that this table names.
const THRESHOLDS: [RateRatio; 8] = [
    RateRatio::within(Row::Large16, System::Floor, 0.7),
    RateRatio::within(Row::Small16, System::FloorJoining, 0.65),
    RateRatio { own: Row::Old.key(System::Lockstep), other: Row::Small16.key(System::Lockstep), min: 0.65 },
    RateRatio::within(Row::Single, System::FloorJoining, 0.45),
    RateRatio::within(Row::Lz4, System::Floor, 0.75),
    RateRatio::within(Row::ExactlyOnce, System::GapProbe, 0.25),
    // No floor copies a compacted topic, so the floor of plain batches stands for the machine's speed.
    RateRatio {
        own: Row::Compacted.key(System::LockstepAll),
        other: Row::Small16.key(System::FloorJoining),
        min: 0.2,
    },
    RateRatio { own: Row::Delay1.key(System::Lockstep), other: Row::UNDELAYED, min: 0.5 },
];

/// The most CPU time for large batches, relative to the floor. Brokers bound that row's rate, which hides new work.
const LARGE_CPU_RATIO_MAX: f64 = 1.4;

/// Returns the thresholds of `rows`, or all thresholds if `rows` is empty.
fn thresholds(rows: &[Row]) -> impl Iterator<Item = RateRatio> {
    THRESHOLDS
        .into_iter()
        .filter(|RateRatio { own, .. }| rows.is_empty() || rows.iter().any(|row| row.key(own.system) == *own))
}

pub fn needs(rows: &[Row], key: RunKey) -> bool {
    thresholds(rows).any(|threshold| key == threshold.own || key == threshold.other)
}

pub fn evaluate(rows: &[Row], runs: &[BenchRun]) -> Vec<Goal> {
    let large = thresholds(rows).find(|threshold| threshold.own == Row::Large16.key(System::Lockstep));
    let cpu = large.map(|RateRatio { own, other, .. }| {
        let what = format!("{}: CPU time of Lockstep over floor", own.load_label());
        at_most(what, LARGE_CPU_RATIO_MAX, ratio(runs, own, other, |copied| copied.mirror_cpu))
    });
    thresholds(rows).map(|threshold| threshold.evaluate(runs)).chain(cpu).collect()
}

pub fn section(checks: &[Goal]) -> String {
    if checks.is_empty() {
        String::new()
    } else {
        format!("\n## Regression check\n\n{}\n", goals_table(checks))
    }
}

/// Fails if a ratio is too low or missing. A failed run also fails the check, because a median would hide it.
pub fn ensure_passed(checks: &[Goal], runs: &[BenchRun]) -> Result<()> {
    let failed: Vec<&str> = checks
        .iter()
        .filter(|check| check.verdict != GoalStatus::Met)
        .map(|check| check.what.as_str())
        .collect();
    ensure!(
        failed.is_empty(),
        "these ratios are beyond their limits or were not measured:\n  {}",
        failed.join("\n  ")
    );
    ensure!(
        checks.is_empty() || runs.iter().all(|run| run.copied().is_some()),
        "a run of the regression check failed. See 'Failed runs' in the report"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::tests::copied;
    use crate::outcome::RunOutcome;

    /// Checks one round for each rate. Rates are relative to the threshold, and `None` is a failed run.
    fn passes(rates: &[Option<f64>]) -> bool {
        let mut runs = Vec::new();
        for RateRatio { own, other, min } in thresholds(&[Row::Large16]) {
            for (round, rate) in (1..).zip(rates) {
                let failed =
                    BenchRun { key: own, round, outcome: RunOutcome::Failed { reason: String::new() } };
                runs.push(rate.map_or(failed, |rate| copied(own, round, rate * min, 1.0, 50)));
                runs.push(copied(other, round, 1.0, 1.0, 50));
            }
        }
        ensure_passed(&evaluate(&[Row::Large16], &runs), &runs).is_ok()
    }

    #[test]
    fn more_cpu_time_at_the_same_rate_fails_the_check() {
        let runs = [(System::Lockstep, 1.6), (System::Floor, 1.0)];
        let runs = runs.map(|(system, cpu)| copied(Row::Large16.key(system), 1, 1.0, cpu, 50));
        assert!(ensure_passed(&evaluate(&[Row::Large16], &runs), &runs).is_err());
    }

    #[test]
    fn the_median_round_decides() {
        assert!(passes(&[Some(1.01), Some(0.2), Some(1.01)]));
        assert!(!passes(&[Some(0.99), Some(2.0), Some(0.99)]));
    }

    #[test]
    fn a_failed_or_missing_run_fails_the_check() {
        assert!(!passes(&[Some(2.0), None, Some(2.0)]));
        assert!(!passes(&[]));
    }

    #[test]
    fn the_plan_has_the_runs_of_every_threshold_and_no_mirror_maker() {
        let keys = crate::tests::planned("--quick");
        for threshold in THRESHOLDS {
            assert!(keys.contains(&threshold.own) && keys.contains(&threshold.other), "{threshold:?}");
        }
        assert!(keys.iter().all(|key| key.system != System::MirrorMaker));
    }
}
