//! The rescue, which brings topics and the positions of groups back to a link's source (ADR 38).
//!
//! The topic's mirror waits as a kept copy. A *rescue link* restores the source topic from that copy, and promotes it.
//! The mirror then continues with the new topic, and the rescue link is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::{NewLink, NewMirror};
use crate::restored_offsets::RestoredGroup;
use crate::{Link, LinkId, PersistentMap, ProducerIdentity, TopicId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescue {
    /// The number of the link's rescue, counted from 1.
    pub number: u64,
    pub started_at_ms: i64,
    pub ended_at_ms: Option<i64>,
    /// A rescue of only positions has no rescue link.
    pub back: Option<LinkId>,
    /// The topics, by their name at the destination.
    pub topics: PersistentMap<Arc<str>, RescuedTopic>,
    /// The positions that are not known to be back yet.
    pub positions: PersistentMap<PositionKey, Arc<RescuedPositions>>,
    /// The number of entries that have left `positions` after their commit.
    pub restored_positions: u64,
    /// The number of entries that were given up.
    pub dropped_positions: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescuedTopic {
    pub source_topic: Arc<str>,
    pub state: RescueState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RescueState {
    Running,
    Done,
    Failed(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PositionKey {
    /// The topic's name at the destination.
    pub topic: Arc<str>,
    /// The group's id at the source.
    pub group: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescuedPositions {
    pub offsets: RestoredGroup,
    /// From then on, another offset is the group's own progress.
    pub is_committed: bool,
}

/// The request to replace one source topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRescue {
    /// The mirror on the rescue link, whose source is the standby's topic.
    pub mirror: NewMirror,
    /// The producer identity of the standby's mirror.
    pub producer: Option<ProducerIdentity>,
    /// The source topic to delete, which must still have this id and these log ends. Without ends, there is none.
    pub topic_id: TopicId,
    pub ends: Vec<i64>,
}

/// A request starts a rescue, or adds to the running one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescueRequest {
    /// The rescue link to create, unless the running rescue has one.
    pub back: NewLink,
    pub prepares: bool,
    pub topics: Vec<TopicRescue>,
    /// The selected topics that the plan has refused, each with the reason.
    pub refused: BTreeMap<Arc<str>, Arc<str>>,
    pub positions: BTreeMap<PositionKey, RestoredGroup>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RescueCommand {
    /// Blocks the writers of these mirrors' source topics, before their last count.
    Block(Vec<Arc<str>>),
    Start(Box<RescueRequest>),
    /// Gives up whatever is not done.
    Cancel,
}

/// A step of the link's manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RescueStep {
    Committed(Vec<PositionKey>),
    /// A later read has shown these positions.
    Confirmed(Vec<PositionKey>),
    /// Promotes the topic's mirror on the rescue link.
    Open(Arc<str>),
    /// Resumes the standby's mirror with the new source topic.
    Finish(Arc<str>),
    Fail(Arc<str>, Arc<str>),
    End,
}

impl Rescue {
    pub fn is_rescuing(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|topic| topic.state == RescueState::Running)
    }

    /// Returns the groups that have not got their positions yet, by topic. Such a topic stays closed to its producers, so that
    /// a consumer which has started at its reset position cannot go unnoticed.
    pub fn awaited_groups(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut awaited = BTreeMap::<_, BTreeSet<_>>::new();
        for (key, _) in self.positions.iter().filter(|(_, saved)| !saved.is_committed) {
            awaited.entry(&*key.topic).or_default().insert(key.group.as_str());
        }
        awaited
    }

    pub fn running_topics(&self) -> impl Iterator<Item = (&Arc<str>, &RescuedTopic)> {
        self.topics.iter().filter(|(_, topic)| topic.state == RescueState::Running)
    }
}

impl Link {
    pub fn running_rescue(&self) -> Option<&Rescue> {
        self.rescue.as_deref().filter(|rescue| rescue.ended_at_ms.is_none())
    }

    pub fn is_rescuing(&self, topic: &str) -> bool {
        self.running_rescue().is_some_and(|rescue| rescue.is_rescuing(topic))
    }
}
