//! Counts the coverage marks that seeds reach. The simulation cannot find a bug on a path that it never reaches.
//!
//! Code in any traced crate emits a mark with `tracing::trace!(mark = "name")`, and may add fields. The level keeps
//! marks out of ordinary logs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Result, ensure};
use kafka::ErrorCode;

use super::declared_marks;

/// The text that precedes a mark in the trace.
pub(super) const MARK_PREFIX: &str = "reached mark ";

/// A mark that fewer than this percentage of seeds reach is not reliably covered.
const RARE_PERCENT: u64 = 2;

#[derive(Debug, Default)]
pub struct Coverage {
    seeds: u64,
    /// The number of seeds that reached each declared mark. A mark that no seed reached is absent.
    seed_counts: BTreeMap<&'static str, u64>,
    /// The error codes that were injected, for any request type.
    codes: BTreeSet<i16>,
}

impl Coverage {
    /// Adds the trace of one seed.
    pub fn add(&mut self, trace: &str) {
        self.seeds += 1;
        let marks: Vec<Vec<&str>> = trace
            .lines()
            .filter_map(|line| Some(line.split_once(MARK_PREFIX)?.1.split(' ').collect()))
            .collect();
        for declared in declared_marks::all() {
            if marks.iter().any(|words| declared.split(' ').all(|word| words.contains(&word))) {
                *self.seed_counts.entry(declared).or_default() += 1;
            }
        }
        self.codes.extend(
            marks.iter().flatten().filter_map(|word| word.strip_prefix("code=")?.parse::<i16>().ok()),
        );
    }

    /// Checks that the seeds have reached every required mark.
    ///
    /// # Errors
    /// Names the marks that no seed reached.
    pub fn check_required(&self) -> Result<()> {
        let missing: Vec<&str> = declared_marks::REQUIRED
            .iter()
            .copied()
            .filter(|mark| !self.seed_counts.contains_key(mark))
            .collect();
        ensure!(
            missing.is_empty(),
            "none of {} seeds reached these marks: {}",
            self.seeds,
            missing.join(", ")
        );
        Ok(())
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seeds    %  mark")?;
        for mark in declared_marks::all() {
            let count = self.seed_counts.get(mark).copied().unwrap_or_default();
            let percent = count * 100 / self.seeds.max(1);
            let rare = if percent < RARE_PERCENT { "  (rare)" } else { "" };
            writeln!(f, "{count:>5} {percent:>4}  {mark}{rare}")?;
        }
        let every = ErrorCode::every().count();
        writeln!(f, "brokers refused requests with {} of {every} error codes", self.codes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(marks: &[&str]) -> String {
        marks.iter().map(|mark| format!("node-1 sim: {MARK_PREFIX}{mark}")).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn a_mark_counts_once_per_seed_and_needs_its_name_and_fields_on_one_line() {
        let mut coverage = Coverage::default();
        coverage.add(&trace(&["acl-changed verb=created", "acl-changed topic=a verb=created"]));
        coverage.add(&trace(&["acl-changed", "hand-over-in-doubt verb=created"]));
        coverage.add(&trace(&["request-fault code=-1", "request-fault code=87"]));
        coverage.add("node-1 actors: hand-over code=3\n");
        assert_eq!(coverage.codes, BTreeSet::from([-1, 87]));
        let table = coverage.to_string();
        assert!(table.contains("    1   25  acl-changed verb=created\n"), "{table}");
        assert!(table.contains("    0    0  hand-over  (rare)\n"), "{table}");
    }

    #[test]
    fn a_required_mark_that_no_seed_reached_is_named() {
        let (last, others) = declared_marks::REQUIRED.split_last().unwrap();
        let mut coverage = Coverage::default();
        coverage.add(&trace(others));
        let error = coverage.check_required().unwrap_err();
        assert_eq!(error.to_string(), format!("none of 1 seeds reached these marks: {last}"));
        coverage.add(&trace(&[last]));
        coverage.check_required().unwrap();
    }
}
