//! Virtual environments for the Python clients in `tests/clients/`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::kafka_home;
use crate::workspace_root;

/// Installs the client's pinned packages into its virtual environment, unless it has them. Returns its Python.
pub fn install(client: &str) -> Result<PathBuf> {
    let requirements = workspace_root().join("tests/clients").join(client).join("requirements.txt");
    let home = kafka_home().join(client);
    fs::create_dir_all(&home)?;
    let lock = File::create(home.with_extension("lock"))?;
    lock.lock()?;
    let (python, installed) = (home.join("bin/python"), home.join("requirements.txt"));
    if fs::read(&installed).ok() == Some(fs::read(&requirements)?) {
        return Ok(python);
    }
    let run = |command: &mut Command| -> Result<()> {
        let output = command.output().with_context(|| format!("start {command:?}"))?;
        ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    };
    run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&home))
        .context("Python 3.15 or later is needed, with its venv module (Debian: python3-venv)")?;
    run(Command::new(&python)
        .args(["-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "-r"])
        .arg(&requirements))?;
    fs::copy(requirements, installed)?;
    Ok(python)
}
