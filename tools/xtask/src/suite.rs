//! `cargo xtask test`: the checks that a change must pass. They need a Rust toolchain, a JDK and Maven.
//!
//! The cheap checks run first, and the first step that fails ends the run. The default run uses fixed seeds,
//! so its result depends only on the commit. `--full` runs every test and also searches with a fresh seed.

use std::path::Path;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::build::Binaries;
use crate::kafka_tests::{KafkaTests, Queue};
use crate::{check, checkouts, deploy, dist, exec, fresh_seed, prerequisites, released, secured, sim};

/// The seed of the default run.
const FIXED_SEED: u64 = 1;
/// The module that covers the main features on one pair of clusters.
const CORE: &str = "core";
/// How many of the other Kafka modules a default run adds.
const ROTATING_MODULES: usize = 3;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Run every test, including the upgrade from each release. This takes over an hour
    #[arg(long)]
    full: bool,
    /// The seed of the tests [default: 1, or a random one with --full]
    #[arg(long)]
    seed: Option<u64>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let full = arguments.full;
    let seed = arguments.seed.unwrap_or_else(|| if full { fresh_seed() } else { FIXED_SEED });
    let repeat =
        format!("to repeat this run: cargo xtask test {}--seed {seed}", if full { "--full " } else { "" });
    eprintln!("{repeat}");
    let mut timings = Timings::default();
    let outcome = run_steps(full, seed, &mut timings);
    eprintln!("\nminutes: {}", timings.0.join(", "));
    outcome.context(repeat)
}

/// Runs the named Kafka modules, or all modules that need no released binary.
pub fn run_kafka_modules(names: &[String], seed: Option<u64>) -> Result<()> {
    prerequisites::ensure_all()?;
    let binaries = Binaries::build()?;
    let mut tests = KafkaTests::new(binaries.kafka_tests, binaries.lockstep, seed.unwrap_or(FIXED_SEED))?;
    if names.iter().any(|name| name == released::UPGRADE_MODULE) {
        tests = tests.with_upgrade_from(released::binaries(&released::COMMITS)?);
    }
    let names = if names.is_empty() { tests.names() } else { names.iter().map(String::as_str).collect() };
    let queue = Queue::new(&tests, names)?;
    run_beside(&queue, || Ok(()))
}

fn run_steps(full: bool, seed: u64, timings: &mut Timings) -> Result<()> {
    check::format()?;
    prerequisites::ensure_programs()?;
    thread::scope(|scope| {
        let downloads = scope.spawn(prerequisites::ensure_kafka);
        timings
            .measure("lints", || check::lints().and_then(|()| if full { check::docs() } else { Ok(()) }))?;
        downloads.join().expect("the download thread does not panic")
    })?;
    let binaries = timings.measure("builds", Binaries::build_with_unit_tests)?;
    timings.measure("unit tests", check::unit_tests)?;
    timings.measure("deploy files", || deploy::check(&binaries.lockstep))?;
    timings.measure("release archive", || {
        if full { dist::write_release() } else { dist::rehearse(&binaries.lockstep) }
    })?;

    let mut tests = KafkaTests::new(binaries.kafka_tests, binaries.lockstep, seed)?;
    if full {
        let released = timings.measure("released versions", || released::binaries(&released::COMMITS))?;
        tests = tests.with_upgrade_from(released);
    }
    let names = if full { tests.names() } else { default_modules(tests.names(), &checkouts::head()?) };
    eprintln!("\nKafka modules: {}", names.join(", "));
    let queue = Queue::new(&tests, names)?;
    let queue = if full { queue } else { queue.stop_at_first_failure() };
    let simulation: &Path = &binaries.simulation;
    timings.measure("simulation and Kafka", || {
        run_beside(&queue, || if full { sim::run_full(simulation, seed) } else { sim::run_short(simulation) })
    })?;
    timings.measure("TLS and SASL client", secured::run)
}

/// Runs the queue on two threads, and `other` at a low priority beside them.
///
/// Two Kafka tests leave half of two cores idle. When `other` has ended, there is room for a third test.
fn run_beside(queue: &Queue<'_>, other: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    let outcomes = thread::scope(|scope| {
        let second = scope.spawn(|| queue.work());
        let third = scope.spawn(|| {
            let outcome = exec::at_low_priority(other).inspect_err(|_| queue.note_failure());
            outcome.and(queue.work())
        });
        let join = |thread: thread::ScopedJoinHandle<'_, _>| thread.join().expect("a worker does not panic");
        [queue.work(), join(second), join(third)]
    });
    let errors = outcomes.into_iter().chain([queue.outcome()]).filter_map(Result::err);
    let errors: Vec<String> = errors.map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Returns the core module and a few others. The commit's hash selects the others, so that successive
/// commits cover all of them.
fn default_modules<'a>(mut names: Vec<&'a str>, commit: &str) -> Vec<&'a str> {
    names.retain(|name| *name != CORE);
    // CRC is linear, so it would only ever give a few orders. The multiplication mixes its bits.
    let hash = |text: &str| u64::from(crc32c::crc32c(text.as_bytes()));
    names.sort_by_key(|name| hash(name).wrapping_mul(hash(commit) << 32 | hash(commit) | 1));
    [CORE].into_iter().chain(names.into_iter().take(ROTATING_MODULES)).collect()
}

/// The duration of each step that has run.
#[derive(Default)]
struct Timings(Vec<String>);

impl Timings {
    fn measure<T>(&mut self, name: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
        let started = Instant::now();
        let outcome = step();
        self.0.push(format!("{name} {:.1}", started.elapsed().as_secs_f32() / 60.0));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_commit_runs_the_core_and_successive_commits_run_every_module() {
        let names: Vec<String> =
            (0..60).map(|number| format!("module_{number}")).chain([CORE.into()]).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut covered = BTreeSet::new();
        for commit in
            (0..300_u64).map(|number| format!("{:040x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        {
            let chosen = default_modules(names.clone(), &commit);
            assert_eq!(chosen, default_modules(names.clone(), &commit));
            assert_eq!((chosen[0], chosen.len()), (CORE, 1 + ROTATING_MODULES));
            covered.extend(chosen);
        }
        assert_eq!(covered.len(), names.len());
    }
}
