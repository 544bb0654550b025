//! Tracks the highest leader epoch that any broker has reported for each partition.
//!
//! A client that has seen a new leader never returns to the former leader, even if only a stale broker
//! responds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::{Metadata, PartitionMap};

/// A topic is forgotten when no broker has reported its remembered epochs for this long. That removes deleted
/// topics, and lets a client follow a cluster whose metadata was restored from a backup.
const EXPIRES_AFTER: Duration = Duration::from_secs(600);
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// The limit for remembered partitions, which take about 20 MiB. Further partitions are compared only between
/// the responses to one call.
const PARTITIONS_MAX: usize = 100_000;

/// The newest known state of each partition. The key is the topic id, because a recreated topic starts again
/// at epoch 0. Topics without an id are not remembered.
#[derive(Debug, Default)]
pub(crate) struct HighestEpochs {
    topics: BTreeMap<Uuid, TopicEpochs>,
    partitions: usize,
    swept_at: Option<Instant>,
}

#[derive(Debug)]
struct TopicEpochs {
    partitions: Arc<PartitionMap>,
    reported_at: Instant,
}

impl HighestEpochs {
    /// Remembers every partition of `response` that is at least as new as the remembered one. An unchanged topic
    /// then shares its partitions with the earlier responses.
    pub(crate) fn record(&mut self, response: &mut Metadata, now: Instant) {
        self.sweep(now);
        for topic in response.topics.values_mut().flatten().filter(|topic| !topic.topic_id.is_nil()) {
            let known = match self.topics.get_mut(&topic.topic_id) {
                Some(known) if known.partitions == topic.partitions => {
                    known.reported_at = now;
                    topic.partitions = known.partitions.clone();
                    continue;
                }
                known => known.map(|known| &*known),
            };
            let is_new = |index: &&i32| known.is_none_or(|known| !known.partitions.contains_key(index));
            let added = topic.partitions.keys().filter(is_new).count();
            if topic.partitions.is_empty() || self.partitions + added > PARTITIONS_MAX {
                continue;
            }
            self.partitions += added;
            let first = || TopicEpochs { partitions: topic.partitions.clone(), reported_at: now };
            let known = self.topics.entry(topic.topic_id).or_insert_with(first);
            let mut is_current = true;
            for (index, reported) in topic.partitions.iter() {
                match known.partitions.get(index) {
                    Some(highest) if highest.leader_epoch > reported.leader_epoch => is_current = false,
                    Some(highest) if highest == reported => {}
                    _ => drop(Arc::make_mut(&mut known.partitions).insert(*index, reported.clone())),
                }
            }
            if is_current && known.partitions.len() == topic.partitions.len() {
                known.reported_at = now;
            }
        }
    }

    /// Replaces the partitions of `response` that have a lower epoch than the remembered one, and adds those that
    /// it lacks. It never changes which topics exist.
    pub(crate) fn apply(&self, response: &mut Metadata) {
        for topic in response.topics.values_mut().flatten() {
            let Some(known) = self.topics.get(&topic.topic_id) else { continue };
            if Arc::ptr_eq(&known.partitions, &topic.partitions) {
                continue;
            }
            for (index, highest) in known.partitions.iter() {
                if topic.partitions.get(index).is_none_or(|own| own.leader_epoch < highest.leader_epoch) {
                    Arc::make_mut(&mut topic.partitions).insert(*index, highest.clone());
                }
            }
        }
    }

    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now < at + SWEEP_EVERY) {
            return;
        }
        self.swept_at = Some(now);
        self.topics.retain(|_, known| now < known.reported_at + EXPIRES_AFTER);
        self.partitions = self.topics.values().map(|known| known.partitions.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{TOPIC, response, topic};
    use super::*;

    /// Returns the leaders and epochs that the client uses after this response.
    fn after(epochs: &mut HighestEpochs, now: Instant, id: u8, leaders: &[(i32, i32)]) -> Vec<(i32, i32)> {
        let mut metadata = response(&[1, 2, 3], Some(topic(id, leaders)));
        epochs.record(&mut metadata, now);
        epochs.apply(&mut metadata);
        let partitions = metadata.topics[TOPIC].as_ref().expect("the topic").partitions.values();
        partitions.map(|partition| (partition.leader.unwrap_or(-1), partition.leader_epoch)).collect()
    }

    #[test]
    fn responses_share_unchanged_partitions_and_a_change_leaves_earlier_ones_alone() {
        let mut epochs = HighestEpochs::default();
        let [first, same, moved] = [(1, 4), (1, 4), (2, 5)].map(|leader| {
            let mut metadata = response(&[1, 2, 3], Some(topic(7, &[leader])));
            epochs.record(&mut metadata, Instant::now());
            metadata.topics[TOPIC].clone().expect("the topic").partitions
        });
        assert!(Arc::ptr_eq(&first, &same));
        assert_eq!([first[&0].leader, moved[&0].leader], [Some(1), Some(2)]);
    }

    #[test]
    fn a_stale_response_reverts_neither_a_leader_nor_an_added_partition() {
        let (mut epochs, now) = (HighestEpochs::default(), Instant::now());
        after(&mut epochs, now, 7, &[(2, 5), (-1, 3), (3, 0)]);
        assert_eq!(after(&mut epochs, now, 7, &[(1, 4), (1, 2)]), [(2, 5), (-1, 3), (3, 0)]);
        assert_eq!(after(&mut epochs, now, 7, &[(1, 6), (1, 2)]), [(1, 6), (-1, 3), (3, 0)]);
    }

    #[test]
    fn a_recreated_topic_starts_again_with_or_without_topic_ids() {
        for (old_id, new_id) in [(7, 8), (0, 0)] {
            let (mut epochs, now) = (HighestEpochs::default(), Instant::now());
            after(&mut epochs, now, old_id, &[(2, 5), (2, 5)]);
            assert_eq!(after(&mut epochs, now, new_id, &[(1, 0)]), [(1, 0)]);
        }
    }

    #[test]
    fn an_epoch_expires_only_when_no_broker_repeats_it() {
        let (mut epochs, start) = (HighestEpochs::default(), Instant::now());
        let at = |minutes: u32| start + Duration::from_secs(60) * minutes;
        after(&mut epochs, at(0), 7, &[(2, 5)]);
        after(&mut epochs, at(9), 7, &[(2, 5)]);
        assert_eq!(after(&mut epochs, at(18), 7, &[(1, 4)]), [(2, 5)]);
        assert_eq!(after(&mut epochs, at(19), 7, &[(1, 4)]), [(1, 4)]);
    }

    #[test]
    fn the_number_of_remembered_partitions_is_bounded() {
        let (mut epochs, now) = (HighestEpochs::default(), Instant::now());
        for id in 1..=3 {
            after(&mut epochs, now, id, &vec![(1, 1); PARTITIONS_MAX / 2]);
        }
        assert_eq!((epochs.topics.len(), epochs.partitions), (2, PARTITIONS_MAX));
        after(&mut epochs, now + EXPIRES_AFTER, 3, &[(1, 1)]);
        assert_eq!((epochs.topics.len(), epochs.partitions), (1, 1));
    }
}
