//! `cargo xtask dist`: writes the release archive and its SHA-256 file to `target/dist`.
//!
//! The archive is packed and checked in a temporary directory, so `target/dist` only receives archives that
//! have passed the check. Packing needs GNU `tar`, `gzip`, `strip` and `sha256sum`.

mod check;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use harness::workspace_root;

use crate::build::release_lockstep;
use crate::{exec, setup};

const BINARY: &str = "lockstep";
/// The other files of the archive. They have the same paths in the repository.
const FILES: [&str; 11] = [
    "LICENSE",
    "deploy/flink/CheckpointReceipts.java",
    "deploy/flink/ChooseCheckpoint.java",
    "deploy/monitoring/alerts.yaml",
    "deploy/monitoring/dashboard.json",
    "deploy/systemd/lockstep-relay.env",
    "deploy/systemd/lockstep-relay.service",
    "deploy/systemd/lockstep.env",
    "deploy/systemd/lockstep.service",
    "deploy/systemd/lockstep.sysusers",
    "deploy/systemd/lockstep.toml",
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Pack this binary instead of building a release. It must be built for this machine, with the feature
    /// `audit`
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    match &arguments.binary {
        Some(given) => {
            write(&fs::canonicalize(given).with_context(|| format!("--binary {}", given.display()))?)
        }
        None => setup::require_build_packages().and_then(|()| write_release()),
    }
}

/// Builds the release and writes its checked archive to `target/dist`.
pub fn write_release() -> Result<()> {
    write(&release_lockstep()?)
}

/// Packs `binary`, checks the archive and discards it. A test build must not end up in `target/dist`, where it
/// could be mistaken for a release.
pub fn rehearse(binary: &Path) -> Result<()> {
    check::run(&Archive::pack(binary)?)
}

fn write(binary: &Path) -> Result<()> {
    let archive = Archive::pack(binary)?;
    check::run(&archive)?;
    let folder = workspace_root().join("target").join("dist");
    for name in [archive.file_name(), archive.checksum_name()] {
        let path = folder.join(&name);
        copy(&archive.folder.0.join(&name), &path)?;
        println!("{}", path.display());
    }
    Ok(())
}

/// An archive and its checksum file, in a temporary directory.
struct Archive {
    folder: TemporaryDirectory,
    /// `lockstep-VERSION-TARGET`, which also names the only top-level folder in the archive.
    name: String,
}

impl Archive {
    fn pack(binary: &Path) -> Result<Archive> {
        let version = exec::output(Command::new(binary).arg("--version"))?;
        let target = exec::output(Command::new("rustc").args(["--print", "host-tuple"]))?;
        let archive =
            Archive { name: archive_name(&version, &target)?, folder: TemporaryDirectory::new("pack")? };
        let folder = &archive.folder.0;
        let content = folder.join(&archive.name);
        for file in FILES {
            copy(&workspace_root().join(file), &content.join(file))?;
        }
        exec::run(Command::new("strip").arg("-o").arg(content.join(BINARY)).arg(binary))?;
        // The archive must not depend on the user who packs it, or on that user's umask.
        let mut tar = Command::new("tar");
        tar.args([
            "--create",
            "--gzip",
            "--sort=name",
            "--owner=root:0",
            "--group=root:0",
            "--mode=u=rwX,go=rX",
        ]);
        exec::run(tar.args(["--file", &archive.file_name(), &archive.name]).current_dir(folder))?;
        fs::remove_dir_all(&content).with_context(|| format!("remove {}", content.display()))?;
        let checksum = exec::output(Command::new("sha256sum").arg(archive.file_name()).current_dir(folder))?;
        let path = folder.join(archive.checksum_name());
        fs::write(&path, checksum).with_context(|| format!("write {}", path.display()))?;
        Ok(archive)
    }

    fn file_name(&self) -> String {
        format!("{}.tar.gz", self.name)
    }

    fn checksum_name(&self) -> String {
        format!("{}.sha256", self.file_name())
    }
}

/// Returns `lockstep-VERSION-TARGET`, given the output of `lockstep --version`.
fn archive_name(version_line: &str, target: &str) -> Result<String> {
    let version = version_line.strip_prefix("lockstep ").and_then(|rest| rest.split_whitespace().next());
    let version =
        version.with_context(|| format!("the binary is not lockstep: its version is {version_line:?}"))?;
    Ok(format!("lockstep-{version}-{}", target.trim()))
}

/// Copies a file, and creates the folder of the copy if necessary.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = to.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::copy(from, to));
    copied.map(drop).with_context(|| format!("copy {} to {}", from.display(), to.display()))
}

/// A new directory outside the checkout. Dropping the value removes the directory.
pub struct TemporaryDirectory(PathBuf);

impl TemporaryDirectory {
    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn new(purpose: &str) -> Result<TemporaryDirectory> {
        let path = std::env::temp_dir().join(format!("lockstep-{purpose}-{:08x}", rand::random::<u32>()));
        let path = std::path::absolute(path).context("find the temporary directory")?;
        fs::create_dir(&path).with_context(|| format!("create {}", path.display()))?;
        Ok(TemporaryDirectory(path))
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_has_the_version_of_the_binary_and_the_target() {
        let name = archive_name("lockstep 1.2.3\n", "aarch64-unknown-linux-gnu\n").unwrap();
        assert_eq!(name, "lockstep-1.2.3-aarch64-unknown-linux-gnu");
        assert!(archive_name("tar (GNU tar) 1.34\n", "x").is_err());
    }

    #[test]
    fn the_archive_has_every_systemd_file() {
        for entry in fs::read_dir(workspace_root().join("deploy/systemd")).unwrap() {
            let path = entry.unwrap().path();
            assert!(FILES.iter().any(|file| path.ends_with(file)), "{}", path.display());
        }
    }
}
