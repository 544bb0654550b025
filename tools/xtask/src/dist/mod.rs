//! `cargo xtask dist`: writes the archive, the Debian package and their SHA-256 files to `target/dist`.
//!
//! Both are packed and checked in a temporary directory, so `target/dist` only receives files that have passed the
//! check. Packing needs GNU's usual tools, `strip` and cargo-deny, and `dpkg-dev` for the Debian package.

mod check;
mod debian;
mod notices;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use harness::workspace_root;

use crate::build::release_lockstep;
use crate::deploy::tools::on_path;
use crate::{exec, setup};

const BINARY: &str = "lockstep";
const NOTICES: &str = "THIRD-PARTY-NOTICES";
const MAN_PAGES: &str = "man/man1";
/// Each entry has a shell, and the name of its script in the folder `completions`.
const COMPLETIONS: [(&str, &str); 3] =
    [("bash", "lockstep.bash"), ("fish", "lockstep.fish"), ("zsh", "_lockstep")];
/// The archive copies these files from the same paths in the repository.
const FILES: [&str; 13] = [
    "CHANGELOG.md",
    "LICENSE",
    "deploy/flink/CheckpointReceipts.java",
    "deploy/flink/ChooseCheckpoint.java",
    "deploy/monitoring/alerts.yaml",
    "deploy/monitoring/dashboard.json",
    "deploy/monitoring/recovery-point.yaml",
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
    let left_out = match &arguments.binary {
        Some(given) => {
            write(&fs::canonicalize(given).with_context(|| format!("--binary {}", given.display()))?)?
        }
        None => write_release()?,
    };
    for item in left_out {
        eprintln!("This run left out {item}");
    }
    Ok(())
}

/// Builds the release, writes its checked packages to `target/dist`, and returns what it left out.
pub fn write_release() -> Result<Vec<String>> {
    setup::require_build_packages()?;
    setup::tool("cargo-deny")?;
    write(&release_lockstep()?)
}

/// Writes an unchecked Debian package of `binary` for the tests that install it, and returns its path.
pub fn write_test_package(binary: &Path) -> Result<PathBuf> {
    let packages = Packages::pack(binary)?;
    let name = packages.debian.as_ref().context("the Debian package needs dpkg-dev")?;
    let path = workspace_root().join("target/test-package").join(name);
    copy(&packages.folder.path().join(name), &path)?;
    Ok(path)
}

fn write(binary: &Path) -> Result<Vec<String>> {
    let packages = Packages::pack(binary)?;
    check::run(&packages)?;
    let folder = workspace_root().join("target").join("dist");
    for name in files_in(packages.folder.path())? {
        let path = folder.join(&name);
        copy(&packages.folder.0.join(&name), &path)?;
        println!("{}", path.display());
    }
    Ok(packages.left_out())
}

/// The packages and their checksum files, in a temporary directory.
struct Packages {
    folder: TemporaryDirectory,
    /// `lockstep-VERSION-TARGET`, which names the archive and its only top-level folder.
    name: String,
    /// The file name of the Debian package, if this system can build one.
    debian: Option<String>,
}

impl Packages {
    fn pack(binary: &Path) -> Result<Packages> {
        let version_line = exec::output(Command::new(binary).arg("--version"))?;
        let version = version_in(&version_line)?;
        let target = exec::output(Command::new("rustc").args(["--print", "host-tuple"]))?;
        let mut packages = Packages {
            folder: TemporaryDirectory::new("pack")?,
            name: format!("lockstep-{version}-{}", target.trim()),
            debian: None,
        };
        let folder = packages.folder.0.clone();
        let content = folder.join(&packages.name);
        gather(binary, target.trim(), &content)?;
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
        exec::run(tar.args(["--file", &packages.archive(), &packages.name]).current_dir(&folder))?;
        if on_path("dpkg-shlibdeps").is_ok() {
            packages.debian = Some(debian::pack(&content, version, &folder)?);
        }
        fs::remove_dir_all(&content).with_context(|| format!("remove {}", content.display()))?;
        for name in files_in(&folder)? {
            let checksum = exec::output(Command::new("sha256sum").arg(&name).current_dir(&folder))?;
            write_file(&folder.join(format!("{name}.sha256")), &checksum)?;
        }
        Ok(packages)
    }

    fn archive(&self) -> String {
        format!("{}.tar.gz", self.name)
    }

    fn left_out(&self) -> Vec<String> {
        match self.debian {
            Some(_) => Vec::new(),
            None => vec!["the Debian package, which needs dpkg-dev".to_owned()],
        }
    }
}

/// Writes the files of the archive into the folder `content`.
fn gather(binary: &Path, target: &str, content: &Path) -> Result<()> {
    for file in FILES {
        copy(&workspace_root().join(file), &content.join(file))?;
    }
    write_file(&content.join(NOTICES), &notices::generate(target)?)?;
    for (shell, name) in COMPLETIONS {
        let script = exec::output(Command::new(binary).args(["completions", shell]).env_clear())?;
        write_file(&content.join("completions").join(name), &script)?;
    }
    exec::run(Command::new(binary).arg("man-pages").arg(content.join(MAN_PAGES)).env_clear())?;
    exec::run(Command::new("strip").arg("-o").arg(content.join(BINARY)).arg(binary))
}

/// Returns the version in the output of `lockstep --version`.
fn version_in(line: &str) -> Result<&str> {
    let version = line.strip_prefix("lockstep ").and_then(|rest| rest.split_whitespace().next());
    version.with_context(|| format!("the binary is not lockstep: its version is {line:?}"))
}

/// Returns the relative paths of the files at any depth of `folder`, in alphabetical order.
pub fn files_in(folder: &Path) -> Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            files.extend(files_in(&entry.path())?.iter().map(|inner| format!("{name}/{inner}")));
        } else {
            files.push(name);
        }
    }
    files.sort();
    Ok(files)
}

/// Writes a file, and creates its folder if necessary.
pub fn write_file(path: &Path, text: &str) -> Result<()> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.with_context(|| format!("write {}", path.display()))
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
    fn the_version_is_that_of_the_binary() {
        assert_eq!(version_in("lockstep 1.2.3\n").unwrap(), "1.2.3");
        assert!(version_in("tar (GNU tar) 1.34\n").is_err());
    }

    #[test]
    fn both_packages_have_every_systemd_file() {
        for entry in fs::read_dir(workspace_root().join("deploy/systemd")).unwrap() {
            let path = entry.unwrap().path();
            assert!(debian::PLACES.iter().any(|(file, _)| path.ends_with(file)), "{}", path.display());
            assert!(FILES.iter().any(|file| path.ends_with(file)), "{}", path.display());
        }
    }
}
