//! A topic that is there with records, and is to become a mirror: taken over with what it holds (reversed, adopted), or
//! deleted to be mirrored anew (restored).
//!
//! Both only while it ends where it did when that was asked for. What is written to it later is found by the first look
//! at its partitions, as any foreign write; and what comes to a topic between this look and its deletion is lost with it:
//! no broker deletes a topic only if it hasn't changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::adoption::FoundTopic;
use catalog::{MirrorError, MirrorKey, MirrorStatus, MirrorTopic};
use kafka::connection::Gate;
use kafka::fetch::TopicPartition;
use kafka::offsets::{self, LogEnds};
use kafka::topics::{self, CreateError};
use kafka::{Client, ErrorCode, TopicMetadata};
use uuid::Uuid;

use super::Trouble;
use crate::catalog_port::CatalogPort;
use crate::leaders;
use crate::many;
use crate::partition::machine::NotFooted;
use crate::partition::{keyless, seam};
use crate::plane::LinkPlane;
use crate::verdict::Verdict;

/// Open while this node holds its lease and the mirror is its to set up: what another node has taken over, or a person
/// has deleted, is left alone.
pub fn gate(plane: &LinkPlane, catalog: &dyn CatalogPort, key: &MirrorKey, asked: &Arc<MirrorTopic>) -> Gate {
    let lease = plane.lease().gate(plane.lease().pass(), Duration::ZERO);
    let (applied, node, key, asked) = (catalog.watch(), catalog.node(), key.clone(), asked.clone());
    Arc::new(move || {
        let applied = applied.borrow();
        let is_ours = |mirror: &Arc<MirrorTopic>| {
            mirror.status == MirrorStatus::PendingMirror
                && (&mirror.former, &mirror.adopted) == (&asked.former, &asked.adopted)
                && mirror.is_seen_to_by(node)
        };
        lease() && applied.catalog.mirror(&key).is_some_and(is_ours)
    })
}

/// Partitions whose last batches are read at once.
const TAILS_AT_ONCE: usize = 16;

/// Checks that the topic can become the mirror with the records that it holds.
pub(super) async fn take_over(
    plane: &LinkPlane,
    mirror: &MirrorTopic,
    former: &FoundTopic,
) -> Result<TopicMetadata, Trouble> {
    let (topic, ends, source) = look(plane, mirror, former).await?;
    let check = |(partition, ends)| check_image(plane, mirror, (&topic, &source), partition, ends);
    many::each(TAILS_AT_ONCE, ends.into_iter().map(check).collect()).await?;
    Ok(topic)
}

/// The topic, which is as it was found, its logs, and its source.
pub(super) async fn look(
    plane: &LinkPlane,
    mirror: &MirrorTopic,
    former: &FoundTopic,
) -> Result<(TopicMetadata, BTreeMap<i32, LogEnds>, TopicMetadata), Trouble> {
    let destination = plane.destination();
    let topic = leaders::topic(destination, &mirror.name).await?;
    if topic.topic_id.as_bytes() != &former.topic_id.0 {
        let message = format!("topic '{}' at the destination is another one by now", mirror.name);
        return Err(Trouble::Lasting(MirrorError::DestinationTopicChanged, message));
    }
    let source = leaders::topic(plane.source(), &mirror.source_topic).await;
    let source = source.map_err(|error| Trouble::Passing(format!("source: {error}")))?;
    if !mirror.source_topic_id.may_be(source.topic_id.as_bytes()) {
        return Err(super::another_source(mirror));
    }
    let ends = check_ends(destination, mirror, &topic, former).await?;
    Ok((topic, ends, source))
}

/// What is to be mirrored anew must be there before the topic goes: it may hold the only copy.
pub(super) async fn is_there(source: &Client, mirror: &MirrorTopic) -> Result<(), Trouble> {
    let name = &*mirror.source_topic;
    let metadata = source.metadata(Some(&[name])).await?;
    let is_it = |found: &TopicMetadata| {
        mirror.source_topic_id.may_be(found.topic_id.as_bytes())
            && found.partitions.values().all(|partition| partition.leader.is_some())
    };
    if metadata.topics.get(name).is_some_and(|found| found.as_ref().is_ok_and(is_it)) {
        return Ok(());
    }
    Err(Trouble::Passing(format!(
        "topic '{name}' to be at the source with all its partitions, as it was asked for"
    )))
}

/// Deletes the topic, unless that is done already.
pub(super) async fn remove(
    destination: &Client,
    mirror: &MirrorTopic,
    former: &FoundTopic,
    gate: &Gate,
) -> Result<(), Trouble> {
    let metadata = destination.metadata(Some(&[&mirror.name])).await?;
    match metadata.topics.get(&*mirror.name) {
        Some(Ok(found)) if found.topic_id.as_bytes() == &former.topic_id.0 => {
            check_ends(destination, mirror, found, former).await?;
        }
        // It is gone, or another one stands there: whoever makes the mirror's looks at that.
        Some(Ok(_)) | None | Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => return Ok(()),
        Some(Err(code)) => {
            return Err(Trouble::Passing(format!("topic '{}' at the destination: {code}", mirror.name)));
        }
    }
    tracing::warn!(topic = %mirror.name, "deleting the topic, to mirror it anew");
    let deleted =
        topics::delete_topic(destination, Uuid::from_bytes(former.topic_id.0), Some(gate.clone())).await;
    match deleted {
        Ok(()) | Err(CreateError::Refused { code: ErrorCode::UNKNOWN_TOPIC_ID, .. }) => Ok(()),
        Err(error) => Err(refused("be deleted", &error, "DELETE")),
    }
}

fn refused(what: &str, error: &CreateError, grant: &str) -> Trouble {
    let grant = match error {
        CreateError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. } => {
            format!("; grant {grant} on it")
        }
        _ => String::new(),
    };
    Trouble::Passing(format!("the topic can't {what}: {error}{grant}"))
}

/// Each partition ends where it did.
async fn check_ends(
    destination: &Client,
    mirror: &MirrorTopic,
    topic: &TopicMetadata,
    former: &FoundTopic,
) -> Result<BTreeMap<i32, LogEnds>, Trouble> {
    let changed = |message: String| {
        let way_on = if mirror.adopted.is_some() { "stop its writers, delete the mirror and " } else { "" };
        let message = format!(
            "topic '{}' has changed since it was asked for, and was left as it is: {message}; {way_on}ask again",
            mirror.name
        );
        Trouble::Lasting(MirrorError::DestinationLogDiverged, message)
    };
    if topic.partitions.len() != former.ends.len() {
        let (has, had) = (topic.partitions.len(), former.ends.len());
        return Err(changed(format!("it has {has} partitions, and had {had}")));
    }
    let all = leaders::log_ends(destination, &mirror.name, &topic.partitions).await?;
    leaders::confirm(destination, &mirror.name, topic).await.map_err(Trouble::Passing)?;
    match all.iter().zip(&former.ends).find(|((_, ends), then)| ends.end_offset != **then) {
        Some(((index, ends), then)) => {
            Err(changed(format!("partition {index} ends at offset {}, and ended at {then}", ends.end_offset)))
        }
        None => Ok(all),
    }
}

/// What the partition holds last is what the new source has there.
async fn check_image(
    plane: &LinkPlane,
    mirror: &MirrorTopic,
    (topic, source): (&TopicMetadata, &TopicMetadata),
    partition: i32,
    ends_here: LogEnds,
) -> Result<(), Trouble> {
    let leader = |of: &TopicMetadata| of.partitions.get(&partition).cloned();
    let (Some(here), Some(there)) = (leader(topic), leader(source)) else {
        let message = format!("topic '{}' at the source has no partition {partition}", mirror.source_topic);
        return Err(Trouble::Lasting(MirrorError::SourcePartitionsDecreased, message));
    };
    let at = TopicPartition { topic: mirror.name.clone(), partition };
    let connection = plane.destination().control(here.leader.unwrap_or(-1)).await?;
    let tail = seam::read_tail(&connection, &at, topic.topic_id, ends_here).await?;
    let at = TopicPartition { topic: mirror.source_topic.clone(), partition };
    let connection = plane.source().control(there.leader.unwrap_or(-1)).await?;
    let ends_there = offsets::log_ends(&connection, &at.topic, partition, there.leader_epoch).await?;
    let compared = (ends_there, ends_there.start_offset);
    let checked = seam::check(&connection, &at, source.topic_id, compared, tail.as_ref()).await;
    if let (Err(failure), Some(tail)) = (&checked, &tail)
        && crate::start::is_compacted(&mirror.configs)
        && keyless::explains(failure, &connection, (&at, source.topic_id), tail).await?
    {
        return Ok(());
    }
    checked.map_err(|found| match found {
        NotFooted::Verdict(Verdict::Fail { error, message, .. }) => Trouble::Lasting(error, message),
        NotFooted::Verdict(Verdict::Retry { message }) => Trouble::Passing(message),
        other => Trouble::Passing(format!("partition {partition} can't be compared: {other:?}")),
    })
}
