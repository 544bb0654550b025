//! Finds the groups, Kafka Streams applications and ACLs that span a wave and the other topics of its link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use access_rules::grants::matching;
use access_rules::settings::AclSettings;
use api_model::SharedWithWave;
use catalog::link_operation::{AWAITED_TOPICS_MAX, AwaitedTopics};
use catalog::{Catalog, Link};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::acls::{self, AclQuery, ResourceType};
use tokio::time::timeout;

use crate::sync::group_offsets::requests::read;
use crate::sync::group_offsets::share_groups::commands::add_source_topics;
use crate::sync::group_offsets::stops::consumers_among;
use crate::sync::problems;
use crate::sync::side::Side;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

type Topics = BTreeSet<Arc<str>>;
type TopicsByGroup = BTreeMap<String, Topics>;

#[derive(Default)]
pub struct Shared {
    pub listed: SharedWithWave,
    /// The mirrors that each listed group waits for. These are the wave's own, if no other topic of the group stays.
    pub awaited: AwaitedTopics,
}

/// The source topics of a link, divided by a wave.
#[derive(Default)]
struct Split {
    wave: Topics,
    staying: Topics,
    /// The topics of earlier stops and reversals.
    moved: Topics,
}

/// Reads the source for the plan of a wave. `wave` has the names of its mirrors.
pub fn shared<'a>(
    source: &'a Client,
    catalog: &'a Catalog,
    link: &'a Link,
    wave: &'a Topics,
) -> BoxFuture<'a, Shared> {
    Box::pin(async move {
        let split = Split::of(catalog, link, wave);
        let mut groups = TopicsByGroup::new();
        let mut found = SharedWithWave::default();
        let mut share_groups = TopicsByGroup::new();
        let (of_share_groups, of_groups, of_grants) = tokio::join!(
            timeout(READ_TIMEOUT, add_source_topics(source, link, &mut share_groups)),
            timeout(READ_TIMEOUT, read_groups(source, &mut groups)),
            timeout(READ_TIMEOUT, read_grants(source, link, &split, &mut found.grants))
        );
        for (subject, result) in
            [("groups", of_groups), ("share groups", of_share_groups), ("ACLs", of_grants)]
        {
            if let Err(why) = result.unwrap_or_else(|_| Err("the source did not respond in time".into())) {
                found.not_checked.push(format!("more {subject} may span the wave and other topics: {why}"));
            }
        }
        share_groups.retain(|_, topics| split.is_spanned_by(topics));
        found.share_groups = share_groups.into_keys().collect();
        split.with_groups(link, groups, found)
    })
}

/// Works like [`shared`] for the groups alone, from the source topics that each of them uses.
pub fn shared_groups(catalog: &Catalog, link: &Link, wave: &Topics, groups: TopicsByGroup) -> Shared {
    Split::of(catalog, link, wave).with_groups(link, groups, SharedWithWave::default())
}

/// Adds the topics in which each group has offsets or members. An error leaves the groups that were read.
async fn read_groups(source: &Client, found: &mut TopicsByGroup) -> Result<(), String> {
    let brokers = source.metadata(Some(&[])).await.map_err(|error| error.to_string())?;
    let groups = read::groups(Side::Source, source, &brokers, |_| true).await;
    for (group, offsets) in groups.positions {
        found.insert(group, offsets.into_keys().map(|at| at.topic).collect());
    }
    for (topic, consumers) in consumers_among(source, |_| true).await? {
        for group in consumers {
            found.entry(group).or_default().insert(topic.clone());
        }
    }
    problems::first(groups.errors).map_or(Ok(()), |error| Err(error.detail))
}

async fn read_grants(
    source: &Client,
    link: &Link,
    split: &Split,
    found: &mut Vec<String>,
) -> Result<(), String> {
    let Some(settings) = AclSettings::of(&link.configs) else { return Ok(()) };
    let connection = source.any_broker().await.map_err(|error| error.to_string())?;
    let query = AclQuery { resource_type: Some(ResourceType::Topic), ..AclQuery::default() };
    let described = acls::describe_matching(&connection, &query).await.map_err(|error| error.to_string())?;
    let mut own = settings.own_principals.clone();
    own.extend(source.principal().await.map_err(|error| error.to_string())?);
    for acl in &described.acls {
        let spans =
            matching(&split.wave, acl).next().is_some() && matching(&split.staying, acl).next().is_some();
        if spans && settings.filters.includes(acl) && !own.contains(&*acl.principal) {
            found.push(acl.to_string());
        }
    }
    Ok(())
}

impl Split {
    fn of(catalog: &Catalog, link: &Link, wave: &Topics) -> Self {
        let mut split = Self::default();
        for (name, mirror) in &link.mirrors {
            let part = if wave.contains(name) {
                &mut split.wave
            } else if mirror.is_fenced() {
                &mut split.moved
            } else {
                &mut split.staying
            };
            part.insert(mirror.source_topic.clone());
        }
        for back in catalog.routes().opposite(link) {
            // A topic whose clients have come back since then is not at the destination.
            let reversed = back
                .mirrors
                .values()
                .filter(|mirror| mirror.former_source.is_some() && !mirror.has_taken_clients());
            split.moved.extend(reversed.map(|mirror| mirror.name.clone()));
        }
        split
    }

    fn is_spanned_by(&self, topics: &Topics) -> bool {
        let uses = |part: &Topics| !topics.is_disjoint(part);
        uses(&self.wave) && (uses(&self.staying) || uses(&self.moved))
    }

    fn with_groups(&self, link: &Link, mut groups: TopicsByGroup, mut listed: SharedWithWave) -> Shared {
        // An application commits no offsets in its changelogs.
        let mut applications = BTreeSet::new();
        for topic in self.wave.iter().chain(&self.staying).chain(&self.moved) {
            if let Some(id) = application_of(topic, &groups) {
                applications.insert(id);
                groups.entry(id.to_owned()).or_default().insert(topic.clone());
            }
        }
        let mut awaited = AwaitedTopics::default();
        for (group, topics) in groups.into_iter().filter(|(_, topics)| self.is_spanned_by(topics)) {
            if applications.contains(group.as_str()) {
                listed.applications.push(group);
                continue;
            }
            let last = if topics.is_disjoint(&self.staying) { &self.wave } else { &self.staying };
            let mirrors = topics.intersection(last).filter_map(|topic| link.copy_of(topic));
            let names = mirrors.map(|mirror| mirror.name.clone()).take(AWAITED_TOPICS_MAX);
            awaited.insert(group.as_str().into(), names.collect());
            listed.groups.push(group);
        }
        Shared { listed, awaited }
    }
}

/// Returns the longest group id with which the name of an internal topic of Kafka Streams starts.
fn application_of<'a>(topic: &'a str, groups: &TopicsByGroup) -> Option<&'a str> {
    let name = topic.strip_suffix("-changelog").or_else(|| topic.strip_suffix("-repartition"))?;
    name.rmatch_indices('-').map(|(end, _)| &name[..end]).find(|id| groups.contains_key(*id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_spans_a_wave_that_leaves_its_changelog_behind() {
        let topics = |names: &[&str]| -> Topics { names.iter().map(|name| Arc::from(*name)).collect() };
        let split = Split {
            wave: topics(&["orders", "whole-sum-changelog"]),
            staying: topics(&["mail", "shop-eu-sum-changelog"]),
            moved: topics(&["stock"]),
        };
        let mut groups =
            TopicsByGroup::from(["shop", "shop-eu", "whole"].map(|id| (id.to_owned(), topics(&["orders"]))));
        groups.insert("audit".into(), topics(&["orders", "mail"]));
        groups.insert("early".into(), topics(&["orders", "stock"]));
        groups.insert("outside".into(), topics(&["mail", "stock"]));
        let found = split.with_groups(&Link::default(), groups, SharedWithWave::default()).listed;
        assert_eq!(found.applications, ["shop-eu"]);
        assert_eq!(found.groups, ["audit", "early"]);
    }
}
