//! Runs MirrorMaker 2 in one standalone Kafka Connect worker, which keeps its compiled code and heap between runs.
//! Each run creates a `MirrorSourceConnector` with a new name, which therefore starts at the first offset.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::support::ports::PortLease;
use harness::support::process::{Process, log_tail};

use super::{DESTINATION, consumer_settings, java, prefixed, producer_settings, security_settings};
use crate::clusters::BenchClusters;
use crate::mirror::{MirrorTask, Programs};
use crate::plan::Shape;

/// A worker starts within ten seconds on an idle machine.
const START_LIMIT: Duration = Duration::from_secs(120);
const START_POLL: Duration = Duration::from_millis(200);
/// A request returns after the connector's tasks have started or stopped, which takes seconds.
const REQUEST_LIMIT: Duration = Duration::from_secs(60);
const CONVERTER: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";

/// A running worker. Dropping it kills the process.
pub struct Worker {
    process: Process,
    port: PortLease,
    /// The worker has warmed up on a backlog. Latency runs do not count.
    pub has_copied: bool,
}

/// The connector of one run.
pub struct Connector {
    url: String,
    pub worker_pid: u32,
    pub worker_log: PathBuf,
}

impl Worker {
    pub fn start(programs: &Programs, clusters: &BenchClusters, directory: &Path) -> Result<Worker> {
        let artifacts =
            programs.mirror_maker.as_ref().map_err(|error| anyhow!("MirrorMaker 2: {error:#}"))?;
        let port = PortLease::take()?;
        let mut properties = vec![
            format!("bootstrap.servers={}", clusters.destination.plain()),
            format!("listeners=http://{}", port.address()),
            "offset.storage.file.filename=mirror-maker.offsets".to_owned(),
            "plugin.discovery=service_load".to_owned(),
        ];
        properties.extend(["key", "value", "header"].map(|part| format!("{part}.converter={CONVERTER}")));
        let command =
            java(artifacts, "org.apache.kafka.connect.cli.ConnectStandalone", &properties, directory)?;
        let mut process = Process::spawn("MirrorMaker 2", command, &directory.join("mirror-maker.log"))?;
        let deadline = Instant::now() + START_LIMIT;
        while !agent()
            .get(format!("http://{}/health", port.address()))
            .call()
            .is_ok_and(|response| response.status().is_success())
        {
            process.check_running()?;
            ensure!(
                Instant::now() < deadline,
                "MirrorMaker 2 did not start within {START_LIMIT:?}:\n{}",
                log_tail(process.log())
            );
            std::thread::sleep(START_POLL);
        }
        Ok(Worker { process, port, has_copied: false })
    }

    /// Returns the connector for a task. [`Connector::create`] starts it.
    pub fn connector(&self, task: &MirrorTask) -> Connector {
        Connector {
            url: format!("http://{}/connectors/{}", self.port.address(), task.alias()),
            worker_pid: self.process.pid(),
            worker_log: self.process.log().to_owned(),
        }
    }
}

impl Connector {
    pub fn create(&self, task: &MirrorTask, clusters: &BenchClusters) -> Result<()> {
        // A connector that creates the topic can write before all partitions have leaders, and then stalls in retries.
        let policy = if task.shape == Shape::Compacted { "compact" } else { "delete" };
        let (mut destination, topic) = (clusters.destination.client()?, task.mirror_topic());
        destination.create_topic_with(&topic, task.partitions, &[("cleanup.policy", policy)])?;
        destination.await_leaders(&topic, task.partitions)?;
        let settings = connector_settings(task, clusters);
        let config: BTreeMap<_, _> = settings.iter().filter_map(|setting| setting.split_once('=')).collect();
        check(agent().put(format!("{}/config", self.url)).send_json(config)).context("create the connector")
    }

    pub fn delete(self) -> Result<()> {
        check(agent().delete(&self.url).call()).context("delete the connector")
    }
}

fn connector_settings(task: &MirrorTask, clusters: &BenchClusters) -> Vec<String> {
    let (source, destination) = clusters.select_network_path(task.network_path);
    let mut settings = vec![
        "connector.class=org.apache.kafka.connect.mirror.MirrorSourceConnector".to_owned(),
        format!("source.cluster.alias={}", task.alias()),
        format!("target.cluster.alias={DESTINATION}"),
        format!("topics={}", task.topic),
        "tasks.max=2".to_owned(),
        "sync.topic.acls.enabled=false".to_owned(),
        "replication.factor=1".to_owned(),
        "offset-syncs.topic.replication.factor=1".to_owned(),
    ];
    for (prefix, address, cluster) in [
        ("source.cluster", &source, &clusters.source),
        ("target.cluster", &destination, &clusters.destination),
        ("producer.override", &destination, &clusters.destination),
    ] {
        settings.push(format!("{prefix}.bootstrap.servers={address}"));
        settings.extend(prefixed(prefix, security_settings(task, &cluster.ca)));
    }
    settings.extend(prefixed("source.consumer", consumer_settings(task)));
    settings.extend(prefixed("producer.override", producer_settings(task)));
    settings
}

fn agent() -> ureq::Agent {
    ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_LIMIT))
        .http_status_as_error(false)
        .build()
        .into()
}

fn check(response: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> Result<()> {
    let (head, mut body) = response?.into_parts();
    ensure!(head.status.is_success(), "{}: {}", head.status, body.read_to_string()?);
    Ok(())
}
