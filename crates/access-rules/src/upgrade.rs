//! Lists the users of a link from version 0.5.0 from whom today's rules would take something (ADR 36).

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{Catalog, Feature, Link};
use kafka::api::acls::{Acl, Permission};

use crate::grants::{Topics, covers_any, grants_change, grants_write, is_literal_for};
use crate::readers::ReaderPlan;
use crate::record;

pub fn lacks_kept_users(catalog: &Catalog, link: &Link) -> bool {
    link.kept_users.is_none() && catalog.supports(Feature::SafeDefaults)
}

/// `readers` is the plan for all running mirrors of the link.
pub fn kept_users(catalog: &Catalog, link: &Link, readers: &ReaderPlan) -> BTreeSet<Arc<str>> {
    let mut others = Topics::from_iter(link.homes.own.iter().flat_map(|own| own.topics.keys().cloned()));
    others.extend(catalog.routes().neighbours(link).flat_map(|other| other.mirrors.keys().cloned()));
    let would_be_withdrawn = |acl: &Acl| {
        (grants_change(acl) && !grants_write(acl))
            || (acl.permission == Permission::Allow
                && !is_literal_for(acl, &acl.resource_name)
                && covers_any(acl, &others))
    };
    let copies = record::written(catalog, &link.id).into_iter().filter(would_be_withdrawn);
    copies.map(|acl| acl.principal).chain(readers.kept.keys().cloned()).collect()
}
