//! Compares and resets share groups for `link sync-offsets`, and reads them for the plans and results of stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::ResetResult;
use catalog::positions::PositionUpdate;
use catalog::{Link, MirrorTopic};
use data_path::clusters::preflight_error::PreflightError;
use data_path::status::group_states::GroupStates;
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};
use offset_rules::plan::{Positions, original};
use offset_rules::repeats::Repeats;
use offset_rules::settings::OffsetSettings;
use offset_rules::share::{self, Progress};

use super::cluster::Cluster;
use super::unsynced::{self, Reason, Unsynced};
use crate::sync::group_offsets::comparison::{
    IN_SYNC_MAX, InSyncOffset, OffsetReport, OffsetState, OutOfSyncOffset, ROWS_MAX, unreachable,
};
use crate::sync::group_offsets::requests::read;
use crate::sync::problems;

/// The source's share groups in both clusters.
pub(super) struct Comparison {
    pub rows: Vec<Row>,
    pub unread: Unsynced,
}

pub(super) struct Row {
    pub group: String,
    pub mirror: TopicPartition,
    /// `None` if the group has no start at the source.
    pub wanted: Option<i64>,
    pub found: Option<Progress>,
    /// Where such a group is to start instead.
    aim: Option<i64>,
    /// The number of finished records above `wanted`.
    repeats: i64,
}

impl Comparison {
    pub async fn read(
        source: &Client,
        destination: &Client,
        link: &Link,
        mirrors: &[&Arc<MirrorTopic>],
        ids: &[String],
    ) -> Self {
        let mut unread = Unsynced::default();
        let mut source = Cluster::source(source, link);
        let topics = source.topics(mirrors.iter().copied());
        let mut at_source = source.read(ids, &topics, &mut unread).await;
        at_source.retain(|_, partitions| !partitions.is_empty());
        let ids: Vec<String> = at_source.keys().cloned().collect();
        let mut destination = Cluster::destination(destination);
        let topics = destination.topics(mirrors.iter().copied());
        let at_destination = destination.read(&ids, &topics, &mut unread).await;

        let mut by_source: BTreeMap<&str, Vec<&MirrorTopic>> = BTreeMap::new();
        for mirror in mirrors {
            by_source.entry(&mirror.source_topic).or_default().push(mirror);
        }
        let mut rows = Vec::new();
        for (group, current) in at_destination {
            for (at, progress) in &at_source[&group] {
                for of in &by_source[&*at.topic] {
                    let mirror = TopicPartition { topic: of.name.clone(), partition: at.partition };
                    let found = current.get(&mirror).copied().flatten();
                    let start_offset = of.start_offset(at.partition as usize);
                    let wanted = progress.map(|progress| progress.wanted(found).max(start_offset));
                    let record = link.share_groups.get(group.as_str());
                    let aim = record.and_then(|record| record.aims.get(&(of.name.clone(), at.partition)));
                    let aim = aim.map(|aim| aim.offset.max(start_offset));
                    let repeats =
                        progress.zip(wanted).map_or(0, |(progress, start)| progress.repeats_from(start));
                    rows.push(Row { group: group.clone(), mirror, wanted, found, aim, repeats });
                }
            }
        }
        Self { rows, unread }
    }
}

/// Adds the share groups that the source has `listed` to a report about the other groups.
pub fn add_to_report<'a>(
    report: &'a mut OffsetReport,
    (source, destination): (&'a Client, &'a Client),
    (link, mirrors): (&'a Link, &'a [&'a Arc<MirrorTopic>]),
    listed: &'a BTreeSet<String>,
    owners: &'a GroupStates,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        if listed.is_empty() {
            return;
        }
        let prefix = Link::group_prefix(&link.configs);
        let ids: Vec<String> = listed.iter().map(|id| format!("{prefix}{id}")).collect();
        let Comparison { rows, unread } = Comparison::read(source, destination, link, mirrors, &ids).await;
        report.errors.extend(unread.check_final().err());
        let recorded = unsynced::recorded(link).map(|risk| risk.detail.to_string());
        report.remarks.extend(recorded.or_else(|| unread.remark()));
        report.groups += rows.chunk_by(|one, other| one.group == other.group).count();
        for row in rows {
            add_row(report, row, owners);
        }
    })
}

fn add_row(
    report: &mut OffsetReport,
    Row { group, mirror, wanted, found, aim, .. }: Row,
    owners: &GroupStates,
) {
    let (wanted, found) = (wanted.or(aim), found.map(|found| found.reach));
    let state = match wanted {
        _ if found > wanted && owners.ahead.contains(&group) => OffsetState::Ahead,
        None => return,
        Some(offset) if found == wanted => {
            match report.in_sync.len() < IN_SYNC_MAX {
                true => report.in_sync.push(InSyncOffset { group, mirror, offset }),
                false => report.more_in_sync += 1,
            }
            return;
        }
        _ if found.is_some() && found < wanted && owners.behind.contains(&group) => OffsetState::Behind,
        _ => OffsetState::Pending,
    };
    match report.out_of_sync.len() < ROWS_MAX {
        true => report.out_of_sync.push(OutOfSyncOffset { group, mirror, wanted, found, state }),
        false => report.more += 1,
    }
}

/// Returns the records that the selected groups would repeat if these mirrors stopped now.
pub async fn repeats(
    (source, destination): (&Client, &Client),
    (link, settings): (&Link, &OffsetSettings),
    mirrors: &[&MirrorTopic],
) -> Result<Repeats, String> {
    let mut repeats = Repeats::default();
    let mut ids = Cluster::source(source, link).list().await?;
    ids.retain(|id| settings.at_source(id).is_some());
    let mirrors = Vec::from_iter(mirrors.iter().filter_map(|mirror| link.mirrors.get(&mirror.name)));
    // The sync reports a group that cannot be read.
    for row in Box::pin(Comparison::read(source, destination, link, &mirrors, &ids)).await.rows {
        repeats.add(&row.group, &row.mirror.topic, row.repeats);
    }
    Ok(repeats)
}

/// Returns the positions that these share groups have in the mirrors' topics at the destination, and an error for each
/// group that cannot be read.
pub fn positions<'a>(
    destination: &'a Client,
    mirrors: &'a [&'a Arc<MirrorTopic>],
    groups: BTreeSet<String>,
) -> BoxFuture<'a, (BTreeMap<String, GroupOffsets>, Vec<String>)> {
    Box::pin(async move {
        let (mut cluster, mut unread) = (Cluster::destination(destination), Unsynced::default());
        let (ids, topics) = (Vec::from_iter(groups), cluster.topics(mirrors.iter().copied()));
        let mut found: BTreeMap<String, GroupOffsets> = BTreeMap::new();
        for (group, partitions) in cluster.read(&ids, &topics, &mut unread).await {
            for (at, progress) in partitions {
                if let Some(progress) = progress {
                    found
                        .entry(group.clone())
                        .or_default()
                        .insert(at, GroupOffset::new(progress.position, ""));
                }
            }
        }
        let errors =
            Vec::from_iter(unread.0.iter().map(|(group, reason)| format!("share group '{group}': {reason}")));
        (found, errors)
    })
}

/// Returns the offsets from which these groups continue in the mirrors' source topics. Fails if one cannot be read.
pub async fn source_positions(
    source: &Client,
    link: &Link,
    mirrors: &[&MirrorTopic],
    ids: &[String],
) -> Result<Positions, String> {
    if ids.is_empty() {
        return Ok(Positions::new());
    }
    let (mut cluster, mut unread) = (Cluster::source(source, link), Unsynced::default());
    let topics = cluster.topics(mirrors.iter().filter_map(|mirror| link.mirrors.get(&mirror.name)));
    let groups = cluster.read(ids, &topics, &mut unread).await;
    match unread.0.pop_first() {
        Some((group, reason)) => Err(format!("share group '{group}': {reason}")),
        None => Ok(groups.iter().map(|(id, group)| (id.clone(), share::positions(group))).collect()),
    }
}

/// Adds the topics of the source's share groups, by their ids there. An error leaves the groups that were read.
pub async fn add_source_topics(
    source: &Client,
    link: &Link,
    found: &mut BTreeMap<String, BTreeSet<Arc<str>>>,
) -> Result<(), String> {
    let (cluster, mut unread) = (Cluster::source(source, link), Unsynced::default());
    let ids = cluster.list().await?;
    let prefix = Link::group_prefix(&link.configs);
    for (group, topics) in cluster.read_topics(&ids, &mut unread).await {
        found.insert(group.strip_prefix(prefix).unwrap_or(&group).to_owned(), topics);
    }
    unread.check_final()
}

/// Returns true if the source has a share group that gets this id at the destination.
pub async fn is_at_source(source: &Client, link: &Link, group: &str) -> Result<bool, PreflightError> {
    let ids = Cluster::source(source, link).list().await.map_err(|message| unreachable(link, message))?;
    Ok(ids.iter().any(|id| id == group))
}

type Reset = (Vec<PositionUpdate>, ResetResult);

/// Lowers the group's starts to the source's, and removes those that the source lacks. The caller saves the results as
/// Lockstep's own. Returns `None` unless the destination has a share group with this id.
pub fn reset<'a>(
    (source, destination): (&'a Client, &'a Client),
    link: &'a Link,
    mirrors: &'a [Arc<MirrorTopic>],
    group: &'a str,
) -> BoxFuture<'a, Result<Option<Reset>, PreflightError>> {
    Box::pin(async move {
        let ids = [group.to_owned()];
        let mut unread = Unsynced::default();
        let mut destination = Cluster::destination(destination);
        if !destination.list().await.map_err(|message| unreachable(link, message))?.contains(&ids[0]) {
            return Ok(None);
        }
        let current = destination.read(&ids, &destination.topics(mirrors), &mut unread).await.remove(group);
        let mut at_source = None;
        if is_at_source(source, link, group).await? {
            let mut source = Cluster::source(source, link);
            at_source = source.read(&ids, &source.topics(mirrors), &mut unread).await.remove(group);
        }
        if let Some(reason) = unread.0.remove(group) {
            return Err(refusal(link, group, &reason));
        }
        // The starts of a deleted source topic went with it, and its mirror may be the only copy.
        let verified = read::verify_topics(source, destination.client, mirrors).await;
        let (.., changed) = verified.map_err(|error| unreachable(link, error.detail))?;
        let changed = problems::by_topic(&changed);
        let mut starts = GroupOffsets::new();
        let mut absent = Vec::new();
        for (at, found) in current.into_iter().flatten().filter(|(at, _)| !changed.contains_key(&at.topic)) {
            let Some(found) = found else { continue };
            let original = original(link, &at).and_then(|at| *at_source.as_ref()?.get(&at)?);
            let limit = original.map_or(found.position, |original| original.wanted(Some(found)));
            absent.extend(original.is_none().then(|| at.clone()));
            starts.insert(at, GroupOffset::new(found.position.min(limit), ""));
        }
        let result = ResetResult {
            found_offsets: starts.len(),
            removed_offsets: absent.len(),
            is_unknown_group: false,
        };
        let plan = offset_rules::reset::plan(link, group, starts, absent);
        destination
            .set_starts(group, &plan.commits, None)
            .await
            .map_err(|reason| refusal(link, group, &reason))?;
        Ok(Some((plan.updates, result)))
    })
}

fn refusal(link: &Link, group: &str, reason: &Reason) -> PreflightError {
    let message = format!("share group '{group}': {reason}");
    match reason {
        Reason::InUse => PreflightError::GroupInUse {
            group: group.to_owned(),
            cluster: format!("cluster '{}'", link.destination),
        },
        Reason::Denied(_) => PreflightError::Unauthorized {
            cluster: format!("source or destination of link '{}'", link.name),
            message,
        },
        _ => unreachable(link, message),
    }
}
