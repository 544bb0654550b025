//! What creating a mirror would do, and how long that takes.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::command::NewMirror;
use catalog::{Action, Link, MirrorStatus, MirrorTopic, TopicId};

use super::{Adoption, Existing};
use crate::partition::CUT_SETTLES_AFTER;
use crate::start::{self, SourceLog};
use crate::topic_configs::LeftOut;

/// What creating a mirror would do: shown by a dry run, recorded otherwise.
#[derive(Clone, Debug)]
pub struct MirrorPlan {
    pub source_topic: String,
    pub source_topic_id: TopicId,
    pub mirror_topic: String,
    pub partitions: u32,
    pub replication_factor: Option<i16>,
    /// Configs the destination topic is created with.
    pub topic_configs: BTreeMap<String, String>,
    /// Of each partition.
    pub source_logs: Vec<SourceLog>,
    /// [`start::borrowed::MARKERS_MAX`] of the link.
    pub markers_max: i64,
    /// The topic that is at the destination already, and would be used.
    pub existing: Option<Existing>,
    /// The synced and held configs that the destination refuses or ignores.
    pub left_out: Vec<LeftOut>,
}

/// Offsets a second that brokers were seen to take: filler records and markers, of one partition and of a whole
/// destination (`cargo xtask bench fills`).
const FILLERS_A_SECOND: [i64; 2] = [3_000_000, 6_000_000];
const MARKERS_A_SECOND: [i64; 2] = [10_000, 30_000];
/// Each hole by itself takes answers of its own, and so does the record behind it.
const SINGLE_HOLES_A_SECOND: [i64; 2] = [1_000, 2_000];

impl MirrorPlan {
    /// An adopted topic goes on from where it ends, wherever the link's new mirrors begin.
    pub(super) fn meet(&mut self, existing: Existing) {
        if let Existing::Adopted(Adoption { ends, .. }) = &existing {
            self.topic_configs.remove(start::KEY);
            for (log, end) in self.source_logs.iter_mut().zip(ends.iter().chain(std::iter::repeat(&0))) {
                log.first_offset = log.start_offset.max(*end);
            }
        }
        self.existing = Some(existing);
    }

    pub fn adoption(&self) -> Option<&Adoption> {
        match &self.existing {
            Some(Existing::Adopted(adoption)) => Some(adoption),
            Some(Existing::Empty) | None => None,
        }
    }

    /// Of each partition: offsets between where its topic ends and the first that is mirrored.
    pub fn to_fill(&self) -> impl Iterator<Item = i64> + Clone {
        let ends =
            self.adoption().map_or(&[][..], |adoption| &adoption.ends).iter().chain(std::iter::repeat(&0));
        self.source_logs.iter().zip(ends).map(|(log, end)| log.first_offset - end)
    }

    /// About how long it takes until the first record is mirrored.
    pub fn fill_takes(&self) -> Duration {
        match start::is_cut(&self.topic_configs) {
            true => takes(FILLERS_A_SECOND, self.to_fill()),
            false if self.to_fill().any(|offsets| offsets > self.markers_max) => {
                takes(FILLERS_A_SECOND, self.to_fill()) + CUT_SETTLES_AFTER
            }
            false => takes(MARKERS_A_SECOND, self.to_fill()),
        }
    }

    /// How long it takes at most to keep the offsets of which compaction has left no record: when every other one is a hole. How many
    /// those are only reading all of it tells.
    pub fn holes_take(&self) -> Duration {
        match start::is_compacted(&self.topic_configs) {
            true => takes(
                SINGLE_HOLES_A_SECOND,
                self.source_logs.iter().map(|log| (log.end_offset - log.first_offset) / 2),
            ),
            false => Duration::ZERO,
        }
    }

    /// What a person asks of the catalog by it.
    pub fn into_action(mut self, link: &Link) -> Action {
        match (self.existing.take(), self.into_new(link)) {
            (Some(Existing::Adopted(Adoption { topic_id, ends, .. })), new) => Action::AdoptTopic {
                mirror: NewMirror { partitions: ends.len() as u32, ..new },
                topic_id,
                ends,
            },
            (Some(Existing::Empty) | None, new) => Action::CreateMirror(new),
        }
    }

    /// What is to be recorded.
    pub fn into_new(self, link: &Link) -> NewMirror {
        NewMirror {
            mirror: link.key(&self.mirror_topic.as_str().into()),
            source_topic: self.source_topic.as_str().into(),
            source_topic_id: self.source_topic_id,
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.topic_configs,
        }
    }
}

fn takes([partition, all]: [i64; 2], offsets: impl Iterator<Item = i64> + Clone) -> Duration {
    let seconds = (offsets.clone().max().unwrap_or(0) / partition).max(offsets.sum::<i64>() / all);
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// The mirror topic as it would be recorded.
pub(super) fn draft(plan: &MirrorPlan) -> MirrorTopic {
    MirrorTopic {
        name: plan.mirror_topic.as_str().into(),
        source_topic: plan.source_topic.as_str().into(),
        source_topic_id: plan.source_topic_id,
        destination_topic_id: TopicId::NONE,
        replication_factor: plan.replication_factor,
        configs: plan.topic_configs.clone(),
        status: MirrorStatus::PendingMirror,
        status_since_ms: 0,
        producer: None,
        stop: None,
        partitions: vec![Default::default(); plan.partitions as usize],
        history: Default::default(),
        former: None,
        adopted: None,
        held_at_source: BTreeMap::new(),
        writers: Default::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compacted_topic_may_be_full_of_holes() {
        let plan = |policy: &str, first_offset| MirrorPlan {
            source_topic: "orders".into(),
            source_topic_id: TopicId::NONE,
            mirror_topic: "orders".into(),
            partitions: 4,
            replication_factor: None,
            topic_configs: [("cleanup.policy".to_owned(), policy.to_owned())].into(),
            source_logs: vec![SourceLog { start_offset: 0, end_offset: 3_000_000, first_offset }; 4],
            markers_max: 1_000_000,
            existing: None,
            left_out: Vec::new(),
        };
        assert_eq!(plan("delete", 0).holes_take(), Duration::ZERO);
        assert_eq!(plan("compact", 0).holes_take(), Duration::from_secs(3_000));
        let fill_takes = |policy, first_offset| plan(policy, first_offset).fill_takes().as_secs();
        assert_eq!(fill_takes("compact", 900_000), 120, "markers, of all partitions together");
        assert_eq!(fill_takes("compact", 3_000_000), 72, "records, and a cut that must settle");
        assert_eq!(fill_takes("compact,delete", 3_000_000), 2);
    }
}
