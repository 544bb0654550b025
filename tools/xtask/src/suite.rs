//! `cargo xtask test`: the suite, in three tiers. Without `--setup`, no tier changes anything outside the checkout and
//! the caches.
//!
//! The first step that fails ends the run. The first two tiers use fixed seeds, so their result depends only on the
//! sources. Each of them builds one feature set, and has a budget of minutes. The third tier consists of
//! [parts](crate::parts), and draws a fresh seed for its tests on Kafka.

use std::thread;

use anyhow::{Context, Result};
use clap::builder::FalseyValueParser;
use harness::workspace_root;

use crate::build::{self, Features, Profile};
use crate::nextest::{self, Run, Tests};
use crate::progress::Progress;
use crate::runner::Runner;
use crate::step::{Build, Step, simulations};
use crate::{checkouts, exec, fresh_seed, full, released, reports, setup, sim};

/// The seed of the first two tiers.
const FIXED_SEED: u64 = 1;
/// The first tier should take this long on two cores, after the demo has been built.
const LOCAL_BUDGET_MINUTES: f32 = 10.0;
/// The second tier should take this long on two cores, in a fresh clone.
const KAFKA_BUDGET_MINUTES: f32 = 35.0;

/// Each tier needs the programs of those before it.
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
        "the format, clippy, the linters of other languages, real Kafka, `lockstep verify`, the console in a browser \
         and deploy/: cargo xtask test --kafka",
    ),
    (
        Tier::Full,
        "the long tests of the crates and on Kafka, upgrades from the releases, other brokers, systemd and \
         Kubernetes, and the long simulation: cargo xtask test --full",
    ),
    (
        Tier::Nightly,
        "all variants of the tests on Kafka, fresh seeds of the simulation, the tests of the other feature set, the API \
         documentation, the packages, the soak, planted bugs, coverage marks, dependency rules and the container image: \
         cargo xtask nightly",
    ),
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Also run the lints, and a short test of every feature on real Kafka. `cargo xtask setup` installs what this needs
    #[arg(long, env = "XTASK_KAFKA", value_parser = FalseyValueParser::new())]
    kafka: bool,
    /// First install what the tests need, like `cargo xtask setup`. With --kafka, that runs beside the compiler
    #[arg(long, env = "XTASK_SETUP", value_parser = FalseyValueParser::new())]
    setup: bool,
    /// Start a new full check, which follows --kafka before a release. This takes hours on two cores
    #[arg(long)]
    full: bool,
    /// Run these parts of the full check, also if they have passed before. `cargo xtask parts` lists them
    #[arg(long = "part", value_name = "NAME", num_args = 1..)]
    parts: Vec<String>,
    /// Keep the previous run's seed, and skip what has passed. The full check accepts the passes of earlier commits. The
    /// other tiers accept only those of the current commit, and none if a file is changed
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
            let mut progress =
                Progress::read(file)?.context("no run is recorded. Start one without --continue")?;
            // These tiers decide whether a change is sound, so no pass of other sources may count.
            progress.keep_only(checkouts::clean_commit(&workspace_root()).as_deref())?;
            return Ok(progress);
        }
        Ok(Progress::new(file, self.seed.unwrap_or(FIXED_SEED)))
    }
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let progress = arguments.progress()?;
    if arguments.full || !arguments.parts.is_empty() {
        if arguments.setup {
            setup::install(Tier::Full)?;
        }
        return full::run(&arguments.parts, progress, arguments.resume);
    }
    let tier = if arguments.kafka { Tier::Kafka } else { Tier::Local };
    let command = if arguments.kafka { "cargo xtask test --kafka" } else { "cargo xtask test" };
    let hint = format!(
        "`{command} --seed {}` repeats this run, and `{command} --continue` continues it",
        progress.seed
    );
    eprintln!("{hint}");
    let runner = Runner::new(progress)?;
    let outcome = match arguments.kafka {
        true => runner.measure(command, Some(KAFKA_BUDGET_MINUTES), || run_kafka(&runner, arguments.setup)),
        false => runner.measure(command, Some(LOCAL_BUDGET_MINUTES), || run_local(&runner)),
    };
    eprintln!("\n{}", runner.minutes());
    outcome.inspect_err(|_| eprintln!("{hint}"))?;
    print_left_out(tier, &runner);
    Ok(())
}

/// Ends a run without a failure. It names the checks that could not run, and those of the longer tiers.
pub fn print_left_out(tier: Tier, runner: &Runner) {
    let mut left_out = runner.left_out();
    left_out.dedup();
    if tier == Tier::Full {
        left_out
            .push("the lints, the quick tests, the demo and deploy/: cargo xtask test --kafka".to_owned());
    }
    left_out.extend(ADDITIONS.iter().filter(|(from, _)| *from > tier).map(|(_, text)| (*text).to_owned()));
    eprintln!("No step of this run failed. It left out:\n- {}", left_out.join("\n- "));
}

/// Runs the named Kafka modules, or all modules that need no released binary.
pub fn run_kafka_modules(names: &[String], seed: Option<u64>, profile: Profile) -> Result<()> {
    nextest::check_modules(names)?;
    setup::require(if names.is_empty() { Tier::Full } else { Tier::Kafka })?;
    setup::download_kafka()?;
    let lockstep = &build::for_kafka(profile)?;
    let released = released::binary_for(names)?;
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
    runner.build(Build::Dev(Features::Plain))?;
    test_without_kafka(runner, Features::Plain)
}

fn run_kafka(runner: &Runner, installs: bool) -> Result<()> {
    let features = Features::Librdkafka;
    if installs {
        runner.measure("install the build's packages", Some(1.0), setup::install_build_packages)?;
    } else {
        setup::require(Tier::Kafka)?;
    }
    runner.run(&[Step::Format])?;
    // These steps share the machine with the compiler, which has no deadline.
    let prepare = || {
        if installs {
            runner.measure("install the tools", Some(5.0), || setup::install(Tier::Kafka))?;
        }
        runner.measure("download Kafka", Some(5.0), setup::download_kafka)?;
        runner.run(&[Step::OtherLinters])
    };
    beside(prepare, || runner.build(Build::Dev(features)))?;
    test_without_kafka(runner, features)?;
    // The tests on Kafka mostly wait. Clippy starts after the simulations, because its lock on the build folder would keep
    // nextest from starting.
    let mut background = simulations(Build::Dev(features), &sim::BESIDE_KAFKA);
    background.push(Step::Clippy(features));
    // No other step of this tier compiles the features that the README's commands use.
    background.push(Step::Clippy(Features::Plain));
    beside(
        || runner.run(&background),
        || runner.run(&[Step::DeployFiles, Step::ApiCompatibility, Step::BrokerTests, Step::EveryFeature]),
    )
}

fn test_without_kafka(runner: &Runner, features: Features) -> Result<()> {
    beside(
        || runner.run(&simulations(Build::Dev(features), &sim::SHORT)),
        || runner.run(&[Step::ToolTests(features), Step::QuickCrateTests(features), Step::Demo(features)]),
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
