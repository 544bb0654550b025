//! Runs Kafka Connect's file source with exactly-once delivery, and counts the lines that it has skipped or repeated.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::ledger::{BookingErrors, FIRST_CLOSING_TRANSFER, LedgerAudit, TransferLoad, read_numbers};
use super::{create_topic, create_topics};
use crate::kafka::artifacts::Artifacts;
use crate::kafka::cluster::{JVM_LOW_OVERHEAD, KafkaCluster};
use crate::support::ports::PortLease;
use crate::support::process::Process;
use crate::verify::compare::Side;
use crate::wait_until;

const CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";
const STORES: [&str; 3] = ["config", "offset", "status"];

/// A Connect cluster with one connector, which reads a file of numbers. The id is the prefix of its topics.
#[derive(Debug)]
pub struct FileSource {
    id: String,
    directory: PathBuf,
    port: PortLease,
}

impl FileSource {
    /// Creates the topics and the empty file.
    pub fn create(id: &str, bootstrap: &str, parent: &Path) -> Result<Self> {
        let source = Self { id: id.to_owned(), directory: parent.join(id), port: PortLease::take()? };
        fs::create_dir(&source.directory).context("make a directory for Kafka Connect")?;
        File::create(source.file()).context("create the connector's file")?;
        let [output, stores @ ..] = source.topics();
        create_topics(bootstrap, &stores, 1, &[("cleanup.policy", "compact")])?;
        create_topic(bootstrap, &output, 1, &[])?;
        Ok(source)
    }

    pub fn output(&self) -> String {
        format!("{}-out", self.id)
    }

    pub fn offsets(&self) -> String {
        format!("{}-offset", self.id)
    }

    pub fn topics(&self) -> [String; 4] {
        let [config, offset, status] = STORES.map(|store| format!("{}-{store}", self.id));
        [self.output(), config, offset, status]
    }

    /// Starts the only worker. It runs the connector if the cluster's config topic has it.
    pub fn spawn(&self, cluster: &KafkaCluster) -> Result<Process> {
        let mut properties = vec![
            format!("bootstrap.servers={}", cluster.bootstrap()),
            format!("group.id={}", self.id),
            format!("listeners=http://{}", self.port.address()),
            "exactly.once.source.support=enabled".to_owned(),
            "plugin.discovery=service_load".to_owned(),
            // The worker must keep its task while a broker is replaced on a busy machine.
            "session.timeout.ms=60000".to_owned(),
            "request.timeout.ms=90000".to_owned(),
            "scheduled.rebalance.max.delay.ms=0".to_owned(),
        ];
        properties.extend(["key", "value"].map(|part| format!("{part}.converter={CONVERTER}")));
        for store in STORES {
            properties.push(format!("{store}.storage.topic={}-{store}", self.id));
            properties.push(format!("{store}.storage.replication.factor=-1"));
        }
        let file = self.directory.join(format!("{}.properties", cluster.name()));
        fs::write(&file, properties.join("\n")).context("write the worker's properties")?;
        let mut command = Command::new("java");
        command
            .args(JVM_LOW_OVERHEAD)
            .args(["-Xmx256m", "-cp", &Artifacts::ensure_connect()?.class_path()])
            .arg("org.apache.kafka.connect.cli.ConnectDistributed")
            .arg(&file);
        Process::spawn("Kafka Connect", command, &file.with_extension("log"))
    }

    pub fn create_connector(&self, limit: Duration) -> Result<()> {
        let config = json!({
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "exactly.once.support": "required",
            "transaction.boundary": "interval",
            "transaction.boundary.interval.ms": "1000",
            "file": self.file(),
            "topic": self.output(),
        });
        let url = format!("http://{}/connectors/lines/config", self.port.address());
        wait_until("the worker accepts the connector", limit, || {
            ureq::put(&url).config().timeout_global(Some(limit)).build().send_json(&config)?;
            Ok(())
        })
    }

    /// Appends lines at a steady rate.
    pub fn start_load(&self) -> TransferLoad {
        let file = self.file();
        TransferLoad::start(move |number| append(&file, number))
    }

    /// Waits until the running connector has read the whole file, and compares its topic with the file. The
    /// connector's state is its position in the file, whose errors show in the output.
    pub fn audit(&self, bootstrap: &str, limit: Duration) -> Result<LedgerAudit> {
        let lines = fs::read_to_string(self.file())?.lines().map(str::parse).collect::<Result<_, _>>()?;
        let mut next = FIRST_CLOSING_TRANSFER;
        let side = Side { name: "output", bootstrap: bootstrap.to_owned(), topic: self.output() };
        let output = wait_until(&format!("'{}' has read its file", self.id), limit, || {
            // The task commits only after it has read a line.
            append(&self.file(), next)?;
            next += 1;
            let mut output = read_numbers(&side)?;
            ensure!(output.contains(&FIRST_CLOSING_TRANSFER), "the closing line is missing");
            output.retain(|number| *number < FIRST_CLOSING_TRANSFER);
            Ok(output)
        })?;
        let output = BookingErrors::count(&lines, &output);
        Ok(LedgerAudit { transfers: lines.len(), state: BookingErrors::default(), output })
    }

    fn file(&self) -> PathBuf {
        self.directory.join("lines.txt")
    }
}

fn append(file: &Path, number: i32) -> Result<()> {
    let mut file = File::options().append(true).open(file)?;
    file.write_all(format!("{number}\n").as_bytes()).context("append a line")
}
