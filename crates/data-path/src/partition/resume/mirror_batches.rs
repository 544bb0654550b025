//! Reads the batches of the mirror that a resume check needs.

use kafka::api::offsets;
use kafka::api::producers::ProducerState;
use kafka::record::batch::{self, RawBatch};

use crate::clusters::log::{invisible_tail, tail_check};
use crate::partition::context::ResumeContext;
use crate::partition::late_write;
use crate::partition::leader::ConnectedLeader;
use crate::partition::resume::producer_state;
use crate::partition::resume_error::{ResumeError, on_error};

/// Returns the mirror's last batch. Fails if Lockstep did not write it, or if it is at the wrong offset.
pub(super) async fn own_tail(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    ends: offsets::LogEnds,
    producers: &[ProducerState],
) -> Result<Option<RawBatch>, ResumeError> {
    let connection = &destination.connection;
    let topic_id = destination.topic_id;
    let tail = tail_check::read_tail(connection, &context.mirror, topic_id, ends).await;
    // Before Kafka 4.0, the cleaner may remove the last batch of a log whose active segment was rolled.
    if tail.is_err() && context.has_used_cleaner {
        let last = tail_check::read_some(connection, &context.mirror, topic_id, ends.end_offset - 1, 1).await;
        if last.is_ok_and(|records| records.is_empty()) {
            return Ok(None);
        }
    }
    let tail = tail.map_err(|e| on_error(&e, "destination"))?;
    let Err(detail) = tail_check::check_writer(tail.as_ref(), context.writer_identity()) else {
        return Ok(tail);
    };
    let known = tail.as_ref().map_or(ends.end_offset, |tail| tail.header.base_offset);
    let first = tail_check::first_foreign(
        connection,
        &context.mirror,
        context.writer_identity(),
        topic_id,
        ends.start_offset,
        known,
    )
    .await;
    if let Some(copy) = late_write::copy_at(destination, context, ends.start_offset, first).await {
        return Err(copy);
    }
    let own_state = if context.sequences_follow_offsets() {
        producer_state::own_producer_state(context, producers)
    } else {
        None
    };
    Err(tail_check::foreign_write(&detail, first, ends, own_state).into())
}

/// Returns the mirror's last batch with source records, if the tail has none. Prefix fillers do not count.
pub(super) async fn records_below(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    ends: offsets::LogEnds,
    tail: Option<&RawBatch>,
) -> Result<Option<RawBatch>, ResumeError> {
    let end = match tail {
        Some(tail) if invisible_tail::has_records(tail) => return Ok(None),
        Some(tail) => tail.header.base_offset,
        // The log is empty, or the cleaner has removed its last batch.
        None => ends.end_offset,
    };
    let start = context.prefix.map_or(0, |prefix| prefix.log_start).max(ends.start_offset);
    let connection = &destination.connection;
    let topic_id = destination.topic_id;
    let found = invisible_tail::read_records_below(connection, &context.mirror, topic_id, start, end).await;
    found.map_err(|e| on_error(&e, "destination"))
}

/// Returns true if the mirror's first batch has records. This covers a retention gap that is longer than the
/// backward search from the log end.
pub(super) async fn begins_with_records(
    destination: &ConnectedLeader,
    context: &ResumeContext,
    ends: offsets::LogEnds,
) -> Result<bool, ResumeError> {
    if ends.start_offset >= ends.end_offset {
        return Ok(false);
    }
    let connection = &destination.connection;
    let topic_id = destination.topic_id;
    let first = tail_check::read_some(connection, &context.mirror, topic_id, ends.start_offset, 1).await;
    let first = first.map_err(|e| on_error(&e, "destination"))?;
    Ok(batch::at_or_after(&first, ends.start_offset).is_some_and(|batch| invisible_tail::has_records(&batch)))
}
