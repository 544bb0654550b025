//! `cargo xtask sim`: builds the simulation and runs it.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};

use crate::build::Binaries;
use crate::fresh_seed;
use crate::mutants;

/// The default number of seeds for `meta`. Each kind of event that `meta` requires occurs in this many seeds.
const META_SEEDS: u64 = 5;
/// The first fixed seed of the test suite. The seeds that `meta` compares start here, and the others follow.
const FIRST_FIXED_SEED: u64 = 9;
const SHORT_SEEDS: u64 = 5;
const FULL_SEEDS: u64 = 25;
/// The suite runs each transition without a fault, and this many with one. The nightly run has all faults.
const SHORT_TRANSITION_FAULTS: u64 = 5;
const FULL_TRANSITION_FAULTS: u64 = 30;
/// The profiles of the default suite: the source and the destination that lack the most.
const SHORT_PROFILES: [&str; 2] = ["from-event-hubs", "to-event-hubs"];
/// The first three runs of a profile are its scripts and at least one run with random faults.
const PROFILE_RUNS: u64 = 3;
const NIGHTLY_PROFILE_RUNS: u64 = 12;
/// The first run with a relay is its script, and the next seven have random faults.
const SHORT_RELAY_RUNS: u64 = 2;
const FULL_RELAY_RUNS: u64 = 12;
const NIGHTLY_RELAY_RUNS: u64 = 100;
/// The default number of seeds that may be tried for each planted bug.
const MUTANT_SEEDS: u64 = 1_000;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    mode: Option<Mode>,
    /// The first seed [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// The number of seeds. Each runs in its own process. A single seed prints its whole trace
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
}

#[derive(Debug, Subcommand)]
enum Mode {
    /// Run each seed in two processes and compare their output byte for byte
    Meta {
        /// The first seed [default: random]
        #[arg(long)]
        seed: Option<u64>,
        /// The number of seeds
        #[arg(long, default_value_t = META_SEEDS, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
    /// Run new seeds for a given time
    Swarm {
        /// No seed starts after this time
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        minutes: u64,
        /// The first seed [default: random]
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Take a mirror through each state transition, with each fault at each step
    Transitions {
        /// Run only these transitions, written as status:event, such as paused:fail-over
        names: Vec<String>,
        /// The seed [default: random]
        #[arg(long)]
        seed: Option<u64>,
        /// Inject only this many of the faults. The seed selects them
        #[arg(long)]
        sample: Option<u64>,
    },
    /// Run one transition and print its trace: NAME [--seed N] [--step K --fault FAULT]
    #[command(disable_help_flag = true)]
    Transition {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run one scene of docs/time-limits.md and print its trace: NAME [--seed N]
    #[command(disable_help_flag = true)]
    Scene {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run with a source or a destination that is not Apache Kafka: CASE... [--first N] [--count C]
    #[command(disable_help_flag = true)]
    Profiles {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run with a source that nodes reach only through a relay: [--first N] [--count C] [--twice]
    #[command(disable_help_flag = true)]
    Relays {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run the given seeds, or those of sim/regressions.txt, without printing their traces
    Replay { seeds: Vec<u64> },
    /// Plant each bug of sim/mutants in a copy of the last commit, and check that an invariant catches it
    #[command(visible_alias = "planted")]
    Mutants {
        /// Plant only these bugs
        names: Vec<String>,
        /// The first seed [default: the seed that sim/README.md lists for the bug, and then 1]
        #[arg(long)]
        seed: Option<u64>,
        /// The maximum number of seeds for each bug
        #[arg(long, default_value_t = MUTANT_SEEDS, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let (is_long, arguments) = match &arguments.mode {
        Some(Mode::Mutants { names, seed, count }) => return mutants::run(names, *seed, *count),
        Some(Mode::Meta { seed, count }) => (false, seeds("meta", *seed, *count)),
        Some(Mode::Swarm { minutes, seed }) => (true, swarm(*seed, *minutes)),
        Some(Mode::Transitions { names, seed, sample }) => {
            (true, [&transitions(*seed, *sample), &names[..]].concat())
        }
        Some(Mode::Transition { arguments }) => {
            (false, [&["transition".to_owned()], &arguments[..]].concat())
        }
        Some(Mode::Scene { arguments }) => (false, [&["scene".to_owned()], &arguments[..]].concat()),
        Some(Mode::Profiles { arguments }) => (false, [&["profiles".to_owned()], &arguments[..]].concat()),
        Some(Mode::Relays { arguments }) => (false, [&["relays".to_owned()], &arguments[..]].concat()),
        Some(Mode::Replay { seeds }) => {
            (false, ["replay".to_owned()].into_iter().chain(seeds.iter().map(u64::to_string)).collect())
        }
        None => (false, seeds("seeds", arguments.seed, arguments.count)),
    };
    let binaries = if is_long { Binaries::build_for_long_simulation()? } else { Binaries::build()? };
    simulate(&binaries.simulation, &arguments)
}

/// Runs the simulation's part of the default suite. All seeds are fixed.
pub fn run_short(binary: &Path) -> Result<()> {
    simulate(binary, &seeds("meta", Some(FIRST_FIXED_SEED), META_SEEDS))?;
    simulate(binary, &seeds("seeds", Some(FIRST_FIXED_SEED + META_SEEDS), SHORT_SEEDS))?;
    simulate(binary, &profiles(&SHORT_PROFILES, 0, PROFILE_RUNS))?;
    simulate_relays(binary, SHORT_RELAY_RUNS)?;
    simulate(binary, &transitions(Some(FIRST_FIXED_SEED), Some(SHORT_TRANSITION_FAULTS)))
}

/// Runs the simulation's part of the full suite: the regression seeds, more fixed seeds, every profile, runs with a
/// relay, and `seed`, which also runs every scene and transition.
pub fn run_full(binary: &Path, seed: u64) -> Result<()> {
    simulate(binary, &["replay".to_owned()])?;
    simulate(binary, &seeds("meta", Some(FIRST_FIXED_SEED), META_SEEDS))?;
    simulate(binary, &seeds("seeds", Some(FIRST_FIXED_SEED + META_SEEDS), FULL_SEEDS))?;
    simulate(binary, &profiles(&[], 0, PROFILE_RUNS))?;
    simulate_relays(binary, FULL_RELAY_RUNS)?;
    simulate(binary, &seeds("seeds", Some(seed), 1))?;
    simulate(binary, &["scenes".to_owned(), seed_flag(Some(seed))])?;
    simulate(binary, &transitions(Some(seed), Some(FULL_TRANSITION_FAULTS)))
}

/// Runs new seeds for `minutes`, every transition with every fault, and new runs of every profile and with a relay.
pub fn run_nightly(minutes: u64) -> Result<()> {
    let binary = Binaries::build_for_long_simulation()?.simulation;
    simulate(&binary, &swarm(None, minutes))
        .and(simulate(&binary, &transitions(None, None)))
        .and(simulate(&binary, &profiles(&[], fresh_seed(), NIGHTLY_PROFILE_RUNS)))
        .and(simulate(&binary, &relays(fresh_seed(), NIGHTLY_RELAY_RUNS)))
}

/// Runs the first `count` runs with a relay, and then another run twice to check its determinism.
fn simulate_relays(binary: &Path, count: u64) -> Result<()> {
    simulate(binary, &relays(0, count))?;
    simulate(binary, &[relays(count, 1), vec!["--twice".to_owned()]].concat())
}

fn seed_flag(seed: Option<u64>) -> String {
    format!("--seed={}", seed.unwrap_or_else(fresh_seed))
}

fn seeds(mode: &str, first: Option<u64>, count: u64) -> Vec<String> {
    vec![mode.to_owned(), seed_flag(first), format!("--count={count}")]
}

fn swarm(first: Option<u64>, minutes: u64) -> Vec<String> {
    vec!["swarm".to_owned(), seed_flag(first), format!("--minutes={minutes}")]
}

fn transitions(seed: Option<u64>, sample: Option<u64>) -> Vec<String> {
    let sample = sample.map(|sample| format!("--sample={sample}"));
    ["transitions".to_owned(), seed_flag(seed)].into_iter().chain(sample).collect()
}

fn profiles(cases: &[&str], first: u64, count: u64) -> Vec<String> {
    let flags = ["profiles".to_owned(), format!("--first={first}"), format!("--count={count}")];
    flags.into_iter().chain(cases.iter().map(|case| (*case).to_owned())).collect()
}

fn relays(first: u64, count: u64) -> Vec<String> {
    vec!["relays".to_owned(), format!("--first={first}"), format!("--count={count}")]
}

fn simulate(binary: &Path, arguments: &[String]) -> Result<()> {
    let status = Command::new(binary).args(arguments).status()?;
    ensure!(status.success(), "the simulation failed: sim {}", arguments.join(" "));
    Ok(())
}
