//! Detects, from the catalog, partitions that move from one live owner to another.

use catalog::{Assignment, Catalog, NodeState, PartitionKey};
use consensus::Applied;

use crate::env::clusters::DESTINATION;

/// Returns true if a handover between the clusters with data is new or imminent. Imminent ones count because an owner
/// stops within milliseconds of learning of a handover.
pub fn detect(before: Option<&Applied>, now: &Applied) -> bool {
    let Some(before) = before.map(|before| &before.catalog) else { return false };
    let now = &now.catalog;
    for key in before.fleet.hand_overs.keys().filter(|key| !now.fleet.hand_overs.contains_key(key)) {
        let (was, is) = (assignment(before, key), assignment(now, key));
        if let Some(is) = is.filter(|is| is.unclean && was.is_some_and(|was| was.node != is.node)) {
            tracing::trace!(mark = "hand-over-in-doubt");
            tracing::info!(
                "hand-over: {}[{}] moves to {:?} with requests in doubt",
                key.mirror.topic,
                key.partition,
                is.node
            );
        }
    }
    let is_new = |key: &&PartitionKey| {
        !before.fleet.hand_overs.contains_key(key) && is_between_data_clusters(now, key)
    };
    let new = now.fleet.hand_overs.keys().find(is_new);
    if let Some(PartitionKey { mirror, partition }) = new {
        tracing::trace!(mark = "hand-over");
        tracing::info!("hand-over: {}[{partition}] is about to change its owner", mirror.topic);
    }
    let mirrors =
        |catalog: &Catalog, id| catalog.nodes.get(id).is_some_and(|node| node.state == NodeState::Active);
    new.is_some() || now.nodes.keys().any(|id| mirrors(before, id) && !mirrors(now, id))
}

fn assignment<'a>(catalog: &'a Catalog, key: &PartitionKey) -> Option<&'a Assignment> {
    let mirror = catalog.links.get(&key.mirror.link)?.mirrors.get(&key.mirror.topic)?;
    mirror.partitions.get(key.partition as usize)?.assignment.as_ref()
}

fn is_between_data_clusters(catalog: &Catalog, key: &PartitionKey) -> bool {
    catalog.links.get(&key.mirror.link).is_some_and(|link| *link.destination == *DESTINATION.name)
}
