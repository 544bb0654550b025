//! The sealed cut of a link with `failover.consistency=transactional`, and the verdict of its failover (ADR 26).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Feature;
use crate::model::{Catalog, Link, MirrorStatus, MirrorTopic, ProducerIdentity};
use crate::stop::StopKind;

/// The name of every staging topic starts with this, so that one ACL covers them all.
pub const STAGING_PREFIX: &str = "__lockstep-staging-";

/// The reason why the failover of single mirrors is not consistent.
pub const PARTIAL_FAILOVER: &str = "only a failover of all the link's mirrors lands on its cut";

/// An obstacle that starts with these words is a wait for an open transaction. Released nodes store them too.
pub const OPEN_TRANSACTION: &str = "a transaction is open";

/// The number of topics outside the cut that a reason names. The others are only counted.
const NAMED_TOPICS_MAX: usize = 3;

/// What a link keeps of its cuts. Each mirror holds its own part of the sealed cut.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkCuts {
    /// Only the task that began this term may hold mirrors and seal cuts.
    pub term: u64,
    /// The round of this term's last seal.
    pub round: u64,
    /// The cut has every transaction that was committed before this time, in milliseconds since 1970.
    pub as_of_ms: i64,
    pub uncovered: Uncovered,
    /// True if the link has lost a mirror or changed its groups since the last seal.
    pub has_outdated_scope: bool,
    /// The staging topics that may exist at the destination.
    pub staging_topics: BTreeSet<Arc<str>>,
    /// The reason why no newer cut has been sealed for some time.
    pub obstacle: Option<Arc<str>>,
}

impl LinkCuts {
    /// Returns the obstacle if it is only an open transaction.
    pub fn transaction_wait(&self) -> Option<&Arc<str>> {
        self.obstacle.as_ref().filter(|obstacle| obstacle.starts_with(OPEN_TRANSACTION))
    }
}

/// Source topics and groups that take part in the link's transactions, and that the cut lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uncovered {
    pub topics: BTreeSet<Arc<str>>,
    pub groups: BTreeSet<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorCut {
    /// Set while the mirror is held. Its partitions then read this topic instead of the source.
    pub staging_topic: Option<Arc<str>>,
    /// The mirror's part of the last cut. A mirror that has landed on the cut keeps it.
    pub sealed: Option<Arc<SealedTopic>>,
    /// True once a failover has checked the topic's records. No offset of the cut is committed until all topics have them.
    pub has_records: bool,
    /// Set by a failover. Until the mirror is fenced, it concerns only this topic.
    pub verdict: Option<Verdict>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedTopic {
    pub partitions: Vec<SealedPartition>,
    /// The committed offsets, by the group's id at the source and by partition.
    pub offsets: BTreeMap<Arc<str>, BTreeMap<u32, SealedOffset>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedPartition {
    /// The offset at which a failover ends the mirror.
    pub end: i64,
    /// The committed or open records below `end` that a failover turns into gaps, in ascending order.
    pub left_out: Vec<Range<i64>>,
    /// The source's leader epoch under which the records were read.
    pub leader_epoch: i32,
    /// The term whose staged batches count, by the first source offset for which they do.
    pub terms: BTreeMap<i64, u64>,
    /// The offset in the staging partition below which the cut's batches lie.
    pub staging_end: i64,
}

impl SealedPartition {
    /// Returns the offset up to which a running mirror may append.
    pub fn limit(&self) -> i64 {
        self.left_out.first().map_or(self.end, |first| first.start)
    }
}

/// The outcomes by partition. A partition with the default value is omitted.
pub type TopicOutcomes = BTreeMap<u32, Arc<Outcomes>>;

/// What became of a partition's transactions that were staged while they were open. Their chunks do not say that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    /// True if the record at the cut's limit belongs to a transaction that is still open.
    pub is_open_at_limit: bool,
    pub aborted: Vec<AbortedPart>,
    /// `aborted` is complete from this offset on. The mirror has the offsets below it.
    pub known_from: i64,
}

/// The producer's records among these offsets are aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedPart {
    pub producer_id: i64,
    pub offsets: Range<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedOffset {
    pub offset: i64,
    pub metadata: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Consistent {
        as_of_ms: i64,
    },
    /// The reason is a clause that can follow "because".
    Inconsistent(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    pub round: u64,
    pub as_of_ms: i64,
    pub uncovered: Uncovered,
    /// The parts that differ from the term's previous seal, by mirror topic.
    pub changed: BTreeMap<Arc<str>, Arc<SealedTopic>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub topic: Arc<str>,
    pub producer: Option<ProducerIdentity>,
    pub partitions: u32,
    pub staging_topic: Arc<str>,
}

/// A step of the task that seals cuts. The catalog refuses it unless it names the current term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CutStep {
    /// Begins the next term.
    Begin,
    /// Records staging topics before they are created.
    Reserve(Vec<Arc<str>>),
    /// Makes these mirrors read their staging topics, and ends the term.
    Hold(Vec<Hold>),
    Seal(Seal),
    /// Lets these mirrors read their source again, and ends the term.
    Release {
        topics: Vec<Arc<str>>,
        reason: Arc<str>,
    },
    /// Records that these staging topics were deleted.
    Forget(Vec<Arc<str>>),
    Obstacle(Arc<str>),
    /// Replaces `Seal` once all nodes know it.
    SealWithOutcomes {
        seal: Seal,
        /// The outcomes that differ from the term's previous seal, by mirror topic.
        outcomes: BTreeMap<Arc<str>, TopicOutcomes>,
        /// The wait that has made the cut old before it was sealed.
        obstacle: Option<Arc<str>>,
    },
    /// Records that transactions use the source topics of these mirrors, and ends the term.
    Enlist(Vec<Arc<str>>),
    /// Lets the mirrors that wait for their first cut copy transactions without one, for this reason.
    Admit(Arc<str>),
    /// Sets [`LinkTransactions::unchecked`](crate::transactions::LinkTransactions::unchecked).
    Unchecked(Option<Arc<str>>),
    Join(crate::transactions::Companions),
}

impl MirrorTopic {
    /// Returns true while a failover writes the rest of the cut. The stop is final, but the partitions still run.
    pub fn is_landing(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::FailOver && stop.fenced_at_ms.is_none())
    }

    /// Returns true if nothing in the catalog keeps the mirror from being held.
    pub fn may_be_held(&self) -> bool {
        self.status == MirrorStatus::Active
            && self.cut.staging_topic.is_none()
            && self.partitions.iter().all(|partition| {
                partition.divergence.is_none() && partition.prefix.is_none_or(|prefix| prefix.settled)
            })
    }

    pub fn sealed_partition(&self, partition: usize) -> Option<&SealedPartition> {
        self.cut.sealed.as_ref()?.partitions.get(partition)
    }

    /// Returns the source records that a failover has turned into gaps, or is turning into gaps.
    pub fn left_out(&self, partition: usize) -> Vec<Range<i64>> {
        let stop = self.stop.as_ref().filter(|stop| stop.kind == StopKind::FailOver);
        let Some((stop, sealed)) = stop.zip(self.sealed_partition(partition)) else { return Vec::new() };
        let end = stop.ends.get(partition).map_or(sealed.end, |ends| ends.records_end);
        let reached = sealed.left_out.iter().filter(|range| range.start < end);
        reached.map(|range| range.start..range.end.min(end)).collect()
    }
}

impl Link {
    pub const TRANSACTIONAL: &str = "transactional";
    pub const GROUP_FILTERS_KEY: &str = "consumer.offset.group.filters";

    pub fn is_transactional(&self) -> bool {
        Self::is_transactional_by(&self.configs)
    }

    pub fn is_transactional_by(configs: &BTreeMap<String, String>) -> bool {
        let value = configs.get(Self::CONSISTENCY_KEY);
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case(Self::TRANSACTIONAL))
    }

    pub fn is_landing(&self) -> bool {
        self.held_mirrors().any(|mirror| mirror.is_landing())
    }

    pub fn held_mirrors(&self) -> impl Iterator<Item = &Arc<MirrorTopic>> {
        self.staged_mirrors().filter(|mirror| mirror.cut.staging_topic.is_some())
    }

    /// Returns true if a failover of all mirrors would land at least some of them on a cut.
    pub fn has_cut(&self) -> bool {
        self.held_mirrors().any(|mirror| mirror.cut.sealed.is_some())
    }

    /// Returns true if a failover of all mirrors would land on a consistent cut.
    pub fn has_consistent_cut(&self) -> bool {
        self.has_cut() && self.cuts.uncovered.topics.is_empty() && self.first_defect(None, true).is_none()
    }

    fn first_defect(&self, uncovered_topics: Option<String>, knows_joins: bool) -> Option<String> {
        if !self.depends_on_cut() {
            return None;
        }
        if !self.has_cut() {
            let cause = self.cuts.obstacle.as_deref().unwrap_or("its mirrors have not caught up yet");
            return Some(format!("the link has no cut: {cause}"));
        }
        let group = self.cuts.uncovered.groups.first().map(|group| {
            format!("transactions also commit offsets of group '{group}', which the link does not sync")
        });
        let outdated = self
            .cuts
            .has_outdated_scope
            .then(|| "the link's mirrors or groups have changed since its cut".to_owned());
        let mut needed = self.mirrors_with_source().filter(|mirror| self.needs_cut(mirror));
        needed
            .find_map(|mirror| mirror_defect(mirror, knows_joins))
            .or(uncovered_topics)
            .or(group)
            .or(outdated)
            .or_else(|| self.unstaged_defect())
    }

    /// Names an unstaged mirror for which the cut has not waited.
    fn unstaged_defect(&self) -> Option<String> {
        let is_behind = |mirror: &&Arc<MirrorTopic>| {
            let is_halted = mirror.status == MirrorStatus::Paused || mirror.first_failure().is_some();
            (is_halted || mirror.ordering.withdraws_promise()) && !mirror.is_fenced() && !self.stages(mirror)
        };
        let behind = self.mirrors_with_source().find(is_behind).map(|mirror| &mirror.name);
        let topic = behind.or(self.transactions.unchecked.as_ref())?;
        Some(format!(
            "mirror topic '{topic}' has not caught up, and may lack records on which transactions depend"
        ))
    }
}

impl Catalog {
    /// Returns the reason why a failover of all the link's mirrors would not be consistent, as a clause that can follow
    /// "because".
    pub fn cut_defect(&self, link: &Link) -> Option<String> {
        link.first_defect(self.describe_uncovered_topics(link), self.supports(Feature::RepartitionPurges))
    }

    fn describe_uncovered_topics(&self, link: &Link) -> Option<String> {
        let topics = &link.cuts.uncovered.topics;
        let first = topics.first()?;
        // A failover stores the reason, so all members must derive the same text.
        if !self.supports(Feature::OffsetsOutsideLink) {
            return Some(format!(
                "transactions also write to topic '{first}', which the link does not mirror in full"
            ));
        }
        let describe = |topic: &Arc<str>| {
            let has_topic =
                |other: &&Link| other.mirrors.values().any(|mirror| mirror.source_topic == *topic);
            match self.routes().parallel(link).find(has_topic) {
                Some(other) => format!("topic '{topic}', which link '{}' mirrors", other.name),
                None => format!("topic '{topic}', which the link does not mirror in full"),
            }
        };
        let named =
            phrases::capped(topics.iter().map(describe), NAMED_TOPICS_MAX, |more| format!("{more} more"));
        Some(format!("transactions also read or write {}", named.join(", and ")))
    }
}

fn mirror_defect(mirror: &MirrorTopic, knows_joins: bool) -> Option<String> {
    let is_purged = mirror.is_repartition_topic() && (knows_joins || !mirror.has_join_topic_name());
    let has_lost = mirror.partitions.iter().any(|partition| partition.lost.is_some());
    let state = match mirror.status {
        _ if mirror.first_failure().is_some() => "has failed",
        _ if mirror.is_fenced() => "has stopped on its own",
        MirrorStatus::Paused => "is paused",
        _ if mirror.cut.sealed.is_none() => "has not joined the cut yet",
        _ if has_lost && !is_purged => "lacks records that the source has deleted",
        _ if mirror.partitions.iter().any(|partition| partition.deleted_early.is_some()) => {
            "has deleted records early"
        }
        _ if mirror.facts.lacks_partitions_since_ms.is_some() => "lacks partitions of its source",
        _ => return None,
    };
    Some(format!("mirror topic '{}' {state}", mirror.name))
}
