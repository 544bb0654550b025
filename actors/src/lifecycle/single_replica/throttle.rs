//! Limits the rate at which new replicas catch up while the destination has clients, with Kafka's replication throttle
//! (KIP-73).
//!
//! The throttle needs a config on the topic and a rate on each leader. A broker has one rate for all topics, so Lockstep
//! changes only a rate that it has set itself, which it knows by its last digits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::Link;
use catalog::single_replica::ReplicaPhase;
use data_path::status::flow::ClientActivity;
use data_path::support::concurrency::together;
use kafka::api::fetch::TopicPartition;
use kafka::api::log_dirs;
use kafka::api::topics::{self, alter_broker_config};
use kafka::net::connection::Gate;
use kafka::{Client, Error};
use tokio::time::Instant;

use crate::sync::context::LinkContext;

/// The topic config that subjects a topic's followers to their leader's rate.
pub const THROTTLED_REPLICAS: &str = "leader.replication.throttled.replicas";
const RATE: &str = "leader.replication.throttled.rate";

/// Each leader may send this many bytes a second to the followers that are behind.
const CATCH_UP_RATE: i64 = 10 * RATE_STEP;
const RATE_STEP: i64 = 1_000_000;
/// Lockstep's rates exceed a multiple of [`RATE_STEP`] by this much.
const OWN_REMAINDER: i64 = 7_531;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Clients count for this long after a write, or a pause of theirs would end the throttle.
const CLIENTS_HOLD: Duration = Duration::from_secs(60);

/// The size of each partition at its leader, and the number of its followers.
type Logs = BTreeMap<TopicPartition, (i64, i64)>;

#[derive(Default)]
pub(super) struct Throttle {
    checked_at: Option<Instant>,
    clients_at: Option<Instant>,
    logs: BTreeMap<i32, Logs>,
    /// The leaders whose rate the last check could not set.
    pub failures: BTreeMap<i32, Error>,
}

/// Returns a leader's rate. New records count against it too, so without their share a follower might never catch up.
fn rate(before: &Logs, now: &Logs, elapsed: Duration) -> i64 {
    let sent =
        now.iter().filter_map(|(at, (size, followers))| Some((size - before.get(at)?.0).max(0) * followers));
    let new_records = sent.sum::<i64>() / elapsed.as_secs().max(1) as i64;
    CATCH_UP_RATE + new_records / RATE_STEP * RATE_STEP + OWN_REMAINDER
}

/// Returns true if the broker's `current` rate must and may become the `wanted` one.
fn needs_change(current: Option<i64>, wanted: Option<i64>) -> bool {
    let current = current.filter(|rate| *rate != i64::MAX);
    current != wanted && current.is_none_or(|rate| rate % RATE_STEP == OWN_REMAINDER)
}

async fn set_rate(client: &Client, broker: i32, wanted: Option<i64>, gate: &Gate) -> Result<(), Error> {
    let configs = topics::broker_configs(client, broker, &[RATE]).await?;
    if !needs_change(configs.get(RATE).and_then(|config| config.value.parse().ok()), wanted) {
        return Ok(());
    }
    alter_broker_config(client, broker, RATE, wanted.map(|rate| rate.to_string()), Some(gate.clone()))
        .await?;
    tracing::info!(broker, bytes_per_second = ?wanted, "changed the replication throttle for new replicas");
    Ok(())
}

/// Checks that the broker tells the sizes of its logs and would accept a rate, without setting one.
pub(super) async fn validate(client: &Client, broker: i32) -> Result<(), Error> {
    log_dirs::sizes_of(&client.control(broker).await?, Some(&BTreeSet::new())).await?;
    alter_broker_config(client, broker, RATE, Some(CATCH_UP_RATE.to_string()), None).await
}

/// Returns the topics that get their replicas at the link's destination, on any link of the fleet.
fn catching_up(context: &LinkContext, link: &Link) -> Vec<String> {
    let catalog = &context.catalog.applied().catalog;
    let entries =
        catalog.routes().arriving_at(&link.destination_cluster_id).flat_map(|link| &link.single_replicas);
    entries
        .filter(|(_, single)| single.phase == ReplicaPhase::Adding)
        .map(|(name, _)| name.to_string())
        .collect()
}

/// Removes Lockstep's rates, unless another topic than `finished` needs them.
pub(super) async fn lift(context: &LinkContext, link: &Link, finished: &str) -> Result<(), Error> {
    if catching_up(context, link).iter().any(|topic| topic != finished) {
        return Ok(());
    }
    let (client, gate) = (context.clusters.destination(), context.permit(|_, _| true));
    let brokers = client.metadata(Some(&[])).await?.brokers;
    let results =
        together(Vec::from_iter(brokers.keys().map(|broker| set_rate(client, *broker, None, &gate)))).await;
    results.into_iter().filter(|result| !result.as_ref().is_err_and(is_refusal)).collect()
}

/// Returns true if the broker has answered, so that waiting for it would not help.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Broker { .. } | Error::Unsupported { .. })
}

impl Throttle {
    /// Sets or removes the leaders' rates, unless it has just done so.
    pub async fn keep(&mut self, context: &LinkContext, link: &Link) -> Result<(), Error> {
        let elapsed = self.checked_at.map_or(Duration::MAX, |at| at.elapsed());
        if elapsed < CHECK_INTERVAL {
            return Ok(());
        }
        let (client, gate) = (context.clusters.destination(), &context.permit(|_, _| true));
        let names = catching_up(context, link);
        let metadata = client.metadata(Some(&Vec::from_iter(names.iter().map(String::as_str)))).await?;
        let mut led: BTreeMap<i32, BTreeMap<TopicPartition, i64>> = BTreeMap::new();
        for (name, topic) in &metadata.topics {
            for (index, partition) in topic.iter().flat_map(|topic| topic.partitions.iter()) {
                let at = TopicPartition { topic: name.as_str().into(), partition: *index };
                if let Some(leader) = partition.leader {
                    led.entry(leader).or_default().insert(at, partition.replicas.len() as i64 - 1);
                }
            }
        }
        let (has_clients, before) =
            (self.clients_at.is_some_and(|at| at.elapsed() < CLIENTS_HOLD), &self.logs);
        let update = async |broker: i32, followers: &BTreeMap<TopicPartition, i64>| {
            let partitions = BTreeSet::from_iter(followers.keys().cloned());
            let sizes = log_dirs::sizes_of(&client.control(broker).await?, Some(&partitions)).await?;
            let logs = Logs::from_iter(
                sizes
                    .into_iter()
                    .filter_map(|(at, size)| followers.get(&at).map(|count| (at, (size, *count)))),
            );
            let wanted = has_clients.then(|| rate(before.get(&broker).unwrap_or(&logs), &logs, elapsed));
            set_rate(client, broker, wanted, gate).await.map(|()| logs)
        };
        let mut updates = Vec::new();
        for (broker, followers) in &led {
            updates.push(update(*broker, followers));
        }
        let results = together(updates).await;
        (self.checked_at, self.logs, self.failures) =
            (Some(Instant::now()), BTreeMap::new(), BTreeMap::new());
        for (broker, result) in led.into_keys().zip(results) {
            match result {
                Ok(logs) => _ = self.logs.insert(broker, logs),
                Err(error) => _ = self.failures.insert(broker, error),
            }
        }
        Ok(())
    }

    /// Assumes clients, unless the governor sees none and no stopped mirror is about to get some.
    pub fn watch_clients(&mut self, context: &LinkContext, link: &Link) {
        let view = context.registry.pacer(&link.id).and_then(|pacer| pacer.governor_view());
        let is_idle = view.is_some_and(|view| view.clients == ClientActivity::Idle)
            && link
                .single_replicas
                .iter()
                .all(|(topic, single)| super::running(link, topic, single).is_some());
        if !is_idle {
            self.clients_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_leaves_room_for_the_new_records_of_each_follower() {
        let logs = |size| Logs::from([(TopicPartition { topic: "t".into(), partition: 0 }, (size, 2))]);
        let rate_at = |size| rate(&logs(900_000_000), &logs(size), Duration::from_secs(5));
        assert_eq!([0, 900_000_000, 1_000_000_000].map(rate_at), [10_007_531, 10_007_531, 50_007_531]);
    }

    #[test]
    fn an_operators_rate_is_neither_changed_nor_removed() {
        for wanted in [None, Some(10_007_531)] {
            assert!(!needs_change(Some(50_000_000), wanted) && needs_change(Some(50_007_531), wanted));
            assert_eq!(needs_change(None, wanted), wanted.is_some());
        }
    }
}
