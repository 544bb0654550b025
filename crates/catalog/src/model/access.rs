//! The users who would fare differently at a link's destination (ADR 33). The link's manager compares the clusters, and
//! the catalog keeps the result, because nobody can compare them during an outage.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::ACL_NAME_BYTES_MAX;
use crate::risks::shorten;
use crate::{Link, Outcome};

/// The maximum number of users in each list. The others are only counted.
pub const USERS_MAX: usize = 100;
/// A link with more users than this to list in [`Link::kept_users`] keeps all.
pub const KEPT_USERS_MAX: usize = 1_000;
/// A difference that concerns more mirrors than this counts for all of them.
pub const TOPICS_MAX: usize = 20;
/// The maximum length of a difference's description, which names a few resources.
const DETAIL_BYTES_MAX: usize = 400;

/// The difference of one user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccessDifference {
    /// `User:*` stands for the users whom no ACL names.
    pub principal: Arc<str>,
    /// A phrase for the operator that does not name the user.
    pub detail: Arc<str>,
    /// The mirrors whose stop the difference concerns. `None` stands for all.
    pub topics: Option<BTreeSet<Arc<str>>>,
}

impl AccessDifference {
    pub fn new(principal: &str, detail: &str, topics: BTreeSet<Arc<str>>) -> Self {
        Self {
            principal: shorten(principal, ACL_NAME_BYTES_MAX),
            detail: shorten(detail, DETAIL_BYTES_MAX),
            topics: (topics.len() <= TOPICS_MAX).then_some(topics),
        }
    }

    pub fn concerns(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        self.topics.as_ref().is_none_or(|topics| topics.iter().any(|topic| is_meant(topic)))
    }
}

/// At most [`USERS_MAX`] differences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferenceList {
    pub listed: Vec<AccessDifference>,
    /// The number of further users whom the operator had not accepted by name. They concern every mirror.
    pub unlisted: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessDifferences {
    /// The users of the source topics whom the destination would refuse after a stop.
    pub refused: DifferenceList,
    /// The users whom the destination's own ACLs allow to write to a running mirror.
    pub writers: DifferenceList,
}

/// The result of a link's last comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedAccess {
    pub differences: Arc<AccessDifferences>,
    /// The time of the result's last change, in milliseconds since 1970.
    pub at_ms: i64,
}

impl Link {
    /// The config key that names the users whose differences do not lower the protection.
    pub const ACCEPTED_DIFFERENCES_KEY: &str = "acl.sync.accepted.differences";

    /// The config key that names the users who may read a mirror although its source refuses them.
    pub const ACCEPTED_READERS_KEY: &str = "acl.sync.accepted.readers";

    /// Returns true if the upgrade must not take the user's access away.
    pub fn keeps_access_of(&self, principal: &str) -> bool {
        self.kept_users.as_ref().is_none_or(|users| users.contains(principal))
    }

    /// Sets [`Self::kept_users`] once.
    pub(crate) fn keep_users(&mut self, users: BTreeSet<Arc<str>>) -> Outcome {
        if self.kept_users.is_some() || users.len() > KEPT_USERS_MAX {
            return Outcome::Unchanged;
        }
        self.kept_users = Some(users);
        Outcome::Done
    }

    /// Replaces the differences. A dry run calls this on its own copy of the link.
    pub fn record_access(&mut self, differences: AccessDifferences, at_ms: i64) -> Outcome {
        if *self.access.differences == differences {
            return Outcome::Unchanged;
        }
        self.access = RecordedAccess { differences: Arc::new(differences), at_ms };
        Outcome::Done
    }
}
