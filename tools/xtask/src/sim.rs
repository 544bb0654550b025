//! `cargo xtask sim`, and the simulation's part of each suite. A run is written as the arguments of the `sim` binary.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Parser;

use crate::build::{self, Features};
use crate::{exec, fresh_seed, mutants};

/// The runs of the first tier. They are few, because its build is not optimised. The two profiles are the source
/// and the destination that lack the most.
pub const SHORT: [&str; 4] = [
    "replay 16",
    "cuts --count=1",
    "profiles --count=1 from-event-hubs to-event-hubs",
    "transitions --seed=9 --sample=1 active:promote active:fail-over",
];
/// The second tier adds these runs while its tests wait for brokers.
pub const BESIDE_KAFKA: [&str; 2] = ["seeds --seed=14 --count=1", "two-fleets --count=1"];
/// The first of the reserved seeds that restart the Raft leader, refuse a stop, have prepared logs or aim a fault.
const SCRIPTS: &str = "replay 12000000000 15000000000 17000000000 17000000001 20000000000 20000000001 20000000002 \
    22000000000 16000011000 16000012000 16000013000 16000014000 16000015000 16000016000 16000017000 16000018000";
/// These modes get a random seed if none is given.
const SEEDED_MODES: [&str; 5] = ["meta", "scenes", "seeds", "swarm", "transitions"];
/// The longest run of the suite takes minutes, but in the second tier its low priority can make it wait until the tests
/// on Kafka have ended.
const RUN_LIMIT: Duration = Duration::from_secs(90 * 60);

/// The full check's runs with fixed seeds.
pub const FULL_SEEDS: [&str; 4] = ["replay", "meta --seed=9", "seeds --seed=14 --count=25", SCRIPTS];
/// The full check's runs of single features. The first three runs of a profile are its scripts and a run with random
/// faults.
pub const FULL_FEATURES: [&str; 15] = [
    "profiles --count=3",
    "relays --count=12",
    "relays --first=12 --count=1 --twice",
    "two-fleets --count=10",
    "machines --count=12",
    "round-trips --count=4",
    "round-trips --first=4 --count=1 --twice",
    "skipped-history --count=4",
    "ordered --count=6",
    "ordered --first=6 --count=1 --twice",
    "cuts --count=17",
    "long-transactions --count=7",
    "company --count=6",
    "waves --count=4",
    "cuts --first=48 --count=1 --twice",
];
/// The full check's runs with failed paths: every case between places, and one round of those between single hosts.
pub const FULL_SPLITS: [&str; 3] =
    ["splits --count=128", "paths --count=40", "paths --first=52 --count=1 --twice"];

/// Returns the nightly runs that repeat a fresh seed, play its scenes, and sample its transitions.
pub fn search(seed: u64) -> [String; 3] {
    [
        format!("replay {seed}"),
        format!("scenes --seed={seed}"),
        format!("transitions --seed={seed} --sample=30"),
    ]
}

/// Runs `cargo xtask sim`.
pub fn run(arguments: &[String]) -> Result<()> {
    if arguments.first().is_some_and(|mode| mode == "mutants" || mode == "planted") {
        return mutants::run(&mutants::Arguments::parse_from(arguments));
    }
    exec::run(Command::new(build::simulation(Features::Plain)?).args(with_defaults(arguments, fresh_seed())))
}

pub fn run_limited(binary: &Path, run: &str) -> Result<()> {
    exec::run_within(Command::new(binary).args(run.split(' ')), RUN_LIMIT)
}

/// Runs new seeds for `minutes`, every transition with every fault, and new runs of the reserved ranges with random
/// faults.
pub fn run_nightly(minutes: u64) -> Result<()> {
    let binary = build::simulation(Features::Librdkafka)?;
    let seed = fresh_seed();
    let mut runs = vec![
        format!("swarm --seed={seed} --minutes={minutes} --require-marks"),
        format!("transitions --seed={seed}"),
        format!("profiles --first={seed} --count=12"),
        format!("relays --first={seed} --count=100"),
        format!("two-fleets --first={seed} --count=40"),
        format!("machines --first={seed} --count=40"),
        format!("round-trips --first={seed} --count=40"),
        format!("skipped-history --first={seed} --count=40"),
        format!("waves --first={seed} --count=30"),
        format!("splits --first={seed} --count=128"),
        format!("paths --first={seed} --count=200"),
        format!("drills --first={seed} --count=40"),
        format!("ordered --first={seed} --count=60"),
        format!("cuts --first={seed} --count=85"),
        format!("long-transactions --first={seed} --count=35"),
    ];
    runs.retain(|run| exec::run(Command::new(&binary).args(run.split(' '))).is_err());
    ensure!(runs.is_empty(), "these runs failed: {}", runs.join(", "));
    Ok(())
}

/// Adds the mode `seeds` and the seed where the user left them out.
fn with_defaults(arguments: &[String], seed: u64) -> Vec<String> {
    let mut arguments = arguments.to_vec();
    if arguments.first().is_none_or(|first| first.starts_with("--") && first != "--help") {
        arguments.insert(0, "seeds".into());
    }
    if SEEDED_MODES.contains(&&*arguments[0]) && !arguments.iter().any(|word| word.starts_with("--seed")) {
        arguments.push(format!("--seed={seed}"));
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_and_the_seed_are_optional() {
        for (given, expected) in [
            ("", "seeds --seed=7"),
            ("--seed 3", "seeds --seed 3"),
            ("swarm --minutes 2", "swarm --minutes 2 --seed=7"),
            ("replay 4", "replay 4"),
            ("--help", "--help"),
        ] {
            let given: Vec<_> = given.split_whitespace().map(str::to_owned).collect();
            assert_eq!(with_defaults(&given, 7).join(" "), expected);
        }
    }
}
