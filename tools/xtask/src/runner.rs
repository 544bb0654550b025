//! Runs steps. It builds what a step needs, skips what has a recorded pass, and measures the rest.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::workspace_root;

use crate::build::{self, Profile, TestBinary};
use crate::crate_tests::{self, Selection};
use crate::minutes::Minutes;
use crate::nextest::{self, Run, Tests};
use crate::progress::Progress;
use crate::step::{Build, Step};
use crate::{check, checkouts, deploy, dist, exec, linters, openapi, released, setup, sim};

/// This limit covers the demo's start, its duration and its final comparison on a busy machine.
const DEMO_LIMIT: Duration = Duration::from_secs(180);

/// Several threads can share a runner, as long as their steps need the same build.
pub struct Runner {
    checkout: PathBuf,
    /// The commit under test. There is none once the checkout has differed from it, and no pass is recorded then.
    commit: Mutex<Option<String>>,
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
    pub fn new(progress: Progress) -> Result<Runner> {
        Runner::in_checkout(workspace_root(), progress)
    }

    fn in_checkout(checkout: PathBuf, mut progress: Progress) -> Result<Runner> {
        progress.save()?;
        let commit = checkouts::clean_commit(&checkout);
        if commit.is_none() {
            eprintln!("These sources are not exactly those of a commit, so this run records no pass.");
        }
        Ok(Runner {
            checkout,
            commit: Mutex::new(commit),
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
            if self.has_passed(&name) {
                continue;
            }
            if let Some(build) = step.build() {
                self.build(build)?;
            }
            let left_out = self.measure(&name, step.budget_minutes(), || self.perform(step))?;
            if left_out.is_empty() {
                self.record(&name)?;
            }
            lock(&self.left_out).extend(left_out);
        }
        Ok(())
    }

    fn has_passed(&self, name: &str) -> bool {
        lock(&self.progress)
            .passed_at(name)
            .inspect(|commit| eprintln!("> {name}: passed at {commit}"))
            .is_some()
    }

    /// Checks the commit again, because a later build of this run would compile an edit that was made meanwhile.
    fn record(&self, name: &str) -> Result<()> {
        let mut commit = lock(&self.commit);
        if commit.is_some() && *commit != checkouts::clean_commit(&self.checkout) {
            eprintln!("The sources have changed, so this run records no further pass.");
            *commit = None;
        }
        commit.as_deref().map_or(Ok(()), |commit| lock(&self.progress).record(name, commit))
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
            Step::LongCrateTests(_) => self.run_crate_tests(step, Selection::Long)?,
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
            Step::ReleasedBinary => drop(released::binary()?),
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
        let name = step.name(self.seed);
        let has_passed = |binary: &str| self.has_passed(&format!("{name}/{binary}"));
        let record = |binary: &str| self.record(&format!("{name}/{binary}"));
        crate_tests::run(&binaries, selection, has_passed, record)
    }

    /// Runs the tests that have not passed, and records each pass at once.
    fn run_end_to_end(&self, step: &Step, tests: Tests<'_>) -> Result<()> {
        let name = step.name(self.seed);
        let record = |test: &str| self.record(&format!("{name}/{test}"));
        let earlier: Vec<_> =
            lock(&self.progress).passed_tests(&name).into_iter().map(|(test, _)| test.to_owned()).collect();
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
            if let Tests::Modules(modules) = tests { released::binary_for(modules)? } else { None };
        Run { tests, profile, lockstep, seed: self.seed, released }.command(passed)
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
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The first tier also runs in a source archive, on a machine without git.
    fn has_git() -> bool {
        crate::deploy::tools::on_path("git").inspect_err(|_| eprintln!("SKIPPED: git is missing")).is_ok()
    }

    /// Commits the files of `folder/checkout`, which it creates if necessary, and returns the commit.
    fn commit(folder: &Path) -> String {
        let checkout = folder.join("checkout");
        fs::create_dir_all(&checkout).unwrap();
        let commit =
            "-c user.name=a -c user.email=a@example.com commit --quiet --allow-empty --no-gpg-sign -m a";
        for arguments in ["init --quiet", "add --all", commit] {
            checkouts::git(&checkout, &Vec::from_iter(arguments.split(' '))).unwrap();
        }
        checkouts::clean_commit(&checkout).unwrap()
    }

    /// Returns a runner for `folder/checkout` that takes the optimised build for done.
    fn runner(folder: &Path) -> Runner {
        let progress = Progress::new(folder.join("progress.json"), 1);
        let runner = Runner::in_checkout(folder.join("checkout"), progress).unwrap();
        lock(&runner.last_build).kind = Some(Build::Optimised);
        runner
    }

    /// Runs a step that passes, and returns the commit that was recorded for it.
    fn pass(runner: &Runner) -> Option<String> {
        runner.run(&[Step::OptimisedBinaries]).unwrap();
        lock(&runner.progress).passed_at(&Step::OptimisedBinaries.name(1)).map(str::to_owned)
    }

    #[test]
    fn a_pass_is_recorded_only_for_the_unchanged_files_of_a_commit() {
        if !has_git() {
            return;
        }
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        assert_eq!(pass(&runner(folder)), None, "no checkout");
        let first = commit(folder);
        assert_eq!(pass(&runner(folder)), Some(first));

        let file = folder.join("checkout/file");
        let (before_edit, before_commit) = (runner(folder), runner(folder));
        fs::write(&file, "new").unwrap();
        assert_eq!(pass(&runner(folder)), None, "an untracked file");
        assert_eq!(pass(&before_edit), None, "an edit during the run");
        fs::remove_file(&file).unwrap();
        assert_eq!(pass(&before_edit), None, "the edit may have been compiled");

        fs::write(&file, "new").unwrap();
        let second = commit(folder);
        assert_eq!(pass(&before_commit), None, "a commit during the run");
        assert_eq!(pass(&runner(folder)), Some(second));
        fs::write(&file, "changed").unwrap();
        assert_eq!(pass(&runner(folder)), None, "a changed file");
    }

    #[test]
    fn a_module_that_cannot_run_here_is_reported_and_has_not_passed() {
        let folder = tempfile::tempdir().unwrap();
        if has_git() {
            commit(folder.path());
        }
        let mut runner = runner(folder.path());
        runner.check_available = |_| anyhow::bail!("it needs root");
        let part = crate::parts::all().unwrap().into_iter().find(|part| part.name == "deployments").unwrap();
        runner.run(&part.steps).unwrap();
        let skipped = |name| format!("the module deployments::{name}, which is SKIPPED: it needs root");
        assert_eq!(runner.left_out(), ["chart_pods", "debian_package"].map(skipped));
        assert_eq!(part.passed_at(&lock(&runner.progress)), None);
    }
}
