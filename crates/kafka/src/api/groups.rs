//! Lists consumer groups, and reads and commits their offsets. The client never joins a group.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;

use crate::api::fetch::TopicPartition;
use crate::client::{Client, topic_name};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, I16, I32, I64, Since, Str, Tags, Until};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate};

pub(crate) static LIST_GROUPS: Api = api!(
    ListGroups,
    versions: [4, 3, 2, 1],
    flexible_from: 3,
    response: &[I32, I16, Array(&[Str, Str, Since(4, &[Str]), Tags]), Tags]
);
pub(crate) static OFFSET_FETCH: Api = api!(
    OffsetFetch,
    versions: [8, 7, 6, 5, 4, 3],
    flexible_from: 6,
    response: &[I32, Until(7, &[Array(TOPIC), I16]), Since(8, &[Array(&[Str, Array(TOPIC), I16, Tags])]), Tags]
);
const TOPIC: &[Field] = &[Str, Array(&[I32, I64, Since(5, &[I32]), Str, I16, Tags]), Tags];
pub(crate) static OFFSET_COMMIT: Api = api!(
    OffsetCommit,
    versions: [4, 3, 8, 7, 6, 5],
    flexible_from: 8,
    response: &[I32, Array(&[Str, Array(&[I32, I16, Tags]), Tags]), Tags]
);

/// The last OffsetCommit version that can set the retention time of the offsets. It is preferred for that reason.
const RETENTION_VERSION_MAX: i16 = 4;
/// The first OffsetFetch version in which one request can have several groups.
const BATCHED_FETCH_VERSION: i16 = 8;
/// The first OffsetFetch version that supports `require_stable`.
const REQUIRE_STABLE_VERSION: i16 = 7;
/// The limit for the partitions in one commit. A broker writes a commit as one batch, whose size is limited.
const COMMIT_PARTITIONS_MAX: usize = 1_000;
/// The limit for the metadata in one commit. It is well below a broker's default `message.max.bytes`.
const COMMIT_METADATA_BYTES_MAX: usize = 256 * 1024;
/// The generation id of a commit from a client that is not a member of the group.
const NO_GENERATION: i32 = -1;
/// The retention time of the offsets that Lockstep commits, which is ten years.
///
/// Nothing renews an offset after a stop, and no shorter time lasts as long as a client's commit, which stays while its
/// group keeps returning. The broker's own retention is no alternative. If the group once had members, it counts from
/// when the group became empty, regardless of later commits.
pub const RETENTION_MS: i64 = 3_650 * 24 * 3_600_000;
/// The retention time of a commit that only removes offsets. The broker lists the group until it has passed.
const REMOVAL_RETENTION_MS: i64 = 24 * 3_600_000;
/// Commits carry no leader epoch, because the source's leader epochs are meaningless at the destination. A
/// consumer then uses the offset without validating it.
const NO_LEADER_EPOCH: i32 = -1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub id: String,
    /// The value is `consumer` for both consumer group protocols, and empty for a group that only stores
    /// offsets.
    pub protocol_type: String,
}

/// Returns the groups that this broker coordinates. The broker silently omits groups for which the client
/// lacks DESCRIBE.
///
/// # Errors
/// Returns [`Error::Broker`]. `COORDINATOR_LOAD_IN_PROGRESS` and `COORDINATOR_NOT_AVAILABLE` are retriable.
pub async fn list(connection: &Connection) -> Result<Vec<ListedGroup>, Error> {
    let response = connection.call_for_list(&LIST_GROUPS, &ListGroupsRequest::default()).await?;
    ErrorCode::check(response.error_code, "ListGroups")?;
    let group = |group: kafka_protocol::messages::list_groups_response::ListedGroup| ListedGroup {
        id: group.group_id.0.to_string(),
        protocol_type: group.protocol_type.to_string(),
    };
    Ok(response.groups.into_iter().map(group).collect())
}

/// Returns the ids of the groups of all brokers.
///
/// # Errors
/// Returns the first error of [`list`].
pub async fn all_ids(client: &Client) -> Result<BTreeSet<String>, Error> {
    let brokers: Vec<i32> = client.metadata(Some(&[])).await?.brokers.into_keys().collect();
    let of_broker = |broker: i32| async move { list(&client.control(broker).await?).await };
    let lists = try_join_all(brokers.into_iter().map(of_broker)).await?;
    Ok(lists.into_iter().flatten().map(|group| group.id).collect())
}

/// The committed offset of a group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    pub offset: i64,
    pub metadata: String,
    /// True if the commit had a leader epoch, as the commits of most consumers do. [`commit`] never sends
    /// one.
    pub has_leader_epoch: bool,
}

impl GroupOffset {
    /// Returns a committed offset without a leader epoch.
    pub fn new(offset: i64, metadata: &str) -> Self {
        Self { offset, metadata: metadata.to_owned(), has_leader_epoch: false }
    }
}

pub type GroupOffsets = BTreeMap<TopicPartition, GroupOffset>;

/// A query for the committed offsets of one group.
#[derive(Clone, Debug)]
pub struct OffsetQuery<'a> {
    pub group: &'a str,
    /// The partitions to read. `None` reads all committed offsets of the group, except in topics for which
    /// the client lacks DESCRIBE.
    pub partitions: Option<Vec<&'a TopicPartition>>,
}

impl OffsetQuery<'_> {
    fn id(&self) -> GroupId {
        GroupId(StrBytes::from_string(self.group.to_owned()))
    }

    fn topics(&self) -> Option<BTreeMap<&str, Vec<i32>>> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for at in self.partitions.as_ref()? {
            topics.entry(&at.topic).or_default().push(at.partition);
        }
        Some(topics)
    }
}

/// Returns the committed offsets or an error code for each group. The connection must lead to the groups'
/// coordinator. A group without offsets gets an empty map.
///
/// With `stable`, a group gets `UNSTABLE_OFFSET_COMMIT` while a transaction has a pending commit (KIP-447).
/// Brokers before Kafka 2.5 return the offsets from before that transaction instead.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn offsets(
    connection: &Connection,
    queries: &[OffsetQuery<'_>],
    stable: bool,
) -> Result<BTreeMap<String, Result<GroupOffsets, ErrorCode>>, Error> {
    let whole = |found: StableOffsets| {
        if found.pending.is_empty() { Ok(found.offsets) } else { Err(UNSTABLE_OFFSET_COMMIT) }
    };
    let by_group = fetch_offsets(connection, queries, stable).await?;
    Ok(by_group.into_iter().map(|(group, found)| (group, found.and_then(whole))).collect())
}

const UNSTABLE_OFFSET_COMMIT: ErrorCode = ErrorCode(88);

#[derive(Debug, Default)]
pub struct StableOffsets {
    pub offsets: GroupOffsets,
    /// The partitions in which a transaction has a pending commit.
    pub pending: Vec<TopicPartition>,
}

/// Works like [`offsets`] with `stable`, but a pending commit concerns only its partition.
///
/// # Errors
/// Returns the errors of [`Connection::call`], or [`Error::Protocol`] if the broker cannot report pending commits.
pub async fn stable_offsets(
    connection: &Connection,
    queries: &[OffsetQuery<'_>],
) -> Result<BTreeMap<String, Result<StableOffsets, ErrorCode>>, Error> {
    if connection.version(&OFFSET_FETCH)?.0 < REQUIRE_STABLE_VERSION {
        let reason = format!("stable offsets need OffsetFetch version {REQUIRE_STABLE_VERSION}");
        return Err(Error::Protocol { address: connection.address().to_owned(), reason });
    }
    fetch_offsets(connection, queries, true).await
}

async fn fetch_offsets(
    connection: &Connection,
    queries: &[OffsetQuery<'_>],
    stable: bool,
) -> Result<BTreeMap<String, Result<StableOffsets, ErrorCode>>, Error> {
    let version = connection.version(&OFFSET_FETCH)?.0;
    let request =
        OffsetFetchRequest::default().with_require_stable(stable && version >= REQUIRE_STABLE_VERSION);
    if version >= BATCHED_FETCH_VERSION {
        let group = |query: &OffsetQuery<'_>| {
            let topics = query.topics().map(|topics| {
                let topic = |(name, partitions)| {
                    OffsetFetchRequestTopics::default()
                        .with_name(topic_name(name))
                        .with_partition_indexes(partitions)
                };
                topics.into_iter().map(topic).collect()
            });
            OffsetFetchRequestGroup::default().with_group_id(query.id()).with_topics(topics)
        };
        let request = request.with_groups(queries.iter().map(group).collect());
        let response = connection.call_for_list(&OFFSET_FETCH, &request).await?;
        let results = response.groups.into_iter().map(|group| {
            let partitions = group.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|p| {
                    let row = (
                        p.partition_index,
                        p.committed_offset,
                        p.committed_leader_epoch,
                        p.metadata.as_deref(),
                        p.error_code,
                    );
                    (topic.name.as_str(), row)
                })
            });
            (group.group_id.0.to_string(), collect_offsets(group.error_code, partitions))
        });
        return Ok(results.collect());
    }
    let mut by_group = BTreeMap::new();
    for question in queries {
        let topics = question.topics().map(|topics| {
            let topic = |(name, partitions)| {
                OffsetFetchRequestTopic::default()
                    .with_name(topic_name(name))
                    .with_partition_indexes(partitions)
            };
            topics.into_iter().map(topic).collect()
        });
        let request = request.clone().with_group_id(question.id()).with_topics(topics);
        let response = connection.call_for_list(&OFFSET_FETCH, &request).await?;
        let partitions = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|p| {
                let row = (
                    p.partition_index,
                    p.committed_offset,
                    p.committed_leader_epoch,
                    p.metadata.as_deref(),
                    p.error_code,
                );
                (topic.name.as_str(), row)
            })
        });
        by_group.insert(question.group.to_owned(), collect_offsets(response.error_code, partitions));
    }
    Ok(by_group)
}

/// Collects the offsets of one group. An error in one partition fails the whole group, because a partial
/// result would look like an offset reset.
fn collect_offsets<'a>(
    error_code: i16,
    partitions: impl Iterator<Item = (&'a str, (i32, i64, i32, Option<&'a str>, i16))>,
) -> Result<StableOffsets, ErrorCode> {
    if let Some(code) = ErrorCode::of(error_code) {
        return Err(code);
    }
    let (mut offsets, mut pending) = (GroupOffsets::new(), Vec::new());
    for (topic, (partition, offset, leader_epoch, metadata, code)) in partitions {
        if code == UNSTABLE_OFFSET_COMMIT.0 {
            pending.push(TopicPartition { topic: topic.into(), partition });
            continue;
        }
        if let Some(code) = ErrorCode::of(code) {
            return Err(code);
        }
        // A negative offset means that the group has no committed offset in this partition.
        if offset >= 0 {
            let metadata = metadata.unwrap_or_default().to_owned();
            let committed = GroupOffset { offset, metadata, has_leader_epoch: leader_epoch >= 0 };
            offsets.insert(TopicPartition { topic: topic.into(), partition }, committed);
        }
    }
    Ok(StableOffsets { offsets, pending })
}

/// Returns true if one request on this connection can read several groups.
pub fn reads_many_groups(connection: &Connection) -> bool {
    connection.version(&OFFSET_FETCH).is_ok_and(|(version, ..)| version >= BATCHED_FETCH_VERSION)
}

/// Returns true if commits on this connection set their own retention time. Otherwise the broker's
/// `offsets.retention.minutes` applies to them.
pub fn commits_set_retention(connection: &Connection) -> bool {
    connection.version(&OFFSET_COMMIT).is_ok_and(|(version, ..)| version <= RETENTION_VERSION_MAX)
}

/// Commits offsets for a group that has no members. The connection must lead to the group's coordinator.
/// Requests are sent only while the optional `gate` is open.
///
/// # Errors
/// Returns [`Error::Broker`] for the first rejected partition:
/// - `UNKNOWN_MEMBER_ID` if the group has members.
/// - `NOT_COORDINATOR` if another broker coordinates the group.
/// - `GROUP_AUTHORIZATION_FAILED` without READ on the group.
/// - `TOPIC_AUTHORIZATION_FAILED` without READ on the topic.
pub async fn commit(
    connection: &Connection,
    group: &str,
    offsets: &GroupOffsets,
    gate: Option<Gate>,
) -> Result<(), Error> {
    for batch in batches(offsets) {
        if let Some((at, code)) =
            commit_batch(connection, group, &batch, gate.clone()).await?.first_key_value()
        {
            return Err(commit_error(group, at, *code));
        }
    }
    Ok(())
}

/// Splits offsets into batches that each fit into one commit.
pub fn batches(offsets: &GroupOffsets) -> Vec<GroupOffsets> {
    let (mut batches, mut batch, mut bytes) = (Vec::new(), GroupOffsets::new(), 0);
    for (at, committed) in offsets {
        if batch.len() == COMMIT_PARTITIONS_MAX || bytes >= COMMIT_METADATA_BYTES_MAX {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += committed.metadata.len();
        batch.insert(at.clone(), committed.clone());
    }
    batches.extend(Some(batch).filter(|batch| !batch.is_empty()));
    batches
}

/// Returns the error for a partition whose commit was rejected.
pub fn commit_error(group: &str, at: &TopicPartition, code: ErrorCode) -> Error {
    Error::Broker { what: format!("OffsetCommit of group {group} in {}[{}]", at.topic, at.partition), code }
}

/// Commits one result of [`batches`] and returns the partitions that were rejected. All other partitions are
/// committed.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn commit_batch(
    connection: &Connection,
    group: &str,
    offsets: &GroupOffsets,
    gate: Option<Gate>,
) -> Result<BTreeMap<TopicPartition, ErrorCode>, Error> {
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (at, GroupOffset { offset, metadata, .. }) in offsets {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(at.partition)
            .with_committed_offset(*offset)
            .with_committed_leader_epoch(NO_LEADER_EPOCH)
            .with_committed_metadata(Some(StrBytes::from_string(metadata.clone())));
        topics.entry(&at.topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
    });
    let only_removes = offsets.values().all(|position| position.offset < 0);
    let retention_ms = if only_removes { REMOVAL_RETENTION_MS } else { RETENTION_MS };
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_generation_id_or_member_epoch(NO_GENERATION)
        .with_retention_time_ms(if commits_set_retention(connection) { retention_ms } else { -1 })
        .with_topics(topics.collect());
    let response = connection.call_gated(&OFFSET_COMMIT, &request, gate).await?;
    let mut rejected = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            if let Some(code) = ErrorCode::of(partition.error_code) {
                let at = TopicPartition {
                    topic: topic.name.as_str().into(),
                    partition: partition.partition_index,
                };
                rejected.insert(at, code);
            }
        }
    }
    Ok(rejected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_bounded_by_partitions_and_by_metadata() {
        let sizes = |partitions, bytes| {
            let committed = GroupOffset::new(1, &"m".repeat(bytes));
            let at = |partition| (TopicPartition { topic: "orders".into(), partition }, committed.clone());
            batches(&(0..partitions).map(at).collect()).iter().map(BTreeMap::len).collect::<Vec<_>>()
        };
        assert!(sizes(0, 0).is_empty());
        assert_eq!(sizes(1_001, 0), [1_000, 1]);
        assert_eq!(sizes(130, 4_096), [64, 64, 2]);
    }
}
