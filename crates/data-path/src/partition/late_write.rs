//! Recognises a write of Lockstep's own that the destination executed after every wait had ended.
//!
//! Such a write cannot be undone, so the partition fails. The error must name the real cause and must not blame
//! another producer or the source (`docs/internals/time-limits.md`).

use catalog::MirrorError;
use kafka::api::fetch::{self, FetchPosition};
use kafka::record::batch::{self, BatchHeader, RawBatch};
use kafka::record::split::{self, Piece};

use crate::clusters::log::{invisible_tail, tail_check};
use crate::clusters::sequences;
use crate::partition::context::ResumeContext;
use crate::partition::divergence::LogPair;
use crate::partition::error_policy::ErrorAction;
use crate::partition::leader::ConnectedLeader;
use crate::partition::resume_error::{ResumeError, fail, on_error, retry};

/// The search goes back this many batches from the log end. Only batches that were in flight can follow a late copy.
const BATCHES_BACK_MAX: usize = 2 * sequences::IN_FLIGHT_MAX + 2;

const CAUSE: &str = "The destination executed a request of Lockstep's own after Lockstep had stopped waiting for it. \
                     Look for a stalled broker, proxy or node, or for a quota (docs/limits.md). The partition \
                     cannot be repaired in place. To keep its records, fail the mirror over. For an exact copy, \
                     save the records that the source lacks, and then recreate the mirror with its topic.";

/// Returns the failure if the batch at `offset`, the first one that is out of place, is a late copy.
pub(super) async fn copy_at(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    log_start: i64,
    offset: i64,
) -> Option<ResumeError> {
    let batch = read(destination, context, offset).await?;
    let previous = previous_data_batch(destination, context, log_start, &batch).await?;
    copy_error(context, &previous.header, &batch.header)
}

/// Fails if markers beyond the end that the last run expected have taken the offset of a source record.
///
/// The comparison of the last batch misses this when the surplus markers end where the source has no record either.
pub(super) async fn check_displaced_markers(
    logs: &LogPair<'_>,
    end: i64,
    first_batch: i64,
) -> Result<(), ResumeError> {
    let LogPair { source, destination, context, source_ends, .. } = *logs;
    if context.fill.is_none() {
        return Ok(());
    }
    let Some(displaced_at) = context.displaced_at else { return Ok(()) };
    let mut offset = displaced_at.max(first_batch).max(source_ends.start_offset);
    while offset < end {
        let position = FetchPosition { topic_id: source.topic_id, offset, leader_epoch: -1, bytes_max: None };
        let fetched = fetch::fetch_committed_once(
            &source.connection,
            &context.source,
            position,
            tail_check::READ_BYTES,
        )
        .await;
        let share = fetched
            .and_then(|share| tail_check::check_fetch_error(share, offset))
            .map_err(|e| on_error(&e, "source"))?;
        match split::split(&share.records, offset, share.aborted).pieces.first() {
            Some(Piece::Gap(gap)) => offset = gap.to,
            Some(_) => {
                let mirrored = tail_check::read_at(
                    &destination.connection,
                    &context.mirror,
                    destination.topic_id,
                    offset,
                )
                .await;
                let mirrored = mirrored.map_err(|e| on_error(&e, "destination"))?;
                if mirrored.is_some_and(|batch| batch.header.is_control()) {
                    let message =
                        format!("the mirror has a marker at offset {offset}, where the source has a record");
                    return Err(fail(MirrorError::DestinationLogDiverged, offset, message));
                }
                break;
            }
            None => {
                return Err(retry(format!("source: offset {offset} cannot be compared with the mirror yet")));
            }
        }
    }
    Ok(())
}

/// Replaces the failure of a comparison with the source if a late write explains it.
///
/// Sequences do not match offsets in a mirror with markers, so only that comparison notices a late write there.
pub(super) async fn explain(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    log_start: i64,
    tail: Option<&RawBatch>,
    failure: ResumeError,
) -> ResumeError {
    let ResumeError::Action(ErrorAction::Fail {
        error: MirrorError::DestinationLogDiverged | MirrorError::UnexpectedTruncation,
        ..
    }) = &failure
    else {
        return failure;
    };
    if context.fill.is_none() {
        return failure;
    }
    let Some(tail) = tail else { return failure };
    let mut batch = tail.clone();
    let mut earliest = None;
    let mut is_all_from_lockstep = true;
    for _ in 0..BATCHES_BACK_MAX {
        let Some(previous) = previous_data_batch(destination, context, log_start, &batch).await else {
            break;
        };
        earliest = copy_error(context, &previous.header, &batch.header).or(earliest);
        is_all_from_lockstep &= previous.header.producer_id == context.producer.producer_id
            || previous.header.last_offset() < context.adopted_end;
        batch = previous;
    }
    if earliest.is_none() && is_all_from_lockstep {
        earliest = marker_error(destination, context, &tail.header).await;
    }
    earliest.unwrap_or(failure)
}

/// Returns the failure if the last run found the log longer than expected, and a marker stands at the expected end.
async fn marker_error(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    tail: &BatchHeader,
) -> Option<ResumeError> {
    let first = context.displaced_at.filter(|first| *first <= tail.last_offset())?;
    read(destination, context, first).await.filter(|batch| batch.header.is_control())?;
    let last = tail.last_offset();
    let message = format!(
        "Lockstep's own gap markers were written twice: the mirror should have ended at offset {first}, and offsets \
         {first} to {last} are taken. {CAUSE}"
    );
    Some(fail(MirrorError::DestinationLogDiverged, first, message))
}

fn copy_error(context: &ResumeContext, previous: &BatchHeader, batch: &BatchHeader) -> Option<ResumeError> {
    let is_from_lockstep =
        |header: &BatchHeader| header.producer_id == context.producer.producer_id && !header.is_control();
    if !is_from_lockstep(previous) || !is_from_lockstep(batch) {
        return None;
    }
    let next_sequence = sequences::sequence_after(previous.base_sequence, previous.record_count);
    let back = sequences_back(next_sequence, batch.base_sequence)?;
    let first = batch.base_offset;
    let last = batch.last_offset();
    let original = match context.fill {
        None => {
            let from = previous.next_offset() - back;
            format!("the source's records at offsets {from} to {}", from + last - first)
        }
        Some(_) => format!("records that were already mirrored, {back} records earlier"),
    };
    let message = format!(
        "Lockstep's own batch was written twice: offsets {first} to {last} of the mirror are a second copy of \
         {original}. {CAUSE}"
    );
    Some(fail(MirrorError::DestinationLogDiverged, first, message))
}

/// Returns how far `found` is behind `expected`, if it is. Sequences wrap at 2³¹.
///
/// A run that starts after the broker has forgotten the producer may skip sequences. No run repeats one.
fn sequences_back(expected: i32, found: i32) -> Option<i64> {
    Some((i64::from(expected) - i64::from(found)).rem_euclid(1 << 31))
        .filter(|back| (1..1 << 30).contains(back))
}

/// Returns the nearest batch before `batch` that is not a marker. A failed read ends the search.
async fn previous_data_batch(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    log_start: i64,
    batch: &RawBatch,
) -> Option<RawBatch> {
    let offset = Some(batch.header.base_offset - 1).filter(|offset| *offset >= log_start)?;
    let previous = read(destination, context, offset).await?;
    if !previous.header.is_control() {
        return Some(previous);
    }
    let connection = &destination.connection;
    let topic_id = destination.topic_id;
    invisible_tail::read_records_below(
        connection,
        &context.mirror,
        topic_id,
        log_start,
        previous.header.base_offset,
    )
    .await
    .ok()?
}

async fn read(destination: &ConnectedLeader, context: &ResumeContext, offset: i64) -> Option<RawBatch> {
    let records =
        tail_check::read_some(&destination.connection, &context.mirror, destination.topic_id, offset, 1);
    batch::containing(&records.await.ok()?, offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clusters::log::batch_compare::tests::batch_bytes;
    use crate::partition::context::tests::test_context;

    /// Returns the header of a batch of ten records.
    fn header(producer_id: i64, base_offset: i64, base_sequence: i32) -> BatchHeader {
        let bytes = batch_bytes(0, base_offset, producer_id).into();
        BatchHeader { base_sequence, ..batch::at_or_after(&bytes, base_offset).expect("a batch").header }
    }

    #[test]
    fn a_repeated_sequence_is_a_late_copy_and_a_displaced_batch_is_not() {
        let error = |previous, batch| copy_error(&test_context(), &previous, &batch);
        let Some(ResumeError::Action(ErrorAction::Fail { offset: 40, message, .. })) =
            error(header(7, 30, 30), header(7, 40, 10))
        else {
            panic!("a late copy")
        };
        assert!(message.contains("offsets 40 to 49 of the mirror") && message.contains("offsets 10 to 19"));
        assert_eq!(error(header(7, 30, 30), header(7, 45, 40)), None, "foreign records were compacted away");
        assert_eq!(error(header(7, 30, 30), header(8, 40, 0)), None, "another producer");
        assert_eq!(
            error(header(7, 30, 12), header(7, 40, 40)),
            None,
            "the broker had forgotten the producer"
        );
        assert_eq!(sequences_back(5, i32::MAX), Some(6));
    }
}
