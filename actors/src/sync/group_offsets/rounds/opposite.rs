//! Finds the positions that a link's groups have on the mirrors of an opposite link, and lack in the original topics.
//!
//! A group that moves along a link reads the original topics afterwards. Only the opposite link can copy these
//! positions, because only its ledger tells a client's commit from Lockstep's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link};
use data_path::config::link_size::LinkSize;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use offset_rules::back::may_write_source;
use offset_rules::kept;
use offset_rules::ledger::recorded_author;
use offset_rules::plan::{Author, original};
use offset_rules::settings::OffsetSettings;
use settings::link_keys::OFFSET_SYNC_BACK_ENABLE;
use tokio::time::Instant;

use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::comparison::{self, OffsetState, OutOfSyncOffset};
use crate::sync::group_offsets::findings::Findings;
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_DURING_OPERATION: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct Differences {
    pub rows: Vec<OutOfSyncOffset>,
    /// The opposite links that do not sync some of the rows back.
    links: BTreeSet<Arc<str>>,
    pub errors: Vec<Problem>,
}

impl Differences {
    pub fn remark(&self) -> Option<String> {
        kept::quoted(&self.links).map(|links| {
            format!(
                "groups have positions on mirrors of the opposite link {links} that do not reach the original \
                 topics. That link copies them if it syncs these groups and has {OFFSET_SYNC_BACK_ENABLE}=true"
            )
        })
    }
}

pub async fn compare(
    (source, destination): (&Client, &Client),
    catalog: &Catalog,
    (link, settings): (&Link, &OffsetSettings),
    scan: &mut GroupScan,
) -> Differences {
    let mut mirrors = BTreeMap::new();
    for other in catalog.routes().opposite(link) {
        let theirs = OffsetSettings::of(&other.configs).map(Arc::new);
        for mirror in comparison::mirrors(other).into_iter().filter(|mirror| mirror.producer.is_some()) {
            mirrors.insert(mirror.name.clone(), (other, theirs.clone(), mirror));
        }
    }
    let mut found = Differences::default();
    if mirrors.is_empty() || settings.filters.is_empty() {
        return found;
    }
    let brokers = match source.metadata(Some(&[])).await {
        Ok(brokers) => brokers,
        Err(error) => {
            found.errors.push(problems::of_request(Side::Source, Request::Read, &error));
            return found;
        }
    };
    // The mirrors are read first, so that a position that follows the original is never ahead of it.
    let (is_selected, topics) =
        (|group: &str| settings.filters.includes(group), mirrors.keys().cloned().collect());
    let groups = scan.read(Side::Source, (source, &brokers), is_selected, topics).await;
    let (mut wanted, mut candidates) = (Wanted::new(), Vec::new());
    for (group, offsets) in &groups.positions {
        for (at, position) in offsets {
            let Some((other, theirs, mirror)) = mirrors.get(&at.topic) else { continue };
            let Some(original) = original(other, at) else { continue };
            let record = catalog.saved_position(&other.key(&at.topic), group, at.partition);
            if matches!(recorded_author(position, record), Author::Lockstep | Author::SyncedBack) {
                continue;
            }
            let synced_from = theirs.as_ref().and_then(|theirs| theirs.at_source(group));
            let is_synced_back = synced_from.is_some()
                && theirs.as_ref().is_some_and(|theirs| theirs.sends_back(catalog, other, group))
                && may_write_source(catalog, other, mirror);
            let row = OutOfSyncOffset {
                group: synced_from.map_or_else(|| settings.at_destination(group), str::to_owned),
                mirror: at.clone(),
                wanted: Some(position.offset),
                found: None,
                state: if is_synced_back { OffsetState::Pending } else { OffsetState::NotSyncedBack },
            };
            wanted.entry(row.group.clone()).or_default().insert(original.clone());
            candidates.push((row, original, mirror.start_offset(at.partition as usize), &other.name));
        }
    }
    let (originals, errors) =
        read::named_groups((Side::Destination, destination), &wanted, &mut BTreeMap::new()).await;
    found.errors = groups.errors.into_iter().chain(errors).collect();
    for (mut row, original, start_offset, other) in candidates {
        let Some(offsets) = originals.get(&row.group) else { continue };
        row.found = offsets.get(&original).map(|position| position.offset);
        if row.found.map(|offset| offset.max(start_offset)) < row.wanted {
            found.links.extend((row.state == OffsetState::NotSyncedBack).then(|| other.clone()));
            found.rows.push(row);
        }
    }
    found
}

/// The comparison reads every offset on the opposite link's mirrors, so a standby link without mirrors can have a costly
/// one. It then runs less often during operations, for which producers may be waiting.
fn check_interval(catalog: &Catalog, link: &Link, slowdown: u32) -> Duration {
    let opposite = || catalog.routes().opposite(link);
    let slowdown = opposite().map(|other| LinkSize::of(other).factor()).fold(slowdown, u32::max);
    if slowdown > 1 && opposite().chain([link]).any(|link| link.running_operation().is_some()) {
        return INTERVAL_DURING_OPERATION;
    }
    CHECK_INTERVAL * slowdown
}

/// Repeats the comparison for the link's risk. One node of a link runs it.
#[derive(Default)]
pub struct OppositeWatch {
    scan: GroupScan,
    checked_at: Option<Instant>,
    /// The groups of the previous check.
    suspects: Option<BTreeSet<String>>,
    /// The first error of the latest check.
    error: Option<String>,
}

impl OppositeWatch {
    pub(super) async fn run(
        &mut self,
        context: &OffsetSyncContext,
        link: (&Link, &OffsetSettings),
        slowdown: u32,
        findings: &mut Findings,
    ) {
        let interval = check_interval(&context.applied.catalog, link.0, slowdown);
        if self.checked_at.is_none_or(|at| at.elapsed() >= interval) {
            let clients = (context.clusters.group_source(), context.clusters.group_destination());
            let found = compare(clients, &context.applied.catalog, link, &mut self.scan).await;
            self.checked_at = Some(Instant::now());
            self.error = problems::first(found.errors.clone()).map(|error| error.message());
            if self.error.is_none() {
                findings.risks.extend(self.risk(&found));
            }
        }
        if let Some(error) = &self.error {
            findings.problems.push(Problem::of_link(
                ProblemKind::Remark,
                format!("cannot compare the offsets on the opposite link's mirrors: {error}"),
            ));
        }
    }

    /// Names a group after two checks in a row, because Lockstep's own commit is ahead for a moment after a reset.
    fn risk(&mut self, found: &Differences) -> Option<RiskChange> {
        let rows = || found.rows.iter().filter(|row| row.state == OffsetState::NotSyncedBack);
        let before = self.suspects.replace(rows().map(|row| row.group.clone()).collect());
        let Some(detail) = found.remark() else {
            return Some(RiskChange::of_link(RiskKind::GroupNotSyncedBack, None));
        };
        let before = before?;
        let confirmed = || rows().filter(|row| before.contains(&row.group));
        let risk = confirmed().next().map(|_| ObservedRisk {
            topics: confirmed().map(|row| &row.mirror.topic).collect(),
            groups: confirmed().map(|row| &row.group).collect(),
            ..ObservedRisk::new(detail)
        });
        Some(RiskChange::of_link(RiskKind::GroupNotSyncedBack, risk))
    }
}

#[cfg(test)]
mod tests {
    use data_path::config::link_size::PARTITIONS_PER_STEP;
    use data_path::support::fixture::{self, HERE, owned_by};

    use super::*;

    #[test]
    fn a_standby_link_compares_a_large_opposite_link_less_often() {
        let large = fixture::link(&[("orders", vec![owned_by(HERE, false); 2 * PARTITIONS_PER_STEP])]);
        let standby = Link {
            source_cluster_id: large.destination_cluster_id.clone(),
            destination_cluster_id: large.source_cluster_id.clone(),
            ..Link::default()
        };
        let mut catalog = Catalog::default();
        catalog.links.insert(large.id.clone(), Arc::new(large));
        assert_eq!(check_interval(&catalog, &standby, 1), 2 * CHECK_INTERVAL);
    }
}
