//! Reads the destination's producer state, and derives the sequence with which a run continues.

use catalog::{Capability, MirrorError};
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets::{self, LogEnds};
use kafka::api::producers::{self, ProducerState};
use tokio::time::Instant;

use crate::clusters::broker_limits::BrokerLimits;
use crate::clusters::sequences;
use crate::partition::context::ResumeContext;
use crate::partition::leader::ConnectedLeader;
use crate::partition::resume_error::{ResumeError, fail, on_error, retry};
use crate::pipeline::append_queue::{
    self, BatchSizeLimits, EarlyFill, GapFillMethod, LateMarkers, LateWrites, QueueStart,
};

/// A producer expiration time under which no timestamp is recent, not even one in the future.
const NEVER_GUARDED_MS: i64 = i64::MIN;

/// Returns the mirror's log offsets and the destination's producer states.
pub(in crate::partition) async fn read(
    destination: &ConnectedLeader,
    context: &ResumeContext,
) -> Result<(LogEnds, Vec<ProducerState>), ResumeError> {
    let connection = &destination.connection;
    let TopicPartition { topic, partition } = &context.mirror;
    let destination_error = |e| on_error(&e, "destination");
    let ends = offsets::log_ends(connection, topic, *partition, destination.epoch);
    // Sequences follow from offsets until the first marker.
    if context.capabilities.lacks(Capability::ProducerState) && context.sequences_follow_offsets() {
        return Ok((ends.await.map_err(destination_error)?, Vec::new()));
    }
    let states = producers::describe_producers(connection, topic, *partition);
    let (ends, memory) = tokio::join!(ends, states);
    let ends = ends.map_err(destination_error)?;
    let memory = memory.map_err(destination_error)?;
    if context.sequences_follow_offsets() {
        return Ok((ends, memory));
    }
    Ok((ends, read_at_unchanged_end(destination, &context.mirror, ends).await?))
}

/// Reads the producer states, and retries unless the log still ends where it did in `before`.
async fn read_at_unchanged_end(
    destination: &ConnectedLeader,
    mirror: &TopicPartition,
    before: LogEnds,
) -> Result<Vec<ProducerState>, ResumeError> {
    let connection = &destination.connection;
    let TopicPartition { topic, partition } = mirror;
    let destination_error = |e| on_error(&e, "destination");
    let states =
        producers::describe_producers(connection, topic, *partition).await.map_err(destination_error)?;
    let after = offsets::log_ends(connection, topic, *partition, destination.epoch)
        .await
        .map_err(destination_error)?;
    if after.end_offset == before.end_offset {
        return Ok(states);
    }
    tracing::trace!(mark = "requests-arrive-during-resume-check");
    let old_end = before.end_offset;
    let new_end = after.end_offset;
    Err(retry(format!(
        "the mirror's log end moved from {old_end} to {new_end}: earlier requests are still arriving"
    )))
}

pub(in crate::partition) fn own_producer_state<'a>(
    context: &ResumeContext,
    states: &'a [ProducerState],
) -> Option<&'a ProducerState> {
    states.iter().find(|p| p.producer_id == context.producer.producer_id)
}

/// Returns the highest epoch of the partition's gap markers that the destination knows.
pub(in crate::partition) fn marker_epoch(context: &ResumeContext, states: &[ProducerState]) -> Option<i32> {
    let fill = context.fill.as_ref()?;
    states.iter().find(|state| state.producer_id == fill.producer_id).map(|state| state.producer_epoch)
}

/// Builds the initial state of the append queue from the destination's state for the mirror's producer id.
pub(in crate::partition) fn build_queue_start(
    context: &ResumeContext,
    position: i64,
    states: &[ProducerState],
    limits: BrokerLimits,
    in_flight_expires_at: Instant,
) -> Result<QueueStart, ResumeError> {
    let own_state = own_producer_state(context, states);
    let own_epoch = i32::from(context.producer.producer_epoch);
    if let Some(other) = own_state.filter(|p| p.producer_epoch > own_epoch) {
        let message = format!(
            "this mirror was fenced: the destination has epoch {} for its producer id, but the mirror uses \
             epoch {own_epoch}",
            other.producer_epoch
        );
        return Err(fail(MirrorError::IllegalState, position, message));
    }
    let current_state = own_state.filter(|p| p.producer_epoch == own_epoch);
    let last = current_state.map(|p| p.last_sequence).filter(|sequence| *sequence >= 0);
    let next_sequence = match last {
        // Markers take offsets but no sequence numbers, so continue from the broker's last sequence.
        Some(last) if !context.sequences_follow_offsets() => sequences::sequence_after(last, 1),
        _ => sequences::sequence_at(position),
    };
    // Without markers, every batch takes its sequence from its offset. A different sequence means that an
    // earlier request arrived between the reads of the log end and the producer state. Combining the sequence
    // from one read with the offset from the other would append a batch twice.
    if let Some(p) = current_state.filter(|p| p.last_sequence >= 0)
        && sequences::sequence_after(p.last_sequence, 1) != next_sequence
    {
        tracing::trace!(mark = "requests-arrive-during-resume-check");
        return Err(retry(format!(
            "the destination's last sequence {} for this producer does not match the mirror's log end \
             {position}: earlier requests are still arriving",
            p.last_sequence
        )));
    }
    Ok(QueueStart {
        producer: context.producer,
        position,
        next_sequence,
        fill_method: GapFillMethod::NotAcquired,
        batch_bytes: cap_batch_sizes(context.batch_bytes, limits),
        producer_timestamp_ms: current_state.map(|p| p.last_timestamp_ms),
        expiration_ms: match context.capabilities.unguarded_because() {
            Some(_) => NEVER_GUARDED_MS,
            None => limits.producer_expiration_ms,
        },
        request_bytes_max: limits.request_bytes_max,
        in_flight_expires_at,
        is_end_read_after_expiry: false,
        // An owner records its fill identity before its first marker.
        late_writes: match context.fill {
            Some(_) => context.late_writes,
            None => LateWrites { markers: LateMarkers::None, ..context.late_writes },
        },
        early_fill: EarlyFill::Never,
        backlog_end: None,
        guard_confirmed_at: context.checked_at,
    })
}

/// Caps the coalesced batch size at the topic's limit and at the broker's request limit.
fn cap_batch_sizes(sizes: BatchSizeLimits, limits: BrokerLimits) -> BatchSizeLimits {
    let request_max = limits.request_bytes_max.saturating_sub(append_queue::REQUEST_OVERHEAD_BYTES);
    BatchSizeLimits { coalesced_max: sizes.coalesced_max.min(sizes.max).min(request_max), ..sizes }
}

#[cfg(test)]
mod tests {
    use catalog::{Fill, ProducerIdentity};

    use super::*;
    use crate::partition::context::tests::test_context;
    use crate::partition::error_policy::ErrorAction;
    use crate::partition::resume_error::ResumeError;

    const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 7, producer_epoch: 1 };

    fn start(position: i64, states: &[(i64, i32, i32)]) -> Result<QueueStart, ResumeError> {
        start_with_fill(None, position, states)
    }

    fn start_with_fill(
        fill: Option<Fill>,
        position: i64,
        states: &[(i64, i32, i32)],
    ) -> Result<QueueStart, ResumeError> {
        let context = ResumeContext { producer: PRODUCER, fill, ..test_context() };
        let state = |(producer_id, producer_epoch, last_sequence): &(i64, i32, i32)| ProducerState {
            producer_id: *producer_id,
            producer_epoch: *producer_epoch,
            last_sequence: *last_sequence,
            last_timestamp_ms: 1,
            is_in_transaction: false,
        };
        let memory: Vec<_> = states.iter().map(state).collect();
        build_queue_start(&context, position, &memory, BrokerLimits::default(), Instant::now())
    }

    /// Requests from a killed process can arrive after the log end is read and before the producer state is
    /// read. With these values, the next batch would be appended 77 offsets too high.
    #[test]
    fn a_log_end_that_disagrees_with_the_producer_state_is_retried() {
        let Err(ResumeError::Action(ErrorAction::Retry { message })) = start(2328, &[(7, 1, 2404)]) else {
            panic!("the resume check must be retried")
        };
        assert!(message.contains("earlier requests are still arriving"), "{message}");
    }

    #[test]
    fn sequences_continue_from_the_log_end() {
        assert_eq!(
            start(2405, &[(7, 1, 2404)]).map(|s| (s.next_sequence, s.producer_timestamp_ms)),
            Ok((2405, Some(1)))
        );
        assert_eq!(
            start(2405, &[(8, 0, 3)]).map(|s| (s.next_sequence, s.producer_timestamp_ms)),
            Ok((2405, None))
        );
        let wrapped = (1i64 << 31) + 5;
        assert_eq!(start(wrapped, &[(7, 1, 4)]).map(|s| s.next_sequence), Ok(5));
    }

    /// Markers take offsets but no sequence numbers.
    #[test]
    fn after_markers_sequences_continue_from_the_producer_state() {
        let fill = Some(Fill { producer_id: 70, next_epoch: 1, earlier: vec![] });
        let gapped =
            |position, states| start_with_fill(fill.clone(), position, states).map(|s| s.next_sequence);
        assert_eq!(gapped(2405, &[(7, 1, 1999)]), Ok(2000));
        assert_eq!(gapped(2405, &[(7, 1, i32::MAX)]), Ok(0));
        assert_eq!(gapped(2405, &[]), Ok(2405), "no producer state");
        assert_eq!(gapped(2405, &[(7, 1, -1)]), Ok(2405), "the producer has written only a marker");
    }

    #[test]
    fn a_higher_producer_epoch_means_that_the_mirror_was_fenced() {
        let Err(ResumeError::Action(ErrorAction::Fail { error, .. })) = start(10, &[(7, 2, 9)]) else {
            panic!("fenced")
        };
        assert_eq!(error, MirrorError::IllegalState);
    }
}
