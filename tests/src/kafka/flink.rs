//! Runs the Flink job of `tests/clients/flink/`, and the program that chooses its checkpoint.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::artifacts::Artifacts;
use super::cluster::JVM_LOW_OVERHEAD;
use crate::workspace_root;

/// The folder of the sources that users of Flink copy.
pub const SHARED_SOURCES: &str = "deploy/flink";

pub struct Flink {
    jars: String,
    classes: PathBuf,
}

impl Flink {
    /// Compiles the job into a folder in `parent`.
    pub fn compile(parent: &Path) -> Result<Self> {
        let flink = Self { jars: Artifacts::ensure_flink()?.class_path(), classes: parent.join("classes") };
        let output = Command::new("javac")
            .current_dir(workspace_root())
            .args(["-proc:none", "-cp", &flink.jars, "-sourcepath", SHARED_SOURCES, "-d"])
            .arg(&flink.classes)
            .arg("tests/clients/flink/Totals.java")
            .output()
            .context("run javac")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(flink)
    }

    pub fn job(&self) -> Command {
        let mut command = java(&format!("{}:{}", self.jars, self.classes.display()));
        command.arg("Totals");
        command
    }

    pub fn choose_checkpoint(&self) -> Command {
        let mut command = java(&self.jars);
        command.arg(workspace_root().join(SHARED_SOURCES).join("ChooseCheckpoint.java"));
        command
    }
}

fn java(class_path: &str) -> Command {
    let mut command = Command::new("java");
    command.args(JVM_LOW_OVERHEAD);
    command.args(["-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", class_path]);
    command
}
