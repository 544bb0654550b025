//! Runs Apicurio Registry on loopback, with its schemas in memory.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::kafka::artifacts::apicurio_jar;
use crate::kafka::cluster::JVM_LOW_OVERHEAD;
use crate::support::ports::PortLease;
use crate::support::process::Process;
use crate::wait_until;

const START_LIMIT: Duration = Duration::from_secs(180);

/// A running registry. Dropping it kills the registry.
pub struct Apicurio {
    _process: Process,
    port: PortLease,
}

impl Apicurio {
    pub fn start(directory: &Path) -> Result<Apicurio> {
        let port = PortLease::take()?;
        let mut command = Command::new("java");
        command
            .args(JVM_LOW_OVERHEAD)
            .args(["-Xmx256m", "-Dquarkus.http.host=127.0.0.1", "-Dquarkus.jaeger.enabled=false"])
            .arg(format!("-Dquarkus.http.port={}", port.port()))
            .arg("-jar")
            .arg(apicurio_jar()?)
            .current_dir(directory);
        let registry = Apicurio {
            _process: Process::spawn("Apicurio", command, &directory.join("apicurio.log"))?,
            port,
        };
        let agent =
            ureq::Agent::config_builder().proxy(None).timeout_global(Some(START_LIMIT)).build().new_agent();
        wait_until("Apicurio responds", START_LIMIT, || {
            Ok(agent.get(format!("{}/subjects", registry.url())).call()?)
        })?;
        Ok(registry)
    }

    /// Returns the address of the API that imitates Confluent's.
    pub fn url(&self) -> String {
        format!("http://{}/apis/ccompat/v6", self.port.address())
    }
}
