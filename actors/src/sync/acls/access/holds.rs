//! Finds the source's ACLs that mean something else at the destination. The sync holds them back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::inquiry::OPEN_KEY;
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Resource, concerns, host, overlap};

use super::AccessInput;
use super::needs::{self, Needs, covered};
use crate::sync::acls::deny_overlap::MissingDenies;
use crate::sync::acls::plan::AclPlan;

pub type Holds = BTreeMap<Acl, Hold>;

/// The reason why an ACL is held back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// It would be the first ACL of a resource that Lockstep uses.
    ClosesToLockstep(Resource),
    /// It would be the first ACL of a resource that the destination's own users may use.
    ClosesToLocalUsers(Resource),
    DeniesLockstep(Resource),
    /// It would override this grant on a resource of the destination.
    DeniesLocalUser(Acl),
    /// The destination would ignore the address range of the ACL, or of a DENY that limits it.
    UnknownRange,
}

impl Hold {
    /// Returns true if a super user would not need the hold.
    pub fn protects_lockstep(&self) -> bool {
        matches!(self, Self::ClosesToLockstep(_) | Self::DeniesLockstep(_))
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClosesToLockstep(resource) => write!(
                f,
                "it would be the first ACL on {resource}, which locks Lockstep out if the destination sets \
                 {OPEN_KEY}; grant Lockstep its access first"
            ),
            Self::ClosesToLocalUsers(resource) => write!(
                f,
                "it would be the first ACL on {resource}, which locks the destination's own users out if the \
                 destination sets {OPEN_KEY}; grant them their access first, or create this ACL yourself"
            ),
            Self::DeniesLockstep(resource) => write!(
                f,
                "it would deny Lockstep the use of {resource} at the destination; deny users by name at the source"
            ),
            Self::DeniesLocalUser(grant) => write!(
                f,
                "it would override the destination's own ACL {grant}; narrow it at the source, or create it yourself"
            ),
            Self::UnknownRange => f.write_str(
                "the destination ignores the address range of this ACL or of a DENY that limits it; name single \
                 addresses at the source, or upgrade the destination and its metadata.version to Kafka 4.4",
            ),
        }
    }
}

/// Holds the ACLs that depend on an address range. The sync also deletes its earlier copies of them.
pub(super) fn of_ranges(input: AccessInput<'_>, wanted: &BTreeSet<Acl>) -> Holds {
    if !input.facts.only_source_knows_ranges() {
        return Holds::new();
    }
    let ranged = wanted.iter().filter(|acl| host::is_range(&acl.host) && input.sync.is_syncable(acl));
    let denies: MissingDenies<'_> = ranged.clone().filter(|acl| acl.permission == Permission::Deny).collect();
    let is_limited =
        |acl: &&Acl| acl.permission == Permission::Allow && denies.limiting(acl).next().is_some();
    wanted.iter().filter(is_limited).chain(ranged).map(|acl| (acl.clone(), Hold::UnknownRange)).collect()
}

/// Holds the planned ACLs that would end the access of Lockstep or of the destination's own users.
pub(super) fn of_lockouts(input: AccessInput<'_>, plan: &AclPlan) -> Holds {
    if plan.create.is_empty() {
        return Holds::new();
    }
    let destination = Authorizer::new(&input.facts.destination, input.sync.at_destination);
    let needs = Needs::of(input.catalog, input.link);
    let hold = |acl: &Acl| {
        for_lockstep(&destination, &needs, acl).or_else(|| for_local_users(input, &destination, acl))
    };
    plan.create.iter().filter_map(|acl| Some((acl.clone(), hold(acl)?))).collect()
}

fn for_lockstep(destination: &Authorizer<'_>, needs: &Needs, acl: &Acl) -> Option<Hold> {
    if destination.rules.is_super_user == Some(true) {
        return None;
    }
    let pattern = Resource::of(acl);
    // Lockstep cannot know the address that the brokers see. A DENY for some addresses is therefore held back only
    // on the cluster, where Lockstep could not delete it again.
    let has_own_address = &*acl.host == host::EVERY_HOST || acl.resource_type == ResourceType::Cluster;
    if acl.permission == Permission::Deny
        && &*acl.principal == EVERY_PRINCIPAL
        && has_own_address
        && is_essential(acl)
        && let Some(resource) = needs.within(&pattern).next()
    {
        return Some(Hold::DeniesLockstep(resource));
    }
    if !destination.may_be_open(&pattern) {
        return None;
    }
    needs.within(&pattern).find(|needed| !destination.has_acl(needed)).map(Hold::ClosesToLockstep)
}

/// Returns true if mirroring or a sync cannot work without an operation that the ACL concerns. Many clusters deny
/// everybody the deletion of topics, and holding that DENY back would also hold back every grant of ALL.
fn is_essential(acl: &Acl) -> bool {
    let optional: &[Operation] = match acl.resource_type {
        ResourceType::Topic => &[Operation::Delete, Operation::Alter],
        _ => &[],
    };
    let mut essential =
        needs::operations(acl.resource_type).iter().filter(|operation| !optional.contains(operation));
    essential.any(|operation| concerns(acl, *operation))
}

fn for_local_users(input: AccessInput<'_>, destination: &Authorizer<'_>, acl: &Acl) -> Option<Hold> {
    let pattern = Resource::of(acl);
    if acl.permission == Permission::Allow && !destination.may_be_open(&pattern) {
        return None;
    }
    // The cluster is always in local use, and the local transactional ids cannot be listed.
    let unlisted = [Resource::cluster(), Resource::prefixed(ResourceType::TransactionalId, "")];
    let unlisted = unlisted.iter().filter(|resource| pattern.covers(resource));
    unlisted.chain(covered(&input.facts.local, &pattern)).find_map(|resource| {
        if destination.may_be_open(resource) {
            return Some(Hold::ClosesToLocalUsers(resource.clone()));
        }
        let overridden =
            destination.applying(resource).find(|grant| overrides(acl, grant) && input.is_local(grant));
        overridden.cloned().map(Hold::DeniesLocalUser)
    })
}

pub(super) fn overrides(deny: &Acl, grant: &Acl) -> bool {
    deny.permission == Permission::Deny && grant.permission == Permission::Allow && overlap(grant, deny)
}

/// Cancels the deletion of a grant to every user on the cluster, if Lockstep could not change ACLs without it. Returns
/// true if there was such a deletion.
pub(super) fn keep_own_access(input: AccessInput<'_>, plan: &mut AclPlan) -> bool {
    let allows_altering = |acl: &&Acl| {
        acl.resource_type == ResourceType::Cluster
            && acl.permission == Permission::Allow
            && concerns(acl, Operation::Alter)
    };
    let is_shared = |acl: &&Acl| &*acl.principal == EVERY_PRINCIPAL;
    let mut remaining = input.sync.at_destination.difference(&plan.delete).filter(allows_altering);
    if input.facts.destination.is_super_user == Some(true)
        || remaining.any(|acl| is_shared(&acl) || input.sync.own_principals.contains(&*acl.principal))
    {
        return false;
    }
    let needed: Vec<Acl> = plan.delete.iter().filter(allows_altering).filter(is_shared).cloned().collect();
    for acl in &needed {
        plan.delete.remove(acl);
        let why = "the source does not have it, but Lockstep depends on it: grant Lockstep ALTER on the cluster by name";
        plan.errors.insert(acl.clone(), why.into());
    }
    !needed.is_empty()
}
