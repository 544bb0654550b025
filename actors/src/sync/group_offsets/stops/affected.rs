//! Finds the groups that a stop affects: those that still consume at the source, and those that would have no offset
//! at the destination. The module only reads, and its number of requests does not depend on the number of topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::StopKind;
use catalog::{Link, MirrorTopic};
use data_path::clusters::high_watermarks::TopicEnds;
use data_path::status::problem::Problem;
use data_path::support::concurrency::try_join_ordered;
use kafka::Client;
use kafka::api::fetch::TopicPartition;
use kafka::api::subscriptions::{self, Subscription};
use offset_rules::late_start::{BelowStart, may_start_late};
use offset_rules::own_readers::Copies;
use offset_rules::plan::Positions;
use offset_rules::settings::OffsetSettings;
use tokio::time::{Instant, timeout_at};

use crate::sync::group_offsets::findings::{GroupsByTopic, WITHOUT_OFFSET};
use crate::sync::group_offsets::late_starts::LateStarts;
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::requests::{REQUESTS_MAX, Requests, coordinators};
use crate::sync::group_offsets::share_groups;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The synced groups that consume each source topic, or the reason why they are not known.
type Consumers = Result<GroupsByTopic, String>;

/// Returns a risk for each mirror about the synced groups that still consume its source topic.
pub(super) async fn consumer_risks(
    source: Requests<'_>,
    settings: &OffsetSettings,
    mirrors: &[Arc<MirrorTopic>],
) -> Vec<RiskChange> {
    let found = within(Instant::now() + source.limit, Box::pin(consumers(source.client, settings))).await;
    mirrors.iter().map(|mirror| active_at_source(mirror, &found)).collect()
}

/// Returns the risks that a stop of these mirrors would have for groups. It ends at `deadline`.
///
/// A failover is urgent, so its dry run relies on the missing offsets that the sync has recorded.
pub async fn forecast(
    (source, destination): (&Client, &Client),
    link: &Link,
    mirrors: &[&MirrorTopic],
    kind: StopKind,
    deadline: Instant,
) -> Vec<RiskChange> {
    let settings = OffsetSettings::of(&link.configs);
    let active = async {
        let Some(settings) = &settings else { return Vec::new() };
        let found = within(deadline, consumers(source, settings)).await;
        mirrors.iter().map(|mirror| active_at_source(mirror, &found)).collect()
    };
    let missing = async {
        if kind == StopKind::FailOver {
            return Vec::new();
        }
        let found =
            within(deadline, missing_offsets((source, destination), settings.as_ref(), mirrors)).await;
        let change = |mirror: &&MirrorTopic| match &found {
            Ok(found) => {
                Some(RiskChange::of_mirror(mirror, RiskKind::GroupWithoutOffset, found.risk(&mirror.name)))
            }
            // The assessment already says that a link without the sync copies no offsets.
            Err(why) => settings.as_ref().map(|_| not_checked(mirror, "would have no offset", why)),
        };
        let mut changes = mirrors.iter().filter_map(change).collect();
        if let Ok(found) = &found {
            found.below_start.add_risks(mirrors, &mut changes);
        }
        changes
    };
    let repeats = async {
        let Some(settings) = &settings else { return Vec::new() };
        let read = share_groups::commands::repeats((source, destination), (link, settings), mirrors);
        match within(deadline, Box::pin(read)).await {
            Ok(repeats) => mirrors.iter().filter_map(|mirror| repeats.risk(mirror)).collect(),
            Err(_) if kind == StopKind::FailOver => Vec::new(),
            Err(why) => {
                mirrors.iter().map(|mirror| not_checked(mirror, "would repeat records", &why)).collect()
            }
        }
    };
    let (active, missing, repeats) = tokio::join!(active, missing, repeats);
    [repeats, active, missing].concat()
}

/// Returns the selected groups of any type that need records from before these mirrors' starts. It ends at `deadline`.
///
/// # Errors
/// Returns the reason why those groups are not known.
pub async fn groups_below_start(
    (source, destination): (&Client, &Client),
    link: &Link,
    mirrors: &[&MirrorTopic],
    deadline: Instant,
) -> Result<BelowStart, String> {
    let mut late = mirrors.to_vec();
    late.retain(|mirror| may_start_late(mirror));
    let Some(settings) = OffsetSettings::of(&link.configs).filter(|_| !late.is_empty()) else {
        return Ok(BelowStart::default());
    };
    let read = async {
        let failed = |error| problems::of_request(Side::Source, Request::Read, &error).detail;
        let brokers = source.metadata(Some(&[])).await.map_err(failed)?;
        let topics = late.iter().map(|mirror| mirror.source_topic.clone()).collect();
        let is_selected = |group: &str| settings.filters.includes(group);
        let groups = GroupScan::default().read(Side::Source, (source, &brokers), is_selected, topics).await;
        first_error(groups.errors)?;
        let mut positions = settings.by_destination_group(groups.positions);
        Copies::take(link, &mut positions);
        let ids = Vec::from_iter(groups.share_groups.iter().map(|id| settings.at_destination(id)));
        positions.extend(share_groups::commands::source_positions(source, link, &late, &ids).await?);
        LateStarts::read((source, destination), &late, &positions).await
    };
    within(deadline, Box::pin(read)).await
}

pub(super) async fn within<T>(
    deadline: Instant,
    read: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    timeout_at(deadline, read).await.unwrap_or_else(|_| Err("the brokers did not respond in time".into()))
}

pub(super) fn not_checked(mirror: &MirrorTopic, question: &str, why: &str) -> RiskChange {
    let risk = ObservedRisk::new(format!("it is not known which groups {question}: {why}"));
    RiskChange::of_mirror(mirror, RiskKind::NotChecked, Some(risk))
}

fn active_at_source(mirror: &MirrorTopic, consumers: &Consumers) -> RiskChange {
    let risk = |groups: &BTreeSet<String>| ObservedRisk {
        groups: groups.iter().collect(),
        ..ObservedRisk::new(
            "groups still consume at the source, and their commits after the stop are not synced",
        )
    };
    match consumers {
        Ok(found) => RiskChange::of_mirror(
            mirror,
            RiskKind::GroupActiveAtSource,
            found.get(&mirror.source_topic).map(risk),
        ),
        Err(why) => not_checked(mirror, "still consume at the source", why),
    }
}

pub(super) fn first_error(errors: Vec<Problem>) -> Result<(), String> {
    problems::first(errors).map_or(Ok(()), |error| Err(error.message()))
}

/// Returns a cluster's brokers, and its groups that have members.
pub(crate) async fn members(
    side: Side,
    client: &Client,
) -> Result<(kafka::Metadata, BTreeMap<String, Subscription>), String> {
    let failed = |error| problems::of_request(side, Request::Read, &error).detail;
    let brokers = client.metadata(Some(&[])).await.map_err(failed)?;
    let read = |broker| async move { subscriptions::of_broker(&client.control(broker).await?).await };
    let reads = brokers.brokers.keys().copied().map(read).collect();
    let found = try_join_ordered(REQUESTS_MAX, reads).await.map_err(failed)?;
    let nothing = Subscription::Known { topics: BTreeSet::new(), patterns: BTreeSet::new() };
    Ok((brokers, found.into_iter().flatten().filter(|(_, subscription)| *subscription != nothing).collect()))
}

/// The offsets of a partition from a group's commit to the log end. A group without a commit starts at 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Backlog {
    pub at: TopicPartition,
    pub committed: i64,
    pub end: i64,
}

/// Returns the backlogs of the synced groups that have members, in the topics that they consume.
pub(crate) async fn backlogs(
    source: &Client,
    settings: &OffsetSettings,
    ends: &TopicEnds,
) -> Result<BTreeMap<String, Vec<Backlog>>, String> {
    let mut wanted = Wanted::new();
    for (topic, groups) in consumers_among(source, |group| settings.filters.includes(group)).await? {
        let Some(ends) = ends.get(&topic) else { continue };
        for group in groups {
            wanted.entry(group).or_default().extend(
                (0..ends.len() as i32).map(|partition| TopicPartition { topic: topic.clone(), partition }),
            );
        }
    }
    let (found, errors) = read::named_groups((Side::Source, source), &wanted, &mut BTreeMap::new()).await;
    first_error(errors)?;
    let mut backlogs: BTreeMap<String, Vec<Backlog>> = BTreeMap::new();
    for (group, partitions) in wanted {
        for at in partitions {
            let committed =
                found.get(&group).and_then(|offsets| offsets.get(&at)).map_or(0, |found| found.offset);
            let end = ends[&at.topic][at.partition as usize];
            if committed < end {
                backlogs.entry(group.clone()).or_default().push(Backlog { at, committed, end });
            }
        }
    }
    Ok(backlogs)
}

async fn consumers(source: &Client, settings: &OffsetSettings) -> Consumers {
    Ok(active_groups(source, |group| settings.filters.includes(group)).await?.0)
}

/// Returns the selected groups that have members and commit offsets, by the topic that they consume.
pub(crate) async fn consumers_among(source: &Client, is_selected: impl Fn(&str) -> bool) -> Consumers {
    let (mut found, share_groups) = active_groups(source, is_selected).await?;
    found.retain(|_, groups| {
        groups.retain(|group| !share_groups.contains(group));
        !groups.is_empty()
    });
    Ok(found)
}

/// Returns the selected groups that have members by topic, and the share groups among them.
async fn active_groups(
    source: &Client,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(GroupsByTopic, BTreeSet<String>), String> {
    let (brokers, mut active) = members(Side::Source, source).await?;
    active.retain(|group, _| is_selected(group));
    let mut found = GroupsByTopic::new();
    if active.is_empty() {
        return Ok((found, BTreeSet::new()));
    }
    // If a subscription cannot be read, as during a rebalance, the group's offsets show its topics.
    let listing = coordinators::list(source, &brokers, |group| active.contains_key(group)).await;
    let is_unknown = |group: &str| !matches!(active.get(group), Some(Subscription::Known { .. }));
    let groups = read::listed_groups(Side::Source, source, &listing, is_unknown, None).await;
    first_error(groups.errors)?;
    for (group, subscription) in &active {
        let topics: Vec<Arc<str>> = match subscription {
            Subscription::Known { topics, .. } => topics.iter().map(|topic| topic.as_str().into()).collect(),
            _ => groups.positions.get(group).into_iter().flatten().map(|(at, _)| at.topic.clone()).collect(),
        };
        for topic in topics {
            found.entry(topic).or_default().insert(group.clone());
        }
    }
    Ok((found, listing.share_groups))
}

/// The groups that have an offset at the source and would not get it, by mirror topic.
#[derive(Default)]
struct MissingOffsets {
    with_members: GroupsByTopic,
    not_synced: GroupsByTopic,
    below_start: BelowStart,
}

impl MissingOffsets {
    fn risk(&self, topic: &str) -> Option<ObservedRisk> {
        let (with_members, not_synced) = (self.with_members.get(topic), self.not_synced.get(topic));
        let detail = match (with_members, not_synced) {
            (None, None) => return None,
            (Some(_), None) => WITHOUT_OFFSET.to_owned(),
            (Some(_), Some(_)) => format!("{WITHOUT_OFFSET}, or the link does not sync them"),
            (None, Some(_)) => "groups have offsets at the source that the link does not sync".to_owned(),
        };
        let groups = with_members.into_iter().chain(not_synced).flatten().collect();
        Some(ObservedRisk { groups, is_chosen: with_members.is_none(), ..ObservedRisk::new(detail) })
    }
}

async fn missing_offsets(
    (source, destination): (&Client, &Client),
    settings: Option<&OffsetSettings>,
    mirrors: &[&MirrorTopic],
) -> Result<MissingOffsets, String> {
    let mut names: BTreeMap<Arc<str>, Vec<&Arc<str>>> = BTreeMap::new();
    for mirror in mirrors {
        names.entry(mirror.source_topic.clone()).or_default().push(&mirror.name);
    }
    let brokers = source
        .metadata(Some(&[]))
        .await
        .map_err(|error| problems::of_request(Side::Source, Request::Read, &error).detail)?;
    let topics = names.keys().cloned().collect();
    let mut at_source = GroupScan::default().read(Side::Source, (source, &brokers), |_| true, topics).await;
    // Lockstep needs no permission for a group that it does not sync.
    at_source.errors.retain(|error| {
        error.subject.name().is_none_or(|id| settings.is_some_and(|settings| settings.filters.includes(id)))
    });
    first_error(at_source.errors)?;
    let mut missing = MissingOffsets::default();
    if let Some(settings) = settings {
        let synced = at_source.positions.iter().filter(|(id, _)| settings.filters.includes(id));
        let synced: Positions =
            synced.map(|(id, offsets)| (settings.at_destination(id), offsets.clone())).collect();
        missing.below_start = LateStarts::read((source, destination), mirrors, &synced).await?;
    }
    let mut wanted = Wanted::new();
    for (id, offsets) in at_source.positions {
        let group = settings.map_or_else(|| id.clone(), |settings| settings.at_destination(&id));
        let partitions = wanted.entry(group).or_default();
        for TopicPartition { topic, partition } in offsets.into_keys() {
            let mirrors = names.get(&topic).into_iter().flatten();
            partitions.extend(mirrors.map(|name| TopicPartition { topic: Arc::clone(name), partition }));
        }
    }
    let is_synced = |group: &str| settings.is_some_and(|settings| settings.at_source(group).is_some());
    let (found, mut errors) =
        read::named_groups((Side::Destination, destination), &wanted, &mut BTreeMap::new()).await;
    errors.retain(|error| error.subject.name().is_none_or(|group| is_synced(group)));
    first_error(errors)?;
    wanted.retain(|group, partitions| {
        partitions.retain(|at| found.get(group).is_none_or(|offsets| !offsets.contains_key(at)));
        !partitions.is_empty()
    });
    if wanted.keys().any(|group| is_synced(group)) {
        // The final sync commits for a group without members.
        let (_, active) = members(Side::Destination, destination).await?;
        wanted.retain(|group, _| !is_synced(group) || active.contains_key(group));
    }
    for (group, partitions) in wanted {
        let groups = if is_synced(&group) { &mut missing.with_members } else { &mut missing.not_synced };
        for at in partitions {
            groups.entry(at.topic).or_default().insert(group.clone());
        }
    }
    Ok(missing)
}
