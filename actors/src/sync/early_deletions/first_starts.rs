//! Decides from which offset on a mirror must hold its source's records.
//!
//! An adopted, reversed or reverted topic may have started anywhere below its log end when it became a mirror. The
//! catalog does not have that start, so the link's manager takes the first one that it reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{MirrorTopic, ProducerIdentity};

#[derive(Default)]
pub struct FirstStarts(BTreeMap<Arc<str>, TopicStarts>);

struct TopicStarts {
    /// A later mirror of the same name has another producer.
    producer: Option<ProducerIdentity>,
    by_partition: BTreeMap<u32, i64>,
}

impl FirstStarts {
    /// Forgets all other mirrors.
    pub fn keep_only(&mut self, mirrors: &[&Arc<MirrorTopic>]) {
        let mut known = std::mem::take(&mut self.0);
        for mirror in mirrors {
            let starts = known.remove_entry(&mirror.name);
            self.0.extend(starts.filter(|(_, starts)| starts.producer == mirror.producer));
        }
    }

    /// Returns the lowest offset whose deletion counts. `log_start` is the partition's current log start offset.
    pub fn first_wanted(&mut self, mirror: &MirrorTopic, index: u32, log_start: i64) -> i64 {
        let partition = &mirror.partitions[index as usize];
        let prefix_end = partition.prefix.map_or(0, |prefix| prefix.log_start);
        let adopted_end = mirror.adopted_end(index);
        if adopted_end <= prefix_end {
            return prefix_end;
        }
        let new_topic = || TopicStarts { producer: mirror.producer, by_partition: BTreeMap::new() };
        let starts = self.0.entry(mirror.name.clone()).or_insert_with(new_topic);
        let first_read = *starts.by_partition.entry(index).or_insert(log_start);
        // A report proves that the topic had those offsets before this manager first read it.
        let first_held = partition.deleted_early.map_or(first_read, |deleted| deleted.from.min(first_read));
        first_held.clamp(prefix_end, adopted_end)
    }
}

#[cfg(test)]
mod tests {
    use catalog::TopicId;
    use catalog::adoption::ExistingTopicState;

    use super::*;

    fn adopted_at_100(producer_id: i64) -> Arc<MirrorTopic> {
        Arc::new(MirrorTopic {
            producer: Some(ProducerIdentity { producer_id, producer_epoch: 0 }),
            adopted: Some(Arc::new(ExistingTopicState {
                topic_id: TopicId::NONE,
                ends: vec![100],
                round: 1,
            })),
            partitions: vec![Default::default()].into(),
            ..MirrorTopic::default()
        })
    }

    #[test]
    fn each_mirror_of_a_topic_has_its_own_first_start() {
        let mut starts = FirstStarts::default();
        let wanted = [(1, 20), (1, 50), (2, 50), (3, 150)].map(|(producer_id, log_start)| {
            let mirror = adopted_at_100(producer_id);
            starts.keep_only(&[&mirror]);
            starts.first_wanted(&mirror, 0, log_start)
        });
        assert_eq!(wanted, [20, 20, 50, 100]);
    }
}
