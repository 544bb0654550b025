//! The way back: the topic that was a mirror's source becomes the mirror of what that has become.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::adoption::FoundTopic;
use crate::command::NewMirror;
use crate::model::{MirrorKey, ProducerIdentity, TopicId};
use crate::stop::Stop;

/// What becomes of the records that the topic has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Way {
    /// They stay: nothing was written since the mirror stopped, and mirroring goes on behind them.
    Reverse,
    /// The topic is deleted and mirrored anew: it holds what the stopped mirror never got.
    Restore,
}

/// Asks a topic back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailBack {
    /// The mirror that the topic was the source of. To be reversed, one that hasn't stopped is promoted first.
    pub stopped: MirrorKey,
    /// Of the stopped mirror: another one of its name isn't meant.
    pub producer: Option<ProducerIdentity>,
    pub way: Way,
    /// As it was found.
    pub topic_id: TopicId,
    /// Where its log ended then. Index is the partition.
    pub ends: Vec<i64>,
    /// What it is to be, on a link that leads back.
    pub mirror: NewMirror,
    pub is_paused: bool,
}

/// What a mirror topic was before it became one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSource {
    pub way: Way,
    /// Of this mirror, which has stopped. It is forgotten when the topic is set up as a mirror.
    pub of: MirrorKey,
    pub topic: FoundTopic,
    /// [`Stop::remarks`] of a promotion that went on with this at once, so that nobody saw them there. In bytes they stand behind
    /// the links ([`crate::codec`]).
    #[serde(skip)]
    pub remarks: Vec<Arc<str>>,
}

impl Stop {
    /// Offsets that only the source has, when its partitions end there.
    pub fn diverged(&self, source_ends: &[i64]) -> i64 {
        let mirrored = self.ends.iter().map(|end| end.records_end).chain(std::iter::repeat(0));
        source_ends.iter().zip(mirrored).map(|(end, mirrored)| (end - mirrored).max(0)).sum()
    }

    /// Why the source isn't where mirroring ended any more, in words.
    pub(crate) fn difference(&self, source_ends: &[i64]) -> Option<String> {
        if source_ends.len() != self.ends.len() {
            let (has, had) = (source_ends.len(), self.ends.len());
            return Some(format!("it has {has} partitions, and {had} were mirrored"));
        }
        let mut others = (0..).zip(source_ends.iter().zip(&self.ends));
        let (partition, (end, mirrored)) = others.find(|(_, (end, stop))| **end != stop.records_end)?;
        let diverged = self.diverged(source_ends);
        Some(format!(
            "partition {partition} ends at offset {end}, and what was mirrored of it at {}; {diverged} offsets in all \
             are only there",
            mirrored.records_end
        ))
    }
}
