//! A fleet between two new clusters, and the steps that the benchmark times.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::lockstep::fleet::Fleet;
use harness::lockstep::node::Node;
use harness::support::process::{Process, log_tail, signal_pid};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::cluster::RegionCluster;
use super::workload::{Topic, Workload};
use super::{STEP_LIMIT, wait_until};
use crate::proc;

const LINK: &str = "/kafka/v3/clusters/west/links/east-west";
const OPERATION: &str = "/lockstep/v1/clusters/west/links/east-west/operation";
/// The time in which every sync has had a round with all mirrors.
const SETTLE: Duration = Duration::from_secs(15);

pub struct RegionTestbed {
    fleet: Fleet,
    pub workload: Workload,
    pub source: RegionCluster,
    pub destination: RegionCluster,
    pub topics: Vec<Topic>,
    directory: PathBuf,
}

impl RegionTestbed {
    pub fn start(
        lockstep: &Path,
        [source, destination]: [RegionCluster; 2],
        workload: Workload,
        directory: &Path,
    ) -> Result<Self> {
        let fleet = Fleet::bootstrap_binary(lockstep.to_owned(), directory, workload.nodes, false)?;
        let topics = workload.topic_list();
        Ok(Self { fleet, workload, source, destination, topics, directory: directory.to_owned() })
    }

    /// Returns the seconds that the source needs to create the topics.
    pub fn fill_source(&self) -> Result<f64> {
        let begun = Instant::now();
        self.source.create_topics(&self.topics)?;
        let seconds = begun.elapsed().as_secs_f64();
        self.source.fill(&self.topics, self.workload)?;
        Ok(seconds)
    }

    /// Applies a link that either lists or auto-creates its mirrors. Returns the seconds until all are ACTIVE, and until
    /// the destination has all records.
    pub fn protect(&self, lists_mirrors: bool) -> Result<[f64; 2]> {
        let (node, file) = (self.fleet.any()?, self.directory.join("link.yaml"));
        fs::write(&file, self.declaration(lists_mirrors).to_string())?;
        let begun = Instant::now();
        self.time_cli(&["apply", "--yes", "-f", &file.to_string_lossy()])?;
        let count = |path: &str, list: &str| {
            anyhow::Ok(node.get_json(&format!("{LINK}{path}"))?[list].as_array().map(Vec::len))
        };
        // Each poll of the link makes all nodes report all partitions, on the cores that the set-up needs.
        self.destination.wait_for_topics(&self.topics[self.topics.len() - 1..])?;
        wait_until("every topic has a mirror", || Ok(count("", "topic_names")? == Some(self.topics.len())))?;
        wait_until("every mirror is set up", || {
            Ok(count("/mirrors?mirror_status=PENDING_MIRROR&page_size=1", "data")? == Some(0))
        })?;
        let active = begun.elapsed().as_secs_f64();
        self.destination.wait_for_copy_of(&self.source, &self.topics)?;
        let copied = begun.elapsed().as_secs_f64();
        sleep(SETTLE);
        Ok([active, copied])
    }

    pub fn get_json(&self, path: &str) -> Result<Value> {
        self.fleet.any()?.get_json(path)
    }

    pub fn has_pending_stop(&self, destination: &str, link: &str) -> Result<bool> {
        let path = format!(
            "/kafka/v3/clusters/{destination}/links/{link}/mirrors?mirror_status=PENDING_STOPPED&page_size=1"
        );
        let page = self.fleet.any()?.get_json(&path)?;
        Ok(!page["data"].as_array().context("the response has no mirrors")?.is_empty())
    }

    pub fn spawn_cli(&self, arguments: &[&str]) -> Result<Process> {
        let node = self.fleet.any()?;
        let mut command = Command::new(node.binary());
        command.args(arguments).env("LOCKSTEP_URL", node.url());
        Process::spawn("cli", command, &self.directory.join("cli.log"))
    }

    /// Runs a command that must succeed, and returns its seconds.
    pub fn time_cli(&self, arguments: &[&str]) -> Result<f64> {
        let begun = Instant::now();
        let mut command = self.spawn_cli(arguments)?;
        ensure!(command.wait(STEP_LIMIT)?.success(), "{arguments:?} has failed: {}", log_tail(command.log()));
        Ok(begun.elapsed().as_secs_f64())
    }

    pub fn raft_term(&self) -> Result<f64> {
        self.fleet.any()?.get_json("/lockstep/v1/fleet")?["raft_term"]
            .as_f64()
            .context("the node reports no Raft term")
    }

    fn declaration(&self, lists_mirrors: bool) -> Value {
        let cluster = |name, cluster: &RegionCluster| json!({"name": name, "configs": {"bootstrap.servers": cluster.bootstrap()}});
        let prefixed = |name| json!([{"name": name, "patternType": "PREFIXED", "filterType": "INCLUDE"}]);
        let every_acl = json!({
            "resourceFilter": {"resourceType": "any", "patternType": "any"},
            "accessFilter": {"operation": "any", "permissionType": "any"},
        });
        let configs = json!({
            "auto.create.mirror.topics.enable": !lists_mirrors,
            "auto.create.mirror.topics.filters": {"topicFilters": prefixed("topic-")},
            "consumer.offset.sync.enable": true,
            "consumer.offset.group.filters": {"groupFilters": prefixed("group-")},
            "acl.sync.enable": self.workload.acls_per_topic > 0,
            "acl.filters": {"aclFilters": [every_acl]},
            "mirror.replication.factor": "source",
            "failover.consistency": "ordered",
        });
        let mut link =
            json!({"name": "east-west", "source": "east", "destination": "west", "configs": configs});
        link["mirrors"] = if lists_mirrors {
            self.topics.iter().map(|topic| topic.name.as_str()).collect()
        } else {
            json!([])
        };
        json!({"clusters": [cluster("east", &self.source), cluster("west", &self.destination)], "links": [link]})
    }

    /// Freezes the source, kills the Raft leader, and returns the seconds from then until the link has failed over.
    pub fn fail_over(&mut self) -> Result<f64> {
        let (source, leader) = (self.source.pid()?, self.fleet.raft_leader()?);
        signal_pid(source, Signal::STOP)?;
        let seconds = self.fleet.kill(&leader).and_then(|()| self.operate("failover"));
        signal_pid(source, Signal::CONT)?;
        seconds
    }

    /// Kills all nodes and freezes the source. Returns the seconds from the start of a new node until every topic has its grant.
    pub fn recover(&mut self) -> Result<f64> {
        self.time_cli(&["link", "update", "east-west", "--config", "recovery.record.enable=true"])?;
        sleep(SETTLE);
        let binary = self.fleet.any()?.binary().to_owned();
        let source = self.source.pid()?;
        self.fleet.kill_all()?;
        signal_pid(source, Signal::STOP)?;
        let seconds = self.fail_over_on_new_node(binary);
        signal_pid(source, Signal::CONT)?;
        seconds
    }

    fn fail_over_on_new_node(&mut self, binary: PathBuf) -> Result<f64> {
        self.directory.push("new-fleet");
        fs::create_dir_all(&self.directory)?;
        let begun = Instant::now();
        self.fleet = Fleet::bootstrap_binary(binary, &self.directory, 1, false)?;
        self.time_cli(&["cluster", "create", "west", "--bootstrap-server", &self.destination.bootstrap()])?;
        let recovery = self.time_cli(&["link", "recover", "east-west", "--destination", "west", "--yes"])?;
        let failover = self.operate("failover")?;
        eprintln!("the recovery took {recovery:.1} s, and the failover {failover:.1} s");
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Runs an operation on the whole link, and returns its seconds.
    pub fn operate(&self, operation: &str) -> Result<f64> {
        let (node, begun) = (self.fleet.any()?, Instant::now());
        let url = format!("{}{OPERATION}:{operation}", node.url());
        let agent =
            ureq::Agent::config_builder().proxy(None).timeout_global(Some(STEP_LIMIT)).build().new_agent();
        wait_until("the fleet accepts the operation", || {
            match agent.post(&url).content_type("application/json").send(if operation == "promote" {
                r#"{"block_writes": false}"#
            } else {
                ""
            }) {
                // The nodes are electing a Raft leader.
                Err(ureq::Error::StatusCode(500..)) => Ok(false),
                response => Ok(response.map(|_| true)?),
            }
        })?;
        let mut row = Value::Null;
        wait_until("the operation has ended", || {
            row = node.get_json(OPERATION)?;
            Ok(row["operation"]["state"] != "RUNNING")
        })?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(row["operation"]["state"] == "DONE", "the operation has failed: {}", row["total"]);
        eprintln!("{}", row["total"]);
        if self.workload.acls_per_topic > 0 {
            wait_until("every topic has its ACL", || {
                Ok(self.destination.writable_topics()? == self.topics.len())
            })?;
        }
        Ok(seconds)
    }

    /// Returns the percentages of a core that the source, the destination and all running nodes use.
    pub fn idle_percent(&self, duration: Duration) -> Result<[f64; 3]> {
        let before = self.cpu_seconds()?;
        sleep(duration);
        let after = self.cpu_seconds()?;
        Ok([0, 1, 2].map(|of| (after[of] - before[of]) * 100.0 / duration.as_secs_f64()))
    }

    /// Returns the CPU time so far of the source, the destination and all running nodes.
    pub fn cpu_seconds(&self) -> Result<[f64; 3]> {
        let seconds = |pid| anyhow::Ok(proc::cpu(pid)?.seconds());
        let nodes: Result<f64> = self.fleet.running().map(|node| seconds(node.pid()?)).sum();
        Ok([seconds(self.source.pid()?)?, seconds(self.destination.pid()?)?, nodes?])
    }

    pub fn kill_fleet(&mut self) -> Result<()> {
        self.fleet.kill_all()?;
        sleep(SETTLE);
        Ok(())
    }

    /// Returns the highest peak of resident memory among the running nodes.
    pub fn peak_megabytes(&self) -> Result<f64> {
        let peaks: Result<Vec<u64>> =
            self.fleet.running().map(Node::pid).map(|pid| proc::memory_peak_bytes(pid?)).collect();
        Ok(peaks?.into_iter().max().unwrap_or(0) as f64 / 1e6)
    }

    pub fn log_tails(&self) -> String {
        let logs =
            self.fleet.names().into_iter().map(|name| log_tail(&self.directory.join(name).join("node.log")));
        logs.collect::<Vec<_>>().join("\n")
    }
}
