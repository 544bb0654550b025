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

/// The backlog of the memory benchmark, which is many times a mirror's memory limit.
const MEMORY_BACKLOG_BYTES: u64 = 4 << 30;
/// A copy that takes longer is cut, because its rate is steady by then.
const COPY_LIMIT: Duration = Duration::from_secs(10);
const COPY_LIMIT_QUICK: Duration = Duration::from_secs(4);
/// The time limit of the memory benchmark, which allows for the largest topic on a slow disk.
const MEMORY_LIMIT: Duration = Duration::from_secs(60);

/// A part of the benchmark that `--only` can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BenchPart {
    /// Large batches and compressed batches, on 1 and 16 partitions
    Throughput,
    /// Small batches, with and without coalescing
    Small,
    /// Compacted, exactly-once and old topics, and tiny batches
    Backlogs,
    /// Single records through an idle mirror, 100 per second
    Latency,
    /// TLS to both clusters
    Tls,
    /// A round trip of 80 ms to the source
    Delay,
    /// Resident memory while catching up on 64 partitions
    Memory,
    /// Add MirrorMaker 2 to the selected parts. If no other part is selected, run only MirrorMaker 2, in
    /// every part that supports it
    Mm2,
    /// A CPU profile of Lockstep
    Profile,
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

const PARTITION_COUNTS: [i32; 2] = [1, 16];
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

    fn bytes_of(&self, shape: Shape) -> u64 {
        match shape {
            Shape::Large | Shape::Small | Shape::Old => self.bytes,
            // Short records cost more for each byte. A changelog has this size before compaction.
            Shape::Compacted => self.bytes / 2,
            Shape::Lz4 => self.bytes / 3,
            // The source appends tiny batches one by one, so loading takes longer than copying.
            Shape::Single => self.bytes / 2,
            Shape::ExactlyOnce => self.bytes / 8,
            // Compressed batches take only a fraction of the time per uncompressed GB.
            Shape::Json => self.bytes * 2,
        }
    }

    /// Returns a scenario that copies a loaded topic within the default time limit.
    fn scenario(
        &self,
        part: BenchPart,
        shape: Shape,
        partitions: i32,
        contenders: Vec<Contender>,
    ) -> BenchScenario {
        let (bytes, rounds, limit) = (self.bytes_of(shape), self.rounds, self.copy_limit());
        BenchScenario {
            part,
            kind: MeasurementKind::Copy,
            shape,
            partitions,
            bytes,
            contenders,
            rounds,
            limit,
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

/// Returns the scenarios in the order in which they run. An empty `only` selects all parts.
pub fn scenarios(only: &[BenchPart], scale: Scale) -> Vec<BenchScenario> {
    let all = only.is_empty();
    let alone = only == [BenchPart::Mm2];
    let wanted = |part: BenchPart| all || only.contains(&part) || alone && takes_mirror_maker(part);
    let mut scenarios = Vec::new();
    // Parts with goals run first, because the last parts are skipped when time runs out.
    for part in [
        BenchPart::Throughput,
        BenchPart::Small,
        BenchPart::Backlogs,
        BenchPart::Latency,
        BenchPart::Memory,
        BenchPart::Delay,
        BenchPart::Profile,
        BenchPart::Tls,
    ] {
        if wanted(part) {
            scenarios.extend(scenarios_of(part, scale));
        }
    }
    let with_mirror_maker = all || only.contains(&BenchPart::Mm2);
    retain(&mut scenarios, |key| if key.system == System::MirrorMaker { with_mirror_maker } else { !alone });
    scenarios
}

fn takes_mirror_maker(part: BenchPart) -> bool {
    !matches!(part, BenchPart::Memory | BenchPart::Profile | BenchPart::Mm2)
}

fn scenarios_of(part: BenchPart, scale: Scale) -> Vec<BenchScenario> {
    let lockstep = vec![plain(System::Lockstep)];
    match part {
        BenchPart::Throughput => throughput(scale),
        BenchPart::Small => {
            let systems = [
                System::Floor,
                System::FloorJoining,
                System::Lockstep,
                System::LockstepApart,
                System::MirrorMaker,
            ];
            let of =
                |partitions: &i32| scale.scenario(part, Shape::Small, *partitions, systems.map(plain).into());
            PARTITION_COUNTS.iter().map(of).collect()
        }
        BenchPart::Backlogs => backlogs(scale),
        BenchPart::Latency => {
            let contenders = vec![
                plain(System::Floor),
                plain(System::Lockstep),
                plain(System::MirrorMaker),
                tls(System::Lockstep),
            ];
            let scenario = scale.scenario(part, Shape::Small, 1, contenders);
            vec![BenchScenario { kind: MeasurementKind::Probe, bytes: 0, ..scenario }]
        }
        BenchPart::Tls => {
            let contenders = vec![plain(System::Lockstep), tls(System::Lockstep), tls(System::MirrorMaker)];
            vec![scale.scenario(part, Shape::Large, 16, contenders)]
        }
        BenchPart::Delay => delay(scale),
        BenchPart::Memory => {
            let scene = scale.scenario(part, Shape::Large, 64, lockstep);
            vec![BenchScenario { bytes: MEMORY_BACKLOG_BYTES, limit: MEMORY_LIMIT, ..scene }]
        }
        BenchPart::Profile => {
            let of = |shape| {
                let scene = scale.scenario(part, shape, 16, lockstep.clone());
                BenchScenario { kind: MeasurementKind::Profile, rounds: 1, ..scene }
            };
            vec![of(Shape::Large), of(Shape::Small)]
        }
        BenchPart::Mm2 => Vec::new(),
    }
}

fn throughput(scale: Scale) -> Vec<BenchScenario> {
    let mut scenarios = Vec::new();
    for shape in [Shape::Large, Shape::Json] {
        for partitions in PARTITION_COUNTS {
            let contenders = [System::Floor, System::Lockstep, System::MirrorMaker].map(plain).into();
            scenarios.push(scale.scenario(BenchPart::Throughput, shape, partitions, contenders));
        }
    }
    scenarios
}

fn backlogs(scale: Scale) -> Vec<BenchScenario> {
    let scenario = |row: Row| {
        let RunKey { part, shape, partitions, .. } = row.key(System::Lockstep);
        let systems =
            [shape.baseline().unwrap_or(System::LockstepCleaner), System::Lockstep, System::MirrorMaker];
        scale.scenario(part, shape, partitions, systems.map(plain).into())
    };
    // Old batches come first, directly after the fresh batches that they are compared with.
    [Row::Old, Row::Single, Row::Lz4, Row::ExactlyOnce, Row::Compacted].map(scenario).into()
}

/// Returns the scenarios of the part `delay`. The undelayed run also uses the proxy, so that only the delay differs.
fn delay(scale: Scale) -> Vec<BenchScenario> {
    let behind =
        |system, round_trip_ms| Contender { system, network_path: NetworkPath::Proxied { round_trip_ms } };
    let contenders = vec![
        behind(System::Lockstep, 0),
        behind(System::Lockstep, ROUND_TRIP_MS),
        behind(System::Floor, ROUND_TRIP_MS),
        behind(System::MirrorMaker, ROUND_TRIP_MS),
    ];
    let of =
        |partitions: &i32| scale.scenario(BenchPart::Delay, Shape::Large, *partitions, contenders.clone());
    PARTITION_COUNTS.iter().map(of).collect()
}

fn plain(system: System) -> Contender {
    Contender { system, network_path: NetworkPath::Plain }
}

fn tls(system: System) -> Contender {
    Contender { system, network_path: NetworkPath::Tls }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn systems(only: &[BenchPart]) -> Vec<(BenchPart, System)> {
        let scenes = scenarios(only, Scale::new(false, None, None));
        let pairs = |scenario: &BenchScenario| {
            let part = scenario.part;
            scenario.contenders.iter().map(move |contender| (part, contender.system)).collect::<Vec<_>>()
        };
        scenes.iter().flat_map(pairs).collect()
    }

    #[test]
    fn without_only_every_part_and_system_is_measured() {
        let all = systems(&[]);
        let parts = [
            BenchPart::Throughput,
            BenchPart::Small,
            BenchPart::Latency,
            BenchPart::Tls,
            BenchPart::Delay,
            BenchPart::Memory,
            BenchPart::Profile,
        ];
        for part in parts {
            assert!(all.contains(&(part, System::Lockstep)), "{part:?}");
            assert_eq!(all.contains(&(part, System::MirrorMaker)), takes_mirror_maker(part), "{part:?}");
        }
    }

    #[test]
    fn selecting_a_part_excludes_mirror_maker() {
        let of = systems(&[BenchPart::Latency]);
        assert_eq!(of.len(), 3);
        assert!(!of.contains(&(BenchPart::Latency, System::MirrorMaker)), "{of:?}");
        assert!(
            systems(&[BenchPart::Latency, BenchPart::Mm2])
                .contains(&(BenchPart::Latency, System::MirrorMaker))
        );
    }

    #[test]
    fn warm_brokers_need_one_copy_and_another_for_tls() {
        let copies = |part, are_brokers_cold| {
            scenarios_of(part, Scale::new(false, None, None))[0].warm_up(are_brokers_cold)
        };
        assert_eq!(copies(BenchPart::Tls, false), [plain(System::Lockstep), tls(System::Lockstep)]);
        assert_eq!(copies(BenchPart::Throughput, false), [plain(System::Floor)]);
        assert_eq!(copies(BenchPart::Throughput, true), [plain(System::Floor), plain(System::Lockstep)]);
    }

    #[test]
    fn selecting_only_mirror_maker_runs_it_in_every_supported_part() {
        let of = systems(&[BenchPart::Mm2]);
        assert!(of.iter().all(|(_, system)| *system == System::MirrorMaker));
        assert!(of.iter().any(|(part, _)| *part == BenchPart::Delay));
    }
}
