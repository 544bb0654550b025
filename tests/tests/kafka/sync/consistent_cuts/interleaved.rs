//! Transactions that overlap all the time, so that every cut leaves records out.
//!
//! Two slow producers take turns to keep a transaction open. A quick producer commits behind each of their records.
//! Whenever a round begins, its cut has the quick transaction and lacks the slow one before it.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, ensure};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::groups::committed_offsets;
use tests::load::transactions::TransactionalProducer;
use tests::load::{PROFILES, create_topics};
use tests::verify::compare::Side;
use tests::verify::image::LogImage;
use tests::verify::wire::Marker;
use tests::wait_until;

use super::operator::{LIMIT, Operator, TRANSACTIONAL};

const PRODUCERS: [&str; 3] = ["even", "odd", "quick"];
const QUICK: usize = 2;

/// An application with a link of the same name. Each transaction writes the number of its step to both outputs, and
/// commits that number as the offset of its producer's group.
pub struct Interleaved {
    pub link: &'static str,
    pub input: String,
    pub outputs: [String; 2],
    producers: Vec<TransactionalProducer>,
    step: u16,
}

impl Interleaved {
    /// Creates the topics, the producers and the link.
    pub fn create(link: &'static str, east: &str, operator: &Operator) -> Result<Self> {
        let topics = ["in", "out", "state"].map(|name| format!("{link}-{name}"));
        create_topics(east, &topics, 1, &[])?;
        let [input, outputs @ ..] = topics.clone();
        write_records(east, &input, 0, 2_000, Batching::Large)?;
        let mut application = Self { link, input, outputs, producers: Vec::new(), step: 0 };
        application.restart_producers(east)?;
        for producer in 0..PRODUCERS.len() {
            application.begin(producer)?;
            application.commit(producer)?;
        }
        operator.create_link(link, TRANSACTIONAL)?;
        operator.wait_active(link, &topics)?;
        Ok(application)
    }

    /// Replaces the producers, which aborts their open transactions.
    pub fn restart_producers(&mut self, east: &str) -> Result<()> {
        let start = |producer| TransactionalProducer::new(east, &self.input, &self.id(producer), PROFILES[1]);
        self.producers = (0..PRODUCERS.len()).map(start).collect::<Result<_>>()?;
        Ok(())
    }

    /// Works until the link's cut leaves records out. One transaction stays open, so that no later cut includes all.
    pub fn overlap(&mut self, operator: &Operator) -> Result<()> {
        operator.wait_cut_since(self.link, Instant::now())?;
        self.begin(self.slow_producer())?;
        (0..2).try_for_each(|_| self.advance())?;
        let overlapping = Instant::now();
        wait_until("the link has a cut of overlapping transactions", LIMIT, || match self.advance() {
            Ok(()) => operator.check_cut_since(self.link, overlapping).map(Ok),
            failure => Ok(failure),
        })?
    }

    /// Aborts a transaction that is staged already, and commits another behind it. Cuts must keep coming meanwhile.
    pub fn abort_behind_open_transaction(&mut self, operator: &Operator) -> Result<()> {
        let producer = &mut self.producers[QUICK];
        for (value, marker) in
            [("aborted".to_owned(), Marker::Abort), (self.step.to_string(), Marker::Commit)]
        {
            producer.begin()?;
            producer.write_text(&self.outputs[0], PRODUCERS[QUICK], &value)?;
            producer.flush()?;
            operator.wait_cut_since(self.link, Instant::now())?;
            producer.end(marker)?;
        }
        operator.wait_cut_since(self.link, Instant::now())
    }

    pub fn commit_open_transaction(&mut self) -> Result<()> {
        self.commit(self.slow_producer())
    }

    /// Checks that the cluster has each transaction with its offset and its predecessors, or not at all.
    pub fn check_whole(&self, bootstrap: &str) -> Result<()> {
        for (producer, name) in PRODUCERS.into_iter().enumerate() {
            let offset = committed_offsets(bootstrap, &self.id(producer), &self.input, 1)?.remove(&0);
            let expected: BTreeSet<_> = (0..=self.step)
                .filter(|step| *step == 0 || producer == QUICK || usize::from(step % 2) == producer)
                .filter(|step| Some(i64::from(*step)) <= offset)
                .map(|step| step.to_string())
                .collect();
            for topic in &self.outputs {
                let found: BTreeSet<_> = (read_log(bootstrap, topic)?.records.into_values())
                    .filter(|record| record.key.as_deref() == Some(name.as_bytes()))
                    .map(|record| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned())
                    .collect();
                ensure!(
                    found == expected && !found.is_empty(),
                    "producer '{name}' has the offset {offset:?}, and the steps {found:?} in '{topic}'"
                );
            }
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<()> {
        let previous = self.slow_producer();
        self.step += 1;
        self.begin(self.slow_producer())?;
        self.begin(QUICK)?;
        self.commit(QUICK)?;
        // The coordinator lets a producer write again only when its previous transaction is complete.
        self.begin(QUICK)?;
        self.producers[QUICK].end(Marker::Abort)?;
        self.commit(previous)
    }

    fn begin(&mut self, index: usize) -> Result<()> {
        let (group, producer) = (self.id(index), &mut self.producers[index]);
        producer.begin()?;
        for topic in &self.outputs {
            producer.write_text(topic, PRODUCERS[index], &self.step.to_string())?;
        }
        producer.send_offset(&group, &self.input, self.step.into())?;
        producer.flush()
    }

    fn commit(&mut self, producer: usize) -> Result<()> {
        self.producers[producer].end(Marker::Commit).map(drop)
    }

    fn slow_producer(&self) -> usize {
        usize::from(self.step % 2)
    }

    /// Returns a producer's transactional id, which is also its group.
    fn id(&self, producer: usize) -> String {
        format!("{}-{}", self.link, PRODUCERS[producer])
    }
}

/// Reads the only partition of a topic.
pub fn read_log(bootstrap: &str, topic: &str) -> Result<LogImage> {
    let side = Side { name: "log", bootstrap: bootstrap.to_owned(), topic: topic.to_owned() };
    Ok(LogImage::read_all(&side)?.remove(0))
}
