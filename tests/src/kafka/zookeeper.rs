//! Runs ZooKeeper for Kafka versions without KRaft. Kafka's own jars include it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::support::ports::PortLease;
use crate::support::process::Process;

/// A standalone ZooKeeper server. Dropping it kills the process.
#[derive(Debug)]
pub struct ZooKeeper {
    port: PortLease,
    _process: Process,
}

impl ZooKeeper {
    /// Returns whether this Kafka version needs ZooKeeper. KRaft is production-ready since Kafka 3.3.
    pub fn is_needed(version: &str) -> bool {
        version.starts_with("2.")
    }

    /// Starts ZooKeeper with its files in `directory`. `java` must have Kafka's class path. This does not
    /// wait for the server, because brokers do.
    pub fn start(mut java: Command, directory: &Path) -> Result<ZooKeeper> {
        let port = PortLease::take()?;
        let directory = directory.join("zookeeper");
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let properties = directory.join("zookeeper.properties");
        let text = format!(
            "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\nmaxClientCnxns=0\nadmin.enableServer=false\n",
            directory.join("data").display(),
            port.port(),
        );
        fs::write(&properties, text).with_context(|| format!("write {}", properties.display()))?;
        java.arg("org.apache.zookeeper.server.ZooKeeperServerMain").arg(&properties);
        let process = Process::spawn("zookeeper", java, &directory.join("zookeeper.log"))?;
        Ok(ZooKeeper { port, _process: process })
    }

    /// Returns the value for `zookeeper.connect`.
    pub fn address(&self) -> String {
        self.port.address().to_string()
    }
}
