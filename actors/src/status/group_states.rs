//! The states of consumer groups that only the owner of a mirror knows, because it knows Lockstep's latest commits.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The maximum number of groups that a node reports in one state. A comparison of offsets lists no more rows.
const GROUPS_MAX: usize = 1_000;

/// The groups of one link, by their ids at the destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStates {
    /// The groups with a position that is ahead of the source and is not rewound.
    pub ahead: BTreeSet<String>,
    /// True if `ahead` may be incomplete.
    pub has_more_ahead: bool,
    /// The groups with a position that the policy keeps behind the source.
    pub behind: BTreeSet<String>,
    /// The groups with a recently synced position that the source no longer has.
    pub obsolete: BTreeSet<String>,
}

impl GroupStates {
    pub fn is_ahead(&self, group: &str) -> bool {
        self.has_more_ahead || self.ahead.contains(group)
    }

    pub fn merge(&mut self, other: Self) {
        self.ahead.extend(other.ahead);
        self.has_more_ahead |= other.has_more_ahead;
        self.behind.extend(other.behind);
        self.obsolete.extend(other.obsolete);
    }

    pub(crate) fn bounded(self) -> Self {
        let first = |groups: BTreeSet<String>| groups.into_iter().take(GROUPS_MAX).collect();
        Self {
            has_more_ahead: self.has_more_ahead || self.ahead.len() > GROUPS_MAX,
            ahead: first(self.ahead),
            behind: first(self.behind),
            obsolete: first(self.obsolete),
        }
    }
}
