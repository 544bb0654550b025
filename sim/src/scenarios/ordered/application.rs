//! The application at the source. Each step commits an offset only after its results were acknowledged.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use test_client::batch::Record;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::env::clusters::Side;
use crate::model::source_topic::SourceTopic;
use crate::model::topology::{BOOK, INPUT, OUTPUT, PARTITIONS, ProcessingStep, keys};
use crate::scenarios::scripted::stage::{Stage, wait_until};
use crate::scenarios::scripted::steps::LIMIT;
use crate::workload::offset_commit::commit;
use crate::workload::transaction_plan::TransactionalProducerPlan;
use crate::workload::transactional_producer::TransactionalProducer;

/// The pause between two batches of one partition.
const PAUSE: Duration = Duration::from_millis(400);
const TRANSACTION_TIMEOUT_MS: i32 = 10_000;

/// Clones share their state.
#[derive(Clone)]
pub struct Application {
    stage: Stage,
    /// The output is written in transactions. Its offsets are committed after them.
    has_transactions: bool,
    /// The topics to which the application does not write for now.
    suspended: Rc<RefCell<BTreeSet<&'static str>>>,
}

impl Application {
    /// Creates the input topic and starts to fill it.
    pub async fn start(stage: &Stage, has_transactions: bool) -> Result<Self> {
        let application = Self { stage: stage.clone(), has_transactions, suspended: Rc::default() };
        application.create_topic(INPUT).await?;
        for partition in 0..PARTITIONS {
            spawn_local(application.clone().feed(partition));
        }
        Ok(application)
    }

    /// Creates the topic for a step's results and starts the step.
    pub async fn add(&self, step: ProcessingStep) -> Result<()> {
        self.create_topic(step.to).await?;
        for partition in 0..PARTITIONS {
            spawn_local(self.clone().process(step, partition));
        }
        Ok(())
    }

    pub fn suspend_writes(&self, topic: &'static str) {
        self.suspended.borrow_mut().insert(topic);
    }

    pub fn resume_writes(&self) {
        self.suspended.borrow_mut().clear();
    }

    /// Deletes the records of the repartition topic that the application has processed.
    pub fn purge(&self) {
        self.stage.source.with(|state| {
            for index in 0..PARTITIONS {
                if let Some((offset, partition)) =
                    BOOK.offset(state, index).zip(state.partition_mut(BOOK.from, index))
                {
                    tracing::info!("script: purges {}[{index}] up to offset {offset}", BOOK.from);
                    partition.log.raise_start(offset);
                }
            }
        });
    }

    pub async fn create_topic(&self, name: &str) -> Result<()> {
        let topic = topic(name);
        let are_up = || self.stage.source.with(|state| state.live().len() >= topic.replication as usize);
        wait_until("all brokers run", LIMIT, are_up).await?;
        self.stage.consumers.source.create_topics(&[topic]);
        Ok(())
    }

    async fn feed(self, partition: i32) {
        let mut producer = self.stage.producers.producer(&topic(INPUT), partition);
        for number in 0..u64::MAX {
            self.wait_to_write(INPUT).await;
            producer.send(&[self.record(format!("{partition}-{number}").into())]).await;
        }
    }

    async fn process(self, step: ProcessingStep, partition: i32) {
        let (results, target) = (topic(step.to), (partition + 1) % PARTITIONS);
        let mut plain = self.stage.producers.producer(&results, target);
        let plan = TransactionalProducerPlan {
            topics: Vec::new(),
            timeout_ms: TRANSACTION_TIMEOUT_MS,
            pause: PAUSE,
        };
        let mut transactional = (self.has_transactions && step.to == OUTPUT)
            .then(|| TransactionalProducer::new(&self.stage.producers, partition as u64, &plan));
        let mut position = 0;
        loop {
            self.wait_to_write(step.to).await;
            let inputs = self.stage.source.with(|state| keys(state, step.from, partition, position));
            let Some(next) = inputs.last().map(|(offset, _)| offset + 1) else { continue };
            let records: Vec<_> = inputs.into_iter().map(|(_, key)| self.record(key)).collect();
            let is_written = match &mut transactional {
                Some(producer) => producer.write(&results, target, records).await,
                None => plain.send(&records).await,
            };
            if is_written
                && commit(Side::Source, step.group, &(step.from.to_owned(), partition), next).await.is_ok()
            {
                position = next;
            }
        }
    }

    async fn wait_to_write(&self, topic: &str) {
        sleep(PAUSE).await;
        while self.suspended.borrow().contains(topic) {
            sleep(PAUSE).await;
        }
    }

    fn record(&self, key: Vec<u8>) -> Record {
        Record { key: Some(key), ..Record::new(self.stage.producers.time.wall_ms(), "") }
    }
}

pub fn topic(name: &str) -> SourceTopic {
    SourceTopic {
        partitions: PARTITIONS,
        replication: 3,
        is_idempotent: true,
        ..SourceTopic::plain(name, PAUSE)
    }
}
