//! Finds the links and mirrors that protect listed topics in the opposite direction, as they do after a failback.

use std::collections::BTreeSet;

use super::model::{Link, State};
use crate::client::LinkName;

type Named<'a> = (&'a LinkName, &'a Link);

/// Returns the fleet's links that lead from the destination of a listed link to its source.
fn opposites<'a>(fleet: &'a State, (name, link): Named<'a>) -> impl Iterator<Item = Named<'a>> {
    let ids = fleet.links.get(name).and_then(|link| link.cluster_ids.clone());
    let opposite_ids = ids.map(|(source, destination)| (destination, source));
    fleet.links.iter().filter(move |(other_name, other)| match opposite_ids {
        Some(_) => other.cluster_ids == opposite_ids,
        None => {
            link.source.as_ref() == Some(&other_name.destination)
                && other.source.as_ref() == Some(&name.destination)
        }
    })
}

/// Returns the source topics of the links that are opposite to a listed link.
pub fn reversed_topics<'a>(fleet: &'a State, listed: Named<'a>) -> BTreeSet<&'a str> {
    let mirrors = opposites(fleet, listed).flat_map(|(_, link)| link.mirrors.values());
    mirrors.map(|mirror| mirror.source_topic.as_str()).collect()
}

/// Returns the reverse link of the latest operation on a listed link.
pub fn back_link<'a>(fleet: &'a State, listed: Named<'a>) -> Option<&'a LinkName> {
    let back = fleet.links.get(listed.0)?.back_link.as_ref()?;
    opposites(fleet, listed).map(|(name, _)| name).find(|name| name.name == *back)
}
