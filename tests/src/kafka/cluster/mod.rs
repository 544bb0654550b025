//! Runs a cluster of real Apache Kafka brokers on this machine. By default each broker is also a KRaft
//! controller. Older versions use ZooKeeper. Brokers listen on 127.0.0.1 in plaintext and keep their data in
//! a directory that the caller chooses.
//!
//! This module sends requests only to check that a broker is ready. It never creates topics or records.

mod log_directories;
mod properties;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;

use crate::kafka::artifacts::{Artifacts, KAFKA_DEFAULT};
use crate::kafka::zookeeper::ZooKeeper;
use crate::poll_until;
use crate::support::ports::PortLease;
use crate::support::process::{Process, Signal, log_tail};
use crate::verify::wire::{Connection, Metadata};

/// A single broker starts in 4 s on an idle machine. The rest is a margin for concurrent builds on two cores.
const START_LIMIT: Duration = Duration::from_secs(120);
const START_POLL: Duration = Duration::from_millis(100);
/// A starting broker may accept a connection long before it responds. The probe is retried after this time.
const PROBE_LIMIT: Duration = Duration::from_secs(5);
/// A controlled shutdown takes one second, or longer if the disk stalls.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// JVM options that use one garbage collector thread and only the quick compiler. Test brokers and tools are
/// short-lived, and they share two cores with the code under test.
pub const JVM_LOW_OVERHEAD: [&str; 2] = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];
/// Two single-broker clusters, a build and a test must fit beside each other in memory.
pub(crate) const HEAP_SINGLE_BROKER: &str = "-Xmx512m";
/// Three brokers share the load, so each needs less heap.
const HEAP_MULTI_BROKER: &str = "-Xmx384m";

/// The configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct KafkaConfig {
    /// The name used in messages and for the cluster's directory.
    pub name: String,
    pub version: String,
    pub brokers: u16,
    /// Broker properties that override the defaults.
    pub properties: BTreeMap<String, String>,
    /// Further properties of single brokers, by id.
    pub broker_properties: BTreeMap<u16, BTreeMap<String, String>>,
    /// The parent of the brokers' directories. It is created if it is missing.
    pub directory: PathBuf,
    /// Broker n listens on this port plus 2(n−1), and its controller on the next port. `None` chooses free
    /// ports.
    pub first_port: Option<u16>,
    /// The entries that are added to the brokers' class path, separated by colons.
    pub plugins: Option<PathBuf>,
}

impl KafkaConfig {
    /// Returns a config for one broker of the default version, with its data in `parent`/`name`.
    pub fn single(name: &str, parent: &Path) -> KafkaConfig {
        KafkaConfig {
            name: name.to_owned(),
            version: KAFKA_DEFAULT.to_owned(),
            brokers: 1,
            properties: BTreeMap::new(),
            broker_properties: BTreeMap::new(),
            directory: parent.join(name),
            first_port: None,
            plugins: None,
        }
    }

    pub fn version(mut self, version: &str) -> KafkaConfig {
        version.clone_into(&mut self.version);
        self
    }

    pub fn property(mut self, key: &str, value: &str) -> KafkaConfig {
        self.properties.insert(key.to_owned(), value.to_owned());
        self
    }

    fn default_jvm(&self) -> Vec<String> {
        let heap = if self.brokers == 1 { HEAP_SINGLE_BROKER } else { HEAP_MULTI_BROKER };
        std::iter::once(heap).chain(JVM_LOW_OVERHEAD).map(str::to_owned).collect()
    }
}

/// A running cluster. Dropping it kills its brokers.
#[derive(Debug)]
pub struct KafkaCluster {
    config: KafkaConfig,
    artifacts: Artifacts,
    /// The brokers' JVM options for the heap, the garbage collector and the compiler.
    jvm: Vec<String>,
    brokers: BTreeMap<u16, Broker>,
    /// This field is declared after `brokers`, so that ZooKeeper stops last.
    zookeeper: Option<ZooKeeper>,
}

#[derive(Debug)]
struct Broker {
    id: u16,
    port: PortLease,
    controller_port: PortLease,
    directory: PathBuf,
    process: Option<Process>,
}

/// The id, process and files of a running broker.
#[derive(Clone, Debug)]
pub struct RunningBroker {
    pub id: u16,
    pub pid: u32,
    pub log: PathBuf,
    /// The path of the properties file. It is on the broker's command line, so it identifies the process.
    pub properties: PathBuf,
}

impl KafkaCluster {
    /// Starts the brokers and waits until each of them responds and lists all the others.
    pub fn start(config: KafkaConfig) -> Result<KafkaCluster> {
        Self::start_formatted(config, &[])
    }

    /// [`start`](Self::start) with more arguments for `kafka-storage format`, such as SCRAM users.
    pub fn start_formatted(config: KafkaConfig, format_arguments: &[String]) -> Result<KafkaCluster> {
        let jvm = config.default_jvm();
        Self::start_tuned(config, format_arguments, jvm)
    }

    /// Starts two clusters at the same time.
    pub fn start_both(first: KafkaConfig, second: KafkaConfig) -> Result<(KafkaCluster, KafkaCluster)> {
        let launch = |config: KafkaConfig| {
            let jvm = config.default_jvm();
            Self::launch(config, &[], jvm)
        };
        let (first, second) = (launch(first)?, launch(second)?);
        Ok((first.when_ready()?, second.when_ready()?))
    }

    /// Like [`start_formatted`](Self::start_formatted), with custom JVM options for the brokers.
    pub fn start_tuned(
        config: KafkaConfig,
        format_arguments: &[String],
        jvm: Vec<String>,
    ) -> Result<KafkaCluster> {
        Self::launch(config, format_arguments, jvm)?.when_ready()
    }

    /// Starts the brokers, and does not wait for them.
    fn launch(config: KafkaConfig, format_arguments: &[String], jvm: Vec<String>) -> Result<KafkaCluster> {
        ensure!(config.brokers > 0, "a cluster needs a broker");
        let is_open =
            config.properties.get("allow.everyone.if.no.acl.found").is_some_and(|value| value == "true");
        crate::lockstep::opt_outs::note_cluster(
            config.properties.contains_key("authorizer.class.name") && !is_open,
        );
        let artifacts = Artifacts::ensure(&config.version)?;
        let mut brokers = BTreeMap::new();
        for id in 1..=config.brokers {
            brokers.insert(id, Broker::new(id, &config)?);
        }
        let mut cluster = KafkaCluster { config, artifacts, jvm, brokers, zookeeper: None };
        if ZooKeeper::is_needed(&cluster.config.version) {
            cluster.zookeeper = Some(ZooKeeper::start(cluster.java(), &cluster.config.directory)?);
        }
        let cluster_id = random_cluster_id();
        for id in 1..=cluster.config.brokers {
            cluster.write_properties(id)?;
            if cluster.zookeeper.is_none() {
                cluster.format(id, &cluster_id, format_arguments)?;
            }
            cluster.spawn(id)?;
        }
        Ok(cluster)
    }

    fn when_ready(mut self) -> Result<KafkaCluster> {
        let all: Vec<u16> = self.brokers.keys().copied().collect();
        for id in &all {
            self.wait_ready(*id, &all)?;
        }
        Ok(self)
    }

    /// Returns the value for `bootstrap.servers`. It does not change while the cluster exists.
    pub fn bootstrap(&self) -> String {
        let addresses: Vec<String> =
            self.brokers.values().map(|broker| broker.port.address().to_string()).collect();
        addresses.join(",")
    }

    pub fn name(&self) -> &str {
        &self.config.name
    }

    pub fn running_brokers(&self) -> Vec<RunningBroker> {
        let facts = |broker: &Broker| {
            let process = broker.process.as_ref()?;
            Some(RunningBroker {
                id: broker.id,
                pid: process.pid(),
                log: broker.log(),
                properties: broker.properties(),
            })
        };
        self.brokers.values().filter_map(facts).collect()
    }

    /// Kills a broker with SIGKILL, so that it flushes nothing.
    pub fn kill(&mut self, broker: u16) -> Result<()> {
        self.running(broker)?.check_running()?;
        self.take_process(broker)?.kill()
    }

    /// Stops a broker with SIGTERM, which is a controlled shutdown.
    ///
    /// Do not keep a librdkafka client open while the only broker of a cluster stops. The broker briefly
    /// returns an empty broker list, and librdkafka 2.12 never bootstraps again after that.
    pub fn stop_broker(&mut self, broker: u16) -> Result<()> {
        let mut process = self.take_process(broker)?;
        process.terminate(STOP_LIMIT).map(drop)
    }

    /// Starts a killed or stopped broker with its old data and port, and waits until it responds.
    pub fn restart(&mut self, broker: u16) -> Result<()> {
        ensure!(self.broker(broker)?.process.is_none(), "broker {broker} runs; kill or stop it first");
        self.spawn(broker)?;
        self.wait_ready(broker, &[broker])
    }

    /// Starts all brokers after all were killed. They start together, because none responds without a majority.
    pub fn restart_all(&mut self) -> Result<()> {
        ensure!(self.running_brokers().is_empty(), "a broker runs; kill or stop it first");
        let all: Vec<u16> = self.brokers.keys().copied().collect();
        all.iter().try_for_each(|id| self.spawn(*id))?;
        all.iter().try_for_each(|id| self.wait_ready(*id, &all))
    }

    /// Starts a killed or stopped broker with another value for one property.
    pub fn restart_with(&mut self, broker: u16, (key, value): (&str, &str)) -> Result<()> {
        self.config.properties.insert(key.to_owned(), value.to_owned());
        self.write_properties(broker)?;
        self.restart(broker)
    }

    /// Starts the killed broker of a single-broker cluster on its old port with a different data directory.
    /// The first call formats a new directory, so the broker belongs to a different Kafka cluster. The second
    /// call restores the original data.
    pub fn start_as_other_cluster(&mut self, broker: u16) -> Result<()> {
        let directory = &self.broker(broker)?.directory;
        let [data, spare, kept] = ["data", "data-spare", "data-kept"].map(|name| directory.join(name));
        let is_new = !spare.exists();
        fs::rename(&data, &kept).context("put the data aside")?;
        if !is_new {
            fs::rename(&spare, &data).context("take the other data")?;
        }
        fs::rename(&kept, &spare).context("keep the data")?;
        if is_new {
            self.format(broker, &random_cluster_id(), &[])?;
        }
        self.restart(broker)
    }

    /// Freezes a broker with SIGSTOP. Its connections stay open, but it does not respond.
    pub fn pause(&mut self, broker: u16) -> Result<()> {
        self.running(broker)?.signal(Signal::STOP)
    }

    /// Resumes a frozen broker with SIGCONT.
    pub fn resume(&mut self, broker: u16) -> Result<()> {
        self.running(broker)?.signal(Signal::CONT)
    }

    /// Stops all brokers in order.
    pub fn stop(mut self) -> Result<()> {
        let running: Vec<u16> = self.running_brokers().iter().map(|facts| facts.id).collect();
        running.into_iter().try_for_each(|id| self.stop_broker(id))
    }

    /// Detaches the brokers, so that they keep running after this process exits.
    pub fn detach(self) {
        self.brokers.into_values().filter_map(|broker| broker.process).for_each(Process::detach);
    }

    fn broker(&mut self, id: u16) -> Result<&mut Broker> {
        let name = &self.config.name;
        self.brokers.get_mut(&id).with_context(|| format!("cluster {name} has no broker {id}"))
    }

    fn running(&mut self, id: u16) -> Result<&mut Process> {
        self.broker(id)?.process.as_mut().with_context(|| format!("broker {id} doesn't run"))
    }

    fn take_process(&mut self, id: u16) -> Result<Process> {
        self.broker(id)?.process.take().with_context(|| format!("broker {id} doesn't run"))
    }

    fn write_properties(&self, id: u16) -> Result<()> {
        let broker = &self.brokers[&id];
        let mut properties = self.default_properties(broker);
        properties.extend(self.config.properties.clone());
        properties.extend(self.config.broker_properties.get(&id).cloned().unwrap_or_default());
        let lines: Vec<String> = properties.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        let path = broker.properties();
        fs::write(&path, lines.concat()).with_context(|| format!("write {}", path.display()))
    }

    fn format(&self, id: u16, cluster_id: &str, more: &[String]) -> Result<()> {
        let broker = &self.brokers[&id];
        let output = self
            .java()
            .args(["kafka.tools.StorageTool", "format", "-t", cluster_id, "-c"])
            .arg(broker.properties())
            .args(more)
            .stdin(Stdio::null())
            .output()
            .context("run java; install a JDK of 17 or later")?;
        if !output.status.success() {
            bail!(
                "formatting the storage of broker {id} of {} failed ({}):\n{}{}",
                self.config.name,
                output.status,
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        Ok(())
    }

    fn spawn(&mut self, id: u16) -> Result<()> {
        let mut command = self.java();
        let name = format!("broker {id} of {}", self.config.name);
        let broker = self.broker(id)?;
        command.arg("kafka.Kafka").arg(broker.properties()).current_dir(&broker.directory);
        broker.process = Some(Process::spawn(&name, command, &broker.log())?);
        Ok(())
    }

    fn java(&self) -> Command {
        let mut command = Command::new("java");
        let plugins = self.config.plugins.as_ref().map(|classes| format!(":{}", classes.display()));
        let archive = self.artifacts.class_archive();
        if archive.exists() {
            command.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
        }
        command
            .args(&self.jvm)
            .arg("-XX:+ExitOnOutOfMemoryError")
            .args(["showDateTime=true", "dateTimeFormat=HH:mm:ss.SSS", "defaultLogLevel=info"].map(logger))
            // At each start, these loggers write hundreds of lines that only repeat the properties.
            .args(
                ["log.kafka.server.KafkaConfig=warn", "log.org.apache.kafka.common.config=warn"].map(logger),
            )
            .args(["-cp", &(self.artifacts.class_path() + &plugins.unwrap_or_default())]);
        command
    }

    /// Waits until broker `id` answers and lists the brokers `expected`.
    fn wait_ready(&mut self, id: u16, expected: &[u16]) -> Result<()> {
        let broker = self.broker(id)?;
        let address = broker.port.address();
        let process = broker.process.as_mut().context("the broker was just started")?;
        let mut last = None;
        let ready = poll_until(START_LIMIT, START_POLL, || match process.exited() {
            Ok(None) => probe(address, expected).map_err(|error| last = Some(error)).ok().map(Ok),
            Ok(Some(status)) => Some(Err(anyhow::anyhow!("it ended with {status}"))),
            Err(error) => Some(Err(error)),
        });
        let error = match ready {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error,
            None => last.context("it was never asked")?.context(format!("not ready after {START_LIMIT:?}")),
        };
        let name = &self.config.name;
        let tail = log_tail(&self.brokers[&id].log());
        bail!("broker {id} of {name} did not start: {error:#}; end of its log:\n{tail}")
    }
}

impl Broker {
    fn new(id: u16, config: &KafkaConfig) -> Result<Broker> {
        let directory = config.directory.join(format!("broker-{id}"));
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let (port, controller_port) = match config.first_port {
            Some(first) => {
                let port = first.checked_add(2 * (id - 1)).filter(|port| *port < u16::MAX);
                let port = port.with_context(|| format!("no ports left above {first}"))?;
                (PortLease::fixed(port)?, PortLease::fixed(port + 1)?)
            }
            None => (PortLease::take()?, PortLease::take()?),
        };
        Ok(Broker { id, port, controller_port, directory, process: None })
    }

    fn log(&self) -> PathBuf {
        self.directory.join("broker.log")
    }

    fn properties(&self) -> PathBuf {
        self.directory.join("server.properties")
    }
}

fn logger(setting: &str) -> String {
    format!("-Dorg.slf4j.simpleLogger.{setting}")
}

/// An open port is not enough: the broker must serve requests and be part of its cluster.
fn probe(address: SocketAddr, expected: &[u16]) -> Result<()> {
    let mut connection = Connection::open(address, PROBE_LIMIT)?;
    connection.api_versions()?;
    let metadata = Metadata::fetch(&mut connection, &[])?;
    let known: Vec<i32> = metadata.brokers.iter().map(|broker| broker.id).collect();
    ensure!(
        expected.iter().all(|id| known.contains(&i32::from(*id))),
        "it knows brokers {known:?}, expected {expected:?}"
    );
    Ok(())
}

/// Returns a random id in Kafka's format: 16 bytes as 22 characters of URL-safe base64. Two clusters with the same id
/// would be mistaken for one.
fn random_cluster_id() -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut rng = rand::rng();
    // A leading dash would look like a flag. The last character encodes only two bits.
    let mut id = String::from("L");
    id.extend((0..20).map(|_| char::from(ALPHABET[rng.random_range(0..64)])));
    id.push(char::from(ALPHABET[rng.random_range(0..4) * 16]));
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ids_are_sixteen_bytes_of_base64_and_differ() {
        let ids: Vec<String> = (0..100).map(|_| random_cluster_id()).collect();
        for id in &ids {
            assert_eq!(id.len(), 22);
            assert!("AQgw".contains(&id[21..]), "{id}");
        }
        assert!(ids.windows(2).all(|pair| pair[0] != pair[1]));
    }
}
