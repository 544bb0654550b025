//! `cargo xtask test`: everything a change must pass, from nothing but a Rust toolchain, a JDK and Maven.

use std::path::Path;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use rand::Rng;

use crate::build::{self, Tested};
use crate::exec;
use crate::on_kafka::{OnKafka, Queue};
use crate::{check, deploy, prerequisites, secured, sim};

pub fn run(seed: Option<u64>) -> Result<()> {
    let seed = seed.unwrap_or_else(fresh_seed);
    eprintln!("seed {seed}; to repeat this run: cargo xtask test --seed {seed}");
    let steps = Steps { begun: Instant::now(), over: Mutex::default() };
    let outcome = run_steps(seed, &steps);
    eprintln!("\nseed {seed}, minutes: {}", steps.told());
    outcome.with_context(|| format!("to repeat this run: cargo xtask test --seed {seed}"))
}

fn run_steps(seed: u64, steps: &Steps) -> Result<()> {
    check::format()?;
    prerequisites::ensure_programs()?;
    let built = thread::scope(|scope| {
        let kafka = scope.spawn(prerequisites::ensure_kafka);
        let built = Tested::build();
        kafka.join().expect("it never panics").and(built)
    })?;
    steps.over("builds");
    let on_kafka = OnKafka::new(built.on_kafka, built.lockstep.clone(), seed)?;
    let tests = Queue::new(&on_kafka);
    // Two tests on Kafka leave half of two processors idle. What needs no Kafka and has no time limits is done
    // meanwhile, and when that is over there is room for a third.
    let outcome = thread::scope(|scope| {
        let others = scope.spawn(|| {
            let checked = exec::aside(|| checks(&built.simulation, &built.lockstep, seed));
            steps.over("checks beside the tests");
            all([checked, tests.work()])
        });
        let second = scope.spawn(|| tests.work());
        let tested = tests.work();
        all([tested, second.join().expect("it never panics"), others.join().expect("they never panic")])
    });
    steps.over("tests on Kafka");
    let secured = secured::run();
    steps.over("the client on a secured broker");
    let units = check::units();
    steps.over("unit tests");
    all([outcome, tests.outcome(), secured, units])
}

/// Side by side, as much of each uses only one processor.
fn checks(simulation: &Path, lockstep: &Path, seed: u64) -> Result<()> {
    thread::scope(|scope| {
        let simulated = scope.spawn(|| sim::run_some(simulation, seed));
        let checked = all([check::lints(), build::unit_tests().map(drop), deploy::check(lockstep)]);
        all([checked, simulated.join().expect("it never panics")])
    })
}

/// How long after the beginning each was over.
struct Steps {
    begun: Instant,
    over: Mutex<Vec<String>>,
}

impl Steps {
    fn over(&self, step: &str) {
        let minutes = self.begun.elapsed().as_secs_f32() / 60.0;
        self.over.lock().expect("no panic while held").push(format!("{step} {minutes:.0}"));
    }

    fn told(&self) -> String {
        self.over.lock().expect("no panic while held").join(", ")
    }
}

/// Whether all went well; if not, why for each.
fn all<const N: usize>(outcomes: [Result<()>; N]) -> Result<()> {
    let failures: Vec<String> =
        outcomes.into_iter().filter_map(Result::err).map(|why| format!("{why:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Short enough to be typed again.
pub fn fresh_seed() -> u64 {
    rand::rng().random_range(1..1_000_000_000)
}
