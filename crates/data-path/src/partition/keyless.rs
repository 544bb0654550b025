//! Leaves out the records without a key that a compacted mirror topic refuses.
//!
//! Nothing is decoded until the destination refuses a batch with `INVALID_RECORD`. The partition then scans the next
//! part of the source and records in the catalog how many records without a key it found, and the last one's offset.
//! The fetcher turns records without a key into gaps only up to that offset. So no record is left out before it is
//! counted, every owner leaves out the same records, and later batches take the plain path again.

use std::time::Duration;

use catalog::{Action, KeylessRecords, MirrorError};
use kafka::api::fetch::{self, FetchPosition, TopicPartition};
use kafka::api::topics;
use kafka::record::batch::RawBatch;
use kafka::record::keyless;
use kafka::record::split::{self, Piece};
use kafka::{Connection, Error};
use tokio::time::Instant;
use uuid::Uuid;

use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::error::TailError;
use crate::clusters::log::invisible_tail::has_records;
use crate::clusters::log::tail_check::{self, READ_BYTES};
use crate::config::link::GapFill;
use crate::partition::arguments::OwnedPartition;
use crate::partition::context::ResumeContext;
use crate::partition::error_policy::ErrorAction;
use crate::partition::mirror_configs;
use crate::partition::prefix::Feed;
use crate::partition::resume_error::{ResumeError, on_error, retry};
use crate::partition::resume_point::ResumePoint;
use crate::support::catalog_port::CatalogPort;

/// One scan ends after this many fetches or this much time. The next refused batch starts another scan.
const SCAN_FETCHES_MAX: usize = 32;
const SCAN_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the offset below which the catalog has counted the partition's records without a key.
pub fn counted_to(catalog: &dyn CatalogPort, mirror: &catalog::MirrorKey, partition: u32) -> i64 {
    let applied = catalog.applied();
    let found = applied.catalog.mirror(mirror).and_then(|m| m.partitions.get(partition as usize)?.keyless);
    found.map_or(0, |keyless| keyless.last + 1)
}

/// Adds the record at `offset` to a count.
pub fn count(counted: &mut Option<KeylessRecords>, offset: i64) {
    *counted = Some(KeylessRecords { count: counted.map_or(0, |known| known.count) + 1, last: offset });
}

/// Returns the offset below which the next run leaves out records without a key.
///
/// # Errors
/// Parks the partition when its next batch holds such records and they must not be left out.
pub(super) async fn skip_below(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    resume_point: &ResumePoint,
    owned: &OwnedPartition<'_>,
) -> Result<i64, ResumeError> {
    let position = resume_point.queue_start.position;
    let known = context.keyless;
    let is_counted = position < known.counted_to;
    if resume_point.feed != Feed::Source
        || !(is_counted || known.wants_scan(position))
        || !mirror_configs::policy(clusters, &context.mirror).await?.is_compacted
    {
        return Ok(0);
    }
    let source = topics::topic_configs(clusters.source(), &context.source.topic).await;
    let source = source.map_err(|error| on_error(&error, "source"))?;
    let source_is_compacted = source.get("cleanup.policy").is_some_and(|p| p.value.contains("compact"));
    // A rescue gives the topic the policy of the original, while its source is the standby with a delayed policy.
    let is_rescue =
        catalog.applied().catalog.links.get(&owned.mirror.link).is_some_and(|link| link.rescues.is_some());
    let blocker = skip_blocker(source_is_compacted || is_rescue, context.gap_fill);
    if is_counted && blocker.is_none() {
        return Ok(known.counted_to);
    }
    let fetches_max = if blocker.is_some() { 1 } else { SCAN_FETCHES_MAX };
    let scan = scan(clusters, resume_point, fetches_max).await.map_err(|error| on_error(&error, "source"))?;
    let Some(KeylessRecords { count, last }) = scan.found else { return Ok(0) };
    match blocker {
        Some(obstacle) if scan.in_first_batch => {
            let message = format!(
                "the batch at offset {position} holds records without a key, which the compacted mirror topic \
                 refuses. {obstacle}"
            );
            return Err(ResumeError::Action(ErrorAction::Park {
                error: MirrorError::UnsupportedMessageFormat,
                message,
            }));
        }
        Some(_) => return Ok(0),
        None => {}
    }
    let OwnedPartition { mirror, partition, assignment_epoch } = *owned;
    let offsets = position..last + 1;
    let action =
        Action::SkipKeylessRecords { mirror: mirror.clone(), partition, assignment_epoch, count, offsets };
    let outcome = catalog.submit_with_retry(action).await.map_err(|refusal| retry(refusal.to_string()))?;
    tracing::warn!(
        topic = %mirror.topic,
        partition,
        count,
        from = position,
        last,
        "leaving out records without a key, which a compacted topic refuses"
    );
    // An unchanged catalog holds the count of an earlier attempt, which may end at another offset.
    Ok(if outcome == catalog::Outcome::Done { last + 1 } else { counted_to(catalog, mirror, partition) })
}

/// Returns why records without a key must not be left out, with the next step.
fn skip_blocker(source_is_compacted: bool, gap_fill: GapFill) -> Option<&'static str> {
    if !source_is_compacted {
        Some(
            "The source topic is not compacted and keeps these records. Mirroring continues when the mirror topic has \
             the source's cleanup.policy. If that does not happen, see 'lockstep link task list'.",
        )
    } else if gap_fill == GapFill::Fail {
        Some("Leaving them out makes gaps, and the link has gap.fill=fail. Set gap.fill=auto to continue.")
    } else {
        None
    }
}

#[derive(Debug, Default)]
struct KeylessScan {
    found: Option<KeylessRecords>,
    in_first_batch: bool,
}

/// Counts the committed records without a key that the next run would append first.
async fn scan(
    clusters: &LinkClusters,
    resume_point: &ResumePoint,
    fetches_max: usize,
) -> Result<KeylessScan, Error> {
    let connection = clusters.source().control(resume_point.source_leader).await?;
    let topic_id = resume_point.source_topic_id;
    let leader_epoch = resume_point.source_leader_epoch;
    let first = resume_point.queue_start.position.max(resume_point.visible_from());
    let mut scan = KeylessScan::default();
    let mut next = first;
    let until = Instant::now() + SCAN_TIME_MAX;
    for _ in 0..fetches_max {
        let offset = next.max(resume_point.first_offset);
        let position = FetchPosition { topic_id, offset, leader_epoch, bytes_max: None };
        let fetched =
            fetch::fetch_committed_once(&connection, &resume_point.source, position, READ_BYTES).await?;
        let share = tail_check::check_fetch_error(fetched, offset)?;
        let mut cut = split::split(&share.records, next, share.aborted);
        cut.truncate_to_end(share.high_watermark, None);
        for piece in &cut.pieces {
            if let Piece::Batch(batch, _) = piece {
                // The fetcher or the destination reports a batch that cannot be read.
                let Ok(offsets) = keyless::offsets(batch) else { return Ok(scan) };
                scan.in_first_batch |= next == first && !offsets.is_empty();
                offsets.into_iter().for_each(|offset| count(&mut scan.found, offset));
            }
            next = piece.next_offset();
        }
        if cut.pieces.is_empty() || next >= share.last_stable_offset || Instant::now() >= until {
            break;
        }
    }
    Ok(scan)
}

/// Returns whether the tail check failed only because a record without a key was left out at the end of `tail`.
///
/// # Errors
/// The source could not be read.
pub async fn explains(
    failure: &TailError,
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    tail: &RawBatch,
) -> Result<bool, Error> {
    if !matches!(failure, TailError::Mismatch { error: MirrorError::DestinationLogDiverged, .. }) {
        return Ok(false);
    }
    let last = tail.header.last_offset();
    let source = tail_check::read_at(connection, partition, topic_id, last).await?;
    // After a reversal, the mirror has the record and its new source has the gap.
    Ok(source.is_some_and(|source| is_left_out(&source, tail, last) || is_left_out(tail, &source, last)))
}

/// Returns whether `original` has a record without a key at `offset`, and `copy` is a marker or a filler.
fn is_left_out(original: &RawBatch, copy: &RawBatch, offset: i64) -> bool {
    !has_records(copy) && keyless::offsets(original).is_ok_and(|offsets| offsets.contains(&offset))
}

#[cfg(test)]
mod tests {
    use kafka::record::filler::{filler_batch, gap_filler_batch};

    use super::*;
    use crate::clusters::log::batch_compare::tests::batch_with;

    #[test]
    fn records_are_left_out_only_if_the_source_will_drop_them_too_and_they_can_be_counted() {
        assert_eq!(skip_blocker(true, GapFill::Control), None);
        assert_eq!(skip_blocker(true, GapFill::Record), None);
        for (found, next_step) in [
            (skip_blocker(false, GapFill::Control), "cleanup.policy"),
            (skip_blocker(true, GapFill::Fail), "gap.fill=auto"),
        ] {
            assert!(found.is_some_and(|message| message.contains(next_step)), "{found:?}");
        }
    }

    #[test]
    fn a_gap_may_replace_only_a_record_without_a_key() {
        const CONTROL: i16 = 0x30;
        let (keyless, keyed) = (filler_batch(20, 10, false), filler_batch(20, 10, true));
        for gap in [batch_with(CONTROL, 20, 70), gap_filler_batch(20, 10, 1, true)] {
            assert!(is_left_out(&keyless, &gap, 29));
            assert!(!is_left_out(&keyed, &gap, 29));
        }
        assert!(!is_left_out(&keyless, &keyed, 29), "another record is a divergence");
    }
}
