//! Checks destination logs that hold nothing but start above offset 0. Retention, DeleteRecords and a prepared
//! directory all leave such a log.

use std::collections::{BTreeMap, BTreeSet};

use data_path::clusters::log::error::ReadError;
use data_path::clusters::log::reader::CommittedRecordReader;
use data_path::clusters::log::topic_partition;
use data_path::clusters::partition_leaders;
use kafka::api::offsets::LogEnds;
use kafka::api::producers::describe_producers;
use kafka::{Client, Connection, Error, TopicMetadata};

/// The offsets of the empty logs that start above 0, by partition.
pub(super) type EmptyStarts = BTreeMap<i32, i64>;

pub(super) fn is_empty(log: &LogEnds) -> bool {
    log.start_offset == log.end_offset
}

pub(super) fn starts(logs: &BTreeMap<i32, LogEnds>) -> EmptyStarts {
    let raised = logs.iter().filter(|(_, log)| is_empty(log) && log.end_offset > 0);
    raised.map(|(index, log)| (*index, log.end_offset)).collect()
}

/// Describes the first log that starts too late to take every wanted record of the source topic `name`.
///
/// `wanted_from` holds, by partition, the offset below which the mirror needs no record. It is 0 where it is missing.
pub(super) async fn find_late_start(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    starts: &EmptyStarts,
    wanted_from: &[i64],
) -> Result<Option<String>, ReadError> {
    let wanted = |index: i32| wanted_from.get(index as usize).copied().unwrap_or(0);
    let mut in_doubt = topic.partitions.as_ref().clone();
    in_doubt.retain(|index, _| starts.get(index).is_some_and(|start| *start > wanted(*index)));
    let logs = partition_leaders::log_ends(source, name, &in_doubt).await;
    let logs = logs.map_err(|error| ReadError::Retriable(format!("source: {error}")))?;
    for (index, log) in logs {
        let start = starts[&index];
        let late = format!("partition {index} is empty but starts at offset {start}");
        if start > log.end_offset {
            return Ok(Some(format!("{late}, after its source's log end {}", log.end_offset)));
        }
        // Compaction and transactions can leave the first offsets of a log without a record.
        let skipped = log.start_offset.max(wanted(index))..start;
        let at = topic_partition(&name.into(), index as u32);
        let mut reader = CommittedRecordReader::new("source", source, topic, at, skipped);
        if let Some(record) = Box::pin(reader.next_record()).await? {
            return Ok(Some(format!("{late}, after the first record to mirror at offset {}", record.offset)));
        }
    }
    Ok(None)
}

/// Returns the producers whose state has outlasted their records. It finds none without DescribeProducers.
pub(super) async fn remembered_producers(
    destination: &Client,
    name: &str,
    topic: &TopicMetadata,
    starts: &EmptyStarts,
) -> Result<BTreeSet<i64>, Error> {
    let mut partitions = topic.partitions.as_ref().clone();
    partitions.retain(|index, _| starts.contains_key(index));
    let read = |connection: Connection, index: i32, _: i32| async move {
        describe_producers(&connection, name, index).await
    };
    match partition_leaders::query_each(destination, name, &partitions, read).await {
        Ok(states) => Ok(states.values().flatten().map(|state| state.producer_id).collect()),
        Err(Error::Unsupported { .. }) => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}
