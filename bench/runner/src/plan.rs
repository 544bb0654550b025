//! Turns the command-line flags into a list of scenarios. A scenario is a loaded topic and the systems that
//! mirror it in turn. This module does no I/O.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

const MIB: u64 = 1024 * 1024;
const GIB: u64 = 1024 * MIB;
/// The largest topic on a slow disk.
const MEMORY_LIMIT: Duration = Duration::from_secs(60);

/// A part of the benchmark that `--only` can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BenchPart {
    /// Large batches and compressed batches, on 1 and 16 partitions
    Throughput,
    /// Small batches, with and without coalescing
    Small,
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

/// Shape of a load, as `raw-path load` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Shape {
    Large,
    Small,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    Floor,
    /// The floor, joining small batches.
    FloorJoining,
    Lockstep,
    /// With `batch.coalesce=off`.
    LockstepApart,
    MirrorMaker,
}

/// How the clusters are reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkPath {
    Plain,
    Tls,
    /// The source behind the proxy, which adds this much.
    Proxied {
        round_trip_ms: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeasurementKind {
    /// A full topic, copied.
    Copy,
    /// An idle topic, probed.
    Probe,
    /// A copy, watched by a profiler.
    Profile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contender {
    pub system: System,
    pub network_path: NetworkPath,
}

/// A topic and who mirrors it.
#[derive(Clone, Debug)]
pub struct BenchScenario {
    pub part: BenchPart,
    pub kind: MeasurementKind,
    pub shape: Shape,
    pub partitions: i32,
    /// At the source, before compression.
    pub bytes: u64,
    pub contenders: Vec<Contender>,
    /// How often each contender has its turn.
    pub rounds: u32,
    /// From first to last record; what came until then counts.
    pub limit: Duration,
}

/// How much of everything.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    pub quick: bool,
    pub rounds: u32,
    /// Of a copy of large batches.
    pub bytes: u64,
}

/// The round trip of the part `delay`: between continents.
pub const ROUND_TRIP_MS: u64 = 80;

impl Shape {
    pub fn argument(self) -> &'static str {
        match self {
            Shape::Large => "large",
            Shape::Small => "small",
            Shape::Json => "json",
        }
    }

    pub fn label(self) -> &'static str {
        match self {
            Shape::Large => "1 KiB records, 256 KiB batches",
            Shape::Small => "1 KiB records, 16 KiB batches",
            Shape::Json => "zstd JSON (raw GB)",
        }
    }
}

impl System {
    /// Of Lockstep's link, as KEY=VALUE.
    pub fn link_config(self) -> &'static [&'static str] {
        if self == System::LockstepApart { &["batch.coalesce=off"] } else { &[] }
    }

    pub fn label(self) -> &'static str {
        match self {
            System::Floor => "floor",
            System::FloorJoining => "floor, joining",
            System::Lockstep => "Lockstep",
            System::LockstepApart => "Lockstep, not joining",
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

impl Scale {
    pub fn new(quick: bool, rounds: Option<u32>, megabytes: Option<u64>) -> Scale {
        let (default_rounds, default_megabytes) = if quick { (1, 400) } else { (3, 1_500) };
        Scale {
            quick,
            rounds: rounds.unwrap_or(default_rounds),
            bytes: megabytes.unwrap_or(default_megabytes) * 1_000_000,
        }
    }

    fn bytes_of(&self, shape: Shape) -> u64 {
        match shape {
            Shape::Large => self.bytes,
            // As they come, small batches take three times as long.
            Shape::Small => self.bytes / 2,
            // Per raw GB, compressed ones take a fraction.
            Shape::Json => self.bytes * 2,
        }
    }

    fn partition_counts(&self) -> &'static [i32] {
        if self.quick { &[16] } else { &[1, 16] }
    }

    /// A full topic, copied within the usual limit.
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

    fn memory_bytes(&self) -> u64 {
        if self.quick { GIB / 2 } else { 4 * GIB }
    }

    /// Several times what a healthy copy takes.
    fn copy_limit(&self) -> Duration {
        Duration::from_secs(if self.quick { 8 } else { 20 })
    }

    /// Rates behind a long round trip are steady, so that a part of the topic tells.
    fn delay_limit(&self) -> Duration {
        Duration::from_secs(if self.quick { 6 } else { 12 })
    }

    /// Records of one probe, after as many seconds of warming up as it has hundreds.
    pub fn probe_records(&self) -> usize {
        if self.quick { 200 } else { 1_000 }
    }
}

/// What brokers do before they are measured: their code is compiled by use, and the first copy
/// would pay for it.
pub fn warm_up(scenarios: &[BenchScenario], scale: Scale) -> Vec<BenchScenario> {
    let mut contenders = vec![plain(System::FloorJoining); 2];
    let uses_tls = |scenario: &BenchScenario| {
        scenario.contenders.iter().any(|contender| contender.network_path == NetworkPath::Tls)
    };
    if scenarios.iter().any(uses_tls) {
        contenders.push(tls(System::Lockstep));
    }
    let of = |shape, contenders| {
        let scene = scale.scenario(BenchPart::Throughput, shape, 16, contenders);
        BenchScenario { rounds: 1, limit: scale.delay_limit(), ..scene }
    };
    vec![of(Shape::Small, contenders), of(Shape::Large, vec![plain(System::Floor); 2])]
}

/// Everything to be measured, in order. `only` empty means all.
pub fn scenarios(only: &[BenchPart], scale: Scale) -> Vec<BenchScenario> {
    let all = only.is_empty();
    let alone = only == [BenchPart::Mm2];
    let wanted = |part: BenchPart| all || only.contains(&part) || alone && takes_mirror_maker(part);
    let mut scenarios = Vec::new();
    // Those with goals first: what comes last suffers when the time is up.
    for part in [
        BenchPart::Throughput,
        BenchPart::Small,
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
    for scenario in &mut scenarios {
        // Its start takes longer than everything else in a quick scene.
        let worth_it = !scale.quick || scenario.part == BenchPart::Latency || scenario.shape == Shape::Large;
        scenario.contenders.retain(|contender| match contender.system {
            System::MirrorMaker => with_mirror_maker && worth_it,
            _ => !alone,
        });
    }
    scenarios
}

fn takes_mirror_maker(part: BenchPart) -> bool {
    matches!(
        part,
        BenchPart::Throughput | BenchPart::Small | BenchPart::Latency | BenchPart::Tls | BenchPart::Delay
    )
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
            scale.partition_counts().iter().map(of).collect()
        }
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
            vec![BenchScenario { bytes: scale.memory_bytes(), limit: MEMORY_LIMIT, ..scene }]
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
        for partitions in scale.partition_counts() {
            let contenders = [System::Floor, System::Lockstep, System::MirrorMaker].map(plain).into();
            scenarios.push(scale.scenario(BenchPart::Throughput, shape, *partitions, contenders));
        }
    }
    scenarios
}

/// Lockstep without delay goes through the proxy as well: only the delay differs.
fn delay(scale: Scale) -> Vec<BenchScenario> {
    let behind =
        |system, round_trip_ms| Contender { system, network_path: NetworkPath::Proxied { round_trip_ms } };
    let contenders = vec![
        behind(System::Lockstep, 0),
        behind(System::Lockstep, ROUND_TRIP_MS),
        behind(System::Floor, ROUND_TRIP_MS),
        behind(System::MirrorMaker, ROUND_TRIP_MS),
    ];
    let of = |partitions: &i32| {
        let scenario = scale.scenario(BenchPart::Delay, Shape::Large, *partitions, contenders.clone());
        BenchScenario { limit: scale.delay_limit(), ..scenario }
    };
    scale.partition_counts().iter().map(of).collect()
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
    fn a_quick_bench_has_every_part_but_starts_mirror_maker_seldom() {
        let of = |quick| {
            let scenes = scenarios(&[], Scale::new(quick, None, None));
            let parts: std::collections::BTreeSet<BenchPart> =
                scenes.iter().map(|scenario| scenario.part).collect();
            let contenders = scenes.iter().flat_map(|scene| &scene.contenders);
            let starts = contenders.filter(|contender| contender.system == System::MirrorMaker).count();
            (parts, starts)
        };
        let ((quick_parts, quick_starts), (parts, starts)) = (of(true), of(false));
        assert_eq!(quick_parts, parts);
        assert_eq!((quick_starts, starts), (4, 10));
    }

    #[test]
    fn brokers_warm_up_their_tls_when_it_will_be_measured() {
        let scale = Scale::new(false, None, None);
        let warms_tls = |only: &[BenchPart]| {
            let warming = warm_up(&scenarios(only, scale), scale);
            let mut contenders = warming.iter().flat_map(|scenario| &scenario.contenders);
            contenders.any(|contender| contender.network_path == NetworkPath::Tls)
        };
        assert!(warms_tls(&[BenchPart::Tls]));
        assert!(!warms_tls(&[BenchPart::Throughput]));
    }

    #[test]
    fn selecting_only_mirror_maker_runs_it_in_every_supported_part() {
        let of = systems(&[BenchPart::Mm2]);
        assert!(of.iter().all(|(_, system)| *system == System::MirrorMaker));
        assert!(of.iter().any(|(part, _)| *part == BenchPart::Delay));
    }
}
