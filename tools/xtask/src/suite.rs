//! `cargo xtask test`: the suite, in three tiers. No tier changes anything outside the checkout and the package caches.
//!
//! The cheap checks run first, and the first step that fails ends the run. The first two tiers use fixed seeds, so
//! their result depends only on the sources. `--full` also searches with a fresh seed.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::build::{self, LIBRDKAFKA, Profile};
use crate::nextest::{self, Run, Tests};
use crate::progress::Progress;
use crate::{check, deploy, dist, exec, fresh_seed, linters, released, reports, setup, sim, sources};

/// The seed of the first two tiers.
const FIXED_SEED: u64 = 1;
/// This limit covers the demo's start, its duration and its final comparison on a busy machine.
const DEMO_LIMIT: Duration = Duration::from_secs(180);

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
        "real Kafka, `lockstep verify`, the console in a browser, deploy/, the release archive and the linters of \
         other languages: cargo xtask test --kafka",
    ),
    (
        Tier::Full,
        "the long tests on Kafka, upgrades from the releases, other brokers, the chart on a Kubernetes API \
         server, the long simulation and the API documentation: cargo xtask test --full",
    ),
    (
        Tier::Nightly,
        "the soak, planted bugs, coverage marks, dependency rules and the container image: cargo xtask nightly",
    ),
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Also run a short test of every feature on real Kafka. `cargo xtask setup` installs what this needs
    #[arg(long)]
    kafka: bool,
    /// Run every test, including the upgrade from each release. This takes hours on two cores
    #[arg(long)]
    full: bool,
    /// Skip the steps and tests that passed in the previous run, and keep its seed
    #[arg(long = "continue", conflicts_with = "seed")]
    resume: bool,
    /// The seed of the tests [default: 1, or a random one with --full]
    #[arg(long)]
    seed: Option<u64>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let (tier, flag) = match arguments {
        Arguments { full: true, .. } => (Tier::Full, "--full "),
        Arguments { kafka: true, .. } => (Tier::Kafka, "--kafka "),
        _ => (Tier::Local, ""),
    };
    setup::require(tier)?;
    let (file, sources) = (reports::folder()?.join("test-progress.json"), sources::checksum()?);
    let seed = arguments.seed.unwrap_or_else(|| if arguments.full { fresh_seed() } else { FIXED_SEED });
    let progress = if arguments.resume {
        Progress::resume(file, sources)
    } else {
        Progress::start(file, sources, seed)
    }?;
    let hint = format!(
        "`cargo xtask test {flag}--seed {}` repeats this run, and `cargo xtask test {flag}--continue` continues it",
        progress.seed()
    );
    eprintln!("{hint}");
    let outcome = run_steps(tier, &progress);
    eprintln!("\nMinutes:\n{}\n", progress.minutes());
    let mut left_out = outcome.inspect_err(|_| eprintln!("{hint}"))?;
    if let outdated @ 1.. = progress.outdated() {
        left_out
            .push(format!("{outdated} steps and tests, which passed before the sources were last changed"));
    }
    left_out.extend(ADDITIONS.iter().filter(|(from, _)| *from > tier).map(|(_, text)| (*text).to_owned()));
    eprintln!("All steps passed. This run left out:\n- {}", left_out.join("\n- "));
    Ok(())
}

/// Runs the named Kafka modules, or all modules that need no released binary.
pub fn run_kafka_modules(names: &[String], seed: Option<u64>, profile: Profile) -> Result<()> {
    nextest::check_modules(names)?;
    setup::require(if names.is_empty() { Tier::Full } else { Tier::Kafka })?;
    setup::download_kafka()?;
    let lockstep = &build::for_kafka(profile)?;
    let upgrades = names.iter().any(|name| name == released::UPGRADE_MODULE);
    let released = upgrades.then(|| released::binaries(&released::COMMITS)).transpose()?;
    let run =
        Run { tests: Tests::Modules(names), profile, lockstep, seed: seed.unwrap_or(FIXED_SEED), released };
    exec::run(&mut run.command(&[])?)?;
    if let Some(modules) = nextest::unavailable().filter(|_| names.is_empty()) {
        eprintln!("This run left out {modules}");
    }
    Ok(())
}

/// Returns the checks of the tier that cannot run on this machine.
fn run_steps(tier: Tier, progress: &Progress) -> Result<Vec<String>> {
    run_local(tier, progress)?;
    if tier == Tier::Local {
        return Ok(Vec::new());
    }
    let lockstep = &beside(setup::download_kafka, || {
        progress.step("clippy with librdkafka", || check::lints(&LIBRDKAFKA))?;
        progress.measure("build with librdkafka", || build::for_kafka(Profile::Dev))
    })?;
    progress.step("other linters", linters::run)?;
    let mut left_out = progress.measure("deploy files", || deploy::check(lockstep))?;
    progress.step("release archive", || dist::rehearse(lockstep))?;
    let run =
        Run { tests: Tests::Crates, profile: Profile::Dev, lockstep, seed: progress.seed(), released: None };
    progress.step("crate tests with librdkafka", || exec::run(&mut run.command(&[])?))?;
    if tier == Tier::Kafka {
        beside(
            || simulate(&Profile::Dev.binary("sim")?, &sim::BESIDE_KAFKA, progress),
            || run_recorded("every feature", &Run { tests: Tests::Features, ..run }, progress),
        )?;
    } else {
        run_full(progress)?;
        left_out.extend(nextest::unavailable());
    }
    Ok(left_out)
}

fn run_local(tier: Tier, progress: &Progress) -> Result<()> {
    progress.step("format", check::format)?;
    progress.step("clippy", || check::lints(&[]))?;
    let tests = progress.measure("build", build::unit_tests)?;
    let (lockstep, simulation) = (Profile::Dev.binary("lockstep")?, Profile::Dev.binary("sim")?);
    // The full simulation includes the short one.
    let runs = if tier == Tier::Full { &[][..] } else { &sim::SHORT };
    beside(
        || simulate(&simulation, runs, progress),
        || {
            progress.step("unit tests", || check::run_tests(&tests))?;
            // The demo fails unless its mirror has every record of its source.
            let demo = ["demo", "--for", "10s"];
            progress.step("demo", || exec::run_within(Command::new(&lockstep).args(demo), DEMO_LIMIT))
        },
    )
}

fn run_full(progress: &Progress) -> Result<()> {
    progress.step("API documentation", check::docs)?;
    progress.step("linters find mistakes", linters::check_samples)?;
    let profile = Profile::Optimised;
    let (lockstep, simulation) = progress
        .measure("optimised build", || Ok((build::for_kafka(profile)?, build::simulation(&LIBRDKAFKA)?)))?;
    let released = Some(progress.measure("released versions", || released::binaries(&released::COMMITS))?);
    let run =
        Run { tests: Tests::Modules(&[]), profile, lockstep: &lockstep, seed: progress.seed(), released };
    beside(
        || simulate(&simulation, &sim::full(progress.seed()), progress),
        || run_recorded("all tests on Kafka", &run, progress),
    )?;
    progress.step("release build", dist::write_release)
}

fn simulate(binary: &Path, runs: &[impl AsRef<str>], progress: &Progress) -> Result<()> {
    let mut runs = runs.iter().map(AsRef::as_ref);
    runs.try_for_each(|run| progress.step(&format!("sim {run}"), || sim::run_limited(binary, run)))
}

/// Runs the tests that have not passed yet, and records each pass at once.
fn run_recorded(step: &str, run: &Run<'_>, progress: &Progress) -> Result<()> {
    progress.step(step, || {
        let prefix = format!("{step}/");
        let record = |test: &str| progress.record(&format!("{prefix}{test}"));
        let mut command = run.command(&progress.passed(&prefix))?;
        let passed = exec::follow(&mut command, |line| nextest::passed_test(line).map_or(Ok(()), record))?;
        ensure!(passed, "the summary above lists the tests that failed");
        Ok(())
    })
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
