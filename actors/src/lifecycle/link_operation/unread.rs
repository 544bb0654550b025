//! Finds the groups that still have a record to read.
//!
//! Many consumers commit the offset after their last record. That lies before the log end if markers or aborted
//! records follow, or if the records were deleted, and such a group would never commit the log end.

use std::collections::{BTreeMap, BTreeSet};

use catalog::TopicId;
use kafka::Client;
use kafka::api::fetch::TopicPartition;

use crate::clusters::log::error::ReadError;
use crate::clusters::log::reader::CommittedRecordReader;
use crate::clusters::log_offsets::{self, OffsetKind, Readings};
use crate::support::concurrency::try_join_ordered;
use crate::sync::group_offsets::at_stop::Backlog;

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
                reads.push(has_record(source, &starts, backlog));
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

async fn has_record(source: &Client, starts: &Readings, backlog: &Backlog) -> Result<bool, ReadError> {
    let TopicPartition { topic: name, partition } = &backlog.at;
    let topic =
        starts[name].as_ref().map_err(|cause| ReadError::Retriable(format!("topic '{name}': {cause}")))?;
    // Without the log start, the fetch reports what is wrong with the partition.
    let log_start = topic.offsets.get(&(*partition as u32)).copied().unwrap_or(0);
    let offsets = backlog.committed.max(log_start)..backlog.end;
    let mut reader =
        CommittedRecordReader::new(("source", source), &topic.metadata, backlog.at.clone(), offsets);
    match reader.next_record().await {
        // A batch that Lockstep cannot decode has records all the same.
        Err(ReadError::Unreadable(_)) => Ok(true),
        found => Ok(found?.is_some()),
    }
}
