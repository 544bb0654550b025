//! Reads offsets from partition leaders, such as the log start offset, the high watermark and the log end
//! offset. Also moves the log start offset with DeleteRecords.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{BrokerId, DeleteRecordsRequest, OffsetForLeaderEpochRequest};

use crate::api::fetch::TopicPartition;
use crate::api::list_offsets;
use crate::client::topic_name;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{Array, I16, I32, I64, Since, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate};

/// Version 2 is the first with an isolation level. The broker checks the leader epoch from version 4 on.
pub(crate) static LIST_OFFSETS: Api = api!(
    ListOffsets,
    versions: [5, 6, 7, 4, 3, 2],
    flexible_from: 6,
    response: &[I32, Array(&[Str, Array(&[I32, I16, I64, I64, Since(4, &[I32]), Tags]), Tags]), Tags]
);

pub(crate) static OFFSET_FOR_LEADER_EPOCH: Api = api!(
    OffsetForLeaderEpoch,
    versions: [3, 4, 2],
    flexible_from: 4,
    response: &[I32, Array(&[Str, Array(&[I16, I32, I32, I64, Tags]), Tags]), Tags]
);

pub(crate) static DELETE_RECORDS: Api = api!(
    DeleteRecords,
    versions: [1, 2, 0],
    flexible_from: 2,
    response: &[I32, Array(&[Str, Array(&[I32, I64, I16, Tags]), Tags]), Tags]
);

/// The timeout in a DeleteRecords request. The broker responds when every replica has the new log start
/// offset, or after this time.
const DELETE_TIMEOUT: Duration = Duration::from_secs(20);
/// The client's deadline, which adds a margin for the broker's overhead to [`DELETE_TIMEOUT`].
const DELETE_DEADLINE: Duration = Duration::from_secs(25);

pub(crate) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
/// The replica ids for ListOffsets. A consumer gets the high watermark, and `DEBUGGING_REPLICA_ID` gets the
/// log end offset (`ReplicaManager.fetchOffset`, verified on Kafka 3.9 to 4.4).
pub(super) const CONSUMER: BrokerId = BrokerId(-1);
pub(crate) const DEBUGGING_REPLICA: BrokerId = BrokerId(-2);
/// The replica id and isolation level of a consumer with `isolation.level=read_committed`.
const COMMITTED: (BrokerId, i8) = (CONSUMER, 1);

/// The offsets that a partition leader reports for one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    pub start_offset: i64,
    pub high_watermark: i64,
    /// The log end offset, which is read just before the high watermark. It is above the high watermark while
    /// followers lag.
    pub end_offset: i64,
}

impl LogEnds {
    /// Returns the log end offset if it equals the high watermark, which means that no record is waiting for
    /// replication.
    pub fn known_end(&self) -> Option<i64> {
        (self.end_offset == self.high_watermark).then_some(self.end_offset)
    }
}

/// Returns the log start offset, the high watermark and the log end offset, all at the given leader epoch.
///
/// # Errors
/// Returns [`Error::Broker`] with `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH` or `NOT_LEADER_OR_FOLLOWER`
/// if the leader or its epoch has changed.
pub async fn log_ends(
    connection: &Connection,
    topic: &str,
    partition: i32,
    leader_epoch: i32,
) -> Result<LogEnds, Error> {
    list_offsets::log_ends(connection, TopicPartition { topic: topic.into(), partition }, leader_epoch).await
}

/// Returns the log end offset of the broker's own replica, which may be a follower.
///
/// # Errors
/// Returns the same errors as [`log_ends`].
pub async fn replica_end(
    connection: &Connection,
    topic: &str,
    partition: i32,
    leader_epoch: i32,
) -> Result<i64, Error> {
    list_offset(connection, (topic, partition, leader_epoch), (DEBUGGING_REPLICA, 0), LATEST).await
}

/// Returns the last stable offset, which is the end of the log for a `read_committed` consumer.
///
/// # Errors
/// Returns the same errors as [`log_ends`].
pub async fn last_stable_offset(
    connection: &Connection,
    topic: &str,
    partition: i32,
    leader_epoch: i32,
) -> Result<i64, Error> {
    list_offset(connection, (topic, partition, leader_epoch), COMMITTED, LATEST).await
}

/// Returns the first stable offset whose record has a timestamp of at least `time_ms` (milliseconds since
/// 1970), if there is one.
///
/// # Errors
/// Returns the same errors as [`log_ends`].
pub async fn offset_at(
    connection: &Connection,
    topic: &str,
    partition: i32,
    leader_epoch: i32,
    time_ms: i64,
) -> Result<Option<i64>, Error> {
    const NONE: i64 = -1;
    let found = list_offset(connection, (topic, partition, leader_epoch), COMMITTED, time_ms).await?;
    Ok((found != NONE).then_some(found))
}

pub(crate) async fn list_offset(
    connection: &Connection,
    (topic, partition, leader_epoch): (&str, i32, i32),
    reader: (BrokerId, i8),
    timestamp: i64,
) -> Result<i64, Error> {
    let at = TopicPartition { topic: topic.into(), partition };
    list_offsets::list(connection, &[(at.clone(), leader_epoch)], reader, timestamp)
        .await?
        .offset(connection, &at)
}

/// The end of the records that were written up to a given leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The highest epoch up to the requested one in which records were written.
    pub leader_epoch: i32,
    pub end_offset: i64,
}

/// Returns the end offset of `earlier_epoch` in the current leader's log (KIP-320). Below that offset the log
/// matches the log of the earlier leader, and the next epoch starts there. Returns `None` if the broker does
/// not know the epoch, or does not offer OffsetForLeaderEpoch.
///
/// # Errors
/// Returns the errors of [`Connection::call`]. Returns [`Error::Broker`] with `TOPIC_AUTHORIZATION_FAILED`
/// without DESCRIBE on the topic, or with `NOT_LEADER_OR_FOLLOWER`, `FENCED_LEADER_EPOCH` or
/// `UNKNOWN_LEADER_EPOCH` if the leader has changed.
pub async fn epoch_end(
    connection: &Connection,
    topic_partition: &TopicPartition,
    leader_epoch: i32,
    earlier_epoch: i32,
) -> Result<Option<EpochEnd>, Error> {
    if connection.version(&OFFSET_FOR_LEADER_EPOCH).is_err() {
        return Ok(None);
    }
    let TopicPartition { topic, partition } = topic_partition;
    let wanted = OffsetForLeaderPartition::default()
        .with_partition(*partition)
        .with_current_leader_epoch(leader_epoch)
        .with_leader_epoch(earlier_epoch);
    let topics =
        vec![OffsetForLeaderTopic::default().with_topic(topic_name(topic)).with_partitions(vec![wanted])];
    let request = OffsetForLeaderEpochRequest::default().with_replica_id(CONSUMER).with_topics(topics);
    let (response, _) = connection.call(&OFFSET_FOR_LEADER_EPOCH, &request).await?;
    let result = response.topics.first().and_then(|t| t.partitions.first());
    let reply = result.filter(|p| p.partition == *partition).ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: format!("OffsetForLeaderEpoch response without {topic}[{partition}]"),
    })?;
    ErrorCode::check(reply.error_code, format!("OffsetForLeaderEpoch of {topic}[{partition}]"))?;
    let (leader_epoch, end_offset) = (reply.leader_epoch, reply.end_offset);
    Ok((end_offset >= 0).then_some(EpochEnd { leader_epoch, end_offset }))
}

/// Returns the log end offsets of many partitions on one leader. Each partition is
/// given with its leader epoch. A partition with any error, such as a changed leader or epoch, is omitted.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn end_offsets(
    connection: &Connection,
    partitions: &[(TopicPartition, i32)],
) -> Result<Vec<(TopicPartition, i64)>, Error> {
    list_all(connection, partitions, (DEBUGGING_REPLICA, 0), LATEST).await
}

/// Works like [`end_offsets`], but returns high watermarks. Records below the high watermark survive the loss
/// of the leader.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn high_watermarks(
    connection: &Connection,
    partitions: &[(TopicPartition, i32)],
) -> Result<Vec<(TopicPartition, i64)>, Error> {
    list_all(connection, partitions, (CONSUMER, 0), LATEST).await
}

/// Works like [`end_offsets`], but returns log start offsets.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn start_offsets(
    connection: &Connection,
    partitions: &[(TopicPartition, i32)],
) -> Result<Vec<(TopicPartition, i64)>, Error> {
    list_all(connection, partitions, (CONSUMER, 0), EARLIEST).await
}

/// Works like [`end_offsets`], but returns last stable offsets.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn last_stable_offsets(
    connection: &Connection,
    partitions: &[(TopicPartition, i32)],
) -> Result<Vec<(TopicPartition, i64)>, Error> {
    list_all(connection, partitions, COMMITTED, LATEST).await
}

async fn list_all(
    connection: &Connection,
    partitions: &[(TopicPartition, i32)],
    reader: (BrokerId, i8),
    timestamp: i64,
) -> Result<Vec<(TopicPartition, i64)>, Error> {
    let listed = list_offsets::list(connection, partitions, reader, timestamp).await?;
    Ok(partitions
        .iter()
        .filter_map(|(at, _)| Some((at.clone(), listed.offset(connection, at).ok()?)))
        .collect())
}

/// Advances the log start offset (KIP-107). A broker that is killed within a minute may lose the change,
/// because it checkpoints log start offsets only every `log.flush.start.offset.checkpoint.interval.ms`.
///
/// # Errors
/// Returns [`Error::Broker`] with:
/// - `OFFSET_OUT_OF_RANGE` if `log_start` is above the high watermark.
/// - `TOPIC_AUTHORIZATION_FAILED` without DELETE on the topic.
/// - `POLICY_VIOLATION` if the topic's `cleanup.policy` does not contain `delete`.
pub async fn delete_records(
    connection: &Connection,
    topic: &str,
    partition: i32,
    log_start: i64,
) -> Result<(), Error> {
    delete_records_gated(connection, topic, partition, log_start, None).await
}

/// Works like [`delete_records`], but sends the request only while the optional `gate` is open.
///
/// # Errors
/// Returns the same errors as [`delete_records`].
pub async fn delete_records_gated(
    connection: &Connection,
    topic: &str,
    partition: i32,
    log_start: i64,
    gate: Option<Gate>,
) -> Result<(), Error> {
    let log_starts = [(TopicPartition { topic: topic.into(), partition }, log_start)];
    delete_records_of(connection, &log_starts, gate).await?.into_iter().collect()
}

/// Works like [`delete_records_gated`] for several partitions of one leader, and returns their results in order.
///
/// # Errors
/// Returns the error of the whole request.
pub async fn delete_records_of(
    connection: &Connection,
    log_starts: &[(TopicPartition, i64)],
    gate: Option<Gate>,
) -> Result<Vec<Result<(), Error>>, Error> {
    let mut topics: BTreeMap<&str, DeleteRecordsTopic> = BTreeMap::new();
    for (at, log_start) in log_starts {
        let topic = topics.entry(&at.topic).or_default();
        topic.name = topic_name(&at.topic);
        let wanted = DeleteRecordsPartition::default().with_partition_index(at.partition);
        topic.partitions.push(wanted.with_offset(*log_start));
    }
    let request = DeleteRecordsRequest::default()
        .with_topics(topics.into_values().collect())
        .with_timeout_ms(DELETE_TIMEOUT.as_millis() as i32);
    let response = connection.call_gated_within(&DELETE_RECORDS, &request, DELETE_DEADLINE, gate).await?;
    let mut codes = BTreeMap::new();
    for topic in &response.topics {
        for reply in &topic.partitions {
            codes.insert((topic.name.as_str(), reply.partition_index), reply.error_code);
        }
    }
    let mut results = Vec::new();
    for (TopicPartition { topic, partition }, log_start) in log_starts {
        let code = codes.get(&(&**topic, *partition)).ok_or_else(|| Error::Protocol {
            address: connection.address().to_owned(),
            reason: format!("DeleteRecords response without {topic}[{partition}]"),
        })?;
        results.push(ErrorCode::check(
            *code,
            format!("DeleteRecords of {topic}[{partition}] up to {log_start}"),
        ));
    }
    Ok(results)
}
