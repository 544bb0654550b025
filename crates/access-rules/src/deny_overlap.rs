//! Finds the ALLOW ACLs that must wait for a DENY.
//!
//! If a DENY restricts an ALLOW at the source but is missing at the destination, the ALLOW would grant more
//! there. The sync therefore never writes such an ALLOW before the DENY, whatever the reason the DENY is
//! missing.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::acls::{Acl, ResourceType};
use kafka::authorizer::{EVERY_PRINCIPAL, overlap};

use crate::grants::is_literal_for;

/// The DENY ACLs that the source has and the destination lacks, by resource type and principal.
#[derive(Debug, Default)]
pub struct MissingDenies<'a>(BTreeMap<ResourceType, BTreeMap<&'a str, Vec<&'a Acl>>>);

impl<'a> FromIterator<&'a Acl> for MissingDenies<'a> {
    fn from_iter<T: IntoIterator<Item = &'a Acl>>(denies: T) -> Self {
        let mut all = Self::default();
        for deny in denies {
            let by_principal = all.0.entry(deny.resource_type).or_default();
            by_principal.entry(&deny.principal).or_default().push(deny);
        }
        all
    }
}

impl<'a> MissingDenies<'a> {
    /// Returns the missing DENY ACLs that restrict this ALLOW.
    pub fn limiting(&self, allow: &Acl) -> impl Iterator<Item = &'a Acl> {
        let by_principal = self.0.get(&allow.resource_type);
        let is_wildcard = &*allow.principal == EVERY_PRINCIPAL;
        let every = by_principal.filter(|_| is_wildcard).into_iter().flat_map(BTreeMap::values);
        let names = [&*allow.principal, EVERY_PRINCIPAL].into_iter().filter(move |_| !is_wildcard);
        let named = names.filter_map(move |name| by_principal?.get(name));
        every.chain(named).flatten().copied().filter(|deny| overlap(allow, deny))
    }

    /// Splits `allows` into the ACLs that may be written and the blocked ACLs, each with a DENY that it waits
    /// for. A literal copy of a DENY that `is_present` accepts takes its place on that one resource.
    pub fn split_blocked(
        &self,
        allows: &BTreeSet<Acl>,
        is_present: impl Fn(&Acl) -> bool,
    ) -> (BTreeSet<Acl>, BTreeMap<Acl, &'a Acl>) {
        let (mut writable, mut blocked) = (BTreeSet::new(), BTreeMap::new());
        for allow in allows {
            let has_copy = |deny: &Acl| {
                is_literal_for(allow, &allow.resource_name)
                    && is_present(&Acl {
                        pattern_type: allow.pattern_type,
                        resource_name: allow.resource_name.clone(),
                        ..deny.clone()
                    })
            };
            match self.limiting(allow).find(|deny| !has_copy(deny)) {
                Some(deny) => drop(blocked.insert(allow.clone(), deny)),
                None => drop(writable.insert(allow.clone())),
            }
        }
        (writable, blocked)
    }
}

/// Returns the remark for an ALLOW that waits for `deny`.
pub fn blocked_remark(deny: &Acl) -> String {
    format!("would grant more than at the source until the destination has {deny}")
}

#[cfg(test)]
mod tests {
    use kafka::api::acls::{Operation, PatternType, Permission};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::fixture::acl;

    const OPERATIONS: [Operation; 7] = [
        Operation::All,
        Operation::Read,
        Operation::Write,
        Operation::Describe,
        Operation::Create,
        Operation::AlterConfigs,
        Operation::DescribeConfigs,
    ];
    /// The names are up to one character longer than any ACL name in the tests, so that overlapping prefixes
    /// always share a name.
    const NAMES: [&str; 14] =
        ["a", "b", "aa", "ab", "ba", "bb", "aaa", "aab", "aba", "abb", "baa", "bab", "bba", "bbb"];

    fn any_acl(permission: Permission) -> impl Strategy<Value = Acl> {
        let resource = (
            select(&[ResourceType::Topic, ResourceType::Group][..]),
            select(PatternType::EVERY),
            select(vec!["a", "b", "aa", "ab", "ba", "*"]),
        );
        let access = (
            select(vec!["User:x", "User:y", "User:*"]),
            select(vec!["10.0.0.1", "10.0.0.2", "*"]),
            select(&OPERATIONS[..]),
        );
        (resource, access).prop_map(
            move |((resource_type, pattern_type, name), (principal, host, operation))| Acl {
                resource_type,
                pattern_type,
                resource_name: name.into(),
                principal: principal.into(),
                host: host.into(),
                operation,
                permission,
            },
        )
    }

    struct Request {
        kind: ResourceType,
        name: &'static str,
        principal: &'static str,
        host: &'static str,
        operation: Operation,
    }

    fn requests() -> Vec<Request> {
        let mut all = Vec::new();
        for kind in [ResourceType::Topic, ResourceType::Group] {
            for name in NAMES.into_iter().chain(["*", "*a"]) {
                for principal in ["User:x", "User:y", "User:z"] {
                    for host in ["10.0.0.1", "10.0.0.2", "10.0.0.3"] {
                        let operations = OPERATIONS.into_iter().filter(|o| *o != Operation::All);
                        all.extend(operations.map(|operation| Request {
                            kind,
                            name,
                            principal,
                            host,
                            operation,
                        }));
                    }
                }
            }
        }
        all
    }

    /// Matches an ACL against a request as Kafka's authorizer does.
    fn matches(acl: &Acl, request: &Request) -> bool {
        let is_named = match acl.pattern_type {
            PatternType::Literal => &*acl.resource_name == "*" || &*acl.resource_name == request.name,
            PatternType::Prefixed => request.name.starts_with(&*acl.resource_name),
        };
        let implies = |operation: Operation| match acl.permission {
            Permission::Deny => acl.operation == operation,
            Permission::Allow => match operation {
                Operation::Describe => {
                    use Operation::{Alter, Delete, Describe, Read, Write};
                    [Describe, Read, Write, Delete, Alter].contains(&acl.operation)
                }
                Operation::DescribeConfigs => {
                    [Operation::DescribeConfigs, Operation::AlterConfigs].contains(&acl.operation)
                }
                other => acl.operation == other,
            },
        };
        is_named
            && acl.resource_type == request.kind
            && ["User:*", request.principal].contains(&&*acl.principal)
            && ["*", request.host].contains(&&*acl.host)
            && (acl.operation == Operation::All || implies(request.operation))
    }

    proptest! {
        #[test]
        fn an_allow_and_a_deny_overlap_where_a_request_matches_both(
            allow in any_acl(Permission::Allow),
            deny in any_acl(Permission::Deny),
        ) {
            let both = requests().iter().any(|request| matches(&allow, request) && matches(&deny, request));
            prop_assert_eq!(overlap(&allow, &deny), both, "{} / {}", allow, deny);
        }

        /// A writable ALLOW grants no request that a missing DENY rejects, and every blocked ALLOW overlaps
        /// its DENY.
        #[test]
        fn no_request_is_granted_that_a_missing_deny_rejects(
            allows in proptest::collection::btree_set(any_acl(Permission::Allow), 0..12),
            denies in proptest::collection::btree_set(any_acl(Permission::Deny), 0..6),
        ) {
            let (writable, blocked) = denies.iter().collect::<MissingDenies<'_>>().split_blocked(&allows, |_| false);
            prop_assert_eq!(writable.len() + blocked.len(), allows.len());
            for request in requests() {
                if denies.iter().any(|deny| matches(deny, &request)) {
                    prop_assert!(!writable.iter().any(|allow| matches(allow, &request)));
                }
            }
            for (allow, deny) in blocked {
                prop_assert!(denies.contains(deny) && overlap(&allow, deny));
            }
        }
    }

    #[test]
    fn a_blocked_allow_names_its_deny() {
        let deny = acl("DENY User:* ALL TOPIC PREFIXED or 10.0.0.9");
        let missing: MissingDenies<'_> = [&deny].into_iter().collect();
        let allow = acl("ALLOW User:a READ TOPIC LITERAL orders *");
        let other = acl("ALLOW User:a READ GROUP LITERAL orders *");
        let (writable, blocked) =
            missing.split_blocked(&BTreeSet::from([allow.clone(), other.clone()]), |_| false);
        assert_eq!((writable, blocked.get(&allow)), (BTreeSet::from([other]), Some(&&deny)));
        assert!(blocked_remark(&deny).contains("DENY User:* ALL on TOPIC PREFIXED 'or' from 10.0.0.9"));
    }
}
