//! The times since which a source has lacked offsets that Lockstep once synced. Synced offsets do not expire, so the sync
//! removes such offsets itself, and the wait must outlast its node (ADR 9).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::Outcome;
use crate::positions::GROUP_ID_BYTES_MAX;
use crate::{Link, PersistentMap, ProducerIdentity};

/// The limit for each list in one command.
pub const CHANGES_MAX: usize = 1_000;
/// The limit for one link. Further groups begin their wait when others have been removed.
pub const ABANDONED_MAX: usize = 50_000;

/// One group in one mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupInTopic {
    /// The group's id at the destination.
    pub group: Arc<str>,
    pub topic: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandoned {
    /// Identifies the mirror among all mirrors that have had this name.
    pub producer: ProducerIdentity,
    pub since_ms: i64,
}

pub type AbandonedOffsets = PersistentMap<GroupInTopic, Abandoned>;

impl Link {
    /// Returns the time since which the source has lacked offsets of this group, in milliseconds since 1970.
    pub fn abandoned_since_ms(&self, key: &GroupInTopic) -> Option<i64> {
        let abandoned = self.abandoned_offsets.get(key)?;
        (self.running_producer(&key.topic)? == abandoned.producer).then_some(abandoned.since_ms)
    }

    fn running_producer(&self, topic: &str) -> Option<ProducerIdentity> {
        self.mirrors.get(topic).filter(|mirror| !mirror.is_fenced())?.producer
    }

    /// A group that is already recorded keeps its time.
    pub(crate) fn record_abandoned(
        &mut self,
        found: Vec<GroupInTopic>,
        forgotten: &[GroupInTopic],
        at_ms: i64,
    ) -> Outcome {
        let mut all = self.abandoned_offsets.clone();
        all.retain(|key, _| self.abandoned_since_ms(key).is_some());
        for key in forgotten {
            all.remove(key);
        }
        for key in found.into_iter().filter(|key| key.group.len() <= GROUP_ID_BYTES_MAX) {
            if let Some(producer) = self.running_producer(&key.topic)
                && all.len() < ABANDONED_MAX
                && !all.contains_key(&key)
            {
                all.insert(key, Abandoned { producer, since_ms: at_ms });
            }
        }
        if all == self.abandoned_offsets {
            return Outcome::Unchanged;
        }
        self.abandoned_offsets = all;
        Outcome::Done
    }
}
