//! A node of any version, whose files are in one folder.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;

pub const WRAPPING_KEY: &str = "wrapping.key";
pub const RELAY_TOKEN: &str = "relay.token";
/// The limit of each wait, on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

pub fn wait_for<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(100)),
            outcome => return outcome,
        }
    }
}

/// Dropping this value kills the process.
pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub struct Node {
    binary: PathBuf,
    folder: PathBuf,
    /// No other test uses this loopback address, so the ports are free.
    ip: Ipv4Addr,
    agent: ureq::Agent,
    _server: Process,
}

impl Node {
    /// Starts the node, and waits until it is LIVE. It serves relays if the folder has a wrapping key.
    pub fn start(binary: &Path, folder: &Path, flags: &[&str]) -> Result<Self> {
        static STARTED: AtomicU8 = AtomicU8::new(1);
        let [.., high, low] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, high | 0x80, low, STARTED.fetch_add(1, Ordering::Relaxed));
        let mut server = Command::new(binary);
        server.env_clear().current_dir(folder).args(["server", "--data-dir=data"]).args(flags);
        server.args([format!("--listen={ip}:17780"), format!("--peer-listen={ip}:17781")]);
        if folder.join(WRAPPING_KEY).exists() {
            server.args([format!("--secret-key-file={WRAPPING_KEY}"), format!("--relay-listen={ip}:17783")]);
        }
        let _server = Process(server.stderr(File::create(folder.join("node.log"))?).spawn()?);
        let agent = ureq::Agent::config_builder().proxy(None).timeout_global(Some(LIMIT)).build().into();
        let node = Self { binary: binary.to_owned(), folder: folder.to_owned(), ip, agent, _server };
        wait_for(|| {
            let nodes = node.get("/lockstep/v1/nodes")?;
            ensure!(nodes["data"][0]["state"] == "LIVE", "{nodes:#}");
            Ok(())
        })?;
        Ok(node)
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}:17780{path}", self.ip)
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        Ok(self.agent.get(self.url(path)).call()?.body_mut().read_json()?)
    }

    pub fn post(&self, path: &str) -> Result<Value> {
        Ok(self.agent.post(self.url(path)).send_empty()?.body_mut().read_json()?)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.env_clear().env("LOCKSTEP_URL", self.url("")).current_dir(&self.folder).args(line.split(' '));
        command
    }

    /// Runs a command of the node's own version, and returns its output.
    pub fn cli(&self, line: &str) -> Result<String> {
        let output = self.command(line).output()?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a relay with the folder's token, and waits until it has connected.
    pub fn connect_relay(&self, allowed: &str) -> Result<Process> {
        let line =
            format!("relay run --connect={}:17783 --token=file:{RELAY_TOKEN} --allow={allowed}", self.ip);
        let relay = Process(self.command(&line).stderr(Stdio::null()).spawn()?);
        wait_for(|| {
            let relays = self.get("/lockstep/v1/relays")?;
            ensure!(relays["data"][0]["state"] == "CONNECTED", "{relays:#}");
            Ok(())
        })?;
        Ok(relay)
    }
}
