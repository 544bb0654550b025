//! Finds the offsets of a link's selected groups that no link syncs, and records them as a risk of the link.
//!
//! A link syncs an offset only if it selects the group and mirrors the topic. An offset is therefore lost if one link
//! has the group and another has the topic. `coverage` decides, and this file reads the source.

use std::sync::Arc;
use std::time::Duration;

use catalog::risks::{RiskChange, RiskKind};
use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::status::problem::Problem;
use kafka::Client;
use offset_rules::coverage::{Coverage, UnsyncedOffsets};
use offset_rules::settings::OffsetSettings;

use crate::sync::context::LinkContext;
use crate::sync::group_offsets::record_risks;
use crate::sync::group_offsets::requests::coordinators::{self, Listing};
use crate::sync::group_offsets::requests::{GROUPS_PER_BULK_REQUEST, read};
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;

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

/// Repeats the check on one node of the link.
#[derive(Default)]
pub(super) struct UnsyncedWatch {
    listed_groups: usize,
}

impl LinkTask for UnsyncedWatch {
    const NAME: &'static str = "UnsyncedOffsets";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let has_work = OffsetSettings::of(&link.configs).is_some()
            || link.risks.contains_key(&RiskKind::GroupWithoutOffset);
        let is_due = has_work && context.manages(link) && is_running(link);
        if is_due {
            Schedule::After(PAUSE + PAUSE_PER_GROUP * self.listed_groups as u32)
        } else {
            Schedule::Off
        }
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let checked = match Coverage::of(&applied.catalog, link) {
            Some(coverage) => check(context.clusters.group_source(), &coverage).await,
            None => Check::default(),
        };
        self.listed_groups = checked.listed_groups;
        let risk = checked.found.risk();
        // A failed read can raise a warning, but cannot end one.
        let is_known = !checked.has_failed || risk.as_ref().is_some_and(|risk| !risk.is_chosen);
        if is_known && context.applied_link().is_some_and(|link| is_running(&link)) {
            record_risks(context, vec![RiskChange::of_link(RiskKind::GroupWithoutOffset, risk)]).await;
        }
        Vec::new()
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
        for chunk in groups.chunks(GROUPS_PER_BULK_REQUEST) {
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
