//! Consumer group helpers that use librdkafka: committing and reading offsets, deleting groups, and running a
//! group member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use crate::kafka::client::{admin, block_on, options};

const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);
const COORDINATOR_POLL: Duration = Duration::from_millis(200);

/// Committed offsets by partition. A partition without a committed offset has no entry.
pub type CommittedOffsets = BTreeMap<i32, i64>;

/// Commits offsets for a group that has no members.
pub fn commit_offsets(bootstrap: &str, group: &str, topic: &str, positions: &[(i32, i64)]) -> Result<()> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in positions {
        list.add_partition_offset(topic, *partition, Offset::Offset(*offset)).context("an offset")?;
    }
    let consumer = consumer(bootstrap, group, &[])?;
    let begun = Instant::now();
    loop {
        match consumer.commit(&list, CommitMode::Sync) {
            Err(KafkaError::ConsumerCommit(code))
                if is_coordinator_pending(code) && begun.elapsed() < LIMIT =>
            {
                std::thread::sleep(COORDINATOR_POLL);
            }
            committed => return committed.with_context(|| format!("commit {positions:?} for {group}")),
        }
    }
}

/// Returns whether the coordinator is not ready yet. A cluster's first group gets a coordinator only after
/// `__consumer_offsets` has been created and loaded.
fn is_coordinator_pending(code: RDKafkaErrorCode) -> bool {
    use RDKafkaErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    matches!(code, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
}

pub fn committed_offsets(
    bootstrap: &str,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Result<CommittedOffsets> {
    let mut list = TopicPartitionList::new();
    list.add_partition_range(topic, 0, partitions - 1);
    let found = consumer(bootstrap, group, &[])?
        .committed_offsets(list, LIMIT)
        .with_context(|| format!("where {group} stands"))?;
    let position = |(partition, offset)| match offset {
        Offset::Offset(offset) => Some((partition, offset)),
        _ => None,
    };
    let all = found.elements().into_iter().map(|element| (element.partition(), element.offset()));
    Ok(all.filter_map(position).collect())
}

/// Deletes a group that has no members, with its committed offsets.
pub fn delete(bootstrap: &str, group: &str) -> Result<()> {
    let results = block_on(admin(bootstrap)?.delete_groups(&[group], &options()))?
        .with_context(|| format!("delete group {group}"))?;
    for result in results {
        if let Err((name, code)) = result {
            bail!("delete group {name}: {code}");
        }
    }
    Ok(())
}

/// A group member that consumes its assigned partitions until it leaves. It commits only on request.
pub struct Member {
    stop: Arc<AtomicBool>,
    commits: Arc<AtomicBool>,
    thread: JoinHandle<Result<BTreeMap<i32, i64>>>,
}

impl Member {
    /// Joins the group and waits for an assignment. `configs` are extra consumer configs, such as
    /// `group.protocol`.
    pub fn join(bootstrap: &str, group: &str, topic: &str, configs: &[(&str, &str)]) -> Result<Self> {
        let consumer = consumer(bootstrap, group, configs)?;
        consumer.subscribe(&[topic]).context("subscribe")?;
        let mut first = BTreeMap::new();
        let begun = Instant::now();
        while consumer.assignment().context("assignment")?.count() == 0 {
            ensure!(begun.elapsed() < LIMIT, "a member of {group} has no partitions after {LIMIT:?}");
            read(&consumer, &mut first)?;
        }
        let stop = Arc::new(AtomicBool::new(false));
        let commits = Arc::new(AtomicBool::new(false));
        let (stop_flag, commit_flag) = (stop.clone(), commits.clone());
        let thread = std::thread::spawn(move || {
            while !stop_flag.load(Ordering::Relaxed) {
                read(&consumer, &mut first)?;
                if commit_flag.load(Ordering::Relaxed) {
                    match consumer.commit_consumer_state(CommitMode::Sync) {
                        Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::NoOffset)) => {}
                        committed => committed.context("commit")?,
                    }
                }
            }
            Ok(first)
        });
        Ok(Self { stop, commits, thread })
    }

    /// Makes the member commit what it has read, from now on.
    pub fn start_committing(&self) {
        self.commits.store(true, Ordering::Relaxed);
    }

    /// Leaves the group and returns the first offset that the member read in each partition.
    pub fn leave(self) -> Result<BTreeMap<i32, i64>> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.join() {
            Ok(read) => read,
            Err(_) => bail!("a member's thread panicked"),
        }
    }
}

fn read(consumer: &BaseConsumer, first: &mut BTreeMap<i32, i64>) -> Result<()> {
    if let Some(message) = consumer.poll(POLL) {
        let message = message.context("consume")?;
        first.entry(message.partition()).or_insert(message.offset());
    }
    Ok(())
}

fn consumer(bootstrap: &str, group: &str, configs: &[(&str, &str)]) -> Result<BaseConsumer> {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest");
    for (key, value) in configs {
        config.set(*key, *value);
    }
    config.create().context("create a consumer")
}
