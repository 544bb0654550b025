//! Runs one node as a child process with its own data directory and log, so that the demo can kill it.

use std::fs::{self, File, OpenOptions};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command, ExitStatus, Stdio};
use std::time::Duration;

use cli::Failure;
use tokio::time::Instant;

use super::operator::is_responding;

const START_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);
/// The number of log lines to print if a node fails to start.
const LOG_LINES_SHOWN: usize = 5;

pub struct NodeProcess {
    name: String,
    log: PathBuf,
    listen: SocketAddr,
    /// The arguments of `lockstep server`. They are the same for every start.
    arguments: Vec<String>,
    running: Option<process::Child>,
}

impl NodeProcess {
    pub fn new(name: String, directory: &Path, listen: SocketAddr, peer_listen: SocketAddr) -> Self {
        let data = directory.join(&name).display().to_string();
        let (api, peers) = (listen.to_string(), peer_listen.to_string());
        let flags = ["--data-dir", &data, "--listen", &api, "--peer-listen", &peers, "--node-name", &name];
        let arguments = flags.map(str::to_owned).to_vec();
        Self { log: directory.join(format!("{name}.log")), name, listen, arguments, running: None }
    }

    pub fn with_flags(mut self, flags: &[&str]) -> Self {
        self.arguments.extend(flags.iter().map(|&flag| flag.to_owned()));
        self
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.listen)
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts the node. Its standard input is a pipe from this process, so the node exits even if the demo is
    /// killed.
    pub fn start(&mut self) -> Result<(), Failure> {
        let failed = |what: &str, error: &dyn std::fmt::Display| {
            Failure::new(format!("cannot start a node: failed to {what}: {error}"))
        };
        let binary = std::env::current_exe().map_err(|error| failed("locate the lockstep binary", &error))?;
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let log: File = log.map_err(|error| failed("open its log file", &error))?;
        let mut command = Command::new(binary);
        command.args(["server", "--until-stdin-ends"]).args(&self.arguments);
        // The user's `LOCKSTEP_*` variables must not configure the demo's nodes.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("LOCKSTEP_"))
        {
            command.env_remove(name);
        }
        // A separate process group keeps Ctrl-C from reaching the node. The demo handles it and stops the
        // node.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        self.running = Some(command.spawn().map_err(|error| failed("spawn the process", &error))?);
        Ok(())
    }

    /// Waits until the node's API responds.
    pub async fn ready(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + START_MAX;
        while !is_responding(&self.url()).await {
            let exit_status = self.take_exit_status();
            if exit_status.is_some() || Instant::now() >= deadline {
                let what = exit_status
                    .map_or("did not become ready".to_owned(), |status| format!("exited ({status})"));
                return Err(not_ready(&self.name, &what, &self.last_lines(LOG_LINES_SHOWN)));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Returns the exit status if the node has exited without being killed by the demo. Each exit is reported
    /// once.
    pub fn take_exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.running.as_mut()?.try_wait().ok().flatten()?;
        self.running = None;
        Some(status)
    }

    pub fn last_lines(&self, count: usize) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(child) = &mut self.running {
            // Ignore errors, because the process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
        self.running = None;
    }

    /// Starts a graceful shutdown by closing the node's standard input, which the node treats like SIGTERM.
    pub fn request_stop(&mut self) {
        if let Some(child) = &mut self.running {
            drop(child.stdin.take());
        }
    }

    /// Waits for the node to exit, and kills it if it is still running at `deadline`.
    pub async fn stopped(&mut self, deadline: Instant) {
        while self.is_running() && self.take_exit_status().is_none() && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
        self.kill();
    }
}

/// Builds the error for a node that failed to start. An empty log suggests a full disk.
fn not_ready(name: &str, what: &str, log_tail: &str) -> Failure {
    if !log_tail.is_empty() {
        return Failure::new(format!("{name} {what}:\n{log_tail}"));
    }
    let temp_dir = std::env::temp_dir();
    Failure::new(format!("{name} {what} and wrote no log"))
        .hint(format!("check that {} has free space, or set TMPDIR to another directory", temp_dir.display()))
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_log_suggests_a_full_disk() {
        assert_eq!(not_ready("node-2", "ended", "a\nb"), Failure::new("node-2 ended:\na\nb"));
        let silent = not_ready("node-2", "ended", "");
        assert!(silent.message.contains("wrote no log") && silent.hint.unwrap().contains("free space"));
    }
}
