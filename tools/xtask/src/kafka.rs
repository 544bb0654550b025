//! `cargo xtask kafka` manages local Kafka clusters that keep running until they are stopped. Each cluster
//! has a name and a directory `.kafka/run/<name>`. A state file in that directory lists its broker processes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Subcommand, ValueEnum};
use harness::kafka::artifacts::{Artifacts, KAFKA_DEFAULT, kafka_home};
use harness::kafka::cluster::{KafkaCluster, KafkaConfig};
use harness::kafka::zookeeper::ZooKeeper;
use harness::poll_until;
use harness::support::process::{Signal, command_line, signal_pid};
use serde::{Deserialize, Serialize};

/// The time limit for the controlled shutdown of a cluster. Its last brokers wait for a quorum that no longer exists.
const STOP_LIMIT: Duration = Duration::from_secs(20);
const KILL_LIMIT: Duration = Duration::from_secs(10);
const STOP_POLL: Duration = Duration::from_millis(100);
const STATE_FILE: &str = "state.json";
const DEFAULT_NAME: &str = "default";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster with empty logs and print its bootstrap address when it is ready
    Up {
        /// Kafka version, such as 4.4.0
        version: String,
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
        brokers: u16,
        /// Name of the cluster. Clusters that run at the same time need different names
        #[arg(long, default_value = DEFAULT_NAME)]
        name: String,
        /// First port. Broker n listens on this port plus 2(n-1), and its controller on the next port. Free
        /// ports by default
        #[arg(long)]
        port: Option<u16>,
        /// A setting for every broker's server.properties. May be repeated
        #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_property)]
        properties: Vec<(String, String)>,
    },
    /// Stop clusters. Their logs are kept until the next `up` with the same name
    Down {
        /// Name of a cluster, or a Kafka version to stop all clusters of that version
        #[arg(default_value = DEFAULT_NAME, conflicts_with = "all")]
        which: String,
        #[arg(long)]
        all: bool,
    },
    /// List the clusters that were started
    List,
    /// Run one of Kafka's command-line tools
    #[command(
        disable_help_flag = true,
        after_help = "Example: cargo xtask kafka tool topics --bootstrap-server 127.0.0.1:19092 --list"
    )]
    Tool {
        name: Tool,
        /// Arguments passed to the tool
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// Kafka's tools, named like its scripts without `kafka-` and `.sh`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Tool {
    Acls,
    Configs,
    ConsoleConsumer,
    ConsoleProducer,
    ConsumerGroups,
    GetOffsets,
    ProducerPerfTest,
    Topics,
}

impl Tool {
    fn class(self) -> &'static str {
        match self {
            Tool::Acls => "org.apache.kafka.tools.AclCommand",
            Tool::Configs => "org.apache.kafka.tools.ConfigCommand",
            Tool::ConsoleConsumer => "org.apache.kafka.tools.consumer.ConsoleConsumer",
            Tool::ConsoleProducer => "org.apache.kafka.tools.ConsoleProducer",
            Tool::ConsumerGroups => "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
            Tool::GetOffsets => "org.apache.kafka.tools.GetOffsetShell",
            Tool::ProducerPerfTest => "org.apache.kafka.tools.ProducerPerformance",
            Tool::Topics => "org.apache.kafka.tools.TopicCommand",
        }
    }
}

/// The state that `up` writes for `down` and `list`.
#[derive(Debug, Serialize, Deserialize)]
struct ClusterStateFile {
    name: String,
    version: String,
    bootstrap: String,
    brokers: Vec<BrokerState>,
}

#[derive(Debug, Serialize, Deserialize)]
struct BrokerState {
    id: u16,
    pid: u32,
    log: PathBuf,
    properties: PathBuf,
}

impl BrokerState {
    /// Returns true if the pid still belongs to this broker. Another process may have reused it.
    fn is_running(&self) -> bool {
        let line = command_line(self.pid);
        line.contains("kafka.Kafka") && line.contains(&self.properties.display().to_string())
    }
}

pub fn run(command: Command) -> Result<()> {
    match command {
        Command::Up { version, brokers, name, port, properties } => {
            let properties: BTreeMap<String, String> = properties.into_iter().collect();
            up(&version, brokers, &name, port, properties)
        }
        Command::Down { all: true, .. } => states()?.iter().try_for_each(down),
        Command::Down { which, .. } => {
            let matching: Vec<ClusterStateFile> =
                states()?.into_iter().filter(|state| state.name == which || state.version == which).collect();
            ensure!(
                !matching.is_empty(),
                "no running cluster has the name or version {which}; `cargo xtask kafka list` shows the \
                 clusters"
            );
            matching.iter().try_for_each(down)
        }
        Command::List => list(),
        Command::Tool { name, arguments } => tool(name, &arguments),
    }
}

/// Runs a Kafka tool, and exits with the tool's exit code.
fn tool(name: Tool, arguments: &[String]) -> Result<()> {
    let jars = Artifacts::ensure_tools(KAFKA_DEFAULT)?;
    let mut command = std::process::Command::new("java");
    command.args(["-cp", &jars.class_path(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", name.class()]);
    let status = command.args(arguments).status().context("cannot run java; install JDK 17 or later")?;
    std::process::exit(status.code().unwrap_or(1));
}

fn up(
    version: &str,
    brokers: u16,
    name: &str,
    first_port: Option<u16>,
    properties: BTreeMap<String, String>,
) -> Result<()> {
    check_name(name)?;
    ensure!(
        !ZooKeeper::is_needed(version),
        "cannot start Kafka {version}: it needs ZooKeeper, which only the tests start"
    );
    let home = run_home();
    fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
    let lock = File::create(home.join(format!("{name}.lock"))).context("create the cluster's lock")?;
    lock.try_lock()
        .with_context(|| format!("cannot start cluster {name}: another process is starting it"))?;
    let directory = home.join(name);
    let running = read_state(&directory)?.filter(|state| state.brokers.iter().any(BrokerState::is_running));
    if let Some(ClusterStateFile { version, bootstrap, .. }) = running {
        bail!(
            "cluster {name} (Kafka {version}) is already running at {bootstrap}; stop it with `cargo xtask \
             kafka down {name}`, or start another cluster with --name"
        );
    }
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("remove old {}", directory.display()))?;
    }
    let cluster = KafkaCluster::start(KafkaConfig {
        name: name.to_owned(),
        version: version.to_owned(),
        brokers,
        properties,
        directory: directory.clone(),
        first_port,
        broker_properties: Default::default(),
        plugins: None,
    })?;
    write_state(&directory, version, &cluster)?;
    println!("{}", cluster.bootstrap());
    for facts in cluster.running_brokers() {
        eprintln!("broker {}: pid {}, log {}", facts.id, facts.pid, facts.log.display());
    }
    // The cluster is detached last, so that an earlier failure or Ctrl-C also stops the brokers.
    cluster.detach();
    Ok(())
}

fn write_state(directory: &Path, version: &str, cluster: &KafkaCluster) -> Result<()> {
    let brokers = cluster.running_brokers().into_iter().map(|facts| BrokerState {
        id: facts.id,
        pid: facts.pid,
        log: facts.log,
        properties: facts.properties,
    });
    let state = ClusterStateFile {
        name: cluster.name().to_owned(),
        version: version.to_owned(),
        bootstrap: cluster.bootstrap(),
        brokers: brokers.collect(),
    };
    let text = serde_json::to_string_pretty(&state).context("encode the state")?;
    let path = directory.join(STATE_FILE);
    fs::write(&path, text).with_context(|| format!("write {}", path.display()))
}

fn down(state: &ClusterStateFile) -> Result<()> {
    let running = || state.brokers.iter().filter(|broker| broker.is_running());
    let gone = || running().next().is_none().then_some(());
    for broker in running() {
        signal_pid(broker.pid, Signal::TERM)?;
    }
    if poll_until(STOP_LIMIT, STOP_POLL, gone).is_none() {
        for broker in running() {
            eprintln!(
                "broker {} of cluster {} did not stop within {STOP_LIMIT:?}; killing it",
                broker.id, state.name
            );
            signal_pid(broker.pid, Signal::KILL)?;
        }
        poll_until(KILL_LIMIT, STOP_POLL, gone).with_context(|| {
            format!("cannot stop cluster {}: a broker is still running after SIGKILL", state.name)
        })?;
    }
    let path = run_home().join(&state.name).join(STATE_FILE);
    fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
    eprintln!("stopped cluster {}", state.name);
    Ok(())
}

fn list() -> Result<()> {
    for state in states()? {
        println!("{}  Kafka {}  {}", state.name, state.version, state.bootstrap);
        for broker in &state.brokers {
            let condition = if broker.is_running() { "running" } else { "stopped" };
            println!("  broker {}  pid {} {condition}  {}", broker.id, broker.pid, broker.log.display());
        }
    }
    Ok(())
}

fn run_home() -> PathBuf {
    kafka_home().join("run")
}

/// All clusters with a state file, by name.
fn states() -> Result<Vec<ClusterStateFile>> {
    let home = run_home();
    if !home.exists() {
        return Ok(Vec::new());
    }
    let mut states = Vec::new();
    for entry in fs::read_dir(&home).with_context(|| format!("read {}", home.display()))? {
        states.extend(read_state(&entry.context("read a directory entry")?.path())?);
    }
    states.sort_by(|one, two| one.name.cmp(&two.name));
    Ok(states)
}

fn read_state(directory: &Path) -> Result<Option<ClusterStateFile>> {
    let path = directory.join(STATE_FILE);
    if !path.exists() {
        return Ok(None);
    }
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_str(&text)
        .with_context(|| format!("cannot parse the state file {}", path.display()))
        .map(Some)
}

/// Checks that a cluster name is safe to use as a directory name.
fn check_name(name: &str) -> Result<()> {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    ensure!(
        !name.is_empty() && name.chars().all(plain),
        "invalid cluster name {name:?}: use only letters, digits, - and _"
    );
    Ok(())
}

fn parse_property(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_property_is_split_at_its_first_equals_sign() {
        assert_eq!(parse_property("a.b=c=d"), Ok(("a.b".to_owned(), "c=d".to_owned())));
        assert!(parse_property("a.b").is_err());
    }

    #[test]
    fn a_cluster_name_cannot_escape_its_directory() {
        for bad in ["", "..", "a/b", "a b"] {
            assert!(check_name(bad).is_err(), "{bad:?} was taken");
        }
        check_name("east-1").unwrap();
    }

    #[test]
    fn a_pid_given_to_another_process_is_not_a_broker() {
        let own = BrokerState {
            id: 1,
            pid: std::process::id(),
            log: PathBuf::new(),
            properties: PathBuf::from("/nowhere/server.properties"),
        };
        assert!(!own.is_running());
    }
}
