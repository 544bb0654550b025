//! Finds the users who may work at the destination, because a topic of theirs has stopped there (ADR 10).
//!
//! The source's ACLs no longer say what those users need. Its operator may be tidying up after the move, or the list may have
//! been lost with the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Resource};

use crate::grants::{Topics, covers_any};

#[derive(Debug, Default)]
pub struct MovedUsers(BTreeSet<Arc<str>>);

impl MovedUsers {
    /// `acls` are those that the destination has, and those that a stop is about to create.
    pub fn of<'a>(
        stopped: &Topics,
        destination: &Authorizer<'_>,
        acls: impl Iterator<Item = &'a Acl>,
    ) -> Self {
        let grants = acls.filter(|acl| acl.permission == Permission::Allow && covers_any(acl, stopped));
        let mut users = BTreeSet::from_iter(grants.map(|acl| acl.principal.clone()));
        if stopped.iter().any(|topic| destination.may_be_open(&Resource::literal(ResourceType::Topic, topic)))
        {
            users.insert(EVERY_PRINCIPAL.into());
        }
        Self(users)
    }

    /// Returns true if the ACL applies to one of the users.
    pub fn are_concerned(&self, acl: &Acl) -> bool {
        self.0.contains(&acl.principal)
            || self.0.contains(EVERY_PRINCIPAL)
            || (&*acl.principal == EVERY_PRINCIPAL && !self.0.is_empty())
    }
}
