//! `cargo xtask nightly`: every test, and the search for new failures.
//!
//! It first runs the [steps](single_steps) that need one run. It then repeats the tests on real Kafka, in all variants
//! and with new seeds, until the time is up. The simulation then runs for half as long. It also runs the soak and the
//! company, and checks the planted bugs, the dependency rules and the container image. A failure does not end the run.
//! The log in `target/reports/` has each outcome and the output of the repeated tests.

use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use harness::support::scenario::{ALL_VARIANTS_VARIABLE, KILLS_VARIABLE};

use crate::build::Features::{Librdkafka, Plain};
use crate::build::{self, Profile};
use crate::nextest::{self, Run, Tests};
use crate::progress::Progress;
use crate::reports::{self, utc};
use crate::runner::Runner;
use crate::step::{Build, Step, simulations};
use crate::suite::Tier;
use crate::{checkouts, company, deploy, exec, fresh_seed, mutants, parts, released, setup, sim};

/// Runs `modules` on the test build, or everything on the release build if `modules` is empty.
pub fn run(minutes: u64, kills: u32, modules: &[String]) -> Result<()> {
    let is_whole = modules.is_empty();
    nextest::check_modules(modules)?;
    setup::require(if is_whole { Tier::Nightly } else { Tier::Kafka })?;
    setup::download_kafka()?;
    let profile = Profile::Optimised;
    let lockstep = &if is_whole { build::release_lockstep() } else { build::for_kafka(profile) }?;
    let upgrades = is_whole || released::is_needed_by(modules);
    let released = upgrades.then(released::binary).transpose()?;
    let path = reports::folder()?.join(format!("nightly-{}.log", utc("%Y%m%dT%H%MZ")?));
    let log = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let append = |line: &str| writeln!(&log, "{line}").context("write the log");
    append(&format!("commit {}, {minutes} minutes, {kills} kills", checkouts::describe_head()?))?;

    let (mut summary, mut failures) = (Vec::new(), 0);
    let mut note = |step: &str, outcome: Result<&str>| {
        failures += u32::from(outcome.is_err());
        let line = outcome
            .map_or_else(|error| format!("{step}: FAILED: {error:#}"), |word| format!("{step}: {word}"));
        append(&line).map(|()| summary.push(line))
    };
    let passed = |outcome: Result<()>| outcome.map(|()| "passed");
    let on_kafka = |modules: &[String], seed: u64| {
        let run =
            Run { tests: Tests::AllVariants(modules), profile, lockstep, seed, released: released.clone() };
        let mut command = run.command(&[])?;
        command.env(ALL_VARIANTS_VARIABLE, "1").env(KILLS_VARIABLE, kills.to_string());
        anyhow::Ok(exec::follow(&mut command, append)?.then_some("passed").context("see the log"))
    };
    if is_whole {
        let seed = fresh_seed();
        let runner = Runner::new(Progress::new(reports::folder()?.join("nightly-progress.json"), seed))?;
        for step in single_steps(seed)? {
            let earlier = runner.left_out().len();
            let outcome = runner.run(std::slice::from_ref(&step));
            let word = match &runner.left_out()[earlier..] {
                [] => "passed".to_owned(),
                left_out => format!("NOT CHECKED: {}", left_out.join("; ")),
            };
            note(&step.name(seed), outcome.map(|()| word.as_str()))?;
        }
    }
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(minutes * 60) {
        let seed = fresh_seed();
        note(&format!("Kafka with seed {seed}"), on_kafka(modules, seed)?)?;
    }
    if is_whole {
        // The soak mounts a file system, which needs the same privilege as a network namespace.
        if let Some(modules) = nextest::unavailable() {
            note(&format!("the soak and {modules}"), Ok("NOT CHECKED"))?;
        } else {
            let seed = fresh_seed();
            note(&format!("soak with seed {seed}"), on_kafka(&[nextest::SOAK_MODULE.into()], seed)?)?;
        }
        note("company", passed(company::run(&company::Arguments::parse_from(["company"]))))?;
        note("simulation", passed(sim::run_nightly(minutes.div_ceil(2))))?;
        note("planted bugs", passed(mutants::run(&mutants::Arguments::parse_from(["mutants"]))))?;
        let mut deny = exec::in_workspace(setup::tool("cargo-deny")?);
        note("dependency rules", passed(exec::run(deny.args(["--workspace", "--all-features", "check"]))))?;
        note("container image", deploy::check_image(deploy::RELEASE))?;
    }
    eprintln!("\n{}\nlog: {}", summary.join("\n"), path.display());
    ensure!(failures == 0, "{failures} steps failed");
    Ok(())
}

/// Returns the steps of all tiers that the rounds on Kafka do not cover, and the steps that no tier has. Steps of the
/// same build are next to each other.
fn single_steps(seed: u64) -> Result<Vec<Step>> {
    let mut steps = vec![
        Step::Format,
        Step::Clippy(Librdkafka),
        Step::Clippy(Plain),
        Step::ApiDocumentation,
        Step::OtherLinters,
        Step::LinterSamples,
        Step::ReleaseArchive,
        Step::LongCrateTests(Plain),
    ];
    for features in [Plain, Librdkafka] {
        steps.extend([Step::ToolTests(features), Step::QuickCrateTests(features), Step::Demo(features)]);
    }
    steps.extend([Step::DeployFiles, Step::ApiCompatibility]);
    for mut step in parts::all()?.into_iter().flat_map(|part| part.steps) {
        if let Step::Modules { modules, .. } = &mut step {
            // The rounds have all other modules.
            modules.retain(|module| nextest::needs_sandbox(module));
            if modules.is_empty() {
                continue;
            }
        }
        steps.push(step);
    }
    steps.extend(simulations(Build::Optimised, &[&sim::SHORT[..], &sim::BESIDE_KAFKA].concat()));
    steps.extend(simulations(Build::Optimised, &sim::search(seed)));
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_run_has_the_full_check_and_all_that_it_leaves_out() {
        let mut wanted = vec![Step::ApiDocumentation, Step::LinterSamples, Step::ReleaseArchive];
        wanted.extend([Step::OtherLinters, Step::DeployFiles, Step::ApiCompatibility]);
        for features in [Plain, Librdkafka] {
            let kinds = [Step::ToolTests, Step::QuickCrateTests, Step::LongCrateTests, Step::Demo];
            wanted.extend(kinds.map(|step| step(features)));
        }
        wanted.extend(simulations(Build::Optimised, &sim::search(7)));
        wanted.extend(parts::all().unwrap().into_iter().flat_map(|part| part.steps));

        let steps = single_steps(7).unwrap();
        let is_in_rounds = |module: &String| !nextest::needs_sandbox(module);
        for step in wanted {
            let is_repeated =
                matches!(&step, Step::Modules { modules, .. } if modules.iter().all(is_in_rounds));
            assert_eq!(
                steps.iter().filter(|found| **found == step).count(),
                usize::from(!is_repeated),
                "{step:?}"
            );
        }
    }
}
