//! Reads the groups that a rescue concerns, and commits their positions at the source (ADR 38).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Link;
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::support::concurrency::join_unordered;
use kafka::Client;
use kafka::api::fetch::TopicPartition;
use offset_rules::plan::Positions;
use offset_rules::settings::OffsetSettings;

use super::requests::{REQUESTS_MAX, read, write};
use super::rounds::restored_offsets::read_groups;
use super::stops::affected::members;
use crate::sync::context::LinkContext;
use crate::sync::group_errors::IN_USE;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The groups of both clusters. A group that Lockstep may not describe has no offsets.
#[derive(Default)]
pub struct Groups {
    pub at_source: Positions,
    pub at_destination: Positions,
    /// The source's groups that have members.
    pub active: BTreeSet<String>,
}

/// Reads the offsets in these topics, which are named as at the source and as at the destination.
///
/// # Errors
/// Fails if a broker or a group cannot be read, because a partial result would hide groups.
pub async fn read_all(
    (source, destination): (&Client, &Client),
    topics: [&BTreeSet<Arc<str>>; 2],
) -> Result<Groups, String> {
    let (at_source, at_destination, active) = tokio::join!(
        biased;
        Box::pin(read_groups(Side::Source, source, topics[0], None)),
        Box::pin(read_groups(Side::Destination, destination, topics[1], None)),
        Box::pin(members(Side::Source, source)),
    );
    Ok(Groups {
        at_source: at_source.map_err(|error| error.message())?,
        at_destination: at_destination.map_err(|error| error.message())?,
        active: active?.1.into_keys().collect(),
    })
}

/// Returns the source's offsets in the partitions of `wanted`. A group that cannot be read is left out.
pub(crate) async fn read_back(context: &LinkContext, wanted: &Positions) -> (Positions, Vec<Problem>) {
    read_at((Side::Source, context.clusters.group_source()), wanted).await
}

async fn read_at(cluster: (Side, &Client), wanted: &Positions) -> (Positions, Vec<Problem>) {
    let wanted =
        wanted.iter().map(|(group, offsets)| (group.clone(), offsets.keys().cloned().collect())).collect();
    read::named_groups(cluster, &wanted, &mut BTreeMap::new()).await
}

/// Commits at the source, and returns the groups that have got their positions.
///
/// The standby's copies of those positions are rewound first. The sync rewinds only the commits that it remembers, and a
/// failover would otherwise skip the records again.
pub(crate) async fn commit(
    context: &LinkContext,
    link: &Link,
    commits: &Positions,
) -> (BTreeSet<String>, Vec<Problem>) {
    let (rewinds, mut errors) = rewinds(context, link, commits).await;
    // The source's consumers do not wait for the standby, whose sync reports a position that stays ahead.
    errors.extend(commit_at(Side::Destination, context, link, &rewinds).await.1);
    let (done, refusals) = commit_at(Side::Source, context, link, commits).await;
    errors.extend(refusals);
    (done, errors)
}

/// Returns the commits that bring the synced positions at the destination back to those of `commits`.
async fn rewinds(context: &LinkContext, link: &Link, commits: &Positions) -> (Positions, Vec<Problem>) {
    let Some(settings) = OffsetSettings::of(&link.configs).filter(|_| !commits.is_empty()) else {
        return Default::default();
    };
    let mirrors =
        link.mirrors.values().chain(link.kept_copies.values()).filter(|mirror| mirror.stop.is_none());
    let names = BTreeMap::from_iter(mirrors.map(|mirror| (&mirror.source_topic, &mirror.name)));
    let mut rewinds = Positions::new();
    for (group, offsets) in commits.iter().filter(|(group, _)| settings.filters.includes(group)) {
        let mirrored = offsets.iter().filter_map(|(at, position)| {
            Some((TopicPartition { topic: Arc::clone(names.get(&at.topic)?), ..*at }, position.clone()))
        });
        rewinds.insert(group.clone(), mirrored.collect());
    }
    let mut rewinds = settings.by_destination_group(rewinds);
    let (found, errors) = read_at((Side::Destination, context.clusters.group_destination()), &rewinds).await;
    rewinds.retain(|group, offsets| {
        // The sync commits no leader epoch, so such a commit comes from one of the standby's own readers.
        offsets.retain(|at, wanted| {
            found
                .get(group)
                .and_then(|found| found.get(at))
                .is_some_and(|now| now.offset > wanted.offset && !now.has_leader_epoch)
        });
        !offsets.is_empty()
    });
    (rewinds, errors)
}

/// Commits for as long as the link's rescue gives up no position.
async fn commit_at(
    side: Side,
    context: &LinkContext,
    link: &Link,
    commits: &Positions,
) -> (BTreeSet<String>, Vec<Problem>) {
    let (client, request) = match side {
        Side::Source => (context.clusters.group_source(), Request::CommitBack),
        Side::Destination => (context.clusters.group_destination(), Request::CommitOffsets),
    };
    let (ids, mut brokers) = (Vec::from_iter(commits.keys().map(String::as_str)), BTreeMap::new());
    let mut errors = read::find_coordinators((side, client), &ids, &mut brokers).await;
    // A failover of a copy gives its groups to the destination.
    let state = |link: &Link| {
        let stopping = link.mirrors.values().filter(|mirror| mirror.stop.is_some()).count();
        link.running_rescue().map(|rescue| (rescue.number, rescue.dropped_positions, stopping))
    };
    let planned = state(link);
    let gate = &context.permit(move |_, link| state(link) == planned);
    let mut requests = Vec::new();
    for (group, broker) in brokers {
        requests.push(async move {
            let sent = async {
                let connection = client.group_connection(broker).await?;
                let _writes = context.locks.sync_writes().read().await;
                write::commit(&connection, &group, &commits[&group], gate.clone()).await
            };
            (sent.await, group)
        });
    }
    let mut done = BTreeSet::new();
    for (result, group) in join_unordered(REQUESTS_MAX, requests).await {
        match result {
            Ok(()) => drop(done.insert(group)),
            Err(error) if error.code().is_some_and(|code| IN_USE.contains(&code)) => {
                let detail = format!(
                    "has members at the {}, so it cannot get its positions back: stop its consumers",
                    side.name()
                );
                errors.push(Problem::of_group(ProblemKind::Failed, &group, detail));
            }
            Err(error) => {
                errors.push(problems::of_request(side, request, &error).about(Subject::Group(group.into())))
            }
        }
    }
    (done, errors)
}
