//! An exactly-once application of Kafka Streams or Kafka Connect, with a link of the same name.

use std::path::Path;

use anyhow::{Result, ensure};
use tests::kafka::cluster::KafkaCluster;
use tests::kafka::ledger_process::spawn_ledgers;
use tests::load::file_source::FileSource;
use tests::load::ledger::{Ledger, LedgerAudit, PARTITIONS, TransferLoad};
use tests::load::transactions::TransactionalProducer;
use tests::load::{PROFILES, create_topic, create_topics};
use tests::support::process::Process;
use tests::support::scenario::OLDEST_AND_NEWEST;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::operator::LIMIT;

/// Two threads interleave their transactions in the repartition topic.
pub const AT_SOURCE: [&str; 3] =
    ["num.stream.threads=2", "commit.interval.ms=2000", "repartition.purge.interval.ms=15000"];
pub const AT_DESTINATION: [&str; 1] = ["commit.interval.ms=500"];
const CHANGELOG: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "15000"), ("min.cleanable.dirty.ratio", "0.01")];

pub struct Application {
    pub link: &'static str,
    pub consistency: &'static str,
    program: Program,
}

enum Program {
    Streams { ledger: Ledger, version: &'static str },
    Connect(FileSource),
}

impl Application {
    /// Also creates the internal topics, so that their mirrors exist before the first purge.
    pub fn streams(
        link: String,
        consistency: &'static str,
        version: &'static str,
        east: &str,
    ) -> Result<Self> {
        let ledger = Ledger { id: link.leak() };
        create_topics(east, &[ledger.input(), ledger.output()], PARTITIONS, &[])?;
        create_topic(east, &ledger.repartition(), PARTITIONS, &[("retention.ms", "-1")])?;
        create_topic(east, &ledger.changelog(), PARTITIONS, &CHANGELOG)?;
        Ok(Self { link: ledger.id, consistency, program: Program::Streams { ledger, version } })
    }

    pub fn connect(link: String, consistency: &'static str, east: &str, parent: &Path) -> Result<Self> {
        let program = Program::Connect(FileSource::create(&link, east, parent)?);
        Ok(Self { link: link.leak(), consistency, program })
    }

    /// Starts the applications without local state. Those with the same version of Streams share a JVM.
    pub fn spawn(
        all: &[Self],
        settings: &[&str],
        cluster: &KafkaCluster,
        parent: &Path,
    ) -> Result<Vec<Process>> {
        let mut processes = Vec::new();
        for wanted in OLDEST_AND_NEWEST {
            let ids: Vec<_> = (all.iter())
                .filter(|one| matches!(one.program, Program::Streams { version, .. } if version == wanted))
                .map(|one| one.link)
                .collect();
            let directory = parent.join(format!("streams-{wanted}-{}", cluster.name()));
            processes.push(spawn_ledgers(&ids, wanted, settings, &cluster.bootstrap(), &directory)?);
        }
        for application in all {
            if let Program::Connect(source) = &application.program {
                processes.push(source.spawn(cluster)?);
            }
        }
        Ok(processes)
    }

    pub fn client(&self) -> String {
        match &self.program {
            Program::Streams { version, .. } => format!("Streams {version}"),
            Program::Connect(_) => "Connect".to_owned(),
        }
    }

    /// Returns all topics. The output comes first.
    pub fn topics(&self) -> [String; 4] {
        match &self.program {
            Program::Streams { ledger, .. } => {
                [ledger.output(), ledger.changelog(), ledger.repartition(), ledger.input()]
            }
            Program::Connect(source) => source.topics(),
        }
    }

    pub fn start_load(&self, east: &str) -> Result<TransferLoad> {
        match &self.program {
            Program::Streams { ledger, .. } => ledger.start_load(east),
            Program::Connect(source) => source.create_connector(LIMIT).map(|()| source.start_load()),
        }
    }

    /// Waits until Streams has purged its repartition topic, or Connect has stored a position.
    pub fn wait_working(&self, east: &str) -> Result<()> {
        wait_until(&format!("'{}' works", self.link), LIMIT, || {
            let mut reader = RawReader::new(east)?;
            let offset = match &self.program {
                Program::Streams { ledger, .. } => reader.log_start(&ledger.repartition(), 0)?,
                Program::Connect(source) => reader.last_stable_offset(&source.offsets(), 0)?,
            };
            ensure!(offset > 0, "it has no results");
            Ok(())
        })
    }

    /// Returns the end offset of the output's first partition.
    pub fn output_end(&self, bootstrap: &str) -> Result<i64> {
        RawReader::new(bootstrap)?.log_end(&self.topics()[0], 0)
    }

    /// Opens a transaction among the results, with a number that the input does not have.
    pub fn open_transaction(&self, east: &str) -> Result<TransactionalProducer> {
        let topics = match &self.program {
            Program::Streams { ledger, .. } => vec![ledger.output(), ledger.changelog()],
            Program::Connect(source) => vec![source.output()],
        };
        let mut producer = TransactionalProducer::new(east, &topics[0], &topics[0], PROFILES[1])?;
        producer.begin()?;
        topics.iter().try_for_each(|topic| producer.write_text(topic, "uncommitted", "-1"))?;
        producer.flush()?;
        Ok(producer)
    }

    pub fn audit(&self, west: &str) -> Result<LedgerAudit> {
        match &self.program {
            Program::Streams { ledger, .. } => ledger.audit(west, LIMIT),
            Program::Connect(source) => source.audit(west, LIMIT),
        }
    }
}
