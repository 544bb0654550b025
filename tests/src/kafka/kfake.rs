//! Builds and runs franz-go's kfake, a broker that shares no code with Apache Kafka or with this project.
//! `tests/clients/kfake/go.mod` pins its version.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::kafka_home;
use crate::support::ports::PortLease;
use crate::support::process::Process;
use crate::{poll_until, workspace_root};

const BROKERS: usize = 3;
const START_LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

/// A cluster of three brokers in one process. Dropping it kills the process.
pub struct Kfake {
    _process: Process,
    ports: [PortLease; BROKERS],
}

impl Kfake {
    /// Builds the program in `directory` and starts it. Go caches the downloads and the compiled packages.
    pub fn start(directory: &Path) -> Result<Kfake> {
        let binary = directory.join("kfake");
        let built = go().args(["build", "-buildvcs=false", "-mod=readonly", "-o"]).arg(&binary).output();
        let built = built.context("run Go, which builds kfake")?;
        ensure!(built.status.success(), "kfake does not build: {}", String::from_utf8_lossy(&built.stderr));

        let ports = PortLease::take_consecutive::<BROKERS>()?;
        let mut command = Command::new(binary);
        command.args(ports.iter().map(|lease| lease.port().to_string()));
        let mut process = Process::spawn("kfake", command, &directory.join("kfake.log"))?;
        let listens = |lease: &PortLease| TcpStream::connect(lease.address()).is_ok();
        let ready = poll_until(START_LIMIT, POLL, || ports.iter().all(listens).then_some(()));
        process.check_running()?;
        ready.context("kfake does not listen")?;
        Ok(Kfake { _process: process, ports })
    }

    pub fn bootstrap(&self) -> String {
        self.ports[0].address().to_string()
    }
}

/// Returns the folder in which xtask installs Go if the system has no suitable version.
pub fn go_home() -> PathBuf {
    kafka_home().join("go")
}

/// Returns the `go` command, set to run in the program's folder.
pub fn go() -> Command {
    let installed = go_home().join("bin/go");
    let mut command = Command::new(if installed.is_file() { installed } else { "go".into() });
    command.current_dir(workspace_root().join("tests/clients/kfake")).env("CGO_ENABLED", "0");
    command
}
