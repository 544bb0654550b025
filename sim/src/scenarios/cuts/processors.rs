//! The exactly-once application. A task is one step for one partition. Each producer takes some free tasks, and commits
//! their results, state and offsets in one transaction. Another producer may take a task as soon as its offset is stable,
//! even if other markers of that transaction are still missing.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use test_client::batch::Record;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::env::rng::SeededRng;
use crate::model::journal::{Place, Read, Transaction, TransactionName};
use crate::model::topology::{CHANGELOG, OUTPUT, PARTITIONS, ProcessingStep, committed_keys};
use crate::scenarios::scripted::stage::Stage;
use crate::workload::transaction_plan::TransactionalProducerPlan;
use crate::workload::transactional_producer::TransactionalProducer;

const PRODUCERS: u64 = 4;
const TASKS_PER_TRANSACTION: RangeInclusive<u64> = 1..=2;
const PAUSE_MS: RangeInclusive<u64> = 5..=200;
/// The time for which a transaction stays open after its last write.
const OPEN_MS: [u64; 6] = [0, 0, 0, 0, 600, 1_500];
const ABORT_PERCENT: u64 = 8;
/// The same two values for the seeds with long transactions.
const LONG_OPEN_MS: [u64; 6] = [0, 0, 600, 1_500, 3_000, 6_000];
const LONG_ABORT_PERCENT: u64 = 25;
/// The share of transactions whose producer restarts instead of ending them.
const RESTART_PERCENT: u64 = 3;
const STATE_KEYS: u64 = 3;
const TRANSACTION_TIMEOUT_MS: i32 = 10_000;
const LONG_TIMEOUT_MS: i32 = 60_000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

type Task = (ProcessingStep, i32);

/// Clones share their state.
#[derive(Clone)]
pub struct Processors {
    stage: Stage,
    free_tasks: Rc<RefCell<VecDeque<Task>>>,
    is_stopped: Rc<Cell<bool>>,
}

struct Processor {
    stage: Stage,
    producer: TransactionalProducer,
    rng: SeededRng,
    is_long: bool,
    has_version_2: bool,
}

impl Processors {
    pub fn start(stage: &Stage) -> Self {
        let processors = Self { stage: stage.clone(), free_tasks: Rc::default(), is_stopped: Rc::default() };
        for number in 0..PRODUCERS {
            spawn_local(processors.clone().run(number));
        }
        processors
    }

    pub fn add(&self, step: ProcessingStep) {
        self.free_tasks.borrow_mut().extend((0..PARTITIONS).map(|partition| (step, partition)));
    }

    /// Lets each producer end its current transaction, and begin no other.
    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// Opens a transaction of a further producer in every partition of the output.
    pub async fn open_idle_transaction(&self) -> Option<TransactionalProducer> {
        let mut producer = Processor::new(&self.stage, PRODUCERS).producer;
        producer.restart().await;
        let record = Record {
            key: Some(b"idle".to_vec()),
            ..Record::new(self.stage.producers.time.wall_ms(), "idle")
        };
        let batches: Vec<_> = (0..PARTITIONS).map(|index| ((OUTPUT, index), vec![record.clone()])).collect();
        producer.process(&[], &batches).await?;
        Some(producer)
    }

    async fn run(self, number: u64) {
        let mut processor = Processor::new(&self.stage, number);
        processor.producer.restart().await;
        for turn in (0..u64::MAX).take_while(|_| !self.is_stopped.get()) {
            let count = processor.rng.between(TASKS_PER_TRANSACTION);
            let tasks: Vec<Task> =
                (0..count).filter_map(|_| self.free_tasks.borrow_mut().pop_front()).collect();
            processor.transact((number, turn), &tasks).await;
            self.free_tasks.borrow_mut().extend(tasks);
            sleep(Duration::from_millis(processor.rng.between(PAUSE_MS))).await;
        }
    }
}

impl Processor {
    fn new(stage: &Stage, number: u64) -> Self {
        let seed = stage.producers.options.seed;
        let is_long = super::has_long_transactions(seed);
        let timeout_ms = if is_long { LONG_TIMEOUT_MS } else { TRANSACTION_TIMEOUT_MS };
        let plan = TransactionalProducerPlan { topics: Vec::new(), timeout_ms, pause: Duration::ZERO };
        let producer = TransactionalProducer::new(&stage.producers, number, &plan);
        let has_version_2 = is_long && (seed + number).is_multiple_of(2);
        if has_version_2 {
            stage.source.with(|state| state.bump_epoch_at_each_end(&producer.id()));
        }
        let rng = SeededRng::new(seed, &format!("processor {number}"));
        Self { stage: stage.clone(), producer, rng, is_long, has_version_2 }
    }

    /// Processes the new input of the tasks, and returns when their offsets are stable.
    async fn transact(&mut self, name: TransactionName, tasks: &[Task]) {
        let (mut reads, mut batches) = (Vec::new(), Vec::new());
        for task in tasks {
            reads.extend(self.poll(*task, &mut batches));
        }
        if reads.is_empty() {
            return;
        }
        let written = self.producer.process(&reads, &batches).await;
        let Some(writes) = written.filter(|_| !self.rng.percent(RESTART_PERCENT)) else {
            return self.producer.restart().await;
        };
        let open_ms = if self.is_long { LONG_OPEN_MS } else { OPEN_MS };
        sleep(Duration::from_millis(*self.rng.pick(&open_ms))).await;
        let commits = !self.rng.percent(if self.is_long { LONG_ABORT_PERCENT } else { ABORT_PERCENT });
        if commits {
            let written: Vec<_> = writes.iter().map(|write| (write.place, write.offset)).collect();
            tracing::info!("transaction {name:?}: commits {reads:?} and {written:?}");
            self.stage
                .journal
                .lock()
                .insert(name, Transaction { reads: reads.clone(), writes, committed_ms: None });
        }
        if !self.producer.end(commits).await {
            self.producer.restart().await;
        } else if self.has_version_2 {
            self.producer.bump_epoch();
        }
        let ended_ms = self.stage.producers.time.wall_ms();
        let is_committed = self.wait_for_outcome(&reads).await;
        let mut journal = self.stage.journal.lock();
        if let Some(transaction) = journal.remove(&name).filter(|_| is_committed) {
            journal.insert(name, Transaction { committed_ms: Some(ended_ms), ..transaction });
        }
    }

    /// Reads a task's input from its committed offset on, and adds the results to `batches`.
    fn poll(&mut self, (step, partition): Task, batches: &mut Vec<(Place, Vec<Record>)>) -> Option<Read> {
        let (offsets, keys) = self.stage.source.with(|state| {
            let input = state.partition(step.from, partition)?;
            let offsets = step.offset(state, partition).unwrap_or_default()..input.last_stable_offset();
            let keys = committed_keys(input, &offsets);
            (!keys.is_empty()).then_some((offsets, keys))
        })?;
        let now_ms = self.stage.producers.time.wall_ms();
        let record = |key: &Vec<u8>| Record { key: Some(key.clone()), ..Record::new(now_ms, "result") };
        for half in keys.chunks(keys.len().div_ceil(2)) {
            let target = self.rng.between(0..=PARTITIONS as u64 - 1) as i32;
            batches.push(((step.to, target), half.iter().map(record).collect()));
        }
        if step.to == OUTPUT {
            let key = self.rng.between(1..=STATE_KEYS).to_string().into_bytes();
            batches.push(((CHANGELOG, partition), vec![record(&key)]));
        }
        Some(Read { group: step.group, place: (step.from, partition), offsets })
    }

    /// Waits until the offsets are stable, and returns true if they were committed.
    async fn wait_for_outcome(&self, reads: &[Read]) -> bool {
        let outcome = |read: &Read| {
            let (topic, partition) = read.place;
            self.stage.source.with(|state| {
                let offsets = &state.groups.get(read.group)?.offsets;
                let is_committed =
                    offsets.get(topic, partition).is_some_and(|at| at.offset == read.offsets.end);
                (!offsets.is_pending(topic, partition)).then_some(is_committed)
            })
        };
        loop {
            if let Some(outcomes) = reads.iter().map(outcome).collect::<Option<Vec<bool>>>() {
                return outcomes.contains(&true);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
