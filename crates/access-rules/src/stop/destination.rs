//! The destination's ACLs as one attempt of a stop has read and changed them.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::acls::Acl;
use kafka::authorizer::host;

use crate::grants::applying_to;

/// The reason why each ACL was refused.
pub type Refusals = BTreeMap<Acl, String>;

#[derive(Default)]
pub struct KnownAcls {
    /// False if the destination has refused to list its ACLs.
    pub is_listed: bool,
    pub acls: BTreeSet<Acl>,
    pub refusals: Refusals,
    pub ignores_ranges: bool,
    /// True if the destination admits Lockstep to a topic only for as long as the topic has no ACL.
    pub relies_on_open_default: bool,
}

impl KnownAcls {
    pub fn has_no_acl(&self, topic: &str) -> bool {
        applying_to(&self.acls, topic).is_empty()
    }

    /// Returns true if the topic's first ACL would lock Lockstep out.
    pub fn must_stay_open(&self, topic: &str) -> bool {
        self.relies_on_open_default && self.has_no_acl(topic)
    }

    pub fn ignores(&self, acl: &Acl) -> bool {
        self.ignores_ranges && host::is_range(&acl.host)
    }
}
