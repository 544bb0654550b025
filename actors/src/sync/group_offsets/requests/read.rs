//! The bulk reads of the offset sync: groups, their committed offsets in both clusters, and the mirrors' log
//! end offsets. Anything that cannot be read is skipped and reported as an error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{MirrorTopic, TopicId};
use data_path::clusters::log::topic_partition;
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::support::concurrency::join_unordered;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffsets, OffsetQuery};
use kafka::api::offsets;
use kafka::client::coordinator;
use kafka::{Client, Error, ErrorCode, Metadata};
use offset_rules::plan::MirrorRange;

use super::coordinators::{self, Listing};
use super::{Fetched, REQUESTS_MAX, Requests};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// Fetches the metadata of both clusters, and returns it with the mirrors whose topic ids are unchanged.
/// Offsets are committed by topic name, so a recreated topic must be left out.
pub async fn verify_topics<'a>(
    source: &Client,
    destination: &Client,
    mirrors: &'a [Arc<MirrorTopic>],
) -> Result<(Metadata, Metadata, Vec<&'a Arc<MirrorTopic>>, Vec<Problem>), Problem> {
    let source_topics: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.source_topic).collect();
    let mirror_topics: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.name).collect();
    let (source, destination) =
        tokio::join!(source.metadata(Some(&source_topics)), destination.metadata(Some(&mirror_topics)));
    let source = source.map_err(|error| problems::of_request(Side::Source, Request::Read, &error))?;
    let destination =
        destination.map_err(|error| problems::of_request(Side::Destination, Request::Read, &error))?;
    let mut errors = Vec::new();
    let mut unchanged = Vec::with_capacity(mirrors.len());
    for mirror in mirrors {
        let mismatch = source_mismatch(&source, mirror).or_else(|| {
            topic_mismatch(&destination, &mirror.name, mirror.destination_topic_id, Side::Destination)
        });
        match mismatch {
            Some(error) => errors.push(error),
            None => unchanged.push(mirror),
        }
    }
    Ok((source, destination, unchanged, errors))
}

/// The subject of the error is the mirror topic, although it concerns that topic's source.
pub fn source_mismatch(source: &Metadata, mirror: &MirrorTopic) -> Option<Problem> {
    let mismatch = topic_mismatch(source, &mirror.source_topic, mirror.source_topic_id, Side::Source);
    let error = mismatch.or_else(|| suspected_recreation(mirror))?;
    Some(error.about(Subject::Topic(mirror.name.clone())))
}

fn suspected_recreation(mirror: &MirrorTopic) -> Option<Problem> {
    mirror.may_have_recreated_source().then(|| {
        let detail = format!(
            "topic '{}' at the source has no topic id and may have been recreated, so its offsets are not synced \
             while the mirror has failed",
            mirror.source_topic
        );
        Problem::of_link(ProblemKind::Failed, detail)
    })
}

/// Returns an error if the topic is missing or has a different id. The id is not compared if none was
/// recorded, as with old sources.
pub fn topic_mismatch(metadata: &Metadata, topic: &str, id: TopicId, side: Side) -> Option<Problem> {
    let side = side.name();
    let why = match metadata.topics.get(topic) {
        Some(Ok(found)) if id.is_none() || *found.topic_id.as_bytes() == id.0 => return None,
        Some(Ok(_)) => {
            format!(
                "topic '{topic}' at the {side} was recreated with a different topic id, so its group \
                 offsets are not synced"
            )
        }
        Some(Err(code)) => format!("topic '{topic}' at the {side}: {code}"),
        None => format!("topic '{topic}' is missing from the {side}'s metadata"),
    };
    Some(Problem::of_topic(ProblemKind::Failed, &topic.into(), why))
}

/// The selected groups of one cluster, as far as they could be read.
#[derive(Default)]
pub struct ClusterGroups {
    pub positions: BTreeMap<String, GroupOffsets>,
    pub listed: BTreeSet<String>,
    pub share_groups: BTreeSet<String>,
    /// True if every broker has listed its groups.
    pub is_complete: bool,
    pub errors: Vec<Problem>,
}

/// Reads the committed offsets of the selected groups from one cluster.
pub async fn groups(
    side: Side,
    client: &Client,
    brokers: &Metadata,
    is_selected: impl Fn(&str) -> bool,
) -> ClusterGroups {
    let listing = coordinators::list(client, brokers, is_selected).await;
    listed_groups(side, client, &listing, |_| true, None).await
}

/// Reads the committed offsets of the listed groups that are due. With `topics`, all other offsets are dropped as
/// they arrive.
pub async fn listed_groups(
    side: Side,
    client: &Client,
    listing: &Listing,
    is_due: impl Fn(&str) -> bool,
    topics: Option<&BTreeSet<Arc<str>>>,
) -> ClusterGroups {
    listed_groups_within(side, Requests::of(client), listing, is_due, topics).await
}

pub(super) async fn listed_groups_within(
    side: Side,
    requests: Requests<'_>,
    listing: &Listing,
    is_due: impl Fn(&str) -> bool,
    topics: Option<&BTreeSet<Arc<str>>>,
) -> ClusterGroups {
    let Listing { confirmed, unconfirmed, failures, share_groups, .. } = listing;
    let mut found = ClusterGroups {
        is_complete: failures.is_empty(),
        share_groups: share_groups.clone(),
        ..ClusterGroups::default()
    };
    for error in failures.values() {
        found.errors.push(problems::of_request(side, Request::Read, error));
    }
    for (group, why) in unconfirmed {
        found.errors.push(Problem::of_group(ProblemKind::Failed, group, format!("the {side}: {why}")));
        found.listed.insert(group.clone());
    }
    let mut queries = Queries::new();
    for (broker, groups) in confirmed {
        let due = groups.iter().filter(|group| is_due(group));
        queries.insert(*broker, due.map(|group| OffsetQuery { group, partitions: None }).collect());
        found.listed.extend(groups.iter().cloned());
    }
    found.positions = query_all(side, requests, &queries, topics, &mut found.errors).await;
    found
}

/// The queries for each coordinator.
type Queries<'a> = BTreeMap<i32, Vec<OffsetQuery<'a>>>;

async fn query_all(
    side: Side,
    requests: Requests<'_>,
    queries: &Queries<'_>,
    topics: Option<&BTreeSet<Arc<str>>>,
    errors: &mut Vec<Problem>,
) -> BTreeMap<String, GroupOffsets> {
    let mut reads = Vec::new();
    for (broker, queries) in queries {
        reads.push(query_broker(requests, *broker, queries, topics));
    }
    let mut found = BTreeMap::new();
    for (fetched, result) in join_unordered(REQUESTS_MAX, reads).await {
        if let Err(error) = result {
            errors.push(problems::of_request(side, Request::Read, &error));
        }
        for (group, offsets) in fetched {
            match offsets {
                Ok(offsets) => drop(found.insert(group, offsets)),
                Err(code) => errors.push(group_error(side, &group, code)),
            }
        }
    }
    found
}

async fn query_broker(
    requests: Requests<'_>,
    broker: i32,
    queries: &[OffsetQuery<'_>],
    topics: Option<&BTreeSet<Arc<str>>>,
) -> (Fetched, Result<(), Error>) {
    let mut found = Fetched::new();
    let take = |mut fetched: Fetched| {
        if let Some(topics) = topics {
            for offsets in fetched.values_mut().flatten() {
                // An emptied map would keep its allocation.
                *offsets = std::mem::take(offsets)
                    .into_iter()
                    .filter(|(at, _)| topics.contains(&at.topic))
                    .collect();
            }
        }
        found.extend(fetched);
    };
    let result = requests.offsets(broker, queries, false, take).await;
    (found, result)
}

/// Keeps only the offsets of mirrored topics, and drops the groups that have none left.
pub fn keep_mirrored(positions: &mut BTreeMap<String, GroupOffsets>, mirrors: &[&Arc<MirrorTopic>]) {
    let topics: BTreeSet<&Arc<str>> = mirrors.iter().map(|mirror| &mirror.source_topic).collect();
    positions.retain(|_, offsets| {
        offsets.retain(|at, _| topics.contains(&at.topic));
        !offsets.is_empty()
    });
}

/// Looks up the coordinator of each group that is not in `known` yet, and adds it.
pub async fn find_coordinators(
    (side, client): (Side, &Client),
    groups: &[&str],
    known: &mut BTreeMap<String, i32>,
) -> Vec<Problem> {
    find_coordinators_within(side, Requests::of(client), groups, known).await
}

pub(super) async fn find_coordinators_within(
    side: Side,
    requests: Requests<'_>,
    groups: &[&str],
    known: &mut BTreeMap<String, i32>,
) -> Vec<Problem> {
    let mut errors = Vec::new();
    let unknown: Vec<&str> = groups.iter().copied().filter(|group| !known.contains_key(*group)).collect();
    if unknown.is_empty() {
        return errors;
    }
    let take = |found: coordinator::CoordinatorsByKey| {
        for (group, coordinator) in found {
            match coordinator {
                Ok(broker) => drop(known.insert(group, broker)),
                Err(code) => errors.push(group_error(side, &group, code)),
            }
        }
    };
    let lookup = async {
        let connection = requests.within("a new connection", Box::pin(requests.client.any_broker())).await?;
        let mut lookups = Vec::new();
        for some in unknown.chunks(coordinator::groups_per_lookup(&connection, &unknown)) {
            lookups.push(coordinator::find_for_groups(requests.client, some));
        }
        requests.pipeline("FindCoordinator", REQUESTS_MAX, lookups, take).await
    };
    if let Err(error) = lookup.await {
        errors.push(problems::of_request(side, Request::Read, &error));
    }
    errors
}

/// The partitions to read, by group.
pub type Wanted = BTreeMap<String, BTreeSet<TopicPartition>>;

/// Reads the wanted positions from the groups' coordinators. A group that could not be read is left out. Unlike a
/// listing, this read fails for a group or topic that Lockstep may not describe.
pub async fn named_groups(
    (side, client): (Side, &Client),
    wanted: &Wanted,
    coordinators: &mut BTreeMap<String, i32>,
) -> (BTreeMap<String, GroupOffsets>, Vec<Problem>) {
    let names: Vec<&str> = wanted.keys().map(String::as_str).collect();
    let mut errors = find_coordinators((side, client), &names, coordinators).await;
    let mut by_coordinator = Queries::new();
    for (group, partitions) in wanted {
        if let Some(coordinator) = coordinators.get(group) {
            let query = OffsetQuery { group, partitions: Some(partitions.iter().collect()) };
            by_coordinator.entry(*coordinator).or_default().push(query);
        }
    }
    let found = query_all(side, Requests::of(client), &by_coordinator, None, &mut errors).await;
    // After an error a group may have another coordinator.
    coordinators.retain(|group, _| found.contains_key(group));
    (found, errors)
}

/// Returns the mirror partitions of the wanted source partitions, with their high watermarks. Failed
/// partitions are left out, because their contents can no longer be trusted.
pub async fn log_ends(
    client: &Client,
    destination: &Metadata,
    mirrors: &[&Arc<MirrorTopic>],
    wanted: &BTreeSet<&TopicPartition>,
) -> (BTreeMap<TopicPartition, Vec<MirrorRange>>, Vec<Problem>) {
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    let mut mirrored: Vec<(TopicPartition, TopicPartition, i64)> = Vec::new();
    for mirror in mirrors {
        let found = destination.topics.get(&*mirror.name).and_then(|topic| topic.as_ref().ok());
        for (number, partition) in (0..).zip(&mirror.partitions) {
            let source = topic_partition(&mirror.source_topic, number);
            if partition.failure.is_some() || !wanted.contains(&source) {
                continue;
            }
            let at = topic_partition(&mirror.name, number);
            let leader = found.and_then(|topic| topic.partitions.get(&at.partition));
            if let Some((leader, leader_epoch)) = leader.and_then(|p| Some((p.leader?, p.leader_epoch))) {
                by_leader.entry(leader).or_default().push((at.clone(), leader_epoch));
            }
            mirrored.push((source, at, mirror.start_offset(number as usize)));
        }
    }
    let requests = by_leader.into_iter();
    let requested =
        requests.map(|(leader, partitions)| high_watermarks(client.clone(), leader, partitions)).collect();
    let (mut ends, mut errors) = (BTreeMap::new(), Vec::new());
    for response in join_unordered(REQUESTS_MAX, requested).await {
        match response {
            Ok(chunk) => ends.extend(chunk),
            Err(error) => errors.push(problems::of_request(Side::Destination, Request::Read, &error)),
        }
    }
    let mut by_source: BTreeMap<TopicPartition, Vec<MirrorRange>> = BTreeMap::new();
    let mut failed_topics = BTreeSet::new();
    for (source, mirror, start_offset) in mirrored {
        let log_end = ends.get(&mirror).copied();
        if log_end.is_none() && failed_topics.insert(mirror.topic.clone()) {
            let message = format!(
                "the end offset of {}[{}] is unknown, so its group offsets are not synced yet",
                mirror.topic, mirror.partition
            );
            errors.push(Problem::of_topic(ProblemKind::Failed, &mirror.topic, message));
        }
        by_source.entry(source).or_default().push(MirrorRange { mirror, start_offset, log_end });
    }
    (by_source, errors)
}

async fn high_watermarks(
    client: Client,
    leader: i32,
    partitions: Vec<(TopicPartition, i32)>,
) -> Result<Vec<(TopicPartition, i64)>, Error> {
    offsets::high_watermarks(&client.control(leader).await?, &partitions).await
}

pub fn group_error(side: Side, group: &str, code: ErrorCode) -> Problem {
    problems::of_request(side, Request::DescribeGroup, &code).about(Subject::Group(group.into()))
}

#[cfg(test)]
mod tests {
    use kafka::TopicMetadata;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_recreated_topic_is_reported_if_brokers_have_topic_ids() {
        let found = TopicMetadata {
            topic_id: Uuid::from_bytes([7; 16]),
            is_internal: false,
            partitions: Default::default(),
        };
        let topics = BTreeMap::from([("orders".to_owned(), Ok(found))]);
        let metadata = Metadata { topics, ..Metadata::default() };
        let why = |topic, id| topic_mismatch(&metadata, topic, id, Side::Source).map(|error| error.detail);
        assert_eq!(why("orders", TopicId([7; 16])), None);
        assert_eq!(why("orders", TopicId::NONE), None, "no topic id was recorded at setup");
        let message = why("orders", TopicId([8; 16])).expect("an error");
        assert!(message.contains("'orders' at the source was recreated"), "{message}");
        assert!(
            why("gone", TopicId([7; 16]))
                .expect("an error")
                .contains("is missing from the source's metadata")
        );
    }
}
