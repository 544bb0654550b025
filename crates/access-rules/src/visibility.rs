//! Chooses the names that show whether a list of topics or groups is complete (ADR 33). Brokers leave out of a list
//! what the client may not describe, but they refuse a request for such a name.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::{Resource, concerns};
use settings::filters::Filters;
use settings::tool_topics;

use crate::meaning::needs::included;

/// Returns each name to ask for, with the pattern that it stands for.
///
/// A DENY can hide a part of a filter. In a cluster that admits everybody where there is no ACL, any ACL can. The
/// principals do not matter here, because only the brokers know Lockstep's name and address.
pub fn probes(
    kind: ResourceType,
    filters: &Filters,
    acls: &BTreeSet<Acl>,
    may_be_open: bool,
) -> BTreeMap<String, Resource> {
    let selected: Vec<Resource> = included(filters, kind, "").collect();
    let can_hide = |acl: &&Acl| {
        may_be_open || (acl.permission == Permission::Deny && concerns(acl, Operation::Describe))
    };
    let mut parts: BTreeSet<Resource> = acls.iter().filter(can_hide).map(Resource::of).collect();
    parts.retain(|part| selected.iter().any(|pattern| pattern.covers(part)));
    parts.retain(|part| part.prefix().is_some() || filters.includes(&part.name));
    parts.retain(|part| !is_skipped_by_patterns(part));
    let named = parts.into_iter().chain(selected).map(|resource| (resource.example(), resource));
    named.filter(|(name, _)| !filters.excludes(name)).collect()
}

/// Returns true for the internal topics of Kafka and of known tools, which no pattern selects.
fn is_skipped_by_patterns(resource: &Resource) -> bool {
    let name = resource.name.as_str();
    resource.kind == ResourceType::Topic && name.starts_with("__") && tool_topics::owner(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(permission: Permission, operation: Operation, on: Resource) -> Acl {
        Acl {
            resource_type: on.kind,
            pattern_type: on.pattern,
            resource_name: on.name.into(),
            principal: "User:any".into(),
            host: "*".into(),
            operation,
            permission,
        }
    }

    #[test]
    fn each_filter_and_each_acl_that_can_hide_a_selected_name_gets_a_probe() {
        let filters = Filters::parse_topics(
            r#"{"topicFilters":[{"name":"a","patternType":"PREFIXED","filterType":"INCLUDE"},
                {"name":"_","patternType":"PREFIXED","filterType":"INCLUDE"},
                {"name":"one","patternType":"LITERAL","filterType":"INCLUDE"},
                {"name":"a-out","patternType":"PREFIXED","filterType":"EXCLUDE"}]}"#,
        )
        .expect("valid");
        let topic = |name| Resource::literal(ResourceType::Topic, name);
        let prefix = |name| Resource::prefixed(ResourceType::Topic, name);
        let denied = [
            topic("a-secret"),
            prefix("a-hr."),
            prefix("a-out."),
            topic("other"),
            topic("__consumer_offsets"),
            Resource::literal(ResourceType::Group, "a-group"),
        ];
        let mut acls = BTreeSet::from(denied.map(|on| acl(Permission::Deny, Operation::All, on)));
        acls.insert(acl(Permission::Deny, Operation::Write, topic("a-blocked")));
        acls.insert(acl(Permission::Allow, Operation::Read, topic("a-granted")));
        let names = |may_be_open| {
            let found = probes(ResourceType::Topic, &filters, &acls, may_be_open);
            Vec::from_iter(found.into_values().map(|resource| resource.name))
        };
        assert_eq!(names(false), ["_", "a-hr.", "a-secret", "a", "one"]);
        assert_eq!(names(true), ["_", "a-blocked", "a-granted", "a-hr.", "a-secret", "a", "one"]);
    }
}
