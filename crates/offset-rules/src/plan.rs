//! Decides which positions to commit at the destination (ADR 9).
//!
//! A commit carries the source's metadata, so the destination does not show who made it. The caller supplies the
//! [`Author`] of each position, and only Lockstep's own positions are rewound under `no-rewind`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Link;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

/// The metadata that earlier versions put on each of their commits. This version reads it and never writes it.
pub const LEGACY_MARK: &str = "lockstep";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSyncPolicy {
    /// Keeps a destination offset that is ahead of the source, unless Lockstep committed it.
    NoRewind,
    /// Always overwrites the destination offset with the source's.
    Source,
    /// Works like `NoRewind`, and also keeps another client's commit that is behind the source.
    KeepDestination,
}

/// The client that committed a position at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    Lockstep,
    /// A consumer or a tool at the destination.
    Other,
    /// Another client, probably before the topic became a mirror, as after a reversal.
    BeforeMirror,
    /// Another client, and the source has received the position too.
    SyncedBack,
    Unknown,
}

/// The mirror partition of a source partition, and its valid offset range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRange {
    pub mirror: TopicPartition,
    /// The offset at which mirroring started. A consumer with a lower committed offset would apply
    /// `auto.offset.reset`, which usually skips to the log end.
    pub start_offset: i64,
    /// The mirror's high watermark. `None` if it is unknown, in which case the partition is not synced.
    pub log_end: Option<i64>,
}

/// The offsets in source partitions, by the groups' ids at the destination.
pub type Positions = BTreeMap<String, GroupOffsets>;

/// The desired positions of one group, by mirror partition.
pub type Targets = GroupOffsets;

/// The positions beyond which one group must not be moved yet, by mirror partition. `None` forbids any move forward.
pub type Limits = BTreeMap<TopicPartition, Option<GroupOffset>>;

pub fn is_marked(position: &GroupOffset) -> bool {
    position.metadata == LEGACY_MARK
}

/// Returns the position to commit for a source position, clamped to `start_offset..=log_end`.
///
/// Metadata describes one offset, so a clamped position has none. A source that was once the destination of
/// an earlier version can hold the legacy mark, which is not copied either.
pub fn target(source: &GroupOffset, start_offset: i64, log_end: i64) -> GroupOffset {
    let offset = source.offset.max(start_offset).min(log_end);
    let has_metadata = offset == source.offset && !is_marked(source);
    GroupOffset::new(offset, if has_metadata { &source.metadata } else { "" })
}

/// Returns the desired destination positions for a group's source positions. `mirrors` is keyed by source
/// partition. A partition without a source position gets no target, because a missing position is not a
/// reset.
pub fn targets(at_source: &GroupOffsets, mirrors: &BTreeMap<TopicPartition, Vec<MirrorRange>>) -> Targets {
    let mirrored = at_source
        .iter()
        .flat_map(|(at, source)| mirrors.get(at).into_iter().flatten().map(move |range| (source, range)));
    let clamped = |(source, of): (&GroupOffset, &MirrorRange)| {
        let log_end = of.log_end?;
        Some((of.mirror.clone(), target(source, of.start_offset, log_end)))
    };
    mirrored.filter_map(clamped).collect()
}

#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub policy: OffsetSyncPolicy,
    /// Positions that are in sync are committed again, so that they do not expire.
    pub renews: bool,
}

/// A destination position that differs from the source's and is not overwritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptOffset {
    pub partition: TopicPartition,
    pub offset: i64,
    pub author: Author,
    /// The offset equals the source's, and only the metadata differs.
    pub is_metadata_only: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct CommitPlan {
    /// The positions to commit.
    pub commits: GroupOffsets,
    /// The commits that leave no position of Lockstep's: removals, and renewals of positions of unknown origin.
    pub unclaimed: BTreeSet<TopicPartition>,
    /// The number of commits that change nothing, and only make a position Lockstep's.
    pub taken_over: usize,
    pub kept: Vec<KeptOffset>,
    /// The commits of other clients that the policy keeps behind the source.
    pub behind: Vec<KeptOffset>,
    /// The mirror topics with a partition in which the group has no position yet.
    pub missing: BTreeSet<Arc<str>>,
    /// The mirror topics in which a limit keeps the group from its target.
    pub held: BTreeSet<Arc<str>>,
    /// The partitions in which a position of unknown origin keeps a stop from committing a stored offset.
    pub undecided: BTreeSet<TopicPartition>,
}

impl CommitPlan {
    /// Commits these positions even if they equal their targets, so that the next manager knows them as Lockstep's.
    pub fn take_over(&mut self, partitions: Vec<TopicPartition>, targets: &Targets, found: &GroupOffsets) {
        for at in partitions {
            let target = &targets[&at];
            if found[&at].offset == target.offset && found[&at].metadata == target.metadata {
                self.taken_over += 1;
                self.commits.insert(at, target.clone());
            }
        }
    }

    /// Adds the metadata to each position of unknown origin that has the right offset and no metadata. A manager that
    /// crashes can leave such a clamped position. Only a final stop may claim it, because no rewind follows a stop.
    pub fn complete_metadata(&mut self, targets: &Targets, at_destination: &GroupOffsets) {
        let lacks_metadata = |kept: &mut KeptOffset| {
            let is_empty = at_destination[&kept.partition].metadata.is_empty();
            kept.is_metadata_only && kept.author == Author::Unknown && is_empty
        };
        for KeptOffset { partition, .. } in self.kept.extract_if(.., lacks_metadata) {
            let target = targets[&partition].clone();
            self.commits.insert(partition, target);
        }
    }

    /// Shortens each move forward to its limit. A limit never rewinds a position.
    pub fn limited(mut self, limits: &Limits, at_destination: &GroupOffsets) -> Self {
        self.commits.retain(|at, commit| {
            let Some(limit) = limits.get(at) else { return true };
            let found = at_destination.get(at).map(|found| found.offset);
            if found.max(limit.as_ref().map(|limit| limit.offset)) >= Some(commit.offset) {
                return true;
            }
            self.held.insert(at.topic.clone());
            let Some(limit) = limit.as_ref().filter(|limit| found < Some(limit.offset)) else { return false };
            commit.clone_from(limit);
            true
        });
        self
    }
}

/// Plans the commits of one group. `author` is called once for each target that has a position at the destination.
pub fn plan(
    targets: &Targets,
    at_destination: &GroupOffsets,
    rules: Rules,
    mut author: impl FnMut(&TopicPartition, &GroupOffset) -> Author,
) -> CommitPlan {
    let mut plan = CommitPlan::default();
    for (mirror, target) in targets {
        let Some(found) = at_destination.get(mirror) else {
            plan.missing.insert(mirror.topic.clone());
            plan.commits.insert(mirror.clone(), target.clone());
            continue;
        };
        let author = author(mirror, found);
        let is_same_offset = found.offset == target.offset;
        let commits = if is_same_offset && is_marked(found) {
            true
        } else if is_same_offset && found.metadata == target.metadata {
            // A position of unknown origin may be Lockstep's, and would expire without a renewal.
            if rules.renews && author == Author::Unknown {
                plan.unclaimed.insert(mirror.clone());
            }
            rules.renews && matches!(author, Author::Lockstep | Author::Unknown)
        } else if found.offset < target.offset
            && author == Author::Other
            && rules.policy == OffsetSyncPolicy::KeepDestination
        {
            let (partition, offset) = (mirror.clone(), found.offset);
            plan.behind.push(KeptOffset { partition, offset, author, is_metadata_only: false });
            false
        } else if found.offset < target.offset
            || author == Author::Lockstep
            || rules.policy == OffsetSyncPolicy::Source
        {
            true
        } else {
            // At the same offset, a source without metadata has nothing that the destination lacks.
            if !is_same_offset || !target.metadata.is_empty() {
                let (partition, offset) = (mirror.clone(), found.offset);
                plan.kept.push(KeptOffset { partition, offset, author, is_metadata_only: is_same_offset });
            }
            false
        };
        if commits {
            plan.commits.insert(mirror.clone(), target.clone());
        }
    }
    plan
}

/// Plans the removal of those `obsolete` positions that the destination still has.
pub fn remove(obsolete: &GroupOffsets, at_destination: &GroupOffsets) -> CommitPlan {
    let mut plan = CommitPlan::default();
    for (at, found) in at_destination {
        if obsolete.get(at) == Some(found) {
            plan.commits.insert(at.clone(), GroupOffset::new(NO_OFFSET, ""));
            plan.unclaimed.insert(at.clone());
        }
    }
    plan
}

/// The offset that brokers return for a partition without a commit. Committing it removes a position, and needs
/// neither the DELETE permission nor a broker with OffsetDelete.
pub const NO_OFFSET: i64 = -1;

/// Returns the source partition of a partition of one of the link's mirrors.
pub fn original(link: &Link, at: &TopicPartition) -> Option<TopicPartition> {
    let mirror =
        link.mirrors.get(&at.topic).filter(|mirror| (at.partition as usize) < mirror.partitions.len())?;
    Some(TopicPartition { topic: mirror.source_topic.clone(), partition: at.partition })
}

#[cfg(test)]
mod tests;
