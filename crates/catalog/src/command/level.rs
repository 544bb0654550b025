//! The command level that each action needs.

use std::collections::BTreeMap;

use super::{Action, CommandError};
use crate::audit::Change;
use crate::cuts::CutStep;
use crate::delay::DELAYED;
use crate::recovery::LinkRecord;
use crate::upgrade::OLDEST_PEER_LEVEL;
use crate::{Catalog, Feature, Link};

impl Action {
    /// Returns the [`crate::fleet::LEVEL`] that a member needs to apply this action, but at least [`OLDEST_PEER_LEVEL`].
    ///
    /// An action needs an arm here if the previous release cannot decode it or would misread it. The cause may be a new
    /// variant of `Action` or of a type inside it, or a new config key. The arm returns the level of a
    /// [`Feature`].
    pub fn level(&self) -> u32 {
        match self.inner() {
            Self::Batch { actions } => actions.iter().map(Self::level).fold(OLDEST_PEER_LEVEL, u32::max),
            Self::RecoverLink { record, .. } if !LinkRecord::is_of_release(record) => {
                Feature::WholeRecords.level()
            }
            Self::PromoteAndBlock { .. }
            | Self::BlockQuietSources { .. }
            | Self::SetDeletionBlocks { .. }
            | Self::RecordDenials { .. }
            | Self::AdvanceHiding { .. }
            | Self::RecordSourceEpochs { .. }
            | Self::EndSourceWatch { .. } => Feature::SafeDefaults.level(),
            Self::RecordLatestTopics { .. }
            | Self::RecordRevocations { .. }
            | Self::KeepUsers { .. }
            | Self::RecordGuests { .. }
            | Self::RecordDelays { .. }
            | Self::RecordJumps { .. }
            | Self::RequestRescue { .. }
            | Self::AdvanceRescue { .. }
            | Self::RecordTransactions { .. }
            | Self::AdvanceSingleReplica { .. }
            | Self::StampRecord { .. }
            | Self::RecordOutdated { .. }
            | Self::RecordProcess { .. }
            | Self::ConfirmLink { .. }
            | Self::RepairPartitions { .. }
            | Self::AdvanceCuts {
                step: CutStep::Enlist(_) | CutStep::Admit(_) | CutStep::Unchecked(_) | CutStep::Join(_),
                ..
            }
            | Self::RecordChange(Change::RecordsReplayed { .. } | Change::ProtectionChanged { .. }) => {
                Feature::SafeDefaults.level()
            }
            Self::RequestOperation { request, .. } if request.needs_safe_defaults() => {
                Feature::SafeDefaults.level()
            }
            _ if self.configs().iter().any(|configs| has_key_of_safe_defaults(configs)) => {
                Feature::SafeDefaults.level()
            }
            _ => OLDEST_PEER_LEVEL,
        }
    }
}

fn has_key_of_safe_defaults(configs: &BTreeMap<String, String>) -> bool {
    configs.contains_key(Link::BLOCK_WRITES_KEY)
        || configs.contains_key(Link::DELETION_DELAY_KEY)
        || configs.contains_key(Link::SINGLE_REPLICA_KEY)
        || configs.get(Link::LOG_START_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case(DELAYED))
}

impl Catalog {
    /// Checks that every member can apply the action. The Raft leader calls this before it proposes a command.
    ///
    /// # Errors
    /// Returns [`CommandError::Illegal`] with the name of a member that must be upgraded first.
    pub fn may_propose(&self, action: &Action) -> Result<(), CommandError> {
        self.check_upgraded(action)?;
        self.check_members_have(action.level())
    }

    /// Leaves out the outdated members, for which [`Self::check_upgraded`] decides.
    fn check_members_have(&self, level: u32) -> Result<(), CommandError> {
        match self.nodes.values().find(|node| !node.is_outdated() && node.level < level) {
            None => Ok(()),
            Some(node) => Err(CommandError::Illegal(format!(
                "node '{}' runs a version of lockstep that does not support this operation: upgrade it first",
                node.name
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Node, NodeId};

    #[test]
    fn a_newer_command_waits_for_a_member_of_the_previous_release() {
        let node = |name: &str, level| Node { name: name.into(), level, ..Node::default() };
        let nodes =
            [(NodeId(1), node("new", OLDEST_PEER_LEVEL + 1)), (NodeId(2), node("old", OLDEST_PEER_LEVEL))];
        let mut catalog = Catalog { nodes: nodes.into(), ..Catalog::default() };
        assert_eq!(catalog.check_members_have(OLDEST_PEER_LEVEL), Ok(()));
        let refusal = catalog.check_members_have(OLDEST_PEER_LEVEL + 1).expect_err("too early");
        assert!(refusal.to_string().starts_with("node 'old' runs a version"), "{refusal}");
        catalog.nodes.remove(&NodeId(2));
        assert_eq!(catalog.check_members_have(OLDEST_PEER_LEVEL + 1), Ok(()));
    }
}
