//! Predicts how each user's access changes when the clients of some mirrors move to the destination.
//!
//! This module adds the ACLs that the next round and the stop would write. `compare` then asks the model of the
//! authorizer about both sides, and lists every change for `doctor` and the plans. `verdict` asks the same questions, and
//! keeps what lowers the link's protection. `logins` adds the SCRAM users to that.

mod compare;
mod logins;
mod place;
mod recording;
#[cfg(test)]
mod tests;
mod verdict;
#[cfg(test)]
mod verdict_tests;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{Rules, overlap};

pub use self::compare::{AccessChange, CHANGES_MAX};
use self::compare::{Move, Side};
pub use self::logins::Logins;
pub use self::verdict::Verdict;
use crate::differences::Accepted;
use crate::exported::exported;
use crate::grants::{applying_to, grants_change, grants_write, is_part_of, narrowed};
use crate::homes::Homes;
use crate::link::{AclLists, plan_link};
use crate::mirrors::has_returning_clients;
use crate::other_links::{own_denies, read_only_denies, written_by_others};
use crate::placeholder::is_placeholder;
use crate::plan::AclPlan;
use crate::settings::{AclSettings, WriteOnMirrors};
use crate::upstream;
use crate::{record, recovery_topics, staging};

/// The number of pending ACLs that a warning names.
const PENDING_NAMED_MAX: usize = 10;

pub struct Prediction {
    /// At most [`CHANGES_MAX`] changes. They assume that another round precedes the stop.
    pub changes: Vec<AccessChange>,
    /// Names what a failover would miss without that round.
    pub failover_warning: Option<String>,
    /// The differences that are as intended, such as a pattern that is copied only for each mirror.
    pub notes: Vec<String>,
    pub comparison: Comparison,
}

/// What a comparison needs to know of a mirror.
#[derive(Default, Hash)]
pub struct Mirror {
    name: Arc<str>,
    source_topic: Arc<str>,
    /// False while the sync leaves the topic's ACLs alone, because the topic is no mirror yet or is being stopped.
    is_synced: bool,
    /// False for a former source topic, whose own write grants wait for the clients' return.
    must_be_closed: bool,
    /// True if the clients of the source topic move to the destination's own topic of that name in an outage.
    has_namesake: bool,
    /// True if the topic has also left the source on a link that is no way back. The source may then be its home, so the
    /// users whom a way back leaves there may be the topic's own.
    may_leave_home: bool,
}

impl Mirror {
    fn of(mirror: &MirrorTopic, has_namesake: bool, may_leave_home: bool) -> Self {
        Self {
            name: mirror.name.clone(),
            source_topic: mirror.source_topic.clone(),
            is_synced: !(mirror.is_fenced()
                || mirror.is_pending_failback()
                || mirror.is_unverified_adoption()),
            must_be_closed: mirror.producer.is_some() && mirror.former_source.is_none(),
            has_namesake,
            may_leave_home,
        }
    }
}

/// Both clusters as their clients see them before and after a stop.
pub struct Comparison {
    settings: AclSettings,
    inputs: Inputs,
}

/// Everything on which a verdict depends, except for the logins and the link's prefixes, which never change.
#[derive(Hash)]
struct Inputs {
    source: BTreeSet<Acl>,
    source_rules: Rules,
    /// The destination's ACLs after the next round and the stop.
    destination: BTreeSet<Acl>,
    destination_rules: Rules,
    has_all_acls: bool,
    mirrors: Vec<Mirror>,
    own_principals: BTreeSet<String>,
    /// True if the clients have come from the destination, which therefore still has their grants.
    is_return: bool,
    exported: BTreeSet<Acl>,
    /// The ACLs that a way back leaves at its source, in their destination form.
    left_behind: BTreeSet<Acl>,
    /// The write grants that the destination has now, and for which no link is responsible.
    own_write_grants: BTreeSet<Acl>,
    /// The ACLs that close read-only mirrors until their stop.
    read_only_denies: BTreeSet<Acl>,
    accepted: Accepted,
}

impl Comparison {
    /// Describes the clusters after the link's next round, whose `plan` follows from `lists`, and the stop of the mirrors.
    /// A grant that the round is about to copy therefore is no difference.
    ///
    /// # Errors
    /// Returns the reason why the access cannot be compared.
    pub fn new<'a>(
        catalog: &Catalog,
        link: &Link,
        settings: &AclSettings,
        (lists, plan): (&AclLists, &AclPlan),
        mirrors: impl IntoIterator<Item = &'a MirrorTopic>,
    ) -> Result<Self, String> {
        let AclLists { facts, own_principals, .. } = lists;
        if let Some(class) = facts.source.custom_class.as_ref().or(facts.destination.custom_class.as_ref()) {
            return Err(format!("Lockstep does not know the rules of the authorizer {class}"));
        }
        let mirrors = Vec::from_iter(mirrors);
        let mut source = upstream::origin_acls(catalog, link, &lists.source.acls).acls.into_owned();
        let read_only_denies =
            &read_only_denies(catalog, &link.destination_cluster_id, None) & &lists.destination.acls;
        let mut destination = &lists.destination.acls - &read_only_denies;
        for block in own_denies(catalog, &link.source_cluster_id) {
            // A source that is a mirror denies the readers whom its own source refuses, so these lose nothing by a copy.
            let copy = settings.prefix.one_at_destination(&block);
            if block.operation != Operation::Read || !destination.contains(&copy) {
                source.remove(&block);
            }
        }
        let is_return = mirrors.iter().any(|mirror| catalog.routes().leads_home(link, mirror));
        let exported = if is_return { exported(catalog, link, &destination) } else { BTreeSet::new() };
        let is_guarded = plan.is_guarded(settings);
        destination.extend(plan.replaced.values().flatten().cloned());
        for acl in plan.delete.iter().filter(|acl| !(is_guarded && plan.gone.contains(*acl))) {
            destination.remove(acl);
        }
        let mut copied = settings.prefix.at_destination(&source);
        let homes = Homes::of(catalog, link, settings, &copied);
        copied.retain(|acl| {
            grants_change(acl)
                && !homes.not_carried.contains(acl)
                && settings.selects(acl)
                && !own_principals.contains(&*acl.principal)
        });
        let mut own_write_grants = unrecorded_write_grants(catalog, link, &destination);
        let copies_writes = settings.write_on_mirrors == WriteOnMirrors::Copy;
        own_write_grants.retain(|acl| {
            !(own_principals.contains(&*acl.principal) || (copies_writes && copied.contains(acl)))
        });
        let is_active_active = catalog.routes().is_active_active(link);
        let compared = |mirror: &MirrorTopic| {
            let routes = catalog.routes();
            let ways_out = routes.parallel(link).filter(|other| other.homes.way_back.is_none());
            let mut records = ways_out.filter_map(|other| catalog.acls.get(&other.id));
            let may_leave_home = records.any(|record| record.stopped.contains_key(&mirror.name));
            Mirror::of(mirror, is_active_active && routes.has_namesake(link, mirror), may_leave_home)
        };
        let inputs = Inputs {
            source,
            source_rules: facts.source.clone(),
            destination: after_stop(destination, plan, &copied, &mirrors),
            destination_rules: facts.destination.clone(),
            has_all_acls: facts.has_all_acls,
            mirrors: mirrors.into_iter().map(compared).collect(),
            own_principals: own_principals.clone(),
            is_return: is_return || link.homes.way_back.is_some(),
            exported,
            left_behind: homes.left_behind,
            own_write_grants,
            read_only_denies,
            accepted: Accepted::of(link),
        };
        Ok(Self { settings: settings.clone(), inputs })
    }

    /// Works like [`Self::new`] for all mirrors of the link that are not being stopped.
    ///
    /// # Errors
    /// Returns the reason why the access cannot be compared.
    pub fn of_link(
        catalog: &Catalog,
        link: &Link,
        settings: &AclSettings,
        planned: (&AclLists, &AclPlan),
    ) -> Result<Self, String> {
        let running = link.mirrors.values().map(|mirror| &**mirror).filter(|mirror| !mirror.is_fenced());
        Self::new(catalog, link, settings, planned, running)
    }

    /// Works like [`Self::of_link`] while no round can run, so that only the stop creates ACLs. Returns `None` if the access
    /// cannot be compared.
    pub fn without_round(catalog: &Catalog, link: &Link, lists: &AclLists) -> Option<Self> {
        let settings = AclSettings::of(&link.configs)?;
        let missing_denies = plan_link(catalog, link, &settings, lists).missing_denies;
        Self::of_link(catalog, link, &settings, (lists, &AclPlan { missing_denies, ..AclPlan::default() }))
            .ok()
    }

    /// Returns the ACLs of the cluster in which the clients run.
    pub fn into_source_acls(self) -> BTreeSet<Acl> {
        self.inputs.source
    }

    pub fn has_mirrors(&self) -> bool {
        self.inputs.mirrors.iter().any(|mirror| mirror.is_synced)
    }

    /// Returns a number that changes with every input of [`Self::verdict`], so that a task need not keep the lists.
    pub fn fingerprint(&self, logins: &Logins) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.inputs, logins).hash(&mut hasher);
        hasher.finish()
    }

    fn planned_move(&self) -> Move<'_> {
        let inputs = &self.inputs;
        Move {
            source: Side { acls: &inputs.source, rules: &inputs.source_rules },
            destination: Side { acls: &inputs.destination, rules: &inputs.destination_rules },
            mirrors: &inputs.mirrors,
            settings: &self.settings,
            own_principals: &inputs.own_principals,
            exported: &inputs.exported,
            left_behind: &inputs.left_behind,
        }
    }
}

/// Plans the link's next round, and returns what lowers its protection afterwards.
pub fn judge(catalog: &Catalog, link: &Link, lists: &AclLists, logins: &Logins) -> Verdict {
    let Some(settings) = AclSettings::of(&link.configs) else { return Verdict::default() };
    let plan = plan_link(catalog, link, &settings, lists);
    // The plan's findings say that a custom authorizer is not checked.
    let comparison = Comparison::of_link(catalog, link, &settings, (lists, &plan));
    comparison.map_or_else(|_| Verdict::default(), |comparison| comparison.verdict(logins))
}

fn unrecorded_write_grants(catalog: &Catalog, link: &Link, at_destination: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    let links = Vec::from_iter(catalog.routes().neighbours(link).map(|other| &other.id).chain([&link.id]));
    let is_written = |acl: &Acl| {
        let binding = record::binding(acl);
        links
            .iter()
            .filter_map(|id| record::state(catalog, id, &binding))
            .any(|state| state != AclState::Withheld)
    };
    at_destination.iter().filter(|acl| grants_write(acl) && !is_written(acl)).cloned().collect()
}

/// Compares the access after the link's next round, whose `plan` follows from `lists`, and the stop of the mirrors.
///
/// # Errors
/// Returns the reason why the access cannot be compared.
pub fn predict(
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
    lists: &AclLists,
    mut plan: AclPlan,
    mirrors: &[&MirrorTopic],
) -> Result<Prediction, String> {
    let comparison = Comparison::new(catalog, link, settings, (lists, &plan), mirrors.iter().copied())?;
    if !lists.facts.has_all_acls {
        return Err("Lockstep could read only a part of the ACLs".to_owned());
    }
    plan.guard_mass_deletion(settings);
    Ok(Prediction {
        changes: comparison.planned_move().changes(),
        failover_warning: describe_pending(&plan),
        notes: plan.findings.notes,
        comparison,
    })
}

fn describe_pending(plan: &AclPlan) -> Option<String> {
    let denies = plan.creations(Permission::Deny);
    let blocked = plan.blocked(&denies);
    let withheld =
        plan.record.iter().filter(|(acl, state)| grants_change(acl) && **state == Some(AclState::Withheld));
    let created =
        plan.create.iter().filter(|acl| !blocked.contains_key(*acl)).chain(withheld.map(|(acl, _)| acl));
    let revoked = plan.gone.iter().filter(|acl| plan.delete.contains(*acl) || grants_change(acl));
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

/// Adds the ACLs that a round and the stop of the mirrors would create. `copied` are the source's write grants that the link
/// syncs.
fn after_stop(
    mut after: BTreeSet<Acl>,
    plan: &AclPlan,
    copied: &BTreeSet<Acl>,
    mirrors: &[&MirrorTopic],
) -> BTreeSet<Acl> {
    let denies = plan.creations(Permission::Deny);
    let blocked = plan.blocked(&denies);
    after.extend(plan.create.iter().filter(|acl| !blocked.contains_key(*acl)).cloned());
    let missing_denies = &plan.missing_denies - &denies;
    let is_blocked = |acl: &Acl| missing_denies.iter().any(|deny| overlap(deny, acl));
    for grant in copied {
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
        // Such a topic belongs to the destination, or to a link that this fleet may not know.
        let is_of_other_topic = (acl.resource_type, acl.pattern_type)
            == (ResourceType::Topic, PatternType::Literal)
            && &*acl.resource_name != "*"
            && !link.mirrors.contains_key(&acl.resource_name);
        !is_synced
            && !is_of_other_topic
            && settings.selects(acl)
            && !lists.own_principals.contains(&*acl.principal)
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
