//! Runs Kafka Connect's file source with exactly-once delivery, and counts the lines that it has skipped or repeated.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::create_topic;
use super::ledger::{BookingErrors, FIRST_CLOSING_TRANSFER, LedgerAudit, TransferLoad, read_numbers};
use crate::kafka::cluster::KafkaCluster;
use crate::kafka::connect::Connect;
use crate::support::process::Process;
use crate::verify::compare::Side;
use crate::wait_until;

const CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

/// A Connect cluster with one connector, which reads a file of numbers. The id is the prefix of its topics.
#[derive(Debug)]
pub struct FileSource {
    id: String,
    directory: PathBuf,
    connect: Connect,
}

impl FileSource {
    /// Creates the topics and the empty file.
    pub fn create(id: &str, bootstrap: &str, parent: &Path) -> Result<Self> {
        let directory = parent.join(id);
        let connect = Connect::create(id, bootstrap, &directory)?;
        let source = Self { id: id.to_owned(), directory, connect };
        File::create(source.file()).context("create the connector's file")?;
        create_topic(bootstrap, &source.output(), 1, &[])?;
        Ok(source)
    }

    pub fn output(&self) -> String {
        format!("{}-out", self.id)
    }

    pub fn offsets(&self) -> String {
        self.connect.offsets()
    }

    pub fn topics(&self) -> [String; 4] {
        let [configs, offsets, status] = self.connect.topics();
        [self.output(), configs, offsets, status]
    }

    /// Starts the only worker. It runs the connector if the cluster's config topic has it.
    pub fn spawn(&self, cluster: &KafkaCluster) -> Result<Process> {
        let settings = format!(
            "exactly.once.source.support=enabled\nkey.converter={CONVERTER}\nvalue.converter={CONVERTER}"
        );
        self.connect.spawn(cluster, &settings, &[])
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
        self.connect.create_connector("lines", &config, limit)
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
