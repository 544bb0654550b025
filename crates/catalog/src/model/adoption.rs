//! Adoption: a destination topic that already holds records becomes a mirror.

use serde::{Deserialize, Serialize};

use crate::failback::FailbackMode;
use crate::model::{MirrorTopic, TopicId};

/// The state of an existing topic at the time it was requested to become a mirror. The setup proceeds only if
/// the topic is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExistingTopicState {
    pub topic_id: TopicId,
    /// The log end offsets, indexed by partition.
    pub ends: Vec<i64>,
    /// Identifies this adoption. The value rises each time the topic becomes a mirror.
    pub round: u64,
}

impl MirrorTopic {
    /// Returns the existing topic whose records are kept, if the mirror was created by an adoption or a
    /// reversal.
    pub fn existing_topic(&self) -> Option<&ExistingTopicState> {
        let reversed = self.former_source.as_ref().filter(|former| former.mode == FailbackMode::Reverse);
        self.adopted.as_deref().or(reversed.map(|former| &former.topic))
    }

    /// Returns true if the adoption is pending or was rejected. In both cases the topic does not belong to
    /// Lockstep.
    pub fn is_unverified_adoption(&self) -> bool {
        self.adopted.is_some() && self.producer.is_none()
    }

    /// Returns the log end offset that the partition had when it became a mirror, or at its repair. Any producer may
    /// have written the records below it.
    pub fn adopted_end(&self, partition: u32) -> i64 {
        self.repaired_end(partition).unwrap_or_else(|| self.existing_end(partition))
    }

    pub(crate) fn existing_end(&self, partition: u32) -> i64 {
        self.existing_topic()
            .and_then(|existing| existing.ends.get(partition as usize).copied())
            .unwrap_or_default()
    }

    /// Returns the lowest offset that the partition must hold for as long as its source does. It is `None` if the
    /// partition has kept earlier records, and their start is not recorded.
    pub fn first_held(&self, partition: u32) -> Option<i64> {
        let (start, adopted_end) = (self.start_offset(partition as usize), self.adopted_end(partition));
        if adopted_end <= start {
            return Some(start);
        }
        // A report proves that the topic had those offsets.
        let reported = self.partitions.get(partition as usize).and_then(|found| found.deleted_early);
        let known =
            self.kept_starts.get(&partition).copied().into_iter().chain(reported.map(|range| range.from));
        Some(known.min()?.clamp(start, adopted_end))
    }
}
