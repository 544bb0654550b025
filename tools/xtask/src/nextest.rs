//! Runs tests with cargo-nextest, which gives each test its own process and a time limit. `.config/nextest.toml`
//! holds the limits, and the tests of each nextest profile.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use harness::support::namespace::Namespace;
use harness::support::places::Places;
use harness::support::sandbox::{PACKAGE_VARIABLE, Sandbox};
use harness::support::scenario::SEED_VARIABLE;

use crate::build::{Features, Profile};
use crate::{dist, exec, modules, released, setup};

/// The `tests` crate reads this variable. xtask builds that crate without the part that declares it.
pub const BINARY_VARIABLE: &str = "LOCKSTEP_BIN";
/// These modules create network namespaces, which needs root.
const NAMESPACE_MODULES: [&str; 3] = ["firewalled_source", "openapi_conformance", PLACES_MODULE];
/// This module also delays the packets between its namespaces.
const PLACES_MODULE: &str = "split_regions";
const PACKAGE_MODULE: &str = "debian_package";
/// These modules boot machines or run a kubelet in a [`Sandbox`]. They run only when they are named.
const SANDBOX_MODULES: [&str; 2] = ["chart_pods", PACKAGE_MODULE];
/// This module takes half an hour, so it runs only when it is named.
pub const SOAK_MODULE: &str = "soak";

/// A set of tests.
#[derive(Debug, Clone, Copy)]
pub enum Tests<'a> {
    /// The crates' own tests that need a real broker. They are marked as ignored, so no other step runs them.
    Crates,
    /// One short end-to-end test of every feature.
    Features,
    /// These modules of the end-to-end tests, with or without their folders. An empty list stands for all that can run here.
    Modules(&'a [String]),
    /// The same modules, with time limits that allow for all variants of each test.
    AllVariants(&'a [String]),
}

/// The settings of one run.
pub struct Run<'a> {
    pub tests: Tests<'a>,
    pub profile: Profile,
    pub lockstep: &'a Path,
    pub seed: u64,
    /// The [`released::binary`] from which the upgrade tests start. Without it, those tests are left out.
    pub released: Option<PathBuf>,
}

impl Run<'_> {
    /// Returns the command that runs all tests except those in `passed`.
    pub fn command(&self, passed: &[String]) -> Result<Command> {
        let (profile, targets): (_, &[_]) = match self.tests {
            Tests::Crates => ("crates", &["--lib", "--test", "it"]),
            Tests::Features => ("features", &["--test", "kafka"]),
            Tests::Modules(_) => ("default", &["--test", "kafka"]),
            Tests::AllVariants(_) => ("nightly", &["--test", "kafka"]),
        };
        let mut command = exec::in_workspace(setup::tool("cargo-nextest")?);
        command
            .args(["nextest", "run", "--workspace", "--color=never", "--profile", profile])
            .args(["--run-ignored", if matches!(self.tests, Tests::Crates) { "only" } else { "all" }])
            .args(["--cargo-profile", self.profile.name()])
            .args(Features::Librdkafka.flags())
            .args(targets)
            .args(["-E", &self.filter(passed)])
            .arg(if passed.is_empty() { "--no-tests=fail" } else { "--no-tests=pass" })
            .env(SEED_VARIABLE, self.seed.to_string())
            .env(BINARY_VARIABLE, self.lockstep)
            .envs(self.released.iter().map(|binary| (released::BINARY_VARIABLE, binary)));
        if let Tests::Modules(names) | Tests::AllVariants(names) = self.tests
            && names.iter().any(|name| short_name(name) == PACKAGE_MODULE)
        {
            command.env(PACKAGE_VARIABLE, dist::write_test_package(self.lockstep)?);
        }
        Ok(command)
    }

    fn filter(&self, passed: &[String]) -> String {
        let mut filter = match self.tests {
            Tests::Modules([]) | Tests::AllVariants([]) if unavailable().is_some() => {
                format!("all() - {}", in_modules(&NAMESPACE_MODULES))
            }
            Tests::Modules(names) | Tests::AllVariants(names) if !names.is_empty() => in_modules(names),
            _ => "all()".to_owned(),
        };
        if matches!(self.tests, Tests::Modules([]) | Tests::AllVariants([])) {
            filter += &format!(" - {} - {}", in_modules(&[SOAK_MODULE]), in_modules(&SANDBOX_MODULES));
        }
        if self.released.is_none() {
            filter += &format!(" - {}", in_modules(&[released::UPGRADE_MODULE]));
        }
        if !passed.is_empty() {
            filter += &format!(" - test(/^({})$/)", passed.join("|"));
        }
        filter
    }
}

fn in_modules(names: &[impl AsRef<str>]) -> String {
    let with_folder =
        |name: &str| if name.contains("::") { name.to_owned() } else { format!(r"\w+::{name}") };
    let patterns: Vec<_> = names.iter().map(|name| with_folder(name.as_ref())).collect();
    format!("test(/^({})::/)", patterns.join("|"))
}

/// Returns the name of a module without its folder.
pub fn short_name(module: &str) -> &str {
    module.rsplit("::").next().unwrap_or(module)
}

pub fn needs_sandbox(module: &str) -> bool {
    SANDBOX_MODULES.contains(&short_name(module))
}

/// Returns the reason if this user or machine cannot run the module.
pub fn check_available(module: &str) -> Result<()> {
    if needs_sandbox(module) {
        Sandbox::check_available()
    } else if short_name(module) == PLACES_MODULE {
        Places::check_available()
    } else if NAMESPACE_MODULES.contains(&short_name(module)) {
        Namespace::check_available()
    } else {
        Ok(())
    }
}

/// Names the modules that cannot run on this machine, with the reason.
pub fn unavailable() -> Option<String> {
    let error = Namespace::check_available().err()?;
    Some(format!("the modules {}: {error:#}", NAMESPACE_MODULES.join(", ")))
}

/// Refuses a name that is no module. nextest would ignore it if another name matched.
pub fn check_modules(names: &[impl AsRef<str>]) -> Result<()> {
    let modules = modules::list()?;
    let mut known: Vec<_> = modules.iter().map(|module| short_name(module)).collect();
    known.sort();
    for name in names.iter().map(AsRef::as_ref) {
        ensure!(
            known.contains(&name),
            "no test module is named {name}. The modules are {}",
            known.join(", ")
        );
    }
    Ok(())
}

/// Returns the test that a line of nextest's output reports as passed.
pub fn passed_test(line: &str) -> Option<&str> {
    let line = line.trim();
    // LEAK is a pass after which a child process still had the test's output open.
    line.strip_prefix("PASS [").or(line.strip_prefix("LEAK ["))?.rsplit(' ').next()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use harness::workspace_root;

    use super::*;

    #[test]
    fn a_folder_separates_modules_of_the_same_name() {
        assert_eq!(
            in_modules(&["core", "operations::whole_link"]),
            r"test(/^(\w+::core|operations::whole_link)::/)"
        );
    }

    #[test]
    fn the_named_modules_exist() {
        check_modules(&NAMESPACE_MODULES).unwrap();
        check_modules(&SANDBOX_MODULES).unwrap();
        check_modules(&[released::UPGRADE_MODULE]).unwrap();
        assert!(check_modules(&["core", "cores"]).unwrap_err().to_string().contains("named cores."));
    }

    /// A filter that matches nothing is no error to nextest, so a renamed test would silently leave CI.
    #[test]
    fn the_tests_in_the_configuration_exist() {
        let config = include_str!("../../../.config/nextest.toml");
        let sources = crate::sources::list().unwrap();
        let names: Vec<_> =
            config.split("test(").skip(1).map(|rest| rest.split(')').next().unwrap()).collect();
        assert!(names.len() > 20);
        for name in names {
            let (modules, test) = name.trim_start_matches("::").rsplit_once("::").unwrap();
            let exists = sources.iter().any(|path| {
                modules.split("::").all(|module| path.with_extension("").iter().any(|part| part == module))
                    && path.iter().any(|part| part == "tests")
                    && fs::read_to_string(workspace_root().join(path))
                        .unwrap()
                        .contains(&format!("fn {test}"))
            });
            assert!(exists, "{name}");
        }
    }

    #[test]
    fn only_a_pass_counts_as_passed() {
        let line = |status| format!("        {status} [  61.204s] ( 3/40) tests::kafka data::verify::a");
        assert_eq!(passed_test(&line("PASS")), Some("data::verify::a"));
        for status in ["FAIL", "SLOW", "TIMEOUT", "SIGINT", "LEAK-FAIL"] {
            assert_eq!(passed_test(&line(status)), None);
        }
    }
}
