//! The tests against real brokers: one binary, of which each module runs in a process of its own, as most of them mostly wait.
//! Those that want the machine for themselves (`Scenario::run`) come last, one after another.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::workspace_root;

use crate::exec;

/// Read by the tests crate; not taken from there, as xtask builds it without that part.
const SEED_VARIABLE: &str = "LOCKSTEP_TEST_SEED";
const BINARY_VARIABLE: &str = "LOCKSTEP_BIN";

/// These begin first, so that none of them is left over at the end.
const LONGEST: [&str; 8] = [
    "every_topic",
    "walkthroughs",
    "broker_faults",
    "matrix",
    "fleet_changes",
    "prefix_fill",
    "health",
    "long_mute",
];
/// Of what a failed test says for a reason; all it wrote stands further up.
const REASONS: usize = 12;

/// What they are to know, and which there are.
pub struct OnKafka {
    binary: PathBuf,
    lockstep: PathBuf,
    seed: u64,
    /// The full names of each module's tests.
    modules: BTreeMap<String, Vec<String>>,
}

impl OnKafka {
    /// # Errors
    /// When `binary` doesn't list its tests.
    pub fn new(binary: PathBuf, lockstep: PathBuf, seed: u64) -> Result<OnKafka> {
        let listed = exec::output(Command::new(&binary).args(["--list", "--format", "terse"]))?;
        let modules = modules(&listed);
        ensure!(!modules.is_empty(), "{} has no tests", binary.display());
        Ok(OnKafka { binary, lockstep, seed, modules })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.modules.keys().map(String::as_str)
    }

    /// One module's, one after another: each starts brokers, tells what it found equal, and how long it took.
    ///
    /// # Errors
    /// When there is no such module.
    pub fn command(&self, module: &str) -> Result<Command> {
        let tests = self.modules.get(module);
        let tests = tests.with_context(|| {
            let known: Vec<&str> = self.names().collect();
            format!("no test is named {module}; there are {}", known.join(", "))
        })?;
        let mut command = Command::new(&self.binary);
        command
            .args(["--test-threads=1", "--show-output", "--exact"])
            .args(tests)
            .current_dir(workspace_root().join("tests"))
            .env(SEED_VARIABLE, self.seed.to_string())
            .env(BINARY_VARIABLE, &self.lockstep);
        Ok(command)
    }
}

/// From lines such as `fleet_losses::a_killed_node_is_replaced: test`.
fn modules(listed: &str) -> BTreeMap<String, Vec<String>> {
    let mut modules: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
        if let Some((module, _)) = test.split_once("::") {
            modules.entry(module.to_owned()).or_default().push(test.to_owned());
        }
    }
    modules
}

/// Those that wait, and what became of the others.
pub struct Queue<'a> {
    tests: &'a OnKafka,
    waiting: Mutex<VecDeque<&'a str>>,
    failed: Mutex<Vec<String>>,
}

impl<'a> Queue<'a> {
    pub fn new(tests: &'a OnKafka) -> Queue<'a> {
        let mut all: Vec<&str> = tests.names().collect();
        all.sort_by_key(|name| {
            let place = LONGEST.iter().position(|long| long == name).unwrap_or(LONGEST.len());
            (is_alone(name), place)
        });
        Queue { tests, waiting: Mutex::new(all.into()), failed: Mutex::default() }
    }

    /// Runs one after the other until none waits, whatever becomes of one.
    ///
    /// # Errors
    /// When one can't be started.
    pub fn work(&self) -> Result<()> {
        loop {
            let next = lock(&self.waiting).pop_front();
            let Some(name) = next else { return Ok(()) };
            let begun = Instant::now();
            let (passed, output) = exec::capture(&mut self.tests.command(name)?)?;
            let mut failed = lock(&self.failed);
            eprintln!("\n> {name}\n{output}> {name}: {:.0} s", begun.elapsed().as_secs_f32());
            if !passed {
                failed.push(format!("{name}: {}", reasons(&output)));
            }
        }
    }

    /// # Errors
    /// Those that failed, and why.
    pub fn outcome(&self) -> Result<()> {
        let failed = lock(&self.failed);
        ensure!(failed.is_empty(), "{} tests failed\n{}", failed.len(), failed.join("\n"));
        Ok(())
    }
}

/// What it guards is whole after every step, whoever panicked.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What each test that panicked said then.
fn reasons(output: &str) -> String {
    let panics = output.split(" panicked at ").skip(1);
    let said = panics.map(|panic| {
        let lines = panic.lines().skip(1).take_while(|line| !line.starts_with("stack backtrace:"));
        lines.take(REASONS).collect::<Vec<_>>().join("\n")
    });
    said.collect::<Vec<_>>().join("\n")
}

/// Whether it wants the machine for itself, as its source says.
fn is_alone(module: &str) -> bool {
    fs::read_to_string(source(module)).is_ok_and(|text| text.contains("Scenario::run("))
}

fn source(module: &str) -> PathBuf {
    let folder: &Path = &workspace_root().join("tests").join("tests").join("kafka");
    folder.join(format!("{module}.rs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_tests_are_there_and_others_are_alone() {
        for name in LONGEST {
            assert!(source(name).is_file() && !is_alone(name), "{name}");
        }
        assert!(is_alone("fleet_times"), "it measures");
    }

    #[test]
    fn a_module_has_its_own_tests_and_none_of_another_with_a_longer_name() {
        let modules =
            modules("fleet_stops::a: test\nstops::a: test\nstops::b: test\n\n3 tests, 0 benchmarks\n");
        assert_eq!(modules["stops"], ["stops::a", "stops::b"]);
        assert_eq!(modules["fleet_stops"], ["fleet_stops::a"]);
    }

    #[test]
    fn a_failure_is_told_by_its_reasons_alone() {
        let output = "broker: much\nthread 'a' (7) panicked at tests/src/scenario.rs:65:17:\na failed with SEED=1:\n\
                      3.9.1\n  because: it stood still\nstack backtrace:\n   0: begin\n\nfailures:\n    a\n";
        assert_eq!(reasons(output), "a failed with SEED=1:\n3.9.1\n  because: it stood still");
    }
}
