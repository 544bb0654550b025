//! Finds the destination's own groups that a copied grant opens (ADR 32).
//!
//! A group is its cluster's own if it has an offset on a topic that never was a mirror. The source may have a group of the
//! same id, so the grant is copied and named.

use std::collections::BTreeSet;

use api_model::limits::EXAMPLES_MAX;
use api_model::text::capped;
use catalog::homes::OwnTopic;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::api::groups::GroupOffsets;
use kafka::authorizer::Resource;

use crate::findings::named;
use crate::own_topics;
use crate::record::from_binding;

/// Returns false if the destination is known to have no topic that such a group could read. The list of a link with a
/// prefix has no topic outside that prefix.
pub fn may_exist(catalog: &Catalog, link: &Link) -> bool {
    let has_used_topic =
        link.homes.own.as_ref().is_none_or(|own| own.topics.values().any(|topic| *topic == OwnTopic::Used));
    (has_used_topic || !link.prefix().is_empty()) && own_topics::applies_to(catalog, link)
}

/// Returns the grants on groups that the link has created.
pub fn copied_grants(catalog: &Catalog, link: &Link) -> BTreeSet<Acl> {
    let written = catalog.acls.get(&link.id).into_iter().flat_map(|record| record.written());
    let on_groups = written.filter(|acl| acl.resource_type == ResourceType::Group.code());
    on_groups.filter_map(from_binding).filter(is_group_grant).collect()
}

/// Returns true if a destination group with these offsets is that cluster's own.
pub fn is_own(catalog: &Catalog, link: &Link, offsets: &GroupOffsets) -> bool {
    let routes = catalog.routes();
    // Moved clients create topics too. The list has what was there before them.
    let is_older = |topic: &str| {
        link.homes.own.as_ref().is_some_and(|own| own.topics.contains_key(topic))
            || !topic.starts_with(link.prefix())
            || !routes.has_stopped_mirror(link)
    };
    offsets.keys().any(|at| !routes.was_mirror(link, &at.topic) && is_older(&at.topic))
}

/// Returns those of the group ids that one of the ACLs covers.
pub fn covered<'a>(acls: &BTreeSet<Acl>, ids: &'a BTreeSet<String>) -> BTreeSet<&'a String> {
    acls.iter().flat_map(|acl| matching(ids, acl)).collect()
}

fn matching<'a>(ids: &'a BTreeSet<String>, acl: &Acl) -> impl Iterator<Item = &'a String> {
    let first = Resource::of(acl).prefix().unwrap_or(&acl.resource_name).to_owned();
    ids.range(first..).take_while(move |id| acl.covers(id))
}

/// Describes the grants among `copied` that cover one of the destination's own groups. They are copied all the same, because
/// the source's consumers need their group after a failover.
pub fn describe(copied: &BTreeSet<Acl>, own_groups: &BTreeSet<String>) -> Vec<String> {
    let describe = |acl: &Acl| {
        let covered = Vec::from_iter(matching(own_groups, acl).map(|group| format!("'{group}'")));
        covered.first()?;
        Some(format!(
            "the source's {acl} also opens groups that the destination already has: {}; if they belong to other \
             applications, rename them, or give the link's groups a prefix",
            named(&covered)
        ))
    };
    let all = copied.iter().filter(|acl| is_group_grant(acl)).filter_map(describe);
    capped(all, 3 * EXAMPLES_MAX, |more| {
        format!("{more} more of the source's grants also open groups that the destination already has")
    })
}

pub fn is_group_grant(acl: &Acl) -> bool {
    (acl.resource_type, acl.permission) == (ResourceType::Group, Permission::Allow)
}
