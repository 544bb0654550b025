//! ACL bindings and filters. `authorizer` enforces them for chosen clients.

use std::ops::Bound;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::protocol::StrBytes;

/// Kafka's filter codes. `ANY` matches every value, and `MATCH` matches every pattern that applies to the
/// name.
const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const EVERY_NAME: &str = "*";

pub(crate) const CLUSTER: i8 = 4;
pub(crate) const CLUSTER_NAME: &str = "kafka-cluster";

/// One ACL binding. The numeric fields hold Kafka's protocol codes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub resource_type: i8,
    pub pattern_type: i8,
    pub resource_name: String,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

impl Acl {
    pub(crate) fn from_creation(creation: &AclCreation) -> Result<Self, &'static str> {
        let acl = Self {
            resource_type: creation.resource_type,
            pattern_type: creation.resource_pattern_type,
            resource_name: creation.resource_name.to_string(),
            principal: creation.principal.to_string(),
            host: creation.host.to_string(),
            operation: creation.operation,
            permission: creation.permission_type,
        };
        if acl.resource_type == CLUSTER && acl.resource_name != CLUSTER_NAME {
            return Err("The only valid name for the CLUSTER resource is kafka-cluster");
        }
        if acl.resource_name.is_empty() {
            return Err("Invalid empty resource name");
        }
        if ![LITERAL, PREFIXED].contains(&acl.pattern_type) {
            return Err("Invalid patternType");
        }
        if [acl.resource_type, acl.operation, acl.permission].into_iter().any(|code| code <= ANY) {
            return Err("Invalid kind");
        }
        if !acl.principal.contains(':') {
            return Err("Could not parse principal (no colon is present)");
        }
        Ok(acl)
    }

    /// Returns a range that contains every ACL that matches the filter. It is narrow if the filter names one resource.
    pub(crate) fn candidates(filter: &DeleteAclsFilter) -> (Bound<Self>, Bound<Self>) {
        let is_exact =
            filter.resource_type_filter != ANY && [LITERAL, PREFIXED].contains(&filter.pattern_type_filter);
        let Some(name) = filter.resource_name_filter.as_deref().filter(|_| is_exact) else {
            return (Bound::Unbounded, Bound::Unbounded);
        };
        let first_of = |resource_name: String| Self {
            resource_type: filter.resource_type_filter,
            pattern_type: filter.pattern_type_filter,
            resource_name,
            principal: String::new(),
            host: String::new(),
            operation: i8::MIN,
            permission: i8::MIN,
        };
        // Appending a zero byte gives the next name in sort order.
        (Bound::Included(first_of(name.to_owned())), Bound::Excluded(first_of(format!("{name}\0"))))
    }

    pub(crate) fn matches_filter(&self, filter: &DeleteAclsFilter) -> bool {
        let is = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let named =
            |wanted: &Option<StrBytes>, found: &str| wanted.as_deref().is_none_or(|name| name == found);
        is(filter.resource_type_filter, self.resource_type)
            && self.matches_pattern(filter.pattern_type_filter, filter.resource_name_filter.as_deref())
            && named(&filter.principal_filter, &self.principal)
            && named(&filter.host_filter, &self.host)
            && is(filter.operation, self.operation)
            && is(filter.permission_type, self.permission)
    }

    pub(crate) fn covers(&self, name: &str) -> bool {
        self.matches_pattern(MATCH, Some(name))
    }

    fn matches_pattern(&self, pattern: i8, name: Option<&str>) -> bool {
        let Some(name) = name else { return [ANY, MATCH, self.pattern_type].contains(&pattern) };
        let own = self.resource_name.as_str();
        match pattern {
            MATCH if self.pattern_type == PREFIXED => name.starts_with(own),
            MATCH => [name, EVERY_NAME].contains(&own),
            _ => [ANY, self.pattern_type].contains(&pattern) && own == name,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const TOPIC: i8 = 2;

    #[test]
    fn only_a_filter_for_one_resource_narrows_the_candidates() {
        let acl = |name: &str| Acl {
            resource_type: TOPIC,
            pattern_type: LITERAL,
            resource_name: name.to_owned(),
            principal: "User:app".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission: 3,
        };
        let acls = BTreeSet::from(["*", "orders", "orders-2"].map(acl));
        for (resource, pattern, count) in
            [(TOPIC, LITERAL, 1), (TOPIC, PREFIXED, 0), (TOPIC, MATCH, 3), (ANY, LITERAL, 3)]
        {
            let filter = DeleteAclsFilter::default()
                .with_resource_type_filter(resource)
                .with_pattern_type_filter(pattern)
                .with_resource_name_filter(Some(StrBytes::from_static_str("orders")));
            assert_eq!(acls.range(Acl::candidates(&filter)).count(), count);
        }
    }
}
