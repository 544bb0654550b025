//! The partition leader on one side of a mirror: the topic must be there, and be the one that is meant.

use catalog::{MirrorError, TopicId};
use kafka::confirm::{self, Patience};
use kafka::fetch::TopicPartition;
use kafka::{Connection, Error, ErrorCode, Metadata, TopicMetadata};
use uuid::Uuid;

use super::footing::{Footing, FootingError, fail, on_error, retry};
use super::machine::NotFooted;
use super::question::Question;
use crate::namesake;
use crate::plane::{LinkMetadata, LinkPlane};
use crate::verdict::Verdict;

/// A partition's leader on one side.
pub(super) struct Leader {
    pub(super) connection: Connection,
    pub(super) broker: i32,
    pub(super) epoch: i32,
    pub(super) topic_id: Uuid,
}

/// One of a mirror's two clusters, and what is wrong when its topic isn't what it was.
#[derive(Clone, Copy)]
struct Side {
    name: &'static str,
    /// Another topic has the name.
    changed: MirrorError,
    /// There is none of the name; None while what is known may be old.
    missing: Option<MirrorError>,
    /// There is one, without this partition; None where that only hasn't been made yet.
    fewer: Option<MirrorError>,
}

/// A partition leader is another than a run began with, at either end; or the mirror topic is: while its source is quiet,
/// nothing else tells.
pub(super) fn has_moved(footing: &Footing, question: &Question, known: &LinkMetadata) -> bool {
    let mirror = &question.mirror;
    let is_replaced = match known.destination.topics.get(&*mirror.topic) {
        Some(Ok(topic)) => is_another(topic.topic_id, question.destination_topic_id),
        Some(Err(code)) => *code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        None => false,
    };
    let moved = |metadata: &Metadata, at: &TopicPartition, leader: i32, epoch: i32| {
        let Some(Ok(topic)) = metadata.topics.get(&*at.topic) else { return false };
        let Some(found) = topic.partitions.get(&at.partition) else { return false };
        // Metadata of another broker may be older than what the run began with.
        found.leader_epoch > epoch
            || (found.leader_epoch == epoch && found.leader.is_some_and(|l| l != leader))
    };
    let Footing { source, source_leader, source_leader_epoch, .. } = footing;
    let Footing { destination_leader, destination_leader_epoch, .. } = footing;
    known.is_wrong_cluster()
        || is_replaced
        || moved(&known.source, source, *source_leader, *source_leader_epoch)
        || moved(&known.destination, mirror, *destination_leader, *destination_leader_epoch)
}

/// Where brokers give topics ids.
fn is_another(found: Uuid, wanted: TopicId) -> bool {
    !wanted.is_none() && !found.is_nil() && *found.as_bytes() != wanted.0
}

/// The partition leaders at source and destination.
pub(super) async fn both(plane: &LinkPlane, question: &Question) -> Result<(Leader, Leader), FootingError> {
    let known = plane.metadata();
    let side = Side {
        name: "destination",
        changed: MirrorError::DestinationTopicChanged,
        missing: known.destination_error.is_none().then_some(MirrorError::DestinationTopicChanged),
        fewer: None,
    };
    let ours = (&question.mirror, question.destination_topic_id);
    let destination = leader(plane.destination(), &known.destination, ours, side).await?;
    let side = Side {
        name: "source",
        changed: MirrorError::SourceTopicIdChanged,
        missing: known.source_error.is_none().then_some(MirrorError::SourceTopicMayBeDeleted),
        fewer: Some(MirrorError::SourcePartitionsDecreased),
    };
    let theirs = (&question.source, question.source_topic_id);
    Ok((leader(plane.source(), &known.source, theirs, side).await?, destination))
}

/// Before offsets are filled or a partition is stopped for what the source has told by name: the link's metadata may be old.
pub(super) async fn confirm_source(plane: &LinkPlane, question: &Question) -> Result<(), FootingError> {
    let topic = &question.source.topic;
    match namesake::took_over(plane.source(), topic, question.source_topic_id).await {
        Ok(false) => Ok(()),
        Ok(true) => Err(fail(
            MirrorError::SourceTopicIdChanged,
            0,
            format!("topic '{topic}' at the source was recreated"),
        )),
        Err(error) => Err(on_error(&error, "source")),
    }
}

/// Confirms both leaders before a partition fails for what they have reported. A former leader's log ends too early,
/// which looks like a truncation.
pub(super) async fn confirm_both(
    plane: &LinkPlane,
    question: &Question,
    (source, destination): (&Leader, &Leader),
) -> Result<(), FootingError> {
    let known = plane.metadata();
    let confirm = async |side: &str, client, metadata: &Metadata, at: &TopicPartition, leader: &Leader| {
        let is_as_read = |topic: &&TopicMetadata| {
            let found = topic.partitions.get(&at.partition);
            found.is_some_and(|found| {
                (found.leader, found.leader_epoch) == (Some(leader.broker), leader.epoch)
            })
        };
        let topic = metadata.topics.get(&*at.topic).and_then(|topic| topic.as_ref().ok()).filter(is_as_read);
        let topic = topic.ok_or_else(|| retry(format!("{side}: the partition leader has changed")))?;
        let confirmed =
            confirm::leaders(client, &at.topic, topic, |index| index == at.partition, Patience::FULL);
        confirmed.await.map_err(|why| retry(format!("{side}: the partition leader is not confirmed: {why}")))
    };
    confirm("source", plane.source(), &known.source, &question.source, source).await?;
    confirm("destination", plane.destination(), &known.destination, &question.mirror, destination).await
}

/// The partition leader on one side, and a control connection to it; the topic must be the one
/// that the catalog knows.
async fn leader(
    client: &kafka::Client,
    metadata: &Metadata,
    (wanted, topic_id): (&TopicPartition, TopicId),
    Side { name: side, changed, missing, fewer }: Side,
) -> Result<Leader, FootingError> {
    let TopicPartition { topic, partition } = wanted;
    let found = match metadata.topics.get(&**topic) {
        None => return Err(retry(format!("{side}: no metadata of '{topic}' yet"))),
        Some(Err(code)) => return Err(without_metadata(topic, *code, side, missing)),
        Some(Ok(found)) => found,
    };
    if is_another(found.topic_id, topic_id) {
        let was = Uuid::from_bytes(topic_id.0);
        let message = format!(
            "topic '{topic}' at the {side} was recreated: its id is {} and was {was}",
            found.topic_id
        );
        return Err(fail(changed, 0, message));
    }
    let found_partition = found.partitions.get(partition).ok_or_else(|| {
        let message = format!("{side}: '{topic}' has no partition {partition}");
        match fewer.filter(|_| missing.is_some()) {
            // Another broker may know of it already.
            Some(error) => NotFooted::Verdict(Verdict::Missing { error, message }),
            None => retry(message),
        }
    })?;
    let broker = found_partition
        .leader
        .ok_or_else(|| retry(format!("{side}: {topic}[{partition}] has no partition leader")))?;
    let connection = client.control(broker).await.map_err(|e| on_error(&e, side))?;
    Ok(Leader { connection, broker, epoch: found_partition.leader_epoch, topic_id: found.topic_id })
}

fn without_metadata(topic: &str, code: ErrorCode, side: &str, missing: Option<MirrorError>) -> FootingError {
    match missing {
        Some(error) if code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            let message = format!("there is no topic '{topic}' at the {side}; it may have been deleted");
            NotFooted::Verdict(Verdict::Missing { error, message })
        }
        _ => on_error(&Error::Broker { what: format!("Metadata of {topic}"), code }, side),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_missing_only_when_a_cluster_that_answers_says_so() {
        let gone = Some(MirrorError::SourceTopicMayBeDeleted);
        for code in ErrorCode::every() {
            let NotFooted::Verdict(verdict) = without_metadata("orders", code, "source", gone) else {
                panic!("{code}")
            };
            let is_missing =
                matches!(verdict, Verdict::Missing { error: MirrorError::SourceTopicMayBeDeleted, .. });
            assert_eq!(is_missing, code.0 == 3, "{code}: {verdict:?}");
        }
        let old = without_metadata("orders", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "source", None);
        assert!(matches!(old, NotFooted::Verdict(Verdict::Retry { .. })), "{old:?}");
    }
}
