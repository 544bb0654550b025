//! Finds the groups that still have a record to read.
//!
//! Many consumers commit the offset after their last record. That lies before the log end if markers or aborted
//! records follow, or if the records were deleted, and such a group would never commit the log end.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{Link, TopicId};
use data_path::clusters::high_watermarks;
use data_path::clusters::log::error::ReadError;
use data_path::clusters::log::reader::CommittedRecordReader;
use data_path::clusters::log_offsets::{self, OffsetKind, Readings};
use data_path::support::concurrency::try_join_ordered;
use kafka::Client;
use kafka::api::fetch::TopicPartition;
use offset_rules::settings::OffsetSettings;

use crate::sync::group_offsets::stops::{Backlog, backlogs};

/// The maximum number of fetches in flight.
const READS_MAX: usize = 16;

/// Remembers whether each backlog of the last check holds a record.
#[derive(Default)]
pub(super) struct KnownBacklogs {
    /// Offsets below a log end never gain a record.
    empty: BTreeSet<Backlog>,
    /// A group that still has one of these backlogs is unfinished, so the next check reads none of its others.
    unread: BTreeSet<Backlog>,
}

impl KnownBacklogs {
    /// Returns the groups that have a backlog with a record.
    ///
    /// # Errors
    /// Returns the reason why a backlog cannot be read.
    pub async fn unfinished_groups(
        &mut self,
        source: &Client,
        mut groups: BTreeMap<String, Vec<Backlog>>,
    ) -> Result<BTreeSet<String>, ReadError> {
        let all: BTreeSet<&Backlog> = groups.values().flatten().collect();
        self.empty.retain(|backlog| all.contains(backlog));
        let mut due = BTreeSet::new();
        for backlogs in groups.values() {
            match backlogs.iter().find(|backlog| self.unread.contains(backlog)) {
                Some(unread) => due.extend([unread.clone()]),
                None => due.extend(backlogs.iter().filter(|backlog| !self.empty.contains(backlog)).cloned()),
            }
        }
        self.unread.clear();
        if !due.is_empty() {
            let topics = due.iter().map(|backlog| (backlog.at.topic.clone(), TopicId::NONE)).collect();
            let starts = log_offsets::read(source, &topics, OffsetKind::LogStart).await;
            let starts = starts.map_err(|error| ReadError::Retriable(error.to_string()))?;
            let mut reads = Vec::new();
            for backlog in &due {
                reads.push(has_record_until(source, &starts, backlog, i64::MAX));
            }
            let answers = try_join_ordered(READS_MAX, reads).await?;
            for (backlog, has_record) in due.into_iter().zip(answers) {
                let known = if has_record { &mut self.unread } else { &mut self.empty };
                known.insert(backlog);
            }
        }
        groups.retain(|_, backlogs| backlogs.iter().any(|backlog| !self.empty.contains(backlog)));
        Ok(groups.into_keys().collect())
    }
}

/// Returns the synced groups with members that would hold a promotion for long. In the partition with its largest lag,
/// such a group has an unread record, and has either committed nothing or not passed the time `recent_from_ms`.
///
/// # Errors
/// Returns the reason why the groups or their records cannot be read.
pub async fn stalled_groups(
    source: &Client,
    link: &Link,
    recent_from_ms: i64,
) -> Result<Vec<String>, String> {
    let Some(settings) = OffsetSettings::of(&link.configs) else { return Ok(Vec::new()) };
    let running = link.mirrors.values().filter(|mirror| !mirror.is_fenced());
    let topics: BTreeMap<_, _> =
        running.map(|mirror| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
    let ends = high_watermarks::of_topics(source, topics.clone()).await.map_err(|error| error.to_string())?;
    let groups = backlogs(source, &settings, &ends).await?;
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let starts =
        &log_offsets::read(source, &topics, OffsetKind::LogStart).await.map_err(|error| error.to_string())?;
    let mut reads = Vec::new();
    for (group, backlogs) in groups {
        let Some(largest) = backlogs.into_iter().max_by_key(|backlog| backlog.end - backlog.committed) else {
            continue;
        };
        let until_ms = if largest.committed == 0 { i64::MAX } else { recent_from_ms };
        reads.push(async move {
            has_record_until(source, starts, &largest, until_ms)
                .await
                .map(|is_stalled| is_stalled.then_some(group))
        });
    }
    let stalled = try_join_ordered(READS_MAX, reads).await.map_err(|error| error.to_string())?;
    Ok(stalled.into_iter().flatten().collect())
}

/// Returns true if the backlog has a first record, and its timestamp is at most `until_ms`.
async fn has_record_until(
    source: &Client,
    starts: &Readings,
    backlog: &Backlog,
    until_ms: i64,
) -> Result<bool, ReadError> {
    let TopicPartition { topic: name, partition } = &backlog.at;
    let topic =
        starts[name].as_ref().map_err(|cause| ReadError::Retriable(format!("topic '{name}': {cause}")))?;
    // Without the log start, the fetch reports what is wrong with the partition.
    let log_start = topic.offsets.get(&(*partition as u32)).copied().unwrap_or(0);
    let offsets = backlog.committed.max(log_start)..backlog.end;
    let mut reader =
        CommittedRecordReader::new("source", source, &topic.metadata, backlog.at.clone(), offsets);
    match reader.next_record().await {
        // A batch that Lockstep cannot decode has records all the same.
        Err(ReadError::Unreadable(_)) => Ok(true),
        found => Ok(found?.is_some_and(|record| record.timestamp_ms <= until_ms)),
    }
}
