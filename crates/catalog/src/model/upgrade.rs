//! The rule for a fleet that still has a member of a release before the previous one (ADR 6).
//!
//! This build has no code for working beside such an *outdated* member. Its node votes and records its start, and
//! does nothing else until every outdated member has been upgraded or removed.

use crate::command::{Action, CommandError};
use crate::fleet::Node;
use crate::model::Catalog;

/// The oldest [command level](crate::fleet::LEVEL) that may run beside this build.
pub const OLDEST_PEER_LEVEL: u32 = 22;
/// The release with [`OLDEST_PEER_LEVEL`].
const OLDEST_PEER_VERSION: &str = "0.5.0";

impl Node {
    /// Returns true if this build cannot work beside the build with which the node last started.
    pub fn is_outdated(&self) -> bool {
        self.level < OLDEST_PEER_LEVEL
    }
}

impl Catalog {
    /// Returns a message that names the outdated members and says what to do, or `None` if there are none.
    pub fn upgrade_notice(&self) -> Option<String> {
        let outdated = self.nodes.values().filter(|node| node.is_outdated());
        let mut names: Vec<&str> = outdated.map(|node| &*node.name).collect();
        names.sort_unstable();
        let (subject, name) = match names[..] {
            [] => return None,
            [name] => (format!("node '{name}'"), name),
            _ => (format!("nodes '{}'", names.join("', '")), "NAME"),
        };
        Some(format!(
            "{subject} last ran a version before {OLDEST_PEER_VERSION}, so the upgraded nodes mirror nothing and \
             refuse changes. Mirroring is interrupted until you upgrade the remaining nodes, and an upgraded node \
             cannot be downgraded. If a node is permanently lost, run 'lockstep node remove {name} --lost'. The \
             regular way from such a version is to go through {OLDEST_PEER_VERSION}, or to stop all nodes before \
             the upgrade"
        ))
    }

    /// Checks that the fleet has no outdated member, unless the action is one that completes the upgrade. Every
    /// release can decode those actions.
    ///
    /// # Errors
    /// Returns [`CommandError::Illegal`] with the [notice](Self::upgrade_notice).
    pub fn check_upgraded(&self, action: &Action) -> Result<(), CommandError> {
        match action.inner() {
            Action::RecordStart { .. } | Action::RemoveNode { .. } => Ok(()),
            _ => self.upgrade_notice().map_or(Ok(()), |notice| Err(CommandError::Illegal(notice))),
        }
    }
}
