//! Finds the ACLs that other links, write blocks and read-only mirrors have put into a link's clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::read_only::{Denial, DenyState};
use catalog::write_blocks::{BlockState, blocking_acl};
use catalog::{Catalog, Link};
use kafka::api::acls::Acl;

use crate::record::{self, from_binding};

/// Returns the ACLs that other links wrote at the destination.
pub fn written_by_others(catalog: &Catalog, link: &Link) -> BTreeSet<Acl> {
    catalog.routes().neighbours(link).flat_map(|other| record::written(catalog, &other.id)).collect()
}

pub fn block_of(topic: &Arc<str>) -> Option<Acl> {
    from_binding(&blocking_acl(topic))
}

/// Returns the DENY ACLs that Lockstep has or may have created at a cluster.
pub fn own_denies<'a>(catalog: &'a Catalog, cluster_id: &'a str) -> impl Iterator<Item = Acl> + 'a {
    catalog
        .blocks_at(cluster_id)
        .filter(|(_, block)| block.state != BlockState::Requested)
        .filter_map(|(topic, _)| block_of(topic))
        .chain(read_only_denies(catalog, cluster_id, None))
}

/// Works like [`own_denies`] for one topic.
pub fn own_denies_of(catalog: &Catalog, cluster_id: &str, topic: &str) -> BTreeSet<Acl> {
    let mut denies = read_only_denies(catalog, cluster_id, Some(topic));
    if catalog.block_state(cluster_id, topic).is_some_and(|state| state != BlockState::Requested) {
        denies.extend(block_of(&topic.into()));
    }
    denies
}

/// Returns the ACLs that close the read-only mirrors of a cluster, for one topic or for all. No sync may see them.
pub fn read_only_denies(catalog: &Catalog, cluster_id: &str, topic: Option<&str>) -> BTreeSet<Acl> {
    catalog.read_only_acls(cluster_id, topic).iter().filter_map(from_binding).collect()
}

/// Returns the DENY ACLs that keep readers out of a cluster's mirrors, also those that a sync has copied too.
pub fn denies_of_readers(catalog: &Catalog, cluster_id: &str) -> BTreeSet<Acl> {
    let all = catalog.read_only.get(cluster_id).into_iter().flat_map(|denies| denies.iter());
    all.filter(|(denied, deny)| {
        deny.state == DenyState::Placed && Denial::OF_READERS.contains(&denied.denial)
    })
    .filter_map(|(denied, _)| from_binding(&denied.acl()))
    .collect()
}
