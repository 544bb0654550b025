//! `cargo xtask setup` installs what the tests on Kafka need. Only it and `cargo xtask test --setup` install a system
//! package.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use harness::kafka::archive::archive_classes;
use harness::kafka::artifacts::{Artifacts, KAFKA_VERSIONS, kafka_home};
use harness::kafka::kfake;
use harness::support::postgres;

use crate::deploy::tools::on_path;
use crate::exec;
use crate::suite::Tier;

/// librdkafka is built from source, and its CMake build needs curl's headers. The migration guide runs curl.
const BUILD_PACKAGES: [&str; 8] =
    ["cmake", "curl", "g++", "libcurl4-openssl-dev", "libssl-dev", "make", "pkg-config", "zlib1g-dev"];
/// The programs that the tests on Kafka need, each with the Debian packages that provide it.
const PROGRAMS: [(&str, &str); 4] = [
    ("javac", "openjdk-25-jdk-headless"),
    ("mvn", "maven"),
    ("openssl", "openssl"),
    ("chromedriver", "chromium chromium-driver fonts-dejavu-core"),
];
/// The packages of the Kerberos tests. The key server is not on a user's `PATH`, and libfaketime is no program.
const KERBEROS_PACKAGES: [&str; 4] = ["krb5-admin-server", "krb5-kdc", "krb5-user", "libfaketime"];
/// A check that lacks one of these Debian packages is named as left out.
const OPTIONAL_PACKAGES: [(Tier, &str); 3] = [
    (Tier::Kafka, "docker-compose python3-venv systemd"),
    (Tier::Full, "dpkg-dev iproute2 mmdebstrap nftables vde-switch vde-wirefilter"),
    (Tier::Nightly, "buildah"),
];
/// The tools from conda-forge, as program and package. The versions are fixed, because new versions have new lints.
const TOOLS: [(Tier, &str, &str); 6] = [
    (Tier::Kafka, "cargo-nextest", "cargo-nextest=0.9.132"),
    (Tier::Kafka, "biome", "biome=2.4.10"),
    (Tier::Kafka, "ruff", "ruff=0.16.9"),
    (Tier::Kafka, "shellcheck", "shellcheck=0.11.0"),
    (Tier::Kafka, "tsc", "typescript=5.9.3"),
    (Tier::Kafka, "cargo-deny", "cargo-deny=0.19.0"),
];
/// The control plane, the node and the clients of the chart's tests, as program and conda-forge package.
const KUBERNETES: [(&str, &str); 6] = [
    ("kube-apiserver", "kubernetes-server=1.34.3"),
    ("kubectl", "kubernetes-client=1.34.3"),
    ("kubelet", "kubernetes-node=1.34.3"),
    ("coredns", "coredns=1.8.4"),
    ("etcd", "etcd=3.4.16"),
    ("helm", "kubernetes-helm=4.2.0"),
];
/// The proxy of the test of single sign-on.
const SIGN_ON_PROXY: &str = "oauth2-proxy=7.15.1";
/// The database of the test of change data capture. Debian's package would start a service.
const POSTGRESQL: &str = "postgresql=18.6";
/// The Java that runs the brokers and compiles the clients of the tests.
const JAVA_VERSION_MIN: u32 = 25;
/// The version that `tests/clients/kfake/go.mod` requires.
const GO_VERSION_MIN: &str = "1.27";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Also install what `cargo xtask test --full` needs
    #[arg(long)]
    full: bool,
    /// Also install what `cargo xtask nightly` needs
    #[arg(long)]
    nightly: bool,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let tier = match arguments {
        Arguments { nightly: true, .. } => Tier::Nightly,
        Arguments { full: true, .. } => Tier::Full,
        _ => Tier::Kafka,
    };
    install(tier)
}

/// Installs only what the compiler needs, so that it can start before the rest is installed.
pub fn install_build_packages() -> Result<()> {
    install_from_debian(&missing(&BUILD_PACKAGES)?.unwrap_or_default())
}

pub fn install(tier: Tier) -> Result<()> {
    let programs = PROGRAMS.iter().filter(|(program, _)| on_path(program).is_err()).map(|(_, names)| names);
    let optional = OPTIONAL_PACKAGES.iter().filter(|(from, _)| *from <= tier).map(|(_, names)| names);
    let packages: Vec<_> = programs
        .chain(optional)
        .flat_map(|names| names.split(' '))
        .chain(BUILD_PACKAGES)
        .chain(KERBEROS_PACKAGES)
        .chain((tier >= Tier::Full).then_some("kcat"))
        .collect();
    match missing(&packages)? {
        Some(missing) => install_from_debian(&missing)?,
        None => eprintln!("This system has no dpkg. Install what Debian calls {}.", packages.join(" ")),
    }
    let tools: Vec<_> = TOOLS.iter().filter(|(from, ..)| *from <= tier).collect();
    if tools.iter().any(|(_, program, _)| tool(program).is_err()) {
        install_from_conda(tools_home(), &tools.iter().map(|(.., package)| *package).collect::<Vec<_>>())?;
    }
    if tier >= Tier::Full && !has_sign_on_proxy() {
        install_from_conda(kafka_home().join("oauth2-proxy"), &[SIGN_ON_PROXY])?;
    }
    if tier >= Tier::Full && !has_postgres() {
        install_from_conda(postgres::home(), &[POSTGRESQL])?;
    }
    if !has_go() {
        install_from_conda(kfake::go_home(), &[&format!("go-nocgo>={GO_VERSION_MIN}")])?;
    }
    if tier >= Tier::Full && !has_kubernetes() {
        install_from_conda(kafka_home().join("kubernetes"), &KUBERNETES.map(|(_, package)| package))?;
    }
    require(tier)
}

/// Checks for the programs without which a tier would fail late. It installs nothing.
pub fn require(tier: Tier) -> Result<()> {
    if tier == Tier::Local {
        return Ok(());
    }
    require_build_packages()?;
    let absent = missing(&KERBEROS_PACKAGES)?.unwrap_or_default();
    ensure!(absent.is_empty(), "the Kerberos tests need {}. Run `cargo xtask setup`", absent.join(", "));
    for program in PROGRAMS.iter().map(|(program, _)| *program).chain(["cargo-deny", "cargo-nextest"]) {
        tool(program)?;
    }
    let (_, text) = exec::capture(Command::new("java").arg("-version"))?;
    let major = java_major(&text).with_context(|| format!("`java -version` says {text:?}"))?;
    ensure!(
        major >= JAVA_VERSION_MIN,
        "the tests need Java {JAVA_VERSION_MIN} or later, and this is Java {major}"
    );
    ensure!(
        tier < Tier::Full || has_sign_on_proxy(),
        "oauth2-proxy is missing. Run `cargo xtask setup --full`"
    );
    ensure!(
        tier < Tier::Full || (has_postgres() && on_path("kcat").is_ok()),
        "PostgreSQL or kcat is missing. Run `cargo xtask setup --full`"
    );
    ensure!(has_go(), "Go {GO_VERSION_MIN} or later is missing. Run `cargo xtask setup`");
    ensure!(tier < Tier::Full || has_kubernetes(), "Kubernetes is missing. Run `cargo xtask setup --full`");
    Ok(())
}

/// Checks for the packages that librdkafka's build needs. On a system without dpkg, the build itself reports them.
pub fn require_build_packages() -> Result<()> {
    let missing = missing(&BUILD_PACKAGES)?.unwrap_or_default();
    ensure!(missing.is_empty(), "librdkafka's build needs {}. Run `cargo xtask setup`", missing.join(", "));
    Ok(())
}

/// Returns the program that `cargo xtask setup` has installed, or else the one on the `PATH`.
pub fn tool(program: &str) -> Result<PathBuf> {
    let installed = tools_home().join("bin").join(program);
    if installed.is_file() {
        return Ok(installed);
    }
    on_path(program).map_err(|reason| anyhow!("{reason}. Run `cargo xtask setup`"))
}

fn tools_home() -> PathBuf {
    kafka_home().join("tools")
}

/// Downloads the Kafka versions of the tests into the checkout.
pub fn download_kafka() -> Result<()> {
    for version in KAFKA_VERSIONS {
        Artifacts::ensure(version)?;
        if let Err(why) = archive_classes(version) {
            eprintln!("brokers of Kafka {version} take longer to start: {why:#}");
        }
    }
    Ok(())
}

/// Parses a line like `openjdk version "17.0.15" 2025-04-15`.
fn java_major(text: &str) -> Option<u32> {
    let (_, quoted) = text.split_once("version \"")?;
    let digits = quoted.split(|letter: char| !letter.is_ascii_digit()).next()?;
    digits.parse().ok()
}

fn has_sign_on_proxy() -> bool {
    kafka_home().join("oauth2-proxy/bin/oauth2-proxy").is_file() || on_path("oauth2-proxy").is_ok()
}

fn has_postgres() -> bool {
    postgres::home().join("bin/postgres").is_file() || on_path("postgres").is_ok()
}

fn has_go() -> bool {
    // This command fails if `go.mod` needs a newer toolchain and Go cannot download it.
    matches!(exec::capture(kfake::go().args(["list", "-m"])), Ok((true, _)))
}

fn has_kubernetes() -> bool {
    let folder = kafka_home().join("kubernetes/bin");
    KUBERNETES.iter().all(|(program, _)| folder.join(program).is_file() || on_path(program).is_ok())
}

fn install_from_conda(folder: PathBuf, packages: &[&str]) -> Result<()> {
    let mut install = Command::new("micromamba");
    exec::run(install.args(["create", "-y", "-q", "-c", "conda-forge", "-p"]).arg(folder).args(packages))
        .with_context(|| format!("install micromamba, or put these on the PATH: {}", packages.join(", ")))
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

fn install_from_debian(packages: &[&str]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let apt_get = || {
        let mut command = Command::new(if rustix::process::geteuid().is_root() { "env" } else { "sudo" });
        command.args(["DEBIAN_FRONTEND=noninteractive", "apt-get"]);
        command
    };
    exec::run(apt_get().args(["update", "-q"]))
        .and_then(|()| {
            exec::run(apt_get().args(["install", "-y", "-q", "--no-install-recommends"]).args(packages))
        })
        .with_context(|| format!("cannot install {}", packages.join(" ")))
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
