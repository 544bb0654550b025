//! Predicts how each user's access changes when the clients of some mirrors move to the destination.
//!
//! This module adds the ACLs that the next round and the stop would write. `compare` then asks the model of the
//! authorizer about both sides.

mod compare;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use catalog::acls::AclState;
use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::acls::{Acl, Permission};
use kafka::authorizer::overlap;

pub use self::compare::{AccessChange, CHANGES_MAX};
use self::compare::{Move, Side};
use crate::grants::{applying_to, grants_write, is_part_of, narrowed};
use crate::homes::Homes;
use crate::link::AclLists;
use crate::mirrors::has_returning_clients;
use crate::other_links::{own_denies, read_only_denies, written_by_others};
use crate::placeholder::is_placeholder;
use crate::plan::AclPlan;
use crate::settings::AclSettings;
use crate::upstream;
use crate::{record, recovery_topics, staging};

/// The number of pending ACLs that a warning names.
const PENDING_NAMED_MAX: usize = 10;

pub struct Prediction {
    /// At most [`CHANGES_MAX`] changes. They assume that another round precedes the stop.
    pub changes: Vec<AccessChange>,
    /// Names what a failover would miss without that round.
    pub failover_warning: Option<String>,
    /// The source's patterns that also open topics of the destination.
    pub opened_topics: Vec<String>,
}

/// Compares the access after the link's next round, whose `plan` follows from `lists`, and the stop of the mirrors.
///
/// # Errors
/// Returns the reason why the access cannot be compared.
pub fn predict(
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
    mut lists: AclLists,
    mut plan: AclPlan,
    mirrors: &[&MirrorTopic],
) -> Result<Prediction, String> {
    let facts = &lists.facts;
    if let Some(class) = facts.source.custom_class.as_ref().or(facts.destination.custom_class.as_ref()) {
        return Err(format!("Lockstep does not know the rules of the authorizer {class}"));
    }
    if !facts.has_all_acls {
        return Err("Lockstep could read only a part of the ACLs".to_owned());
    }
    plan.guard_mass_deletion(settings.delete_max_percent);
    lists.source.acls = upstream::origin_acls(catalog, link, &lists.source.acls).acls.into_owned();
    for block in own_denies(catalog, &link.source_cluster_id) {
        lists.source.acls.remove(&block);
    }
    for deny in read_only_denies(catalog, &link.destination_cluster_id, None) {
        lists.destination.acls.remove(&deny);
    }
    let at_source = settings.prefix.at_destination(&lists.source.acls);
    let mut copied = &at_source - &Homes::of(catalog, link, settings, &at_source).not_carried;
    copied.retain(|acl| settings.selects(acl) && !lists.own_principals.contains(&*acl.principal));
    let is_return = mirrors.iter().any(|mirror| catalog.routes().leads_home(link, mirror));
    let exported = if is_return { exported(catalog, link, &lists.destination.acls) } else { BTreeSet::new() };
    let after = after_stop(&lists.destination.acls, &plan, &copied, mirrors);
    let planned_move = Move {
        source: Side { acls: &lists.source.acls, rules: &facts.source },
        destination: Side { acls: &after, rules: &facts.destination },
        mirrors,
        settings,
        own_principals: &lists.own_principals,
        exported: &exported,
    };
    let failover_warning = describe_pending(&plan);
    Ok(Prediction {
        changes: planned_move.changes(),
        failover_warning,
        opened_topics: plan.findings.opened_topics,
    })
}

fn describe_pending(plan: &AclPlan) -> Option<String> {
    let denies = plan.creations(Permission::Deny);
    let blocked = plan.blocked(&denies);
    let withheld =
        plan.record.iter().filter(|(acl, state)| grants_write(acl) && **state == Some(AclState::Withheld));
    let created =
        plan.create.iter().filter(|acl| !blocked.contains_key(*acl)).chain(withheld.map(|(acl, _)| acl));
    let revoked = plan.gone.iter().filter(|acl| plan.delete.contains(*acl) || grants_write(acl));
    let mut pending: Vec<String> = created.map(|acl| format!("{acl} is new")).collect();
    pending.extend(revoked.map(|acl| format!("{acl} is deleted")));
    let count = pending.len();
    pending.truncate(PENDING_NAMED_MAX);
    (count > 0).then(|| {
        format!(
            "the ACL sync has not followed {count} of the source's changes yet, and a failover does not wait for it: {}",
            pending.join("; ")
        )
    })
}

/// Returns the ACLs that the destination would have after a round and the stop of the mirrors. `copied` are the source's
/// ACLs that the link syncs.
fn after_stop(
    now: &BTreeSet<Acl>,
    plan: &AclPlan,
    copied: &BTreeSet<Acl>,
    mirrors: &[&MirrorTopic],
) -> BTreeSet<Acl> {
    let denies = plan.creations(Permission::Deny);
    let blocked = plan.blocked(&denies);
    let mut after = now - &plan.delete;
    after.extend(plan.create.iter().filter(|acl| !blocked.contains_key(*acl)).cloned());
    let missing_denies = &plan.missing_denies - &denies;
    let is_blocked = |acl: &Acl| missing_denies.iter().any(|deny| overlap(deny, acl));
    for grant in copied.iter().filter(|acl| grants_write(acl)) {
        if is_blocked(grant) {
            let copies = mirrors.iter().filter_map(|mirror| narrowed(grant, &mirror.name));
            after.extend(copies.filter(|copy| !is_blocked(copy)));
        } else {
            after.insert(grant.clone());
        }
    }
    after
}

/// Describes the ACLs that only one cluster has deleted since the clients left. A round records the result, because
/// a failover cannot read the source.
pub fn outdated_acls(
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
    lists: &AclLists,
) -> Option<String> {
    if !has_returning_clients(catalog, link) {
        return None;
    }
    let at_source = settings.prefix.at_destination(&lists.source.acls);
    let mut extra = &lists.destination.acls - &at_source;
    for block in own_denies(catalog, &link.destination_cluster_id) {
        extra.remove(&block);
    }
    let mut extra = &extra - &written_by_others(catalog, link);
    extra.retain(|acl| {
        let is_synced = record::state(catalog, &link.id, &record::binding(acl)).is_some();
        !is_synced && settings.selects(acl) && !lists.own_principals.contains(&*acl.principal)
    });
    let outdated = compare::outdated(&exported(catalog, link, &extra), &at_source, &lists.destination.acls);
    let home = &link.destination;
    let list = |acls: &BTreeSet<Acl>| Vec::from_iter(acls.iter().map(Acl::to_string)).join("; ");
    let mut parts = Vec::new();
    // Lost access comes first, because a long text is shortened.
    let orphans = copies_without_original(catalog, link, settings, lists);
    if !orphans.is_empty() {
        parts.push(format!(
            "'{home}' has deleted the originals of {} of the source's ACLs, which are therefore not copied back: {}",
            orphans.len(),
            list(&orphans)
        ));
    }
    if !outdated.is_empty() {
        parts.push(format!(
            "the source lacks {} of the ACLs that apply when the clients return to '{home}': {}",
            outdated.len(),
            list(&outdated)
        ));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the source's ACLs that an opposite link has copied from the destination, which no longer has them.
fn copies_without_original(
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
    lists: &AclLists,
) -> BTreeSet<Acl> {
    let at_home = &lists.destination.acls;
    let outward = catalog.routes().opposite(link).filter(|other| other.prefix().is_empty());
    let mut copies: BTreeSet<Acl> = outward.flat_map(|other| record::written(catalog, &other.id)).collect();
    copies.retain(|acl| {
        !at_home.contains(acl)
            && lists.source.acls.contains(acl)
            && settings.selects(acl)
            && !(staging::is_guard(acl) || recovery_topics::is_guard(acl) || is_placeholder(acl))
            && !applying_to(at_home, &acl.resource_name).iter().any(|wider| is_part_of(acl, wider))
    });
    copies
}

/// Returns the ACLs of a former source that went with its clients when they left. If the link on which they left is
/// deleted, that may be true of every ACL.
fn exported(catalog: &Catalog, link: &Link, at_home: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    if catalog.routes().opposite(link).next().is_none() {
        return at_home.clone();
    }
    let mut exported = BTreeSet::new();
    for outward in catalog.routes().opposite(link) {
        let settings = AclSettings::configured(&outward.configs);
        let has_arrived =
            |acl: &Acl| may_have_arrived(acl, record::state(catalog, &outward.id, &record::binding(acl)));
        exported
            .extend(at_home.iter().filter(|acl| settings.filters.includes(acl) && has_arrived(acl)).cloned());
    }
    exported
}

/// A write pattern that is still withheld has arrived as literal copies. A DENY is recorded as withheld again when an
/// operator deletes its copy after the stop.
fn may_have_arrived(acl: &Acl, state: Option<AclState>) -> bool {
    state != Some(AclState::Withheld) || grants_write(acl) || acl.permission == Permission::Deny
}
