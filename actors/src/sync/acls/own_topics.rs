//! Reads whether the destination's topics have records, so that no literal ACL is copied onto a topic that is its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::grants::is_topic_pattern;
use access_rules::inventory;
use access_rules::own_topics::{self, ReadTopics};
use access_rules::plan::AclPlan;
use catalog::homes::OwnTopic;
use catalog::{Catalog, Link};
use data_path::clusters::log_offsets::{self, OffsetKind};
use kafka::api::acls::{Acl, Permission};
use kafka::api::fetch::TopicPartition;
use kafka::{Client, Error, ErrorCode, Metadata};

/// This many names make a request of at most 250 KB.
const NAMES_PER_REQUEST: usize = 1_000;

#[derive(Default)]
pub(super) struct TopicReading {
    pub topics: ReadTopics,
    /// The topics that exist, and of which a partition could not be read.
    pub unknown: BTreeSet<Arc<str>>,
}

impl TopicReading {
    /// Adds the listed topics. The brokers' own topics mean the same in every cluster, so they are left out.
    pub async fn add(
        &mut self,
        destination: &Client,
        listed: &Metadata,
        needs_offsets: impl Fn(&str) -> bool,
    ) {
        let mut partitions = Vec::new();
        for (name, found) in &listed.topics {
            let name: Arc<str> = name.as_str().into();
            match found {
                Ok(found) if found.is_internal => {}
                Ok(found) if needs_offsets(&name) => {
                    let of_topic = found
                        .partitions
                        .iter()
                        .map(|(index, _)| TopicPartition { topic: name.clone(), partition: *index });
                    partitions.extend(of_topic);
                    self.topics.insert(name, OwnTopic::Empty);
                }
                Ok(_) => drop(self.topics.insert(name, OwnTopic::Used)),
                Err(ErrorCode::LEADER_NOT_AVAILABLE) => drop(self.unknown.insert(name)),
                Err(_) => {}
            }
        }
        let wanted = partitions.iter().collect();
        let (ends, _) = log_offsets::list(destination, listed, &wanted, OffsetKind::HighWatermark).await;
        for at in &partitions {
            match ends.get(at) {
                Some(0) => {}
                Some(_) => drop(self.topics.insert(at.topic.clone(), OwnTopic::Used)),
                None => drop(self.unknown.insert(at.topic.clone())),
            }
        }
        self.unknown.retain(|topic| self.topics.get(topic) != Some(&OwnTopic::Used));
    }
}

/// Reads the topics on which the plan creates a literal ACL, unless they are mirrors. It reads nothing if there are none.
pub(super) async fn read_granted(
    destination: &Client,
    catalog: &Catalog,
    link: &Link,
    plan: &AclPlan,
) -> Result<TopicReading, Error> {
    let mut reading = TopicReading::default();
    if plan.create.is_empty() || !own_topics::applies_to(catalog, link) {
        return Ok(reading);
    }
    let named: BTreeSet<&str> = plan
        .create
        .iter()
        .filter_map(|acl| own_topics::candidate(catalog, link, acl))
        .map(|topic| &**topic)
        .collect();
    // A link without a list is new, and no pattern may open one of the destination's own topics.
    let needs_all = link.homes.own.is_none() && plan.create.iter().any(is_pattern);
    if needs_all || named.len() > NAMES_PER_REQUEST {
        // The list may be large, and must not delay other requests.
        match destination.with_own_connections(destination.request_timeout()).metadata(None).await {
            Ok(mut listed) => {
                listed.topics.retain(|topic, _| inventory::is_listed(catalog, link, topic));
                reading.add(destination, &listed, |_| true).await;
                return Ok(reading);
            }
            Err(Error::ListTooLarge { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    for names in Vec::from_iter(named).chunks(NAMES_PER_REQUEST) {
        reading.add(destination, &destination.metadata(Some(names)).await?, |_| true).await;
    }
    Ok(reading)
}

/// Leaves the ACLs on topics that could not be read to a later round.
pub(super) fn postpone(
    catalog: &Catalog,
    link: &Link,
    reading: &Result<TopicReading, Error>,
    plan: &mut AclPlan,
) {
    for acl in Vec::from_iter(plan.create.iter().cloned()) {
        let topic = own_topics::candidate(catalog, link, &acl);
        if topic.is_none() && !(is_pattern(&acl) && link.homes.own.is_none()) {
            continue;
        }
        let cause = match reading {
            Ok(reading) if topic.is_some_and(|topic| reading.unknown.contains(topic)) => {
                "a partition's leader has not responded".to_owned()
            }
            Ok(_) => continue,
            Err(error) => error.to_string(),
        };
        plan.create.remove(&acl);
        plan.remarks
            .insert(acl, format!("waits until it is known whether the destination uses that topic: {cause}"));
    }
}

fn is_pattern(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && is_topic_pattern(acl)
}
