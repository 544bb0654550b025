//! Reads a link's ACL record from the catalog, and describes changes to it.

use std::collections::{BTreeMap, BTreeSet};

use catalog::acls::{AclBinding, AclChange, AclState};
use catalog::{Catalog, LinkId};
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::grants::{grants_change, has_same_resource, range_starts};

pub fn recorded(catalog: &Catalog, link: &LinkId) -> RecordedAcls {
    let acls = catalog.acls.get(link).into_iter().flat_map(|record| &record.acls);
    acls.filter_map(|(acl, state)| Some((from_binding(acl)?, *state))).collect()
}

pub fn state(catalog: &Catalog, link: &LinkId, acl: &AclBinding) -> Option<AclState> {
    catalog.acls.get(link)?.acls.get(acl).copied()
}

pub fn denies(catalog: &Catalog, link: &LinkId) -> BTreeSet<Acl> {
    let acls = catalog.acls.get(link).into_iter().flat_map(|record| record.acls.keys());
    acls.filter(|acl| acl.permission == Permission::Deny.code()).filter_map(from_binding).collect()
}

/// Returns the recorded prefixed and wildcard ACLs that allow writes, without a pass over the literal ones.
pub fn write_patterns(catalog: &Catalog, link: &LinkId) -> RecordedAcls {
    let records = catalog.acls.get(link).into_iter();
    let patterns = records.flat_map(|record| record.topic_patterns());
    let patterns = patterns.filter_map(|(acl, state)| Some((from_binding(acl)?, *state)));
    patterns.filter(|(acl, _)| grants_change(acl)).collect()
}

/// Returns the recorded ACLs that apply to one topic, without a pass over all others.
pub fn recorded_for(catalog: &Catalog, link: &LinkId, topic: &str) -> RecordedAcls {
    let Some(record) = catalog.acls.get(link) else { return RecordedAcls::new() };
    let mut found = RecordedAcls::new();
    for first in range_starts(topic) {
        let rest = record
            .acls
            .range(binding(&first)..)
            .filter_map(|(acl, state)| Some((from_binding(acl)?, *state)));
        found.extend(rest.take_while(|(acl, _)| has_same_resource(acl, &first)));
    }
    found
}

/// Returns the ACLs that a link has written or may have written.
pub fn written(catalog: &Catalog, link: &LinkId) -> BTreeSet<Acl> {
    let acls = catalog.acls.get(link).into_iter().flat_map(|record| record.written());
    acls.filter_map(from_binding).collect()
}

/// Returns the changes that lead from `recorded` to `states`.
pub fn changes(
    recorded: &RecordedAcls,
    states: impl IntoIterator<Item = (Acl, Option<AclState>)>,
) -> Vec<AclChange> {
    let change = |(acl, state): (Acl, Option<AclState>)| {
        let expected = recorded.get(&acl).copied();
        (expected != state).then(|| AclChange { acl: binding(&acl), expected, state })
    };
    states.into_iter().filter_map(change).collect()
}

/// Returns the state to record for an ACL that a broker rejected. Lockstep did not create it, but a failover
/// must know about the source's DENY ACLs.
pub fn state_after_rejection(acl: &Acl) -> Option<AclState> {
    (acl.permission == Permission::Deny).then_some(AclState::Withheld)
}

pub fn binding(acl: &Acl) -> AclBinding {
    AclBinding {
        resource_type: acl.resource_type.code(),
        pattern_type: acl.pattern_type.code(),
        resource_name: acl.resource_name.clone(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission: acl.permission.code(),
    }
}

/// Converts a stored binding. Returns `None` if a newer version stored a code that this version does not
/// support.
pub fn from_binding(acl: &AclBinding) -> Option<Acl> {
    Some(Acl {
        resource_type: ResourceType::of_code(acl.resource_type)?,
        pattern_type: PatternType::of_code(acl.pattern_type)?,
        resource_name: acl.resource_name.clone(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: Operation::of_code(acl.operation)?,
        permission: Permission::of_code(acl.permission)?,
    })
}

pub type RecordedAcls = BTreeMap<Acl, AclState>;
