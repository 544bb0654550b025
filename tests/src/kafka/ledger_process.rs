//! Starts the exactly-once Kafka Streams applications of `tests/clients/java/Ledger.java`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::artifacts::Artifacts;
use super::cluster::JVM_LOW_OVERHEAD;
use crate::support::process::Process;
use crate::workspace_root;

/// Runs the applications in one JVM. `directory` must be new, so that they have no local state. Each setting has the
/// form `key=value`.
pub fn spawn_ledgers(
    ids: &[&str],
    version: &str,
    settings: &[&str],
    bootstrap: &str,
    directory: &Path,
) -> Result<Process> {
    std::fs::create_dir(directory).context("make a directory for Kafka Streams")?;
    let mut command = Command::new("java");
    command
        .args(JVM_LOW_OVERHEAD)
        .args(["-Xmx256m", "-cp", &Artifacts::ensure_streams(version)?.class_path()])
        .args(settings.iter().map(|setting| format!("-Dstreams.{setting}")))
        .arg(workspace_root().join("tests/clients/java/Ledger.java"))
        .arg(bootstrap)
        .arg(directory.join("state"))
        .args(ids);
    Process::spawn("Kafka Streams", command, &directory.join("streams.log"))
}
