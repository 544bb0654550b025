//! Names the rows of the comparison, so that flags, goals and thresholds can refer to them.

use clap::ValueEnum;

use super::{BenchPart, NetworkPath, ROUND_TRIP_MS, Shape, System};
use crate::outcome::RunKey;

/// A load that `--row` can select. The rows run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// 256 KiB batches on 16 partitions
    #[value(name = "large-16")]
    Large16,
    /// 16 KiB batches on 1 partition
    #[value(name = "small-1")]
    Small1,
    /// 16 KiB batches on 16 partitions
    #[value(name = "small-16")]
    Small16,
    /// 16 KiB batches that are three days old, on 16 partitions
    Old,
    /// One record in each batch, on 16 partitions
    Single,
    /// lz4 batches of 40 records, on 16 partitions
    Lz4,
    /// JSON in large zstd batches, on 16 partitions
    Zstd,
    /// Transactions on 64 partitions, with 5 records between markers
    ExactlyOnce,
    /// The same transactions on 1 partition
    #[value(name = "exactly-once-1")]
    ExactlyOnce1,
    /// A compacted changelog on 4 partitions, with a scattered third of its records left
    Compacted,
    /// 256 KiB batches on 1 partition, with a round trip of 80 ms to the source
    #[value(name = "delay-1")]
    Delay1,
    /// 256 KiB batches on 16 partitions, with TLS to both clusters
    Tls,
    /// 100 single records a second through an idle mirror
    Latency,
}

impl Row {
    /// The rows by which users size a destination with three replicas.
    pub const REPLICATED: [Row; 3] = [Row::Small16, Row::ExactlyOnce, Row::ExactlyOnce1];
    /// The run without delay that [`Row::Delay1`] is compared with.
    pub const UNDELAYED: RunKey =
        RunKey { road: NetworkPath::Proxied { round_trip_ms: 0 }, ..Row::Delay1.key(System::Lockstep) };

    pub const fn key(self, system: System) -> RunKey {
        let (part, shape, partitions) = match self {
            Row::Compacted => (BenchPart::Backlogs, Shape::Compacted, 4),
            Row::ExactlyOnce => (BenchPart::Backlogs, Shape::ExactlyOnce, 64),
            Row::ExactlyOnce1 => (BenchPart::Backlogs, Shape::ExactlyOnce, 1),
            Row::Zstd => (BenchPart::Throughput, Shape::Json, 16),
            Row::Tls => (BenchPart::Tls, Shape::Large, 16),
            Row::Latency => (BenchPart::Latency, Shape::Small, 1),
            Row::Old => (BenchPart::Backlogs, Shape::Old, 16),
            Row::Single => (BenchPart::Backlogs, Shape::Single, 16),
            Row::Lz4 => (BenchPart::Backlogs, Shape::Lz4, 16),
            Row::Small1 => (BenchPart::Small, Shape::Small, 1),
            Row::Small16 => (BenchPart::Small, Shape::Small, 16),
            Row::Large16 => (BenchPart::Throughput, Shape::Large, 16),
            Row::Delay1 => (BenchPart::Delay, Shape::Large, 1),
        };
        let road = match self {
            Row::Delay1 => NetworkPath::Proxied { round_trip_ms: ROUND_TRIP_MS },
            Row::Tls => NetworkPath::Tls,
            _ => NetworkPath::Plain,
        };
        RunKey { part, shape, partitions, system, road }
    }

    /// Returns the runs on the row's topic, beginning with the one that Lockstep is compared with.
    pub fn runs(self) -> Vec<RunKey> {
        let own = self.key(System::Lockstep);
        let reference = match self {
            Row::Old => None,
            Row::Delay1 => Some(Row::UNDELAYED),
            Row::Tls => Some(RunKey { road: NetworkPath::Plain, ..own }),
            Row::Latency => Some(self.key(System::Floor)),
            _ => Some(self.key(own.shape.baseline().unwrap_or(System::LockstepAll))),
        };
        // MirrorMaker 2 writes no markers, and copies that small backlog too quickly for a measurement.
        let mirror_maker = (self != Row::ExactlyOnce1).then(|| self.key(System::MirrorMaker));
        let record = (self == Row::ExactlyOnce).then(|| self.key(System::LockstepRecord));
        let single = (own.shape == Shape::ExactlyOnce).then(|| self.key(System::LockstepSingle));
        [reference, Some(own), record, single, mirror_maker].into_iter().flatten().collect()
    }

    /// Returns true for the row's own runs. Old batches are also compared with fresh ones.
    pub fn needs(self, key: RunKey) -> bool {
        self.runs().contains(&key) || (self == Row::Old && key == Row::Small16.key(System::Lockstep))
    }
}
