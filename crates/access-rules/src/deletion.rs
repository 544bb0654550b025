//! Divides a deletion into requests that the controller can handle quickly (ADR 32).
//!
//! The controller compares each filter of a request with every ACL of the cluster, on its only thread. It elects no
//! leader meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::acls::{Acl, AclFilter, Permission};

/// The number of comparisons in one request, which takes a controller about half a second.
const COMPARISONS_MAX: usize = 1_000_000;
/// A cluster whose ACLs cannot be listed is taken to have this many.
const UNLISTED_ACLS: usize = 100_000;
/// So few ACLs can be deleted in any cluster, and again after a timeout, without a look at the others.
pub const BLIND_MAX: usize = COMPARISONS_MAX / UNLISTED_ACLS;
const FILTERS_MAX: usize = 1_000;
/// A controller refuses a request that writes more records.
const MATCHES_MAX: usize = 10_000;

/// One filter, and the ACLs that it is meant to delete.
#[derive(Debug)]
pub struct Deletion {
    pub filter: AclFilter,
    pub acls: Vec<Acl>,
}

/// Returns the requests in a safe order, with DENY ACLs last. `listed` has all ACLs of the cluster, if they are known.
pub fn requests(acls: &BTreeSet<Acl>, listed: Option<&BTreeSet<Acl>>) -> Vec<Vec<Deletion>> {
    let total = listed.map_or(UNLISTED_ACLS, BTreeSet::len);
    let filters_max = (COMPARISONS_MAX / total.max(1)).clamp(1, FILTERS_MAX);
    let mut deletions: Vec<Deletion> = match listed {
        // A wide filter can hit an ACL that is newer than the list, so it is used only where it saves requests.
        Some(listed) if acls.len() > filters_max => {
            let by_resource = widened(acls, listed, any_principal);
            let by_principal = widened(acls, listed, any_name);
            if by_principal.len() < by_resource.len() { by_principal } else { by_resource }
        }
        _ => acls.iter().cloned().map(exactly).collect(),
    };
    deletions.sort_by_key(|deletion| {
        deletion.acls.last().map(|acl| (acl.permission == Permission::Deny, acl.clone()))
    });
    let mut requests: Vec<Vec<Deletion>> = Vec::new();
    let mut matches = 0;
    for deletion in deletions {
        matches += deletion.acls.len();
        match requests.last_mut() {
            Some(last) if last.len() < filters_max && matches <= MATCHES_MAX => last.push(deletion),
            _ => {
                matches = deletion.acls.len();
                requests.push(vec![deletion]);
            }
        }
    }
    requests
}

fn exactly(acl: Acl) -> Deletion {
    Deletion { filter: AclFilter::Exactly(acl.clone()), acls: vec![acl] }
}

fn any_principal(acl: &Acl) -> AclFilter {
    AclFilter::AnyPrincipal(Acl { principal: Default::default(), ..acl.clone() })
}

fn any_name(acl: &Acl) -> AclFilter {
    AclFilter::AnyName(Acl { resource_name: Default::default(), ..acl.clone() })
}

/// Uses a wide filter wherever it matches no listed ACL that must stay.
fn widened(acls: &BTreeSet<Acl>, listed: &BTreeSet<Acl>, widen: fn(&Acl) -> AclFilter) -> Vec<Deletion> {
    let too_wide: BTreeSet<AclFilter> = listed.difference(acls).map(widen).collect();
    let mut by_filter: BTreeMap<AclFilter, Vec<Acl>> = BTreeMap::new();
    for acl in acls {
        by_filter.entry(widen(acl)).or_default().push(acl.clone());
    }
    let mut deletions = Vec::new();
    for (filter, acls) in by_filter {
        if (2..=MATCHES_MAX).contains(&acls.len()) && !too_wide.contains(&filter) {
            deletions.push(Deletion { filter, acls });
        } else {
            deletions.extend(acls.into_iter().map(exactly));
        }
    }
    deletions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::acl;

    fn denies(topics: usize, principals: usize) -> BTreeSet<Acl> {
        let pairs = (0..topics).flat_map(|topic| (0..principals).map(move |user| (topic, user)));
        pairs.map(|(topic, user)| acl(&format!("DENY User:{user} WRITE TOPIC LITERAL t{topic} *"))).collect()
    }

    fn beside_20_000(acls: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let unrelated =
            (0..20_000).map(|number| acl(&format!("ALLOW User:x READ GROUP LITERAL g{number} *")));
        unrelated.chain(acls.iter().cloned()).collect()
    }

    fn sizes(acls: &BTreeSet<Acl>, listed: Option<&BTreeSet<Acl>>) -> Vec<usize> {
        let requests = requests(acls, listed);
        let deleted: BTreeSet<Acl> =
            requests.iter().flatten().flat_map(|deletion| deletion.acls.clone()).collect();
        assert_eq!(deleted, *acls);
        requests.iter().map(Vec::len).collect()
    }

    #[test]
    fn a_large_cluster_gets_few_filters_and_a_small_one_exact_ones() {
        let acls = denies(25, 40);
        assert_eq!(sizes(&acls, Some(&acls)), [1_000]);
        assert_eq!(sizes(&acls, Some(&beside_20_000(&acls))), [25]);
        assert_eq!(sizes(&acls, None), [BLIND_MAX; 100]);
        let acls = denies(400, 2);
        assert_eq!(sizes(&acls, Some(&beside_20_000(&acls))), [2]);
    }

    #[test]
    fn no_filter_matches_an_acl_that_must_stay() {
        let listed = beside_20_000(&denies(25, 40));
        let mut acls = denies(25, 40);
        acls.remove(&acl("DENY User:7 WRITE TOPIC LITERAL t3 *"));
        assert_eq!(sizes(&acls, Some(&listed)), [47, 24 + 39 - 47]);
    }

    #[test]
    fn a_deny_outlasts_the_grants_and_no_request_exceeds_the_controllers_records() {
        let mut acls = denies(6_000, 2);
        let grant = acl("ALLOW User:0 WRITE TOPIC LITERAL z *");
        acls.insert(grant.clone());
        assert_eq!(sizes(&acls, Some(&acls)), [2, 1]);
        assert_eq!(requests(&acls, Some(&acls))[0][0].acls, [grant]);
    }
}
