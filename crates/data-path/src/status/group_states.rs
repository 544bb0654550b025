//! The states of consumer groups that only the owner of a mirror knows, because it knows Lockstep's latest commits.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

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
    /// The groups in which another client's offset was above the source's at the last successful read.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipping: BTreeSet<String>,
    /// The groups with a position that the policy keeps behind the source.
    pub behind: BTreeSet<String>,
    /// The groups with a recently synced position that the source no longer has.
    pub obsolete: BTreeSet<String>,
    /// The time at which the source had the synced offsets of a link that orders them.
    #[serde(skip)]
    pub synced_at: Option<Instant>,
    /// The time since `synced_at`, at the moment of the status request.
    pub age_ms: Option<i64>,
    /// True if a node has not released any offsets yet.
    pub is_age_unknown: bool,
    /// The time for which only open source transactions have held the offsets back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction_wait_ms: Option<i64>,
}

impl GroupStates {
    pub fn is_ahead(&self, group: &str) -> bool {
        self.has_more_ahead || self.ahead.contains(group)
    }

    pub fn merge(&mut self, other: Self) {
        self.ahead.extend(other.ahead);
        self.has_more_ahead |= other.has_more_ahead;
        self.skipping.extend(other.skipping);
        self.behind.extend(other.behind);
        self.obsolete.extend(other.obsolete);
        self.age_ms = self.age_ms.max(other.age_ms);
        self.is_age_unknown |= other.is_age_unknown;
        self.transaction_wait_ms = self.transaction_wait_ms.max(other.transaction_wait_ms);
    }

    pub(crate) fn with_current_age(self) -> Self {
        Self { age_ms: self.synced_at.map(|at| at.elapsed().as_millis() as i64), ..self }
    }

    pub(crate) fn bounded(self) -> Self {
        let first = |groups: BTreeSet<String>| groups.into_iter().take(GROUPS_MAX).collect();
        Self {
            has_more_ahead: self.has_more_ahead || self.ahead.len() > GROUPS_MAX,
            ahead: first(self.ahead),
            skipping: first(self.skipping),
            behind: first(self.behind),
            obsolete: first(self.obsolete),
            ..self
        }
    }
}
