//! What cargo builds for tests and benches. All that is tested comes from one profile and, but for lints, from builds of the
//! whole workspace with its tests: cargo gives a dependency the features that everything in a command asks for, and any other
//! choice of packages would have most of them built again.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use harness::workspace_root;
use serde_json::Value;

use crate::exec::{self, cargo};

/// Optimised, with assertions: `Cargo.toml` says how.
pub const PROFILE: &str = "sim";
/// What the released binary is built with and a plain build isn't.
pub const AUDIT: [&str; 2] = ["--features", "lockstep/audit"];
/// The API's crate isn't optimised for the suite, as that takes longer than its seeds do. With it a seed takes little more than half
/// the time.
pub const FOR_LONG: [&str; 2] = ["--config", "profile.sim.package.lockstep.opt-level=1"];
/// A profile can't tell a crate's tests from the crate.
const UNOPTIMISED_TESTS: &str = "xtask/unoptimised-tests";
const LOCKSTEP: &str = "lockstep";
/// The tests against real Kafka.
const ON_KAFKA: &str = "kafka";

/// With every assertion on.
pub struct Tested {
    pub lockstep: PathBuf,
    pub simulation: PathBuf,
    /// The tests against real Kafka.
    pub on_kafka: PathBuf,
}

impl Tested {
    /// # Errors
    /// When something can't be built.
    pub fn build() -> Result<Tested> {
        Tested::build_with(&[])
    }

    /// For more than some dozens of seeds.
    ///
    /// # Errors
    /// When something can't be built.
    pub fn build_for_long() -> Result<Tested> {
        Tested::build_with(&FOR_LONG)
    }

    fn build_with(more: &[&str]) -> Result<Tested> {
        let built = tests("build", &[&["--bins", "--test", ON_KAFKA], more].concat())?;
        let on_kafka =
            built.into_iter().find(TestBinary::is_on_kafka).context("the build left no tests on Kafka")?;
        Ok(Tested {
            lockstep: built_binary(PROFILE, LOCKSTEP)?,
            simulation: built_binary(PROFILE, "sim")?,
            on_kafka: on_kafka.path,
        })
    }
}

/// A program of tests.
pub struct TestBinary {
    pub name: String,
    pub path: PathBuf,
    /// Its package's, where it expects to run.
    pub folder: PathBuf,
}

impl TestBinary {
    fn is_on_kafka(&self) -> bool {
        self.name == ON_KAFKA && self.folder == workspace_root().join("tests")
    }

    /// From one line of cargo's messages.
    fn told(line: &str) -> Option<TestBinary> {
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

/// All that needs no Kafka.
///
/// # Errors
/// When something can't be built.
pub fn unit_tests() -> Result<Vec<TestBinary>> {
    let mut built = tests("test", &["--no-run", "--lib", "--bins", "--tests"])?;
    built.retain(|tests| !tests.is_on_kafka());
    Ok(built)
}

fn tests(how: &str, which: &[&str]) -> Result<Vec<TestBinary>> {
    let mut command = cargo(&[how, "--workspace", "--profile", PROFILE]);
    command.env("RUSTC_WRAPPER", workspace_root().join(UNOPTIMISED_TESTS));
    command.args(AUDIT).args(which).arg("--message-format=json-render-diagnostics");
    let output = exec::output(command.stderr(Stdio::inherit()))?;
    Ok(output.lines().filter_map(TestBinary::told).collect())
}

/// As it is released. Beside two brokers on two cores an unoptimised build is slower than the load.
///
/// # Errors
/// When it can't be built.
pub fn released_lockstep() -> Result<PathBuf> {
    released(&[&["-p", LOCKSTEP], &AUDIT[..]].concat(), LOCKSTEP)
}

/// Builds a package as its arguments say and returns its binary of this name.
///
/// # Errors
/// When it can't be built.
pub fn released(package: &[&str], name: &str) -> Result<PathBuf> {
    exec::run(cargo(&["build", "--release"]).args(package))?;
    built_binary("release", name)
}

/// Where a build under this profile leaves a binary.
///
/// # Errors
/// When there is none.
pub fn built_binary(profile: &str, name: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context("find the running xtask")?;
    // target/<profile>/xtask
    let target = own.ancestors().nth(2).context("xtask lies in no target directory")?;
    let binary = target.join(profile).join(name);
    ensure!(binary.is_file(), "the build left no {}", binary.display());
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
        let told = |package, is_test| TestBinary::told(&line(package, is_test));
        assert!(
            told("tests", true)
                .is_some_and(|tests| tests.is_on_kafka() && tests.path == Path::new("/t/kafka-1"))
        );
        assert!(told("kafka", true).is_some_and(|tests| !tests.is_on_kafka()), "another package's");
        assert!(told("tests", false).is_none(), "a program");
        assert!(TestBinary::told(r#"{"reason":"build-finished","success":true}"#).is_none());
    }
}
