//! Builds the binaries that tests and benchmarks run.
//!
//! Every test build selects the whole workspace and one profile. Cargo unifies the features of the packages that
//! a command selects, so any other selection would rebuild most dependencies.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use harness::workspace_root;
use serde_json::Value;

use crate::exec::{self, cargo};

/// The profile of all tests: optimised, with assertions. See `Cargo.toml`.
pub const PROFILE: &str = "sim";
/// Enables `lockstep verify`, which a release has and a plain build does not.
pub const AUDIT: [&str; 2] = ["--features", "lockstep/audit"];
/// Optimises the `lockstep` crate, which nearly halves the time of a seed. For the few seeds of the suite, the
/// longer build costs more than that saves.
pub const LONG_SIMULATION: [&str; 2] = ["--config", "profile.sim.package.lockstep.opt-level=1"];
/// A rustc wrapper that turns optimisation off for test binaries. A profile cannot express that.
const UNOPTIMISED_TESTS: &str = "tools/xtask/unoptimised-tests";
const LOCKSTEP: &str = "lockstep";
/// The test target that runs against real Kafka.
const KAFKA_TESTS: &str = "kafka";

/// The binaries under test, with assertions on.
pub struct Binaries {
    pub lockstep: PathBuf,
    pub simulation: PathBuf,
    /// The tests against real Kafka.
    pub kafka_tests: PathBuf,
}

impl Binaries {
    pub fn build() -> Result<Binaries> {
        Binaries::build_with(&["--test", KAFKA_TESTS])
    }

    /// Also builds the unit tests, so that their build fills the idle core.
    pub fn build_with_unit_tests() -> Result<Binaries> {
        Binaries::build_with(&["--tests"])
    }

    /// Builds for a run of more than a few dozen seeds.
    pub fn build_for_long_simulation() -> Result<Binaries> {
        Binaries::build_with(&[&["--test", KAFKA_TESTS], &LONG_SIMULATION[..]].concat())
    }

    fn build_with(flags: &[&str]) -> Result<Binaries> {
        let built = build_tests("build", &[&["--bins"], flags].concat())?;
        let kafka_tests = built.into_iter().find(TestBinary::needs_kafka);
        Ok(Binaries {
            lockstep: built_binary(PROFILE, LOCKSTEP)?,
            simulation: built_binary(PROFILE, "sim")?,
            kafka_tests: kafka_tests.context("the build did not produce the Kafka tests")?.path,
        })
    }
}

/// A test binary that cargo has built.
pub struct TestBinary {
    pub name: String,
    pub path: PathBuf,
    /// The folder of its package, which it expects as its working directory.
    pub folder: PathBuf,
}

impl TestBinary {
    fn needs_kafka(&self) -> bool {
        self.name == KAFKA_TESTS && self.folder == workspace_root().join("tests")
    }

    /// Parses one line of cargo's JSON messages.
    fn parse(line: &str) -> Option<TestBinary> {
        let message: Value = serde_json::from_str(line).ok()?;
        let is_test = message.pointer("/profile/test")?.as_bool()?;
        let manifest = Path::new(message.get("manifest_path")?.as_str()?);
        let path = message.get("executable")?.as_str().filter(|_| is_test)?;
        Some(TestBinary {
            name: message.pointer("/target/name")?.as_str()?.to_owned(),
            path: path.into(),
            folder: manifest.parent()?.to_owned(),
        })
    }
}

/// Builds the tests that need no Kafka.
pub fn unit_tests() -> Result<Vec<TestBinary>> {
    let mut built = build_tests("test", &["--no-run", "--lib", "--bins", "--tests"])?;
    built.retain(|tests| !tests.needs_kafka());
    Ok(built)
}

/// Builds the integration test target `name`, which must be unique in the workspace.
pub fn test_target(name: &str) -> Result<TestBinary> {
    let built = build_tests("build", &["--test", name])?.into_iter().find(|tests| tests.name == name);
    built.with_context(|| format!("the build did not produce the tests '{name}'"))
}

fn build_tests(subcommand: &str, targets: &[&str]) -> Result<Vec<TestBinary>> {
    let mut command = cargo(&[subcommand, "--workspace", "--profile", PROFILE]);
    command.env("RUSTC_WRAPPER", workspace_root().join(UNOPTIMISED_TESTS));
    command.args(AUDIT).args(targets).arg("--message-format=json-render-diagnostics");
    let output = exec::output(command.stderr(Stdio::inherit()))?;
    Ok(output.lines().filter_map(TestBinary::parse).collect())
}

/// Builds `lockstep` as it is released.
pub fn release_lockstep() -> Result<PathBuf> {
    released(&[&["-p", LOCKSTEP], &AUDIT[..]].concat(), LOCKSTEP)
}

/// Builds the package that the cargo flags select with the release profile, and returns its binary `name`.
pub fn released(package: &[&str], name: &str) -> Result<PathBuf> {
    exec::run(cargo(&["build", "--release"]).args(package))?;
    built_binary("release", name)
}

/// Returns the path of a binary that was built with this profile.
pub fn built_binary(profile: &str, name: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context("find the running xtask")?;
    // target/<profile>/xtask
    let target = own.ancestors().nth(2).context("xtask is not in a target directory")?;
    let binary = target.join(profile).join(name);
    ensure!(binary.is_file(), "the build did not produce {}", binary.display());
    Ok(binary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tests_binary_is_read_from_cargos_message() {
        let line = |package: &str, is_test: bool| {
            let manifest = workspace_root().join(package).join("Cargo.toml");
            serde_json::json!({
                "reason": "compiler-artifact", "manifest_path": manifest, "executable": "/t/kafka-1",
                "target": {"name": "kafka"}, "profile": {"test": is_test},
            })
            .to_string()
        };
        let parse = |package, is_test| TestBinary::parse(&line(package, is_test));
        assert!(
            parse("tests", true)
                .is_some_and(|tests| tests.needs_kafka() && tests.path == Path::new("/t/kafka-1"))
        );
        assert!(parse("kafka", true).is_some_and(|tests| !tests.needs_kafka()), "another package's");
        assert!(parse("tests", false).is_none(), "a program");
        assert!(TestBinary::parse(r#"{"reason":"build-finished","success":true}"#).is_none());
    }
}
