//! Decides whether a stop may still commit an offset that it read earlier. The module does no I/O.

use std::collections::BTreeMap;

use catalog::positions::Fingerprint;
use catalog::restored_offsets::RestoredOffset;
use catalog::unfinished::OwedOffset;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::ledger::fingerprint;
use crate::plan::CommitPlan;
use crate::restored::{RestoreStep, next_step};

/// The value of [`OwedOffset::replaces`] if the destination's position was not known. It equals no commit.
pub const UNKNOWN: Fingerprint = Fingerprint::FOREIGN;

/// Identifies a commit. A consumer's commit of the same offset differs from Lockstep's by its leader epoch.
pub fn identity(found: &GroupOffset) -> Fingerprint {
    match found.has_leader_epoch {
        true => Fingerprint::new(found.offset, &format!("{}\0with a leader epoch", found.metadata)),
        false => fingerprint(found),
    }
}

pub fn owe(position: &GroupOffset, replaces: Option<Fingerprint>) -> OwedOffset {
    OwedOffset { offset: position.offset, metadata: position.metadata.clone(), replaces, is_restored: false }
}

/// The offsets of one group that come from the catalog. An offset that was just read at the source goes before them.
#[derive(Clone, Default)]
pub struct StoredOffsets {
    pub owed: BTreeMap<TopicPartition, OwedOffset>,
    /// The offsets from before a restore, within the topic's log.
    pub restored: BTreeMap<TopicPartition, RestoredOffset>,
    /// True if the link syncs the group.
    pub is_synced: bool,
}

impl StoredOffsets {
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.owed.keys().chain(self.restored.keys())
    }

    pub fn is_restored(&self, at: &TopicPartition) -> bool {
        self.restored.contains_key(at) || self.owed.get(at).is_some_and(|owed| owed.is_restored)
    }

    /// Returns a position that an ordered link has released, as it has every owed offset.
    pub fn released(&self, at: &TopicPartition) -> Option<GroupOffset> {
        self.owed.get(at).map(|owed| GroupOffset::new(owed.offset, &owed.metadata))
    }

    /// Adds the commits for the partitions that the plan for `targets` does not cover. `is_own` recognises Lockstep's commits.
    pub fn add_to(
        &self,
        plan: &mut CommitPlan,
        targets: &GroupOffsets,
        at_destination: &GroupOffsets,
        is_own: impl Fn(&TopicPartition, &GroupOffset) -> bool,
    ) {
        for (at, owed) in &self.owed {
            if targets.contains_key(at) {
                continue;
            }
            let found = at_destination.get(at);
            match decide(owed, found, found.is_some_and(|found| is_own(at, found))) {
                Decision::Commit => {
                    drop(plan.commits.insert(at.clone(), GroupOffset::new(owed.offset, &owed.metadata)))
                }
                Decision::Leave => {}
                Decision::Report => drop(plan.undecided.insert(at.clone())),
            }
        }
        for (at, saved) in &self.restored {
            if next_step(saved, at_destination.get(at).map(|found| found.offset), self.is_synced)
                != RestoreStep::Done
            {
                plan.commits
                    .entry(at.clone())
                    .or_insert_with(|| GroupOffset::new(saved.offset, &saved.metadata));
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Commit,
    /// The group has the offset, or a client has changed its position since.
    Leave,
    /// The position stays, although it may be an older commit of Lockstep.
    Report,
}

fn decide(owed: &OwedOffset, found: Option<&GroupOffset>, is_own: bool) -> Decision {
    let is_unknown = owed.replaces == Some(UNKNOWN);
    let Some(found) = found else {
        // A known position that is gone was deleted by an operator.
        return if owed.replaces.is_none() || is_unknown { Decision::Commit } else { Decision::Leave };
    };
    if found.offset == owed.offset && found.metadata == owed.metadata {
        Decision::Leave
    } else if owed.replaces == Some(identity(found)) || (is_own && found.offset < owed.offset) {
        Decision::Commit
    } else if is_unknown && !is_own && !found.has_leader_epoch {
        Decision::Report
    } else {
        Decision::Leave
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::owed::Decision::{Commit, Leave, Report};

    fn at(offset: i64) -> GroupOffset {
        GroupOffset::new(offset, "")
    }

    /// The destination has no offset, 20, 20 from a consumer, 0, the owed 50, and 70.
    fn decisions(replaces: Option<Fingerprint>) -> [Decision; 6] {
        let by_consumer = GroupOffset { has_leader_epoch: true, ..at(20) };
        [None, Some(at(20)), Some(by_consumer), Some(at(0)), Some(at(50)), Some(at(70))]
            .map(|found| decide(&owe(&at(50), replaces), found.as_ref(), false))
    }

    #[test]
    fn an_owed_offset_replaces_only_the_position_that_the_stop_knew() {
        assert_eq!(decisions(None), [Commit, Leave, Leave, Leave, Leave, Leave]);
        assert_eq!(decisions(Some(identity(&at(20)))), [Leave, Commit, Leave, Leave, Leave, Leave]);
        assert_eq!(decisions(Some(identity(&at(70)))), [Leave, Leave, Leave, Leave, Leave, Commit]);
        assert_eq!(decisions(Some(UNKNOWN)), [Commit, Report, Leave, Report, Leave, Report]);
    }

    #[test]
    fn another_commit_of_lockstep_is_only_moved_forward() {
        let owed = owe(&at(50), Some(identity(&at(20))));
        assert_eq!([30, 60].map(|offset| decide(&owed, Some(&at(offset)), true)), [Commit, Leave]);
    }
}
