//! Looks in a link's mirrors for a stop that its catalog does not know, if no stamp vouches for that catalog (ADR 31).

use std::time::Duration;

use catalog::ownership::LastBatch;
use catalog::{Link, MirrorTopic, ProducerIdentity};
use futures_util::{StreamExt, stream};
use kafka::api::offsets;
use kafka::{Client, Metadata};
use tokio::time::timeout;

use super::known_stamps::Starts;
use super::log::{tail_check, topic_partition};

/// Every node reads this many last batches at most, once after its start.
const PARTITIONS_MAX: usize = 2_000;
/// Each reading holds a batch.
const CONCURRENT_MAX: usize = 64;
/// A failover waits for the readings, also at a destination that serves no Fetch.
const READINGS_TIME_MAX: Duration = Duration::from_secs(4);

/// Returns a last batch that surprises the catalog. A partition that cannot be read in time proves nothing.
///
/// # Errors
/// Returns the error of the request for metadata.
pub(super) async fn find_surprise(
    destination: &Client,
    link: &Link,
    starts: Starts,
) -> Result<Option<LastBatch>, kafka::Error> {
    let partitions = sample(link, starts);
    let first_partitions = partitions.iter().filter(|(index, _)| *index == 0);
    let names = Vec::from_iter(first_partitions.map(|(_, mirror)| &*mirror.name));
    if names.is_empty() {
        return Ok(None);
    }
    let metadata = destination.metadata(Some(&names)).await?;
    let mut readings = Vec::new();
    for &(index, mirror) in &partitions {
        readings.push(surprise_in(destination, &metadata, mirror, index, starts));
    }
    let mut found = stream::iter(readings).buffer_unordered(CONCURRENT_MAX).filter_map(std::future::ready);
    Ok(timeout(READINGS_TIME_MAX, found.next()).await.unwrap_or_else(|_| {
        tracing::warn!(link = %link.name, "not all mirrors could be checked in time for a forgotten failover");
        None
    }))
}

/// Takes the first partition of every mirror before any second one.
fn sample(link: &Link, starts: Starts) -> Vec<(u32, &MirrorTopic)> {
    let mut partitions = Vec::new();
    for mirror in link.mirrors.values().filter(|mirror| mirror.may_have_moved_on(starts.process_ms)) {
        partitions.extend((0..mirror.partitions.len() as u32).map(|index| (index, &**mirror)));
    }
    partitions.sort_by_key(|(index, _)| *index);
    partitions.truncate(PARTITIONS_MAX);
    partitions
}

async fn surprise_in(
    destination: &Client,
    metadata: &Metadata,
    mirror: &MirrorTopic,
    index: u32,
    starts: Starts,
) -> Option<LastBatch> {
    let at = topic_partition(&mirror.name, index);
    let topic = metadata.topics.get(&*mirror.name)?.as_ref().ok()?;
    let partition = topic.partitions.get(&at.partition)?;
    let leader = partition.leader?;
    let connection = destination.control(leader).await.ok()?;
    let log = offsets::log_ends(&connection, &at.topic, at.partition, partition.leader_epoch).await.ok()?;
    let offset = Some(log.high_watermark - 1).filter(|last| *last >= log.start_offset)?;
    let header =
        tail_check::read_with_others(destination, leader, &at, topic.topic_id, offset).await.ok()??.header;
    let batch = LastBatch {
        mirror: mirror.producer?.producer_id,
        partition: index,
        offset,
        writer: ProducerIdentity { producer_id: header.producer_id, producer_epoch: header.producer_epoch },
        process_started_ms: starts.process_ms,
        link_started_ms: starts.link_ms,
    };
    mirror.is_surprised_by(&batch).then_some(batch)
}
