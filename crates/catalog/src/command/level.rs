//! The command level that each action needs.

use super::{Action, CommandError};
use crate::link_operation::{OperationStep, ReverseMirror};
use crate::recovery::LinkRecord;
use crate::risks::RiskKind;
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
            Self::RecordKeptStarts { .. } | Self::RecordSightings { .. } => Feature::Homes.level(),
            Self::RecordOwnResources { .. } | Self::RecordOwnReaders { .. } => Feature::Homes.level(),
            Self::RecoverLink { record, .. } if LinkRecord::has_current_format(record) => {
                Feature::Homes.level()
            }
            Self::SetOwnKeys { .. } | Self::RecordAbandonedOffsets { .. } => Feature::Homes.level(),
            Self::RecordShareGroups { .. } | Self::RecordAccess { .. } => Feature::Homes.level(),
            Self::RecordRisks { changes, .. }
                if changes.iter().any(|change| change.kind >= RiskKind::FIRST_OF_LEVEL_22) =>
            {
                Feature::Homes.level()
            }
            Self::AdvancePadding { .. } => Feature::HistorySkips.level(),
            Self::RequestOperation { request, .. } if request.skips_history() => {
                Feature::HistorySkips.level()
            }
            Self::AdvanceOperation { step: OperationStep::Failback(mirrors), .. }
                if mirrors.iter().any(|(_, mirror)| matches!(mirror, ReverseMirror::Empty(..))) =>
            {
                Feature::HistorySkips.level()
            }
            _ if self.sets_key(Link::ACCEPTED_DIFFERENCES_KEY) => Feature::Homes.level(),
            _ => OLDEST_PEER_LEVEL,
        }
    }

    fn sets_key(&self, key: &str) -> bool {
        self.configs().iter().any(|configs| configs.contains_key(key))
    }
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

    #[test]
    fn differences_in_access_and_their_key_wait_for_every_member() {
        let link = || crate::LinkId("l".into());
        let alter = |key: &str| Action::AlterLinkConfigs {
            link: link(),
            expected: [].into(),
            configs: [(key.to_owned(), "User:a".to_owned())].into(),
        };
        let risk = |kind| Action::RecordRisks {
            link: link(),
            changes: vec![crate::risks::RiskChange::of_link(kind, None)],
        };
        let record = Action::RecordAccess { link: link(), differences: Default::default() };
        for action in [alter(Link::ACCEPTED_DIFFERENCES_KEY), risk(RiskKind::AccessLost), record] {
            assert_eq!(action.level(), 22, "{action:?}");
        }
        for action in [alter("acl.sync.accepted.readers"), risk(RiskKind::GroupsHidden)] {
            assert_eq!(action.level(), OLDEST_PEER_LEVEL, "{action:?}");
        }
    }
}
