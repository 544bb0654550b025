//! Builds the binaries that tests and benchmarks run.
//!
//! Every test build selects the whole workspace. Cargo unifies the features of the packages that
//! a command selects, so any other selection would rebuild most dependencies.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use harness::workspace_root;
use serde_json::Value;

use crate::exec::{self, cargo};

/// Enables `lockstep verify`, which a release has and a plain build does not.
const AUDIT: [&str; 2] = ["--features", "lockstep/audit"];
const LOCKSTEP: &str = "lockstep";

/// The two feature sets of the workspace. A change between them rebuilds `cli`, `lockstep`, `sim` and the harness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Features {
    /// The default features, which the README's commands use.
    Plain,
    /// All code that links librdkafka, whose build needs CMake and several C libraries.
    Librdkafka,
}

impl Features {
    pub fn flags(self) -> &'static [&'static str] {
        match self {
            Features::Plain => &[],
            Features::Librdkafka => {
                &["--features", "lockstep/audit,tests/witness,raw-path/librdkafka,bench-runner/timing"]
            }
        }
    }
}

impl fmt::Display for Features {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Features::Plain => "without librdkafka",
            Features::Librdkafka => "with librdkafka",
        })
    }
}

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
#[derive(Clone)]
pub struct TestBinary {
    pub name: String,
    pub path: PathBuf,
    /// The folder of its package, which it expects as its working directory.
    pub folder: PathBuf,
}

impl TestBinary {
    /// Returns whether these are the tests of xtask or of the harness.
    pub fn is_of_tool(&self) -> bool {
        self.is_in("tests") || self.is_in("tools/xtask")
    }

    /// The tests of the crate `kafka` have the same name.
    fn is_end_to_end(&self) -> bool {
        self.is_in("tests") && self.name == "kafka"
    }

    pub fn is_in(&self, package: &str) -> bool {
        self.folder == workspace_root().join(package)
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

/// Builds all programs and tests of the feature set, and returns the tests that need no Kafka.
pub fn unit_tests(features: Features) -> Result<Vec<TestBinary>> {
    let mut binaries = build(Profile::Dev, features, &["--bins", "--tests"])?;
    binaries.retain(|tests| !tests.is_end_to_end());
    Ok(binaries)
}

/// Builds the programs and the tests that the full check optimises, and returns the tests that need no Kafka.
pub fn optimised() -> Result<Vec<TestBinary>> {
    let targets = ["--bin", LOCKSTEP, "--bin", "sim", "--test", "fleet", "--test", "kafka"];
    let mut binaries = build(Profile::Optimised, Features::Librdkafka, &targets)?;
    binaries.retain(|tests| !tests.is_end_to_end());
    Ok(binaries)
}

/// Builds the end-to-end tests, and returns the `lockstep` binary for them.
pub fn for_kafka(profile: Profile) -> Result<PathBuf> {
    build(profile, Features::Librdkafka, &["--bin", LOCKSTEP, "--test", "kafka"])?;
    profile.binary(LOCKSTEP)
}

/// Builds the optimised simulation. The features only decide with which other builds it shares its crates.
pub fn simulation(features: Features) -> Result<PathBuf> {
    // Any test target turns on the features of the dev-dependencies. Without one, cargo would build the product again.
    build(Profile::Optimised, features, &["--bin", "sim", "--test", "layers"])?;
    Profile::Optimised.binary("sim")
}

/// Builds the integration test target `name`, which must be unique in the workspace.
pub fn test_target(profile: Profile, name: &str) -> Result<TestBinary> {
    let built = build(profile, Features::Librdkafka, &["--test", name])?;
    let built = built.into_iter().find(|tests| tests.name == name);
    built.with_context(|| format!("the build did not produce the tests '{name}'"))
}

fn build(profile: Profile, features: Features, targets: &[&str]) -> Result<Vec<TestBinary>> {
    let mut command = cargo(&["build", "--workspace", "--profile", profile.name()]);
    command.args(features.flags()).args(targets).arg("--message-format=json-render-diagnostics");
    let output = exec::output(command.stderr(Stdio::inherit()))?;
    Ok(output.lines().filter_map(TestBinary::parse).collect())
}

/// Builds `lockstep` as it is released.
pub fn release_lockstep() -> Result<PathBuf> {
    released(&[&["-p", LOCKSTEP], &AUDIT[..]].concat(), LOCKSTEP)
}

/// Builds the package that the cargo flags select with the release profile, and returns its binary `name`.
pub fn released(package: &[&str], name: &str) -> Result<PathBuf> {
    exec::run(cargo_for_release(&["build", "--release"]).args(package))?;
    built_binary("release", name)
}

/// Returns a cargo command that ignores the flag in `.cargo/config.toml`, which turns on features for the tests.
/// `RUSTFLAGS` replaces that flag even if the variable is empty.
fn cargo_for_release(arguments: &[&str]) -> Command {
    let mut command = cargo(arguments);
    command.env("RUSTFLAGS", std::env::var_os("RUSTFLAGS").unwrap_or_default());
    command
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
    use std::collections::BTreeSet;

    use super::*;

    const PRODUCT_TREE: [&str; 4] = ["tree", "--package", LOCKSTEP, "--edges=normal,build"];

    /// Returns one line for each crate of a `cargo tree` command, with the crate's features.
    fn crates(mut tree: Command) -> BTreeSet<String> {
        let output =
            exec::output(tree.args(["--locked", "--color=never", "--prefix=none", "--format={p} {f}"]));
        output.unwrap().lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    #[test]
    fn the_tests_reuse_every_crate_of_the_demo() {
        let demo = crates(cargo(&PRODUCT_TREE));
        assert!(demo.len() > 100, "{demo:?}");
        let tests = crates(cargo(&["tree", "--workspace"]));
        let rebuilt = &demo - &tests;
        assert!(
            rebuilt.is_empty(),
            "the tests add features to these crates. Add them at the end of node/Cargo.toml: {rebuilt:#?}"
        );
    }

    #[test]
    fn a_release_lacks_the_features_of_the_tests() {
        let has_test_clock =
            |tree| crates(tree).iter().any(|line| line.starts_with("tokio ") && line.contains("test-util"));
        assert!(has_test_clock(cargo(&PRODUCT_TREE)));
        assert!(!has_test_clock(cargo_for_release(&PRODUCT_TREE)));
    }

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
        assert!(parse("tests", true).unwrap().is_end_to_end());
        assert!(!parse("crates/kafka", true).unwrap().is_end_to_end());
        assert!(parse("tests", false).is_none(), "a program");
        assert!(TestBinary::parse(r#"{"reason":"build-finished","success":true}"#).is_none());
    }
}
