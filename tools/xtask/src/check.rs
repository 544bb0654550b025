//! `cargo xtask check`: the checks that need no broker.

use std::process::Command;

use anyhow::{Context, Result};

use crate::build::{self, AUDIT, PROFILE};
use crate::exec::{self, cargo};

const NO_WARNINGS: [&str; 3] = ["--", "-D", "warnings"];

pub fn run() -> Result<()> {
    format()?;
    lints()?;
    docs()?;
    unit_tests()
}

pub fn format() -> Result<()> {
    exec::run(&mut cargo(&["fmt", "--all", "--check"]))
}

/// Runs clippy on all code, with and without the `audit` feature.
pub fn lints() -> Result<()> {
    let clippy = || cargo(&["clippy", "--workspace", "--all-targets", "--profile", PROFILE]);
    exec::run(clippy().args(AUDIT).args(NO_WARNINGS))?;
    exec::run(clippy().args(NO_WARNINGS))
}

/// Fails on a broken link in the API documentation.
pub fn docs() -> Result<()> {
    let mut doc = cargo(&["doc", "--workspace", "--no-deps", "--profile", PROFILE]);
    exec::run(doc.args(AUDIT).env("RUSTDOCFLAGS", "-D warnings"))
}

/// Runs one test binary at a time, because some tests have time limits.
pub fn unit_tests() -> Result<()> {
    for tests in build::unit_tests()? {
        eprintln!("\n{}: {}", tests.folder.display(), tests.name);
        exec::run(Command::new(&tests.path).arg("--quiet").current_dir(&tests.folder))
            .with_context(|| format!("the tests '{}' of {}", tests.name, tests.folder.display()))?;
    }
    Ok(())
}
