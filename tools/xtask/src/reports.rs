//! The folder to which benchmarks and long runs write their reports.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use harness::workspace_root;

use crate::exec;

/// Returns `target/reports`, which it creates if necessary.
pub fn folder() -> Result<PathBuf> {
    let folder = workspace_root().join("target").join("reports");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    Ok(folder)
}

/// Returns the current UTC time in a format of `date`.
pub fn utc(format: &str) -> Result<String> {
    let (_, text) = exec::capture(Command::new("date").arg("-u").arg(format!("+{format}")))?;
    Ok(text.trim().to_owned())
}
