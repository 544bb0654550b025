//! Decides whether the sync follows a source that has lost many ACLs, and what it remembers of them (ADR 10).

use std::collections::{BTreeMap, BTreeSet};

use catalog::acls::ACL_CHANGES_MAX;
use catalog::homes::OwnAcl;
use catalog::{Action, Catalog, Feature, Link};
use kafka::api::acls::{Acl, Permission, ResourceType};

use crate::plan::AclPlan;
use crate::prefix::ResourcePrefixes;
use crate::record::{binding, from_binding};

/// A revocation is recorded again after this time, so that it does not expire while its deletion is held.
const REFRESH_MS: i64 = 24 * 3_600_000;

pub fn has_own_grant(at_source: &BTreeSet<Acl>, own_principals: &BTreeSet<String>) -> bool {
    at_source.iter().any(|acl| {
        (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Allow)
            && own_principals.contains(&*acl.principal)
    })
}

/// Returns the reason to take the source's whole list for wrong. It completes a sentence about that list.
pub fn doubt(
    link: &Link,
    at_source: &BTreeSet<Acl>,
    own_principals: &BTreeSet<String>,
) -> Option<&'static str> {
    if at_source.is_empty() {
        return Some("is empty");
    }
    (link.revocations.expects_own_grant && !has_own_grant(at_source, own_principals))
        .then_some("has lost Lockstep's own grants")
}

/// Returns the ACLs that the link has last listed in both clusters, and that the source lacks now.
pub fn twins(catalog: &Catalog, link: &Link, at_source: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    // The list does not change while the clients are away.
    let own = link.homes.own.iter().filter(|_| !catalog.routes().has_moved_clients(link));
    let shared = own.flat_map(|own| own.acls.iter()).filter(|(_, place)| **place == OwnAcl::InBoth);
    shared.filter_map(|(acl, _)| from_binding(acl)).filter(|acl| !at_source.contains(acl)).collect()
}

/// Returns the commands that must precede the plan's deletions. A settled link needs none.
pub fn commands(catalog: &Catalog, link: &Link, plan: &AclPlan, now_ms: i64) -> Vec<Action> {
    if !catalog.supports(Feature::SafeDefaults) {
        return Vec::new();
    }
    let known = &link.revocations;
    let mut new = Vec::from_iter(plan.revoked.union(&plan.revoked_twins).map(binding));
    new.retain(|acl| known.acls.get(acl).is_none_or(|at_ms| now_ms - at_ms >= REFRESH_MS));
    let expects_own_grant = known.expects_own_grant || plan.has_own_grant;
    let command = |acls: &[_]| Action::RecordRevocations {
        link: link.id.clone(),
        acls: acls.to_vec(),
        expects_own_grant,
    };
    if new.is_empty() && (expects_own_grant != known.expects_own_grant || known.has_expired(now_ms)) {
        return vec![command(&[])];
    }
    new.chunks(ACL_CHANGES_MAX).map(command).collect()
}

/// Returns the revoked ACLs that the source still lacks, in its form, by the minute of their revocation since 1970.
pub fn missing(link: &Link, at_source: &BTreeSet<Acl>) -> BTreeMap<i64, Vec<Acl>> {
    let prefixes = ResourcePrefixes::of(&link.configs);
    let mut missing: BTreeMap<i64, Vec<Acl>> = BTreeMap::new();
    for (acl, at_ms) in link.revocations.acls.iter() {
        let original = from_binding(acl).and_then(|acl| Some(prefixes.at_source(&acl)?.into_owned()));
        if let Some(acl) = original.filter(|acl| !at_source.contains(acl)) {
            missing.entry(at_ms / 60_000).or_default().push(acl);
        }
    }
    // A grant must not return before the DENY that limits it.
    for acls in missing.values_mut() {
        acls.sort_by_key(|acl| acl.permission == Permission::Allow);
    }
    missing
}
