//! A common interface to Lockstep, the baseline and MirrorMaker 2. Each run starts a fresh process or
//! connector that mirrors one topic.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::kafka::artifacts::Artifacts;
use harness::lockstep::node::Node;
use harness::support::process::{Process, log_tail};
use harness::wait_until;

use super::clusters::BenchClusters;
use super::mirror_maker::{self, Connector};
use super::plan::{MeasurementKind, NetworkPath, Shape, System};

const REPLICAS_LIMIT: Duration = Duration::from_secs(300);

/// The programs that are compared.
pub struct Programs {
    pub lockstep: PathBuf,
    pub older: Option<PathBuf>,
    pub raw_path: PathBuf,
    /// The jars of MirrorMaker 2, or the reason why they are unavailable.
    pub mirror_maker: Result<Artifacts>,
}

/// One mirror of one topic.
pub struct MirrorTask<'a> {
    /// The number that makes this run's topic and file names unique.
    pub number: u32,
    pub system: System,
    pub network_path: NetworkPath,
    pub kind: MeasurementKind,
    pub shape: Shape,
    pub topic: &'a str,
    pub partitions: i32,
    /// The configs of Lockstep's link, as KEY=VALUE.
    pub link_config: &'a [&'a str],
    /// The run's own directory.
    pub directory: PathBuf,
}

impl MirrorTask<'_> {
    /// The topic at the destination.
    pub fn mirror_topic(&self) -> String {
        match self.system {
            System::MirrorMaker => format!("{}.{}", self.alias(), self.topic),
            _ => format!("mirror-{}", self.number),
        }
    }

    /// Returns MirrorMaker's alias for the source. It stores its offsets under the alias, so each run needs a new one.
    pub fn alias(&self) -> String {
        format!("source{}", self.number)
    }

    /// Topics that the run leaves at the source and at the destination.
    pub fn topics_to_delete(&self) -> (Vec<String>, Vec<String>) {
        let mut at_destination = vec![self.mirror_topic()];
        let mut at_source = Vec::new();
        if self.system == System::MirrorMaker {
            at_destination.extend(mirror_maker::topics_at_destination(&self.alias()));
            at_source.extend(mirror_maker::topics_at_source());
        }
        (at_source, at_destination)
    }
}

/// A running mirror system. Dropping it kills its own process, if it has one.
pub enum RunningMirror {
    Lockstep(Box<Node>),
    /// The floor or MirrorMaker.
    Process(Process),
    /// MirrorMaker 2 in the long-lived worker.
    Connector(Connector),
}

impl RunningMirror {
    /// Starts the system. Lockstep is then an empty node: [`RunningMirror::configure`] gives it its task.
    pub fn start(task: &MirrorTask, clusters: &BenchClusters, programs: &Programs) -> Result<RunningMirror> {
        let (source, destination) = clusters.select_network_path(task.network_path);
        match task.system {
            System::Lockstep
            | System::LockstepAll
            | System::LockstepRecord
            | System::LockstepSingle
            | System::Older
            | System::OlderAll => {
                let binary = match task.system {
                    System::Older | System::OlderAll => {
                        programs.older.as_ref().context("--older is missing")?
                    }
                    _ => &programs.lockstep,
                };
                let node = Node::bootstrap_binary(binary.clone(), "node", &task.directory)?;
                Ok(RunningMirror::Lockstep(Box::new(node)))
            }
            System::Floor | System::FloorJoining => {
                if task.network_path == NetworkPath::Tls {
                    bail!("the floor speaks no TLS");
                }
                let mode = if task.system == System::FloorJoining { "coalesce" } else { "idem" };
                let mut command = Command::new(&programs.raw_path);
                command
                    .args(["copy", "--follow", "--mode", mode])
                    .args(["--source", &source, "--destination", &destination])
                    .args(["--topic", task.topic, "--destination-topic", &task.mirror_topic()])
                    .args(["--partitions", &task.partitions.to_string()]);
                spawn("the floor", command, &task.directory)
            }
            System::GapProbe => {
                let mut command = Command::new(&programs.raw_path);
                command
                    .args(["gaps", "--broker", &destination, "--topic", &task.mirror_topic()])
                    .args(["--partitions", &task.partitions.to_string()]);
                spawn("the gap probe", command, &task.directory)
            }
            System::MirrorMaker => {
                let artifacts = programs.mirror_maker.as_ref();
                let artifacts = artifacts.map_err(|error| anyhow!("MirrorMaker 2: {error:#}"))?;
                let properties = mirror_maker::properties(task, clusters, &source, &destination);
                let command = mirror_maker::command(artifacts, &properties, &task.directory)?;
                spawn("MirrorMaker 2", command, &task.directory)
            }
        }
    }

    /// Performs the setup that a user would do after starting the system.
    pub fn configure(&self, task: &MirrorTask, clusters: &BenchClusters) -> Result<()> {
        let node = match self {
            RunningMirror::Lockstep(node) => node,
            RunningMirror::Connector(connector) => return connector.create(task, clusters),
            RunningMirror::Process(_) => return Ok(()),
        };
        let (source, destination) = clusters.select_network_path(task.network_path);
        let tls = |ca: &Path| format!("security.protocol=SSL,ssl.truststore.location={}", ca.display());
        for (name, bootstrap, ca) in [
            ("source", &source, &clusters.source.ca),
            ("destination", &destination, &clusters.destination.ca),
        ] {
            let keys = tls(ca);
            let mut arguments = vec!["cluster", "create", name, "--bootstrap-server", bootstrap];
            if task.network_path == NetworkPath::Tls {
                arguments.extend(["--config", &keys]);
            }
            node.cli(&arguments)?;
        }
        let mut link = vec!["link", "create", "link", "--source", "source", "--destination", "destination"];
        link.extend(task.link_config.iter().flat_map(|key| ["--config", key]));
        link.extend(matches!(task.system, System::LockstepAll | System::OlderAll).then_some("--all"));
        node.cli(&link)?;
        let topic = task.mirror_topic();
        node.cli(&["mirror", "create", &topic, "--link", "link", "--source-topic", task.topic])?;
        Ok(())
    }

    /// Waits until the mirror has had a single replica, and has all its records on all replicas.
    pub fn await_replicas(&self, task: &MirrorTask) -> Result<()> {
        let RunningMirror::Lockstep(node) = self else { bail!("only Lockstep uses a single replica") };
        for is_single in [true, false] {
            wait_until("the replicas have changed", REPLICAS_LIMIT, || {
                let protection =
                    node.mirror_json("destination", "link", &task.mirror_topic())?["protection"].take();
                let has_risk = protection["risks"].to_string().contains("FEWER_REPLICAS");
                ensure!(
                    has_risk == is_single && (is_single || protection["loss"]["offsets"] == 0),
                    "{protection}"
                );
                Ok(())
            })?;
        }
        Ok(())
    }

    pub fn pid(&self) -> Result<u32> {
        match self {
            RunningMirror::Lockstep(node) => node.pid(),
            RunningMirror::Process(process) => Ok(process.pid()),
            RunningMirror::Connector(connector) => Ok(connector.worker_pid),
        }
    }

    /// Returns the mirror's description or the end of its log, to explain a failed run.
    pub fn diagnostics(&self, task: &MirrorTask) -> String {
        match self {
            RunningMirror::Lockstep(node) => {
                let topic = task.mirror_topic();
                let description = node.cli(&["mirror", "describe", &topic, "--link", "link"]);
                description.unwrap_or_else(|error| format!("{error:#}"))
            }
            RunningMirror::Process(process) => log_tail(process.log()),
            RunningMirror::Connector(connector) => log_tail(&connector.worker_log),
        }
    }

    pub fn stop(self) -> Result<()> {
        match self {
            RunningMirror::Lockstep(mut node) => node.kill9(),
            RunningMirror::Process(mut process) => process.kill(),
            RunningMirror::Connector(connector) => connector.delete(),
        }
    }
}

fn spawn(name: &str, command: Command, directory: &Path) -> Result<RunningMirror> {
    Ok(RunningMirror::Process(Process::spawn(name, command, &directory.join("mirror.log"))?))
}
