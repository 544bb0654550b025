//! `cargo xtask bench`: builds the runner in `tools/bench/runner` and starts it.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

use crate::build::built_binary;
use crate::exec::{self, cargo};

const RUNNER: &str = "bench-runner";

/// Replaces this process with the runner, so that signals and the exit code need no forwarding. The runner
/// keeps the working directory, to which paths in `arguments` are relative.
pub fn run(arguments: &[OsString]) -> Result<()> {
    exec::run(&mut cargo(&["build", "--package", RUNNER]))?;
    let runner = built_binary("debug", RUNNER)?;
    Err(Command::new(&runner).args(arguments).exec()).with_context(|| format!("start {}", runner.display()))
}
