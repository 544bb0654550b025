//! Runs PostgreSQL on loopback, with logical decoding.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result};

use crate::kafka::artifacts::kafka_home;
use crate::support::ports::PortLease;
use crate::support::process::{Process, Signal, stdout};
use crate::wait_until;

/// The name of the superuser, who needs no password, and of the database.
pub const NAME: &str = "postgres";
/// The user and the group `nobody`.
const NOBODY: u32 = 65534;
/// A start or a stop takes less than a second on an idle machine.
const LIMIT: Duration = Duration::from_secs(60);
const SETTINGS: [&str; 4] =
    ["listen_addresses=127.0.0.1", "unix_socket_directories=", "wal_level=logical", "fsync=off"];

/// A running server. Dropping it stops the server.
pub struct Postgres {
    process: Process,
    port: PortLease,
}

impl Postgres {
    pub fn start(parent: &Path) -> Result<Self> {
        let data = parent.join("postgres");
        fs::create_dir(&data).context("make a directory for PostgreSQL")?;
        // PostgreSQL refuses to run as root.
        let owner = rustix::process::geteuid().is_root().then_some(NOBODY);
        chown(&data, owner, owner).context("give PostgreSQL its directory")?;
        let as_owner = |name| {
            let mut command = program(name)?;
            if let Some(owner) = owner {
                command.uid(owner).gid(owner);
            }
            command.current_dir(&data).arg("-D").arg(&data);
            anyhow::Ok(command)
        };
        stdout(as_owner("initdb")?.args([
            "--no-sync",
            "--no-locale",
            "-E",
            "UTF8",
            "-A",
            "trust",
            "-U",
            NAME,
        ]))
        .context("create a database with the PostgreSQL of `cargo xtask setup --full`")?;
        let port = PortLease::take()?;
        let mut command = as_owner("postgres")?;
        command.arg(format!("--port={}", port.port())).args(SETTINGS.map(|setting| format!("--{setting}")));
        let server =
            Self { process: Process::spawn("PostgreSQL", command, &parent.join("postgres.log"))?, port };
        wait_until("PostgreSQL responds", LIMIT, || server.query("SELECT 1"))?;
        Ok(server)
    }

    pub fn port(&self) -> u16 {
        self.port.port()
    }

    /// Returns a command that finds PostgreSQL's clients, and whose variables lead them to this server.
    pub fn client(&self, name: &str) -> Result<Command> {
        let mut command = program(name)?;
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", NAME), ("PGDATABASE", NAME)]);
        command.env("PGPORT", self.port().to_string());
        Ok(command)
    }

    /// Returns the rows of the result, one on each line.
    pub fn query(&self, sql: &str) -> Result<String> {
        Ok(stdout(self.client("psql")?.args(["-XAtq", "-c", sql]))?.trim().to_owned())
    }
}

impl Drop for Postgres {
    /// A killed server would leave its shared memory behind.
    fn drop(&mut self) {
        if let Err(error) = self.process.signal(Signal::QUIT).and_then(|()| self.process.wait(LIMIT)) {
            eprintln!("PostgreSQL did not stop: {error:#}");
        }
    }
}

/// Returns the folder in which xtask installs PostgreSQL if the `PATH` lacks it.
pub fn home() -> PathBuf {
    kafka_home().join("postgresql")
}

fn program(name: &str) -> Result<Command> {
    let inherited = env::var_os("PATH").context("PATH is not set")?;
    let path = env::join_paths([home().join("bin")].into_iter().chain(env::split_paths(&inherited)))?;
    let mut command = Command::new(name);
    // A developer's `PGHOSTADDR` or `PGSERVICE` would lead to another server.
    command.env_clear().env("PATH", path);
    Ok(command)
}
