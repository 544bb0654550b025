//! The work for one group at the destination, and its result.

use std::collections::BTreeSet;

use data_path::status::problem::Problem;
use kafka::ErrorCode;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets, OffsetQuery};
use offset_rules::owed::StoredOffsets;
use offset_rules::plan::{CommitPlan, Limits, Rules, Targets};

pub struct GroupJob {
    pub group: String,
    pub work: GroupWork,
}

impl GroupJob {
    pub fn query(&self) -> OffsetQuery<'_> {
        let partitions = match &self.work {
            GroupWork::Follow(targets, ..) => targets.keys().collect(),
            GroupWork::Remove(positions) => positions.keys().collect(),
            GroupWork::Stop(work) => {
                let partitions: BTreeSet<_> = work.targets.keys().chain(work.stored.partitions()).collect();
                partitions.into_iter().collect()
            }
        };
        OffsetQuery { group: &self.group, partitions: Some(partitions) }
    }
}

pub enum GroupWork {
    Follow(Targets, Rules, Limits),
    /// Remove these positions, unless they have changed.
    Remove(GroupOffsets),
    Stop(StopWork),
}

/// The work of [`GroupWork::Follow`], together with the offsets that a stop has found in the catalog.
#[derive(Clone)]
pub struct StopWork {
    pub targets: Targets,
    pub rules: Rules,
    pub limits: Limits,
    pub stored: StoredOffsets,
}

impl StopWork {
    /// Applies newer limits where they allow more.
    pub fn raise_limits(&mut self, mut newer: Limits) {
        let offset = |limit: &Option<GroupOffset>| limit.as_ref().map(|limit| limit.offset);
        self.limits.retain(|at, limit| {
            let Some(new) = newer.remove(at) else { return false };
            if offset(&new) > offset(limit) {
                *limit = new;
            }
            true
        });
    }
}

/// The result for one group.
pub struct GroupResult {
    pub group: String,
    /// `None` if the group's positions could not be read.
    pub plan: Option<CommitPlan>,
    /// True if the coordinator does not let a commit set its retention time.
    pub expires_early: bool,
    pub outcome: Result<(), GroupCommitError>,
    /// The positions on which the plan is based.
    pub found: GroupOffsets,
    /// The partitions that the coordinator has accepted, also if it has rejected others.
    pub committed: BTreeSet<TopicPartition>,
    /// The error code behind the outcome, if the coordinator sent one.
    pub rejection: Option<ErrorCode>,
}

impl GroupResult {
    pub fn unread(group: &str, error: GroupCommitError) -> Self {
        Self {
            group: group.to_owned(),
            plan: None,
            expires_early: false,
            outcome: Err(error),
            found: GroupOffsets::new(),
            committed: BTreeSet::new(),
            rejection: None,
        }
    }
}

pub enum GroupCommitError {
    InUse,
    /// The gate was closed, because this node may not commit for the mirror at the moment.
    NotSent,
    Failed(Problem),
}
