//! A deterministic simulation of Lockstep. It runs the real consensus, actors and Kafka client on simulated
//! hosts, networks, disks and clocks, and one seed decides everything that happens. A run never waits for
//! real time and never opens a socket or a file.
//!
//! The modules are listed from the top layer down. A module imports only from the modules below it, and
//! the test in `tests/tests/layers/` enforces that.
//!
//! - `runner` builds a seed's world and runs one or many seeds.
//! - `operator` sends commands to the HTTP API.
//! - `hosts` runs the Lockstep nodes and relays.
//! - `trace` collects the output of a run and counts the code paths that it covered.
//! - `checks` holds the invariants and the final verification.
//! - `scenarios` generates a seed's options and scripts situations that random faults rarely produce.
//! - `workload` holds the producers, consumers and administrators.
//! - `faults` plans faults, and injects them into the in-memory Kafka clusters and the network.
//! - `model` describes topics and API requests, and records what the clusters and the catalog should contain.
//! - `env` provides randomness, time, disks, networking and the addresses of the clusters.

// rustdoc does not receive the flag.
#[cfg(not(any(tokio_unstable, doc)))]
compile_error!(
    "the simulation needs `--cfg tokio_unstable`, which the workspace's .cargo/config.toml sets: without it \
     tokio isn't seeded. A set RUSTFLAGS, even an empty one, replaces that file's flags: unset it"
);

mod checks;
mod env;
mod faults;
mod hosts;
mod model;
mod operator;
mod runner;
mod scenarios;
mod trace;
mod workload;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

use crate::runner::reserved::Runs;
use crate::runner::scene::Scene;
use crate::runner::swarm::SeedLimit;
use crate::scenarios::profiles::RUNS_PER_ROUND;
use crate::scenarios::transitions::steps::{FaultTarget, StepFault};
use crate::scenarios::transitions::{Transition, TransitionScenario};

#[derive(Debug, Parser)]
#[command(name = "sim", about = "A deterministic simulation of Lockstep")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one seed in this process and print its trace
    One {
        #[arg(long)]
        seed: u64,
    },
    /// Run consecutive seeds, each in its own process
    Seeds {
        /// The first seed
        #[arg(long)]
        seed: u64,
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
        /// The number of parallel processes (default: the number of processors)
        #[arg(long)]
        at_once: Option<usize>,
    },
    /// Run each seed twice and check that the output is identical
    Meta {
        /// The first seed
        #[arg(long)]
        seed: u64,
        /// The number of seeds. Each kind of event that this check requires occurs in five seeds
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
    /// Run consecutive seeds for a given time
    Swarm {
        /// The first seed
        #[arg(long)]
        seed: u64,
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        minutes: u64,
        /// The number of parallel processes (default: the number of processors)
        #[arg(long)]
        at_once: Option<usize>,
        /// Fail if no seed reaches one of the required coverage marks
        #[arg(long)]
        require_marks: bool,
    },
    /// Run one mirror state transition in this process and print its trace and steps
    Transition {
        /// The transition as status:event, such as paused:fail-over
        transition: Transition,
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The step at which to inject the fault
        #[arg(long, requires = "fault", value_parser = clap::value_parser!(u32).range(1..))]
        step: Option<u32>,
        #[arg(long, value_enum, requires = "step")]
        fault: Option<StepFault>,
    },
    /// Run transitions with each fault at each step, each run in its own process
    Transitions {
        /// The transitions to run (default: all)
        transitions: Vec<Transition>,
        #[arg(long)]
        seed: u64,
        /// Run only this many faults, chosen at random from the seed
        #[arg(long)]
        sample: Option<usize>,
    },
    /// Run one scene about a time limit in this process and print its trace
    Scene {
        scene: Scene,
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Run every scene about a time limit once, each in its own process
    Scenes {
        #[arg(long)]
        seed: u64,
    },
    /// Run with a source or a destination that is not Apache Kafka, each run in its own process
    Profiles {
        /// The cases to run, such as from-redpanda-24 or to-warpstream (default: all)
        cases: Vec<String>,
        /// The first run of each case
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// The number of runs of each case
        #[arg(long, default_value_t = RUNS_PER_ROUND, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
    /// Run with a source that nodes reach only through a relay, each run in its own process
    Relays(Runs),
    /// Fail a whole link over and bring it back twice, each run in its own process
    RoundTrips(Runs),
    /// Stop a whole link and revert the stop twice, each run in its own process
    Drills(Runs),
    /// Fail back twice without the history of the diverged partitions. Four runs have every case
    SkippedHistory(Runs),
    /// Move a link in three waves, each run in its own process
    Waves(Runs),
    /// Recover a link from a fleet that is not dead, each run in its own process
    TwoFleets(Runs),
    /// Clone, restore, stall or slow one machine of a fleet, or clone a whole fleet, each run in its own process
    Machines(Runs),
    /// Run an application over a link with ordered offsets, each run in its own process
    Ordered(Runs),
    /// Run an exactly-once application over a link with consistent cuts, each run in its own process
    Cuts(Runs),
    /// Like `cuts`, with overlapping long transactions and transaction version 2
    LongTransactions(Runs),
    /// Create, delete and change the topics, groups and grants of a source, each run in its own process
    Company(Runs),
    /// Fail a link over while paths between places have failed. 128 runs have every case
    Splits(Runs),
    /// Like `splits`, with failed paths between single nodes and clusters
    Paths(Runs),
    /// Run the given seeds again
    Replay {
        /// The seeds to run (default: all recorded regression seeds)
        seeds: Vec<u64>,
    },
}

fn main() -> ExitCode {
    let processors = || std::thread::available_parallelism().map_or(1, usize::from);
    let outcome = match Arguments::parse().command {
        Command::One { seed } => runner::seed::run_numbered(seed),
        Command::Transition { transition, seed, step, fault } => {
            let target = step.zip(fault).map(|(step, fault)| FaultTarget { step, fault });
            runner::seed::run(TransitionScenario { transition, target }.to_options(seed))
        }
        Command::Transitions { transitions, seed, sample } => {
            let chosen = if transitions.is_empty() { Transition::all().collect() } else { transitions };
            runner::sweep::run(seed, &chosen, sample, processors())
        }
        Command::Seeds { seed, count, at_once } => {
            runner::swarm::run_seeds(seed, SeedLimit::Count(count), at_once.unwrap_or_else(processors))
                .map(drop)
        }
        Command::Swarm { seed, minutes, at_once, require_marks } => {
            let until = SeedLimit::Elapsed(Duration::from_secs(minutes * 60));
            runner::swarm::run_seeds(seed, until, at_once.unwrap_or_else(processors))
                .and_then(|coverage| if require_marks { coverage.check_required() } else { Ok(()) })
        }
        Command::Scene { scene, seed } => runner::seed::run(scene.to_options(seed)),
        Command::Scenes { seed } => runner::scene::run_all(seed),
        Command::Profiles { cases, first, count } => {
            runner::profiles::run(&cases, first, count, processors())
        }
        Command::Relays(runs) => {
            runner::reserved::run("relay", scenarios::relays::seed_of, &runs, processors())
        }
        Command::Drills(runs) => {
            runner::reserved::run("drill", scenarios::round_trip::drill_seed_of, &runs, processors())
        }
        Command::RoundTrips(runs) => {
            runner::reserved::run("round trip", scenarios::round_trip::seed_of, &runs, processors())
        }
        Command::SkippedHistory(runs) => runner::reserved::run(
            "skipped history",
            scenarios::round_trip::skipped_history::seed_of,
            &runs,
            processors(),
        ),
        Command::Machines(runs) => runner::reserved::run(
            "disturbed machine",
            runner::two_fleets::machines_seed_of,
            &runs,
            processors(),
        ),
        Command::TwoFleets(runs) => {
            runner::reserved::run("second fleet", runner::two_fleets::seed_of, &runs, processors())
        }
        Command::Waves(runs) => runner::reserved::run(
            "migration in waves",
            scenarios::round_trip::waves::seed_of,
            &runs,
            processors(),
        ),
        Command::Ordered(runs) => runner::reserved::run(
            "link with ordered offsets",
            scenarios::ordered::seed_of,
            &runs,
            processors(),
        ),
        Command::Company(runs) => {
            runner::reserved::run("company", scenarios::company::seed_of, &runs, processors())
        }
        Command::Splits(runs) => {
            runner::reserved::run("split", scenarios::splits::seed_of, &runs, processors())
        }
        Command::Paths(runs) => {
            runner::reserved::run("failed path", scenarios::splits::paths_seed_of, &runs, processors())
        }
        Command::Cuts(runs) => {
            runner::reserved::run("link with consistent cuts", scenarios::cuts::seed_of, &runs, processors())
        }
        Command::LongTransactions(runs) => runner::reserved::run(
            "cut of long transactions",
            scenarios::cuts::long_seed_of,
            &runs,
            processors(),
        ),
        Command::Meta { seed, count } => runner::swarm::check_determinism(seed, count),
        Command::Replay { seeds } => runner::swarm::replay(&seeds),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
