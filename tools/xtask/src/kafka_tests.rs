//! Runs the tests against real brokers. They are one test binary, and each of its modules runs in its own
//! process, because the tests spend most of their time waiting.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::support::namespace::Namespace;
use harness::support::scenario::SEED_VARIABLE;
use harness::workspace_root;

use crate::{exec, released};

/// The `tests` crate reads this variable. xtask builds that crate without the part that declares it.
const BINARY_VARIABLE: &str = "LOCKSTEP_BIN";

/// These modules create network namespaces, which needs root.
const NAMESPACE_MODULES: [&str; 2] = ["firewalled_source", "openapi_conformance"];

/// These modules start first, so that none of them is still running alone at the end.
const LONGEST: [&str; 9] = [
    "every_topic",
    "walkthroughs",
    "broker_faults",
    "matrix",
    "masked_destinations",
    "fleet_changes",
    "prefix_fill",
    "health",
    "long_mute",
];
/// How many lines of a panic message the summary repeats. The whole output is printed above the summary.
const REASON_LINES: usize = 12;

/// The test binary, its modules and their environment.
pub struct KafkaTests {
    binary: PathBuf,
    lockstep: PathBuf,
    released: Option<OsString>,
    seed: u64,
    /// The full names of the tests, by the name of their module within its folder.
    modules: BTreeMap<String, Vec<String>>,
    /// The modules whose tests are all ignored.
    ignored: BTreeSet<String>,
    /// The reason why [`NAMESPACE_MODULES`] cannot run here. Each then runs only if it is named, and fails.
    no_firewall: Option<String>,
}

impl KafkaTests {
    /// # Errors
    /// Fails if `binary` does not list its tests.
    pub fn new(binary: PathBuf, lockstep: PathBuf, seed: u64) -> Result<KafkaTests> {
        let list = |flags: &[&str]| {
            let listed =
                exec::output(Command::new(&binary).args(["--list", "--format", "terse"]).args(flags))?;
            group_by_module(&listed)
        };
        let (modules, ignored) = (list(&[])?, list(&["--ignored"])?);
        ensure!(!modules.is_empty(), "{} has no tests", binary.display());
        let ignored = ignored.into_iter().filter(|(name, tests)| modules[name] == *tests);
        let ignored = ignored.map(|(name, _)| name).collect();
        let no_firewall = Namespace::check_available().err().map(|error| format!("{error:#}"));
        let tests = KafkaTests { binary, lockstep, released: None, seed, modules, ignored, no_firewall };
        tests.print_skipped();
        Ok(tests)
    }

    fn print_skipped(&self) {
        if let Some(reason) = &self.no_firewall {
            eprintln!("\n> {} SKIPPED, NOT CHECKED: {reason}", NAMESPACE_MODULES.join(" and "));
        }
    }

    /// Enables the upgrade tests, which start from each of these [`released::binaries`].
    pub fn with_upgrade_from(mut self, released: OsString) -> KafkaTests {
        self.ignored.remove(released::UPGRADE_MODULE);
        KafkaTests { released: Some(released), ..self }
    }

    /// Returns the modules that have a test to run.
    pub fn names(&self) -> Vec<&str> {
        let can_run = |name: &&str| !NAMESPACE_MODULES.contains(name) || self.no_firewall.is_none();
        self.modules
            .keys()
            .filter(|name| !self.ignored.contains(*name))
            .map(String::as_str)
            .filter(can_run)
            .collect()
    }

    /// Returns the command that runs the tests of one module, one after another.
    ///
    /// # Errors
    /// Fails if there is no such module.
    pub fn command(&self, module: &str) -> Result<Command> {
        let tests =
            self.modules.get(module).filter(|_| !self.ignored.contains(module)).with_context(|| {
                format!("no test module is named {module}. The modules are {}", self.names().join(", "))
            })?;
        let mut command = Command::new(&self.binary);
        command
            .args(["--test-threads=1", "--show-output", "--exact"])
            .args(tests)
            .current_dir(workspace_root().join("tests"))
            .env(SEED_VARIABLE, self.seed.to_string())
            .env(BINARY_VARIABLE, &self.lockstep);
        if let (released::UPGRADE_MODULE, Some(binaries)) = (module, &self.released) {
            command.arg("--include-ignored").env(released::BINARY_VARIABLE, binaries);
        }
        Ok(command)
    }

    /// Returns true if a test of the module takes the lock that keeps other tests off the machine.
    fn is_exclusive(&self, module: &str) -> bool {
        let path = self.modules[module][0].split("::").take(2).collect::<Vec<_>>().join("/");
        let folder = workspace_root().join("tests/tests/kafka");
        let sources = [format!("{path}.rs"), format!("{path}/mod.rs")].map(|file| folder.join(file));
        sources
            .iter()
            .filter_map(|file| fs::read_to_string(file).ok())
            .any(|text| text.contains("Scenario::run("))
    }
}

/// Parses lines such as `fleet::fleet_losses::a_killed_node_is_replaced: test`.
fn group_by_module(listed: &str) -> Result<BTreeMap<String, Vec<String>>> {
    let mut modules: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
        let module = test.split("::").nth(1).filter(|_| test.matches("::").count() > 1);
        let module = module.with_context(|| format!("the test {test} is not in FOLDER::MODULE"))?;
        modules.entry(module.to_owned()).or_default().push(test.to_owned());
    }
    Ok(modules)
}

/// The modules that wait to run, and the failures so far. Several threads share it.
pub struct Queue<'a> {
    tests: &'a KafkaTests,
    waiting: Mutex<VecDeque<&'a str>>,
    failed: Mutex<Vec<String>>,
    stops_at_first_failure: bool,
}

impl<'a> Queue<'a> {
    /// Orders the modules: the longest first, and those that need the whole machine last.
    ///
    /// # Errors
    /// Fails if one of the modules does not exist.
    pub fn new(tests: &'a KafkaTests, mut names: Vec<&'a str>) -> Result<Queue<'a>> {
        names.iter().try_for_each(|name| tests.command(name).map(drop))?;
        names.sort_by_key(|name| {
            let place = LONGEST.iter().position(|long| long == name).unwrap_or(LONGEST.len());
            (tests.is_exclusive(name), place)
        });
        let (waiting, failed) = (Mutex::new(names.into()), Mutex::default());
        Ok(Queue { tests, waiting, failed, stops_at_first_failure: false })
    }

    pub fn stop_at_first_failure(self) -> Queue<'a> {
        Queue { stops_at_first_failure: true, ..self }
    }

    /// Runs waiting modules until none is left.
    ///
    /// # Errors
    /// Fails if a module cannot be started. [`Queue::outcome`] reports the tests that failed.
    pub fn work(&self) -> Result<()> {
        loop {
            let next = lock(&self.waiting).pop_front();
            let Some(name) = next else { return Ok(()) };
            let started = Instant::now();
            let (passed, output) = exec::capture(&mut self.tests.command(name)?)?;
            let mut failed = lock(&self.failed);
            eprintln!("\n> {name}\n{output}> {name}: {:.0} s", started.elapsed().as_secs_f32());
            if !passed {
                failed.push(format!("{name}: {}", panic_messages(&output)));
                self.note_failure();
            }
        }
    }

    /// Drops the waiting modules if this queue stops at the first failure. Running modules still finish.
    pub fn note_failure(&self) {
        if self.stops_at_first_failure {
            lock(&self.waiting).clear();
        }
    }

    /// # Errors
    /// Lists the modules that failed, with their reasons.
    pub fn outcome(&self) -> Result<()> {
        // The first notice may be an hour of output ago.
        self.tests.print_skipped();
        let failed = lock(&self.failed);
        ensure!(failed.is_empty(), "{} test modules failed\n{}", failed.len(), failed.join("\n"));
        Ok(())
    }
}

/// Ignores poisoning, because each change of the guarded values is a single step.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn panic_messages(output: &str) -> String {
    let messages = output.split(" panicked at ").skip(1).map(|panic| {
        let lines = panic.lines().skip(1).take_while(|line| !line.starts_with("stack backtrace:"));
        lines.take(REASON_LINES).collect::<Vec<_>>().join("\n")
    });
    messages.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_named_modules_exist() {
        let folders = fs::read_dir(workspace_root().join("tests/tests/kafka")).unwrap();
        let folders: Vec<PathBuf> = folders.map(|entry| entry.unwrap().path()).collect();
        for name in LONGEST.into_iter().chain([released::UPGRADE_MODULE]).chain(NAMESPACE_MODULES) {
            let is_in =
                |folder: &PathBuf| folder.join(format!("{name}.rs")).is_file() || folder.join(name).is_dir();
            assert!(folders.iter().any(is_in), "{name}");
        }
    }

    #[test]
    fn tests_are_grouped_by_their_own_module() {
        let listed =
            "fleet::fleet_stops::a: test\nlifecycle::stops::a: test\nlifecycle::stops::b: test\n\n3 tests\n";
        let modules = group_by_module(listed).unwrap();
        assert_eq!(modules["stops"], ["lifecycle::stops::a", "lifecycle::stops::b"]);
        assert_eq!(modules["fleet_stops"], ["fleet::fleet_stops::a"]);
        assert!(group_by_module("alone: test\n").is_err());
    }

    #[test]
    fn the_summary_of_a_failure_has_only_the_panic_message() {
        let output = "broker: much\nthread 'a' (7) panicked at tests/src/scenario.rs:65:17:\na failed with SEED=1:\n\
                      3.9.1\n  because: no progress\nstack backtrace:\n   0: begin\n\nfailures:\n    a\n";
        assert_eq!(panic_messages(output), "a failed with SEED=1:\n3.9.1\n  because: no progress");
    }
}
