//! A client that reads the full logs of both clusters over the Kafka protocol at the end of a run. It reads
//! like a `read_committed` consumer, up to the last stable offset, and skips markers, aborted records and
//! fillers. It then compares the logs record by record, with each other and with what was acknowledged to
//! producers.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::stop::StoppedPartition;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, MetadataRequest};
use parking_lot::{Mutex, MutexGuard};

use crate::env::clusters::{Side, topic_name};
use crate::model::batches::StoredBatch;
use crate::model::expected_failures::{Excuse, ExpectedFailures};
use crate::model::mirrors::MirrorModels;
use crate::model::oracle::Oracle;
use crate::model::source_history::{PartitionHistory, SourceHistory, TopicPartition};
use crate::model::stopped_topics::StoppedTopics;
use crate::workload::kafka_client::KafkaConnection;

pub const HOST: &str = "verifier";

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const READ_COMMITTED: i8 = 1;
const READ_UNCOMMITTED: i8 = 0;
const READ_BYTES_MAX: i32 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The contents of one partition as the verifier read them.
#[derive(Clone, Debug, Default)]
struct PartitionContents {
    start: i64,
    end: i64,
    /// The visible records at or above the log start, by offset.
    records: BTreeMap<i64, u64>,
}

/// The result of one fetch.
struct FetchResult {
    records: Bytes,
    /// The first offset and producer id of each aborted transaction.
    aborted: Vec<(i64, i64)>,
}

type ClusterContents = BTreeMap<TopicPartition, PartitionContents>;

/// A handle to the verifier. Clones share their state.
#[derive(Clone, Default)]
pub struct Verifier(Arc<Mutex<VerifierState>>);

#[derive(Default)]
struct VerifierState {
    is_requested: bool,
    /// The logs have changed during the current read.
    is_stale: bool,
    /// The source's logs and the destination's.
    read: Option<Result<(ClusterContents, ClusterContents), String>>,
}

impl Verifier {
    /// Runs the verifier's host.
    pub async fn run(self) -> turmoil::Result {
        loop {
            while !self.is_reading() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.state().is_stale = false;
            let read = async {
                let source = read_all(Side::Source).await?;
                Ok::<_, io::Error>((source, read_all(Side::Destination).await?))
            };
            let read = read.await.map_err(|error| error.to_string());
            tracing::info!("verifier: has read both clusters");
            let mut state = self.state();
            state.read = (!state.is_stale).then_some(read);
        }
    }

    /// Asks the verifier to read all logs now.
    pub fn request_read(&self) {
        self.state().is_requested = true;
    }

    pub fn is_requested(&self) -> bool {
        self.state().is_requested
    }

    /// Discards the request and its result, because the state has changed since.
    pub fn invalidate(&self) {
        let mut state = self.state();
        (state.is_requested, state.is_stale, state.read) = (false, true, None);
    }

    /// Returns true if a requested read has not finished.
    pub fn is_reading(&self) -> bool {
        let state = self.state();
        state.is_requested && state.read.is_none()
    }

    pub fn has_read(&self) -> bool {
        self.state().read.is_some()
    }

    /// This partition of the source showed no record when it was read.
    pub fn was_empty(&self, topic: &str, partition: i32) -> bool {
        let state = self.state();
        let sources = state.read.as_ref().and_then(|read| Some(&read.as_ref().ok()?.0));
        let read = sources.and_then(|sources| sources.get(&(topic.to_owned(), partition)));
        read.is_some_and(|read| read.records.is_empty())
    }

    fn state(&self) -> MutexGuard<'_, VerifierState> {
        self.0.lock()
    }

    /// Compares each of these mirror partitions with its source and with the oracle. Returns how many
    /// records were compared.
    ///
    /// # Errors
    /// The first difference, in words.
    pub fn compare(
        &self,
        wanted: &[TopicPartition],
        mirrors: &MirrorModels,
        oracle: &Oracle,
        (history, expected_failures): (&SourceHistory, &ExpectedFailures),
    ) -> Result<usize, String> {
        let state = self.state();
        let (sources, destinations) =
            state.read.as_ref().ok_or("the verifier has not read the clusters yet")?.as_ref()?;
        let mut compared = 0;
        for key in wanted {
            let (topic, partition) = key;
            let known = mirrors.get(topic).ok_or("no such mirror")?;
            let source_topic = &known.source_topic;
            let source_key = (source_topic.to_string(), *partition);
            let source = sources.get(&source_key).ok_or_else(|| format!("cannot read {source_key:?}"))?;
            let mirror = destinations.get(key).ok_or_else(|| format!("cannot read {topic}[{partition}]"))?;
            let leeway = AllowedDifferences {
                starts_above: expected_failures.has_regained(source_topic, *partition),
                ends_above: expected_failures.is_unclean_source(source_topic, *partition),
                lost_to: lost_to(&source_key, key, history, expected_failures),
            };
            let first = source.start.max(known.start_offset(*partition));
            let cleaned = mirrors.cleaned(topic, *partition).removed();
            let gone = &(gone(&source_key, history) | cleaned);
            let (source, mirror) = (&source.without(cleaned), &mirror.without(gone));
            // A log's leading offsets may be trimmed if they hold no record.
            let holds_none = |mut offsets: Range<i64>| {
                let partition_history = history.partition(source_topic, *partition);
                partition_history.is_some_and(|past| offsets.all(|offset| past.has_no_record_at(offset)))
            };
            let first = if holds_none(first..mirror.start) { first.max(mirror.start) } else { first };
            compared += check_equal((source, first), mirror, leeway)
                .map_err(|why| format!("{topic}[{partition}]: {why}"))?;
            if !expected_failures.is_unclean_source(source_topic, *partition) {
                let mut acknowledged = oracle.acknowledged_in(&source_key);
                // Visible fillers stand for records that the source had deleted before the mirror began.
                let begins = match expected_failures.excuses().contains(&Excuse::VisibleFillers(key.clone()))
                {
                    true => known.fill_to(*partition),
                    false => known.start_offset(*partition),
                };
                acknowledged.retain(|offset, _| *offset >= begins && !gone.contains(offset));
                check_has_acknowledged(mirror, &acknowledged, leeway.lost_to)
                    .and_then(|()| check_has_no_aborted(mirror, &oracle.aborted_in(&source_key)))
                    .map_err(|why| format!("{topic}[{partition}]: {why}"))?;
            }
        }
        Ok(compared)
    }
}

/// A partition of a topic that is no longer a mirror.
pub struct StoppedMirrorPartition {
    pub key: TopicPartition,
    pub source: TopicPartition,
    /// Only fillers lie below this offset. A broker crash soon after a failover may expose them again (ADR 8).
    pub start_offset: i64,
    pub end: StoppedPartition,
}

impl Verifier {
    /// Compares each stopped partition with its source as far as it was mirrored, and with the writes acknowledged
    /// since. Returns the number of records compared with the source.
    ///
    /// # Errors
    /// Describes the first difference.
    pub fn compare_stopped(
        &self,
        ended: &[StoppedMirrorPartition],
        mirrors: &MirrorModels,
        (history, expected_failures): (&SourceHistory, &ExpectedFailures),
        stopped: &StoppedTopics,
    ) -> Result<usize, String> {
        let state = self.state();
        let (sources, destinations) =
            state.read.as_ref().ok_or("the verifier has not read the clusters yet")?.as_ref()?;
        let mut compared = 0;
        for StoppedMirrorPartition { key, source, start_offset: begins, end } in ended {
            let (topic, partition) = key;
            // Its topic may be deleted by now.
            let Some(mirror) =
                destinations.get(key).filter(|_| !expected_failures.is_unclean_mirror(topic, *partition))
            else {
                continue;
            };
            let in_words = |why| format!("{topic}[{partition}], which has stopped: {why}");
            if !expected_failures.is_unclean_source(&source.0, source.1)
                && !expected_failures.is_deleted(&source.0)
            {
                let (lost_to, gone) =
                    (lost_to(source, key, history, expected_failures), gone(source, history));
                let source = sources.get(source).ok_or_else(|| format!("cannot read {source:?}"))?;
                let source = &source.without(mirrors.cleaned(topic, *partition).removed());
                let from = source.start.max(mirror.start).max(*begins);
                let equal = check_equal_within(source, &mirror.without(gone), from..end.records_end, lost_to);
                compared += equal.map_err(in_words)?;
            }
            check_has_acknowledged(mirror, &stopped.acknowledged().acknowledged_in(key), 0)
                .map_err(in_words)?;
            if stopped.is_idempotent(key) {
                check_no_duplicates(mirror, |record| stopped.was_sent(key, record)).map_err(in_words)?;
            }
        }
        Ok(compared)
    }
}

impl Verifier {
    /// Compares each failed-back partition with the partition that it now mirrors, and with the writes acknowledged
    /// there. `before` holds its own earlier writes, if none may be lost. Returns the number of equal records.
    ///
    /// # Errors
    /// Describes the first difference.
    pub fn compare_failback(
        &self,
        pairs: &[(TopicPartition, TopicPartition)],
        stopped: &StoppedTopics,
        before: Option<&Oracle>,
    ) -> Result<usize, String> {
        let state = self.state();
        let (sources, destinations) =
            state.read.as_ref().ok_or("the verifier has not read the clusters yet")?.as_ref()?;
        let mut compared = 0;
        for (home, away) in pairs {
            let in_words = |why| format!("{}[{}]: {why}", home.0, home.1);
            let (Some(mirror), Some(source)) = (sources.get(home), destinations.get(away)) else {
                return Err(in_words("cannot read the partition".to_owned()));
            };
            compared += check_equal((source, source.start), mirror, AllowedDifferences::default())
                .map_err(in_words)?;
            check_has_acknowledged(mirror, &stopped.acknowledged().acknowledged_in(away), 0)
                .map_err(in_words)?;
            if let Some(before) = before {
                check_has_acknowledged(mirror, &before.acknowledged_in(home), 0).map_err(in_words)?;
            }
        }
        Ok(compared)
    }
}

/// Returns the offsets that compaction has emptied at the source. A mirror may or may not have those records.
fn gone<'a>(source: &TopicPartition, history: &'a SourceHistory) -> &'a BTreeSet<i64> {
    const NONE: &BTreeSet<i64> = &BTreeSet::new();
    history.partition(&source.0, source.1).map_or(NONE, PartitionHistory::gone)
}

/// Returns the offset below which a mirror may lack records that the source deleted before they were copied, or copied
/// again after an unclean election truncated the mirror.
fn lost_to(
    source: &TopicPartition,
    mirror: &TopicPartition,
    history: &SourceHistory,
    expected_failures: &ExpectedFailures,
) -> i64 {
    let is_lost = expected_failures.was_overtaken(&source.0, source.1)
        || expected_failures.has_regained(&source.0, source.1)
        || expected_failures.is_unclean_mirror(&mirror.0, mirror.1);
    let partition_history = history.partition(&source.0, source.1).filter(|_| is_lost);
    partition_history.map_or(0, |past| past.highest_start())
}

/// Checks that no record selected by `is_of_these` appears twice.
fn check_no_duplicates(mirror: &PartitionContents, is_of_these: impl Fn(u64) -> bool) -> Result<(), String> {
    let mut met = BTreeSet::new();
    match mirror.records.iter().find(|(_, record)| is_of_these(**record) && !met.insert(**record)) {
        None => Ok(()),
        Some((offset, record)) => Err(format!("record {record:x} is repeated at offset {offset}")),
    }
}

/// The differences that faults at the source justify.
#[derive(Clone, Copy, Debug, Default)]
struct AllowedDifferences {
    /// The mirror may start later, because the source regained deleted records.
    starts_above: bool,
    /// The mirror may end later, because an unclean election left a source transaction open.
    ends_above: bool,
    /// The offset below which the mirror may lack records.
    lost_to: i64,
}

/// Checks that the logs have the same end and the same records from `first` on. Returns the number of records.
fn check_equal(
    (source, first): (&PartitionContents, i64),
    mirror: &PartitionContents,
    leeway: AllowedDifferences,
) -> Result<usize, String> {
    if mirror.start > first && !leeway.starts_above {
        return Err(format!("the mirror must start at offset {first}, but starts at {}", mirror.start));
    }
    if source.end > mirror.end || (source.end < mirror.end && !leeway.ends_above) {
        return Err(format!("the source ends at offset {}, the mirror at {}", source.end, mirror.end));
    }
    check_equal_within(source, mirror, first.max(mirror.start)..source.end, leeway.lost_to)
}

/// Compares the logs within `offsets` and counts the equal records. Below `lost_to`, the source may have regained a
/// record that was gone when the mirror reached it.
fn check_equal_within(
    source: &PartitionContents,
    mirror: &PartitionContents,
    offsets: Range<i64>,
    lost_to: i64,
) -> Result<usize, String> {
    let mut count = 0;
    for offset in offsets {
        let (theirs, ours) = (source.records.get(&offset), mirror.records.get(&offset));
        let is_lost = ours.is_none() && offset < lost_to;
        if theirs != ours && !is_lost {
            return Err(format!("at offset {offset} the source has {theirs:x?}, the mirror {ours:x?}"));
        }
        count += usize::from(ours.is_some());
    }
    Ok(count)
}

/// Checks that the mirror has every acknowledged record from its log start on, except those lost below `lost_to`.
fn check_has_acknowledged(
    mirror: &PartitionContents,
    acknowledged: &BTreeMap<i64, u64>,
    lost_to: i64,
) -> Result<(), String> {
    let is_missing = |(offset, record): &(&i64, &u64)| match mirror.records.get(offset) {
        None => **offset >= lost_to,
        Some(found) => found != *record,
    };
    match acknowledged.range(mirror.start..).find(is_missing) {
        None => Ok(()),
        Some((offset, _)) => Err(format!("the acknowledged record at offset {offset} is missing")),
    }
}

/// Checks that the mirror has no aborted record.
fn check_has_no_aborted(mirror: &PartitionContents, aborted: &BTreeMap<i64, u64>) -> Result<(), String> {
    let there = |(offset, record): &(&i64, &u64)| mirror.records.get(offset) == Some(record);
    match aborted.iter().find(there) {
        None => Ok(()),
        Some((offset, _)) => Err(format!("the aborted record at offset {offset} is visible")),
    }
}

async fn read_all(side: Side) -> io::Result<ClusterContents> {
    let mut connection = KafkaConnection::connect(side.host(1), HOST).await?;
    let found = connection.call(9, &MetadataRequest::default().with_topics(None)).await?;
    let mut logs = ClusterContents::new();
    for topic in &found.topics {
        let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
        for partition in &topic.partitions {
            let mut leader = KafkaConnection::connect(side.host(partition.leader_id.0), HOST).await?;
            let key = (name.clone(), partition.partition_index);
            let read = read(&mut leader, &key).await?;
            logs.insert(key, read);
        }
    }
    Ok(logs)
}

async fn read(leader: &mut KafkaConnection, key: &TopicPartition) -> io::Result<PartitionContents> {
    loop {
        let start = offset(leader, key, EARLIEST).await?;
        let read = read_from(leader, key, start).await;
        // A mirror's log start may follow its source's at any time.
        if read.is_ok() || offset(leader, key, EARLIEST).await? <= start {
            return read;
        }
    }
}

async fn read_from(
    leader: &mut KafkaConnection,
    key: &TopicPartition,
    start: i64,
) -> io::Result<PartitionContents> {
    let end = offset(leader, key, LATEST).await?;
    let mut read = PartitionContents { start, end, records: BTreeMap::new() };
    let mut position = start;
    while position < end {
        let fetched = fetch(leader, key, position, READ_COMMITTED).await?;
        let before = position;
        let next = read.add_fetched(fetched).map_err(|why| io::Error::other(format!("{key:?}: {why}")))?;
        position = position.max(next);
        if position == before {
            // A hole may end where an open transaction begins, which a `read_committed` fetch does not reveal.
            let behind = fetch(leader, key, position, READ_UNCOMMITTED).await?;
            if StoredBatch::read(&behind.records).is_some_and(|(next, _)| next.base_offset >= end) {
                read.end = position;
                break;
            }
            // The log cleaner has removed the last batches. The comparison finds any record that is missing.
            if behind.records.is_empty() {
                break;
            }
            return Err(io::Error::other(format!(
                "nothing at offset {position} of {key:?}, which ends at {end}"
            )));
        }
    }
    Ok(read)
}

impl PartitionContents {
    fn without(&self, offsets: &BTreeSet<i64>) -> Self {
        let mut left = self.clone();
        left.records.retain(|offset, _| !offsets.contains(offset));
        left
    }

    /// Adds the records that a consumer would see, and returns the next fetch offset.
    fn add_fetched(
        &mut self,
        FetchResult { records: mut rest, mut aborted }: FetchResult,
    ) -> Result<i64, String> {
        let mut next = 0;
        let mut is_aborted = BTreeSet::new();
        while let Some((batch, behind)) = StoredBatch::read(&rest) {
            (next, rest) = (batch.next_offset(), behind);
            // An aborted transaction hides its producer's batches from its first offset until its marker.
            let begun = aborted.partition_point(|(first, _)| *first <= batch.last_offset);
            is_aborted.extend(aborted.drain(..begun).map(|(_, producer_id)| producer_id));
            if batch.is_control() {
                if batch.is_commit_marker() == Some(false) {
                    is_aborted.remove(&batch.producer_id);
                }
                continue;
            }
            if batch.is_transactional() && is_aborted.contains(&batch.producer_id) {
                continue;
            }
            // Compressed batches hold only fillers.
            if batch.is_compressed() {
                continue;
            }
            let offset = batch.base_offset;
            let records = batch.read_records().ok_or_else(|| format!("no records at offset {offset}"))?;
            let shown = records
                .iter()
                .filter(|record| record.offset >= self.start && !record.is_filler && !record.is_substitute);
            self.records.extend(shown.map(|record| (record.offset, record.content_hash)));
        }
        Ok(next)
    }
}

async fn offset(
    leader: &mut KafkaConnection,
    (topic, partition): &TopicPartition,
    at: i64,
) -> io::Result<i64> {
    let asked = ListOffsetsPartition::default().with_partition_index(*partition).with_timestamp(at);
    let topic = ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![asked]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![topic]);
    let response = leader.call(5, &request).await?;
    let row = response.topics.first().and_then(|topic| topic.partitions.first());
    match row {
        Some(row) if row.error_code == 0 => Ok(row.offset),
        row => Err(io::Error::other(format!("ListOffsets: {row:?}"))),
    }
}

async fn fetch(
    leader: &mut KafkaConnection,
    (topic, partition): &TopicPartition,
    position: i64,
    isolation_level: i8,
) -> io::Result<FetchResult> {
    let asked = FetchPartition::default()
        .with_partition(*partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(position)
        .with_partition_max_bytes(READ_BYTES_MAX);
    let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![asked]);
    let request = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(1)
        .with_min_bytes(1)
        .with_max_bytes(READ_BYTES_MAX)
        .with_isolation_level(isolation_level)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    let response = leader.call(11, &request).await?;
    let row = response.responses.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
    match row {
        Some(row) if row.error_code == 0 => {
            let aborted = row.aborted_transactions.unwrap_or_default();
            let mut aborted: Vec<_> =
                aborted.iter().map(|listed| (listed.first_offset, listed.producer_id.0)).collect();
            aborted.sort_unstable();
            Ok(FetchResult { records: row.records.unwrap_or_default(), aborted })
        }
        row => Err(io::Error::other(format!("Fetch: {row:?}"))),
    }
}
