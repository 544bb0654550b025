//! What a mirror keeps for a while after its source has deleted it (ADR 38).
//!
//! The catalog stores when each deletion was noticed. Its deadline follows from the link's current delay.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Link, MirrorTopic, ProducerIdentity, TopicId};

pub const DELAY_DEFAULT_MS: i64 = 86_400_000;
/// The value of [`Link::LOG_START_KEY`] with which only early deletions follow, and only after the delay.
pub const DELAYED: &str = "delayed";

/// Offsets by the group's id at the destination, and by partition.
pub type UnreadOffsets = BTreeMap<Arc<str>, BTreeMap<u32, i64>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delayed {
    /// The number of recorded changes. Two tasks and the operators change the record.
    pub revision: u64,
    /// The source's last known values of the configs that delete records. `None` while the mirror has had the same.
    pub source_configs: Option<BTreeMap<String, String>>,
    /// The oldest change comes first.
    pub config_changes: Vec<ConfigChange>,
    /// The oldest purge comes first.
    pub purges: Vec<Purge>,
    /// Where the groups stood that may not have read all purged records.
    pub unread: UnreadOffsets,
    /// True if there were too many such groups to list them all.
    pub has_more_unread: bool,
    /// The source's log starts that need no further look, although the mirror starts below them. It is `None` until
    /// there is one, or until a mirror that is older than the delay has been looked at.
    pub settled_starts: Option<BTreeMap<u32, i64>>,
    /// The time at which the successor of a deleted topic appeared.
    pub recreated_at_ms: Option<i64>,
    /// True for a kept copy in which a group had unread records when its delay ended.
    pub is_unread_copy: bool,
}

/// A change that makes the source delete more records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    pub at_ms: i64,
    /// The earlier values of all configs that delete records.
    pub before: BTreeMap<String, String>,
    /// The new values of those that delete more.
    pub changed: BTreeMap<String, String>,
}

/// Moves of the source's log starts that its retention does not explain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    pub began_at_ms: i64,
    /// The time of the last move, from which the delay counts.
    pub at_ms: i64,
    pub ranges: BTreeMap<u32, Range<i64>>,
    /// True if an operator has ended the delay.
    pub is_accepted: bool,
}

/// Replaces a mirror's record, if it has the next revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayUpdate {
    pub topic: Arc<str>,
    pub producer: Option<ProducerIdentity>,
    pub source_topic_id: TopicId,
    pub delayed: Delayed,
    /// The description of a delay that begins, for its event.
    pub cause: Option<Arc<str>>,
}

impl Delayed {
    pub fn waiting_purges(&self) -> impl Iterator<Item = &Purge> {
        self.purges.iter().filter(|purge| !purge.is_accepted)
    }

    /// Returns the time of the oldest deletion that the mirror has not followed yet.
    pub fn since_ms(&self) -> Option<i64> {
        let changes = self.config_changes.iter().map(|change| change.at_ms);
        changes.chain(self.waiting_purges().map(|purge| purge.at_ms)).min()
    }

    /// Returns the number of offsets that the waiting purges have deleted at the source.
    pub fn purged_offsets(&self) -> i64 {
        let ranges = self.waiting_purges().flat_map(|purge| purge.ranges.values());
        ranges.map(|range| range.end - range.start).fold(0, i64::saturating_add)
    }
}

impl MirrorTopic {
    pub fn delay_update(&self, delayed: Delayed, cause: Option<String>) -> DelayUpdate {
        DelayUpdate {
            topic: self.name.clone(),
            producer: self.producer,
            source_topic_id: self.source_topic_id,
            delayed: Delayed { revision: self.delayed.revision + 1, ..delayed },
            cause: cause.map(Into::into),
        }
    }
}

impl Link {
    pub const DELETION_DELAY_KEY: &str = "deletion.delay.ms";
    pub const LOG_START_KEY: &str = "log.start.offset.sync.enable";

    /// Returns zero until every node knows the delay.
    pub fn deletion_delay_ms(&self) -> i64 {
        let configured =
            self.configs.get(Self::DELETION_DELAY_KEY).and_then(|value| value.trim().parse().ok());
        if self.defaulted.is_some() { configured.unwrap_or(DELAY_DEFAULT_MS) } else { 0 }
    }

    pub fn follows_early_deletions(&self) -> bool {
        self.configs.get(Self::LOG_START_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case(DELAYED))
    }

    /// Returns true unless version 0.5.0 or an older one has created the link.
    pub fn has_always_had_defaults(&self) -> bool {
        self.skips_only_tools
    }

    /// Returns the time at which the next delay of a running mirror, or the delay of a kept copy, ends.
    pub fn deletion_deadline_ms(&self, mirror: &MirrorTopic) -> Option<i64> {
        let since_ms = match mirror.source_deletion {
            _ if mirror.is_fenced() => return None,
            Some(_) if mirror.producer.is_none() => return None,
            Some(deletion) => mirror.delayed.recreated_at_ms.unwrap_or(deletion.at_ms),
            None => mirror.delayed.since_ms()?,
        };
        Some(since_ms.saturating_add(self.deletion_delay_ms()))
    }
}

/// The committed offsets that have changed at the source, as the history of positions stores them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionSample {
    pub at_ms: i64,
    pub positions: Vec<SampledPositions>,
}

/// The offsets of one group in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampledPositions {
    /// The group's id at the destination.
    pub group: String,
    /// The id of the mirror topic, which a rescue does not change.
    pub topic_id: TopicId,
    pub source_topic: Arc<str>,
    /// The partition, the offset and its metadata.
    pub offsets: Vec<(i32, i64, String)>,
}
