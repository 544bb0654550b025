//! Confirms the brokers that a stop has read from (ADR 18).
//!
//! A former leader that has lost its controller reports a log end that never moves. To a promotion that looks like a
//! quiet source, while producers write to the new leader.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::MirrorTopic;
use kafka::client::confirm::{self, ConfirmTimeouts};
use kafka::{Client, TopicMetadata};
use tokio::time::Instant;

use super::StopJob;
use super::catch_up::{CatchUp, CatchUpProgress, LogEndPair};
use crate::sync::group_offsets::coordinators;
use crate::sync::group_offsets::settings::OffsetSettings;

/// The advice that ends every message about unavailable brokers that a promotion needs.
pub(super) const NEXT_STEP: &str = "Bring those brokers back, or run 'lockstep mirror failover', which stops the \
                                    mirror with the records that it has";

/// Log ends are read again after a confirmation that took longer, because a producer may have written meanwhile.
const ENDS_AGE_MAX: Duration = Duration::from_millis(500);

/// A failover does not wait for the source, and reports unconfirmed log ends as unknown.
const BRIEF: ConfirmTimeouts =
    ConfirmTimeouts { for_all: Duration::from_millis(300), for_majority: Duration::from_millis(1_500) };

/// The log ends of a mirror and its source, and the metadata that was used to read them.
pub(super) struct LogEndReading {
    /// The time at which the source's log ends were requested.
    pub requested_at: Instant,
    pub ends: BTreeMap<u32, Option<LogEndPair>>,
    pub source: TopicMetadata,
    pub destination: TopicMetadata,
}

impl StopJob {
    /// Takes a reading that shows a caught-up mirror. Returns [`CatchUpProgress::Done`] if the promotion may rely on it.
    pub(super) async fn confirm(
        &self,
        mirror: &MirrorTopic,
        reading: &LogEndReading,
        state: &mut CatchUp,
    ) -> CatchUpProgress {
        let started = Instant::now();
        let waits = |message| CatchUpProgress::Waiting { message, partition: 0 };
        if let Err(message) = self.confirm_brokers(mirror, reading).await {
            return waits(message);
        }
        if started.elapsed() <= ENDS_AGE_MAX {
            return CatchUpProgress::Done;
        }
        match self.read_log_ends(mirror).await {
            Ok(again) => state.update(again.requested_at, Instant::now(), &again.ends),
            Err(message) => waits(message),
        }
    }

    async fn confirm_brokers(&self, mirror: &MirrorTopic, reading: &LogEndReading) -> Result<(), String> {
        // These clients have their own connections, so an unresponsive broker delays no partition.
        let (source, destination) = (self.clusters.group_source(), self.clusters.group_destination());
        tokio::try_join!(
            confirm_leaders(source, "source", &mirror.source_topic, &reading.source),
            confirm_leaders(destination, "destination", &mirror.name, &reading.destination),
        )?;
        let link = self.catalog.watch().borrow().catalog.links.get(&self.key.link).cloned();
        let Some(settings) = link.and_then(|link| OffsetSettings::of(&link.configs)) else { return Ok(()) };
        if let CatchUpProgress::Waiting { message, .. } = self.check_group_sync() {
            return Err(message);
        }
        let confirmed = coordinators::confirm_all(&self.locks.batcher, source, &settings.filters).await;
        confirmed
            .map_err(|why| format!("the source's group coordinators to be confirmed: {why}. {NEXT_STEP}"))
    }
}

async fn confirm_leaders(
    client: &Client,
    side: &str,
    name: &str,
    topic: &TopicMetadata,
) -> Result<(), String> {
    // The confirmation queries the brokers in this client's latest metadata.
    client.metadata(Some(&[name])).await.map_err(|error| format!("the {side} to respond: {error}"))?;
    let confirmed = confirm::leaders(client, name, topic, |_| true, ConfirmTimeouts::FULL).await;
    confirmed.map_err(|why| format!("the {side}'s partition leaders to be confirmed: {why}. {NEXT_STEP}"))
}

/// Returns only the log ends that were read from confirmed leaders.
pub(super) async fn keep_confirmed(
    client: &Client,
    name: &str,
    topic: &TopicMetadata,
    mut ends: BTreeMap<u32, i64>,
) -> BTreeMap<u32, i64> {
    let was_read = |partition: i32| ends.contains_key(&(partition as u32));
    if let Err(unconfirmed) = confirm::leaders(client, name, topic, was_read, BRIEF).await {
        tracing::warn!(topic = name, reason = %unconfirmed, "the source's log ends are not known: leaders are unconfirmed");
        ends.retain(|partition, _| !unconfirmed.0.contains_key(&(*partition as i32)));
    }
    ends
}

/// Returns what a promotion waits for if a source partition has no leader.
pub(super) fn leaderless(topic: &TopicMetadata) -> Option<String> {
    let (index, partition) = topic.partitions.iter().find(|(_, partition)| partition.leader.is_none())?;
    let replicas: Vec<String> = partition.replicas.iter().map(|broker| format!("broker {broker}")).collect();
    Some(format!(
        "a leader of partition {index} at the source, which is stored on {}. {NEXT_STEP}",
        replicas.join(", ")
    ))
}
