//! Provides what the tests need besides the Rust toolchain. As root it installs missing Debian packages.
//! Otherwise it reports them.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use harness::kafka::archive::archive_classes;
use harness::kafka::artifacts::{Artifacts, KAFKA_VERSIONS};
use harness::kafka::kfake;

use crate::exec;

/// The allocator and librdkafka are built from source. librdkafka's CMake build needs curl's headers even
/// though curl is not used.
const DEBIAN_PACKAGES: [&str; 7] =
    ["cmake", "g++", "libcurl4-openssl-dev", "libssl-dev", "make", "pkg-config", "zlib1g-dev"];
/// The test with a firewall needs these packages. It also needs root, so other users are not asked to install them.
const FIREWALL_PACKAGES: [&str; 2] = ["iproute2", "nftables"];
/// The oldest Java that runs every Kafka version of the tests.
const JAVA_VERSION_MIN: u32 = 17;
/// The version that `tests/clients/kfake/go.mod` requires.
const GO_VERSION_MIN: &str = "1.26";

pub fn ensure_all() -> Result<()> {
    ensure_programs()?;
    ensure_kafka()
}

/// Checks for Java, Maven, Go and the build tools, and installs the firewall's tools where possible.
pub fn ensure_programs() -> Result<()> {
    ensure_java()?;
    ensure_go()?;
    install_where_possible(&FIREWALL_PACKAGES)?;
    ensure_debian_packages()
}

/// Downloads the Kafka versions of the tests.
pub fn ensure_kafka() -> Result<()> {
    for version in KAFKA_VERSIONS {
        Artifacts::ensure(version)?;
        if let Err(why) = archive_classes(version) {
            eprintln!("brokers of Kafka {version} take longer to start: {why:#}");
        }
    }
    Ok(())
}

fn ensure_java() -> Result<()> {
    let hint = || format!("a JDK of {JAVA_VERSION_MIN} or later is needed (Debian: openjdk-17-jdk-headless)");
    let (_, text) = exec::capture(Command::new("java").arg("-version")).with_context(hint)?;
    let major = java_major(&text).with_context(|| format!("`java -version` says {text:?}"))?;
    ensure!(major >= JAVA_VERSION_MIN, "Java {major} found; {}", hint());
    exec::capture(Command::new("mvn").arg("-v")).context("Maven 3.8 or later is needed (Debian: maven)")?;
    Ok(())
}

/// Parses a line like `openjdk version "17.0.15" 2025-04-15`.
fn java_major(text: &str) -> Option<u32> {
    let (_, quoted) = text.split_once("version \"")?;
    let digits = quoted.split(|letter: char| !letter.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// Installs Go from conda-forge if the system's Go cannot build kfake.
fn ensure_go() -> Result<()> {
    // This command fails if `go.mod` needs a newer toolchain and Go cannot download it.
    if matches!(exec::capture(kfake::go().args(["list", "-m"])), Ok((true, _))) {
        return Ok(());
    }
    let mut install = Command::new("micromamba");
    install.args(["create", "-y", "-q", "-c", "conda-forge", "-p"]).arg(kfake::go_home());
    exec::run(install.arg(format!("go-nocgo>={GO_VERSION_MIN}")))
        .with_context(|| format!("Go {GO_VERSION_MIN} or later is needed, or micromamba to install it"))
}

pub fn ensure_debian_packages() -> Result<()> {
    let all = DEBIAN_PACKAGES.join(" ");
    let Some(missing) = missing(&DEBIAN_PACKAGES)? else {
        eprintln!("not a Debian system; librdkafka's build needs what Debian calls {all}");
        return Ok(());
    };
    if !missing.is_empty() && !is_root()? {
        bail!("missing Debian packages; run as root: apt-get install {}", missing.join(" "));
    }
    install(&missing)
}

/// Installs the missing packages if the user is root. Otherwise the caller fails later, when it needs one.
pub fn install_where_possible(packages: &[&str]) -> Result<()> {
    match missing(packages)? {
        Some(missing) if is_root()? => install(&missing),
        _ => Ok(()),
    }
}

/// Returns the packages that are not installed, or `None` on a system without dpkg.
fn missing<'a>(packages: &[&'a str]) -> Result<Option<Vec<&'a str>>> {
    let query = |package: &str| {
        let mut command = Command::new("dpkg-query");
        exec::capture(command.args(["-W", "-f", "${db:Status-Status}", package]))
    };
    let Ok((true, _)) = query("dpkg") else { return Ok(None) };
    let mut missing = Vec::new();
    for package in packages {
        if query(package)? != (true, "installed".to_owned()) {
            missing.push(*package);
        }
    }
    Ok(Some(missing))
}

fn is_root() -> Result<bool> {
    let (_, user) = exec::capture(Command::new("id").arg("-u"))?;
    Ok(user.trim() == "0")
}

fn install(packages: &[&str]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let apt_get = || {
        let mut command = Command::new("apt-get");
        command.env("DEBIAN_FRONTEND", "noninteractive");
        command
    };
    exec::run(apt_get().args(["update", "-q"]))?;
    exec::run(apt_get().args(["install", "-y", "-q", "--no-install-recommends"]).args(packages))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_major_version_of_java_is_read() {
        assert_eq!(java_major("openjdk version \"17.0.15\" 2025-04-15\nOpenJDK"), Some(17));
        assert_eq!(java_major("openjdk version \"21\" 2023-09-19"), Some(21));
        assert_eq!(java_major("java version \"1.8.0_392\""), Some(1));
        assert_eq!(java_major("no java here"), None);
    }
}
