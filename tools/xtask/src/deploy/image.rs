//! Builds the container image and runs its binary as the image's user. buildah builds it in chroot isolation,
//! without a container engine, from a base made of Debian packages and the local Rust toolchain.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{poll_until, workspace_root};

use super::findings::{DeployCheckOutcome, Findings};
use super::tools;
use crate::exec;

const PROGRAMS: [&str; 2] = ["buildah", "mmdebstrap"];
const BASE: &str = "localhost/lockstep-build-base";
const IMAGE: &str = "localhost/lockstep:check";
/// The Debian release of the container file's default base image.
const DEBIAN: &str = "bookworm";
/// The build packages that CONTRIBUTING.md lists, and the CA certificates.
const BASE_PACKAGES: &str =
    "ca-certificates,cmake,g++,libcurl4-openssl-dev,libssl-dev,make,pkg-config,zlib1g-dev";
/// The host's CA bundle. If packages come from a mirror, the bundle includes that mirror's CA.
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
const BASE_PATH: &str =
    "PATH=/usr/local/rust/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The time limit from the start of the container to its first response.
const READY_LIMIT: Duration = Duration::from_secs(30);
const READY_POLL: Duration = Duration::from_millis(200);
/// A node exits within 10 s of being told to.
const STOP_LIMIT: Duration = Duration::from_secs(10);
const HTTP_LIMIT: Duration = Duration::from_secs(2);

pub fn check(profile: &str) -> Result<DeployCheckOutcome> {
    for program in PROGRAMS {
        if let Err(reason) = tools::on_path(program) {
            return Ok(DeployCheckOutcome::Skipped(reason));
        }
    }
    let folder = workspace_root().join("target").join("image");
    fs::create_dir_all(&folder)?;
    let buildah = Buildah { root: folder.join("storage"), run: folder.join("run") };
    if !exec::capture(&mut buildah.command(&["inspect", "--type", "image", BASE]))?.0 {
        make_base(&buildah, &folder)?;
    }
    build(&buildah, profile)?;
    let container = buildah.stdout(&["from", "--pull-never", IMAGE])?;
    let checked = check_container(&buildah, &container);
    buildah.stdout(&["rm", &container])?;
    checked.map(DeployCheckOutcome::Checked)
}

struct Buildah {
    root: PathBuf,
    run: PathBuf,
}

impl Buildah {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("buildah");
        command.arg("--root").arg(&self.root).arg("--runroot").arg(&self.run).args(arguments);
        command
    }

    /// Runs buildah and returns its stdout. A failure of buildah is an error.
    fn stdout(&self, arguments: &[&str]) -> Result<String> {
        let output = self.command(arguments).output().context("start buildah")?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "buildah {}: {text}", arguments.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    fn inside(&self, container: &str, arguments: &[&str]) -> Command {
        let mut command =
            self.command(&["run", "--isolation", "chroot", "--network", "host", container, "--"]);
        command.arg("/usr/bin/lockstep").args(arguments);
        command
    }
}

fn make_base(buildah: &Buildah, folder: &Path) -> Result<()> {
    let packages = folder.join("base.tar");
    let mut debian = Command::new("mmdebstrap");
    debian.args(["--quiet", "--variant=minbase", &format!("--include={BASE_PACKAGES}"), DEBIAN]);
    exec::run(debian.arg(&packages))?;
    let (_, toolchain) = exec::capture(Command::new("rustc").args(["--print", "sysroot"]))?;
    let toolchain = toolchain.trim();
    let container = buildah.stdout(&["from", "scratch"])?;
    buildah.stdout(&["add", &container, &packages.to_string_lossy(), "/"])?;
    for part in ["bin", "lib"] {
        buildah.stdout(&[
            "add",
            &container,
            &format!("{toolchain}/{part}"),
            &format!("/usr/local/rust/{part}"),
        ])?;
    }
    buildah.stdout(&["copy", &container, CA_BUNDLE, CA_BUNDLE])?;
    let home = "CARGO_HOME=/usr/local/cargo";
    buildah.stdout(&["config", "--env", BASE_PATH, "--env", home, &container])?;
    buildah.stdout(&["commit", "--rm", &container, BASE])?;
    fs::remove_file(&packages).context("remove the packages")
}

fn build(buildah: &Buildah, profile: &str) -> Result<()> {
    let profile = format!("PROFILE={profile}");
    let base = format!("BUILD_BASE={BASE}");
    let file = "deploy/container/Containerfile";
    let ignored = "deploy/container/Containerfile.dockerignore";
    let mut build =
        buildah.command(&["build", "--isolation", "chroot", "--pull-never", "--build-arg", &base]);
    build.args(["--build-arg", &profile]);
    exec::run(
        build.args(["--ignorefile", ignored, "-f", file, "-t", IMAGE, "."]).current_dir(workspace_root()),
    )
}

fn check_container(buildah: &Buildah, container: &str) -> Result<Findings> {
    let mut findings = Findings::default();
    let (succeeded, version) = exec::capture(&mut buildah.inside(container, &["--version"]))?;
    findings
        .expect(succeeded && version.contains(env!("CARGO_PKG_VERSION")), format!("--version: {version}"));
    let (has_audit, text) = exec::capture(&mut buildah.inside(container, &["verify", "--help"]))?;
    findings.expect(has_audit, format!("verify --help: {text}"));
    // The loader reports on stderr if it cannot load the library or one of its dependencies.
    let preload = ["run", "--isolation", "chroot", "--env", "LD_PRELOAD=libgssapi_krb5.so.2", container];
    let (started, text) =
        exec::capture(buildah.command(&preload).args(["--", "/usr/bin/lockstep", "--version"]))?;
    findings.expect(started && !text.contains("libgssapi_krb5"), format!("cannot load MIT Kerberos: {text}"));

    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let address = format!("127.0.0.1:{port}");
    let arguments = ["server", "--bootstrap", "--listen", &address, "--until-stdin-ends"];
    let mut node = buildah.inside(container, &arguments).stdin(Stdio::piped()).spawn()?;
    let ready =
        poll_until(READY_LIMIT, READY_POLL, || get_readyz(&address).ok().filter(|a| a.contains(" 200 ")));
    findings.expect(ready.is_some(), "a node in the image isn't ready after its first start");
    drop(node.stdin.take());
    let ended = poll_until(STOP_LIMIT, READY_POLL, || node.try_wait().ok().flatten());
    findings.expect(
        ended.is_some_and(|status| status.success()),
        format!("a node in the image ends with {ended:?}"),
    );
    if ended.is_none() {
        node.kill().context("end the node")?;
        node.wait()?;
    }
    let size = buildah.stdout(&["images", "--format", "{{.Size}}", IMAGE])?;
    findings.note(format!("{}, {size}, founds a fleet, is ready and stops", version.trim()));
    Ok(findings)
}

fn get_readyz(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(HTTP_LIMIT))?;
    write!(stream, "GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}
