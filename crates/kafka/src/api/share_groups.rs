//! Reads and sets the start offsets of share groups (KIP-932). Both requests go to the group's coordinator.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, GroupId};
use kafka_protocol::protocol::StrBytes;

use super::fetch::TopicPartition;
use super::groups::GroupOffsets;
use crate::client::topic_name;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, I16, I32, I64, Since, Str, Tags, Uuid};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate};

pub(crate) static DESCRIBE_OFFSETS: Api = api!(
    DescribeShareGroupOffsets,
    versions: [1, 0],
    flexible_from: 0,
    response: &[I32, Array(&[Str, Array(&[Str, Uuid, Array(PARTITION), Tags]), I16, Str, Tags]), Tags]
);
const PARTITION: &[Field] = &[I32, I64, I32, Since(1, &[I64]), I16, Str, Tags];
pub(crate) static ALTER_OFFSETS: Api = api!(
    AlterShareGroupOffsets,
    versions: [0],
    flexible_from: 0,
    response: &[I32, I16, Str, Array(&[Str, Uuid, Array(&[I32, I16, Str, Tags]), Tags]), Tags]
);

/// The stored state of a share group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareState {
    pub topic_id: [u8; 16],
    /// `None` if the group has acknowledged nothing, or if the broker could not read the state.
    pub start_offset: Option<i64>,
    /// The number of unfinished offsets below the high watermark. Kafka 4.1 does not report it.
    pub lag: Option<i64>,
}

pub type ShareStates = BTreeMap<TopicPartition, ShareState>;

/// Returns false for a broker that is too old for share groups. A newer broker can still have them disabled.
pub fn are_offered(connection: &Connection) -> bool {
    connection.version(&DESCRIBE_OFFSETS).is_ok()
}

/// Returns the states or an error code for each group. An unknown group has no states, and the broker leaves out the
/// topics that the client may not describe.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn states(
    connection: &Connection,
    groups: &[&str],
) -> Result<BTreeMap<String, Result<ShareStates, ErrorCode>>, Error> {
    let query = |group: &&str| {
        DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group)).with_topics(None)
    };
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(groups.iter().map(query).collect());
    let response = connection.call_for_list(&DESCRIBE_OFFSETS, &request).await?;
    Ok(response.groups.iter().map(|group| (group.group_id.0.to_string(), states_of(group))).collect())
}

fn states_of(group: &DescribeShareGroupOffsetsResponseGroup) -> Result<ShareStates, ErrorCode> {
    let check = |code| ErrorCode::of(code).map_or(Ok(()), Err);
    let known = |value: i64| (value >= 0).then_some(value);
    check(group.error_code)?;
    let mut states = ShareStates::new();
    for topic in &group.topics {
        for found in &topic.partitions {
            check(found.error_code)?;
            let at =
                TopicPartition { topic: topic.topic_name.as_str().into(), partition: found.partition_index };
            let state = ShareState {
                topic_id: topic.topic_id.into_bytes(),
                start_offset: known(found.start_offset),
                lag: known(found.lag),
            };
            states.insert(at, state);
        }
    }
    Ok(states)
}

/// Sets start offsets, which discards the group's acknowledgements and delivery counts in those partitions. The offset
/// -1 removes a start. Returns the partitions that were rejected, with `NON_EMPTY_GROUP` if the group has members.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn set_starts(
    connection: &Connection,
    group: &str,
    starts: &GroupOffsets,
    gate: Option<Gate>,
) -> Result<BTreeMap<TopicPartition, ErrorCode>, Error> {
    let mut topics: BTreeMap<&str, AlterShareGroupOffsetsRequestTopic> = BTreeMap::new();
    for (at, start) in starts {
        let topic = topics.entry(&at.topic).or_default();
        topic.topic_name = topic_name(&at.topic);
        topic.partitions.push(
            AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(at.partition)
                .with_start_offset(start.offset),
        );
    }
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group_id(group))
        .with_topics(topics.into_values().collect());
    let response = connection.call_gated(&ALTER_OFFSETS, &request, gate).await?;
    if let Some(code) = ErrorCode::of(response.error_code) {
        return Ok(starts.keys().map(|at| (at.clone(), code)).collect());
    }
    let mut rejected = BTreeMap::new();
    for topic in &response.responses {
        for result in &topic.partitions {
            let at =
                TopicPartition { topic: topic.topic_name.as_str().into(), partition: result.partition_index };
            rejected.extend(ErrorCode::of(result.error_code).map(|code| (at, code)));
        }
    }
    Ok(rejected)
}

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}
