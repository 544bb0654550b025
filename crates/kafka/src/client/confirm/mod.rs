//! Confirms with other brokers that a partition leader or a group coordinator still has that role (ADR 18).
//!
//! A caller reads from the leader first and confirms afterwards. Leader epochs only rise, so a leader that is
//! confirmed after a read was the leader during the read.

mod tally;
pub mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::task::{JoinSet, unconstrained};
use tokio::time::{Instant, timeout, timeout_at};

use crate::client::Client;
use crate::client::coordinator;
use crate::client::metadata::TopicMetadata;
use tally::{Confirmation, Tally};

/// The number of brokers without a replica that are asked from the start. They detect a partition that was
/// reassigned to entirely different brokers.
const NON_REPLICA_BROKERS: usize = 2;

/// A broker that has not responded to FindCoordinator within this time is ignored.
const FIND_COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// The times that a confirmation waits for brokers that do not respond.
#[derive(Clone, Copy, Debug)]
pub struct ConfirmTimeouts {
    /// The time to wait for all brokers. It applies even after a majority has agreed, because one
    /// contradiction outweighs a majority.
    pub for_all: Duration,
    /// The time to wait for a majority.
    pub for_majority: Duration,
}

impl ConfirmTimeouts {
    /// The timeouts for an irreversible decision.
    pub const FULL: Self = Self { for_all: Duration::from_secs(2), for_majority: Duration::from_secs(5) };
}

/// The partitions whose leaders were not confirmed, each with the reason. It is never empty.
#[derive(Debug)]
pub struct Unconfirmed(pub BTreeMap<i32, String>);

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.values().next().map_or("", String::as_str))?;
        match self.0.len() {
            0 | 1 => Ok(()),
            count => write!(f, " ({count} partitions are unconfirmed)"),
        }
    }
}

/// Confirms that the wanted partitions of topic `name` still have the leaders and leader epochs in
/// `expected`.
///
/// If a broker reports a newer leader, the client records it, and the next [`Client::metadata`] returns it.
///
/// # Errors
/// Returns [`Unconfirmed`] if a broker contradicts a leader, or if too few brokers agree in time.
pub async fn leaders(
    client: &Client,
    name: &str,
    expected: &TopicMetadata,
    is_wanted: impl Fn(i32) -> bool,
    timeouts: ConfirmTimeouts,
) -> Result<(), Unconfirmed> {
    let partitions: Vec<_> = expected.partitions.iter().filter(|(index, _)| is_wanted(**index)).collect();
    let listed = client.listed_brokers();
    let is_replica =
        |broker: &i32| partitions.iter().any(|(_, partition)| partition.replicas.contains(broker));
    let (mut first, mut reserve): (Vec<i32>, Vec<i32>) = listed.iter().copied().partition(is_replica);
    first.extend(reserve.drain(..NON_REPLICA_BROKERS.min(reserve.len())));

    let ask = |broker: i32| async move { (broker, client.metadata_from(broker, name).await) };
    let started = Instant::now();
    let mut pending: FuturesUnordered<_> = first.into_iter().map(ask).collect();
    let mut tally = Tally { name, expected, listed: &listed, responses: BTreeMap::new() };
    let mut errors = BTreeMap::new();
    let mut deadline = started + timeouts.for_all;
    let verdicts = loop {
        // A response that has arrived counts even if a busy node gets to it after the deadline.
        while let Ok(Some((broker, response))) = timeout_at(deadline, unconstrained(pending.next())).await {
            match response {
                Ok(response) => drop(tally.responses.insert(broker, response)),
                Err(error) => drop(errors.insert(broker, error)),
            }
            // After the wait for all, any response may complete a majority.
            deadline = started + timeouts.for_all;
        }
        let verdicts: Vec<_> =
            partitions.iter().map(|(index, p)| (**index, tally.confirmation(**index, p))).collect();
        let is_open = verdicts.iter().any(|(_, verdict)| matches!(verdict, Confirmation::Undecided(_)));
        if !is_open || started.elapsed() >= timeouts.for_majority {
            break verdicts;
        }
        pending.extend(reserve.drain(..).map(ask));
        if pending.is_empty() {
            break verdicts;
        }
        deadline = started + timeouts.for_majority;
    };
    let cause = errors.first_key_value().map(|(broker, error)| format!(" (broker {broker}: {error})"));
    let reason = |(index, verdict)| match verdict {
        Confirmation::Confirmed => None,
        Confirmation::Contradicted(why) => Some((index, why)),
        Confirmation::Undecided(why) => Some((index, why + cause.as_deref().unwrap_or_default())),
    };
    let unconfirmed: BTreeMap<i32, String> = verdicts.into_iter().filter_map(reason).collect();
    if unconfirmed.is_empty() { Ok(()) } else { Err(Unconfirmed(unconfirmed)) }
}

/// Returns for each group the coordinator that a majority of the `listed` brokers report, or the reason why
/// there is none. Only the `reachable` brokers are asked. A FindCoordinator response has no epoch, so only a
/// majority can resolve a disagreement.
pub async fn coordinators(
    client: &Client,
    listed: &BTreeSet<i32>,
    reachable: &BTreeSet<i32>,
    groups: &[&str],
) -> BTreeMap<String, Result<i32, String>> {
    let mut requests = JoinSet::new();
    for &broker in reachable {
        let (client, groups) = (client.clone(), groups.iter().map(ToString::to_string).collect::<Vec<_>>());
        requests.spawn(timeout(FIND_COORDINATOR_TIMEOUT, async move {
            let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
            (broker, coordinator::find_for_groups_at(&client, broker, &groups).await)
        }));
    }
    let mut named: BTreeMap<String, BTreeMap<i32, i32>> = BTreeMap::new();
    while let Some(response) = requests.join_next().await {
        let Ok(Ok((broker, Ok(found)))) = response else { continue };
        for (group, coordinator) in found {
            named.entry(group).or_default().extend(coordinator.map(|coordinator| (broker, coordinator)));
        }
    }
    let decide = |group: &&str| {
        let named = named.remove(*group).unwrap_or_default();
        let reason = || {
            let silent: Vec<&i32> = listed.iter().filter(|broker| !named.contains_key(broker)).collect();
            match silent.is_empty() {
                true => {
                    format!("{} disagree about the group's coordinator", tally::format_brokers(listed.iter()))
                }
                false => {
                    format!(
                        "{} did not confirm the group's coordinator",
                        tally::format_brokers(silent.into_iter())
                    )
                }
            }
        };
        ((*group).to_owned(), tally::coordinator(listed, &named).ok_or_else(reason))
    };
    groups.iter().map(decide).collect()
}
