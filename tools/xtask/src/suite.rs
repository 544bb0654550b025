//! `cargo xtask test`: the suite, in three tiers. No tier changes anything outside the checkout and the caches.
//!
//! The cheap checks run first, and the first step that fails ends the run. The first two tiers use fixed seeds, so
//! their result depends only on the sources. Each of them lints and builds one feature set. The third tier consists of
//! [parts](crate::parts), and also searches with a fresh seed.

use std::thread;

use anyhow::{Context, Result};
use clap::builder::FalseyValueParser;

use crate::build::{self, Features, Profile};
use crate::inputs::Snapshot;
use crate::nextest::{self, Run, Tests};
use crate::progress::Progress;
use crate::runner::Runner;
use crate::step::{Build, Step, simulations};
use crate::{exec, fresh_seed, full, released, reports, setup, sim};

/// The seed of the first two tiers.
const FIXED_SEED: u64 = 1;

/// Each tier includes the checks of those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    Local,
    Kafka,
    Full,
    Nightly,
}

/// The checks that each tier adds, and its command.
const ADDITIONS: [(Tier, &str); 3] = [
    (
        Tier::Kafka,
        "real Kafka, `lockstep verify`, the console in a browser, deploy/ and the linters of \
         other languages: cargo xtask test --kafka",
    ),
    (
        Tier::Full,
        "the long tests on Kafka, upgrades from the releases, other brokers, the chart on a Kubernetes API \
         server, the long simulation, the packages, the other feature set and the API documentation: cargo xtask test --full",
    ),
    (
        Tier::Nightly,
        "the soak, planted bugs, coverage marks, dependency rules and the container image: cargo xtask nightly",
    ),
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Also run a short test of every feature on real Kafka. `cargo xtask setup` installs what this needs
    #[arg(long, env = "XTASK_KAFKA", value_parser = FalseyValueParser::new())]
    kafka: bool,
    /// Start a new full check, and run all its parts. This takes hours on two cores
    #[arg(long)]
    full: bool,
    /// Run what these parts of the full check still need. `cargo xtask parts` lists them
    #[arg(long = "part", value_name = "NAME", num_args = 1..)]
    parts: Vec<String>,
    /// Keep the previous run's seed, and skip the steps and tests that have passed with the same sources
    #[arg(long = "continue", conflicts_with = "seed")]
    resume: bool,
    /// The seed of the tests [default: 1, a random one with --full, and that of the full check with --part]
    #[arg(long)]
    seed: Option<u64>,
}

impl Arguments {
    /// Returns the seed and the passes with which the run begins.
    fn progress(&self) -> Result<Progress> {
        if !self.parts.is_empty() {
            let mut progress = full::current_progress()?;
            progress.seed = self.seed.unwrap_or(progress.seed);
            return Ok(progress);
        }
        if self.full && self.resume {
            return full::current_progress();
        }
        if self.full {
            return Ok(Progress::new(full::progress_file()?, self.seed.unwrap_or_else(fresh_seed)));
        }
        let file = reports::folder()?.join("test-progress.json");
        if self.resume {
            return Progress::read(file)?.context("no run is recorded. Start one without --continue");
        }
        Ok(Progress::new(file, self.seed.unwrap_or(FIXED_SEED)))
    }
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let progress = arguments.progress()?;
    if arguments.full || !arguments.parts.is_empty() {
        return full::run(&arguments.parts, progress);
    }
    let tier = if arguments.kafka { Tier::Kafka } else { Tier::Local };
    setup::require(tier)?;
    let command = if arguments.kafka { "cargo xtask test --kafka" } else { "cargo xtask test" };
    let hint = format!(
        "`{command} --seed {}` repeats this run, and `{command} --continue` continues it",
        progress.seed
    );
    eprintln!("{hint}");
    let runner = Runner::new(Snapshot::read()?, progress)?;
    let outcome =
        runner.measure(command, || if arguments.kafka { run_kafka(&runner) } else { run_local(&runner) });
    eprintln!("\nMinutes:\n{}\n", runner.minutes());
    outcome.inspect_err(|_| eprintln!("{hint}"))?;
    print_left_out(tier, &runner);
    Ok(())
}

/// Ends a run without a failure. It names the checks that could not run, and those of the longer tiers.
pub fn print_left_out(tier: Tier, runner: &Runner) {
    let mut left_out = runner.left_out();
    left_out.dedup();
    left_out.extend(ADDITIONS.iter().filter(|(from, _)| *from > tier).map(|(_, text)| (*text).to_owned()));
    eprintln!("All steps of this run passed. It left out:\n- {}", left_out.join("\n- "));
}

/// Runs the named Kafka modules, or all modules that need no released binary.
pub fn run_kafka_modules(names: &[String], seed: Option<u64>, profile: Profile) -> Result<()> {
    nextest::check_modules(names)?;
    setup::require(if names.is_empty() { Tier::Full } else { Tier::Kafka })?;
    setup::download_kafka()?;
    let lockstep = &build::for_kafka(profile)?;
    let upgrades = released::are_needed_by(names);
    let released = upgrades.then(|| released::binaries(&released::COMMITS)).transpose()?;
    let run =
        Run { tests: Tests::Modules(names), profile, lockstep, seed: seed.unwrap_or(FIXED_SEED), released };
    let outcome = exec::run(&mut run.command(&[])?);
    if outcome.is_err() && matches!(profile, Profile::Dev) {
        eprintln!(
            "This build is too slow for the tests of throughput. Add --optimised if one of them has failed."
        );
    }
    outcome?;
    if let Some(modules) = nextest::unavailable().filter(|_| names.is_empty()) {
        eprintln!("This run left out {modules}");
    }
    Ok(())
}

fn run_local(runner: &Runner) -> Result<()> {
    compile(runner, Features::Plain)?;
    test_without_kafka(runner, Features::Plain)
}

fn run_kafka(runner: &Runner) -> Result<()> {
    let features = Features::Librdkafka;
    // The downloads and the other linters share the machine with the compiler, which has no deadline.
    beside(
        || setup::download_kafka().and_then(|()| runner.run(&[Step::OtherLinters])),
        || compile(runner, features),
    )?;
    test_without_kafka(runner, features)?;
    beside(
        || runner.run(&simulations(Build::Dev(features), &sim::BESIDE_KAFKA)),
        || runner.run(&[Step::DeployFiles, Step::ApiCompatibility, Step::BrokerTests, Step::EveryFeature]),
    )
}

fn compile(runner: &Runner, features: Features) -> Result<()> {
    runner.run(&[Step::Format, Step::Clippy(features)])?;
    runner.build(Build::Dev(features))
}

fn test_without_kafka(runner: &Runner, features: Features) -> Result<()> {
    beside(
        || runner.run(&simulations(Build::Dev(features), &sim::SHORT)),
        || runner.run(&[Step::ToolTests(features), Step::CrateTests(features), Step::Demo(features)]),
    )
}

/// Runs `work`, which leaves a core partly idle, and `background` at a low priority beside it.
fn beside<T>(background: impl FnOnce() -> Result<()> + Send, work: impl FnOnce() -> Result<T>) -> Result<T> {
    thread::scope(|scope| {
        let background = scope.spawn(|| exec::at_low_priority(background));
        match (work(), background.join().expect("the background work does not panic")) {
            (outcome, Ok(())) => outcome,
            (Ok(_), Err(error)) => Err(error),
            (Err(first), Err(second)) => Err(first).context(format!("{second:#}\nalso")),
        }
    })
}
