//! Handles ListOffsets for consumers and replicas: log start, log end and lookups by timestamp.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::{Handler, Step};
use crate::fault::Caller;
use crate::log::TimestampedOffset;
use crate::partition::Partition;
use crate::profile::Quirk;
use crate::state::State;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const MAX_TIMESTAMP_FROM_VERSION: i16 = 7;

const CONSUMER: i32 = -1;
/// The replica id of debugging tools. Any replica responds to it, and reports its log end offset.
const DEBUGGING: i32 = -2;
const READ_COMMITTED: i8 = 1;

pub(crate) struct ListOffsets;

/// An offset with its timestamp and leader epoch. A missing value is -1.
struct ListedOffset {
    timestamp: i64,
    offset: i64,
    leader_epoch: i32,
}

const NOT_FOUND: ListedOffset = ListedOffset { timestamp: -1, offset: -1, leader_epoch: -1 };

impl Handler for ListOffsets {
    type Request = ListOffsetsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=7;

    fn handle(state: &mut State, caller: &Caller, request: ListOffsetsRequest) -> Step<ListOffsetsResponse> {
        let mut requested = BTreeSet::new();
        let mut twice = BTreeSet::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let key = (topic.name.as_str(), partition.partition_index);
                if !requested.insert(key) {
                    twice.insert(key);
                }
            }
        }
        let topics = request.topics.iter().map(|topic| {
            // A partition that is requested twice appears once in the response.
            let once = topic
                .partitions
                .iter()
                .filter(|partition| requested.remove(&(topic.name.as_str(), partition.partition_index)));
            let partitions = once.map(|partition| {
                let index = partition.partition_index;
                let found = if twice.contains(&(topic.name.as_str(), index)) {
                    Err(Code::InvalidRequest)
                } else {
                    look_up(state, caller, &request, &topic.name, partition)
                };
                let code = found.as_ref().err().map_or(0, Code::code);
                let found = found.unwrap_or(NOT_FOUND);
                let response = ListOffsetsPartitionResponse::default()
                    .with_partition_index(index)
                    .with_error_code(code)
                    .with_timestamp(found.timestamp)
                    .with_offset(found.offset);
                if caller.version < 4 { response } else { response.with_leader_epoch(found.leader_epoch) }
            });
            ListOffsetsTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let topics = topics.collect();
        Step::Done(ListOffsetsResponse::default().with_topics(topics))
    }
}

fn look_up(
    state: &State,
    caller: &Caller,
    request: &ListOffsetsRequest,
    topic: &str,
    requested: &ListOffsetsPartition,
) -> Result<ListedOffset, Code> {
    if !is_supported(requested.timestamp, caller.version) {
        return Err(Code::UnsupportedVersion);
    }
    let replica =
        if state.profile.has(Quirk::IgnoresDebuggingReplica) { CONSUMER } else { request.replica_id.0 };
    let (index, epoch) = (requested.partition_index, requested.current_leader_epoch);
    let partition = if replica == DEBUGGING {
        state.replica(caller.broker, topic, index, epoch)?
    } else {
        state.leader_partition(caller.broker, topic, index, epoch)?
    };
    let readable = match replica {
        CONSUMER if request.isolation_level == READ_COMMITTED => partition.last_stable_offset(),
        CONSUMER => partition.high_watermark(),
        _ => partition.log.end(),
    };
    Ok(match requested.timestamp {
        LATEST => ListedOffset { timestamp: -1, offset: readable, leader_epoch: partition.leader_epoch },
        EARLIEST => earliest(partition),
        MAX_TIMESTAMP => by_record(partition.log.youngest(), readable),
        timestamp => by_record(partition.log.at_timestamp(timestamp), readable),
    })
}

/// Returns true if the version supports the timestamp. Negative timestamps are sentinels, each with a minimum version.
fn is_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= MAX_TIMESTAMP_FROM_VERSION,
        other => other >= 0,
    }
}

fn earliest(partition: &Partition) -> ListedOffset {
    let offset = partition.log.start();
    let leader_epoch = partition.log.epoch_at(offset).unwrap_or(-1);
    ListedOffset { timestamp: -1, offset, leader_epoch }
}

fn by_record(found: Option<TimestampedOffset>, readable: i64) -> ListedOffset {
    match found.filter(|found| found.offset < readable) {
        None => NOT_FOUND,
        Some(TimestampedOffset { timestamp, offset, leader_epoch }) => {
            ListedOffset { timestamp, offset, leader_epoch }
        }
    }
}
