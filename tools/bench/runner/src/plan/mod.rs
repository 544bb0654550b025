//! Turns the command-line flags into a list of scenarios. A scenario is a loaded topic and the systems that
//! mirror it in turn. This module does no I/O.

mod dimensions;
mod rows;

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

pub use self::dimensions::{NetworkPath, Shape, System};
pub use self::rows::Row;
use crate::outcome::RunKey;

/// A copy that takes longer is cut, because its rate is steady by then.
const COPY_LIMIT: Duration = Duration::from_secs(10);
const COPY_LIMIT_QUICK: Duration = Duration::from_secs(4);

/// A table of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BenchPart {
    Throughput,
    Small,
    Backlogs,
    Latency,
    Tls,
    Delay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeasurementKind {
    /// Measures the copy of a loaded topic.
    Copy,
    /// Measures the latency of single records on an idle topic.
    Probe,
    /// Profiles a copy.
    Profile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contender {
    pub system: System,
    pub network_path: NetworkPath,
}

/// A topic and the systems that mirror it.
#[derive(Clone, Debug)]
pub struct BenchScenario {
    pub part: BenchPart,
    pub kind: MeasurementKind,
    pub shape: Shape,
    pub partitions: i32,
    /// The size of the source topic before compression.
    pub bytes: u64,
    pub contenders: Vec<Contender>,
    /// The number of runs of each contender.
    pub rounds: u32,
    /// The time limit of a copy, from its first record. A copy that reaches the limit is measured up to that point.
    pub limit: Duration,
}

/// The number of rounds and the size of the loads.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    pub quick: bool,
    pub rounds: u32,
    /// The size of a copy of large batches.
    pub bytes: u64,
}

/// The round trip of the part `delay`, which is typical between continents.
pub const ROUND_TRIP_MS: u64 = 80;

impl Scale {
    pub fn new(quick: bool, rounds: Option<u32>, megabytes: Option<u64>) -> Scale {
        let (default_rounds, default_megabytes) = if quick { (3, 1_000) } else { (3, 3_000) };
        Scale {
            quick,
            rounds: rounds.unwrap_or(default_rounds),
            bytes: megabytes.unwrap_or(default_megabytes) * 1_000_000,
        }
    }

    fn bytes_of(&self, shape: Shape, partitions: i32) -> u64 {
        match shape {
            Shape::Large | Shape::Small | Shape::Old => self.bytes,
            // Short records cost more for each byte. A changelog has this size before compaction.
            Shape::Compacted => self.bytes / 2,
            Shape::Lz4 => self.bytes / 3,
            // The source appends tiny batches one by one, so loading takes longer than copying.
            Shape::Single => self.bytes / 2,
            Shape::ExactlyOnce if partitions == 1 => self.bytes / 100,
            Shape::ExactlyOnce => self.bytes / 8,
            // Compressed batches take only a fraction of the time per uncompressed GB.
            Shape::Json => self.bytes * 2,
        }
    }

    fn scenario(&self, row: Row) -> BenchScenario {
        let RunKey { part, shape, partitions, .. } = row.key(System::Lockstep);
        let (kind, bytes) = match row {
            Row::Latency => (MeasurementKind::Probe, 0),
            _ => (MeasurementKind::Copy, self.bytes_of(shape, partitions)),
        };
        let contenders =
            row.runs().iter().map(|key| Contender { system: key.system, network_path: key.road }).collect();
        BenchScenario {
            part,
            kind,
            shape,
            partitions,
            bytes,
            contenders,
            rounds: self.rounds,
            limit: self.copy_limit(),
        }
    }

    fn copy_limit(&self) -> Duration {
        if self.quick { COPY_LIMIT_QUICK } else { COPY_LIMIT }
    }
}

impl BenchScenario {
    pub fn key(&self, contender: Contender) -> RunKey {
        let BenchScenario { part, shape, partitions, .. } = *self;
        RunKey { part, shape, partitions, system: contender.system, road: contender.network_path }
    }

    /// Returns the contenders that copy the topic once before the first round, so that the brokers compile the code
    /// for its shape. Brokers that have just started need more copies. MirrorMaker 2 has its own warm-up.
    pub fn warm_up(&self, are_brokers_cold: bool) -> Vec<Contender> {
        let others = self.contenders.iter().filter(|contender| contender.system != System::MirrorMaker);
        let needed = others.enumerate().filter(|(at, contender)| {
            *at == 0 || are_brokers_cold || contender.network_path == NetworkPath::Tls
        });
        needed.map(|(_, contender)| *contender).collect()
    }
}

/// Keeps the wanted runs, and drops the scenarios that then have none.
pub fn retain(scenarios: &mut Vec<BenchScenario>, is_wanted: impl Fn(RunKey) -> bool) {
    scenarios.retain_mut(|scenario| {
        let contenders = scenario.contenders.iter().copied();
        scenario.contenders = contenders.filter(|contender| is_wanted(scenario.key(*contender))).collect();
        !scenario.contenders.is_empty()
    });
}

/// Returns the scenarios of all rows, in the order in which they run.
pub fn scenarios(scale: Scale) -> Vec<BenchScenario> {
    Row::value_variants().iter().map(|row| scale.scenario(*row)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warm_brokers_need_one_copy_and_another_for_tls() {
        let copies = |row, are_brokers_cold| {
            let contenders = Scale::new(false, None, None).scenario(row).warm_up(are_brokers_cold);
            Vec::from_iter(contenders.iter().map(|contender| contender.system))
        };
        assert_eq!(copies(Row::Tls, false), [System::Lockstep; 2]);
        assert_eq!(copies(Row::Large16, false), [System::Floor]);
        assert_eq!(copies(Row::Large16, true), [System::Floor, System::Lockstep]);
    }
}
