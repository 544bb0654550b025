//! Follows partitions added at the source: first the destination topic grows, then the mirror.
//! Every step can be repeated; what fails is tried again at the next look at the metadata.

use std::sync::Arc;

use catalog::{Action, Link, MirrorKey, MirrorTopic, NodeId};
use kafka::topics::{self, CreateError};
use kafka::{ErrorCode, Metadata};

use crate::catalog_port::CatalogPort;
use crate::observe::{Observatory, TaskError};
use crate::plane::LinkPlane;
use crate::sync::Writer;
use crate::sync::configs::ConfigSync;

const INVALID_PARTITIONS: ErrorCode = ErrorCode(37);

/// A mirror topic whose source has more partitions than it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Growth {
    pub topic: Arc<str>,
    pub partitions: u32,
}

/// What has grown at the source. The owner of a mirror's partition 0 sees to it.
pub fn wanted(link: &Link, node: NodeId, source: &Metadata) -> Vec<Growth> {
    let mirrors = link.mirrors.values().filter(|m| link.mirrors_now(m) && m.is_seen_to_by(node));
    mirrors.filter_map(|m| Some(Growth { topic: m.name.clone(), partitions: of(m, source)? })).collect()
}

/// The partitions of its source, where they are more than its own.
pub fn of(mirror: &MirrorTopic, source: &Metadata) -> Option<u32> {
    let Some(Ok(found)) = source.topics.get(&*mirror.source_topic) else { return None };
    // Another topic of the same name is none of ours: the partitions say so themselves.
    let is_its = mirror.source_topic_id.is_none() || *found.topic_id.as_bytes() == mirror.source_topic_id.0;
    (is_its && found.partitions.len() > mirror.partitions.len()).then_some(found.partitions.len() as u32)
}

/// Another try got that far. If it has more, mirror partitions beyond the source's count are never
/// made, and nothing is written there.
fn has_them_already(error: &CreateError) -> bool {
    matches!(error, CreateError::Refused { code: INVALID_PARTITIONS, .. })
}

/// What keeps the mirror topic from its partitions: nothing of those is mirrored.
fn refused(partitions: u32, error: &CreateError) -> TaskError {
    let what =
        format!("its source has {partitions} partitions by now, of which the new ones aren't mirrored");
    match error {
        CreateError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. } => {
            TaskError::authorization(format!("{what}: grant ALTER on the topic at the destination"))
        }
        error => TaskError::internal(format!("{what}: the destination doesn't add them: {error}")),
    }
}

/// Grows the destination topic, then the mirror. What is in the way is told with the link's tasks.
pub async fn grow(
    plane: Arc<LinkPlane>,
    catalog: Arc<dyn CatalogPort>,
    observatory: Arc<Observatory>,
    mirror: MirrorKey,
    partitions: u32,
) {
    let topic = &*mirror.topic;
    let applied = catalog.applied();
    let Some(known) = applied.catalog.mirror(&mirror) else { return };
    let found = match plane.destination().metadata(Some(&[topic])).await {
        Ok(mut metadata) => metadata.topics.remove(topic).and_then(Result::ok),
        Err(_) => None,
    };
    // Partitions can't be taken back: another topic of that name gets none, nor one that has stopped meanwhile.
    if !found.is_some_and(|found| known.destination_topic_id.may_be(found.topic_id.as_bytes())) {
        tracing::info!(topic, "the source has grown; the mirror topic isn't there, or is another one");
        return;
    }
    let (link, node) = (mirror.link.clone(), catalog.node());
    let (sync_plane, sync_catalog) = (plane.clone(), catalog.clone());
    let configs = ConfigSync {
        link: link.clone(),
        node,
        plane: sync_plane,
        catalog: sync_catalog,
        observatory: observatory.clone(),
    };
    if let Err(error) = configs.before_growth(&mirror).await {
        tracing::warn!(topic, partitions, error = error.message, "cannot add partitions yet");
        observatory.set_growth(&mirror, error);
        return;
    }
    let writer = Writer::Sync { catalog: catalog.clone(), link, node };
    let gate = writer.gate(&plane, [(mirror.topic.clone(), known.producer)].into(), |_| true);
    let turn = writer.turn(&plane).await;
    let added = topics::create_partitions(plane.destination(), topic, partitions as i32, Some(gate)).await;
    drop(turn);
    if let Err(error) = added
        && !has_them_already(&error)
    {
        tracing::warn!(topic, partitions, %error, "can't add partitions to the mirror topic; trying again");
        observatory.set_growth(&mirror, refused(partitions, &error));
        return;
    }
    tracing::info!(topic, partitions, "the source has grown, and the mirror topic has as many partitions");
    if let Err(refusal) = catalog.submit_until_taken(Action::AddPartitions { mirror, partitions }).await {
        tracing::info!(%refusal, "the catalog didn't take the added partitions");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::model::MirrorPartition;
    use catalog::{Assignment, LinkId, MirrorStatus, ProducerIdentity, TopicId};
    use kafka::{PartitionMetadata, TopicMetadata};
    use std::collections::BTreeMap;

    const HERE: NodeId = NodeId(1);

    fn link(partitions: usize) -> Link {
        let assignment = Some(Assignment { node: HERE, epoch: 1, unclean: false });
        let partition = MirrorPartition { assignment, ..MirrorPartition::default() };
        let mirror = MirrorTopic {
            name: "orders".into(),
            source_topic: "orders".into(),
            source_topic_id: TopicId([7; 16]),
            destination_topic_id: TopicId::NONE,
            replication_factor: None,
            configs: Default::default(),
            status: MirrorStatus::Active,
            status_since_ms: 0,
            producer: Some(ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
            stop: None,
            partitions: vec![partition; partitions],
            history: Default::default(),
            former: None,
            adopted: None,
            held_at_source: Default::default(),
            writers: Default::default(),
        };
        Link {
            id: LinkId("l".into()),
            name: "l".into(),
            destination: "west".into(),
            source: None,
            source_cluster_id: "a".into(),
            destination_cluster_id: "b".into(),
            configs: Default::default(),
            mirrors: BTreeMap::from([("orders".into(), Arc::new(mirror))]),
        }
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
            partitions: (0..partitions).map(|index| (index, partition.clone())).collect(),
        };
        Metadata { topics: BTreeMap::from([("orders".into(), Ok(topic))]), ..Metadata::default() }
    }

    #[test]
    fn every_error_code_of_a_growth_but_one_is_tried_again() {
        for code in kafka::ErrorCode::every() {
            let refused = CreateError::Refused { code, message: String::new() };
            assert_eq!(has_them_already(&refused), code.0 == 37, "{code}");
        }
        let lost = kafka::Error::Closed { address: "west:9092".into(), reason: "closed".into() };
        assert!(!has_them_already(&CreateError::Failed(lost)));
    }

    #[test]
    fn a_missing_grant_is_named() {
        let refused = |code| refused(4, &CreateError::Refused { code, message: String::new() });
        let missing = refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        assert_eq!(missing.code, "AUTHORIZATION_ERROR");
        assert!(missing.message.contains("4 partitions") && missing.message.contains("grant ALTER"));
        assert_eq!(refused(ErrorCode(44)).code, "INTERNAL_ERROR");
    }

    #[test]
    fn partitions_added_at_the_source_are_followed_by_the_owner_of_the_first() {
        let grown = [Growth { topic: "orders".into(), partitions: 3 }];
        assert_eq!(wanted(&link(2), HERE, &source(3, 7)), grown);
        assert_eq!(wanted(&link(2), NodeId(2), &source(3, 7)), []);
        assert_eq!(wanted(&link(3), HERE, &source(3, 7)), []);
    }

    #[test]
    fn a_recreated_source_topic_is_not_followed() {
        assert_eq!(wanted(&link(2), HERE, &source(3, 8)), []);
    }
}
