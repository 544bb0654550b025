//! Keeps synced ACLs from opening the topics of recovery records (ADR 31).
//!
//! A record names the grants of a failover. A synced pattern that covers these topics therefore gets a guard for each
//! operation that can change or remove a record, like the guards in [`crate::staging`].

use catalog::ownership::RECORD_PREFIX;
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{EVERY_PRINCIPAL, overlap};

use crate::grants::CHANGES;

fn deny_for(acl: &Acl, operation: Operation) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Prefixed,
        resource_name: RECORD_PREFIX.into(),
        operation,
        permission: Permission::Deny,
        ..acl.clone()
    }
}

/// Returns the guards that this ACL needs. A guard for every user would lock out Lockstep too.
pub fn guards(acl: &Acl) -> Vec<Acl> {
    let reaches_records = acl.covers(RECORD_PREFIX) || acl.resource_name.starts_with(RECORD_PREFIX);
    if !reaches_records || acl.permission == Permission::Deny || &*acl.principal == EVERY_PRINCIPAL {
        return Vec::new();
    }
    CHANGES.into_iter().map(|operation| deny_for(acl, operation)).filter(|deny| overlap(acl, deny)).collect()
}

pub fn is_guard(acl: &Acl) -> bool {
    &*acl.resource_name == RECORD_PREFIX
        && &*acl.principal != EVERY_PRINCIPAL
        && CHANGES.contains(&acl.operation)
        && *acl == deny_for(acl, acl.operation)
}
