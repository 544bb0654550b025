//! Topics that were at the destination, with records, before they were to be mirrors.

use serde::{Deserialize, Serialize};

use crate::fail_back::Way;
use crate::model::{MirrorTopic, TopicId};

/// Such a topic as it was when that was asked for. Nothing is done to it unless it still is so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundTopic {
    pub topic_id: TopicId,
    /// Where its log ended. Index is the partition.
    pub ends: Vec<i64>,
    /// Higher each time that the topic becomes a mirror.
    pub round: u64,
}

impl MirrorTopic {
    /// The topic whose records stay: it is adopted, or reversed.
    pub fn kept(&self) -> Option<&FoundTopic> {
        let reversed = self.former.as_ref().filter(|former| former.way == Way::Reverse);
        self.adopted.as_deref().or(reversed.map(|former| &former.topic))
    }

    /// To be adopted, or refused that: its topic is still somebody else's.
    pub fn is_unproven(&self) -> bool {
        self.adopted.is_some() && self.producer.is_none()
    }

    /// Below this offset stands what the partition held before it became a mirror, whoever wrote it.
    pub fn adopted_end(&self, partition: u32) -> i64 {
        self.kept().and_then(|kept| kept.ends.get(partition as usize).copied()).unwrap_or_default()
    }
}
