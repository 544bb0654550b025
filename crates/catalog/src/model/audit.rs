//! The audit trail: the changes that callers of the API requested, and the attempts that the API refused.
//!
//! The trail's events take their numbers from [`crate::events::Events`], but each kind has its own list.
//! Automatic events therefore never displace a requested change, and refusals displace only other refusals.
//! No type here holds the value of a config or any other secret.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Feature;
use crate::command::Action;
use crate::events::{Event, LinkName, truncate_message};
use crate::model::{Catalog, NodeId};

/// The maximum number of requested changes in the trail.
pub const CHANGES_MAX: usize = 1_000;
/// The maximum number of events in each of the two lists of refusals.
pub const REFUSALS_MAX: usize = 100;
/// The maximum number of entries in [`Action::RecordRefusals`].
pub const REFUSALS_PER_COMMAND_MAX: usize = 50;
/// The maximum number of config keys that one event names.
pub const CONFIG_NAMES_MAX: usize = 50;

/// The retained events of each kind, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditTrail {
    /// The events that requests caused. The fleet's list of newest events has them too.
    pub changes: VecDeque<Arc<Event>>,
    /// The refusals of callers that have a valid key.
    pub refusals: VecDeque<Arc<Event>>,
    /// The refusals of all other callers. Anyone who reaches the API can fill this list.
    pub anonymous_refusals: VecDeque<Arc<Event>>,
}

impl AuditTrail {
    /// Returns the events of all lists, in no particular order.
    pub fn events(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.changes.iter().chain(&self.refusals).chain(&self.anonymous_refusals)
    }
}

/// A change that is not a change in the status of a link, a mirror topic or a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    ClusterCreated {
        cluster: Arc<str>,
        configs: ConfigNames,
    },
    ClusterUpdated {
        cluster: Arc<str>,
        configs: ConfigNames,
    },
    ClusterDeleted {
        cluster: Arc<str>,
    },
    LinkConfigsChanged {
        link: LinkName,
        configs: ConfigNames,
    },
    /// A consumer group follows the source again.
    GroupReset {
        link: LinkName,
        group: Arc<str>,
    },
    /// The destination topic is to be deleted together with its mirror.
    TopicDeletionRequested {
        link: LinkName,
        topic: Arc<str>,
    },
    JoinTokenCreated {
        /// The public part of the token.
        id: Arc<str>,
        expires_ms: i64,
    },
    AuthorityAdded {
        fingerprint: Arc<str>,
    },
    AuthorityRemoved {
        fingerprint: Arc<str>,
    },
    /// The fleet has a new key for stored secrets.
    SecretKeyRotated,
    RelayCreated {
        relay: Arc<str>,
    },
    RelayDeleted {
        relay: Arc<str>,
    },
    /// `doctor --trial` is about to create, write and delete a scratch topic at the cluster.
    TrialRequested {
        cluster: Arc<str>,
    },
    /// An operator has dismissed the risk `FOREIGN_CONFIG` of a mirror topic.
    ForeignConfigDismissed {
        link: LinkName,
        topic: Arc<str>,
    },
    /// An operator has started or cancelled an operation on a whole link.
    OperationRequested {
        link: LinkName,
        description: Arc<str>,
    },
    /// An operator has cleared one config override of a mirror topic, or all of them.
    OverridesCleared {
        link: LinkName,
        topic: Arc<str>,
        key: Option<String>,
    },
    /// An operator has asked for the offsets that a group committed at the source after a promotion.
    LateGroupSynced {
        link: LinkName,
        group: Arc<str>,
    },
    // Level 23 from here on. Only a request causes the first of these.
    RecordsReplayed {
        cluster: Arc<str>,
        topic: Arc<str>,
    },
    /// The source has begun to delete records that the mirror keeps for the link's delay.
    DeletionDelayed {
        link: LinkName,
        topic: Arc<str>,
        cause: Arc<str>,
    },
    DelayEnded {
        link: LinkName,
        topic: Arc<str>,
    },
    /// A group's offsets at the source have moved as they do in a reset.
    GroupJumped {
        link: LinkName,
        description: Arc<str>,
    },
    OperationEnded {
        link: LinkName,
        end: crate::milestones::OperationEnd,
    },
    /// `risks` lists the codes of the link's risks.
    ProtectionChanged {
        link: LinkName,
        level: Arc<str>,
        risks: Arc<str>,
    },
}

impl Change {
    /// Truncates the text that the API does not limit to the length of a name.
    pub(crate) fn bounded(self) -> Self {
        match self {
            Self::GroupReset { link, group } => Self::GroupReset { link, group: truncate_message(&group) },
            Self::LateGroupSynced { link, group } => {
                Self::LateGroupSynced { link, group: truncate_message(&group) }
            }
            Self::ProtectionChanged { link, level, risks } => Self::ProtectionChanged {
                link,
                level: truncate_message(&level),
                risks: truncate_message(&risks),
            },
            other => other,
        }
    }
}

/// The names of the config keys that a request set, changed or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigNames {
    /// The first [`CONFIG_NAMES_MAX`] names in alphabetical order.
    pub names: Vec<Arc<str>>,
    /// The number of further names.
    pub more: u64,
}

impl ConfigNames {
    /// Returns the keys whose values differ, except for `ignored`. Returns `None` if there are none.
    pub(crate) fn between(
        before: &BTreeMap<String, String>,
        after: &BTreeMap<String, String>,
        ignored: Option<&str>,
    ) -> Option<Self> {
        let keys = before.keys().chain(after.keys()).map(String::as_str);
        let changed: BTreeSet<&str> =
            keys.filter(|key| before.get(*key) != after.get(*key) && Some(*key) != ignored).collect();
        (!changed.is_empty()).then(|| Self::of(changed.into_iter()))
    }

    pub(crate) fn of<'a>(keys: impl ExactSizeIterator<Item = &'a str>) -> Self {
        let more = keys.len().saturating_sub(CONFIG_NAMES_MAX) as u64;
        Self { names: keys.take(CONFIG_NAMES_MAX).map(truncate_message).collect(), more }
    }
}

/// Equal attempts at a change that one node refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedAttempts {
    /// The name of the caller's key. `None` if the caller had no valid key.
    pub key: Option<Arc<str>>,
    /// `None` if the node received too many different requests and only counted these attempts.
    pub request: Option<RefusedRequest>,
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedRequest {
    pub method: Arc<str>,
    /// The path, without the query.
    pub path: Arc<str>,
    /// The HTTP status of the response.
    pub status: u16,
    /// The IP address from which the connection came.
    pub peer: Option<Arc<str>>,
}

impl RefusedAttempts {
    /// Truncates every text.
    pub(crate) fn bounded(self) -> Self {
        let request = self.request.map(|request| RefusedRequest {
            method: truncate_message(&request.method),
            path: truncate_message(&request.path),
            status: request.status,
            peer: request.peer.as_deref().map(truncate_message),
        });
        Self { key: self.key.as_deref().map(truncate_message), request, count: self.count }
    }
}

impl Catalog {
    /// Returns true if every member keeps an audit trail. Without members, `level` returns this build's own
    /// level, which the fleet has not agreed on.
    pub(crate) fn keeps_audit_trail(&self) -> bool {
        !self.nodes.is_empty() && self.supports(Feature::AuditTrail)
    }

    /// Wraps `action` as a request that `via_node` received with the named key. The key and the note are left
    /// out while any member keeps no audit trail, so that such a member can decode the removal of a node.
    pub fn audited_request(
        &self,
        via_node: NodeId,
        key: Option<Arc<str>>,
        note: Option<Change>,
        action: Action,
    ) -> Action {
        match self.keeps_audit_trail() && (key.is_some() || note.is_some()) {
            true => Action::AuditedRequest { via_node, key, note, action: Box::new(action) },
            false => Action::OperatorRequest { via_node, action: Box::new(action) },
        }
    }
}

/// Appends an event to a list that keeps the newest `len_max` events.
pub(crate) fn push_bounded(list: &mut VecDeque<Arc<Event>>, event: Arc<Event>, len_max: usize) {
    if list.len() >= len_max {
        list.pop_front();
    }
    list.push_back(event);
}
