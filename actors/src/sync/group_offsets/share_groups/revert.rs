//! Applies the rules of a revert to share groups (ADR 15). A recreated topic has no starts, and the sync writes them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_model::limits::LISTED_MAX;
use catalog::{Link, TopicId};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::net::connection::Gate;
use offset_rules::plan::Positions;
use offset_rules::revert::{RevertFacts, RevertPlan};
use offset_rules::settings::OffsetSettings;
use offset_rules::share;

use super::cluster::{Cluster, Groups, TopicIds};
use super::commands::Comparison;
use super::unsynced::{self, Reason, Unsynced};
use crate::sync::group_offsets::findings::GroupsByTopic;

/// The time limit for a plan's warning, which must leave time for the rest of the plan.
const WARNING_LIMIT: Duration = Duration::from_secs(5);

type Topics = BTreeSet<Arc<str>>;
type ReasonsByTopic = BTreeMap<Arc<str>, String>;

fn is_selected(settings: Option<&OffsetSettings>, group: &str) -> bool {
    settings.is_some_and(|settings| settings.at_source(group).is_some())
}

/// Returns the share groups that have progress in these topics. A group that Lockstep may not describe is left out.
async fn read_destination(client: &Client, link: &Link, topics: &Topics) -> Result<Groups, String> {
    let mut destination = Cluster::destination(client);
    let ids = destination.list().await?;
    // During a revert, the catalog may not have a topic's id yet.
    let topics: TopicIds = topics.iter().map(|topic| (topic.clone(), TopicId::NONE)).collect();
    let mut unread = Unsynced::default();
    let mut groups = destination.read(&ids, &topics, &mut unread).await;
    let settings = OffsetSettings::of(&link.configs);
    unread.0.retain(|group, _| is_selected(settings.as_ref(), group));
    unread.check_final()?;
    groups.retain(|_, partitions| partitions.values().any(Option::is_some));
    Ok(groups)
}

/// Returns the positions that the record of a stop keeps.
pub fn positions<'a>(
    destination: &'a Client,
    link: &'a Link,
    topics: &'a Topics,
) -> BoxFuture<'a, Result<Positions, String>> {
    Box::pin(async move {
        let groups = read_destination(destination, link, topics).await?;
        Ok(groups.into_iter().map(|(id, group)| (id, share::positions(&group))).collect())
    })
}

/// Returns a warning for each topic whose restore deletes starts that `link` will not write again.
pub fn restore_warnings<'a>(
    source: &'a Client,
    destination: &'a Client,
    link: &'a Link,
    topics: &'a Topics,
) -> BoxFuture<'a, ReasonsByTopic> {
    Box::pin(async move {
        if topics.is_empty() {
            return ReasonsByTopic::new();
        }
        let read = tokio::time::timeout(WARNING_LIMIT, local_groups(source, destination, link, topics)).await;
        let read = read.unwrap_or_else(|_| Err(format!("no response within {WARNING_LIMIT:?}")));
        let warning = |topic: &Arc<str>| {
            let groups = match &read {
                Ok(groups) => {
                    format!("share {}", api_model::text::groups(groups.get(topic)?.iter(), LISTED_MAX))
                }
                Err(why) => {
                    format!("any share group that is not synced (the groups could not be read: {why})")
                }
            };
            let text = format!(
                "'{}' loses the start offsets of {groups}; set them again with kafka-share-groups.sh",
                link.destination
            );
            Some((topic.clone(), text))
        };
        topics.iter().filter_map(warning).collect()
    })
}

/// Returns the destination's share groups that do not follow a group of the source.
async fn local_groups(
    source: &Client,
    destination: &Client,
    link: &Link,
    topics: &Topics,
) -> Result<GroupsByTopic, String> {
    let mut groups = read_destination(destination, link, topics).await?;
    if !groups.is_empty() {
        let settings = OffsetSettings::of(&link.configs);
        let at_source = BTreeSet::from_iter(Cluster::source(source, link).list().await?);
        groups.retain(|id, _| !at_source.contains(id) || !is_selected(settings.as_ref(), id));
    }
    let mut by_topic = GroupsByTopic::new();
    for (id, group) in groups {
        for at in share::positions(&group).into_keys() {
            by_topic.entry(at.topic).or_default().insert(id.clone());
        }
    }
    Ok(by_topic)
}

/// The share groups of the topics to revert.
#[derive(Default)]
pub struct ShareRevert {
    at_destination: Groups,
    at_source: Groups,
    starts: Positions,
}

impl ShareRevert {
    pub fn read<'a>(
        source: &'a Client,
        destination: &'a Client,
        link: &'a Link,
        topics: &'a Topics,
    ) -> BoxFuture<'a, Result<Self, String>> {
        Box::pin(async move {
            let at_destination = read_destination(destination, link, topics).await?;
            if at_destination.is_empty() {
                return Ok(Self::default());
            }
            let settings = OffsetSettings::of(&link.configs);
            let mut source = Cluster::source(source, link);
            let mut ids = source.list().await?;
            ids.retain(|id| at_destination.contains_key(id) && is_selected(settings.as_ref(), id));
            let topics = source.topics(topics.iter().filter_map(|topic| link.mirrors.get(topic)));
            let mut unread = Unsynced::default();
            let at_source = source.read(&ids, &topics, &mut unread).await;
            unread.check_final()?;
            Ok(Self { at_destination, at_source, starts: Positions::new() })
        })
    }

    pub fn contains(&self, group: &str) -> bool {
        self.at_destination.contains_key(group)
    }

    /// Returns the topics that the group uses at the destination.
    pub fn topics(&self, group: &str) -> impl Iterator<Item = &str> {
        self.at_destination.get(group).into_iter().flatten().map(|(at, _)| &*at.topic)
    }

    /// Plans the revert of both types of group, and keeps the share groups' writes out of the plan's commits.
    pub fn plan(&mut self, mut facts: RevertFacts, link: &Link) -> RevertPlan {
        for (id, group) in &self.at_destination {
            facts.at_destination.insert(id.clone(), share::as_committed(group));
        }
        for (id, group) in &self.at_source {
            facts.at_source.insert(id.clone(), share::positions(group));
        }
        let mut plan = facts.plan(link);
        for (id, group) in &self.at_destination {
            let mut starts = plan.commits.remove(id).unwrap_or_default();
            if let Some(at_source) = self.at_source.get(id) {
                share::keep_confirmed(link, id, at_source, &mut starts);
            }
            let starts = share::within_log(group, starts);
            if !starts.is_empty() {
                self.starts.insert(id.clone(), starts);
            }
        }
        plan
    }

    /// Returns the reason for each topic in which a write has failed.
    pub fn write<'a>(&'a self, destination: &'a Client, gate: &'a Gate) -> BoxFuture<'a, ReasonsByTopic> {
        Box::pin(async move {
            let mut destination = Cluster::destination(destination);
            let mut remaining = ReasonsByTopic::new();
            for (group, starts) in &self.starts {
                match destination.set_starts(group, starts, Some(gate.clone())).await {
                    Ok(()) => {}
                    // The sync reports such a group until it has the grant, and the records are protected meanwhile.
                    Err(Reason::Denied(_)) if self.at_source.contains_key(group) => {}
                    Err(reason) => {
                        let why = format!("share group '{group}': {reason}");
                        remaining.extend(starts.keys().map(|at| (at.topic.clone(), why.clone())));
                    }
                }
            }
            remaining
        })
    }
}

/// Returns a reason for each mirror of `link` in which the sync has yet to give a share group its start back. A group
/// that the link reports as not synced is not awaited.
pub fn awaited<'a>(
    source: &'a Client,
    destination: &'a Client,
    link: &'a Link,
) -> BoxFuture<'a, Result<ReasonsByTopic, String>> {
    Box::pin(async move {
        let mut reasons = ReasonsByTopic::new();
        let settings = OffsetSettings::of(&link.configs);
        if settings.is_none() || link.mirrors.is_empty() {
            return Ok(reasons);
        }
        let is_reported = |id: &str| {
            unsynced::recorded(link).is_some_and(|risk| {
                let named = &risk.groups.first;
                risk.groups.count > named.len() as u64 || named.iter().any(|group| **group == *id)
            })
        };
        let mut ids = Cluster::source(source, link).list().await?;
        ids.retain(|id| is_selected(settings.as_ref(), id) && !is_reported(id));
        let mirrors: Vec<_> = link.mirrors.values().collect();
        let compared = Comparison::read(source, destination, link, &mirrors, &ids).await;
        compared.unread.check_final()?;
        for row in compared.rows {
            if row.wanted.is_some_and(|wanted| row.found.is_none_or(|found| found.reach > wanted)) {
                let why = format!("share group '{}' does not have the source's start yet", row.group);
                reasons.insert(row.mirror.topic, why);
            }
        }
        Ok(reasons)
    })
}
