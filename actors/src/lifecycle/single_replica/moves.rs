//! Decides, without I/O, which partitions get their replicas back next.

use std::collections::{BTreeMap, BTreeSet};

use catalog::single_replica::SingleReplica;
use kafka::{Metadata, TopicMetadata};

/// The new replicas of some partitions of one topic.
pub type Moves = BTreeMap<i32, Vec<i32>>;

/// Returns the moves for all partitions that lack replicas.
pub fn all(single: &SingleReplica, topic: &TopicMetadata) -> Moves {
    let lacking = topic.partitions.iter().filter(|(_, partition)| partition.replicas.len() < single.factor());
    let target = |(index, partition): (&i32, &kafka::PartitionMetadata)| {
        let broker = partition.leader.or(partition.replicas.first().copied())?;
        Some((*index, single.target(*index as usize, broker)))
    };
    lacking.filter_map(target).collect()
}

pub(super) fn is_complete(single: &SingleReplica, topic: &TopicMetadata) -> bool {
    topic.partitions.values().all(|partition| partition.in_sync_replicas.len() >= single.factor())
}

/// Lets each broker send one partition at a time, so that its partitions are in sync one after the other.
pub(super) struct Pace {
    pub busy: BTreeSet<i32>,
}

impl Pace {
    /// A follower that is down keeps no leader busy.
    pub fn of(metadata: &Metadata) -> Self {
        let partitions = metadata.topics.values().flatten().flat_map(|topic| topic.partitions.values());
        let busy = partitions.filter(|partition| {
            let mut running =
                partition.replicas.iter().filter(|broker| metadata.brokers.contains_key(broker));
            running.any(|broker| !partition.in_sync_replicas.contains(broker))
        });
        Self { busy: busy.filter_map(|partition| partition.leader).collect() }
    }

    pub fn next(&mut self, single: &SingleReplica, topic: &TopicMetadata) -> Moves {
        let mut moves = all(single, topic);
        moves
            .retain(|index, _| topic.partitions[index].leader.is_some_and(|leader| self.busy.insert(leader)));
        moves
    }
}
