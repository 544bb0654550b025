//! Creates relays, runs `lockstep relay run` as a process, and reads what the fleet reports about a relay.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::lockstep::node::Node;
use crate::support::process::Process;
use crate::wait_until;

/// A relay connects within seconds. The rest is for a busy machine.
const CONNECT_LIMIT: Duration = Duration::from_secs(60);

/// A relay that exists in the fleet, with its token in a file.
#[derive(Debug)]
pub struct Relay {
    name: String,
    binary: PathBuf,
    token: PathBuf,
    directory: PathBuf,
}

impl Relay {
    /// Runs `relay create`. The token and the logs of the relay's processes go to `directory`.
    pub fn create(node: &Node, name: &str, directory: &Path) -> Result<Relay> {
        let printed = node.cli(&["relay", "create", name])?;
        ensure!(printed.split_whitespace().count() == 1, "`relay create` printed more than a token");
        fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
        let token = directory.join("token");
        fs::write(&token, printed).context("write the token")?;
        Ok(Relay {
            name: name.to_owned(),
            binary: node.binary().to_owned(),
            token,
            directory: directory.into(),
        })
    }

    /// Starts a process with the relay's token and these flags, and does not wait for it.
    pub fn spawn(&self, process_name: &str, flags: &[&str]) -> Result<Process> {
        let mut command = Command::new(&self.binary);
        command.args(["relay", "run", "--token", &format!("file:{}", self.token.display())]).args(flags);
        command.env("RUST_BACKTRACE", "1");
        Process::spawn(process_name, command, &self.directory.join(format!("{process_name}.log")))
    }

    /// Returns the relay's row in the REST API's list.
    pub fn row(&self, node: &Node) -> Result<Value> {
        let list = node.get_json("/lockstep/v1/relays")?;
        let row = list["data"].as_array().into_iter().flatten().find(|row| row["name"] == *self.name);
        row.cloned().with_context(|| format!("no relay '{}' in {list:#}", self.name))
    }

    /// Waits until the fleet reports exactly `processes` processes, and each of `nodes` has all of them.
    pub fn wait_connected(&self, nodes: &[&Node], processes: usize) -> Result<()> {
        let label = format!("relay=\"{}\"", self.name);
        wait_until(&format!("{processes} relay processes are connected"), CONNECT_LIMIT, || {
            for node in nodes {
                let found = node.metric_with("lockstep_relay_processes", &label)?;
                ensure!(found == processes as f64, "{} has {found} processes", node.name());
                let row = self.row(node)?;
                let listed = row["processes"].as_array().map(Vec::len);
                ensure!(row["state"] == "CONNECTED" && listed == Some(processes), "{}: {row:#}", node.name());
            }
            Ok(())
        })
    }
}
