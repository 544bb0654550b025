//! The two ways to stop a mirror. A promotion first catches up with the source, and a failover stops
//! immediately. Both are final once the fence is requested.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::failback::Failback;
use crate::model::MirrorStatus;

/// The beginnings of the remarks that have a [`RemarkSubject`]. They are stored, so they must not change.
pub const SHARE_GROUPS: &str = "share groups are not synced";
pub const RECORDED_ACLS: &str = "ACLs were written from the catalog's record";
pub const RECORDED_CONFIGS: &str = "the source's configs could not be read";

/// What a stop's remark is about, if that decides how it is rated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemarkSubject {
    ShareGroups,
    RecordedAcls,
    RecordedConfigs,
}

impl RemarkSubject {
    pub fn of(remark: &str) -> Option<Self> {
        [
            (SHARE_GROUPS, Self::ShareGroups),
            (RECORDED_ACLS, Self::RecordedAcls),
            (RECORDED_CONFIGS, Self::RecordedConfigs),
        ]
        .into_iter()
        .find_map(|(start, subject)| remark.starts_with(start).then_some(subject))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopKind {
    Promote,
    FailOver,
}

/// The state of a stop that is in progress or complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub kind: StopKind,
    pub requested_at_ms: i64,
    /// The status before the stop. It is restored if the promotion is cancelled.
    pub before: MirrorStatus,
    /// The time from which the owners must stop and the producer identity may be fenced. `None` while a
    /// promotion is catching up, which is the only time at which it can be cancelled, and while a failover
    /// lands on a cut.
    pub fenced_at_ms: Option<i64>,
    /// The final offsets, indexed by partition. Empty until the mirror is STOPPED.
    pub ends: Vec<StoppedPartition>,
    /// Messages for the operator about problems that the stop could not resolve.
    pub remarks: Vec<Arc<str>>,
    /// The reversal to start in the command that completes the promotion.
    pub reversal: Option<Arc<Failback>>,
    /// True if the stop was requested as a part of a wave.
    pub is_wave: bool,
}

/// The offsets at which mirroring of a partition ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedPartition {
    /// The offset after the last mirrored record.
    pub records_end: i64,
    /// The offset of the first record that clients write. A fence uses one or more offsets before it.
    pub log_end: i64,
    /// The source's last known log end offset. `None` if the source did not respond.
    pub source_end: Option<i64>,
}

impl StoppedPartition {
    /// Returns true if the source ends before the mirrored records, so that it has lost some of them.
    pub fn is_ahead(&self) -> bool {
        self.source_end.is_some_and(|source_end| source_end < self.records_end)
    }

    /// Returns the number of source offsets that were not mirrored, or `None` if the source did not respond.
    pub fn lost(&self) -> Option<i64> {
        self.source_end.map(|end| end.saturating_sub(self.records_end).max(0))
    }
}

/// Returns the number of unmirrored offsets over all partitions, or `None` if it is unknown for any
/// partition.
pub fn total_lost(ends: &[StoppedPartition]) -> Option<i64> {
    ends.iter().try_fold(0, |lost: i64, end| Some(lost.saturating_add(end.lost()?)))
}

impl crate::MirrorTopic {
    /// Returns true if a promotion has stopped the mirror.
    pub fn is_promoted(&self) -> bool {
        self.status == MirrorStatus::Stopped
            && self.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::Promote)
    }

    pub fn is_promoted_in_wave(&self) -> bool {
        self.is_promoted() && self.stop.as_ref().is_some_and(|stop| stop.is_wave)
    }

    /// Works like [`total_lost`], but counts only from the source's log start.
    pub fn lacking_at(&self, ends: &[StoppedPartition]) -> Option<i64> {
        let mut each = self.partitions.iter().zip(ends).map(|(partition, end)| partition.lacking_at(end));
        each.try_fold(0, |sum: i64, lacking| Some(sum.saturating_add(lacking?)))
    }
}
