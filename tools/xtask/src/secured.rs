//! Runs the Kafka client's tests against a real broker with TLS and SASL. They are ignored in a plain `cargo test`,
//! because they need a JDK and Kafka.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::workspace_root;

use crate::build::{self, TestBinary};
use crate::exec;

const MODULE: &str = "real_kafka_security::";

/// # Errors
/// A test fails, or no test runs.
pub fn run() -> Result<()> {
    let folder = workspace_root().join("crates/kafka");
    let is_wanted = |tests: &TestBinary| tests.name == "it" && tests.folder == folder;
    let tests = build::unit_tests()?.into_iter().find(is_wanted);
    let tests = tests.context("the build produced no test binary 'it' of the package 'kafka'")?;
    eprintln!("\n> {MODULE}");
    let mut command = Command::new(&tests.path);
    let (passed, output) = exec::follow(command.args([MODULE, "--include-ignored"]).current_dir(&folder))?;
    check(passed, &output)
}

/// A test binary also exits with 0 when its filter matches no test.
fn check(passed: bool, output: &str) -> Result<()> {
    ensure!(passed, "{MODULE} failed; its output is above");
    let count =
        |line: &str| line.strip_prefix("test result: ok. ")?.split_once(" passed")?.0.parse::<u32>().ok();
    ensure!(
        output.lines().filter_map(count).any(|count| count > 0),
        "{MODULE} ran no test. If the module was renamed, change MODULE in xtask/src/secured.rs"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_a_test_fails() {
        let summary =
            |count| format!("\ntest result: ok. {count} passed; 0 failed; 0 ignored; 40 filtered out\n");
        assert!(check(true, &summary(1)).is_ok());
        assert!(check(true, &summary(0)).is_err());
        assert!(check(true, "").is_err());
        assert!(check(false, &summary(1)).is_err());
    }
}
