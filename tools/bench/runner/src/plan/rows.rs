//! Names the key backlogs, so that flags, goals and thresholds can refer to them.

use clap::ValueEnum;

use super::{BenchPart, NetworkPath, ROUND_TRIP_MS, Shape, System};
use crate::outcome::RunKey;

/// A backlog that `--row` can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// A compacted changelog on 4 partitions, with a scattered third of its records left
    Compacted,
    /// Transactions on 64 partitions, with 5 records between markers
    ExactlyOnce,
    /// 16 KiB batches that are three days old, on 16 partitions
    Old,
    /// One record in each batch, on 16 partitions
    Single,
    /// lz4 batches of 40 records, on 16 partitions
    Lz4,
    /// 16 KiB batches on 1 partition
    #[value(name = "small-1")]
    Small1,
    /// 16 KiB batches on 16 partitions
    #[value(name = "small-16")]
    Small16,
    /// 256 KiB batches on 16 partitions
    #[value(name = "large-16")]
    Large16,
    /// 256 KiB batches on 1 partition, with a round trip of 80 ms to the source
    #[value(name = "delay-1")]
    Delay1,
}

impl Row {
    /// The run without delay that [`Row::Delay1`] is compared with.
    pub const UNDELAYED: RunKey =
        RunKey { road: NetworkPath::Proxied { round_trip_ms: 0 }, ..Row::Delay1.key(System::Lockstep) };

    pub const fn key(self, system: System) -> RunKey {
        let (part, shape, partitions) = match self {
            Row::Compacted => (BenchPart::Backlogs, Shape::Compacted, 4),
            Row::ExactlyOnce => (BenchPart::Backlogs, Shape::ExactlyOnce, 64),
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
            _ => NetworkPath::Plain,
        };
        RunKey { part, shape, partitions, system, road }
    }

    /// Returns true for the row's runs of Lockstep and MirrorMaker 2, and for the runs that they are compared with.
    pub fn needs(self, key: RunKey) -> bool {
        let is_own = key == self.key(key.system);
        let is_mirror =
            matches!(key.system, System::Lockstep | System::LockstepCleaner | System::MirrorMaker);
        let is_reference = match self {
            Row::Old => key == Row::Small16.key(System::Lockstep),
            Row::Delay1 => key == Row::UNDELAYED,
            _ => is_own && key.shape.baseline() == Some(key.system),
        };
        is_own && is_mirror || is_reference
    }
}
