//! The groups that read a link's mirrors and belong to its destination (ADR 32).
//!
//! A way back copies their offsets to the topics' home, like those of every group. Those copies must not return, and Kafka
//! does not record who committed an offset. The list therefore outlasts the mirrors' stops and reversals.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::abandoned::GroupInTopic;
use crate::{Link, PersistentMap, ProducerIdentity};

/// The limit for one link. A further group counts as the source's once the source has a copy of its offsets.
pub const OWN_READERS_MAX: usize = 10_000;

/// One group in one mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnReader {
    /// Identifies the mirror on which the link has last seen the group, among all mirrors that have had this name.
    pub producer: ProducerIdentity,
    /// The copies of the group's offsets that the source had then, by partition.
    pub copies: BTreeMap<i32, i64>,
}

pub type OwnReaders = PersistentMap<GroupInTopic, OwnReader>;

impl Link {
    /// Returns the mirror topics in which the group is listed, each with its entry.
    pub fn topics_of_own_reader<'a>(
        &'a self,
        group: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a OwnReader)> {
        let first = GroupInTopic { group: group.into(), topic: "".into() };
        let entries = self.homes.own_readers.range(first..).take_while(move |(key, _)| *key.group == *group);
        entries.map(|(key, reader)| (&key.topic, reader))
    }
}
