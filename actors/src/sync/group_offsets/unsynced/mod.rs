//! Finds the offsets of a link's selected groups that no link syncs, and records them as a risk of the link.
//!
//! A link syncs an offset only if it selects the group and mirrors the topic. An offset is therefore lost if one link
//! has the group and another has the topic. `coverage` decides, and this file reads the source.

mod coverage;
#[cfg(test)]
mod tests;

use std::time::Duration;

use catalog::risks::{RiskChange, RiskKind};
use catalog::{Feature, Link};
use kafka::Client;

use self::coverage::{Coverage, UnsyncedOffsets};
use super::OffsetSync;
use super::coordinators::{self, Listing};
use super::read::{self, MANY_GROUPS, Side};
use crate::sync::link_task_owner;

/// With this pause between checks, the risk appears about as soon as those of the other tasks.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause grows with the source's groups, so that the checks read at most 100 groups a second on average.
const PAUSE_PER_GROUP: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Check {
    found: UnsyncedOffsets,
    /// The rounds of the sync read the same groups, and report the cause of a failure.
    has_failed: bool,
    listed_groups: usize,
}

/// Repeats the check on one node of the link, until the task is aborted.
pub(super) async fn watch(sync: &OffsetSync) {
    let mut listed_groups = 0;
    loop {
        tokio::time::sleep(PAUSE + PAUSE_PER_GROUP * listed_groups as u32).await;
        let applied = sync.catalog.applied();
        let catalog = &applied.catalog;
        let Some(link) = catalog.links.get(&sync.link) else { continue };
        let runs_here = link_task_owner(catalog, link) == Some(sync.node);
        if !runs_here || !is_running(link) || !catalog.supports(Feature::OffsetsOutsideLink) {
            continue;
        }
        let checked = match Coverage::of(catalog, link) {
            Some(coverage) => check(sync.clusters.group_source(), &coverage).await,
            None => Check::default(),
        };
        listed_groups = checked.listed_groups;
        let risk = checked.found.risk();
        // A failed read can raise a warning, but cannot end one.
        let is_known = !checked.has_failed || risk.as_ref().is_some_and(|risk| !risk.is_chosen);
        if is_known
            && sync.catalog.applied().catalog.links.get(&sync.link).is_some_and(|link| is_running(link))
        {
            sync.record(vec![RiskChange::of_link(RiskKind::GroupWithoutOffset, risk)]).await;
        }
    }
}

/// A link whose mirrors have all stopped keeps its risk, because the result of the stop shows it.
fn is_running(link: &Link) -> bool {
    link.mirrors.values().any(|mirror| link.is_mirroring(mirror) && !mirror.is_landing())
}

async fn check(source: &Client, coverage: &Coverage<'_>) -> Check {
    let Ok(brokers) = source.metadata(Some(&[])).await else {
        return Check { has_failed: true, ..Check::default() };
    };
    let listing = coordinators::list(source, &brokers, |group| coverage.needs_check(group)).await;
    let mut has_failed = listing.check_complete().is_err();
    let mut found = UnsyncedOffsets::default();
    for (broker, groups) in &listing.confirmed {
        // Only one chunk's offsets are in memory at a time.
        for chunk in groups.chunks(MANY_GROUPS) {
            let chunk = Listing { confirmed: [(*broker, chunk.to_vec())].into(), ..Listing::default() };
            let read = read::listed_groups(Side::Source, source, &chunk, |_| true, None).await;
            has_failed |= !read.errors.is_empty();
            for (group, offsets) in &read.positions {
                let mut topics: Vec<&str> = offsets.keys().map(|at| &*at.topic).collect();
                topics.dedup();
                topics.into_iter().for_each(|topic| coverage.check(group, topic, &mut found));
            }
        }
    }
    Check { found, has_failed, listed_groups: listing.total }
}
