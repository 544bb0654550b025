//! The checks of Rust code that need no broker.

use anyhow::Result;

use crate::build::{self, Features};
use crate::crate_tests::{self, Selection};
use crate::exec::{self, cargo};

/// Runs `cargo xtask check`.
pub fn run() -> Result<()> {
    format()?;
    lints(Features::Plain)?;
    let binaries = build::unit_tests(Features::Plain)?;
    let run_unrecorded = |selection| crate_tests::run(&binaries, selection, |_| false, |_| Ok(()));
    run_unrecorded(Selection::Tools)?;
    run_unrecorded(Selection::Quick)
}

pub fn format() -> Result<()> {
    exec::run(&mut cargo(&["fmt", "--all", "--check"]))
}

/// A newer toolchain has new lints, so clippy's warnings are errors only if `CI` is set.
pub fn denies_warnings() -> bool {
    std::env::var_os("CI").is_some()
}

/// Runs clippy on all code.
pub fn lints(features: Features) -> Result<()> {
    let mut clippy = cargo(&["clippy", "--workspace", "--all-targets"]);
    clippy.args(features.flags());
    if denies_warnings() {
        clippy.args(["--", "-D", "warnings"]);
    }
    exec::run(&mut clippy)
}

/// Fails on a broken link in the API documentation.
pub fn docs() -> Result<()> {
    let mut doc = cargo(&["doc", "--workspace", "--no-deps", "--keep-going"]);
    exec::run(doc.args(Features::Librdkafka.flags()).env("RUSTDOCFLAGS", "-D warnings"))
}
