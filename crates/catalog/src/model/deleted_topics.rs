//! What a link keeps of the topics that its source has deleted (ADR 30).
//!
//! The mirror of such a topic is *retired*: it moves from [`Link::mirrors`] to [`Link::kept_copies`], where no sync, cut
//! or operation waits for it. A later source topic of the same name is its *successor*.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::MirrorPartition;
use crate::{Action, Link, MirrorError, MirrorTopic};

/// The maximum number of copies that one link keeps track of. Beyond it, the oldest becomes an ordinary topic.
pub const KEPT_COPIES_MAX: usize = 20_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceDeletion {
    /// The time at which the source confirmed the deletion.
    pub at_ms: i64,
    /// True if auto-create had selected the topic, so that no operator has asked for this mirror by its name.
    pub is_routine: bool,
    pub has_successor: bool,
    pub has_foreign_records: bool,
    /// True if an operator has given the copy up for its successor.
    pub is_replacement_requested: bool,
    /// True while a request to delete the copy may be in flight.
    pub is_deleting: bool,
    /// True if the "copy" is the original of a stopped mirror whose topic was deleted before its failback.
    pub is_former_source: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeletionStep {
    Retire {
        is_routine: bool,
        has_successor: bool,
    },
    /// Resumes the mirror, because the source has a topic with its id after all.
    Revive,
    RecordSuccessor {
        exists: bool,
    },
    RecordForeignRecords,
    RequestReplacement,
    BeginDeleting,
    CancelDeleting,
    /// Removes the record of a copy that no longer exists.
    Forget,
}

impl MirrorTopic {
    pub fn is_routinely_deleted(&self) -> bool {
        self.source_deletion.is_some_and(|deletion| deletion.is_routine)
    }

    pub fn has_successor(&self) -> bool {
        self.source_deletion.is_some_and(|deletion| deletion.has_successor)
    }

    pub fn is_kept_former_source(&self) -> bool {
        self.source_deletion.is_some_and(|deletion| deletion.is_former_source)
    }

    /// Describes the source topic of this stopped mirror as a kept copy of the reverse link. Its prefixes and its stop
    /// bound the offsets that were mirrored.
    pub fn source_as_copy(&self, at_ms: i64) -> Option<Self> {
        if self.source_deletion.is_some() {
            return None;
        }
        let mut stop = self.stopped().ok()?.clone();
        stop.remarks.clear();
        for end in &mut stop.ends {
            end.log_end = end.records_end;
        }
        let has_omissions = self.partitions.iter().enumerate().any(|(index, partition)| {
            partition.failure.is_some()
                || partition.divergence.is_some()
                || partition.keyless.is_some()
                || !self.left_out(index).is_empty()
        });
        let deletion = SourceDeletion {
            at_ms,
            is_routine: true,
            is_former_source: true,
            has_foreign_records: has_omissions || stop.ends.iter().any(|end| end.is_ahead()),
            ..SourceDeletion::default()
        };
        let only_prefix =
            |of: &MirrorPartition| MirrorPartition { prefix: of.prefix, ..MirrorPartition::default() };
        Some(Self {
            name: self.source_topic.clone(),
            source_topic: self.name.clone(),
            source_topic_id: self.destination_topic_id,
            destination_topic_id: self.source_topic_id,
            status: self.status,
            status_since_ms: at_ms,
            producer: self.producer,
            stop: Some(stop),
            partitions: self.partitions.iter().map(only_prefix).collect(),
            source_deletion: Some(deletion),
            ..Self::default()
        })
    }

    /// Returns the reason why Lockstep never replaces or expires this copy, as a clause that can follow "because".
    pub fn reason_to_keep(&self) -> Option<&'static str> {
        let mut failures = self.partitions.iter().filter_map(|partition| partition.failure.as_ref());
        let deletion = self.source_deletion.unwrap_or_default();
        if self.stop.is_some() && !deletion.is_former_source {
            Some("its mirror was stopped")
        } else if deletion.is_former_source && deletion.has_foreign_records {
            Some("it is a former source with records that were never mirrored")
        } else if deletion.has_foreign_records
            || failures.any(|failure| {
                matches!(failure.error, MirrorError::ForeignWrite | MirrorError::DestinationLogDiverged)
            })
        {
            Some("it has records that did not come from the source")
        } else if self.destination_topic_id.is_none() {
            Some("its topic id is not known")
        } else {
            None
        }
    }
}

impl Link {
    pub fn mirror_or_copy(&self, name: &str) -> Option<&Arc<MirrorTopic>> {
        self.mirrors.get(name).or_else(|| self.kept_copies.get(name))
    }

    /// Returns the mirrors, followed by the retired ones that an operator had asked for.
    pub fn listed_mirrors(&self) -> impl Iterator<Item = &Arc<MirrorTopic>> {
        self.mirrors.values().chain(self.kept_copies.values().filter(|copy| !copy.is_routinely_deleted()))
    }

    /// Returns the mirrors without the copies of deleted topics that a failover has stopped.
    pub fn mirrors_with_source(&self) -> impl Iterator<Item = &Arc<MirrorTopic>> {
        self.mirrors.values().filter(|mirror| mirror.source_deletion.is_none())
    }

    /// Returns the mirror or the kept copy that this source topic has under the default name.
    pub fn copy_of(&self, source_topic: &str) -> Option<&Arc<MirrorTopic>> {
        self.mirror_or_copy(&self.mirror_name(source_topic))
            .filter(|copy| *copy.source_topic == *source_topic)
    }

    /// Returns the copy that has the name which the mirror of this source topic needs.
    pub fn copy_in_place_of(&self, source_topic: &str) -> Option<&Arc<MirrorTopic>> {
        self.mirror_or_copy(&self.mirror_name(source_topic)).filter(|copy| copy.source_deletion.is_some())
    }

    /// Returns the kept copies that a failover of the link opens to clients, because the deletion may be the disaster.
    pub fn copies_to_fail_over(&self) -> impl Iterator<Item = &Arc<MirrorTopic>> {
        self.kept_copies.values().filter(|copy| {
            copy.producer.is_some()
                && copy.stop.is_none()
                && copy.source_deletion.is_some_and(|deletion| !deletion.is_deleting)
        })
    }

    /// Returns false during a pause, and while clients may be using the destination.
    pub fn may_delete_copies(&self) -> bool {
        !self.is_paused() && !self.operations.has_ended_auto_create
    }

    pub fn deletion_command(&self, mirror: &MirrorTopic, step: DeletionStep) -> Action {
        Action::AdvanceDeletion {
            mirror: self.key(&mirror.name),
            source_topic_id: mirror.source_topic_id,
            producer: mirror.producer,
            step,
        }
    }
}
