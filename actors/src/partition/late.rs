//! Recognises a write of Lockstep's own that the destination executed after every wait had ended.
//!
//! Such a write cannot be undone, so the partition fails. The error must name the real cause and must not blame
//! another producer or the source (`docs/time-limits.md`).

use catalog::MirrorError;
use kafka::batch::{self, BatchHeader, RawBatch};
use kafka::cut::{self, Piece};
use kafka::fetch::{self, Position};

use crate::lane;
use crate::partition::footing::{FootingError, fail, on_error, retry};
use crate::partition::leader::Leader;
use crate::partition::machine::NotFooted;
use crate::partition::parted::Logs;
use crate::partition::question::Question;
use crate::partition::{seam, unseen};
use crate::verdict::Verdict;

/// The search goes back this many batches from the log end. Only batches that were in flight can follow a late copy.
const BATCHES_BACK_MAX: usize = 2 * lane::IN_FLIGHT_MAX + 2;

const CAUSE: &str = "The destination executed a request of Lockstep's own after Lockstep had stopped waiting for it. \
                     Look for a stalled broker, proxy or node, or for a quota (docs/time-limits.md). The partition \
                     cannot be repaired in place. Delete the mirror with its topic and create it again.";

/// Returns the failure if the batch at `offset`, the first one that is out of place, is a late copy.
pub(super) async fn copy_at(
    destination: &Leader,
    question: &Question,
    log_start: i64,
    offset: i64,
) -> Option<FootingError> {
    let batch = read(destination, question, offset).await?;
    let previous = previous_data_batch(destination, question, log_start, &batch).await?;
    copy_error(question, &previous.header, &batch.header)
}

/// Fails if markers beyond the end that the last run expected have taken the offset of a source record.
///
/// The comparison of the last batch misses this when the surplus markers end where the source has no record either.
pub(super) async fn check_displaced_markers(
    logs: &Logs<'_>,
    end: i64,
    first_batch: i64,
) -> Result<(), FootingError> {
    let Logs { source, destination, question, source_ends, .. } = *logs;
    let Some(displaced_at) = question.displaced_at.filter(|_| question.fill.is_some()) else { return Ok(()) };
    let mut offset = displaced_at.max(first_batch).max(source_ends.start_offset);
    while offset < end {
        let position = Position { topic_id: source.topic_id, offset, leader_epoch: -1, bytes_max: None };
        let share =
            fetch::fetch_committed_once(&source.connection, &question.source, position, seam::READ_BYTES)
                .await;
        let share =
            share.and_then(|share| seam::intact(share, offset)).map_err(|e| on_error(&e, "source"))?;
        match cut::cut(&share.records, offset, share.aborted).pieces.first() {
            Some(Piece::Gap(gap)) => offset = gap.to,
            Some(Piece::Batch(..)) => {
                let mirrored =
                    seam::read_at(&destination.connection, &question.mirror, destination.topic_id, offset)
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
    destination: &Leader,
    question: &Question,
    log_start: i64,
    tail: Option<&RawBatch>,
    failure: FootingError,
) -> FootingError {
    let NotFooted::Verdict(Verdict::Fail {
        error: MirrorError::DestinationLogDiverged | MirrorError::UnexpectedTruncation,
        ..
    }) = &failure
    else {
        return failure;
    };
    let Some(tail) = tail.filter(|_| question.fill.is_some()) else { return failure };
    let (mut batch, mut earliest, mut is_all_ours) = (tail.clone(), None, true);
    for _ in 0..BATCHES_BACK_MAX {
        let Some(previous) = previous_data_batch(destination, question, log_start, &batch).await else {
            break;
        };
        earliest = copy_error(question, &previous.header, &batch.header).or(earliest);
        is_all_ours &= previous.header.producer_id == question.producer.producer_id
            || previous.header.last_offset() < question.adopted_end;
        batch = previous;
    }
    earliest.or_else(|| marker_error(question, &tail.header).filter(|_| is_all_ours)).unwrap_or(failure)
}

/// Returns the failure if the last run found the log longer than it should be, and the log ends in a marker of ours.
fn marker_error(question: &Question, tail: &BatchHeader) -> Option<FootingError> {
    let first = question.displaced_at.filter(|first| tail.is_control() && *first <= tail.last_offset())?;
    let last = tail.last_offset();
    let message = format!(
        "Lockstep's own gap markers were written twice: the mirror should have ended at offset {first}, and offsets \
         {first} to {last} are taken. {CAUSE}"
    );
    Some(fail(MirrorError::DestinationLogDiverged, first, message))
}

fn copy_error(question: &Question, previous: &BatchHeader, batch: &BatchHeader) -> Option<FootingError> {
    let is_ours =
        |header: &BatchHeader| header.producer_id == question.producer.producer_id && !header.is_control();
    if !is_ours(previous) || !is_ours(batch) {
        return None;
    }
    let next_sequence = lane::sequence_after(previous.base_sequence, previous.record_count);
    let back = sequences_back(next_sequence, batch.base_sequence)?;
    let (first, last) = (batch.base_offset, batch.last_offset());
    let original = match question.fill {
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
    destination: &Leader,
    question: &Question,
    log_start: i64,
    batch: &RawBatch,
) -> Option<RawBatch> {
    let offset = Some(batch.header.base_offset - 1).filter(|offset| *offset >= log_start)?;
    let previous = read(destination, question, offset).await?;
    if !previous.header.is_control() {
        return Some(previous);
    }
    let (connection, topic_id) = (&destination.connection, destination.topic_id);
    unseen::read_records_below(connection, &question.mirror, topic_id, log_start, &previous).await.ok()?
}

async fn read(destination: &Leader, question: &Question, offset: i64) -> Option<RawBatch> {
    let records = seam::read_some(&destination.connection, &question.mirror, destination.topic_id, offset, 1);
    batch::containing(&records.await.ok()?, offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::image::tests::bytes_of;
    use crate::partition::question::tests::question;

    /// Returns the header of a batch of ten records.
    fn header(producer_id: i64, base_offset: i64, base_sequence: i32) -> BatchHeader {
        let bytes = bytes_of(0, base_offset, producer_id).into();
        BatchHeader { base_sequence, ..batch::at_or_after(&bytes, base_offset).expect("a batch").header }
    }

    #[test]
    fn a_repeated_sequence_is_a_late_copy_and_a_displaced_batch_is_not() {
        let error = |previous, batch| copy_error(&question(), &previous, &batch);
        let Some(NotFooted::Verdict(Verdict::Fail { offset: 40, message, .. })) =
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
