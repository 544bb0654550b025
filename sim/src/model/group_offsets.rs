//! Watches the committed offsets that Lockstep reads and writes at the destination. If Lockstep reads a
//! consumer's own commit and then commits a lower offset, it rewinds the group knowingly, however late that
//! commit arrives. Each commit is therefore compared with the last read on the same connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker::{Caller, Cluster, Committed, Fault};
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse};
use parking_lot::{Mutex, MutexGuard};

use crate::model::source_history::TopicPartition;

/// The metadata of every commit of earlier versions. The product must never commit it (ADR 9).
pub const LEGACY_MARK: &str = "lockstep";
/// The start of the metadata that consumers commit at the destination, if they commit any.
pub const DESTINATION_METADATA: &str = "south";
const DEFAULT_RETENTION: i64 = -1;

/// A group id and a partition.
pub type GroupPartition = (String, TopicPartition);

/// Returns true if the product made this commit. Only the product asks for a retention time, which a broker does
/// not show to any client.
pub fn is_synced(committed: &Committed) -> bool {
    committed.expires_ms.is_some()
}

/// Returns metadata for a commit at the source. It names the offset, so a copy at any other offset is noticed.
pub fn source_metadata(offset: i64, version: u64) -> String {
    format!("north {offset} é{version}")
}

/// Returns true if the product may commit `metadata` with `offset`.
pub fn may_be_copied(offset: i64, metadata: &str) -> bool {
    metadata.is_empty() || metadata.starts_with(&format!("north {offset} é"))
}

/// An offset and its metadata.
pub type OffsetAndMetadata = (i64, String);

/// A commit that rewinds a group although Lockstep had read the group's higher offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetRewind {
    pub group: String,
    pub key: TopicPartition,
    pub from: i64,
    pub to: i64,
}

/// Watches the OffsetFetch and OffsetCommit requests to one cluster. Clones share their state.
#[derive(Clone, Default)]
pub struct OffsetMonitor(Arc<Mutex<MonitorState>>);

#[derive(Default)]
struct MonitorState {
    /// The consumers' own committed offsets, as each connection last read them.
    seen_by_connection: BTreeMap<u64, BTreeMap<GroupPartition, i64>>,
    rewinds: Vec<OffsetRewind>,
    /// The last read of each position: its connection and its result.
    read: BTreeMap<GroupPartition, (u64, OffsetAndMetadata)>,
    /// The product's last commit that changed each position, and its connection.
    written: BTreeMap<GroupPartition, (u64, OffsetAndMetadata)>,
}

impl OffsetMonitor {
    pub fn install(cluster: &Cluster) -> Self {
        let positions = Self::default();
        let monitor = positions.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &OffsetFetchRequest| {
            // A request for all of a group's offsets does not lead to a commit.
            if request.groups.iter().all(|group| group.topics.is_none()) {
                return Fault::Pass;
            }
            let (monitor, connection) = (monitor.clone(), caller.connection);
            Fault::ApplyThenAnswer(Box::new(move |response: OffsetFetchResponse| {
                response.groups.iter().for_each(|group| monitor.state().on_offset_fetch(connection, group));
                response
            }))
        });
        let asked = positions.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &OffsetCommitRequest| {
            asked.state().on_offset_commit(caller.connection, request);
            Fault::Pass
        });
        positions
    }

    /// Returns the rewinds that were requested since the last call.
    pub fn take_rewinds(&self) -> Vec<OffsetRewind> {
        std::mem::take(&mut self.state().rewinds)
    }

    /// Returns the positions that were last read over the connection that committed them. The product has not
    /// restarted its link since, so it must know these commits as its own.
    pub fn remembered(&self) -> BTreeSet<(GroupPartition, OffsetAndMetadata)> {
        let state = self.state();
        let is_same_connection = |(place, (connection, _)): &(&GroupPartition, &(u64, OffsetAndMetadata))| {
            state.read.get(*place).is_some_and(|(reader, _)| reader == connection)
        };
        let remembered = state.written.iter().filter(is_same_connection);
        remembered.map(|(place, (_, position))| (place.clone(), position.clone())).collect()
    }

    fn state(&self) -> MutexGuard<'_, MonitorState> {
        self.0.lock()
    }
}

impl MonitorState {
    fn on_offset_fetch(&mut self, connection: u64, group: &OffsetFetchResponseGroup) {
        let seen = self.seen_by_connection.entry(connection).or_default();
        if group.error_code != 0 {
            seen.retain(|(of, _), _| **of != *group.group_id.0);
        }
        for topic in &group.topics {
            for row in &topic.partitions {
                let place = (group.group_id.to_string(), (topic.name.to_string(), row.partition_index));
                let metadata = row.metadata.as_deref().unwrap_or_default();
                // A commit with neither can equal one of the product's. `SyncedOffsetsAreSafe` judges those by the broker's state.
                let is_own = metadata.starts_with(DESTINATION_METADATA) || row.committed_leader_epoch >= 0;
                if row.error_code == 0 {
                    self.read
                        .insert(place.clone(), (connection, (row.committed_offset, metadata.to_owned())));
                }
                match row.committed_offset >= 0 && is_own {
                    true => seen.insert(place, row.committed_offset),
                    false => seen.remove(&place),
                };
            }
        }
    }

    fn on_offset_commit(&mut self, connection: u64, request: &OffsetCommitRequest) {
        let Some(seen) = self.seen_by_connection.get(&connection) else { return };
        if request.retention_time_ms == DEFAULT_RETENTION {
            return;
        }
        for topic in &request.topics {
            for row in &topic.partitions {
                let (group, key) =
                    (request.group_id.to_string(), (topic.name.to_string(), row.partition_index));
                let place = (group.clone(), key.clone());
                let (to, from) = (row.committed_offset, seen.get(&place));
                let metadata = row.committed_metadata.as_deref().unwrap_or_default();
                let commit = (connection, (to, metadata.to_owned()));
                // A renewal of the position that was just read does not make it the product's.
                if self.read.get(&place).is_some_and(|read| read.0 == connection && read.1 != commit.1) {
                    self.written.insert(place, commit);
                }
                if let Some(from) = from.copied().filter(|from| *from > to) {
                    self.rewinds.push(OffsetRewind { group, key, from, to });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::GroupId;
    use kafka_protocol::messages::offset_commit_request::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };
    use kafka_protocol::messages::offset_fetch_response::{
        OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
    };
    use kafka_protocol::protocol::StrBytes;

    use super::*;
    use crate::env::clusters::topic_name;

    const MONTH_MS: i64 = 30 * 24 * 3_600_000;

    fn group() -> GroupId {
        GroupId(StrBytes::from_static_str("app"))
    }

    fn fetch_response(offset: i64, metadata: &'static str) -> OffsetFetchResponseGroup {
        let row = OffsetFetchResponsePartitions::default()
            .with_committed_leader_epoch(-1)
            .with_committed_offset(offset)
            .with_metadata(Some(StrBytes::from_static_str(metadata)));
        let topic = OffsetFetchResponseTopics::default().with_name(topic_name("orders"));
        OffsetFetchResponseGroup::default()
            .with_group_id(group())
            .with_topics(vec![topic.with_partitions(vec![row])])
    }

    fn commit_request(offset: i64, retention_ms: i64) -> OffsetCommitRequest {
        let row = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name("orders"));
        OffsetCommitRequest::default()
            .with_retention_time_ms(retention_ms)
            .with_group_id(group())
            .with_topics(vec![topic.with_partitions(vec![row])])
    }

    #[test]
    fn rewind_counts_only_on_the_connection_that_read_the_offset() {
        let mut state = MonitorState::default();
        state.on_offset_fetch(1, &fetch_response(30, ""));
        state.on_offset_fetch(2, &fetch_response(50, DESTINATION_METADATA));
        state.on_offset_commit(1, &commit_request(20, MONTH_MS));
        state.on_offset_commit(2, &commit_request(20, DEFAULT_RETENTION));
        state.on_offset_commit(2, &commit_request(50, MONTH_MS));
        assert_eq!(state.rewinds, [], "none of these commits rewinds a consumer's own offset");
        state.on_offset_commit(2, &commit_request(49, MONTH_MS));
        assert_eq!(state.rewinds.len(), 1);
        state.on_offset_fetch(2, &fetch_response(49, ""));
        state.on_offset_commit(2, &commit_request(20, MONTH_MS));
        assert_eq!(state.rewinds.len(), 1, "the offset now belongs to Lockstep");
    }

    #[test]
    fn a_commit_is_remembered_until_another_connection_reads_it() {
        let positions = OffsetMonitor::default();
        positions.state().on_offset_fetch(1, &fetch_response(30, ""));
        positions.state().on_offset_commit(1, &commit_request(30, MONTH_MS));
        assert!(positions.remembered().is_empty(), "a renewal");
        positions.state().on_offset_commit(1, &commit_request(40, MONTH_MS));
        assert_eq!(positions.remembered().len(), 1);
        positions.state().on_offset_fetch(2, &fetch_response(40, ""));
        assert!(positions.remembered().is_empty());
    }
}
