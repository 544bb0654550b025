//! Runs steps. It builds what a step needs, skips what has passed with the same inputs, and measures the rest.

use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::support::scenario::BOTH_VERSIONS_VARIABLE;

use crate::build::{self, Profile, TestBinary};
use crate::crate_tests::{self, Selection};
use crate::inputs::{Inputs, Snapshot, module_of_test};
use crate::minutes::Minutes;
use crate::nextest::{self, Run, Tests};
use crate::progress::Progress;
use crate::step::{Build, Step};
use crate::{check, deploy, dist, exec, linters, openapi, released, setup, sim};

/// This limit covers the demo's start, its duration and its final comparison on a busy machine.
const DEMO_LIMIT: Duration = Duration::from_secs(180);

/// Several threads can share a runner, as long as their steps need the same build.
pub struct Runner {
    sources: Snapshot,
    seed: u64,
    progress: Mutex<Progress>,
    /// Both feature sets write the same programs, so only the last build is usable.
    last_build: Mutex<LastBuild>,
    minutes: Mutex<Minutes>,
    left_out: Mutex<Vec<String>>,
    check_available: fn(&str) -> Result<()>,
}

#[derive(Default)]
struct LastBuild {
    kind: Option<Build>,
    tests: Vec<TestBinary>,
}

impl Runner {
    pub fn new(sources: Snapshot, mut progress: Progress) -> Result<Runner> {
        progress.save()?;
        Ok(Runner {
            sources,
            seed: progress.seed,
            progress: Mutex::new(progress),
            last_build: Mutex::default(),
            minutes: Mutex::default(),
            left_out: Mutex::default(),
            check_available: nextest::check_available,
        })
    }

    /// Runs the steps until one fails. A step that left a check out is not recorded as passed.
    pub fn run(&self, steps: &[Step]) -> Result<()> {
        for step in steps {
            let name = step.name(self.seed);
            let checksum = step.checksum(&self.sources);
            if lock(&self.progress).has_passed(&name, checksum) {
                eprintln!("> {name}: passed earlier with the same sources");
                continue;
            }
            if let Some(build) = step.build() {
                self.build(build)?;
            }
            let left_out = self.measure(&name, step.budget_minutes(), || self.perform(step))?;
            if left_out.is_empty() {
                lock(&self.progress).record(&name, checksum)?;
            }
            lock(&self.left_out).extend(left_out);
        }
        Ok(())
    }

    pub fn build(&self, build: Build) -> Result<()> {
        let mut last = lock(&self.last_build);
        if last.kind == Some(build) {
            return Ok(());
        }
        last.kind = None;
        last.tests = self.measure(&build.name(), build.budget_minutes(), || match build {
            Build::Dev(features) => build::unit_tests(features),
            Build::Optimised => build::optimised(),
        })?;
        last.kind = Some(build);
        Ok(())
    }

    /// Runs `work`, and adds its duration to [`minutes`](Self::minutes).
    pub fn measure<T>(
        &self,
        name: &str,
        budget_minutes: Option<f32>,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let started = Instant::now();
        let outcome = work().with_context(|| format!("'{name}' failed"));
        lock(&self.minutes).add(name, started.elapsed(), budget_minutes);
        outcome
    }

    /// Returns the table of the steps that this process has run.
    pub fn minutes(&self) -> String {
        lock(&self.minutes).to_string()
    }

    /// Returns the checks that could not run on this machine.
    pub fn left_out(&self) -> Vec<String> {
        lock(&self.left_out).clone()
    }

    /// Returns the step's checks that cannot run on this machine.
    fn perform(&self, step: &Step) -> Result<Vec<String>> {
        let mut left_out = Vec::new();
        match step {
            Step::Format => check::format()?,
            Step::Clippy(features) => check::lints(*features)?,
            Step::ApiDocumentation => check::docs()?,
            Step::OtherLinters => linters::run()?,
            Step::LinterSamples => linters::check_samples()?,
            Step::ToolTests(_) => self.run_crate_tests(step, Selection::Tools)?,
            Step::QuickCrateTests(_) => self.run_crate_tests(step, Selection::Quick)?,
            Step::CrateTests(_) => self.run_crate_tests(step, Selection::Unoptimised)?,
            Step::RequestBudgets => self.run_crate_tests(step, Selection::RequestBudgets)?,
            Step::BrokerTests => exec::run(&mut self.nextest(step, Tests::Crates, &[])?)?,
            Step::Demo(_) => {
                // The demo fails unless its mirror has every record of its source.
                let mut demo = Command::new(Profile::Dev.binary("lockstep")?);
                exec::run_within(demo.args(["demo", "--for", "10s"]), DEMO_LIMIT)?;
            }
            Step::DeployFiles => left_out = deploy::check(&Profile::Dev.binary("lockstep")?)?,
            Step::ApiCompatibility => openapi::check(&Profile::Dev.binary("lockstep")?)?,
            Step::ReleaseArchive => left_out = dist::write_release()?,
            // The step consists of its build.
            Step::OptimisedBinaries => {}
            Step::ReleasedBinaries => drop(released::binaries(&released::COMMITS)?),
            Step::Simulation { arguments, .. } => sim::run_limited(&profile(step).binary("sim")?, arguments)?,
            Step::EveryFeature => self.run_end_to_end(step, Tests::Features)?,
            Step::Modules { modules, .. } => {
                let mut available = Vec::new();
                for module in modules {
                    match (self.check_available)(module) {
                        Ok(()) => available.push(module.clone()),
                        Err(reason) => {
                            left_out.push(format!("the module {module}, which is SKIPPED: {reason:#}"))
                        }
                    }
                }
                // An empty list would stand for all modules.
                if !available.is_empty() {
                    self.run_end_to_end(step, Tests::Modules(&available))?;
                }
            }
        }
        Ok(left_out)
    }

    fn run_crate_tests(&self, step: &Step, selection: Selection) -> Result<()> {
        let binaries = lock(&self.last_build).tests.clone();
        let checksum = step.checksum(&self.sources);
        let has_passed = |name: &str| lock(&self.progress).has_passed(name, checksum);
        let record = |name: &str| lock(&self.progress).record(name, checksum);
        crate_tests::run(&binaries, selection, has_passed, record)
    }

    /// Runs the tests that have not passed with their module's present sources, and records each pass at once.
    fn run_end_to_end(&self, step: &Step, tests: Tests<'_>) -> Result<()> {
        let prefix = format!("{}/", step.name(self.seed));
        let checksum = |test: &str| self.sources.checksum(Inputs::Modules(&[module_of_test(test)]));
        let record = |test: &str| lock(&self.progress).record(&format!("{prefix}{test}"), checksum(test));
        let earlier = lock(&self.progress).passed_tests(&prefix, checksum);
        let mut command = self.nextest(step, tests, &earlier)?;
        let passed = exec::follow(&mut command, |line| nextest::passed_test(line).map_or(Ok(()), record))?;
        ensure!(passed, "the summary above lists the tests that failed");
        Ok(())
    }

    fn nextest(&self, step: &Step, tests: Tests<'_>, passed: &[String]) -> Result<Command> {
        setup::download_kafka()?;
        let profile = profile(step);
        let lockstep = &profile.binary("lockstep")?;
        let released =
            if let Tests::Modules(modules) = tests { released::binaries_for(modules)? } else { None };
        let mut command = Run { tests, profile, lockstep, seed: self.seed, released }.command(passed)?;
        if matches!(step, Step::Modules { .. }) {
            command.env(BOTH_VERSIONS_VARIABLE, "1");
        }
        Ok(command)
    }
}

fn profile(step: &Step) -> Profile {
    if step.build() == Some(Build::Optimised) { Profile::Optimised } else { Profile::Dev }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_that_cannot_run_here_is_reported_and_has_not_passed() {
        let folder = tempfile::tempdir().unwrap();
        let progress = Progress::new(folder.path().join("progress.json"), 1);
        let mut runner = Runner::new(Snapshot::read().unwrap(), progress).unwrap();
        runner.check_available = |_| anyhow::bail!("it needs root");
        lock(&runner.last_build).kind = Some(Build::Optimised);
        let part = crate::parts::all(&runner.sources, 1)
            .into_iter()
            .find(|part| part.name == "deployments")
            .unwrap();
        runner.run(&part.steps).unwrap();
        let skipped = |name| format!("the module deployments::{name}, which is SKIPPED: it needs root");
        assert_eq!(runner.left_out(), ["chart_pods", "debian_package"].map(skipped));
        assert!(part.is_needed(&runner.sources, &lock(&runner.progress)));
    }
}
