//! The committed offsets that a topic had when its mirror stopped. A revert returns groups to them (ADR 32).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Link, MirrorTopic, ProducerIdentity};

/// The limit for the records in one command, and so for the record of one topic.
pub const COMMAND_BYTES_MAX: usize = 1024 * 1024;
/// The limit for the records of one link.
pub const LINK_BYTES_MAX: usize = 8 * COMMAND_BYTES_MAX;
/// An upper bound for the encoding of one offset without its metadata, or of one record without its names.
const ENTRY_BYTES: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopOffset {
    pub offset: i64,
    pub metadata: String,
}

/// The offsets of the selected groups by partition, except those that Lockstep has committed.
pub type StopOffsets = BTreeMap<String, BTreeMap<i32, StopOffset>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicOffsets {
    pub topic: Arc<str>,
    /// Identifies the mirror among all mirrors that have had this name.
    pub producer: ProducerIdentity,
    pub groups: StopOffsets,
}

/// Returns the size that a topic's record counts towards the limits.
pub fn bytes(topic: &str, groups: &StopOffsets) -> usize {
    let of_group = |(group, offsets): (&String, &BTreeMap<i32, StopOffset>)| {
        group.len() + offsets.values().map(|found| ENTRY_BYTES + found.metadata.len()).sum::<usize>()
    };
    ENTRY_BYTES + topic.len() + groups.iter().map(of_group).sum::<usize>()
}

impl Link {
    /// Returns the topic's stopped mirror, also while a revert has put a new one in its place.
    pub fn stopped_mirror(&self, topic: &str) -> Option<&MirrorTopic> {
        let mirror = self.mirrors.get(topic)?;
        if mirror.is_reverting {
            self.operations.latest.as_ref()?.topics.get(topic)?.promoted.as_deref()
        } else {
            mirror.stop.is_some().then_some(mirror)
        }
    }
}
