//! Checks the packages as a new user would: unpacks them outside the checkout and runs the binary there, with
//! a clean environment.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::support::process::{Process, log_tail};
use harness::{poll_until, workspace_root};

use super::{BINARY, FILES, NOTICES, Packages, TemporaryDirectory, debian};
use crate::exec;

/// The time limit of each command. The demo needs most: it kills a node and waits until the node is back.
const TIME_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);
/// The notices must quote the licences of the bundled C libraries.
const BUNDLED_LICENCES: [&str; 4] =
    ["jemalloc/COPYING", "librdkafka/LICENSES.txt", "LICENSE-BoringSSL", "zstd/LICENSE"];

pub(super) fn run(packages: &Packages) -> Result<()> {
    let packed = &packages.folder.0;
    let archive = packages.archive();
    for name in packages.debian.iter().chain([&archive]) {
        exec::run(
            Command::new("sha256sum").arg("--check").arg(format!("{name}.sha256")).current_dir(packed),
        )?;
    }
    let elsewhere = TemporaryDirectory::new("unpack")?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--file"]).arg(packed.join(archive));
    exec::run(tar.current_dir(&elsewhere.0))?;

    let unpacked = Unpacked { folder: elsewhere.0.join(&packages.name), scratch: &elsewhere.0 };
    unpacked.check_files()?;
    if let Some(name) = &packages.debian {
        unpacked.check_debian(&packed.join(name))?;
    }
    unpacked.check_verify()?;
    unpacked.check_demo()
}

fn read(path: PathBuf) -> Result<Vec<u8>> {
    fs::read(&path).with_context(|| format!("read {}", path.display()))
}

/// An unpacked archive.
struct Unpacked<'a> {
    folder: PathBuf,
    /// The directory for logs and for the temporary files of the binary.
    scratch: &'a Path,
}

impl Unpacked<'_> {
    fn check_files(&self) -> Result<()> {
        for file in FILES {
            let is_same = read(self.folder.join(file))? == read(workspace_root().join(file))?;
            ensure!(is_same, "{file} in the archive differs from the file in the checkout");
        }
        let notices = String::from_utf8(read(self.folder.join(NOTICES))?)?;
        for file in BUNDLED_LICENCES {
            ensure!(notices.contains(&format!("): {file}\n")), "{NOTICES} lacks {file}");
        }
        Ok(())
    }

    /// Compares the Debian package with the archive. The check installs nothing, so it runs no script of the package.
    fn check_debian(&self, package: &Path) -> Result<()> {
        let root = self.scratch.join("debian");
        exec::run(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&root))?;
        for (from, to) in debian::PLACES {
            let is_same = read(self.folder.join(from))? == read(root.join(to))?;
            ensure!(is_same, "/{to} in the Debian package differs from {from} in the archive");
        }
        for file in debian::PRIVATE_FILES {
            let mode = fs::metadata(root.join(file))?.permissions().mode() & 0o777;
            ensure!(mode == 0o600, "/{file} has the mode {mode:o}, but only root may read it");
        }
        read(root.join("usr/share/man/man1/lockstep-link-create.1.gz"))?;
        let needs = exec::output(Command::new("dpkg-deb").arg("--field").arg(package).arg("Depends"))?;
        ensure!(needs.contains("libc6 (>= "), "the Debian package names no oldest glibc: {needs}");
        eprintln!("the Debian package needs {}", needs.trim());
        Ok(())
    }

    /// A build without the feature `audit` also prints the help of `verify`. Only a build with the feature goes
    /// on to call the API, so this check also waits for a connection.
    fn check_verify(&self) -> Result<()> {
        self.output("verify-help", &["verify", "--help"])?;
        let api = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("listen on loopback")?;
        api.set_nonblocking(true).context("make the listener non-blocking")?;
        let url = format!("http://{}", api.local_addr().context("read the address of the listener")?);
        let mut verify = self.start("verify", &["verify", "--link", "any", "--url", &url])?;
        let connected = poll_until(TIME_LIMIT, POLL, || match api.accept() {
            Ok(_) => Some(true),
            Err(_) => verify.check_running().is_err().then_some(false),
        });
        ensure!(
            connected == Some(true),
            "`lockstep verify` did not call the API. Build the binary with the feature `audit`.\n{}",
            log_tail(verify.log())
        );
        Ok(())
    }

    fn check_demo(&self) -> Result<()> {
        let output = self.output("demo", &["demo", "--for", "5s"])?;
        let records = verified_records(&output)
            .with_context(|| format!("the demo did not print `N of N records verified`:\n{output}"))?;
        eprintln!("the unpacked demo verified {records} records");
        Ok(())
    }

    /// Runs the binary to its end and returns what it printed. A failure of the binary is an error.
    fn output(&self, name: &str, arguments: &[&str]) -> Result<String> {
        let mut process = self.start(name, arguments)?;
        let ended = process.wait(TIME_LIMIT);
        let output = fs::read_to_string(process.log()).with_context(|| format!("read the log of {name}"))?;
        let status = ended.with_context(|| output.clone())?;
        ensure!(status.success(), "`lockstep {}` failed ({status}):\n{output}", arguments.join(" "));
        Ok(output)
    }

    fn start(&self, name: &str, arguments: &[&str]) -> Result<Process> {
        eprintln!("\n> {BINARY} {}", arguments.join(" "));
        let mut command = Command::new(self.folder.join(BINARY));
        command.args(arguments).current_dir(&self.folder).env_clear().env("TMPDIR", self.scratch);
        Process::spawn(name, command, &self.scratch.join(format!("{name}.log")))
    }
}

/// Returns N from the line `N of M records verified`, if N equals M and is not zero.
fn verified_records(output: &str) -> Option<u64> {
    let (counts, _) = output.lines().find_map(|line| line.trim().split_once(" records verified"))?;
    let (verified, total) = counts.split_once(" of ")?;
    verified.parse().ok().filter(|count| *count > 0 && verified == total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demo_must_verify_all_records_and_at_least_one() {
        assert_eq!(verified_records("started\n\n120 of 120 records verified:\neach has"), Some(120));
        for output in ["119 of 120 records verified:", "0 of 0 records verified:", "records verified", ""] {
            assert_eq!(verified_records(output), None, "{output}");
        }
    }
}
