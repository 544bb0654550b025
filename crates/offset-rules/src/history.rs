//! Compares the source's positions at two times, for the history of positions and for the events of jumps (ADR 38).
//! The module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::TopicId;
use catalog::delay::{PositionSample, SampledPositions};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;

use crate::plan::Positions;

/// A part of a sample stays well below Kafka's default `max.message.bytes`.
const PART_BYTES: usize = 512 * 1024;
/// An upper bound for the encoding of an entry without its names and metadata.
const ENTRY_BYTES: usize = 48;

/// The source's positions, by the groups' ids at the destination.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// No position is newer than this time.
    pub at_ms: i64,
    pub positions: Positions,
    /// The source topics whose positions count, each with the id of its mirror topic.
    pub topics: BTreeMap<Arc<str>, TopicId>,
}

/// The move of a group that looks like a reset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jump {
    pub group: String,
    pub topic: Arc<str>,
    /// The sum over the topic's partitions. It is negative for a move back.
    pub offsets: i64,
    /// True if the commit before it came from a consumer.
    pub follows_consumer: bool,
}

impl Snapshot {
    /// Returns the group, the partition and the position of each offset in a topic that counts.
    pub fn entries(&self) -> impl Iterator<Item = (&String, &TopicPartition, &GroupOffset)> {
        let all = self
            .positions
            .iter()
            .flat_map(|(group, offsets)| offsets.iter().map(move |(at, position)| (group, at, position)));
        all.filter(|(_, at, _)| self.topics.contains_key(&at.topic))
    }

    /// Returns the position if this snapshot has the same mirror topic as `later`.
    fn earlier(&self, later: &Self, group: &str, at: &TopicPartition) -> Option<&GroupOffset> {
        self.positions
            .get(group)?
            .get(at)
            .filter(|_| self.topics.get(&at.topic) == later.topics.get(&at.topic))
    }

    /// Returns the parts of the sample with the positions that differ from `before`.
    pub fn changes_since(&self, before: &Self) -> Vec<PositionSample> {
        let (mut parts, mut bytes) = (Vec::<PositionSample>::new(), PART_BYTES);
        for (group, at, position) in
            self.entries().filter(|(group, at, now)| before.earlier(self, group, at) != Some(now))
        {
            if bytes >= PART_BYTES {
                parts.push(PositionSample { at_ms: self.at_ms, positions: Vec::new() });
                bytes = 0;
            }
            bytes += ENTRY_BYTES + group.len() + at.topic.len() + position.metadata.len();
            let Some(PositionSample { positions, .. }) = parts.last_mut() else { continue };
            let offset = (at.partition, position.offset, position.metadata.clone());
            match positions.last_mut().filter(|last| last.group == *group && last.source_topic == at.topic) {
                Some(last) => last.offsets.push(offset),
                None => positions.push(SampledPositions {
                    group: group.clone(),
                    topic_id: self.topics[&at.topic],
                    source_topic: at.topic.clone(),
                    offsets: vec![offset],
                }),
            }
        }
        parts
    }

    /// Adds a later sample of the history. The positions in a replaced mirror topic go.
    pub fn add(&mut self, sample: PositionSample) {
        self.at_ms = self.at_ms.max(sample.at_ms);
        for SampledPositions { group, topic_id, source_topic: topic, offsets } in sample.positions {
            if self.topics.insert(topic.clone(), topic_id).is_some_and(|earlier| earlier != topic_id) {
                self.positions.values_mut().for_each(|offsets| offsets.retain(|at, _| at.topic != topic));
            }
            let entry = |(partition, offset, metadata): (i32, i64, String)| {
                (TopicPartition { topic: topic.clone(), partition }, GroupOffset::new(offset, &metadata))
            };
            self.positions.entry(group).or_default().extend(offsets.into_iter().map(entry));
        }
    }

    /// Returns the first topic of each group in which it has moved back, or forward without a leader epoch. Kafka's
    /// tools commit none, and most consumers do.
    pub fn jumps_since(&self, before: &Self) -> Vec<Jump> {
        let mut jumps: Vec<Jump> = Vec::new();
        for (group, at, now) in self.entries() {
            let Some(then) = before.earlier(self, group, at) else { continue };
            let offsets = now.offset - then.offset;
            if offsets == 0 || (offsets > 0 && now.has_leader_epoch) {
                continue;
            }
            match jumps.last_mut().filter(|last| last.group == *group) {
                Some(last) if last.topic == at.topic && (last.offsets < 0) == (offsets < 0) => {
                    last.offsets += offsets
                }
                Some(_) => {}
                None => jumps.push(Jump {
                    group: group.clone(),
                    topic: at.topic.clone(),
                    offsets,
                    follows_consumer: then.has_leader_epoch,
                }),
            }
        }
        jumps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(id: u8, offsets: &[(i64, bool)]) -> Snapshot {
        let entry = |(partition, &(offset, has_leader_epoch))| {
            (
                TopicPartition { topic: "t".into(), partition },
                GroupOffset { has_leader_epoch, ..GroupOffset::new(offset, "") },
            )
        };
        let positions = [("g".to_owned(), (0..).zip(offsets).map(entry).collect())].into();
        Snapshot { at_ms: 1, positions, topics: [("t".into(), TopicId([id; 16]))].into() }
    }

    #[test]
    fn the_samples_of_changes_add_up_to_the_last_snapshot() {
        let all = [
            snapshot(1, &[(5, false), (7, false)]),
            snapshot(1, &[(6, false), (7, false)]),
            snapshot(2, &[(6, false)]),
        ];
        let (mut history, mut before) = (Snapshot::default(), &Snapshot::default());
        for now in &all {
            now.changes_since(before).into_iter().for_each(|sample| history.add(sample));
            assert_eq!(history.positions, now.positions);
            before = now;
        }
        assert_eq!(all[1].changes_since(&all[0])[0].positions[0].offsets.len(), 1);
        assert!(all[1].changes_since(&all[1]).is_empty());
    }

    #[test]
    fn a_consumer_that_goes_on_is_no_jump() {
        let moved = |id, now: &[_]| {
            Vec::from_iter(
                snapshot(id, now)
                    .jumps_since(&snapshot(1, &[(10, true), (10, true)]))
                    .iter()
                    .map(|jump| jump.offsets),
            )
        };
        assert_eq!(moved(1, &[(900, true), (10, true)]), [0; 0]);
        assert_eq!(moved(1, &[(900, false), (20, false)]), [900]);
        assert_eq!(moved(1, &[(3, true), (11, true)]), [-7]);
        assert_eq!(moved(2, &[(3, true)]), [0; 0]);
    }
}
