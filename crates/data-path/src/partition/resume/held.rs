//! The resume check of a held mirror (ADR 26). It asks only the destination, because a failover must resume the partition
//! without the source. The task that stages the records checks the source's log. If an append has found the mirror's log
//! longer than expected, the caller also compares that log with the source.

use catalog::{MirrorError, MirrorKey};
use kafka::record::filler_timestamp::NO_TIMESTAMP;
use tokio::time::Instant;
use uuid::Uuid;

use super::check::{ResumeFindings, permitted_start, replicated_end, with_late_writes};
use super::mirror_batches::{own_tail, records_below};
use super::producer_state;
use crate::clusters::link_clusters::LinkClusters;
use crate::partition::context::ResumeContext;
use crate::partition::prefix::{self, Feed};
use crate::partition::resume_error::{ResumeError, fail, on_error, retry};
use crate::partition::resume_point::ResumePoint;
use crate::partition::{late_write, leader};
use crate::staging;
use crate::support::catalog_port::CatalogPort;

pub(super) async fn find_resume_point(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    context: &ResumeContext,
    findings: &mut ResumeFindings,
) -> Result<ResumePoint, ResumeError> {
    // The link's own metadata is refreshed together with the source's, which may be silent.
    let metadata = clusters.destination().metadata(Some(&[&context.mirror.topic])).await;
    let metadata = metadata.map_err(|error| on_error(&error, "destination"))?;
    let destination = leader::connect_destination(clusters, context, &metadata, true).await?;
    let started_at = Instant::now();
    let (ends, producers) = producer_state::read(&destination, context).await?;
    let in_flight_expires_at =
        *findings.in_flight_expires_at.insert(context.in_flight_expiry.on_response(Instant::now()));
    let position = replicated_end(ends)?;
    let tail = own_tail(&destination, context, ends, &producers).await?;
    let queue_start =
        permitted_start(clusters, context, findings, position, &producers, started_at, in_flight_expires_at)?;
    let mirror =
        catalog.applied().catalog.mirror(key).cloned().ok_or_else(|| retry("the mirror was deleted"))?;
    let index = context.mirror.partition as u32;
    let log = ends.start_offset..position;
    if let Some(offset) = staging::tail::difference(
        clusters,
        &mirror,
        index,
        &destination.connection,
        destination.topic_id,
        log,
    )
    .await
    .map_err(retry)?
    {
        let message = format!(
            "the mirror differs from the source's staged records at offset {offset}, so another write has displaced them"
        );
        let failure = fail(MirrorError::DestinationLogDiverged, offset, message);
        return Err(
            late_write::explain(&destination, context, ends.start_offset, tail.as_ref(), failure).await
        );
    }
    let records = records_below(&destination, context, ends, tail.as_ref()).await?;
    let last_records =
        if prefix::has_only_prefix(position, context.prefix) { None } else { records.or(tail) };
    let records_end = context.proven_records_end(last_records.as_ref(), destination.epoch);

    let known = clusters.metadata().source;
    let source = known
        .topics
        .get(&*context.source.topic)
        .and_then(|topic| topic.as_ref().ok()?.partitions.get(&context.source.partition));
    Ok(ResumePoint {
        feed: Feed::Source,
        prefix: context.prefix,
        source_log_start: position,
        first_offset: position,
        is_trimmed_at_first_offset: false,
        is_compacted: false,
        filler_timestamp_ms: NO_TIMESTAMP,
        keyless_below: 0,
        tombstone_guard: None,
        queue_start: with_late_writes(queue_start, started_at, records_end),
        marker_epoch: producer_state::marker_epoch(context, &producers),
        source: context.source.clone(),
        source_topic_id: Uuid::from_bytes(context.source_topic_id.0),
        continuity: None,
        source_leader: source.and_then(|partition| partition.leader).unwrap_or(-1),
        source_leader_epoch: source.map_or(-1, |partition| partition.leader_epoch),
        destination_leader: destination.broker,
        destination_leader_epoch: destination.epoch,
        source_high_watermark: position,
        newest_ms: last_records.map(|batch| batch.header.max_timestamp),
        has_mirrored: true,
        had_readable_fillers: false,
    })
}
