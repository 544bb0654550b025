//! Finds the grants that the link takes for its own once both clusters have them, so that their revocation arrives too.

use std::collections::BTreeSet;

use catalog::acls::AclState;
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::Resource;
use offset_rules::settings::OffsetSettings;

use super::AccessInput;
use super::hidden_topics::Sight;
use super::needs::included;
use crate::grants::{covers_any, is_topic_pattern, matching};
use crate::own_groups;

/// Returns those that cover only running mirrors or synced groups, and that the link is not known to have written.
pub fn adoptable(input: AccessInput<'_>) -> BTreeSet<Acl> {
    let AccessInput { sync, catalog, link, .. } = input;
    let is_shared = |acl: &&Acl| match sync.recorded.get(*acl) {
        Some(state) => *state != AclState::Written,
        None => sync.at_source.contains(*acl),
    };
    let grants =
        sync.at_destination.iter().filter(|acl| acl.permission == Permission::Allow).filter(is_shared);
    // The grants of a former source are production's originals.
    let is_plain_mirror = |topic: &str| {
        !sync.mirrors.stopped.contains(topic)
            && link.mirrors.get(topic).is_some_and(|mirror| {
                !catalog.routes().leads_home(link, mirror)
                    && *mirror.name == link.mirror_name(&mirror.source_topic)
            })
    };
    let sight = Sight::of(input);
    let has_own_groups = own_groups::may_exist(catalog, link)
        || catalog.routes().opposite(link).next().is_some()
        || catalog.routes().has_stopped_mirror(link);
    let offsets = OffsetSettings::of(&link.configs).filter(|_| !has_own_groups && !link.mirrors.is_empty());
    let is_synced = |groups: &Resource| {
        let prefix = catalog::Link::group_prefix(&link.configs);
        offsets.as_ref().is_some_and(|OffsetSettings { filters, .. }| match groups.prefix() {
            None => groups.name.strip_prefix(prefix).is_some_and(|id| filters.includes(id)),
            Some(_) => included(filters, ResourceType::Group, prefix).any(|selected| selected.covers(groups)),
        })
    };
    let covers_only_copies = |acl: &&Acl| match acl.resource_type {
        ResourceType::Topic => {
            let mut mirrors = matching(&sync.mirrors.mirrored, acl).peekable();
            let may_cover_others = is_topic_pattern(acl)
                && (link.homes.own.is_none()
                    || sight.is_blind_to(acl)
                    || covers_any(acl, &sync.own_topics.all)
                    || covers_any(acl, &sync.mirrors.stopped));
            !may_cover_others && mirrors.peek().is_some() && mirrors.all(|topic| is_plain_mirror(topic))
        }
        ResourceType::Group => is_synced(&Resource::of(acl)),
        _ => false,
    };
    grants.filter(covers_only_copies).cloned().collect()
}
