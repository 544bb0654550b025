//! Confirms the brokers that a stop has read from (ADR 18).
//!
//! A former leader that has lost its controller reports a log end that never moves. To a promotion that looks like a
//! quiet source, while producers write to the new leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, MirrorTopic};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::config::link_size::LinkSize;
use data_path::support::concurrency::together;
use kafka::client::confirm::{self, ConfirmTimeouts};
use kafka::{Client, TopicMetadata};
use offset_rules::settings::OffsetSettings;

use super::log_ends::LogEndReading;
use crate::sync::group_offsets::requests::coordinators;
use crate::sync::side::Side;
use crate::sync::wait::Wait;

/// A failover does not wait for the source, and reports unconfirmed log ends as unknown.
const BRIEF: ConfirmTimeouts =
    ConfirmTimeouts { for_all: Duration::from_millis(300), for_majority: Duration::from_millis(1_500) };

/// Confirms the leaders of these readings and the source's group coordinators. Returns what each mirror waits for.
pub(super) async fn brokers(
    clusters: &LinkClusters,
    link: &Link,
    readings: &[(&MirrorTopic, &LogEndReading)],
) -> Vec<Option<Wait>> {
    let sources = readings.iter().map(|(mirror, reading)| (&*mirror.source_topic, &reading.source)).collect();
    let mirrors = readings.iter().map(|(mirror, reading)| (&*mirror.name, &reading.destination)).collect();
    // These clients have their own connections, so an unresponsive broker delays no partition.
    let (sources, mirrors) = tokio::join!(
        leaders(clusters.group_source(), Side::Source, sources, link),
        leaders(clusters.group_destination(), Side::Destination, mirrors, link),
    );
    let mut waits: Vec<Option<Wait>> =
        sources.into_iter().zip(mirrors).map(|(source, mirror)| source.or(mirror)).collect();
    if waits.iter().any(Option::is_none)
        && let Some(settings) = OffsetSettings::of(&link.configs)
        && let Err(cause) = coordinators::confirm_all(clusters.group_source(), &settings.filters).await
    {
        for wait in &mut waits {
            wait.get_or_insert_with(|| Wait::UnconfirmedCoordinators(cause.clone()));
        }
    }
    waits
}

/// Gives the majority more time. A single silent broker costs no more than on a small link.
fn scaled(timeouts: ConfirmTimeouts, factor: u32) -> ConfirmTimeouts {
    ConfirmTimeouts { for_majority: timeouts.for_majority * factor, ..timeouts }
}

async fn leaders(
    client: &Client,
    side: Side,
    topics: Vec<(&str, &TopicMetadata)>,
    link: &Link,
) -> Vec<Option<Wait>> {
    // The confirmation queries the brokers in this client's latest metadata.
    if let Err(error) = client.metadata(Some(&[])).await {
        return vec![Some(Wait::Cluster { side, error: Arc::new(error) }); topics.len()];
    }
    let timeouts = scaled(ConfirmTimeouts::FULL, LinkSize::of(link).urgent_factor());
    // The confirmations start together, so they share their requests to each broker.
    let mut confirmations = Vec::new();
    for (name, topic) in topics {
        confirmations.push(confirm::leaders(client, name, topic, |_| true, timeouts));
    }
    let results = together(confirmations).await.into_iter();
    results.map(|result| Some(Wait::UnconfirmedLeaders { side, cause: result.err()?.to_string() })).collect()
}

/// Returns only the log ends that were read from confirmed leaders.
pub(super) async fn keep_confirmed(
    client: &Client,
    name: &str,
    topic: &TopicMetadata,
    mut ends: BTreeMap<u32, i64>,
    factor: u32,
) -> BTreeMap<u32, i64> {
    let was_read = |partition: i32| ends.contains_key(&(partition as u32));
    if let Err(unconfirmed) = confirm::leaders(client, name, topic, was_read, scaled(BRIEF, factor)).await {
        tracing::warn!(topic = name, reason = %unconfirmed, "the source's log ends are not known: leaders are unconfirmed");
        ends.retain(|partition, _| !unconfirmed.0.contains_key(&(*partition as i32)));
    }
    ends
}
