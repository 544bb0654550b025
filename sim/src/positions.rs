//! What the product is told of where groups stand at the destination, and what it asks for then. Who was told of a
//! position of the consumers' own and asks for a lower one takes it back knowingly, however late that arrives: so
//! each connection is held against what it was told last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use broker::{Caller, Cluster, Committed, Fault};
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse};

use crate::history::Key;

/// The metadata of every commit of earlier versions. The product must never commit it (ADR 9).
pub const LEGACY_MARK: &str = "lockstep";
/// The start of the metadata that consumers commit at the destination, if they commit any.
pub const DESTINATION_METADATA: &str = "south";
const DEFAULT_RETENTION: i64 = -1;

/// Of a group, in a partition.
pub type Place = (String, Key);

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
pub type Position = (i64, String);

/// Somebody asks to put a group back though it was told where that stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenBack {
    pub group: String,
    pub key: Key,
    pub from: i64,
    pub to: i64,
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Positions(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Positions of the consumers' own, as each connection was told of them last.
    told: BTreeMap<u64, BTreeMap<Place, i64>>,
    taken_back: Vec<TakenBack>,
    /// The last read of each position: its connection and its result.
    read: BTreeMap<Place, (u64, Position)>,
    /// The product's last commit that changed each position, and its connection.
    written: BTreeMap<Place, (u64, Position)>,
}

impl Positions {
    pub fn of(cluster: &Cluster) -> Self {
        let positions = Self::default();
        let told = positions.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &OffsetFetchRequest| {
            // Who asks for all of them puts no group anywhere.
            if request.groups.iter().all(|group| group.topics.is_none()) {
                return Fault::Pass;
            }
            let (told, connection) = (told.clone(), caller.connection);
            Fault::ApplyThenAnswer(Box::new(move |answer: OffsetFetchResponse| {
                answer.groups.iter().for_each(|group| told.state().tell(connection, group));
                answer
            }))
        });
        let asked = positions.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &OffsetCommitRequest| {
            asked.state().ask(caller.connection, request);
            Fault::Pass
        });
        positions
    }

    /// What was asked for since the last call.
    pub fn take(&self) -> Vec<TakenBack> {
        std::mem::take(&mut self.state().taken_back)
    }

    /// Returns the positions that were last read over the connection that committed them. The product has not
    /// restarted its link since, so it must know these commits as its own.
    pub fn remembered(&self) -> BTreeSet<(Place, Position)> {
        let state = self.state();
        let is_same_connection = |(place, (connection, _)): &(&Place, &(u64, Position))| {
            state.read.get(*place).is_some_and(|(reader, _)| reader == connection)
        };
        let remembered = state.written.iter().filter(is_same_connection);
        remembered.map(|(place, (_, position))| (place.clone(), position.clone())).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn tell(&mut self, connection: u64, group: &OffsetFetchResponseGroup) {
        let told = self.told.entry(connection).or_default();
        if group.error_code != 0 {
            told.retain(|(of, _), _| **of != *group.group_id.0);
        }
        for topic in &group.topics {
            for row in &topic.partitions {
                let place = (group.group_id.to_string(), (topic.name.to_string(), row.partition_index));
                let metadata = row.metadata.as_deref().unwrap_or_default();
                // A commit with neither can equal one of the product's. `Clamped` judges those by the broker's state.
                let is_own = metadata.starts_with(DESTINATION_METADATA) || row.committed_leader_epoch >= 0;
                if row.error_code == 0 {
                    self.read
                        .insert(place.clone(), (connection, (row.committed_offset, metadata.to_owned())));
                }
                match row.committed_offset >= 0 && is_own {
                    true => told.insert(place, row.committed_offset),
                    false => told.remove(&place),
                };
            }
        }
    }

    fn ask(&mut self, connection: u64, request: &OffsetCommitRequest) {
        let Some(told) = self.told.get(&connection) else { return };
        if request.retention_time_ms == DEFAULT_RETENTION {
            return;
        }
        for topic in &request.topics {
            for row in &topic.partitions {
                let (group, key) =
                    (request.group_id.to_string(), (topic.name.to_string(), row.partition_index));
                let place = (group.clone(), key.clone());
                let (to, from) = (row.committed_offset, told.get(&place));
                let metadata = row.committed_metadata.as_deref().unwrap_or_default();
                let commit = (connection, (to, metadata.to_owned()));
                // A renewal of the position that was just read does not make it the product's.
                if self.read.get(&place).is_some_and(|read| read.0 == connection && read.1 != commit.1) {
                    self.written.insert(place, commit);
                }
                if let Some(from) = from.copied().filter(|from| *from > to) {
                    self.taken_back.push(TakenBack { group, key, from, to });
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
    use crate::wire::topic_name;

    const MONTH_MS: i64 = 30 * 24 * 3_600_000;

    fn group() -> GroupId {
        GroupId(StrBytes::from_static_str("app"))
    }

    fn told(offset: i64, metadata: &'static str) -> OffsetFetchResponseGroup {
        let row = OffsetFetchResponsePartitions::default()
            .with_committed_leader_epoch(-1)
            .with_committed_offset(offset)
            .with_metadata(Some(StrBytes::from_static_str(metadata)));
        let topic = OffsetFetchResponseTopics::default().with_name(topic_name("orders"));
        OffsetFetchResponseGroup::default()
            .with_group_id(group())
            .with_topics(vec![topic.with_partitions(vec![row])])
    }

    fn asks(offset: i64, retention_ms: i64) -> OffsetCommitRequest {
        let row = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name("orders"));
        OffsetCommitRequest::default()
            .with_retention_time_ms(retention_ms)
            .with_group_id(group())
            .with_topics(vec![topic.with_partitions(vec![row])])
    }

    #[test]
    fn only_who_was_told_of_a_position_takes_it_back() {
        let mut state = State::default();
        state.tell(1, &told(30, ""));
        state.tell(2, &told(50, DESTINATION_METADATA));
        state.ask(1, &asks(20, MONTH_MS));
        state.ask(2, &asks(20, DEFAULT_RETENTION));
        state.ask(2, &asks(50, MONTH_MS));
        assert_eq!(state.taken_back, [], "of ours, by consumers themselves, not back");
        state.ask(2, &asks(49, MONTH_MS));
        assert_eq!(state.taken_back.len(), 1);
        state.tell(2, &told(49, ""));
        state.ask(2, &asks(20, MONTH_MS));
        assert_eq!(state.taken_back.len(), 1, "it's ours by now");
    }

    #[test]
    fn a_commit_is_remembered_until_another_connection_reads_it() {
        let positions = Positions::default();
        positions.state().tell(1, &told(30, ""));
        positions.state().ask(1, &asks(30, MONTH_MS));
        assert!(positions.remembered().is_empty(), "a renewal");
        positions.state().ask(1, &asks(40, MONTH_MS));
        assert_eq!(positions.remembered().len(), 1);
        positions.state().tell(2, &told(40, ""));
        assert!(positions.remembered().is_empty());
    }
}
