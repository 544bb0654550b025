//! Runs the tests that need no broker. A few of them take most of the time, so the first two tiers leave those to the
//! full check: the ones in `long-tests.txt`, and the budgets of requests.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::build::TestBinary;
use crate::exec;

const LONG_TESTS: &str = include_str!("../long-tests.txt");
/// The module of `actors/tests/fleet/` that counts the requests of large links.
const REQUEST_BUDGETS: &str = "budgets::";
/// The slowest test binary takes up to ten minutes on two slow cores. After 60 seconds, a binary names each test that is
/// still running.
const TEST_BINARY_LIMIT: Duration = Duration::from_secs(25 * 60);

#[derive(Debug, Clone, Copy)]
pub enum Selection {
    /// The own tests of xtask and of the harness.
    Tools,
    /// The other crates' tests, without the long ones and the budgets of requests.
    Quick,
    Long,
    RequestBudgets,
}

impl Selection {
    /// Returns the filters for a test binary, or `None` if none of its tests is selected.
    fn filters(self, tests: &TestBinary) -> Option<Vec<&'static str>> {
        let is_fleet = tests.is_in("actors") && tests.name == "fleet";
        let long = long_tests().filter(|(package, _)| tests.is_in(package)).map(|(_, name)| name);
        match self {
            Selection::Tools => tests.is_of_tool().then(Vec::new),
            Selection::Quick | Selection::Long if tests.is_of_tool() => None,
            Selection::Quick => {
                let skipped = long.chain(is_fleet.then_some(REQUEST_BUDGETS));
                Some(skipped.flat_map(|name| ["--skip", name]).collect())
            }
            Selection::Long => Some(Vec::from_iter(long)).filter(|names| !names.is_empty()),
            Selection::RequestBudgets => is_fleet.then(|| vec![REQUEST_BUDGETS]),
        }
    }
}

/// Returns the package's folder and the name of each long test.
fn long_tests() -> impl Iterator<Item = (&'static str, &'static str)> {
    LONG_TESTS.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '))
}

/// Runs one test binary at a time, because some tests have deadlines. Each binary uses all cores.
///
/// Each binary has its own pass, under its file name.
pub fn run(
    binaries: &[TestBinary],
    selection: Selection,
    has_passed: impl Fn(&str) -> bool,
    record: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let selected =
        Vec::from_iter(binaries.iter().filter_map(|tests| Some((tests, selection.filters(tests)?))));
    ensure!(!selected.is_empty(), "the build produced no tests");
    let mut failures = Vec::new();
    for (tests, filters) in selected {
        let file_name = tests.path.file_name().unwrap_or_default().to_string_lossy();
        if has_passed(&file_name) {
            continue;
        }
        let mut command = Command::new(&tests.path);
        command.arg("--quiet").args(filters).current_dir(&tests.folder);
        match exec::run_within(&mut command, TEST_BINARY_LIMIT) {
            Ok(()) => record(&file_name)?,
            Err(error) => {
                failures.push(format!("the tests '{}' of {}: {error:#}", tests.name, tests.folder.display()));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::fs;

    use harness::workspace_root;

    use super::*;

    fn binary(package: &str, name: &str) -> TestBinary {
        TestBinary { name: name.into(), path: "tests".into(), folder: workspace_root().join(package) }
    }

    #[test]
    fn the_full_check_runs_what_the_quick_selection_skips() {
        for tests in
            [binary("actors", "fleet"), binary("consensus", "it"), binary("crates/runtime", "runtime")]
        {
            let mut skipped = Selection::Quick.filters(&tests).unwrap();
            skipped.retain(|word| *word != "--skip");
            let later =
                [Selection::Long, Selection::RequestBudgets].map(|selection| selection.filters(&tests));
            assert!(!later.contains(&Some(Vec::new())), "an empty filter would select every test");
            assert_eq!(Vec::from_iter(later.into_iter().flatten().flatten()), skipped);
            assert_eq!(skipped.is_empty(), tests.name == "runtime");
            assert_eq!(skipped.contains(&REQUEST_BUDGETS), tests.name == "fleet");
        }
        assert!(
            workspace_root().join("actors/tests/fleet").join(REQUEST_BUDGETS.trim_end_matches(':')).is_dir()
        );
    }

    #[test]
    fn a_binary_runs_again_only_after_a_failure() {
        let binaries =
            ["true", "false"].map(|path| TestBinary { path: path.into(), ..binary("consensus", "it") });
        let passes = RefCell::new(Vec::new());
        let has_passed = |name: &str| passes.borrow().contains(&name.to_owned());
        let record = |name: &str| {
            passes.borrow_mut().push(name.to_owned());
            Ok(())
        };
        for _ in 0..2 {
            assert!(run(&binaries, Selection::Quick, has_passed, record).is_err());
            assert_eq!(*passes.borrow(), ["true"]);
        }
    }

    /// A renamed test would silently lengthen every run again. A filter also skips each test whose name it begins.
    #[test]
    fn each_long_test_exists_once() {
        let sources = crate::sources::list().unwrap();
        for (package, name) in long_tests() {
            let start = format!("fn {}", name.rsplit("::").next().unwrap());
            let files = sources.iter().filter(|path| path.starts_with(package));
            let texts = files.filter_map(|path| fs::read_to_string(workspace_root().join(path)).ok());
            assert_eq!(texts.map(|text| text.matches(&start).count()).sum::<usize>(), 1, "{package} {name}");
        }
    }
}
