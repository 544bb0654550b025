//! Compares what two authorizers allow each user. The module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api_model::ClientDifferenceKind as Kind;
use kafka::api::acls::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::{Authorizer, Requester, Resource, Rules, overlap};

use super::Mirror;
use super::place::Place;
use super::verdict::ON_TOPIC;
use crate::grants::{grants_write, is_part_of};
use crate::placeholder::is_placeholder;
use crate::settings::AclSettings;
use crate::{recovery_topics, staging};

/// The limit bounds the size of a plan. Mere gains get the room that the other changes leave.
pub const CHANGES_MAX: usize = 20_000;

/// The operations on one resource that a user gains or loses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessChange {
    pub kind: Kind,
    pub principal: String,
    pub host: String,
    /// The resource under its name at the destination.
    pub resource: Resource,
    pub operations: Vec<Operation>,
    /// The ACLs to create at the destination, so that the access stays the same.
    pub to_add: BTreeSet<Acl>,
    /// The ACLs to delete there.
    pub to_remove: BTreeSet<Acl>,
}

pub struct Side<'a> {
    pub acls: &'a BTreeSet<Acl>,
    pub rules: &'a Rules,
}

pub struct Move<'a> {
    pub source: Side<'a>,
    /// The destination as it would be after the stop.
    pub destination: Side<'a>,
    pub mirrors: &'a [Mirror],
    pub settings: &'a AclSettings,
    pub own_principals: &'a BTreeSet<String>,
    /// If the clients return, the destination's ACLs that went with them when they left.
    pub exported: &'a BTreeSet<Acl>,
    /// The ACLs that a way back leaves at its source.
    pub left_behind: &'a BTreeSet<Acl>,
}

/// The start of the transactional ids with which Lockstep writes.
const OWN_IDS: &str = "lockstep.";

impl Move<'_> {
    /// Returns the resources other than topics on which a user can lose access. `translated` are the source's ACLs under
    /// their names at the destination.
    pub fn other_resources(&self, translated: &BTreeSet<Acl>) -> BTreeSet<Resource> {
        // The destination can deny a part of what a wider pattern of the source grants.
        let denies = self.destination.acls.iter().filter(|acl| {
            let is_for_clients = match acl.resource_type {
                ResourceType::Group => !self.settings.is_outside_prefix(acl),
                ResourceType::TransactionalId => !acl.resource_name.starts_with(OWN_IDS),
                _ => false,
            };
            is_for_clients && acl.permission == Permission::Deny && !is_placeholder(acl)
        });
        let of_source =
            translated.iter().chain(self.exported).filter(|acl| acl.resource_type != ResourceType::Topic);
        of_source.chain(denies).map(Resource::of).collect()
    }

    pub fn changes(&self) -> Vec<AccessChange> {
        let translated = self.settings.prefix.at_destination(self.source.acls);
        let source = Authorizer::new(self.source.rules, self.source.acls);
        let translated_source = Authorizer::new(self.source.rules, &translated);
        let destination = Authorizer::new(self.destination.rules, self.destination.acls);
        let mut revoked = outdated(self.exported, &translated, self.destination.acls);
        revoked.retain(|acl| !staging::is_guard(acl) && !recovery_topics::is_guard(acl));
        let of_mirrors = self.mirrors.iter().flat_map(|mirror| {
            let origin = Resource::literal(ResourceType::Topic, &mirror.source_topic);
            let copy = Resource::literal(ResourceType::Topic, &mirror.name);
            let (before, after) = (Place::new(&source, &origin), Place::new(&destination, &copy));
            let mut changes =
                self.compare(&before, &after, &revoked, |acl| self.settings.filters.includes(acl));
            if mirror.has_namesake {
                changes.extend(self.lost_on_namesake(&before, &Place::new(&destination, &origin)));
            }
            changes
        });
        let mut others = self.other_resources(&translated);
        // A revoked pattern also returns for the topics that do not exist yet.
        others.extend(revoked.iter().map(Resource::of).filter(|resource| resource.prefix().is_some()));
        let is_copied = |acl: &Acl| self.settings.selects(acl) && !self.settings.gives_power(acl);
        let of_others = others.iter().flat_map(|resource| {
            let (before, after) =
                (Place::new(&translated_source, resource), Place::new(&destination, resource));
            let mut changes = self.compare(&before, &after, &revoked, is_copied);
            changes.retain(|change| {
                resource.kind != ResourceType::Topic || !change.to_remove.is_disjoint(&revoked)
            });
            changes
        });
        let mut harmful = Vec::new();
        let mut gains = Vec::new();
        for change in of_mirrors.chain(of_others) {
            let list = if change.kind == Kind::AccessGained { &mut gains } else { &mut harmful };
            if list.len() < CHANGES_MAX {
                list.push(change);
            }
        }
        harmful.into_iter().chain(gains).take(CHANGES_MAX).collect()
    }

    /// `is_selected` says whether the link's filters select an ACL of `before`.
    fn compare<'p>(
        &self,
        before: &Place<'p>,
        after: &Place<'p>,
        revoked: &BTreeSet<Acl>,
        is_selected: impl Fn(&Acl) -> bool,
    ) -> Vec<AccessChange> {
        let mut users = &before.possible_losers(after) | &after.possible_losers(before);
        users.retain(|user| *user == Requester::STRANGER || !self.own_principals.contains(user.principal));
        let mut changes = Vec::new();
        for user in users {
            let mut by_kind: BTreeMap<Kind, AccessChange> = BTreeMap::new();
            for &operation in operations(after.resource.kind) {
                let found = match (before.allows(user, operation), after.allows(user, operation)) {
                    // No command may carry the standby's own grants to production.
                    (Some(true), Some(false)) if self.stays_behind(before, user, operation) => {
                        AccessChange::new(Kind::AccessNotSynced, user, after.resource, operation)
                    }
                    (Some(true), Some(false)) => lost(before, after, user, operation, &is_selected),
                    (Some(false), Some(true)) => self.gained(before, after, user, operation, revoked),
                    _ => continue,
                };
                match by_kind.get_mut(&found.kind) {
                    Some(change) => change.merge(found),
                    None => drop(by_kind.insert(found.kind.clone(), found)),
                }
            }
            changes.extend(by_kind.into_values());
        }
        changes
    }

    /// Returns what the clients of a source topic lack on the destination's own topic of that name. No link grants it, and
    /// it need not wait for a stop.
    fn lost_on_namesake<'p>(&self, before: &Place<'p>, namesake: &Place<'p>) -> Vec<AccessChange> {
        let mut users = before.possible_losers(namesake);
        users.retain(|user| !self.own_principals.contains(user.principal));
        let mut changes = Vec::new();
        for user in users {
            let is_lost = |operation: &Operation| {
                (before.allows(user, *operation), namesake.allows(user, *operation))
                    == (Some(true), Some(false))
                    && !before.matching(user, *operation, Permission::Allow).is_empty()
            };
            let mut each = ON_TOPIC
                .into_iter()
                .filter(is_lost)
                .map(|operation| lost(before, namesake, user, operation, &|_: &Acl| true));
            let Some(mut change) = each.next() else { continue };
            each.for_each(|other| change.merge(other));
            changes.push(AccessChange { kind: Kind::AccessLost, ..change });
        }
        changes
    }

    /// Returns true if only grants that a way back leaves at its source allow the request.
    pub fn stays_behind(&self, before: &Place<'_>, user: Requester<'_>, operation: Operation) -> bool {
        if self.left_behind.is_empty() {
            return false;
        }
        let grants = before.matching(user, operation, Permission::Allow);
        !grants.is_empty() && grants.iter().all(|grant| self.is_left_behind(grant))
    }

    /// The ACL may have the source's form or the destination's.
    pub fn is_left_behind(&self, acl: &Acl) -> bool {
        !self.left_behind.is_empty()
            && (self.left_behind.contains(acl)
                || self.left_behind.contains(&self.settings.prefix.one_at_destination(acl)))
    }

    fn gained(
        &self,
        before: &Place<'_>,
        after: &Place<'_>,
        user: Requester<'_>,
        operation: Operation,
        revoked: &BTreeSet<Acl>,
    ) -> AccessChange {
        let grants = after.naming(user, operation, Permission::Allow);
        let is_still_granted = !before.naming(user, operation, Permission::Allow).is_empty();
        if is_still_granted || !grants.iter().any(|acl| self.exported.contains(*acl)) {
            return AccessChange::new(Kind::AccessGained, user, after.resource, operation);
        }
        let to_remove = grants.into_iter().filter(|acl| revoked.contains(*acl)).cloned().collect();
        AccessChange { to_remove, ..AccessChange::new(Kind::AccessReturns, user, after.resource, operation) }
    }
}

/// Returns the exported ACLs of which the source has no part left, so that no client needs them.
pub fn outdated(
    exported: &BTreeSet<Acl>,
    at_source: &BTreeSet<Acl>,
    at_destination: &BTreeSet<Acl>,
) -> BTreeSet<Acl> {
    let mut by_principal: BTreeMap<&str, Vec<&Acl>> = BTreeMap::new();
    for acl in at_source.difference(at_destination) {
        by_principal.entry(&acl.principal).or_default().push(acl);
    }
    let is_used = |acl: &Acl| {
        let mut of_user = by_principal.get(&*acl.principal).into_iter().flatten();
        of_user.any(|part| is_part_of(part, acl))
    };
    // A stop leaves no part beside a grant of ALL.
    let is_in_whole = |acl: &Acl| at_source.contains(&Acl { operation: Operation::All, ..acl.clone() });
    exported.difference(at_source).filter(|acl| !is_used(acl) && !is_in_whole(acl)).cloned().collect()
}

fn lost(
    before: &Place<'_>,
    after: &Place<'_>,
    user: Requester<'_>,
    operation: Operation,
    is_selected: &impl Fn(&Acl) -> bool,
) -> AccessChange {
    let grants = before.naming(user, operation, Permission::Allow);
    let denies = after.matching(user, operation, Permission::Deny);
    // Another client's write fails a running mirror, so such access must wait for the stop.
    let opens_mirror = after.resource.kind == ResourceType::Topic
        && (operation == Write || (!grants.is_empty() && grants.iter().all(|acl| acl.operation == Write)));
    let kind = match opens_mirror {
        _ if denies.is_empty() && !grants.iter().any(|acl| is_selected(acl)) => Kind::AccessNotSynced,
        true => Kind::WriteLost,
        false => Kind::AccessLost,
    };
    let mut change = AccessChange::new(kind, user, after.resource, operation);
    // A wider DENY also concerns other resources or users, so only an operator can narrow it.
    let is_narrow = |acl: &&Acl| Resource::of(acl) == *after.resource && *acl.principal == *user.principal;
    change.to_remove.extend(denies.into_iter().filter(is_narrow).cloned());
    if !after.naming(user, operation, Permission::Allow).is_empty() {
        return change;
    }
    let copy = |acl: &Acl| Acl {
        pattern_type: after.resource.pattern,
        resource_name: after.resource.name.as_str().into(),
        operation: if acl.operation == Operation::All { operation } else { acl.operation },
        ..acl.clone()
    };
    // A grant must not arrive without the DENY ACLs that limit it.
    let limits = before.acls(Permission::Deny).filter(|acl| grants.iter().any(|grant| overlap(acl, grant)));
    let copies = grants.iter().copied().chain(limits).map(copy);
    change.to_add.extend(copies.filter(|acl| opens_mirror || !grants_write(acl)));
    change
}

impl AccessChange {
    fn new(kind: Kind, user: Requester<'_>, resource: &Resource, operation: Operation) -> Self {
        Self {
            kind,
            principal: user.principal.to_owned(),
            host: user.host.to_owned(),
            resource: resource.clone(),
            operations: vec![operation],
            to_add: BTreeSet::new(),
            to_remove: BTreeSet::new(),
        }
    }

    fn merge(&mut self, other: Self) {
        self.operations.extend(other.operations);
        self.to_add.extend(other.to_add);
        self.to_remove.extend(other.to_remove);
    }
}

/// Returns the operations that brokers check on a resource. Delegation tokens never move, so they have none here.
fn operations(kind: ResourceType) -> &'static [Operation] {
    match kind {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::TransactionalId => &[Write, Describe],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::DelegationToken | ResourceType::User => &[],
    }
}
