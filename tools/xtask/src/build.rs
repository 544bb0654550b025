//! Builds the binaries that tests and benchmarks run.
//!
//! Every test build selects the whole workspace. Cargo unifies the features of the packages that
//! a command selects, so any other selection would rebuild most dependencies.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::exec::{self, cargo};

/// Enables `lockstep verify`, which a release has and a plain build does not.
const AUDIT: [&str; 2] = ["--features", "lockstep/audit"];
/// Enables all code that links librdkafka, whose build needs CMake and several C libraries.
pub const LIBRDKAFKA: [&str; 2] =
    ["--features", "lockstep/audit,tests/witness,raw-path/librdkafka,bench-runner/timing"];
const LOCKSTEP: &str = "lockstep";

/// The cargo profiles of the tests. Both have every assertion on.
#[derive(Debug, Clone, Copy)]
pub enum Profile {
    Dev,
    Optimised,
}

impl Profile {
    pub fn name(self) -> &'static str {
        match self {
            Profile::Dev => "dev",
            Profile::Optimised => "sim",
        }
    }

    /// Returns the path of a binary that was built with this profile.
    pub fn binary(self, name: &str) -> Result<PathBuf> {
        built_binary(if matches!(self, Profile::Dev) { "debug" } else { self.name() }, name)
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

/// Builds the programs and tests that need no librdkafka, and returns the tests.
pub fn unit_tests() -> Result<Vec<TestBinary>> {
    build(Profile::Dev, &[], &["--bins", "--tests"])
}

/// Builds the end-to-end tests, and returns the `lockstep` binary for them.
pub fn for_kafka(profile: Profile) -> Result<PathBuf> {
    build(profile, &LIBRDKAFKA, &["--bin", LOCKSTEP, "--test", "kafka"])?;
    profile.binary(LOCKSTEP)
}

/// Builds the optimised simulation. The features only decide with which other builds it shares its crates.
pub fn simulation(features: &[&str]) -> Result<PathBuf> {
    // Any test target turns on the features of the dev-dependencies. Without one, cargo would build the product again.
    build(Profile::Optimised, features, &["--bin", "sim", "--test", "layers"])?;
    Profile::Optimised.binary("sim")
}

/// Builds the integration test target `name`, which must be unique in the workspace.
pub fn test_target(name: &str) -> Result<TestBinary> {
    let built = build(Profile::Dev, &LIBRDKAFKA, &["--test", name])?;
    let built = built.into_iter().find(|tests| tests.name == name);
    built.with_context(|| format!("the build did not produce the tests '{name}'"))
}

fn build(profile: Profile, features: &[&str], targets: &[&str]) -> Result<Vec<TestBinary>> {
    let mut command = cargo(&["build", "--workspace", "--profile", profile.name()]);
    command.args(features).args(targets).arg("--message-format=json-render-diagnostics");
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
    use harness::workspace_root;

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
                .is_some_and(|tests| tests.folder.ends_with("tests") && tests.path == Path::new("/t/kafka-1"))
        );
        assert!(parse("tests", false).is_none(), "a program");
        assert!(TestBinary::parse(r#"{"reason":"build-finished","success":true}"#).is_none());
    }
}
