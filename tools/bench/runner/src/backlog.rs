//! Loads a source topic, and converts a mirror's progress in offsets to records and gaps.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use xtask::exec;

use super::clusters::BenchCluster;
use super::measure::ExpectedCopy;
use super::outcome::BacklogFigures;
use super::plan::{BenchScenario, Shape, System};

/// The loader of a changelog rolls the segment with a jump in timestamps that exceeds this setting.
const LOADING_SEGMENT_MS: (&str, &str) = ("segment.ms", "300000");

/// The summary that `raw-path load` prints.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct LoadSummary {
    pub records: i64,
    pub raw_bytes: f64,
    /// The offsets below the last records that have no record.
    empty_offsets: i64,
    gaps: i64,
    pub stored_bytes: f64,
}

impl LoadSummary {
    /// Returns the sum of log ends at which `system` has copied everything, and the bytes for each offset.
    /// MirrorMaker 2 leaves no gaps. Gaps are spread evenly, so a share of the offsets is that share of the records.
    pub fn expected(&self, system: System, limit: Duration) -> ExpectedCopy {
        let offsets = self.records + if system == System::MirrorMaker { 0 } else { self.empty_offsets };
        ExpectedCopy { records: offsets, record_bytes: self.raw_bytes / offsets as f64, limit }
    }

    pub fn rates(&self, megabytes_per_second: f64) -> BacklogFigures {
        let rate =
            |count: i64| (count > 0).then(|| count as f64 * megabytes_per_second * 1e6 / self.raw_bytes);
        BacklogFigures {
            records_per_second: rate(self.records),
            gaps_per_second: rate(self.gaps),
            fillers_gone_seconds: None,
        }
    }
}

/// Creates and fills the topic of a scenario. Only `cleanup.policy` differs from the defaults afterwards.
pub fn create(
    raw_path: &Path,
    source: &BenchCluster,
    topic: &str,
    scenario: &BenchScenario,
    seed: u64,
) -> Result<LoadSummary> {
    let BenchScenario { shape, partitions, bytes, .. } = *scenario;
    let is_compacted = shape == Shape::Compacted;
    let configs: &[_] = if is_compacted { &[("cleanup.policy", "compact"), LOADING_SEGMENT_MS] } else { &[] };
    source.client()?.create_topic_with(topic, partitions, configs)?;
    let loaded = load(raw_path, source.plain(), topic, partitions, shape, bytes, seed)?;
    if is_compacted {
        source.client()?.reset_config(topic, LOADING_SEGMENT_MS.0)?;
    }
    Ok(loaded)
}

/// Fills an existing, empty topic.
pub fn load(
    raw_path: &Path,
    broker: &str,
    topic: &str,
    partitions: i32,
    shape: Shape,
    bytes: u64,
    seed: u64,
) -> Result<LoadSummary> {
    let mut command = Command::new(raw_path);
    command
        .args(["load", "--broker", broker, "--topic", topic, "--partitions", &partitions.to_string()])
        .args(["--shape", shape.argument(), "--seed", &seed.to_string()])
        // At least one batch is written, because its arrival shows that a mirror is running.
        .args(["--bytes", &bytes.max(1).to_string()]);
    let started = Instant::now();
    let loaded: LoadSummary = run_for_json(&mut command)?;
    // Pending disk writes would disturb the first runs.
    exec::capture(&mut Command::new("sync"))?;
    eprintln!(
        "\nloaded {} on {partitions} partitions: {} records, {:.2} GB, {:.2} GB stored, {:.0} s",
        shape.label(),
        loaded.records,
        loaded.raw_bytes / 1e9,
        loaded.stored_bytes / 1e9,
        started.elapsed().as_secs_f64()
    );
    Ok(loaded)
}

/// Runs a command that prints a line of JSON.
pub fn run_for_json<T: for<'a> Deserialize<'a>>(command: &mut Command) -> Result<T> {
    let (passed, text) = exec::capture(command)?;
    if !passed {
        bail!("{}", text.trim());
    }
    serde_json::from_str(&text).with_context(|| format!("an unexpected answer: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_copy_counts_the_same_records_with_and_without_gaps() {
        let loaded = LoadSummary {
            records: 1_000,
            empty_offsets: 2_000,
            gaps: 600,
            raw_bytes: 3e6,
            stored_bytes: 3e6,
        };
        for (system, offsets) in [(System::MirrorMaker, 1_000), (System::LockstepAll, 3_000)] {
            let expected = loaded.expected(system, Duration::ZERO);
            assert_eq!(expected.records, offsets);
            let rates = loaded.rates(offsets as f64 * expected.record_bytes / 1e6);
            assert_eq!((rates.records_per_second, rates.gaps_per_second), (Some(1_000.0), Some(600.0)));
        }
    }
}
