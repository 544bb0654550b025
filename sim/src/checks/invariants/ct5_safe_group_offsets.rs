//! CT-5: a synced offset never passes the mirror's log end and never rewinds a commit of the destination's
//! own consumers, either knowingly or more than 30 s after that commit. At the end of a run, each group that
//! did not commit at the destination has its source offset, or the mirror's start offset.
//!
//! A synced offset carries the source's metadata for that offset, or none. An offset that Lockstep may no
//! longer recognize as its own commit can stay ahead of the source.

use std::collections::BTreeMap;

use broker::{Committed, State};
use catalog::positions::Fingerprint;
use catalog::{Catalog, MirrorKey};

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::model::expected_failures::Excuse;
use crate::model::group_offsets::{LEGACY_MARK, OffsetRewind, is_synced, may_be_copied};
use crate::model::source_history::TopicPartition;

/// The allowed delay of a commit that Lockstep decided on before a short session of a group member.
const LATE_MS: i64 = 30_000;
/// The source's leader epochs mean nothing at the destination: a consumer would take its log for truncated (KIP-320).
const NO_LEADER_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug)]
struct ConsumerCommit {
    offset: i64,
    at_ms: i64,
    /// The commit has no metadata and no leader epoch, like a commit of the product at the same offset.
    is_plain: bool,
    /// Kafka deletes the commit with its topic, as in a restore.
    topic_id: Option<u128>,
}

#[derive(Default)]
pub struct SyncedOffsetsAreSafe {
    /// The last commit of each group's destination consumers, unless a synced offset has since passed it.
    consumer_commits: BTreeMap<(String, TopicPartition), ConsumerCommit>,
    /// The last synced offset, by group and partition.
    synced: BTreeMap<(String, TopicPartition), i64>,
    /// The highest offset of each group in each partition of its source topic. The product may have tried to commit
    /// any offset up to it.
    highest: BTreeMap<(String, i32), i64>,
    /// The rewinds in other topics are judged by the checkers of their mirrors.
    is_for_one_mirror: bool,
    /// True until the first check of a reversed mirror.
    is_newly_reversed: bool,
    /// The commits from before the reversal, which the product takes over.
    before_reversal: BTreeMap<(String, TopicPartition), ConsumerCommit>,
}

impl Invariant for SyncedOffsetsAreSafe {
    fn id(&self) -> &'static str {
        "CT-5"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Logs(logs) => self.check(logs),
            Observation::OffsetRewound(OffsetRewind { group, key: (topic, partition), from, to }) => {
                Err(format!(
                    "{group} committed offset {from} of {topic}[{partition}], and a node that read it \
                     rewound it to {to}"
                ))
            }
            _ => Ok(()),
        }
    }
}

impl SyncedOffsetsAreSafe {
    pub fn of_one_mirror(is_reversed: bool) -> Self {
        Self { is_for_one_mirror: true, is_newly_reversed: is_reversed, ..Self::default() }
    }

    fn check(&mut self, logs: &ClusterLogs<'_>) -> Result<(), String> {
        for (group, found) in logs.source.groups.iter() {
            for ((_, partition), committed) in found.offsets.iter() {
                let highest = self.highest.entry((group.to_owned(), *partition)).or_default();
                *highest = committed.offset.max(*highest);
            }
        }
        for (group, found) in logs.destination.groups.iter() {
            for (key, committed) in found.offsets.iter() {
                let place = (group.to_owned(), key.clone());
                let (topic, partition) = key;
                let topic_id = logs.destination.topic(topic).map(|topic| topic.id.as_u128());
                if !is_synced(committed) {
                    self.synced.remove(&place);
                    let is_plain = committed.metadata.is_empty() && committed.leader_epoch == NO_LEADER_EPOCH;
                    self.consumer_commits.insert(
                        place,
                        ConsumerCommit {
                            offset: committed.offset,
                            at_ms: committed.committed_ms,
                            is_plain,
                            topic_id,
                        },
                    );
                    continue;
                }
                if !may_be_copied(committed.offset, &committed.metadata) {
                    let (offset, metadata) = (committed.offset, committed.metadata.as_str());
                    return Err(format!(
                        "{group} was given the metadata '{metadata}' at {offset} of {topic}[{partition}]"
                    ));
                }
                if self.synced.insert(place.clone(), committed.offset) == Some(committed.offset) {
                    continue;
                }
                tracing::trace!(mark = "group-offset-synced");
                tracing::info!(
                    "groups: {group} was synced to offset {} of {topic}[{partition}]",
                    committed.offset
                );
                if committed.leader_epoch != NO_LEADER_EPOCH {
                    return Err(format!("{group} was given a leader epoch in {topic}[{partition}]"));
                }
                let end = log_end(logs.destination, key).unwrap_or(i64::MAX);
                if committed.offset > end && !logs.expected_failures.is_unclean_mirror(topic, *partition) {
                    let offset = committed.offset;
                    return Err(format!(
                        "{group} was synced to offset {offset} of {topic}[{partition}], which ends at {end}"
                    ));
                }
                let Some(own) = self.consumer_commits.remove(&place).filter(|own| own.topic_id == topic_id)
                else {
                    continue;
                };
                let is_taken_over =
                    self.before_reversal.get(&place).is_some_and(|left| left.at_ms == own.at_ms);
                if is_taken_over || (self.is_for_one_mirror && logs.mirrors.get(topic).is_none()) {
                    continue;
                }
                let highest = self.highest.get(&(group.to_owned(), *partition));
                if own.is_plain && highest.is_some_and(|highest| own.offset <= *highest) {
                    continue;
                }
                let excuse =
                    Excuse::Commit { group: group.to_owned(), key: key.clone(), offset: committed.offset };
                if logs.expected_failures.excuses().contains(&excuse) {
                    continue;
                }
                if committed.offset < own.offset && committed.committed_ms - own.at_ms > LATE_MS {
                    let (to, from) = (committed.offset, own.offset);
                    return Err(format!(
                        "{group} was rewound from offset {from} to {to} of {topic}[{partition}]"
                    ));
                }
            }
        }
        if std::mem::take(&mut self.is_newly_reversed) {
            self.before_reversal.clone_from(&self.consumer_commits);
        }
        Ok(())
    }
}

fn log_end(state: &State, (topic, partition): &TopicPartition) -> Option<i64> {
    Some(state.partition(topic, *partition)?.log.end())
}

/// # Errors
/// Names a group that does not have its expected offset in this running mirror partition.
pub fn check_converged(
    logs: &ClusterLogs<'_>,
    catalog: &Catalog,
    key: &MirrorKey,
    source: &TopicPartition,
    mirror: &TopicPartition,
) -> Result<(), String> {
    for (group, found) in logs.source.groups.iter() {
        let Some(at_source) = found.offsets.get(&source.0, source.1) else { continue };
        let end = log_end(logs.destination, mirror).unwrap_or_default();
        // A mirror never had records below its start.
        let begins = logs.mirrors.get(&mirror.0).map_or(0, |known| known.fill_to(mirror.1));
        let wanted = at_source.offset.max(begins).min(end);
        let there =
            logs.destination.groups.get(group).and_then(|group| group.offsets.get(&mirror.0, mirror.1));
        let is_copied = wanted == at_source.offset && *at_source.metadata != *LEGACY_MARK;
        let metadata = if is_copied { at_source.metadata.as_str() } else { "" };
        // The product must know its commit if the catalog has it, or if the mirror's first owner still runs its link.
        let is_known = |at: &Committed| {
            let saved = catalog.saved_position(key, group, mirror.1);
            let assignment = catalog.mirror(key).and_then(|mirror| mirror.manager_assignment());
            let commit = ((group.to_owned(), mirror.clone()), (at.offset, at.metadata.to_string()));
            saved.is_some_and(|saved| saved.fingerprint == Fingerprint::new(at.offset, &at.metadata))
                || (assignment.is_some_and(|assignment| assignment.epoch == 1)
                    && logs.mirrors.remembered_commits.contains(&commit))
        };
        let is_right = there.is_some_and(|at| match is_synced(at) && is_known(at) {
            true => at.offset == wanted && *at.metadata == *metadata,
            // The default policy keeps a consumer's commit, also behind the source.
            false => at.offset >= wanted || !is_synced(at),
        });
        if !is_right {
            let (topic, partition) = mirror;
            let there = there.map(|at| (at.offset, at.metadata.to_string()));
            return Err(format!(
                "{group} is at {there:?} of {topic}[{partition}], and must be at {wanted} with '{metadata}'"
            ));
        }
    }
    Ok(())
}
