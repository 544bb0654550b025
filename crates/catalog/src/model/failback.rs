//! Failback: the source topic of a stopped mirror becomes a mirror of that topic, in the opposite direction.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::adoption::ExistingTopicState;
use crate::command::NewMirror;
use crate::model::{MirrorKey, ProducerIdentity, TopicId};
use crate::stop::Stop;

/// Determines what a failback does with the records of the former source topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailbackMode {
    /// The records are kept and mirroring continues after them. The topic must not have been written to since
    /// the mirror stopped.
    Reverse,
    /// The topic is deleted and mirrored again, because it holds records that the stopped mirror never
    /// received.
    Restore,
}

/// A request to turn the source topic of a mirror into a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failback {
    /// The mirror whose source topic is to become a mirror. For a reversal, a mirror that is still running is
    /// promoted first.
    pub stopped: MirrorKey,
    /// The producer identity of the stopped mirror, which distinguishes it from another mirror with the same
    /// name.
    pub producer: Option<ProducerIdentity>,
    pub mode: FailbackMode,
    /// The id of the former source topic at the time of the request.
    pub topic_id: TopicId,
    /// The log end offsets of the former source topic at the time of the request, indexed by partition.
    pub ends: Vec<i64>,
    /// The mirror to create, on a link in the opposite direction.
    pub mirror: NewMirror,
    pub is_paused: bool,
}

/// Describes a mirror topic that was the source of another mirror before a failback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSource {
    pub mode: FailbackMode,
    /// The stopped mirror that this topic was the source of. It is removed from the catalog once this topic
    /// is set up as a mirror.
    pub stopped_mirror: MirrorKey,
    pub topic: ExistingTopicState,
    /// The [`Stop::remarks`] of a promotion that was followed immediately by this reversal, so that the
    /// operator can still read them.
    pub remarks: Vec<Arc<str>>,
}

impl Failback {
    /// Returns true if the new mirror takes the stopped mirror's place. The "former source" is then its own topic.
    pub fn is_revert(&self) -> bool {
        self.stopped == self.mirror.mirror
    }
}

impl Stop {
    /// Returns the number of offsets that exist only at the source, given the source's log end offsets.
    pub fn source_only_offsets(&self, source_ends: &[i64]) -> i64 {
        let mirrored = self.ends.iter().map(|end| end.records_end).chain(std::iter::repeat(0));
        source_ends.iter().zip(mirrored).map(|(end, mirrored)| (end - mirrored).max(0)).sum()
    }

    /// Describes how the source's log end offsets differ from those at which mirroring ended. Returns `None`
    /// if they match.
    pub fn difference(&self, source_ends: &[i64]) -> Option<String> {
        if source_ends.len() != self.ends.len() {
            let current = source_ends.len();
            let mirrored_count = self.ends.len();
            return Some(format!("it has {current} partitions, and {mirrored_count} were mirrored"));
        }
        let mut others = (0..).zip(source_ends.iter().zip(&self.ends));
        let (partition, (end, mirrored)) = others.find(|(_, (end, stop))| **end != stop.records_end)?;
        let diverged = self.source_only_offsets(source_ends);
        Some(format!(
            "partition {partition} ends at offset {end}, but mirroring ended at {}; {diverged} offsets in \
             total exist only at the source",
            mirrored.records_end
        ))
    }
}
