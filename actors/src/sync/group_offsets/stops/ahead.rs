//! Reads the destination's groups for the plan of a failover. The sync of a large link can take 80 s to notice that
//! another client has committed there, and during an outage it notices no deleted group.

use std::collections::{BTreeMap, BTreeSet};

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link, MirrorTopic};
use kafka::Client;
use kafka::api::groups;
use offset_rules::ledger::{fingerprint, recorded_author};
use offset_rules::own_readers::Copies;
use offset_rules::plan::{Author, Positions, original};
use offset_rules::settings::OffsetSettings;
use offset_rules::stray::StraySearch;
use tokio::time::{Instant, timeout_at};

use super::affected::{first_error, not_checked, within};
use crate::sync::group_offsets::findings::GroupsByTopic;
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::side::Side;

const NOT_COMPARED: &str = "another client has replaced synced offsets at the destination, so these groups would \
     continue from its commits, and may skip records";

const DELETED: &str = "synced groups were deleted at the destination, so they would apply auto.offset.reset if they \
     are still in use";

#[derive(Default)]
pub struct GroupsAhead {
    /// The groups whose offset at the destination is above the source's, or in a partition in which it has none.
    pub skipping: BTreeSet<String>,
    pub risks: Vec<RiskChange>,
}

/// Returns by `deadline`. `source` is `None` if that cluster is known to be unavailable.
pub async fn forecast(
    source: Option<&Client>,
    destination: &Client,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    deadline: Instant,
) -> GroupsAhead {
    let mut ahead = GroupsAhead::default();
    let Some(settings) = OffsetSettings::of(&link.configs) else { return ahead };
    // A group that is synced back is meant to commit at the destination.
    let is_selected =
        |group: &str| settings.at_source(group).is_some() && !settings.sends_back(catalog, link, group);
    let mut deleted = GroupsByTopic::new();
    let read = async {
        let brokers = destination.metadata(Some(&[])).await.map_err(|error| error.to_string())?;
        let topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
        let groups =
            GroupScan::default().read(Side::Destination, (destination, &brokers), is_selected, topics).await;
        if groups.is_complete {
            let exists = |group: &str| groups.listed.contains(group) || groups.share_groups.contains(group);
            deleted = deleted_groups(catalog, link, mirrors, |group| is_selected(group) && !exists(group));
        }
        Ok((groups.positions, first_error(groups.errors)))
    };
    let (mut found, result) = within(deadline, read).await.unwrap_or_else(|why| (Positions::new(), Err(why)));
    if let Err(why) = result {
        let unchecked =
            mirrors.iter().map(|mirror| not_checked(mirror, "are ahead at the destination", &why));
        ahead.risks.extend(unchecked);
    }
    ahead.risks.extend(lost_offsets(source, &settings, mirrors, deleted, deadline).await);
    let mut wanted = Wanted::new();
    for (group, offsets) in &mut found {
        offsets.retain(|at, position| {
            let record = catalog.saved_position(&link.key(&at.topic), group, at.partition);
            recorded_author(position, record) != Author::Lockstep
        });
        if let Some(id) = settings.at_source(group).filter(|_| !offsets.is_empty()) {
            wanted.insert(id.to_owned(), offsets.keys().filter_map(|at| original(link, at)).collect());
        }
    }
    // The source is read second, so that a commit of the sync in between cannot look like one that is ahead.
    let mut at_source = settings.by_destination_group(read_source(source, &wanted, deadline).await);
    Copies::take(link, &mut at_source);
    let search = (catalog, link, &settings);
    ahead.skipping.extend(stray_groups(source, search, &found, &at_source, deadline).await);
    let mut not_compared = GroupsByTopic::new();
    for (group, offsets) in &found {
        let of_source = at_source.get(group);
        for (at, position) in offsets {
            let Some(mirror) = link.mirrors.get(&at.topic) else { continue };
            if let Some(of_source) = of_source {
                let start = mirror.start_offset(at.partition as usize);
                let synced = original(link, at).and_then(|original| of_source.get(&original));
                if synced.is_some_and(|synced| position.offset > synced.offset.max(start)) {
                    ahead.skipping.insert(group.clone());
                }
            } else if position.has_leader_epoch {
                // Only consumers commit a leader epoch. A group that was never synced belongs to the destination.
                let record = catalog.saved_position(&link.key(&at.topic), group, at.partition);
                if record.is_some_and(|record| {
                    record.fingerprint.is_own() && record.fingerprint != fingerprint(position)
                }) {
                    not_compared.entry(at.topic.clone()).or_default().insert(group.clone());
                }
            }
        }
    }
    ahead.risks.extend(mirrors.iter().filter_map(|mirror| {
        let groups = not_compared.get(&mirror.name)?.iter().collect();
        let risk = ObservedRisk { groups, ..ObservedRisk::new(NOT_COMPARED) };
        Some(RiskChange::of_mirror(mirror, RiskKind::GroupOffsetObsolete, Some(risk)))
    }));
    ahead
}

/// Returns the groups that have got offsets from the sync, and that `is_gone` selects.
fn deleted_groups(
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    is_gone: impl Fn(&str) -> bool,
) -> GroupsByTopic {
    let mut deleted = GroupsByTopic::new();
    for mirror in mirrors {
        for (group, _) in catalog.own_positions(&link.key(&mirror.name)).filter(|(group, _)| is_gone(group)) {
            deleted.entry(mirror.name.clone()).or_default().insert(group.to_string());
        }
    }
    deleted
}

/// Returns the risks of the `deleted` groups, except for those that the source is known to lack too.
async fn lost_offsets(
    source: Option<&Client>,
    settings: &OffsetSettings,
    mirrors: &[&MirrorTopic],
    mut deleted: GroupsByTopic,
    deadline: Instant,
) -> Vec<RiskChange> {
    if let Some(source) = source.filter(|_| !deleted.is_empty())
        && let Ok(Ok(ids)) = timeout_at(deadline, groups::all_ids(source)).await
    {
        for groups in deleted.values_mut() {
            groups.retain(|group| settings.at_source(group).is_some_and(|id| ids.contains(id)));
        }
    }
    let mut risks = Vec::new();
    for mirror in mirrors {
        let Some(groups) = deleted.get(&mirror.name).filter(|groups| !groups.is_empty()) else { continue };
        let recorded = mirror.risks.get(&RiskKind::GroupWithoutOffset).map(|risk| &risk.observed);
        let detail = recorded.map_or(DELETED.to_owned(), |risk| format!("{}; {DELETED}", risk.detail));
        let named = recorded.into_iter().flat_map(|risk| &risk.groups.first).map(|group| &**group);
        let groups = named.chain(groups.iter().map(String::as_str)).collect();
        let risk = ObservedRisk { groups, ..ObservedRisk::new(detail) };
        risks.push(RiskChange::of_mirror(mirror, RiskKind::GroupWithoutOffset, Some(risk)));
    }
    risks
}

/// `found` has other clients' commits, and `at_source` the source's positions in those partitions. Without the source,
/// the risks that the sync has recorded stand.
async fn stray_groups(
    source: Option<&Client>,
    (catalog, link, settings): (&Catalog, &Link, &OffsetSettings),
    found: &Positions,
    at_source: &Positions,
    deadline: Instant,
) -> Vec<String> {
    let mut compared = found.clone();
    compared.retain(|group, _| at_source.contains_key(group));
    let mut listed = BTreeSet::new();
    if let Some(source) = source.filter(|_| at_source.values().any(BTreeMap::is_empty))
        && let Ok(Ok(ids)) = timeout_at(deadline, groups::all_ids(source)).await
    {
        listed = ids;
    }
    StraySearch { catalog, link, settings, at_source, listed: &listed }.among(&compared).into_keys().collect()
}

/// Returns the groups that could be read in time.
async fn read_source(source: Option<&Client>, wanted: &Wanted, deadline: Instant) -> Positions {
    let Some(source) = source else { return Positions::new() };
    let mut coordinators = BTreeMap::new();
    let read = read::named_groups((Side::Source, source), wanted, &mut coordinators);
    timeout_at(deadline, read).await.map(|(found, _)| found).unwrap_or_default()
}
