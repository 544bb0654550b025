//! Compares the committed offsets of a link's groups in both clusters, on request. The comparison commits
//! nothing, and a sync round may remove a reported difference a moment later.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::positions::SAVED_FROM_LEVEL;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffset, GroupOffsets, OffsetQuery};
use kafka::client::{Client, Dial};
use kafka::{Error, ErrorCode};

use super::ledger::recorded_author;
use super::plan::{self, Author, CommitPlan, Rules, Targets};
use super::read::{
    self, GROUP_ID_NOT_FOUND, GROUPS_PER_REQUEST, REQUESTS_MAX, Side, cluster_error, group_error,
};
use super::scan::GroupScan;
use super::settings::OffsetSettings;
use super::{REPORTED_MAX, format_error, share_groups};
use crate::clusters::preflight_error::PreflightError;
use crate::config::client::client_configs;
use crate::config::link_keys::OFFSET_SYNC_ENABLE;
use crate::support::concurrency::join_unordered;
use crate::sync::round_report::{Errors, RoundReport};

/// The maximum number of out-of-sync partitions that a report lists.
const ROWS_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetReport {
    /// The number of synced groups that have offsets in mirrored topics.
    pub groups: usize,
    /// The first 1,000 positions that differ from the source's.
    pub out_of_sync: Vec<OutOfSyncOffset>,
    /// The number of further differences.
    pub more: usize,
    /// The errors that kept groups or topics from being compared.
    pub errors: Vec<String>,
    /// What the sync leaves out although it matches the filters.
    pub remarks: Vec<String>,
}

/// A group whose position in one mirror partition differs from the source's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutOfSyncOffset {
    pub group: String,
    pub mirror: TopicPartition,
    /// The source's offset, raised to the mirror's start offset if necessary. The sync commits no further
    /// than the mirror's end.
    pub wanted: i64,
    /// The destination's offset, or `None` if the group has none there.
    pub found: Option<i64>,
    /// True if the sync keeps the destination's position, because it is not known to be Lockstep's commit.
    pub is_ahead: bool,
    /// True if only the mirror's owner can decide whether the position is ahead, because it may be a recent
    /// commit of that node.
    pub needs_owner: bool,
}

/// Compares every group that the link syncs.
///
/// # Errors
/// Returns an error if a cluster does not respond, or if the link does not sync offsets.
pub async fn compare(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
) -> Result<OffsetReport, PreflightError> {
    let settings = settings(link)?;
    let (source, destination) = clients(dial, catalog, link)?;
    let mirrors = mirrors(link);
    let verified = read::verify_topics(&source, &destination, &mirrors).await;
    let (at_source, _, mirrors, errors) = verified.map_err(|error| PreflightError::Unreachable {
        cluster: format!("source or destination of link '{}'", link.name),
        message: error.message,
    })?;
    let mut found = RoundReport { errors, ..RoundReport::default() };
    let is_selected = |group: &str| settings.filters.includes(group);
    let topics = mirrors.iter().map(|mirror| mirror.source_topic.clone()).collect();
    let groups = GroupScan::default().read(Side::Source, (&source, &at_source), is_selected, topics).await;
    found.add(groups.errors);
    let positions = groups.positions;
    let by_source = by_source(&mirrors);
    let wanted = positions
        .iter()
        .map(|(group, offsets)| (settings.at_destination(group), source_targets(offsets, &by_source)));
    let (current, errors) = read_destination(&destination, wanted.collect()).await;
    found.add(errors);
    let mut report = OffsetReport { groups: positions.len(), ..OffsetReport::default() };
    report.remarks.extend(share_groups::remark(&groups.share_groups));
    let rules =
        Rules { policy: settings.policy, renews: false, keeps_marks: catalog.level() < SAVED_FROM_LEVEL };
    let is_synced = |topic: &str| link.mirrors.get(topic).is_some_and(|mirror| link.is_mirroring(mirror));
    for (group, targets, there) in current {
        let plan = plan::plan(&targets, &there, rules, |at, found| {
            recorded_author(found, catalog.saved_position(&link.key(&at.topic), &group, at.partition))
        });
        report.add(&group, &targets, &there, &plan, is_synced);
    }
    report.out_of_sync.sort_by(|a, b| (&a.group, &a.mirror).cmp(&(&b.group, &b.mirror)));
    report.more = report.out_of_sync.len().saturating_sub(ROWS_MAX);
    report.out_of_sync.truncate(ROWS_MAX);
    report.errors = found.bounded(REPORTED_MAX).errors.into_iter().map(format_error).collect();
    Ok(report)
}

impl OffsetReport {
    fn add(
        &mut self,
        group: &str,
        targets: &Targets,
        current: &GroupOffsets,
        plan: &CommitPlan,
        is_synced: impl Fn(&str) -> bool,
    ) {
        let row = |mirror: &TopicPartition, is_ahead| OutOfSyncOffset {
            group: group.to_owned(),
            mirror: mirror.clone(),
            wanted: targets[mirror].offset,
            found: current.get(mirror).map(|found| found.offset),
            is_ahead,
            needs_owner: false,
        };
        self.out_of_sync.extend(plan.commits.keys().map(|mirror| row(mirror, false)));
        self.out_of_sync.extend(plan.kept.iter().map(|kept| OutOfSyncOffset {
            needs_owner: kept.author == Author::Unknown && is_synced(&kept.partition.topic),
            ..row(&kept.partition, true)
        }));
    }
}

pub(super) fn settings(link: &Link) -> Result<OffsetSettings, PreflightError> {
    OffsetSettings::of(&link.configs).ok_or_else(|| PreflightError::Invalid {
        field: OFFSET_SYNC_ENABLE.name.into(),
        message: format!("link '{}' does not sync group offsets; set this key to true", link.name),
    })
}

pub(super) fn clients(
    dial: Arc<dyn Dial>,
    catalog: &Catalog,
    link: &Link,
) -> Result<(Client, Client), PreflightError> {
    let (source, destination) = client_configs(catalog, link)?;
    let source = Client::for_cluster(source, dial.clone(), link.source_cluster_id.clone());
    Ok((source, Client::for_cluster(destination, dial, link.destination_cluster_id.clone())))
}

/// Returns the mirrors to compare. Paused, failed and pending mirrors are included, because their offsets may
/// be out of sync and the report must show that.
pub(super) fn mirrors(link: &Link) -> Vec<Arc<MirrorTopic>> {
    link.mirrors
        .values()
        .filter(|mirror| mirror.status != MirrorStatus::Stopped && !mirror.is_unverified_adoption())
        .cloned()
        .collect()
}

type BySource<'a> = BTreeMap<&'a Arc<str>, Vec<&'a Arc<MirrorTopic>>>;

fn by_source<'a>(mirrors: &[&'a Arc<MirrorTopic>]) -> BySource<'a> {
    let mut by_source = BySource::new();
    for mirror in mirrors {
        by_source.entry(&mirror.source_topic).or_default().push(*mirror);
    }
    by_source
}

fn source_targets(offsets: &GroupOffsets, mirrors: &BySource<'_>) -> Targets {
    let of = |(at, position): (&TopicPartition, &GroupOffset)| {
        let partition = at.partition;
        let row = move |mirror: &&Arc<MirrorTopic>| {
            (
                TopicPartition { topic: mirror.name.clone(), partition },
                plan::target(position, mirror.start_offset(partition as usize), i64::MAX),
            )
        };
        mirrors.get(&at.topic).into_iter().flatten().map(row).collect::<Vec<_>>()
    };
    offsets.iter().flat_map(of).collect()
}

type DestinationOffsets = Vec<(String, Targets, GroupOffsets)>;

/// Reads each group's destination offsets for the partitions in its targets.
async fn read_destination(
    client: &Client,
    targets: BTreeMap<String, Targets>,
) -> (DestinationOffsets, Errors) {
    let names: Vec<&str> = targets.keys().map(String::as_str).collect();
    let mut coordinators = BTreeMap::new();
    let mut found = RoundReport {
        errors: read::find_coordinators(client, &names, &mut coordinators).await,
        ..RoundReport::default()
    };
    let mut by_coordinator: BTreeMap<i32, Vec<(String, Targets)>> = BTreeMap::new();
    for (group, targets) in targets {
        if let Some(coordinator) = coordinators.get(&group) {
            by_coordinator.entry(*coordinator).or_default().push((group, targets));
        }
    }
    let requests = by_coordinator.into_iter().flat_map(|(coordinator, groups)| {
        let chunks: Vec<_> = groups.chunks(GROUPS_PER_REQUEST).map(<[_]>::to_vec).collect();
        chunks.into_iter().map(move |chunk| positions(client.clone(), coordinator, chunk))
    });
    let mut current = DestinationOffsets::new();
    for response in join_unordered(REQUESTS_MAX, requests.collect()).await {
        let groups = match response {
            Ok(groups) => groups,
            Err(error) => {
                found.add_general_error(cluster_error(Side::Destination, &error));
                continue;
            }
        };
        for (group, targets, offsets) in groups {
            match offsets {
                Ok(offsets) => current.push((group, targets, offsets)),
                Err(GROUP_ID_NOT_FOUND) => current.push((group, targets, GroupOffsets::new())),
                Err(code) => drop(found.errors.insert(group.into(), group_error(Side::Destination, code))),
            }
        }
    }
    (current, found.errors)
}

type FetchedOffsets = Vec<(String, Targets, Result<GroupOffsets, ErrorCode>)>;

async fn positions(
    client: Client,
    coordinator: i32,
    groups: Vec<(String, Targets)>,
) -> Result<FetchedOffsets, Error> {
    let queries = groups
        .iter()
        .map(|(group, targets)| OffsetQuery { group, partitions: Some(targets.keys().collect()) });
    let questions: Vec<OffsetQuery<'_>> = queries.collect();
    let mut found = groups::offsets(&client.control(coordinator).await?, &questions, false).await?;
    let results = groups.into_iter().map(|(group, targets)| {
        let offsets = found.remove(&group).unwrap_or(Err(GROUP_ID_NOT_FOUND));
        (group, targets, offsets)
    });
    Ok(results.collect())
}

#[cfg(test)]
mod tests {
    use catalog::Prefix;
    use catalog::model::MirrorPartition;

    use super::super::plan::{LEGACY_MARK, OffsetSyncPolicy};
    use super::*;
    use crate::support::fixture;

    #[test]
    fn targets_are_not_clamped_to_the_mirrors_end() {
        let source: Arc<str> = "orders".into();
        let at = |topic: &str| TopicPartition { topic: topic.into(), partition: 1 };
        let offsets = [(at(&source), GroupOffset::new(500, "m"))].into();
        let later = Some(Prefix { log_start: 700, settled: true });
        let partitions = |prefix| vec![MirrorPartition { prefix, ..MirrorPartition::default() }; 2];
        let link = fixture::link(&[("a", partitions(None)), ("b", partitions(later))]);
        let mirrors = BySource::from([(&source, link.mirrors.values().collect())]);
        assert_eq!(
            source_targets(&offsets, &mirrors),
            [(at("a"), GroupOffset::new(500, "m")), (at("b"), GroupOffset::new(700, ""))].into()
        );
    }

    #[test]
    fn an_out_of_sync_partition_is_reported_with_both_offsets() {
        let at = |partition| TopicPartition { topic: "orders".into(), partition };
        let offset = GroupOffset::new;
        let targets: Targets = (0..).zip([40, 50, 60, 70]).map(|(p, to)| (at(p), offset(to, ""))).collect();
        let current =
            [(at(0), offset(40, "")), (at(1), offset(90, "")), (at(2), offset(61, LEGACY_MARK))].into();
        let rows = |policy| {
            let mut report = OffsetReport::default();
            let rules = Rules { policy, renews: false, keeps_marks: false };
            let plan = plan::plan(&targets, &current, rules, |_, found| recorded_author(found, None));
            report.add("app", &targets, &current, &plan, |_| true);
            assert!(report.out_of_sync.iter().all(|row| row.needs_owner == row.is_ahead));
            let row = |row: &OutOfSyncOffset| (row.mirror.partition, row.wanted, row.found, row.is_ahead);
            report.out_of_sync.iter().map(row).collect::<Vec<_>>()
        };
        assert_eq!(
            rows(OffsetSyncPolicy::NoRewind),
            [(2, 60, Some(61), false), (3, 70, None, false), (1, 50, Some(90), true)]
        );
        assert_eq!(
            rows(OffsetSyncPolicy::Source),
            [(1, 50, Some(90), false), (2, 60, Some(61), false), (3, 70, None, false)]
        );
    }
}
