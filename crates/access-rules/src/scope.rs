//! Decides which ACLs to request from a broker, without I/O.
//!
//! A plan needs the ACLs that match the link's filters, the recorded ACLs, and every DENY, because a DENY outside
//! the filters can restrict an ALLOW inside them. A scope may include more than that, but never less.

use std::collections::BTreeSet;

use kafka::api::acls::{Acl, AclQuery, Permission, ResourceType};

use crate::record::RecordedAcls;
use crate::settings::AclSettings;

/// A broker scans all its ACLs for each query, so more queries than this are replaced by fewer, wider ones.
pub const QUERIES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Every ACL on topics, which takes one request.
    Topics,
    /// Every DENY, and the ALLOW ACLs that match one of the queries.
    DeniesAnd(BTreeSet<AclQuery>),
}

/// The ACLs that a round needs from each cluster.
pub struct Scopes {
    pub source: Scope,
    pub destination: Scope,
}

impl Scopes {
    pub const ALL: Self = Self { source: Scope::All, destination: Scope::All };

    /// Adds the grants that these principals have at the destination.
    pub fn with_principals(&self, principals: &BTreeSet<String>) -> Self {
        let mut destination = self.destination.clone();
        if let Scope::DeniesAnd(queries) = &mut destination {
            queries.extend(
                principals
                    .iter()
                    .map(|name| AclQuery { principal: Some(name.as_str().into()), ..AclQuery::default() }),
            );
        }
        Self { source: self.source.clone(), destination }
    }

    pub fn of(settings: &AclSettings, recorded: &RecordedAcls) -> Self {
        let AclSettings { filters, prefix, .. } = settings;
        let unselected: Vec<&Acl> = recorded
            .keys()
            .filter(|acl| acl.permission == Permission::Allow && !settings.selects(acl))
            .collect();
        let at_source = unselected.iter().filter_map(|acl| prefix.at_source(acl)).map(|acl| query_for(&acl));
        let selected = filters.allow_queries().flat_map(|query| prefix.queries_at_destination(&query));
        Self {
            source: Scope::of(filters.allow_queries().collect(), at_source.collect()),
            destination: Scope::of(selected.collect(), unselected.iter().copied().map(query_for).collect()),
        }
    }
}

impl Scope {
    /// Returns the ACLs that the stop of these topics needs.
    pub fn of_topics<'a>(topics: impl IntoIterator<Item = &'a str>) -> Self {
        let query = |topic: &str| AclQuery {
            resource_type: Some(ResourceType::Topic),
            covering: Some(topic.into()),
            ..AclQuery::default()
        };
        Self::of(topics.into_iter().map(query).collect(), Vec::new())
    }

    fn of(selected: Vec<AclQuery>, recorded: Vec<AclQuery>) -> Self {
        let queries = &widened(&selected) | &widened(&recorded);
        if queries.contains(&AclQuery::default()) { Self::All } else { Self::DeniesAnd(queries) }
    }

    #[cfg(test)]
    fn includes(&self, acl: &Acl) -> bool {
        match self {
            Self::All => true,
            Self::Topics => acl.resource_type == ResourceType::Topic,
            Self::DeniesAnd(queries) => {
                acl.permission == Permission::Deny || queries.iter().any(|query| query.matches(acl))
            }
        }
    }
}

fn query_for(acl: &Acl) -> AclQuery {
    AclQuery {
        resource_type: Some(acl.resource_type),
        covering: Some(acl.resource_name.clone()),
        principal: Some(acl.principal.clone()),
        permission: None,
    }
}

/// Drops the principals, the names or both from the queries, until few enough different ones remain.
fn widened(queries: &[AclQuery]) -> BTreeSet<AclQuery> {
    let keeping = |(names, principals): (bool, bool)| -> BTreeSet<AclQuery> {
        let widen = |query: &AclQuery| AclQuery {
            // Brokers before Kafka 3.3 reject this type, and some brokers reject other types of principal.
            resource_type: query.resource_type.filter(|kind| *kind != ResourceType::User),
            covering: query.covering.clone().filter(|_| names),
            principal: query.principal.clone().filter(|name| principals && name.starts_with("User:")),
            permission: None,
        };
        queries.iter().map(widen).collect()
    };
    let mut candidates = [(true, true), (true, false), (false, true)].into_iter().map(keeping);
    candidates.find(|queries| queries.len() <= QUERIES_MAX).unwrap_or_else(|| keeping((false, false)))
}

#[cfg(test)]
mod tests {
    use catalog::Link;
    use catalog::acls::AclState;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use serde_json::{Value, json};
    use settings::link_keys::{ACL_FILTERS, ACL_SYNC_ENABLE};

    use super::*;
    use crate::fixture::acl;

    fn filter(kind: &str, pattern: &str, name: &str, principal: &str) -> Value {
        json!({
            "resourceFilter": {"resourceType": kind, "patternType": pattern, "name": name},
            "accessFilter": {"principal": principal},
        })
    }

    fn settings(filters: &[Value], prefix: &str) -> AclSettings {
        let filters = json!({"aclFilters": filters}).to_string();
        let configs =
            [(ACL_SYNC_ENABLE.name, "true"), (ACL_FILTERS.name, &filters), (Link::PREFIX_KEY, prefix)];
        AclSettings::of(&configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
            .expect("enabled")
    }

    fn one_of(values: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
        select(values)
    }

    const NAMES: &[&str] = &["a", "ab", "b", "p.a", "*"];

    fn any_acl() -> impl Strategy<Value = Acl> {
        let access = (one_of(&["ALLOW", "DENY"]), one_of(&["User:x", "User:*", "Group:y"]));
        (access, one_of(&["TOPIC", "GROUP", "USER"]), one_of(&["LITERAL", "PREFIXED"]), one_of(NAMES))
            .prop_map(|((permission, who), kind, pattern, name)| {
                acl(&format!("{permission} {who} READ {kind} {pattern} {name} *"))
            })
    }

    fn any_filter() -> impl Strategy<Value = Value> {
        let patterns = one_of(&["any", "match", "LITERAL", "PREFIXED"]);
        (one_of(&["any", "TOPIC", "GROUP"]), patterns, one_of(NAMES), one_of(&["*", "User:x", "User:*"]))
            .prop_map(|(kind, pattern, name, principal)| filter(kind, pattern, name, principal))
    }

    proptest! {
        #[test]
        fn both_scopes_include_every_acl_that_a_plan_depends_on(
            filters in prop_oneof![vec(any_filter(), 1..3), vec(any_filter(), 20..30)],
            prefix in one_of(&["", "p."]),
            at_source in vec(any_acl(), 80),
            recorded in prop_oneof![0..3usize, 60..80usize],
        ) {
            let settings = settings(&filters, prefix);
            let recorded = settings.prefix.at_destination(&at_source[..recorded].iter().cloned().collect());
            let recorded: RecordedAcls = recorded.into_iter().map(|acl| (acl, AclState::Written)).collect();
            let scopes = Scopes::of(&settings, &recorded);
            for original in at_source {
                let copy = settings.prefix.at_destination(&[original.clone()].into()).pop_first().expect("one");
                if copy.permission == Permission::Deny || settings.selects(&copy) || recorded.contains_key(&copy) {
                    prop_assert!(scopes.source.includes(&original), "{}", original);
                    prop_assert!(scopes.destination.includes(&copy), "{}", copy);
                }
            }
        }
    }

    #[test]
    fn many_filters_become_one_query_for_what_they_share() {
        let scope = |filters: &[Value]| Scopes::of(&settings(filters, ""), &RecordedAcls::new()).source;
        assert_eq!(scope(&[filter("any", "any", "*", "*")]), Scope::All);
        assert_eq!(scope(&[filter("TOPIC", "LITERAL", "orders", "*")]), Scope::of_topics(["orders"]));
        let many: Vec<Value> = (0..100).map(|n| filter("any", "any", &format!("t{n}"), "User:x")).collect();
        let shared = AclQuery { principal: Some("User:x".into()), ..AclQuery::default() };
        assert_eq!(scope(&many), Scope::DeniesAnd([shared].into()));
    }
}
