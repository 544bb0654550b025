//! Runs MirrorMaker 2 as a separate process, tuned for each measurement. The comparison uses a long-lived
//! [`Worker`], and the client impact benchmark starts a dedicated process for each run.

mod worker;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use harness::kafka::artifacts::Artifacts;

pub use self::worker::{Connector, Worker};
use super::clusters::BenchClusters;
use super::mirror::MirrorTask;
use super::plan::{MeasurementKind, NetworkPath, Shape};

const DESTINATION: &str = "destination";
/// The heap limit. The whole process has been measured at 1.4–2.4 GiB.
const JVM: &str = "-Xmx2g";

/// Returns the internal topics that MirrorMaker leaves at the destination.
pub fn topics_at_destination(alias: &str) -> Vec<String> {
    ["configs", "offsets", "status"].map(|what| format!("mm2-{what}.{alias}.internal")).to_vec()
}

pub fn topics_at_source() -> Vec<String> {
    vec![format!("mm2-offset-syncs.{DESTINATION}.internal")]
}

/// Returns the command of a dedicated process.
pub fn command(artifacts: &Artifacts, properties: &[String], directory: &Path) -> Result<Command> {
    java(artifacts, "org.apache.kafka.connect.mirror.MirrorMaker", properties, directory)
}

fn java(artifacts: &Artifacts, class: &str, properties: &[String], directory: &Path) -> Result<Command> {
    let path = directory.join("mirror-maker.properties");
    fs::write(&path, properties.join("\n")).with_context(|| format!("write {}", path.display()))?;
    let mut command = Command::new("java");
    command
        .args([JVM, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"])
        .args(["-cp", &artifacts.class_path(), class])
        .arg(&path)
        .current_dir(directory);
    Ok(command)
}

/// Returns the least that copies a topic between clusters of one broker.
pub fn default_properties(alias: &str, topic: &str, source: &str, destination: &str) -> Vec<String> {
    let mut lines = vec![
        format!("clusters={alias},{DESTINATION}"),
        format!("{alias}.bootstrap.servers={source}"),
        format!("{DESTINATION}.bootstrap.servers={destination}"),
        format!("{alias}->{DESTINATION}.enabled=true"),
        format!("{alias}->{DESTINATION}.topics={topic}"),
    ];
    let single_copies = [
        "replication.factor",
        "checkpoints.topic.replication.factor",
        "heartbeats.topic.replication.factor",
        "offset-syncs.topic.replication.factor",
        "offset.storage.replication.factor",
        "status.storage.replication.factor",
        "config.storage.replication.factor",
    ];
    lines.extend(single_copies.map(|key| format!("{key}=1")));
    lines
}

/// Returns properties for large fetches and batches with several requests in flight. Latency runs do not linger.
pub fn properties(
    task: &MirrorTask,
    clusters: &BenchClusters,
    source: &str,
    destination: &str,
) -> Vec<String> {
    let alias = task.alias();
    let mut lines = default_properties(&alias, task.topic, source, destination);
    lines.extend([
        format!("{DESTINATION}->{alias}.enabled=false"),
        "tasks.max=2".to_owned(),
        "emit.heartbeats.enabled=false".to_owned(),
        "emit.checkpoints.enabled=false".to_owned(),
        "sync.group.offsets.enabled=false".to_owned(),
        "sync.topic.acls.enabled=false".to_owned(),
        "refresh.groups.enabled=false".to_owned(),
        format!("{DESTINATION}.offset.storage.partitions=1"),
        format!("{DESTINATION}.status.storage.partitions=1"),
    ]);
    lines.extend(prefixed(&format!("{alias}.consumer"), consumer_settings(task)));
    lines.extend(prefixed(&format!("{DESTINATION}.producer"), producer_settings(task)));
    lines.extend(prefixed(&alias, security_settings(task, &clusters.source.ca)));
    lines.extend(prefixed(DESTINATION, security_settings(task, &clusters.destination.ca)));
    lines
}

fn prefixed(prefix: &str, settings: Vec<String>) -> impl Iterator<Item = String> {
    settings.into_iter().map(move |setting| format!("{prefix}.{setting}"))
}

fn consumer_settings(task: &MirrorTask) -> Vec<String> {
    let isolation = if task.shape == Shape::ExactlyOnce { "read_committed" } else { "read_uncommitted" };
    vec![
        format!("isolation.level={isolation}"),
        "fetch.max.bytes=52428800".to_owned(),
        "max.partition.fetch.bytes=8388608".to_owned(),
        "max.poll.records=5000".to_owned(),
        "receive.buffer.bytes=-1".to_owned(),
    ]
}

fn producer_settings(task: &MirrorTask) -> Vec<String> {
    let (linger_ms, batch_bytes) =
        if task.kind == MeasurementKind::Probe { (0, 16_384) } else { (50, 1_000_000) };
    let codec = match task.shape {
        Shape::Json => "zstd",
        Shape::Lz4 => "lz4",
        _ => "none",
    };
    vec![
        format!("linger.ms={linger_ms}"),
        format!("batch.size={batch_bytes}"),
        format!("compression.type={codec}"),
        "buffer.memory=134217728".to_owned(),
        "max.in.flight.requests.per.connection=5".to_owned(),
        "enable.idempotence=true".to_owned(),
        "send.buffer.bytes=-1".to_owned(),
    ]
}

fn security_settings(task: &MirrorTask, ca: &Path) -> Vec<String> {
    if task.network_path != NetworkPath::Tls {
        return Vec::new();
    }
    vec![
        "security.protocol=SSL".to_owned(),
        "ssl.truststore.type=PEM".to_owned(),
        format!("ssl.truststore.location={}", ca.display()),
    ]
}
