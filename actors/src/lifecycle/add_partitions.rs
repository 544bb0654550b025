//! Adds partitions to a mirror when its source topic gains partitions.
//!
//! The destination topic gets the partitions first, and then the catalog records them. Every step is
//! idempotent. A failed step is retried at the next metadata refresh.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Link, MirrorKey, MirrorTopic, NodeId};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::clusters::partition_leaders;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::topics::{self, TopicAdminError};
use kafka::{ErrorCode, Metadata};

use super::empty_logs::{self, EmptyStarts};
use crate::sync::SyncWriter;
use crate::sync::context::LinkContext;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;
use crate::sync::topic_configs::ConfigSync;

const INVALID_PARTITIONS: ErrorCode = ErrorCode(37);
/// The time that busy brokers get to create the new logs.
const LEADERS_WAIT: Duration = Duration::from_secs(10);

/// A mirror topic that has fewer partitions than its source, and the source's partition count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionIncrease {
    pub topic: Arc<str>,
    pub partitions: u32,
}

/// Returns the mirrors to which `node` must add partitions. The link's manager adds them.
pub fn pending_increases(link: &Link, node: NodeId, source: &Metadata) -> Vec<PartitionIncrease> {
    let mirrors = link.mirrors.values().filter(|m| link.is_mirroring(m) && m.is_managed_by(node));
    mirrors
        .filter_map(|m| {
            Some(PartitionIncrease { topic: m.name.clone(), partitions: target_partition_count(m, source)? })
        })
        .collect()
}

/// Returns the partition count of the source topic if it is higher than the mirror's.
pub fn target_partition_count(mirror: &MirrorTopic, source: &Metadata) -> Option<u32> {
    let Some(Ok(found)) = source.topics.get(&*mirror.source_topic) else { return None };
    // A recreated topic with the same name is not followed. The mirror's partitions report the changed topic
    // id.
    let is_same_topic =
        mirror.source_topic_id.is_none() || *found.topic_id.as_bytes() == mirror.source_topic_id.0;
    (is_same_topic && found.partitions.len() > mirror.partitions.len())
        .then_some(found.partitions.len() as u32)
}

/// Returns true if the topic already has the partitions, for example from an earlier attempt. Partitions
/// beyond the source's count never become mirror partitions, and Lockstep writes nothing to them.
fn already_has_partitions(error: &TopicAdminError) -> bool {
    matches!(error, TopicAdminError::Refused { code: INVALID_PARTITIONS, .. })
}

/// Adds partitions to the destination topic and then records them in the catalog. Failures appear among the
/// link's task errors.
pub async fn add_partitions(context: &LinkContext, mirror: MirrorKey, partitions: u32) {
    let LinkContext { clusters, locks, catalog, registry, .. } = context;
    let topic = &*mirror.topic;
    let applied = catalog.applied();
    let Some(known) = applied.catalog.mirror(&mirror) else { return };
    let found = match clusters.destination().metadata(Some(&[topic])).await {
        Ok(mut metadata) => metadata.topics.remove(topic).and_then(Result::ok),
        Err(_) => None,
    };
    // Partitions cannot be removed, so none are added to another topic with the same name or to a mirror that
    // has stopped in the meantime.
    if !found.is_some_and(|found| known.destination_topic_id.may_match(found.topic_id.as_bytes())) {
        tracing::info!(
            topic,
            "cannot add partitions: the mirror topic was not found or its topic id has changed"
        );
        return;
    }
    let configs = ConfigSync { context: context.clone() };
    if let Err(error) = configs.sync_before_adding_partitions(&mirror).await {
        tracing::warn!(topic, partitions, error = error.detail, "cannot add partitions yet");
        registry.set_add_partition_error(&mirror, error);
        return;
    }
    let writer = SyncWriter::Sync(context.clone());
    let gate = writer.gate([(mirror.topic.clone(), known.producer)].into(), |_| true);
    let write_guard = writer.write_guard(locks).await;
    let added = topics::create_partitions(clusters.destination(), topic, partitions as i32, Some(gate)).await;
    drop(write_guard);
    if let Err(error) = added
        && !already_has_partitions(&error)
    {
        tracing::warn!(topic, partitions, %error, "cannot add partitions to the mirror topic; retrying");
        let request = Request::AddPartitions { total: partitions };
        registry.set_add_partition_error(&mirror, problems::of_request(Side::Destination, request, &error));
        return;
    }
    let starts = match Box::pin(checked_starts(clusters, known, partitions)).await {
        Ok(starts) => starts,
        Err(why) => {
            tracing::warn!(
                topic,
                partitions,
                why,
                "cannot use the new partitions of the mirror topic; retrying"
            );
            let message = format!("the source topic's new partitions are not mirrored: {why}");
            registry.set_add_partition_error(&mirror, Problem::of_link(ProblemKind::Failed, message));
            return;
        }
    };
    tracing::trace!(mark = "partitions-added");
    tracing::info!(topic, partitions, "added partitions to the mirror topic to match its source");
    let action = match starts.is_empty() {
        true => Action::AddPartitions { mirror, partitions },
        false => Action::AddPartitionsAt { mirror, partitions, starts },
    };
    if let Err(refusal) = catalog.submit_with_retry(action).await {
        tracing::info!(%refusal, "the catalog rejected the added partitions");
    }
}

/// Returns the starts of the new partitions that are empty above offset 0, unless one of them starts too late.
async fn checked_starts(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    partitions: u32,
) -> Result<EmptyStarts, String> {
    let logs = partition_leaders::retry_on(&partition_leaders::NOT_KNOWN_YET, LEADERS_WAIT, || async {
        let added = mirror.partitions.len() as i32..partitions as i32;
        let metadata = clusters.destination().metadata(Some(&[&*mirror.name])).await?;
        let mut found = partition_leaders::listed(&metadata, &mirror.name)?.partitions.as_ref().clone();
        found.retain(|index, _| added.contains(index));
        if found.len() < added.len() {
            let what = "Metadata of the new partitions".to_owned();
            return Err(kafka::Error::Broker { what, code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION });
        }
        partition_leaders::log_ends(clusters.destination(), &mirror.name, &found).await
    });
    let starts = empty_logs::starts(&logs.await.map_err(|error| format!("destination: {error}"))?);
    if starts.is_empty() {
        return Ok(starts);
    }
    let name = &*mirror.source_topic;
    let source = partition_leaders::topic(clusters.source(), name)
        .await
        .map_err(|error| format!("source: {error}"))?;
    if source.partitions.len() < partitions as usize {
        return Err("a source broker does not list them yet".into());
    }
    let late = empty_logs::find_late_start(clusters.source(), name, &source, &starts, &[]).await;
    match late.map_err(|error| error.to_string())? {
        Some(late) => Err(format!("at the destination, {late}; create the mirror again in a new topic")),
        None => Ok(starts),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::model::MirrorPartition;
    use catalog::{Assignment, TopicId};
    use data_path::support::fixture::{self, HERE};
    use kafka::{PartitionMetadata, TopicMetadata};
    use std::collections::BTreeMap;

    fn link(partitions: usize) -> Link {
        let assignment = Some(Assignment { node: HERE, epoch: 1, unclean: false });
        let partition = MirrorPartition { assignment, ..MirrorPartition::default() };
        let mirror = MirrorTopic {
            destination_topic_id: TopicId::NONE,
            ..fixture::mirror("orders", vec![partition; partitions])
        };
        fixture::managed(Link { mirrors: [("orders".into(), Arc::new(mirror))].into(), ..fixture::link(&[]) })
    }

    fn source(partitions: i32, topic_id: u8) -> Metadata {
        let partition = PartitionMetadata {
            leader: Some(1),
            leader_epoch: 0,
            replicas: vec![1],
            in_sync_replicas: vec![1],
        };
        let topic = TopicMetadata {
            topic_id: uuid::Uuid::from_bytes([topic_id; 16]),
            is_internal: false,
            partitions: Arc::new((0..partitions).map(|index| (index, partition.clone())).collect()),
        };
        Metadata { topics: BTreeMap::from([("orders".into(), Ok(topic))]), ..Metadata::default() }
    }

    #[test]
    fn every_error_code_except_invalid_partitions_is_retried() {
        for code in kafka::ErrorCode::every() {
            let refused = TopicAdminError::Refused { code, message: String::new() };
            assert_eq!(already_has_partitions(&refused), code.0 == 37, "{code}");
        }
        let lost = kafka::Error::Closed { address: "west:9092".into(), reason: "closed".into() };
        assert!(!already_has_partitions(&TopicAdminError::Failed(lost)));
    }

    #[test]
    fn a_missing_grant_is_named() {
        let request = Request::AddPartitions { total: 4 };
        let refused = |code| {
            problems::of_request(
                Side::Destination,
                request,
                &TopicAdminError::Refused { code, message: String::new() },
            )
        };
        let missing = refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        assert_eq!(missing.kind, ProblemKind::NotAuthorized);
        assert!(missing.detail.contains("4 partitions") && missing.detail.contains("grant ALTER"));
        assert_eq!(refused(ErrorCode(44)).kind, ProblemKind::Failed);
    }

    #[test]
    fn the_owner_of_partition_0_follows_added_source_partitions() {
        let grown = [PartitionIncrease { topic: "orders".into(), partitions: 3 }];
        assert_eq!(pending_increases(&link(2), HERE, &source(3, 7)), grown);
        assert_eq!(pending_increases(&link(2), NodeId(2), &source(3, 7)), []);
        assert_eq!(pending_increases(&link(3), HERE, &source(3, 7)), []);
    }

    #[test]
    fn a_recreated_source_topic_is_not_followed() {
        assert_eq!(pending_increases(&link(2), HERE, &source(3, 8)), []);
    }
}
