//! Finds the ACLs of a former source that went with its clients when they left.

use std::collections::BTreeSet;

use catalog::acls::AclState;
use catalog::homes::OwnTopic;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Permission};

use crate::grants::{covers_any, grants_change};
use crate::homes::Homes;
use crate::mirrors::DestinationMirrors;
use crate::settings::AclSettings;
use crate::{own_topics, record};

/// `link` leads to the cluster that has the ACLs. If the link on which the clients left is deleted, all may have gone along.
pub fn exported(catalog: &Catalog, link: &Link, at_home: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    if catalog.routes().opposite(link).next().is_none() {
        return at_home.clone();
    }
    let mut exported = BTreeSet::new();
    for outward in catalog.routes().opposite(link) {
        let settings = AclSettings::configured(&outward.configs);
        let mirrors = DestinationMirrors::of(catalog, outward);
        let has_arrived = |acl: &Acl| {
            record::state(catalog, &outward.id, &record::binding(acl)) != Some(AclState::Withheld)
                || may_have_arrived_in_parts(acl, &mirrors)
        };
        // A way back has left the standby's own ACLs where they were, so nobody has revoked them since.
        let is_way_back = catalog.routes().left_behind(outward).is_some();
        let left = if is_way_back {
            Homes::of(catalog, outward, &settings, at_home).left_behind
        } else {
            BTreeSet::new()
        };
        let carried = at_home.difference(&left).filter(|acl| {
            settings.filters.includes(acl) && has_arrived(acl) && !was_kept_off(catalog, outward, acl)
        });
        exported.extend(carried.cloned());
    }
    exported
}

/// Returns true if the link has never copied this literal ACL, because its destination has its own topic of that name.
fn was_kept_off(catalog: &Catalog, outward: &Link, acl: &Acl) -> bool {
    let own = own_topics::candidate(catalog, outward, acl)
        .and_then(|topic| outward.homes.own.as_ref()?.topics.get(topic));
    own == Some(&OwnTopic::Used) && record::state(catalog, &outward.id, &record::binding(acl)).is_none()
}

/// A withheld pattern has arrived as literal copies once all its mirrors have stopped. Until then, its clients use it at home.
/// A DENY is recorded as withheld again when an operator deletes its copy after the stop.
fn may_have_arrived_in_parts(acl: &Acl, mirrors: &DestinationMirrors) -> bool {
    acl.permission == Permission::Deny
        || (grants_change(acl) && covers_any(acl, &mirrors.stopped) && mirrors.running_mirror(acl).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::acl;

    #[test]
    fn a_withheld_pattern_has_left_only_once_all_its_mirrors_have_stopped() {
        let mut mirrors = DestinationMirrors { stopped: ["orders".into()].into(), ..Default::default() };
        let [deny, read, all] = ["DENY User:a READ", "ALLOW User:a READ", "ALLOW User:a ALL"]
            .map(|start| acl(&format!("{start} TOPIC PREFIXED or *")));
        assert_eq!(
            [&deny, &read, &all].map(|acl| may_have_arrived_in_parts(acl, &mirrors)),
            [true, false, true]
        );
        mirrors.mirrored.insert("origins".into());
        assert!(!may_have_arrived_in_parts(&all, &mirrors));
    }
}
