//! Reads the groups of reverted topics, and returns them to the protected state (ADR 15).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{Catalog, Link};
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::support::concurrency::join_unordered;
use kafka::Client;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffsets};
use kafka::api::subscriptions::Subscription;
use kafka::net::connection::Gate;
use offset_rules::kept_commits::{KeptCommits, are_kept, saved_positions};
use offset_rules::own_readers::Copies;
use offset_rules::plan::original;
use offset_rules::revert::{RevertFacts, RevertPlan};
use offset_rules::settings::OffsetSettings;

use super::affected::{first_error, members};
use crate::sync::group_errors::IN_USE;
use crate::sync::group_offsets::findings::GroupsByTopic;
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::requests::{REQUESTS_MAX, write};
use crate::sync::group_offsets::rounds::restored_offsets::{Groups, groups_of_topics};
use crate::sync::group_offsets::share_groups::revert::{ShareRevert, awaited};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The destination's groups in some of a link's topics.
pub(crate) struct DestinationGroups {
    pub plan: RevertPlan,
    pub kept: KeptCommits,
    /// The groups with members, by each topic to which they subscribe or in which they have a position.
    pub with_members: GroupsByTopic,
    pub share_groups: ShareRevert,
}

impl DestinationGroups {
    pub async fn read(
        source: &Client,
        destination: &Client,
        (catalog, link): (&Catalog, &Link),
        topics: &BTreeSet<Arc<str>>,
    ) -> Result<Self, String> {
        let mut at_destination = groups_of_topics(destination, topics).await.map_err(|error| error.detail)?;
        at_destination.retain(|_, positions| !positions.is_empty());
        let mut share_groups = ShareRevert::read(source, destination, link, topics).await?;
        let mut with_members = GroupsByTopic::new();
        for (group, subscription) in members(Side::Destination, destination).await?.1 {
            let mut used: BTreeSet<&str> =
                at_destination.get(&group).into_iter().flatten().map(|(at, _)| &*at.topic).collect();
            used.extend(share_groups.topics(&group));
            if let Subscription::Known { topics, .. } = &subscription {
                used.extend(topics.iter().map(String::as_str));
            }
            for topic in used.into_iter().filter_map(|topic| topics.get(topic)) {
                with_members.entry(topic.clone()).or_default().insert(group.clone());
            }
        }
        let at_source = source_positions(source, link, &at_destination).await?;
        let mut facts = RevertFacts { at_destination, at_source };
        let mut kept = KeptCommits::take(catalog, link, &mut facts);
        let saved = saved_positions(catalog, link, topics);
        let at_source = source_positions(source, link, &saved).await?;
        kept.add_saved(catalog, link, &RevertFacts { at_destination: saved, at_source });
        let mut plan = share_groups.plan(facts, link);
        kept.add_to(&mut plan);
        Ok(Self { plan, kept, with_members, share_groups })
    }

    /// Commits the kept positions at the source. A group that has members there, or that Lockstep may not use, keeps its
    /// position on the mirror only, and the offset sync reports that.
    pub async fn sync_back(&self, source: &Client, gate: &Gate) -> Result<(), String> {
        let is_left =
            |problem: &Problem| matches!(problem.kind, ProblemKind::GroupInUse | ProblemKind::NotAuthorized);
        if self.kept.at_source.is_empty() {
            return Ok(());
        }
        let ids: Vec<&str> = self.kept.at_source.keys().map(String::as_str).collect();
        let mut brokers = BTreeMap::new();
        let mut errors = read::find_coordinators((Side::Source, source), &ids, &mut brokers).await;
        let mut requests = Vec::new();
        for (group, positions) in &self.kept.at_source {
            requests.extend(brokers.get(group).map(|broker| commit(source, *broker, group, positions, gate)));
        }
        for error in join_unordered(REQUESTS_MAX, requests).await.into_iter().filter_map(Result::err) {
            errors.push(problems::of_request(Side::Source, Request::CommitBack, &error));
        }
        errors.retain(|error| !is_left(error));
        first_error(errors)
    }

    /// Makes the plan's commits. Returns the reason for each topic in which one has failed.
    pub async fn commit(
        &self,
        destination: &Client,
        gate: &Gate,
    ) -> Result<BTreeMap<Arc<str>, String>, String> {
        let ids: Vec<&str> = self.plan.commits.keys().map(String::as_str).collect();
        let mut brokers = BTreeMap::new();
        first_error(read::find_coordinators((Side::Destination, destination), &ids, &mut brokers).await)?;
        let mut requests = Vec::new();
        for (group, positions) in &self.plan.commits {
            let broker = *brokers.get(group).ok_or_else(|| format!("group '{group}' has no coordinator"))?;
            requests.push(async move {
                let error = commit(destination, broker, group, positions, gate).await.err()?;
                let why = match error.code() {
                    Some(code) if IN_USE.contains(&code) => format!("group '{group}' has members; stop them"),
                    _ => error.to_string(),
                };
                Some((positions, why))
            });
        }
        let mut remaining = self.share_groups.write(destination, gate).await;
        for (positions, why) in join_unordered(REQUESTS_MAX, requests).await.into_iter().flatten() {
            remaining.extend(positions.keys().map(|at| (at.topic.clone(), why.clone())));
        }
        Ok(remaining)
    }
}

async fn commit(
    cluster: &Client,
    broker: i32,
    group: &str,
    positions: &GroupOffsets,
    gate: &Gate,
) -> Result<(), kafka::Error> {
    let connection = cluster.group_connection(broker).await?;
    write::commit(&connection, group, positions, gate.clone()).await
}

/// Returns the source's positions of those of the destination's groups that the link selects and the source knows.
async fn source_positions(source: &Client, link: &Link, found: &Groups) -> Result<Groups, String> {
    let Some(settings) = OffsetSettings::of(&link.configs).filter(|_| !found.is_empty()) else {
        return Ok(Groups::new());
    };
    let listed = groups::all_ids(source)
        .await
        .map_err(|error| problems::of_request(Side::Source, Request::Read, &error).detail)?;
    let mut wanted = Wanted::new();
    for (group, positions) in found {
        let Some(id) = settings.at_source(group) else { continue };
        wanted.insert(id.to_owned(), positions.keys().filter_map(|at| original(link, at)).collect());
    }
    let (mut positions, mut errors) =
        read::named_groups((Side::Source, source), &wanted, &mut BTreeMap::new()).await;
    // A group that Lockstep may not describe is not synced.
    errors.retain(|error| error.kind != ProblemKind::NotAuthorized);
    first_error(errors)?;
    // A listing lacks the groups whose coordinator is changing.
    positions.retain(|id, offsets| listed.contains(id) || !offsets.is_empty());
    Ok(settings.by_destination_group(positions))
}

/// The positions in reverted topics that the sync has yet to give back. A position that appears at the source after the
/// first check is not awaited, so that new groups cannot prolong the wait.
#[derive(Default)]
pub(crate) struct AwaitedPositions {
    /// The mirror partitions, by the groups' ids at the destination.
    wanted: Option<Wanted>,
}

impl AwaitedPositions {
    /// Returns a reason for each mirror of `link` in which a synced group would skip records after a failover.
    pub async fn check(
        &mut self,
        source: &Client,
        destination: &Client,
        (catalog, link): (&Catalog, &Link),
    ) -> Result<BTreeMap<Arc<str>, String>, String> {
        let mut reasons = awaited(source, destination, link).await?;
        let Some(settings) = OffsetSettings::of(&link.configs) else { return Ok(reasons) };
        if self.wanted.is_none() && !link.mirrors.is_empty() {
            self.wanted = Some(synced_partitions(source, link, &settings).await?);
        }
        let Some(wanted) = self.wanted.as_mut().filter(|wanted| !wanted.is_empty()) else {
            return Ok(reasons);
        };
        let mut originals = Wanted::new();
        for (group, partitions) in wanted.iter() {
            let Some(id) = settings.at_source(group) else { continue };
            originals.insert(id.to_owned(), partitions.iter().filter_map(|at| original(link, at)).collect());
        }
        // The source is read last, so that a position that the sync commits in between does not seem to be ahead.
        let (copied, errors) =
            read::named_groups((Side::Destination, destination), wanted, &mut BTreeMap::new()).await;
        first_error(errors)?;
        let (at_source, errors) =
            read::named_groups((Side::Source, source), &originals, &mut BTreeMap::new()).await;
        first_error(errors)?;
        let at_source = settings.by_destination_group(at_source);
        let may_be_ahead = are_kept(catalog, link);
        let reason = |group: &str, at: &TopicPartition| -> Option<String> {
            let original = at_source.get(group)?.get(&original(link, at)?)?;
            let limit = original.offset.max(link.mirrors.get(&at.topic)?.start_offset(at.partition as usize));
            match copied.get(group).and_then(|positions| positions.get(at)) {
                None => Some(format!(
                    "group '{group}' has no offset at the destination yet; 'lockstep link task list LINK' shows any \
                     error of the offset sync"
                )),
                Some(found) if found.offset > limit && !may_be_ahead => Some(format!(
                    "group '{group}' is ahead of the source; stop its consumers at the destination, and run \
                     'lockstep link sync-offsets LINK --reset GROUP'"
                )),
                Some(_) => None,
            }
        };
        wanted.retain(|group, partitions| {
            partitions.retain(|at| {
                let Some(why) = reason(group, at) else { return false };
                reasons.insert(at.topic.clone(), why);
                true
            });
            !partitions.is_empty()
        });
        Ok(reasons)
    }
}

/// Returns the mirror partitions in whose originals the link's groups have a position.
async fn synced_partitions(
    source: &Client,
    link: &Link,
    settings: &OffsetSettings,
) -> Result<Wanted, String> {
    let mut mirrors: BTreeMap<Arc<str>, Vec<Arc<str>>> = BTreeMap::new();
    for mirror in link.mirrors.values() {
        mirrors.entry(mirror.source_topic.clone()).or_default().push(mirror.name.clone());
    }
    let brokers = source
        .metadata(Some(&[]))
        .await
        .map_err(|error| problems::of_request(Side::Source, Request::Read, &error).detail)?;
    let is_selected = |group: &str| settings.filters.includes(group);
    let topics: BTreeSet<Arc<str>> = mirrors.keys().cloned().collect();
    let mut found = GroupScan::default().read(Side::Source, (source, &brokers), is_selected, topics).await;
    found.errors.retain(|error| error.subject == Subject::Link || error.kind != ProblemKind::NotAuthorized);
    first_error(found.errors)?;
    let mut wanted = Wanted::new();
    let mut at_source = settings.by_destination_group(found.positions);
    Copies::take(link, &mut at_source);
    for (group, positions) in at_source {
        let partitions = wanted.entry(group).or_default();
        for at in positions.keys() {
            for topic in mirrors.get(&at.topic).into_iter().flatten() {
                partitions.insert(TopicPartition { topic: topic.clone(), partition: at.partition });
            }
        }
    }
    Ok(wanted)
}
