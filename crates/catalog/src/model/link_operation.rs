//! The failover, promotion, failback or revert of a link (ADR 23).
//!
//! An operation records what was requested for each topic. Its progress follows from the mirrors of the link and of
//! the reverse link, so any node can continue it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::{CommandError, NewLink, NewMirror};
use crate::failback::Failback;
use crate::model::{Catalog, Link, LinkId, MirrorStatus, MirrorTopic};
use crate::restored_offsets::RestoredOffsets;
use crate::risks::{NAMES_MAX, Names};
use crate::stop::StopKind;
use crate::unfinished::Unfinished;

/// The limit for one group in [`Link::awaited_topics`]. Each wave renews the entries, so a part of a group's topics is enough.
pub const AWAITED_TOPICS_MAX: usize = 16;
pub type AwaitedTopics = crate::PersistentMap<Arc<str>, BTreeSet<Arc<str>>>;
/// The limit for [`Link::carried_groups`].
pub const CARRIED_GROUPS_MAX: usize = 5_000;

/// What a link keeps of its operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// The number of the latest operation, counted from 1.
    pub number: u64,
    /// It is removed when the link becomes the reverse link of another operation.
    pub latest: Option<Arc<LinkOperation>>,
    /// True if the link creates no mirrors, whatever its configs say.
    pub has_ended_auto_create: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    Failover,
    Promotion {
        blocks_writes: bool,
    },
    Failback,
    /// A failback in the original direction: the destination follows the source again.
    Revert,
}

impl OperationKind {
    pub fn stops_mirrors(self) -> bool {
        matches!(self, Self::Failover | Self::Promotion { .. })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Failover => "failover",
            Self::Promotion { .. } => "promotion",
            Self::Failback => "failback",
            Self::Revert => "revert",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No mirror of a promotion may stop until all of them can.
    Held,
    Running,
    Ended {
        at_ms: i64,
    },
    Cancelled {
        at_ms: i64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOperation {
    pub kind: OperationKind,
    pub phase: Phase,
    pub started_at_ms: i64,
    /// The link over which the source is to follow the destination.
    pub back: Option<LinkId>,
    /// The topics, by their name at the destination.
    pub topics: crate::PersistentMap<Arc<str>, OperationTopic>,
    /// The source topics that the link's filters select and that have no mirror.
    pub unmirrored: Names,
    /// True until the source's topics have been listed after the stop. `unmirrored` may lack the newest ones.
    pub may_miss_topics: bool,
    /// The value of [`Operations::has_ended_auto_create`] that a cancellation restores.
    pub had_ended_auto_create: bool,
    pub block_timeout: Option<BlockTimeout>,
    /// The topics that the operator has left out of this operation only.
    pub skipped: BTreeSet<Arc<str>>,
    /// True for a promotion of only some mirrors, during which the link and its auto-create go on.
    pub is_wave: bool,
}

/// The time after which a promotion that blocks writes cancels itself, unless a mirror's stop is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockTimeout {
    /// The time since the start of the operation.
    pub ms: u32,
    /// True if the timeout has cancelled the promotion.
    pub has_expired: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationTopic {
    pub source_topic: Arc<str>,
    pub failback: Option<TopicFailback>,
    /// The recorded state. [`Catalog::topic_state`] returns the current one.
    pub state: TopicState,
    /// The promoted mirror that a reversal has replaced, which holds the result of the promotion. In a revert, it is the
    /// stopped mirror, which returns if the set-up does not succeed.
    pub promoted: Option<Arc<MirrorTopic>>,
}

/// The method by which the source comes to follow one destination topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicFailback {
    Reverse,
    /// The source topic may be deleted only while it has these log ends, and while no more than `lost` of its offsets
    /// are missing at the destination.
    Restore {
        ends: Vec<i64>,
        lost: i64,
    },
    /// The topic is new at the destination.
    Mirror,
    /// The topic was deleted, so the source does not follow it. The text says where. It needs [`crate::Feature::DeletedTopics`].
    LeaveOut(Arc<str>),
    /// The topic is reversed, except that these partitions lose their records. `ends` and `lost` limit that as they
    /// limit a restore.
    Empty {
        ends: Vec<i64>,
        lost: i64,
        emptied: BTreeSet<u32>,
    },
}

impl TopicFailback {
    /// Returns the number of offsets that the failback deletes for good.
    pub fn lost(&self) -> i64 {
        match self {
            Self::Restore { lost, .. } | Self::Empty { lost, .. } => *lost,
            Self::Reverse | Self::Mirror | Self::LeaveOut(_) => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicState {
    Stopping,
    /// The topic is ready for its mirror on the reverse link.
    FailbackDue,
    /// That mirror exists and is being set up.
    SettingUp,
    Done,
    /// The promotion was cancelled.
    Unchanged,
    /// A failover removed the mirror before it was set up. `had_topic` is true for a failback or an adoption.
    Lost {
        had_topic: bool,
    },
    Failed(Arc<str>),
}

impl TopicState {
    pub fn is_pending(&self) -> bool {
        matches!(self, Self::Stopping | Self::FailbackDue | Self::SettingUp)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReverseLink {
    Existing(LinkId),
    New(NewLink),
}

impl ReverseLink {
    pub fn id(&self) -> &LinkId {
        match self {
            Self::Existing(id) | Self::New(NewLink { id, .. }) => id,
        }
    }
}

/// An operator's request. Repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationRequest {
    FailOver,
    Promote {
        blocks_writes: bool,
        back: Option<ReverseLink>,
    },
    CancelPromotion,
    Failback {
        back: ReverseLink,
        topics: BTreeMap<Arc<str>, TopicFailback>,
    },
    /// A promotion that blocks writes for a limited time.
    PromoteWithin {
        block_timeout_ms: u32,
        back: Option<ReverseLink>,
    },
    /// A failback whose new topics wait for prepared directories if their prefixes are long.
    PreparedFailback {
        back: ReverseLink,
        topics: BTreeMap<Arc<str>, TopicFailback>,
    },
    /// A promotion or failback that leaves out stopped mirrors, and topics without a mirror.
    Skipping {
        topics: BTreeSet<Arc<str>>,
        request: Box<OperationRequest>,
    },
    /// A promotion of only these mirrors.
    Wave {
        topics: BTreeSet<Arc<str>>,
        request: Box<OperationRequest>,
    },
    /// Makes these stopped mirrors follow their sources again. The link's other mirrors are not concerned.
    Revert {
        topics: BTreeMap<Arc<str>, TopicFailback>,
        prepares: bool,
    },
    /// A reversed wave that adds these groups to [`Link::carried_groups`] of its reverse link.
    Carrying {
        groups: BTreeSet<Arc<str>>,
        request: Box<OperationRequest>,
    },
    /// A promotion that blocks writes once its source topics are quiet.
    PromoteWhenQuiet {
        back: Option<ReverseLink>,
    },
    /// A failover that may [block its source topics](crate::write_blocks::ReturnBlock) when their cluster returns.
    FailOverAndBlock,
    /// A wave that renews [`Link::awaited_topics`] in the links that carry these groups.
    Awaiting {
        topics: AwaitedTopics,
        request: Box<OperationRequest>,
    },
}

impl OperationRequest {
    pub(crate) fn needs_safe_defaults(&self) -> bool {
        match self {
            Self::Skipping { request, .. } | Self::Wave { request, .. } | Self::Carrying { request, .. } => {
                request.needs_safe_defaults()
            }
            other => matches!(
                other,
                Self::PromoteWhenQuiet { .. } | Self::FailOverAndBlock | Self::Awaiting { .. }
            ),
        }
    }
}

impl fmt::Display for OperationRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailOver | Self::FailOverAndBlock => f.write_str("failover"),
            Self::Skipping { topics, request } => {
                let names: Vec<&str> = topics.iter().take(NAMES_MAX).map(|topic| &**topic).collect();
                let rest = if topics.len() > NAMES_MAX { " and others" } else { "" };
                write!(f, "{request}, skipping {}{rest}", names.join(", "))
            }
            Self::Wave { topics, request } => {
                write!(f, "{request}, for a wave of {} of the topics", topics.len())
            }
            Self::Carrying { request, .. } | Self::Awaiting { request, .. } => request.fmt(f),
            Self::CancelPromotion => f.write_str("cancellation of the promotion"),
            Self::Promote { blocks_writes, back } => {
                let reversal = if back.is_some() { " and reversal" } else { "" };
                let block = if *blocks_writes { " with a write block" } else { "" };
                write!(f, "promotion{reversal}{block}")
            }
            Self::PromoteWithin { block_timeout_ms, back } => {
                let promotion = Self::Promote { blocks_writes: true, back: back.clone() };
                write!(f, "{promotion} of at most {} s", block_timeout_ms / 1_000)
            }
            Self::PromoteWhenQuiet { back } => {
                let promotion = Self::Promote { blocks_writes: true, back: back.clone() };
                write!(f, "{promotion} once the source is quiet")
            }
            Self::Revert { topics, .. } => {
                let lost = topics.values().map(TopicFailback::lost).fold(0, i64::saturating_add);
                write!(f, "revert that deletes {lost} offsets that only the destination holds")
            }
            Self::Failback { topics, .. } | Self::PreparedFailback { topics, .. } => {
                let lost = topics.values().map(TopicFailback::lost).fold(0, i64::saturating_add);
                write!(f, "failback that deletes {lost} offsets that only the source holds")
            }
        }
    }
}

/// A step of the node that runs the operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationStep {
    /// Lets the mirrors of a held promotion stop.
    Release,
    /// Creates mirrors on the reverse link. A topic whose mirror is refused fails alone.
    Failback(Vec<(Arc<str>, ReverseMirror)>),
    /// Ends the operation. `unmirrored` is `None` if the source's topics were not listed.
    End { unmirrored: Option<Names> },
    /// Cancels a promotion whose [`Link::block_deadline_ms`] has passed.
    ExpireBlock,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReverseMirror {
    Swap(Box<Failback>, RestoredOffsets),
    New(NewMirror),
    /// The topic fails. In a revert, that can also follow its set-up.
    Impossible(Arc<str>),
    /// See [`TopicFailback::LeaveOut`].
    LeaveOut(Arc<str>),
    /// A reversal, the offset at which each partition to empty has diverged, and the committed offsets to move.
    Empty(Box<Failback>, BTreeMap<u32, i64>, RestoredOffsets),
}

impl LinkOperation {
    /// Returns the link that gets the new mirrors of this operation of `link`.
    pub fn receiving_link<'a>(&'a self, link: &'a Link) -> Option<&'a LinkId> {
        if self.kind == OperationKind::Revert { Some(&link.id) } else { self.back.as_ref() }
    }

    /// Returns the mirrors of this promotion of `link` whose stops are not final yet.
    pub fn cancellable_mirrors<'a>(&'a self, link: &'a Link) -> impl Iterator<Item = &'a Arc<MirrorTopic>> {
        let mirrors = self.topics.keys().filter_map(|name| link.mirrors.get(name));
        mirrors.filter(|mirror| mirror.stop.is_some() && !mirror.is_fenced() && !mirror.is_landing())
    }

    pub fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Held | Phase::Running)
    }

    /// Returns true if the operation has left a topic undone. A failover is expected to lose topics.
    pub fn has_failed(&self) -> bool {
        self.topics.values().any(|topic| matches!(topic.state, TopicState::Failed(_)))
            || (self.kind != OperationKind::Failover && self.unmirrored.count > 0)
    }
}

impl Link {
    pub fn running_operation(&self) -> Option<&Arc<LinkOperation>> {
        self.operations.latest.as_ref().filter(|operation| operation.is_running())
    }

    /// Returns the link as an operation that skips these topics sees it.
    ///
    /// # Errors
    /// Names a mirror that has not stopped. It shares the link's offsets and cuts, so it cannot stay behind.
    pub fn skipping(&self, topics: &BTreeSet<Arc<str>>) -> Result<Self, CommandError> {
        let mut rest = self.clone();
        for topic in topics {
            if self.mirrors.get(topic).is_some_and(|mirror| mirror.status != MirrorStatus::Stopped) {
                return Err(CommandError::Illegal(format!(
                    "topic '{topic}' cannot be skipped, because its mirror has not stopped; include the topic, or \
                     first fail over or delete its mirror"
                )));
            }
            rest.mirrors.remove(topic);
        }
        Ok(rest)
    }

    /// Returns the link with only these mirrors.
    #[must_use]
    pub fn only(&self, topics: &BTreeSet<Arc<str>>) -> Self {
        let mut part = self.clone();
        part.mirrors.retain(|name, _| topics.contains(name));
        part
    }

    /// Returns true if the mirror was promoted on its own, in a wave or before the link's failover. Its production
    /// probably runs at the destination, so a revert takes it only on request.
    pub fn has_migrated(&self, mirror: &MirrorTopic) -> bool {
        let Some(stop) = &mirror.stop else { return false };
        let precedes_latest = self.operations.latest.as_ref().is_some_and(|latest| match latest.kind {
            OperationKind::Failover => true,
            OperationKind::Revert => latest.skipped.contains(&mirror.name),
            OperationKind::Promotion { .. } | OperationKind::Failback => false,
        });
        mirror.status == MirrorStatus::Stopped
            && stop.kind == StopKind::Promote
            && (stop.is_wave || precedes_latest)
    }

    pub fn latest_wave(&self) -> Option<&Arc<LinkOperation>> {
        self.operations.latest.as_ref().filter(|latest| latest.is_wave)
    }

    /// Works like [`Self::has_operation`] for a wave of exactly these topics.
    pub fn has_wave(&self, kind: OperationKind, reverses: bool, topics: &BTreeSet<Arc<str>>) -> bool {
        let Some(latest) = self.latest_wave() else { return false };
        if latest.kind != kind || latest.back.is_some() != reverses || !latest.topics.keys().eq(topics) {
            return false;
        }
        let mut mirrors = topics.iter().filter_map(|name| self.mirrors.get(name));
        match latest.phase {
            Phase::Held | Phase::Running => true,
            Phase::Ended { .. } => {
                !latest.has_failed() && mirrors.all(|mirror| !reverses && mirror.is_fenced())
            }
            Phase::Cancelled { .. } => false,
        }
    }

    /// Returns true if the topic's promotion must wait for the other topics of the link.
    pub fn holds_promotion(&self, topic: &str) -> bool {
        self.running_operation()
            .is_some_and(|operation| operation.phase == Phase::Held && operation.topics.contains_key(topic))
    }

    /// Returns the time at which the running promotion cancels itself. Once one of its stops is final there is none,
    /// because a cancellation would leave the link's topics writable in different clusters.
    pub fn block_deadline_ms(&self) -> Option<i64> {
        let operation = self.running_operation()?;
        let deadline_ms = operation.started_at_ms.saturating_add(operation.block_timeout?.ms.into());
        let mut stops = operation
            .topics
            .iter()
            .filter_map(|(name, topic)| topic.promoted.as_ref().or(self.mirrors.get(name))?.stop.as_ref());
        let is_final = operation.phase != Phase::Held
            && stops.any(|stop| stop.fenced_at_ms >= Some(operation.started_at_ms));
        (!is_final).then_some(deadline_ms)
    }

    /// Returns true if the latest operation is of this kind and no wave, and is running or has left nothing to do.
    pub fn has_operation(&self, kind: OperationKind, reverses: bool) -> bool {
        let Some(latest) = self.operations.latest.as_ref().filter(|latest| !latest.is_wave) else {
            return false;
        };
        let covers = |mirror: &Arc<MirrorTopic>| {
            (mirror.is_fenced() || mirror.is_landing()) && latest.topics.contains_key(&mirror.name)
        };
        let covers_link = self.operations.has_ended_auto_create && self.mirrors.values().all(covers);
        (latest.kind, latest.back.is_some()) == (kind, reverses)
            && match latest.phase {
                Phase::Held | Phase::Running => kind != OperationKind::Failover || covers_link,
                Phase::Ended { .. } => {
                    covers_link && !latest.has_failed() && (!reverses || self.mirrors.is_empty())
                }
                Phase::Cancelled { .. } => false,
            }
    }
}

impl Catalog {
    /// Returns what the link's latest operation still owes the topics that it has stopped.
    ///
    /// The operator sees the operation as running while a step is pending, and as failed while one is refused. Its
    /// phase ends all the same, so that one group's lost coordinator prevents no failback.
    pub fn unfinished_in_operation<'a>(
        &'a self,
        link: &'a Link,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Unfinished)> {
        let stop =
            link.operations.latest.as_ref().filter(|latest| {
                latest.kind.stops_mirrors() && !matches!(latest.phase, Phase::Cancelled { .. })
            });
        self.unfinished_stops(&link.id)
            .filter(move |(topic, _)| stop.is_some_and(|stop| stop.topics.contains_key(*topic)))
            .map(|(topic, record)| (topic, &record.steps))
    }

    /// Returns true if the link's revert has set up its mirrors, and waits for the syncs of offsets and ACLs.
    pub fn is_finishing_revert(&self, link: &Link) -> bool {
        link.running_operation().is_some_and(|running| {
            running.kind == OperationKind::Revert
                && !running
                    .topics
                    .iter()
                    .any(|(name, topic)| self.topic_state(link, running, name, topic).is_pending())
        })
    }

    /// Returns the current state of the topic `name` in the link's operation.
    pub fn topic_state(
        &self,
        link: &Link,
        operation: &LinkOperation,
        name: &Arc<str>,
        topic: &OperationTopic,
    ) -> TopicState {
        if !topic.state.is_pending() {
            return topic.state.clone();
        }
        let failed = |message: &str| TopicState::Failed(message.into());
        let failure =
            |mirror: &MirrorTopic| mirror.first_failure().map(|(_, failure)| failed(&failure.message));
        if operation.kind == OperationKind::Revert {
            return match link.mirrors.get(name) {
                Some(mirror) if mirror.is_reverting => TopicState::SettingUp,
                Some(mirror) if mirror.stop.is_none() => failure(mirror).unwrap_or(TopicState::Done),
                Some(_) if topic.state == TopicState::FailbackDue => TopicState::FailbackDue,
                _ => failed("the mirror was stopped or deleted during the operation"),
            };
        }
        let back = operation.back.as_ref().and_then(|back| self.links.get(back));
        let reversed = back.and_then(|back| back.mirrors.get(&topic.source_topic));
        match (
            reversed.filter(|mirror| mirror.source_topic == *name && mirror.status != MirrorStatus::Stopped),
            &topic.state,
        ) {
            (Some(mirror), _) if mirror.producer.is_some() => {
                return failure(mirror).unwrap_or(TopicState::Done);
            }
            (Some(mirror), TopicState::SettingUp) => return failure(mirror).unwrap_or(TopicState::SettingUp),
            (Some(mirror), _) if mirror.first_failure().is_none() => return TopicState::SettingUp,
            (None, TopicState::SettingUp) => {
                return failed("the mirror on the reverse link was stopped or deleted");
            }
            // A set-up that failed before this operation is tried again.
            _ => {}
        }
        match (link.mirrors.get(name), &topic.failback) {
            (Some(mirror), _) if mirror.stop.is_none() => {
                failure(mirror).unwrap_or_else(|| failed("the mirror's promotion was cancelled"))
            }
            (Some(mirror), _) if mirror.status != MirrorStatus::Stopped => TopicState::Stopping,
            (Some(_), None) => TopicState::Done,
            (_, Some(_)) if back.is_none() => failed("the reverse link was deleted"),
            (Some(_), Some(_)) | (None, Some(TopicFailback::Mirror)) => TopicState::FailbackDue,
            (None, _) => failed("the mirror was deleted or reversed during the operation"),
        }
    }
}
