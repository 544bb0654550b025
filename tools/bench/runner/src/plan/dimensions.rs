//! The dimensions in which runs differ: the shape of the load, the system and the network path.

use clap::ValueEnum;
use serde::Serialize;

/// Shape of a load, as `raw-path load` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Shape {
    Large,
    Small,
    Json,
    Old,
    Single,
    Lz4,
    Compacted,
    ExactlyOnce,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum System {
    Floor,
    /// The floor that coalesces small batches.
    FloorJoining,
    /// The baseline for gaps, which writes records and markers without reading a source.
    GapProbe,
    Lockstep,
    /// Lockstep on a link that was created with `--all`, which sets `gap.fill=first-copy`.
    LockstepAll,
    /// Lockstep with `gap.fill=record`.
    LockstepRecord,
    /// Lockstep with a single replica for its first copy, until all replicas are in sync. It needs `--replicated`.
    LockstepSingle,
    /// The binary of `--older`, in place of the two before.
    #[value(skip)]
    Older,
    #[value(skip)]
    OlderAll,
    #[value(name = "mm2")]
    MirrorMaker,
}

/// The network setup between the mirror and the clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkPath {
    Plain,
    Tls,
    /// The source is reached through the proxy, which adds this round-trip time.
    Proxied {
        round_trip_ms: u64,
    },
}

impl Shape {
    /// Returns the minimal program that Lockstep is compared with. No such program copies a compacted topic.
    pub fn baseline(self) -> Option<System> {
        match self {
            Shape::Large | Shape::Json | Shape::Lz4 => Some(System::Floor),
            Shape::Small | Shape::Old | Shape::Single => Some(System::FloorJoining),
            Shape::ExactlyOnce => Some(System::GapProbe),
            Shape::Compacted => None,
        }
    }

    pub fn argument(self) -> &'static str {
        match self {
            Shape::Large => "large",
            Shape::Small => "small",
            Shape::Json => "json",
            Shape::Old => "old",
            Shape::Single => "single",
            Shape::Lz4 => "lz4",
            Shape::Compacted => "compacted",
            Shape::ExactlyOnce => "exactly-once",
        }
    }

    pub fn label(self) -> &'static str {
        match self {
            Shape::Large => "1 KiB records, 256 KiB batches",
            Shape::Small => "1 KiB records, 16 KiB batches",
            Shape::Json => "zstd JSON (raw GB)",
            Shape::Old => "16 KiB batches, three days old",
            Shape::Single => "200 B records, one a batch",
            Shape::Lz4 => "200 B JSON, lz4 batches of 40",
            Shape::Compacted => "compacted changelog",
            Shape::ExactlyOnce => "exactly-once output",
        }
    }
}

impl System {
    /// Returns the configs of Lockstep's link, as KEY=VALUE.
    pub fn link_config(self) -> &'static [&'static str] {
        match self {
            // The benchmark names its mirror itself, and its brokers have no authorizer.
            System::LockstepAll | System::OlderAll => {
                &["auto.create.mirror.topics.enable=false", "acl.sync.enable=false"]
            }
            System::LockstepRecord => &["gap.fill=record"],
            // The backlog is far too short to save an hour.
            System::LockstepSingle => &["gap.fill.single.replica.ms=0", "mirror.replication.factor=3"],
            _ => &[],
        }
    }

    pub fn is_lockstep(self) -> bool {
        !matches!(self, System::Floor | System::FloorJoining | System::GapProbe | System::MirrorMaker)
    }

    /// Returns the same link with the binary of `--older`.
    pub fn older(self) -> Option<System> {
        match self {
            System::Lockstep => Some(System::Older),
            System::LockstepAll => Some(System::OlderAll),
            _ => None,
        }
    }

    pub fn label(self) -> &'static str {
        match self {
            System::Floor => "floor",
            System::FloorJoining => "floor, joining",
            System::Lockstep => "Lockstep",
            System::LockstepAll => "Lockstep, --all",
            System::LockstepRecord => "Lockstep, gap.fill=record",
            System::LockstepSingle => "Lockstep, one replica first",
            System::Older => "older Lockstep",
            System::OlderAll => "older Lockstep, --all",
            System::GapProbe => "gap probe",
            System::MirrorMaker => "MirrorMaker 2",
        }
    }
}

impl NetworkPath {
    pub fn label(self) -> String {
        match self {
            NetworkPath::Plain => "plain".to_owned(),
            NetworkPath::Tls => "TLS".to_owned(),
            NetworkPath::Proxied { round_trip_ms } => format!("proxy, {round_trip_ms} ms"),
        }
    }
}
