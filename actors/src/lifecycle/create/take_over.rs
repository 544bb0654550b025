//! Turns an existing topic with records into a mirror. A reversal or an adoption takes the topic over with
//! its records. A restore deletes the topic and mirrors it again.
//!
//! Both require that the topic's log end offsets have not changed since the command was issued. After a
//! takeover, the partitions detect later writes as foreign writes when they find their resume points. A
//! record that is written between the check and the deletion is lost with the topic, because Kafka has no
//! conditional delete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::adoption::ExistingTopicState;
use catalog::{MirrorError, MirrorKey, MirrorStatus, MirrorTopic};
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets::{self, LogEnds};
use kafka::api::topics::{self, TopicAdminError};
use kafka::net::connection::Gate;
use kafka::{Client, ErrorCode, TopicMetadata};
use uuid::Uuid;

use super::SetupError;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::tail_check;
use crate::clusters::partition_leaders;
use crate::clusters::registry_topic::{self, Content};
use crate::partition::keyless;
use crate::support::catalog_port::CatalogPort;
use crate::support::concurrency;

/// Returns a gate that is open while this node holds its lease and is responsible for setting up this mirror.
/// The gate closes when another node takes the mirror over or a user deletes it.
pub fn gate(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    requested: &Arc<MirrorTopic>,
) -> Gate {
    let lease = clusters.lease().gate(clusters.lease().current_generation(), Duration::ZERO);
    let (applied, node, key, original) = (catalog.watch(), catalog.node(), key.clone(), requested.clone());
    Arc::new(move || {
        let applied = applied.borrow();
        let is_managed_here = |mirror: &Arc<MirrorTopic>| {
            mirror.status == MirrorStatus::PendingMirror
                && (&mirror.former_source, &mirror.adopted) == (&original.former_source, &original.adopted)
                && mirror.is_managed_by(node)
        };
        lease() && applied.catalog.mirror(&key).is_some_and(is_managed_here)
    })
}

/// The number of partitions whose last batches are read concurrently.
const TAILS_AT_ONCE: usize = 16;

/// Checks that the topic can become the mirror with the records that it holds.
pub(super) async fn take_over(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    former: &ExistingTopicState,
) -> Result<TopicMetadata, SetupError> {
    let (topic, ends, source) = check_unchanged(clusters, mirror, former).await?;
    let check = |(partition, ends)| check_tail(clusters, mirror, (&topic, &source), partition, ends);
    concurrency::try_join_ordered(TAILS_AT_ONCE, ends.into_iter().map(check).collect()).await?;
    Ok(topic)
}

/// Checks that both topics have the recorded topic ids and that the destination's log ends have not changed.
/// Returns the destination topic's metadata, its log ends and the source topic's metadata.
pub(super) async fn check_unchanged(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    former: &ExistingTopicState,
) -> Result<(TopicMetadata, BTreeMap<i32, LogEnds>, TopicMetadata), SetupError> {
    let destination = clusters.destination();
    let topic = partition_leaders::topic(destination, &mirror.name).await?;
    if !former.topic_id.may_match(topic.topic_id.as_bytes()) {
        let message =
            format!("topic '{}' at the destination was recreated: its topic id has changed", mirror.name);
        return Err(SetupError::Fatal(MirrorError::DestinationTopicChanged, message));
    }
    let source = partition_leaders::topic(clusters.source(), &mirror.source_topic).await;
    let source = source.map_err(|error| SetupError::Retriable(format!("source: {error}")))?;
    if !mirror.source_topic_id.may_match(source.topic_id.as_bytes()) {
        return Err(super::source_recreated(mirror));
    }
    let ends = check_ends(destination, mirror, &topic, former).await?;
    Ok((topic, ends, source))
}

/// Checks that the new source topic exists and that all its partitions have a leader. Otherwise the topic
/// that a restore deletes may hold the only copy of the records.
pub(super) async fn check_source_available(source: &Client, mirror: &MirrorTopic) -> Result<(), SetupError> {
    let name = &*mirror.source_topic;
    let metadata = source.metadata(Some(&[name])).await?;
    let is_available = |found: &TopicMetadata| {
        mirror.source_topic_id.may_match(found.topic_id.as_bytes())
            && found.partitions.values().all(|partition| partition.leader.is_some())
    };
    if metadata.topics.get(name).is_some_and(|found| found.as_ref().is_ok_and(is_available)) {
        return Ok(());
    }
    Err(SetupError::Retriable(format!(
        "the source to have topic '{name}' with the expected topic id and a leader for every partition"
    )))
}

/// Deletes the former topic if it still exists.
pub(super) async fn remove(
    destination: &Client,
    mirror: &MirrorTopic,
    former: &ExistingTopicState,
    keeps_registry_topics: bool,
    gate: &Gate,
) -> Result<(), SetupError> {
    let metadata = destination.metadata(Some(&[&mirror.name])).await?;
    match metadata.topics.get(&*mirror.name) {
        Some(Ok(found)) if found.topic_id.as_bytes() == &former.topic_id.0 => {
            if found.topic_id.is_nil() {
                let logs = partition_leaders::log_ends(destination, &mirror.name, &found.partitions).await?;
                if !is_former_topic(mirror, former, found, &logs) {
                    return Ok(());
                }
            }
            if keeps_registry_topics {
                check_is_no_registry_topic(destination, &mirror.name).await?;
            }
            check_ends(destination, mirror, found, former).await?;
        }
        // The topic is deleted, or another topic has its name. The step that creates the mirror topic checks
        // that case.
        Some(Ok(_)) | None | Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => return Ok(()),
        Some(Err(code)) => {
            return Err(SetupError::Retriable(format!("topic '{}' at the destination: {code}", mirror.name)));
        }
    }
    tracing::warn!(topic = %mirror.name, "deleting the topic to mirror it again");
    let topic_id = Uuid::from_bytes(former.topic_id.0);
    let deleted = topics::delete_topic(destination, &mirror.name, topic_id, Some(gate.clone())).await;
    match deleted {
        Ok(()) | Err(TopicAdminError::Refused { code: ErrorCode::UNKNOWN_TOPIC_ID, .. }) => Ok(()),
        Err(error) => Err(refused("be deleted", &error, "DELETE")),
    }
}

/// A node of an earlier release may have planned the restore without this check.
async fn check_is_no_registry_topic(destination: &Client, topic: &str) -> Result<(), SetupError> {
    if registry_topic::read(destination, topic).await.map_err(SetupError::Retriable)? != Content::Registry {
        return Ok(());
    }
    let message = format!("topic '{topic}' is a schema registry's storage, and was left as it is");
    Err(SetupError::Fatal(MirrorError::IllegalState, message))
}

/// Returns true if `found` is the topic that a restore must delete. Without topic ids, an empty topic with the
/// mirror's partition count is taken for its successor.
pub(super) fn is_former_topic(
    mirror: &MirrorTopic,
    former: &ExistingTopicState,
    found: &TopicMetadata,
    logs: &BTreeMap<i32, LogEnds>,
) -> bool {
    let is_successor = found.topic_id.is_nil() && super::check_empty(mirror, logs).is_ok();
    found.topic_id.as_bytes() == &former.topic_id.0 && !is_successor
}

fn refused(what: &str, error: &TopicAdminError, grant: &str) -> SetupError {
    let grant = match error {
        TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. } => {
            format!("; grant {grant} on it")
        }
        _ => String::new(),
    };
    SetupError::Retriable(format!("the topic cannot {what}: {error}{grant}"))
}

/// Checks that the partition count and every log end offset equal the recorded values. Returns the log ends.
async fn check_ends(
    destination: &Client,
    mirror: &MirrorTopic,
    topic: &TopicMetadata,
    former: &ExistingTopicState,
) -> Result<BTreeMap<i32, LogEnds>, SetupError> {
    let changed = |message: String| {
        let next_step =
            if mirror.adopted.is_some() { "stop its producers, delete the mirror and " } else { "" };
        let message = format!(
            "topic '{}' has changed since the command was issued, and was left as it is: {message}; \
             {next_step}run the command again",
            mirror.name
        );
        SetupError::Fatal(MirrorError::DestinationLogDiverged, message)
    };
    if topic.partitions.len() != former.ends.len() {
        let (has, had) = (topic.partitions.len(), former.ends.len());
        return Err(changed(format!("it has {has} partitions instead of {had}")));
    }
    let all = partition_leaders::log_ends(destination, &mirror.name, &topic.partitions).await?;
    partition_leaders::confirm(destination, &mirror.name, topic).await.map_err(SetupError::Retriable)?;
    match all.iter().zip(&former.ends).find(|((_, ends), expected_end)| ends.end_offset != **expected_end) {
        Some(((index, ends), then)) => {
            Err(changed(format!("partition {index} ends at offset {} instead of {then}", ends.end_offset)))
        }
        None => Ok(all),
    }
}

/// Checks that the partition's last batch matches the new source at the same offsets.
async fn check_tail(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    (topic, source): (&TopicMetadata, &TopicMetadata),
    partition: i32,
    destination_ends: LogEnds,
) -> Result<(), SetupError> {
    let leader = |of: &TopicMetadata| of.partitions.get(&partition).cloned();
    let (Some(destination_partition), Some(source_partition)) = (leader(topic), leader(source)) else {
        let message = format!("topic '{}' at the source has no partition {partition}", mirror.source_topic);
        return Err(SetupError::Fatal(MirrorError::SourcePartitionsDecreased, message));
    };
    let at = TopicPartition { topic: mirror.name.clone(), partition };
    let connection = clusters.destination().control(destination_partition.leader.unwrap_or(-1)).await?;
    let tail = tail_check::read_tail(&connection, &at, topic.topic_id, destination_ends).await?;
    let at = TopicPartition { topic: mirror.source_topic.clone(), partition };
    let connection = clusters.source().control(source_partition.leader.unwrap_or(-1)).await?;
    let source_ends =
        offsets::log_ends(&connection, &at.topic, partition, source_partition.leader_epoch).await?;
    let compared = (source_ends, source_ends.start_offset);
    let checked =
        tail_check::verify((clusters.source(), &connection), &at, source.topic_id, compared, tail.as_ref())
            .await;
    if let (Err(failure), Some(tail)) = (&checked, &tail)
        && crate::config::topic::may_be_compacted(&mirror.configs)
        && keyless::explains(failure, &connection, (&at, source.topic_id), tail).await?
    {
        return Ok(());
    }
    Ok(checked?)
}
