//! The context of one test against real brokers: the machine lock, a directory and a seed, which is printed
//! first. If the test fails, the directory is kept and the tails of all logs are printed.

use std::fs::{self, File};
use std::num::ParseIntError;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::machine;
use crate::support::process::log_tail;

/// The environment variable that sets the seed of a run.
pub const SEED_VARIABLE: &str = "LOCKSTEP_TEST_SEED";
/// If this variable is 1, tests that normally choose one variant at random run all variants.
pub const ALL_VARIANTS_VARIABLE: &str = "LOCKSTEP_TEST_ALL_CELLS";
/// Overrides the number of node kills in tests that kill repeatedly.
pub const KILLS_VARIABLE: &str = "LOCKSTEP_TEST_KILLS";
/// Names the steps of its script that the company plays, such as `1-4,9`.
pub const STEPS_VARIABLE: &str = "LOCKSTEP_TEST_STEPS";
/// Overrides [`SOAK_MINUTES`].
pub const SOAK_MINUTES_VARIABLE: &str = "LOCKSTEP_TEST_SOAK_MINUTES";
pub const SOAK_MINUTES: u64 = 30;

/// The oldest and the newest Kafka version that tests use for both source and destination.
pub const OLDEST_AND_NEWEST: [&str; 2] = ["3.9.1", "4.4.0"];

/// The context that a test body receives.
#[derive(Debug)]
pub struct Scenario {
    name: String,
    directory: PathBuf,
    seed: u64,
    started: Instant,
    passed: bool,
    _machine: File,
}

impl Scenario {
    /// Runs `body` with exclusive use of the machine. An error fails the test and prints the logs of all
    /// processes that it started.
    ///
    /// # Panics
    /// Panics if `body` fails.
    pub fn run(name: &str, body: impl FnOnce(&Scenario) -> Result<()>) {
        Self::run_with(name, machine::lock_exclusive(), body);
    }

    /// Like [`run`](Self::run), for a test that mostly waits. Other such tests may run at the same time.
    ///
    /// # Panics
    /// Panics if `body` fails.
    pub fn share(name: &str, body: impl FnOnce(&Scenario) -> Result<()>) {
        Self::run_with(name, machine::lock_shared(), body);
    }

    fn run_with(name: &str, machine: Result<File>, body: impl FnOnce(&Scenario) -> Result<()>) {
        let scenario = machine.and_then(|machine| Scenario::set_up(name, machine));
        let mut scenario = scenario.expect("prepare the scenario");
        let seed = scenario.seed;
        match body(&scenario) {
            Ok(()) => scenario.passed = true,
            Err(error) => {
                // A CI host may cut long output, so the cause also comes before the logs.
                eprintln!("{name}: {error:#}");
                drop(scenario);
                // Formatting with `{error:?}` would bury the causes under a backtrace.
                let reasons: Vec<String> = error.chain().map(ToString::to_string).collect();
                panic!("{name} failed with {SEED_VARIABLE}={seed}:\n{}", reasons.join("\n  because: "));
            }
        }
    }

    fn set_up(name: &str, machine: File) -> Result<Scenario> {
        let seed = seed()?;
        let unique = format!("lockstep-{name}-{}", std::process::id());
        let directory = std::env::temp_dir().join(unique);
        if directory.exists() {
            fs::remove_dir_all(&directory).context("remove what an earlier process left")?;
        }
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        eprintln!("{name}: {SEED_VARIABLE}={seed}, directory {}", directory.display());
        let started = Instant::now();
        Ok(Scenario { name: name.to_owned(), directory, seed, started, passed: false, _machine: machine })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Runs `body` with one of [`OLDEST_AND_NEWEST`], or with both if all variants run. Each
    /// version gets its own directory.
    ///
    /// # Errors
    /// Returns the error of `body`, with the version as context.
    pub fn sampled_versions(&self, body: impl Fn(&str, &Path) -> Result<()>) -> Result<()> {
        if all_variants() {
            return self.every_version(body);
        }
        self.with_version(sample_version(&self.name, self.seed), body)
    }

    /// Runs `body` with both of [`OLDEST_AND_NEWEST`]. Each version gets its own directory.
    ///
    /// # Errors
    /// Returns the error of `body`, with the version as context.
    pub fn every_version(&self, body: impl Fn(&str, &Path) -> Result<()>) -> Result<()> {
        OLDEST_AND_NEWEST.into_iter().try_for_each(|version| self.with_version(version, &body))
    }

    fn with_version(&self, version: &str, body: impl Fn(&str, &Path) -> Result<()>) -> Result<()> {
        eprintln!("Kafka {version}");
        let parent = self.directory.join(version);
        fs::create_dir(&parent).context("make a directory")?;
        body(version, &parent).with_context(|| format!("Kafka {version}"))
    }

    /// Prints a progress message with the elapsed time.
    pub fn note(&self, what: &str) {
        eprintln!("{}: {what} after {:.1} s", self.name, self.started.elapsed().as_secs_f32());
    }

    /// Returns a random number generator that is seeded with the scenario's seed.
    pub fn rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.seed)
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if self.passed {
            self.note("passed");
            if let Err(error) = fs::remove_dir_all(&self.directory) {
                eprintln!("{} stays behind: {error}", self.directory.display());
            }
            return;
        }
        eprintln!("{} failed; everything it wrote stays in {}", self.name, self.directory.display());
        let mut logs = Vec::new();
        collect_logs(&self.directory, &mut logs);
        for log in logs {
            eprintln!("{}", log_tail(&log));
        }
    }
}

/// Returns whether all variants of a test should run.
pub fn all_variants() -> bool {
    std::env::var(ALL_VARIANTS_VARIABLE).is_ok_and(|text| text == "1")
}

/// Chooses a test's Kafka version. All tests of a run have the same seed, so the name must enter the choice.
fn sample_version(name: &str, seed: u64) -> &'static str {
    let mixed =
        name.bytes().fold(seed, |state, byte| StdRng::seed_from_u64(state ^ u64::from(byte)).random());
    OLDEST_AND_NEWEST[StdRng::seed_from_u64(mixed).random_range(0..OLDEST_AND_NEWEST.len())]
}

/// Returns the number of kills from [`KILLS_VARIABLE`], or `normal` if it is not set.
pub fn kills(normal: u32) -> Result<u32> {
    number(KILLS_VARIABLE).transpose().map(|kills| kills.unwrap_or(normal))
}

pub fn soak_duration() -> Result<Duration> {
    Ok(Duration::from_secs(60 * number(SOAK_MINUTES_VARIABLE).transpose()?.unwrap_or(SOAK_MINUTES)))
}

/// Returns the seed from [`SEED_VARIABLE`]. If it is not set, each call returns a new seed.
pub fn seed() -> Result<u64> {
    match number(SEED_VARIABLE) {
        Some(seed) => seed,
        None => {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).context("read the clock")?;
            Ok(now.as_secs())
        }
    }
}

fn number<T: FromStr<Err = ParseIntError>>(variable: &str) -> Option<Result<T>> {
    let text = std::env::var(variable).ok()?;
    Some(text.trim().parse().with_context(|| format!("{variable}={text:?} is not a number")))
}

/// Collects the `*.log` files of the test's processes. It skips `data`, which holds Kafka's log segments.
fn collect_logs(directory: &Path, logs: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() && !path.is_symlink() && path.file_name().is_some_and(|name| name != "data") {
            collect_logs(&path, logs);
        } else if path.extension().is_some_and(|extension| extension == "log") {
            logs.push(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_tests_of_one_run_share_both_versions() {
        for seed in 1..=10 {
            let versions = (0..40).map(|number| sample_version(&format!("test-{number}"), seed));
            let on_oldest = versions.filter(|version| *version == OLDEST_AND_NEWEST[0]).count();
            assert!((10..=30).contains(&on_oldest), "seed {seed} runs {on_oldest} of 40 tests on the oldest");
        }
    }

    #[test]
    fn the_seed_changes_the_version_of_a_test() {
        let versions: BTreeSet<_> = (1..=10).map(|seed| sample_version("adoption", seed)).collect();
        assert_eq!(versions, OLDEST_AND_NEWEST.into());
    }
}
