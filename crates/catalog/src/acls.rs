//! The state that a link's ACL sync stores in the catalog. Kafka does not record who created an ACL, or that
//! a topic was once a mirror.
//!
//! The sync records an ACL before it writes the ACL, so a crash between the two steps cannot leave an
//! untracked ACL at the destination. When a broker rejects an ACL, its record is removed, because another
//! client may create that ACL later.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::stop::StopKind;

/// The maximum number of changes in one command.
pub const ACL_CHANGES_MAX: usize = 1_000;
/// The maximum number of ACLs recorded for one link.
pub const ACLS_MAX: usize = 20_000;
/// The maximum length of an ACL's resource name, principal or host. Topic names have up to 249 bytes, and
/// certificate names a few hundred.
pub const ACL_NAME_BYTES_MAX: usize = 1_024;
/// The maximum number of stopped and deleted mirrors that one link records by name. The limit amounts to a
/// few megabytes.
pub const STOPPED_MAX: usize = 20_000;

/// An ACL binding, with the numeric codes of the Kafka protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclBinding {
    pub resource_type: i8,
    pub pattern_type: i8,
    pub resource_name: Arc<str>,
    pub principal: Arc<str>,
    pub host: Arc<str>,
    pub operation: i8,
    pub permission: i8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclState {
    /// The ACL was absent and the sync was about to write it. The outcome is unknown, so this state does not
    /// justify a deletion.
    Intended,
    /// Lockstep created the ACL at the destination: the ACL was absent, and a broker accepted the request.
    Written,
    /// The source has the ACL and the destination does not. Either the ACL waits for a mirror to stop, or it
    /// is a DENY that cannot be written. It is recorded because a failover cannot query the source.
    Withheld,
}

/// The ACL sync state of one link. The catalog never stores an empty record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRecord {
    pub acls: BTreeMap<AclBinding, AclState>,
    /// The topics whose mirrors were deleted after they had stopped, with the kind of stop. These topics now
    /// belong to the destination. A topic whose source has become its mirror counts as promoted.
    pub stopped: BTreeMap<Arc<str>, StopKind>,
    /// The number of stopped and deleted mirrors that did not fit into `stopped`.
    pub stopped_unnamed: u64,
    /// The time of the source read that this record is based on, in milliseconds since 1970.
    pub as_of_ms: i64,
}

/// A change to the recorded state of one ACL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclChange {
    pub acl: AclBinding,
    /// The state that the proposer saw. The change is rejected if the ACL has neither this state nor the new
    /// one.
    pub expected: Option<AclState>,
    /// The new state. `None` removes the ACL from the record.
    pub state: Option<AclState>,
}

impl AclBinding {
    pub fn is_bounded(&self) -> bool {
        [&self.resource_name, &self.principal, &self.host].iter().all(|name| name.len() <= ACL_NAME_BYTES_MAX)
    }

    /// Returns true if the ACL is a literal ACL for exactly this topic.
    pub fn is_literal_for(&self, topic: &str) -> bool {
        const TOPIC: i8 = 2;
        const LITERAL: i8 = 3;
        (self.resource_type, self.pattern_type) == (TOPIC, LITERAL) && &*self.resource_name == topic
    }
}

impl AclRecord {
    /// Returns the ACLs that this link has written, or may have written, at the destination.
    pub fn written(&self) -> impl Iterator<Item = &AclBinding> {
        self.acls.iter().filter(|(_, state)| **state != AclState::Withheld).map(|(acl, _)| acl)
    }

    /// Forgets as many ACLs of stopped and deleted mirrors as exceed [`ACLS_MAX`], so that they never keep a
    /// running mirror from getting its ACLs.
    pub(crate) fn make_room(&mut self) {
        let excess = self.acls.len().saturating_sub(ACLS_MAX);
        let is_of_stopped = |acl: &&AclBinding| {
            acl.is_literal_for(&acl.resource_name) && self.stopped.contains_key(&acl.resource_name)
        };
        let forgotten: Vec<AclBinding> = self.written().filter(is_of_stopped).take(excess).cloned().collect();
        for acl in &forgotten {
            self.acls.remove(acl);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.acls.is_empty() && self.stopped.is_empty() && self.stopped_unnamed == 0
    }
}
