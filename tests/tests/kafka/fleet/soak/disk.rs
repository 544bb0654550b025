//! A small file system for one node's data, which a test can fill up. Mounting it needs root.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

const BYTES: u64 = 256 << 20;
const BALLAST: &str = "ballast";

pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts the file system at a stopped node's data directory, and moves the data into it.
    pub fn replace(data: PathBuf) -> Result<Self> {
        let saved = data.with_extension("saved");
        fs::rename(&data, &saved)?;
        fs::create_dir(&data)?;
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={BYTES}"), "tmpfs"]).arg(&data))
            .context("the soak needs root, because it mounts a small file system")?;
        let disk = Self(data);
        run(Command::new("cp").arg("-aT").args([&saved, &disk.0]))?;
        Ok(disk)
    }

    pub fn fill(&self) -> Result<()> {
        let written = io::copy(&mut io::repeat(1).take(BYTES), &mut File::create(self.0.join(BALLAST))?);
        ensure!(written.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull), "{written:?}");
        Ok(())
    }

    pub fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.0.join(BALLAST))?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg("--lazy").arg(&self.0)) {
            eprintln!("{error:#}");
        }
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
