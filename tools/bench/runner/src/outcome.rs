//! The result of one benchmark run, from which the report is built.

use serde::Serialize;

use super::plan::{BenchPart, NetworkPath, Shape, System};

/// The result of one run, which the report holds as a line of JSON.
#[derive(Clone, Debug, Serialize)]
pub struct BenchRun {
    #[serde(flatten)]
    pub key: RunKey,
    pub round: u32,
    #[serde(flatten)]
    pub outcome: RunOutcome,
}

/// The parameters of a run. Runs with the same key differ only by noise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RunKey {
    pub part: BenchPart,
    pub shape: Shape,
    pub partitions: i32,
    pub system: System,
    pub road: NetworkPath,
}

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub enum RunOutcome {
    Copied(CopyResult),
    Probed(ProbeResult),
    Failed { reason: String },
}

/// Figures of a copy, from the first record seen at the destination to the last. Bytes are those of
/// batches before compression; a GB is 10⁹ of them.
#[derive(Clone, Debug, Serialize)]
pub struct CopyResult {
    pub seconds: f64,
    pub bytes: f64,
    pub megabytes_per_second: f64,
    /// CPU seconds per GB.
    pub mirror_cpu: f64,
    pub source_cpu: f64,
    pub destination_cpu: f64,
    /// The share of the mirror's CPU time that was spent in the kernel.
    pub mirror_system_share: f64,
    pub memory_peak_bytes: u64,
    /// The time from the start of the process to the first record, including the setup.
    pub first_record_seconds: f64,
    /// True if the time limit ended the copy before its last record.
    pub cut: bool,
    /// The CPU time that the host gave to other virtual machines.
    pub steal_seconds: f64,
    #[serde(flatten)]
    pub backlog: BacklogFigures,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<Profile>,
}

/// The figures that only the comparison of mirrors has.
#[derive(Clone, Debug, Default, Serialize)]
pub struct BacklogFigures {
    /// Fillers and markers do not count as records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_per_second: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gaps_per_second: Option<f64>,
    /// The time from the first record until the mirror reported no more uncleaned fillers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fillers_gone_seconds: Option<f64>,
}

/// Latency of single records, in milliseconds.
#[derive(Clone, Debug, Serialize)]
pub struct ProbeResult {
    pub records: usize,
    /// The median time from the source's acknowledgement until the record is visible at the destination.
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub produce_p50_ms: f64,
    pub memory_peak_bytes: u64,
}

/// A CPU profile.
#[derive(Clone, Debug, Serialize)]
pub struct Profile {
    /// The profiler that sampled the functions, or the reason why none ran.
    pub source: String,
    /// Share of all samples by program, kernel and library.
    pub places: Vec<(f64, String)>,
    /// Each function's share of all samples, with its binary and name. The largest share comes first.
    pub functions: Vec<(f64, String)>,
    /// Each thread name with its user and system CPU seconds.
    pub threads: Vec<(String, f64, f64)>,
}

impl RunKey {
    /// Describes the load's shape and partition count.
    pub fn load_label(&self) -> String {
        format!("{}, {}", self.shape.label(), partitions(self.partitions))
    }
}

pub fn partitions(count: i32) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}

impl BenchRun {
    pub fn copied(&self) -> Option<&CopyResult> {
        match &self.outcome {
            RunOutcome::Copied(copied) => Some(copied),
            _ => None,
        }
    }

    pub fn probed(&self) -> Option<&ProbeResult> {
        match &self.outcome {
            RunOutcome::Probed(probed) => Some(probed),
            _ => None,
        }
    }

    /// Formats the result as one line for the terminal.
    pub fn line(&self) -> String {
        let RunKey { part, shape, partitions, system, road } = self.key;
        let what = format!("{part:?}").to_lowercase();
        let head = format!(
            "{what:<10} {} x{partitions:<3} {:<15} {:<14} #{}",
            shape.argument(),
            road.label(),
            system.label(),
            self.round
        );
        match &self.outcome {
            RunOutcome::Copied(copied) => format!("{head}  {}", copied.line()),
            RunOutcome::Probed(probed) => {
                format!("{head}  p50 {:.2} ms, p99 {:.2} ms", probed.p50_ms, probed.p99_ms)
            }
            RunOutcome::Failed { reason } => format!("{head}  FAILED: {reason}"),
        }
    }
}

impl BacklogFigures {
    fn line(&self) -> String {
        let figures = [
            (self.records_per_second, "records/s"),
            (self.gaps_per_second, "gaps/s"),
            (self.fillers_gone_seconds, "s until the fillers were gone"),
        ];
        figures.into_iter().filter_map(|(value, unit)| Some(format!("  {:.0} {unit}", value?))).collect()
    }
}

impl CopyResult {
    fn line(&self) -> String {
        format!(
            "{:7.1} MB/s  CPU-s/GB {:5.2} (brokers {:.2}, {:.2})  {:4.0} MiB  first {:.2} s  {:.1} s{}{}",
            self.megabytes_per_second,
            self.mirror_cpu,
            self.source_cpu,
            self.destination_cpu,
            self.memory_peak_bytes as f64 / (1024.0 * 1024.0),
            self.first_record_seconds,
            self.seconds,
            if self.cut { ", cut" } else { "" },
            self.backlog.line()
        )
    }
}
