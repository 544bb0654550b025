//! Returns the groups of reverted topics to the protected state (ADR 15).
//!
//! The sync never rewinds a consumer's commit, so a test's commit would make its group skip work after the next
//! failover. A revert therefore removes the positions of the groups that follow the source, and the sync copies them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Link;
use data_path::support::concurrency::join_unordered;
use kafka::Client;
use kafka::api::groups::{self, GroupOffset, GroupOffsets};
use kafka::api::subscriptions::Subscription;
use kafka::net::connection::Gate;

use super::affected::{first_error, members};
use super::commit::IN_USE;
use super::findings::GroupsByTopic;
use super::read::{self, REQUESTS_MAX, Side, Wanted, cluster_error};
use super::reset::NO_OFFSET;
use super::settings::OffsetSettings;
use crate::sync::restored_offsets::{Groups, groups_of_topics};

/// The destination's groups in some of a link's topics.
pub(crate) struct DestinationGroups {
    /// The positions of the groups that the link syncs and the source knows.
    pub following: Groups,
    /// The positions of the other groups, which no sync could give back.
    pub local: Groups,
    /// The groups with members, by each topic to which they subscribe or in which they have a position.
    pub with_members: GroupsByTopic,
}

impl DestinationGroups {
    pub async fn read(
        source: &Client,
        destination: &Client,
        link: &Link,
        topics: &BTreeSet<Arc<str>>,
    ) -> Result<Self, String> {
        let mut local = groups_of_topics(destination, topics).await.map_err(|error| error.message)?;
        local.retain(|_, positions| !positions.is_empty());
        let mut with_members = GroupsByTopic::new();
        for (group, subscription) in members(Side::Destination, destination).await?.1 {
            let mut used: BTreeSet<&str> =
                local.get(&group).into_iter().flatten().map(|(at, _)| &*at.topic).collect();
            if let Subscription::Known { topics, .. } = &subscription {
                used.extend(topics.iter().map(String::as_str));
            }
            for topic in used.into_iter().filter_map(|topic| topics.get(topic)) {
                with_members.entry(topic.clone()).or_default().insert(group.clone());
            }
        }
        let known = synced_groups(source, link, &local).await?;
        let following = local.extract_if(.., |group, _| known.contains(group)).collect();
        Ok(Self { following, local, with_members })
    }

    /// Removes the positions of the following groups. Returns the reason for each topic in which one remains.
    pub async fn remove_following(
        &self,
        destination: &Client,
        gate: &Gate,
    ) -> Result<BTreeMap<Arc<str>, String>, String> {
        let ids: Vec<&str> = self.following.keys().map(String::as_str).collect();
        let mut brokers = BTreeMap::new();
        first_error(read::find_coordinators((Side::Destination, destination), &ids, &mut brokers).await)?;
        let mut requests = Vec::new();
        for (group, positions) in &self.following {
            let broker = *brokers.get(group).ok_or_else(|| format!("group '{group}' has no coordinator"))?;
            requests.push(async move {
                let error = remove(destination, broker, group, positions, gate).await.err()?;
                let why = match error.code() {
                    Some(code) if IN_USE.contains(&code) => format!("group '{group}' has members; stop them"),
                    _ => error.to_string(),
                };
                Some((positions, why))
            });
        }
        let mut remaining = BTreeMap::new();
        for (positions, why) in join_unordered(REQUESTS_MAX, requests).await.into_iter().flatten() {
            remaining.extend(positions.keys().map(|at| (at.topic.clone(), why.clone())));
        }
        Ok(remaining)
    }
}

async fn remove(
    destination: &Client,
    broker: i32,
    group: &str,
    positions: &GroupOffsets,
    gate: &Gate,
) -> Result<(), kafka::Error> {
    let removals: GroupOffsets =
        positions.keys().map(|at| (at.clone(), GroupOffset::new(NO_OFFSET, ""))).collect();
    let connection = destination.group_connection(broker).await?;
    groups::commit(&connection, group, &removals, Some(gate.clone())).await
}

/// Returns those of the destination's groups that the link syncs and the source knows.
async fn synced_groups(source: &Client, link: &Link, found: &Groups) -> Result<BTreeSet<String>, String> {
    let mut known = BTreeSet::new();
    let Some(settings) = OffsetSettings::of(&link.configs) else { return Ok(known) };
    if found.is_empty() {
        return Ok(known);
    }
    let listed =
        groups::all_ids(source).await.map_err(|error| cluster_error(Side::Source, &error).message)?;
    let mut unlisted = Wanted::new();
    for (group, positions) in found {
        let Some(id) = settings.at_source(group) else { continue };
        if listed.contains(id) {
            known.insert(group.clone());
        } else {
            unlisted
                .insert(id.to_owned(), positions.keys().filter_map(|at| read::original(link, at)).collect());
        }
    }
    // A listing lacks the groups whose coordinator is changing. A group that Lockstep may not describe is not synced.
    let (positions, mut errors) =
        read::named_groups((Side::Source, source), &unlisted, &mut BTreeMap::new()).await;
    errors.retain(|_, error| !error.is_authorization());
    first_error(errors)?;
    known.extend(
        positions.iter().filter(|(_, found)| !found.is_empty()).map(|(id, _)| settings.at_destination(id)),
    );
    Ok(known)
}
