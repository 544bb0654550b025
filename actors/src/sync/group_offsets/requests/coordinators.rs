//! Finds the broker to read each group's offsets from (ADR 18).
//!
//! A former coordinator that has lost contact with the controller still lists its groups, with stale offsets.
//! The new coordinator lists them too. A broker is therefore trusted if every broker has responded and no
//! other broker lists the group. Otherwise a majority of the brokers must name it as the coordinator.

use std::collections::{BTreeMap, BTreeSet};

use data_path::support::concurrency::join_unordered;
use kafka::api::groups::{self, ListedGroup};
use kafka::client::confirm;
use kafka::{Client, Error, Metadata};
use settings::filters::Filters;

use super::{REQUESTS_MAX, Requests};

/// The number of groups in one vote. A broker before Kafka 3.0 needs a request for each, within one time limit.
const GROUPS_PER_VOTE: usize = 200;

/// Share groups (KIP-932) have start offsets instead of committed offsets.
const SHARE_GROUP: &str = "share";

#[derive(Debug, Default)]
pub struct Listing {
    /// The groups of each confirmed coordinator.
    pub confirmed: BTreeMap<i32, Vec<String>>,
    /// The groups that a broker lists but that have no confirmed coordinator, each with the reason.
    pub unconfirmed: BTreeMap<String, String>,
    /// The brokers that did not list their groups.
    pub failures: BTreeMap<i32, Error>,
    /// The wanted groups that are share groups. They are in no other field.
    pub share_groups: BTreeSet<String>,
    /// The number of groups that the brokers have listed, wanted or not.
    pub total: usize,
}

impl Listing {
    /// Fails with a message about the first broker that did not respond, or the first group that is unconfirmed.
    pub fn check_complete(&self) -> Result<(), String> {
        if let Some((broker, error)) = self.failures.first_key_value() {
            return Err(format!("broker {broker} did not list its groups: {error}"));
        }
        self.unconfirmed.first_key_value().map_or(Ok(()), |(group, why)| Err(format!("'{group}': {why}")))
    }
}

/// Lists the wanted groups on every broker of `metadata`, and confirms their coordinators.
pub async fn list(client: &Client, metadata: &Metadata, is_wanted: impl Fn(&str) -> bool) -> Listing {
    list_within(Requests::of(client), metadata, is_wanted).await
}

pub(super) async fn list_within(
    requests: Requests<'_>,
    metadata: &Metadata,
    is_wanted: impl Fn(&str) -> bool,
) -> Listing {
    let brokers: BTreeSet<i32> = metadata.brokers.keys().copied().collect();
    let mut listing = Listing::default();
    let mut claims: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    let lists = brokers.iter().map(|broker| list_at(requests, *broker)).collect();
    for (broker, groups) in join_unordered(REQUESTS_MAX, lists).await {
        match groups {
            Ok(groups) => {
                listing.total += groups.len();
                for group in groups.into_iter().filter(|group| is_wanted(&group.id)) {
                    if group.protocol_type == SHARE_GROUP {
                        listing.share_groups.insert(group.id);
                    } else {
                        claims.entry(group.id).or_default().insert(broker);
                    }
                }
            }
            Err(error) => drop(listing.failures.insert(broker, error)),
        }
    }
    let mut disputed = Vec::new();
    for (group, claimants) in &claims {
        match claimants.first().filter(|_| claimants.len() == 1 && listing.failures.is_empty()) {
            Some(broker) => listing.confirmed.entry(*broker).or_default().push(group.clone()),
            None => disputed.push(group.as_str()),
        }
    }
    // A broker that responded with an error code, such as one that is still loading offsets, can vote.
    let is_reachable = |broker: &i32| listing.failures.get(broker).is_none_or(|error| error.code().is_some());
    let reachable = brokers.iter().copied().filter(is_reachable).collect();
    for groups in disputed.chunks(GROUPS_PER_VOTE) {
        for (group, coordinator) in confirm::coordinators(requests.client, &brokers, &reachable, groups).await
        {
            match coordinator {
                Ok(broker) if claims[&group].contains(&broker) => {
                    listing.confirmed.entry(broker).or_default().push(group);
                }
                Ok(broker) => {
                    let why = format!("broker {broker} is the group's coordinator but did not list it");
                    listing.unconfirmed.insert(group, why);
                }
                Err(why) => drop(listing.unconfirmed.insert(group, why)),
            }
        }
    }
    listing
}

/// Checks that every group that matches `filters` can be read from a confirmed coordinator.
///
/// # Errors
/// Returns a message about the first broker or group that fails the check.
pub async fn confirm_all(client: &Client, filters: &Filters) -> Result<(), String> {
    if filters.is_empty() {
        return Ok(());
    }
    let metadata = client.metadata(Some(&[])).await.map_err(|error| error.to_string())?;
    list(client, &metadata, |group| filters.includes(group)).await.check_complete()
}

async fn list_at(requests: Requests<'_>, broker: i32) -> (i32, Result<Vec<ListedGroup>, Error>) {
    let groups =
        async { requests.within("ListGroups", groups::list(&requests.connect(broker).await?)).await };
    (broker, groups.await)
}
