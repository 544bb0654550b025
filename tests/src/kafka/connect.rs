//! Runs a Kafka Connect cluster of one worker, which can move between Kafka clusters.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use ureq::Agent;

use super::artifacts::Artifacts;
use super::cluster::{JVM_LOW_OVERHEAD, KafkaCluster};
use crate::load::create_topics;
use crate::support::ports::PortLease;
use crate::support::process::Process;
use crate::wait_until;

/// The worker itself gives up on a request after 90 s.
const REQUEST_LIMIT: Duration = Duration::from_secs(100);

/// A Connect cluster. The id is its group and the prefix of its internal topics.
#[derive(Debug)]
pub struct Connect {
    id: String,
    directory: PathBuf,
    port: PortLease,
}

impl Connect {
    /// Creates the directory and the internal topics.
    pub fn create(id: &str, bootstrap: &str, directory: &Path) -> Result<Self> {
        let connect = Self { id: id.to_owned(), directory: directory.to_owned(), port: PortLease::take()? };
        fs::create_dir(directory).context("make a directory for Kafka Connect")?;
        create_topics(bootstrap, &connect.topics(), 1, &[("cleanup.policy", "compact")])?;
        Ok(connect)
    }

    pub fn offsets(&self) -> String {
        format!("{}-offsets", self.id)
    }

    pub fn topics(&self) -> [String; 3] {
        [format!("{}-configs", self.id), self.offsets(), format!("{}-status", self.id)]
    }

    /// Starts the worker, which runs the connectors in the cluster's config topic. `settings` are further lines of its
    /// properties, and must name the converters.
    pub fn spawn(
        &self,
        cluster: &KafkaCluster,
        settings: &str,
        variables: &[(&str, &str)],
    ) -> Result<Process> {
        let mut properties = vec![
            format!("bootstrap.servers={}", cluster.bootstrap()),
            format!("group.id={}", self.id),
            format!("listeners=http://{}", self.port.address()),
            "plugin.discovery=service_load".to_owned(),
            // The worker must keep its task while a broker is replaced on a busy machine.
            "session.timeout.ms=60000".to_owned(),
            "request.timeout.ms=90000".to_owned(),
            "scheduled.rebalance.max.delay.ms=0".to_owned(),
            settings.to_owned(),
        ];
        for (store, topic) in ["config", "offset", "status"].into_iter().zip(self.topics()) {
            properties.push(format!("{store}.storage.topic={topic}"));
            properties.push(format!("{store}.storage.replication.factor=-1"));
        }
        let file = self.directory.join(format!("{}.properties", cluster.name()));
        fs::write(&file, properties.join("\n")).context("write the worker's properties")?;
        let mut command = Command::new("java");
        command
            .envs(variables.iter().copied())
            .args(JVM_LOW_OVERHEAD)
            .args(["-Xmx256m", "-cp", &Artifacts::ensure_connect()?.class_path()])
            .arg("org.apache.kafka.connect.cli.ConnectDistributed")
            .arg(&file);
        Process::spawn("Kafka Connect", command, &file.with_extension("log"))
    }

    pub fn create_connector(&self, name: &str, config: &Value, limit: Duration) -> Result<()> {
        wait_until("the worker accepts the connector", limit, || {
            let mut response = agent().put(self.url(name, "config")).send_json(config)?;
            ensure!(response.status().is_success(), "{}", response.body_mut().read_to_string()?);
            Ok(())
        })
    }

    /// Returns the `state` of the connector's first task, with the `trace` of a failure.
    pub fn task_status(&self, connector: &str) -> Result<Value> {
        Ok(agent().get(self.url(connector, "tasks/0/status")).call()?.body_mut().read_json()?)
    }

    fn url(&self, connector: &str, resource: &str) -> String {
        format!("http://{}/connectors/{connector}/{resource}", self.port.address())
    }
}

fn agent() -> Agent {
    let config = Agent::config_builder().proxy(None).http_status_as_error(false);
    config.timeout_global(Some(REQUEST_LIMIT)).build().new_agent()
}
