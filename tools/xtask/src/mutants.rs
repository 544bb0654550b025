//! `cargo xtask sim mutants`: plants known bugs in a copy of the workspace and checks that the simulation
//! catches each of them, or the test that `sim/README.md` lists for it.
//!
//! The bugs are the patches in `sim/mutants/`. One build contains all of them, and an environment variable
//! switches one on. A unit test fails when a patch no longer applies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use harness::workspace_root;

use crate::build::Profile;
use crate::checkouts::{self, git};
use crate::exec;

/// The build has its own folder, so that a mutant is never mistaken for the product.
const FOLDER: &str = "mutants";
/// The variable that names the active bug.
const SWITCH: &str = "KNOWN_BUG";
const NONE: &str = "";
/// Seeds from here on run a broker profile or a relay. No lower seed reaches a bug that is listed with one of them.
const FIRST_RESERVED_SEED: u64 = 9_000_000_000;

/// Plant each bug of sim/mutants in a copy of the last commit, and check that an invariant or its test catches it
#[derive(Debug, clap::Parser)]
#[command(bin_name = "cargo xtask sim mutants")]
pub struct Arguments {
    /// Plant only these bugs
    names: Vec<String>,
    /// The first seed [default: the seed that sim/README.md lists for the bug, and then 1]
    #[arg(long)]
    seed: Option<u64>,
    /// The maximum number of seeds for each bug
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
}

/// # Errors
/// Fails if one of the bugs is not caught, or if a patch does not apply.
pub fn run(arguments: &Arguments) -> Result<()> {
    let Arguments { names: ref named, seed: first, count } = *arguments;
    let patches = patches()?;
    let chosen = choose(known_bugs(&patches)?, named)?;
    let mut tests = listed_tests()?;
    tests.retain(|name, _| chosen.contains(name));
    let simulated: Vec<_> = chosen.into_iter().filter(|name| !tests.contains_key(name)).collect();
    let mut missed = 0;
    if !simulated.is_empty() {
        missed += simulate(&build(&patches)?, simulated, first, count)?;
    }
    if !tests.is_empty() {
        missed += in_patched_copy(&patches, |copy| run_tests(copy, &tests))?;
    }
    ensure!(missed == 0, "{missed} bugs were not caught");
    Ok(())
}

/// Returns the number of these bugs that no invariant catches.
fn simulate(binary: &Path, names: Vec<String>, first: Option<u64>, count: u64) -> Result<u32> {
    let listed = listed_seeds()?;
    let mut missed = 0;
    for name in names {
        let known = listed.get(&name).copied().filter(|_| first.is_none());
        let by_known = known.map(|seed| search(binary, &name, seed, 1)).transpose()?.flatten();
        let from = first.or(known.filter(|seed| *seed >= FIRST_RESERVED_SEED)).unwrap_or(1);
        let found = match by_known.filter(FailedSeed::is_by_invariant) {
            Some(found) => Some(found),
            None => search(binary, &name, from, count)?,
        };
        let without = found.as_ref().map(|found| run_one(binary, NONE, found.seed)).transpose()?.flatten();
        missed += u32::from(!found.as_ref().is_some_and(FailedSeed::is_by_invariant) || without.is_some());
        let outcome = match (found, without) {
            (None, _) => format!("NOT caught by {count} seeds from {from} on"),
            (Some(found), None) => found.to_string(),
            (Some(FailedSeed { seed, .. }), Some(FailedSeed { why, .. })) => {
                format!("NOT caught: seed {seed} also fails without the bug: {why}")
            }
        };
        println!("{name}: {outcome}");
    }
    Ok(missed)
}

/// Returns the number of bugs whose test does not both pass without the bug and fail with it.
fn run_tests(copy: &Path, tests: &BTreeMap<String, String>) -> Result<u32> {
    let mut missed = 0;
    for (name, test) in tests {
        let run_with = |bug: &str| {
            let mut command = cargo_in(copy, &["test"]);
            exec::capture(command.args(test.split(' ')).env(SWITCH, bug)).map(|(_, output)| output)
        };
        let outcome = match check_test(&run_with(NONE)?, &run_with(name)?) {
            Ok(()) => format!("caught by cargo test {test}"),
            Err(why) => {
                missed += 1;
                format!("NOT caught: {why}")
            }
        };
        println!("{name}: {outcome}");
    }
    Ok(missed)
}

/// Reads the results from the output, because cargo also succeeds if no test has the name.
fn check_test(without_bug: &str, with_bug: &str) -> Result<()> {
    ensure!(without_bug.contains("ok. 1 passed"), "its test does not pass without the bug: {without_bug}");
    ensure!(with_bug.contains("0 passed; 1 failed"), "its test does not fail");
    Ok(())
}

fn read_readme() -> Result<String> {
    let page = workspace_root().join("sim").join("README.md");
    fs::read_to_string(&page).with_context(|| format!("read {}", page.display()))
}

/// Returns the arguments of `cargo test` for each bug that `sim/README.md` lists with a test.
fn listed_tests() -> Result<BTreeMap<String, String>> {
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, name, _, test, _] = cells[..] else { return None };
        Some((unquote(name)?, unquote(test)?))
    };
    Ok(read_readme()?.lines().filter_map(row).collect())
}

fn unquote(cell: &str) -> Option<String> {
    Some(cell.strip_prefix('`')?.strip_suffix('`')?.to_owned())
}

/// Returns the seed that `sim/README.md` lists for each bug.
fn listed_seeds() -> Result<BTreeMap<String, u64>> {
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, name, _, _, seed, _] = cells[..] else { return None };
        Some((unquote(name)?, seed.parse().ok()?))
    };
    Ok(read_readme()?.lines().filter_map(row).collect())
}

fn choose(all: BTreeSet<String>, named: &[String]) -> Result<BTreeSet<String>> {
    for name in named {
        ensure!(all.contains(name), "no patch in sim/mutants knows {name}; there are {all:?}");
    }
    Ok(if named.is_empty() { all } else { named.iter().cloned().collect() })
}

fn patches() -> Result<Vec<PathBuf>> {
    let folder = workspace_root().join("sim").join("mutants");
    let files = fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))?;
    let mut patches = files.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    patches.retain(|path| path.extension().is_some_and(|extension| extension == "patch"));
    patches.sort();
    ensure!(!patches.is_empty(), "no patches in {}", folder.display());
    Ok(patches)
}

fn known_bugs(patches: &[PathBuf]) -> Result<BTreeSet<String>> {
    let mut known = BTreeSet::new();
    for patch in patches {
        let text = fs::read_to_string(patch).with_context(|| format!("read {}", patch.display()))?;
        let names = names(&text);
        ensure!(!names.is_empty(), "{} has no bug that waits for {SWITCH}", patch.display());
        known.extend(names);
    }
    Ok(known)
}

/// Returns the bug names with which a patch compares the variable.
fn names(patch: &str) -> BTreeSet<String> {
    let asked = format!("{SWITCH}\")");
    let asks = patch.split(&asked).skip(1);
    asks.filter_map(|rest| Some(rest.split_once("Ok(\"")?.1.split_once('"')?.0.to_owned())).collect()
}

fn build(patches: &[PathBuf]) -> Result<PathBuf> {
    let (binary, made_of) = (
        checkouts::folder(FOLDER).join(Profile::Optimised.name()).join("sim"),
        checkouts::folder(FOLDER).join("made-of"),
    );
    let sources = sources(patches)?;
    // A commit that changes only documentation needs no new build.
    if binary.exists() && fs::read_to_string(&made_of).is_ok_and(|last| last == sources) {
        return Ok(binary);
    }
    let arguments = ["build", "--package", "sim", "--profile", Profile::Optimised.name()];
    let built = in_patched_copy(patches, |copy| exec::run(&mut cargo_in(copy, &arguments)));
    built.context("the known bugs do not build")?;
    fs::write(&made_of, sources).with_context(|| format!("write {}", made_of.display()))?;
    Ok(binary)
}

/// Does `work` in a copy of the last commit that has all bugs. Uncommitted changes are left out.
fn in_patched_copy<T>(patches: &[PathBuf], work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    let copy = checkouts::check_out("HEAD", &checkouts::folder(FOLDER))?;
    git(&copy, &["checkout", "--quiet", "--", "."])?;
    apply(&copy, patches, &[])?;
    let result = work(&copy);
    git(&copy, &["checkout", "--quiet", "--", "."])?;
    result
}

fn cargo_in(copy: &Path, arguments: &[&str]) -> Command {
    let mut command = exec::cargo(arguments);
    command.current_dir(copy).env("CARGO_TARGET_DIR", checkouts::folder(FOLDER));
    command
}

/// Returns the git hashes of the simulation's sources in the last commit, and of the current patches.
fn sources(patches: &[PathBuf]) -> Result<String> {
    let workspace = workspace_root();
    let all = git(&workspace, &["ls-tree", "-r", "HEAD"])?;
    let is_source = |line: &&str| {
        let is_apart = ["\ttools/", "\ttests/"].iter().any(|folder| line.contains(folder));
        !is_apart && [".rs", ".toml", ".lock"].iter().any(|end| line.ends_with(end))
    };
    let mut sources: Vec<String> = all.lines().filter(is_source).map(str::to_owned).collect();
    for patch in patches {
        sources.push(git(&workspace, &["hash-object", &patch.to_string_lossy()])?);
    }
    Ok(sources.join("\n"))
}

fn apply(workspace: &Path, patches: &[PathBuf], more: &[&str]) -> Result<()> {
    let mut arguments = [&["apply"], more].concat();
    let shown: Vec<_> = patches.iter().map(|patch| patch.to_string_lossy()).collect();
    arguments.extend(shown.iter().map(|patch| &**patch));
    git(workspace, &arguments).context("a known bug no longer applies").map(drop)
}

/// A seed that failed, and its message.
struct FailedSeed {
    seed: u64,
    why: String,
}

impl FailedSeed {
    /// A panic or a hang does not count, because it proves nothing about the invariants.
    fn is_by_invariant(&self) -> bool {
        self.why.contains(" is violated: ")
    }
}

impl fmt::Display for FailedSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, why } = self;
        if self.is_by_invariant() {
            write!(f, "caught by seed {seed}: {why}")
        } else {
            write!(f, "NOT caught: seed {seed} fails by no invariant: {why}")
        }
    }
}

/// Returns the first seed that fails. It runs one seed on each core.
fn search(binary: &Path, bug: &str, first: u64, count: u64) -> Result<Option<FailedSeed>> {
    let next = AtomicU64::new(0);
    let is_found = AtomicBool::new(false);
    let worker = || -> Result<Option<FailedSeed>> {
        while !is_found.load(Ordering::Relaxed) {
            let place = next.fetch_add(1, Ordering::Relaxed);
            if place >= count {
                break;
            }
            let found = run_one(binary, bug, first.wrapping_add(place))?;
            if found.is_some() {
                is_found.store(true, Ordering::Relaxed);
                return Ok(found);
            }
        }
        Ok(None)
    };
    let at_once = thread::available_parallelism().map_or(1, usize::from);
    let found = thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(worker)).collect();
        let found = workers.into_iter().map(|worker| worker.join().expect("a worker never panics"));
        found.collect::<Result<Vec<_>>>()
    })?;
    // Seeds start in order and all have ended, so the lowest failure is the first one.
    Ok(found.into_iter().flatten().min_by_key(|found| found.seed.wrapping_sub(first)))
}

fn run_one(binary: &Path, bug: &str, seed: u64) -> Result<Option<FailedSeed>> {
    let mut command = Command::new(binary);
    let output = command.args(["one", "--seed", &seed.to_string()]).env(SWITCH, bug).output()?;
    if output.status.success() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let said = text.lines().find_map(|line| line.split_once(&format!("seed {seed}: ")));
    let why = said.map_or_else(|| text.trim().to_owned(), |(_, why)| why.to_owned());
    Ok(Some(FailedSeed { seed, why }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_bugs_apply_all_at_once() {
        let patches = patches().expect("patches");
        let known = known_bugs(&patches).expect("each has a name");
        apply(&workspace_root(), &patches, &["--check"]).expect("the patches apply");
        let seeds = listed_seeds().expect("the table of seeds");
        let tests = listed_tests().expect("the table of tests");
        let is_listed = |name: &String| seeds.contains_key(name) || tests.contains_key(name);
        let unlisted: Vec<_> = known.iter().filter(|name| !is_listed(name)).collect();
        assert!(unlisted.is_empty(), "sim/README.md has no seed or test for {unlisted:?}");
    }

    #[test]
    fn a_test_catches_a_bug_only_if_the_bug_alone_fails_it() {
        let passed = "test result: ok. 1 passed; 0 failed; 0 ignored";
        let failed = "test result: FAILED. 0 passed; 1 failed; 0 ignored";
        let missing = "test result: ok. 0 passed; 0 failed; 0 ignored";
        assert!(check_test(passed, failed).is_ok());
        for (without_bug, with_bug) in [(passed, passed), (failed, failed), (missing, missing)] {
            assert!(check_test(without_bug, with_bug).is_err(), "{without_bug}, {with_bug}");
        }
    }

    #[test]
    fn a_patch_may_hold_several_bugs() {
        let patch = r#"
+    if std::env::var("KNOWN_BUG").as_deref() == Ok("one") {
+        && std::env::var("KNOWN_BUG").as_deref() != Ok("another")
"#;
        assert_eq!(names(patch), ["another".to_owned(), "one".to_owned()].into());
    }
}
