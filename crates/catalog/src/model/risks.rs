//! The kinds of risk to a link's protection, and the risks that tasks have observed at the clusters.
//!
//! A task records what it observes here, so that every node knows it, also after a restart and when the source is
//! gone. A risk that follows from other fields of the catalog is not recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::{Link, MirrorStatus, MirrorTopic, ProducerIdentity};

/// The maximum number of changes in one command.
pub const RISK_CHANGES_MAX: usize = 200;
/// The maximum number of topics or groups that one risk names. The others are only counted.
pub const NAMES_MAX: usize = 100;
/// The maximum length of a name in a risk. A topic's name is never longer.
const NAME_BYTES_MAX: usize = 255;
/// The maximum length of a risk's description.
const DETAIL_BYTES_MAX: usize = 1_000;

/// A reason why a failover may lose more than the lag, or may leave clients unable to continue.
/// The encoding is positional, so a new kind goes at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RiskKind {
    /// Mirrors were promoted or failed over, and nothing mirrors their topics.
    Stopped,
    /// The link's filters select a topic that has no mirror.
    TopicNotMirrored,
    MirrorNotReady,
    MirrorFailed,
    Paused,
    /// Another producer has written to a mirror, or the source has lost records that the mirror holds.
    LogsDiverged,
    /// Records before the end of a mirror are missing.
    RecordsMissing,
    /// A mirror had a config that Lockstep did not set, and that can remove records.
    ForeignConfig,
    /// A mirror may hold keys that were deleted at the source.
    MissedDeletions,
    /// A mirror has more partitions than its source.
    ExtraPartitions,
    /// A source topic has partitions that its mirror lacks.
    MissingPartitions,
    /// A mirror is less durable than its source.
    FewerReplicas,
    /// A DENY at the destination refuses writes after a stop.
    WritesDenied,
    /// A topic config refuses writes after a stop.
    UnwritableConfig,
    SyncError,
    SyncWithoutFilters,
    SyncOff,
    /// A group was still consuming at the source when the mirror stopped.
    GroupActiveAtSource,
    /// A group has an offset at the source and cannot get it at the destination.
    GroupWithoutOffset,
    /// The sync moved a group forward over a commit that another client made at the destination.
    GroupMovedForward,
    /// The destination has an offset of a synced group that the source lacks, or has not reached.
    GroupOffsetObsolete,
    /// A group's position on a mirror does not reach the original topic.
    GroupNotSyncedBack,
    /// The topics and offsets of a stateful application stop at different moments.
    StatefulApplication,
    /// Consumers can read fillers.
    FillersReadable,
    /// A mirror does not fill its prefix, because a group would read the fillers.
    HeldForReaders,
    /// A mirror starts after the oldest record of its source.
    LateStart,
    /// Kafka Streams purged consumed records of a repartition topic before they were mirrored.
    RepartitionPurged,
    /// Something that the protection depends on could not be checked.
    NotChecked,
    /// A mirror is far behind its source.
    Behind,
    /// The destination refuses a config that a mirror needs to keep its records.
    RefusedConfig,
    /// A stop has reported a problem. It is recorded only if more may be missing than the log ends show.
    StopProblem,
    /// Producers or groups still use the source topics of stopped mirrors.
    ActiveAtSource,
    /// The link orders its offsets, but a mirror may lack results of the work that they cover.
    OffsetsNotOrdered,
    /// The synced group offsets are old, so a failover would repeat much work.
    OffsetsOld,
    /// The link asks for a consistent cut, but a failover would not land on one, or has not.
    NotConsistent,
    /// No newer cut can be sealed, so the mirrors do not advance.
    CutOld,
    /// A failover has turned the records of unfinished transactions into gaps.
    RecordsLeftOut,
    /// The destination's registry may lack schemas, or may give out an id of the source.
    SchemasNotSynced,
    /// A schema or one of its settings could not be copied as it is.
    SchemaConflict,
    /// Topics have stopped, but the destination's registry accepts no new schema.
    SchemaRegistryNotWritable,
    /// Clients will lack permissions after a move, because copying them would do harm at the destination.
    AccessNotCopied,
    /// Selected share groups are not synced.
    ShareGroupsNotSynced,
    /// Auto-create skips a topic because of its name.
    TopicSkipped,
    /// A former source keeps ACLs that the new source lacks.
    OutdatedAcls,
    /// The link cannot write its recovery record.
    RecoveryRecordNotWritten,
    /// A revert has kept offsets that a test may have committed.
    GroupOffsetNotReverted,
    /// A source topic is itself a mirror, whose link is not protected.
    /// An upstream link records it for the topics that its syncs have not read, so that a stop downstream knows them.
    UpstreamRisk,
    /// The source may leave selected topics out of its list.
    TopicsHidden,
    /// The source may leave selected groups out of its list.
    GroupsHidden,
    /// The destination would refuse users of the source. A stop records it from [`Link::access`].
    AccessLost,
    /// The destination's own ACLs allow writes to a running mirror.
    MirrorWritable,
    /// After a stop, a share group receives records again that it has finished at the source.
    ShareGroupRepeats,
    /// The assessment derives this kind, and no command stores it.
    DeletionDelayed,
}

/// The first [`NAMES_MAX`] names of a set, and its size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Names {
    pub first: Vec<Arc<str>>,
    pub count: u64,
}

impl Names {
    /// Removes names. Those that are only counted stay.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        let unnamed = self.count.saturating_sub(self.first.len() as u64);
        self.first.retain(|name| keeps(name));
        self.count = unnamed + self.first.len() as u64;
    }
}

impl<N: AsRef<str>> FromIterator<N> for Names {
    fn from_iter<I: IntoIterator<Item = N>>(names: I) -> Self {
        let all: BTreeSet<Arc<str>> = names.into_iter().map(|name| name.as_ref().into()).collect();
        let first = all.iter().take(NAMES_MAX).map(|name| shorten(name, NAME_BYTES_MAX)).collect();
        Self { first, count: all.len() as u64 }
    }
}

/// What a task has observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedRisk {
    /// A sentence without a full stop. The risk of a mirror does not name its topic, so that topics can share a line.
    pub detail: Arc<str>,
    /// The topics of a link's risk. It is empty in the risk of a mirror.
    pub topics: Names,
    pub groups: Names,
    /// True if an operator's explicit setting causes the risk.
    pub is_chosen: bool,
}

impl ObservedRisk {
    pub fn new(detail: impl AsRef<str>) -> Self {
        Self { detail: shorten(detail.as_ref(), DETAIL_BYTES_MAX), ..Self::default() }
    }
}

pub(crate) fn shorten(text: &str, bytes_max: usize) -> Arc<str> {
    phrases::shorten(text, phrases::Length::Bytes(bytes_max), "…").into()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRisk {
    pub observed: ObservedRisk,
    /// The time of the observation's last change, in milliseconds since 1970.
    pub at_ms: i64,
}

/// The recorded risks of a link or a mirror topic.
pub type Risks = BTreeMap<RiskKind, Arc<RecordedRisk>>;

/// Sets or clears one risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RiskChange {
    /// The mirror topic and its producer identity, which tells it from a later mirror of the same name. `None`
    /// stands for the link.
    pub mirror: Option<(Arc<str>, Option<ProducerIdentity>)>,
    pub kind: RiskKind,
    pub observed: Option<ObservedRisk>,
}

impl RiskChange {
    pub fn of_link(kind: RiskKind, observed: Option<ObservedRisk>) -> Self {
        Self { mirror: None, kind, observed }
    }

    pub fn of_mirror(mirror: &MirrorTopic, kind: RiskKind, observed: Option<ObservedRisk>) -> Self {
        Self { mirror: Some((mirror.name.clone(), mirror.producer)), kind, observed }
    }

    /// Returns true if applying the change has an effect. A stopped mirror keeps the risks that it had at its stop.
    pub fn changes(&self, link: &Link) -> bool {
        // A stop freezes the mirror's risks, but a write pattern can still arrive.
        let may_follow_stop = self.kind == RiskKind::AccessNotCopied;
        let risks = match &self.mirror {
            None => &link.risks,
            Some((topic, producer)) => match link.mirrors.get(topic) {
                Some(mirror)
                    if mirror.producer == *producer
                        && (may_follow_stop || mirror.status != MirrorStatus::Stopped) =>
                {
                    &mirror.risks
                }
                _ => return false,
            },
        };
        risks.get(&self.kind).map(|risk| &risk.observed) != self.observed.as_ref()
    }
}

impl Link {
    /// Applies the changes, and returns true if any had an effect. A dry run calls this on its own copy of the link.
    pub fn record_risks(&mut self, changes: impl IntoIterator<Item = RiskChange>, at_ms: i64) -> bool {
        let mut has_changed = false;
        for change in changes {
            if !change.changes(self) {
                continue;
            }
            let risks = match change.mirror.and_then(|(topic, _)| self.mirrors.get_mut(&topic)) {
                Some(mirror) => &mut Arc::make_mut(mirror).risks,
                None => &mut self.risks,
            };
            match change.observed {
                Some(observed) => risks.insert(change.kind, Arc::new(RecordedRisk { observed, at_ms })),
                None => risks.remove(&change.kind),
            };
            has_changed = true;
        }
        has_changed
    }
}
