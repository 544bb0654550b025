//! Plans a whole link from the catalog and the ACLs of its two clusters.

use std::collections::BTreeSet;

use api_model::limits::EXAMPLES_MAX;
use catalog::routes::Role;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, DescribedAcls, Permission, ResourceType};
use kafka::authorizer::Authorizer;

use crate::findings::Holds;
use crate::grants::{is_literal_for, is_topic_pattern, original_parts};
use crate::homes::Homes;
use crate::meaning::holds::overrides;
use crate::meaning::{AccessFacts, AccessInput};
use crate::mirrors::DestinationMirrors;
use crate::moved_users::MovedUsers;
use crate::other_links::{denies_of_readers, read_only_denies, written_by_others};
use crate::own_topics::OwnTopicInput;
use crate::placeholder::is_placeholder;
use crate::plan::{AclPlan, AclPlanInput};
use crate::settings::AclSettings;
use crate::upstream::{OriginAcls, origin_acls};
use crate::{record, revocations};

/// The ACL lists of both clusters, and Lockstep's principals in them.
pub struct AclLists {
    pub source: DescribedAcls,
    pub destination: DescribedAcls,
    pub own_principals: BTreeSet<String>,
    pub facts: AccessFacts,
}

/// Returns the reason why the link must neither create nor delete an ACL.
pub fn suspension(catalog: &Catalog, link: &Link) -> Option<String> {
    let Role::Orphaned(taken) = catalog.routes().role(link) else { return None };
    Some(format!(
        "no ACL is synced, because another fleet has recovered the opposite link '{}', and this fleet cannot tell \
             which ACLs that link copies; recover this link in the other fleet too, or delete it if it has no mirror",
        taken.name
    ))
}

/// Returns the plan for the whole link.
pub fn plan_link(catalog: &Catalog, link: &Link, settings: &AclSettings, lists: &AclLists) -> AclPlan {
    let hidden = read_only_denies(catalog, &link.destination_cluster_id, None);
    let visible = (!hidden.is_empty()).then(|| &lists.destination.acls - &hidden);
    let OriginAcls { acls: at_source, expanded } = origin_acls(catalog, link, &lists.source.acls);
    let renamed = &settings.prefix.at_destination(&at_source);
    let at_destination = visible.as_ref().unwrap_or(&lists.destination.acls);
    let recorded = &record::recorded(catalog, &link.id);
    let (read, own_principals) = (&lists.facts.topics, &lists.own_principals);
    let own_topics = OwnTopicInput {
        catalog,
        link,
        settings,
        read,
        at_source: renamed,
        at_destination,
        recorded,
        own_principals,
    };
    let mirrors = &DestinationMirrors::of(catalog, link);
    let destination = Authorizer::new(&lists.facts.destination, at_destination);
    let users = at_destination.iter().chain(recorded.keys());
    let local = lists.facts.local.iter().filter(|resource| resource.kind == ResourceType::Topic);
    let sync = AclPlanInput {
        at_source: renamed,
        at_destination,
        recorded,
        settings,
        own_principals,
        homes: &Homes::of(catalog, link, settings, renamed),
        own_topics: &own_topics.find(),
        written_by_others: &written_by_others(catalog, link),
        mirrors,
        held: &Holds::new(),
        adoptable: &BTreeSet::new(),
        moved_users: &MovedUsers::of(&mirrors.stopped_from_source, &destination, users),
        local_topics: &local.map(|resource| resource.name.as_str().into()).collect(),
        kept_users: link.kept_users.as_ref(),
    };
    let source = Authorizer::new(&lists.facts.source, &*at_source);
    let (facts, listed) = (&lists.facts, &lists.destination.acls);
    let mut plan = AccessInput { sync, catalog, link, facts, source: &source, listed }.plan();
    // A revoked DENY can equal one that keeps a reader out of a mirror. The link of that mirror deletes it in due time.
    if plan.delete.iter().any(|acl| acl.permission == Permission::Deny) {
        let needed = denies_of_readers(catalog, &link.destination_cluster_id);
        plan.record.extend(plan.delete.extract_if(.., |acl| needed.contains(acl)).map(|acl| (acl, None)));
        plan.replaced.retain(|acl, _| !needed.contains(acl));
    }
    if facts.has_all_acls {
        plan.revoked_twins = revocations::twins(catalog, link, renamed);
    }
    plan.original_parts = original_parts(renamed);
    plan.has_own_grant = revocations::has_own_grant(&lists.source.acls, own_principals);
    plan.doubt = revocations::doubt(link, &lists.source.acls, own_principals).filter(|_| facts.has_all_acls);
    plan.findings.not_copied.extend(expanded.into_iter().take(EXAMPLES_MAX));
    plan
}

/// Returns the planned ACLs of one type whose effect depends on the destination's local resources.
pub fn dependent_on_local(
    kind: ResourceType,
    lists: &AclLists,
    mirrors: &DestinationMirrors,
    plan: &AclPlan,
) -> BTreeSet<Acl> {
    let own = Vec::from_iter(lists.destination.acls.difference(&lists.source.acls));
    let names_a_mirror =
        |acl: &Acl| is_literal_for(acl, &acl.resource_name) && mirrors.contains(&acl.resource_name);
    let may_override =
        |acl: &Acl| acl.permission == Permission::Deny && own.iter().any(|grant| overrides(acl, grant));
    let planned = plan
        .create
        .iter()
        .filter(|acl| acl.resource_type == kind && !names_a_mirror(acl) && !is_placeholder(acl));
    let replaced = plan.replaced.keys().filter(|acl| acl.resource_type == kind && is_topic_pattern(acl));
    planned
        .filter(|acl| lists.facts.destination.may_be_open() || may_override(acl))
        .chain(replaced)
        .cloned()
        .collect()
}
