//! The tail check. The mirror's last batch must have been written by Lockstep and must equal the source's
//! data at the same offsets. The check precedes every run, so that a divergence is reported and nothing is
//! appended after it.

use bytes::Bytes;
use catalog::{Fill, MirrorError, ProducerIdentity};
use kafka::api::fetch::{self, FetchPosition, FetchedPartition, TopicPartition};
use kafka::api::offsets::LogEnds;
use kafka::api::producers::ProducerState;
use kafka::api::shared_fetch;
use kafka::client::Client;
use kafka::record::batch::{self, BatchHeader, RawBatch};
use kafka::record::reencode::RecordMismatch;
use kafka::{Connection, Error};
use uuid::Uuid;

use crate::clusters::log::batch_compare::compare_batches;
use crate::clusters::log::bisect::Bisection;
use crate::clusters::log::compacted_tail;
use crate::clusters::log::error::TailError;
use crate::clusters::log::invisible_tail::{has_records, has_visible_record};
use crate::clusters::sequences;

/// The maximum size of one read. A larger batch is still returned whole.
pub const READ_BYTES: i32 = 1024 * 1024;

/// Returns the last batch of the log, or `None` if the log is empty.
///
/// # Errors
/// Returns any [`Error`] of the fetch.
pub async fn read_tail(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    ends: LogEnds,
) -> Result<Option<RawBatch>, Error> {
    if ends.end_offset <= ends.start_offset {
        return Ok(None);
    }
    let last = ends.end_offset - 1;
    let tail = read_at(connection, partition, topic_id, last).await?;
    // A non-empty log must have a batch at its last offset. If none is returned, the log cannot be trusted.
    tail.map(Some).ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: format!(
            "no intact batch at the last offset {last} of {}[{}]",
            partition.topic, partition.partition
        ),
    })
}

/// Returns the batch that contains `offset`, which may be a control batch.
pub async fn read_at(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Option<RawBatch>, Error> {
    let records = read_first_batch(connection, partition, topic_id, offset).await?;
    Ok(batch::containing(&records, offset))
}

/// Works like [`read_at`] for a caller that reads many partitions at once. Small batches share their requests.
pub async fn read_with_others(
    client: &Client,
    leader: i32,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Option<RawBatch>, Error> {
    let connection = client.control(leader).await?;
    if let Some(batch) = shared_fetch::batch_at(&connection, partition, topic_id, offset).await? {
        return Ok(Some(batch));
    }
    let _permit = client.request_permit(leader).await;
    read_at(&connection, partition, topic_id, offset).await
}

pub async fn read_from(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Bytes, Error> {
    read_some(connection, partition, topic_id, offset, READ_BYTES).await
}

/// Reads the batch at or after `offset` and little else, because every resume check does this over a network that
/// may be slow. A broker that returns nothing for a small limit is asked again with the usual one.
pub async fn read_first_batch(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Bytes, Error> {
    let records = read_some(connection, partition, topic_id, offset, 1).await?;
    if batch::at_or_after(&records, offset).is_some() {
        return Ok(records);
    }
    read_from(connection, partition, topic_id, offset).await
}

/// Reads up to `bytes_max` bytes from `offset`. The first batch is always returned whole (KIP-74).
pub async fn read_some(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
    bytes_max: i32,
) -> Result<Bytes, Error> {
    let position = FetchPosition { topic_id, offset, leader_epoch: -1, bytes_max: None };
    let fetched = fetch::fetch_once(connection, partition, position, bytes_max).await?;
    check_fetch_error(fetched, offset).map(|share| share.records)
}

pub(crate) fn check_fetch_error(fetched: FetchedPartition, offset: i64) -> Result<FetchedPartition, Error> {
    let TopicPartition { topic, partition } = &fetched.partition;
    match fetched.error {
        Some(code) => {
            Err(Error::Broker { what: format!("Fetch of {topic}[{partition}] at offset {offset}"), code })
        }
        None => Ok(fetched),
    }
}

/// Checks that Lockstep wrote the last batch, and that the batch is at its intended offset.
///
/// # Errors
/// Returns a description of the batch that was found instead.
pub fn check_writer(tail: Option<&RawBatch>, writer: WriterIdentity<'_>) -> Result<(), String> {
    let Some(header) = tail.map(|batch| &batch.header).filter(|h| !writer.wrote_in_place(h)) else {
        return Ok(());
    };
    let producer = writer.producer;
    let first = header.base_offset;
    let last = header.last_offset();
    if header.producer_id == producer.producer_id {
        let sequence = header.base_sequence;
        return Err(format!("Lockstep's batch with sequence {sequence} is at offsets {first} to {last}"));
    }
    let found_id = header.producer_id;
    let own_id = producer.producer_id;
    Err(format!(
        "the last batch, at offsets {first} to {last}, has producer id {found_id}, but Lockstep's is {own_id}"
    ))
}

/// The producer identities under which Lockstep writes to a mirror.
#[derive(Clone, Copy)]
pub struct WriterIdentity<'a> {
    pub producer: ProducerIdentity,
    pub fill: Option<&'a Fill>,
    /// Batches below this offset were written before the topic became a mirror, and count as Lockstep's.
    pub adopted_end: i64,
    /// After a repair, as after markers, a sequence does not show its offset.
    pub is_repaired: bool,
}

impl WriterIdentity<'_> {
    /// Returns true if Lockstep wrote the batch and it is at its intended offset.
    ///
    /// Lockstep derives each sequence from the offset, so a mismatch means that a foreign write displaced the
    /// batch. Markers take no sequence numbers, so in a mirror with markers only the comparison of records
    /// can detect a displacement.
    pub fn wrote_in_place(&self, header: &BatchHeader) -> bool {
        let id = header.producer_id;
        if header.last_offset() < self.adopted_end {
            return true;
        }
        if header.is_control() {
            return id == self.producer.producer_id || self.fill.is_some_and(|fill| fill.has_used(id));
        }
        let in_place = header.base_sequence == sequences::sequence_at(header.base_offset);
        id == self.producer.producer_id && (in_place || self.fill.is_some() || self.is_repaired)
    }
}

/// Returns the first offset whose batch is foreign or displaced, given that the batch at `tail` is.
///
/// Every later batch is foreign or displaced too, so a binary search finds the offset in about 30 reads for a
/// billion offsets. If a read fails, the best result so far is returned, because the foreign write is already
/// certain.
pub async fn first_foreign(
    connection: &Connection,
    partition: &TopicPartition,
    writer: WriterIdentity<'_>,
    topic_id: Uuid,
    log_start: i64,
    tail: i64,
) -> i64 {
    let mut bisection = Bisection::new(log_start, tail);
    while let Some(middle) = bisection.middle() {
        let Ok(records) = read_from(connection, partition, topic_id, middle).await else { break };
        let Some(RawBatch { header, .. }) = batch::at_or_after(&records, middle) else { break };
        if writer.wrote_in_place(&header) {
            bisection.mark_good(header.next_offset());
        } else {
            bisection.mark_bad(header.base_offset);
        }
    }
    bisection.first()
}

/// Returns the failure for a mirror to which another producer has written, starting at offset `first`.
pub fn foreign_write(
    detail: &str,
    first: i64,
    ends: LogEnds,
    own_state: Option<&ProducerState>,
) -> TailError {
    let total = ends.end_offset - first;
    // Lockstep's sequences equal source offsets, so the last sequence shows how far the source was mirrored.
    let displaced = own_state.filter(|state| state.last_sequence >= 0).map(|state| {
        let next = i64::from(sequences::sequence_after(state.last_sequence, 1));
        (next - i64::from(sequences::sequence_at(first))).rem_euclid(1 << 31)
    });
    let breakdown = match displaced.filter(|displaced| *displaced <= total) {
        Some(displaced) => {
            format!("{} foreign records and {displaced} displaced mirrored records", total - displaced)
        }
        None => "the number of displaced mirrored records is unknown".to_owned(),
    };
    let message = format!(
        "another producer wrote to the mirror: {total} offsets starting at {first} do not match the source \
         ({breakdown}); {detail}; check which principals have WRITE permission on the mirror topic"
    );
    TailError::Mismatch { error: MirrorError::ForeignWrite, offset: first, message }
}

/// Checks that the mirror's last batch equals the source's data. A batch that ends below `first`, the first
/// offset to mirror that the source still has, is not compared.
pub async fn verify(
    client: &Client,
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    source_ends: LogEnds,
    first: i64,
    tail: Option<&RawBatch>,
) -> Result<(), TailError> {
    let Some(mirror) = tail else { return Ok(()) };
    let last = mirror.header.last_offset();
    if last < first {
        return Ok(());
    }
    if last >= source_ends.end_offset {
        return Err(truncated(source_ends.end_offset, last + 1));
    }
    // An offset above the high watermark cannot be read or trusted yet. After an unclean election at the
    // source, other records may take its place.
    if last >= source_ends.high_watermark {
        let high_watermark = source_ends.high_watermark;
        return Err(TailError::Retriable(format!(
            "source: the high watermark {high_watermark} has not reached the mirror's last offset {last}"
        )));
    }
    // The source's log start may be inside a batch whose first records the mirror has. A fetch below the log
    // start fails, but a fetch at the log start returns the whole batch.
    let start = source_ends.start_offset;
    let is_visible = last >= source_ends.start_offset;
    let source = source_batch(client, connection, partition, topic_id, start, mirror).await?;
    let Some(source) = source else { return Ok(()) };
    let found = match compare_batches(mirror, &source) {
        // Only the list of aborted transactions shows whether a transactional record is visible.
        Ok(())
            if is_visible
                && !has_records(mirror)
                && source.header.is_transactional()
                && !source.header.is_control() =>
        {
            match has_visible_record(connection, partition, topic_id, last).await {
                Ok(Some(false)) => return Ok(()),
                Ok(Some(true)) => {
                    RecordMismatch::Differs { offset: last, what: "record, of which the mirror has none," }
                }
                Ok(None) => {
                    return Err(TailError::Retriable(format!(
                        "source: offset {last} is not stable yet; if this persists, the source has a \
                         hanging transaction (use kafka-transactions.sh find-hanging and abort)"
                    )));
                }
                Err(error) => return Err(TailError::Retriable(format!("source: {error}"))),
            }
        }
        Ok(()) => return Ok(()),
        Err(RecordMismatch::Unreadable { side, reason, .. }) => {
            return Err(TailError::Retriable(format!(
                "the {side}'s last batch cannot be compared: {reason}"
            )));
        }
        Err(found) => found,
    };
    let message = format!(
        "the mirror differs from the source: at offset {last} the source has a batch with offsets {} to \
         {}, and the mirror has a batch with offsets {} to {}: {found}",
        source.header.base_offset,
        source.header.last_offset(),
        mirror.header.base_offset,
        mirror.header.last_offset()
    );
    let offset = mirror.header.base_offset.max(source.header.base_offset);
    Err(TailError::Mismatch { error: MirrorError::DestinationLogDiverged, offset, message })
}

/// Settles the usual case of [`verify`] with a shared request. False means only that the full check must decide.
pub async fn has_same_records(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    source_ends: LogEnds,
    mirrored: &RawBatch,
) -> bool {
    let last = mirrored.header.last_offset();
    if !has_records(mirrored) || !(source_ends.start_offset..source_ends.high_watermark).contains(&last) {
        return false;
    }
    let found = shared_fetch::batch_at(connection, partition, topic_id, last).await;
    matches!(found, Ok(Some(batch)) if compare_batches(mirrored, &batch).is_ok())
}

/// Reads the source batch with which `mirror` is compared. Returns `None` if compaction has left none.
async fn source_batch(
    client: &Client,
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    log_start: i64,
    mirror: &RawBatch,
) -> Result<Option<RawBatch>, TailError> {
    let failed = |error: Error| TailError::Retriable(format!("source: {error}"));
    // The source may still have the first records of a batch whose last offset it has removed.
    let first = has_records(mirror).then_some(mirror.header.base_offset);
    for offset in std::iter::once(mirror.header.last_offset()).chain(first) {
        let from = offset.max(log_start);
        let records = read_first_batch(connection, partition, topic_id, from).await.map_err(failed)?;
        if let Some(found) = batch::at_or_after(&records, offset) {
            return Ok(Some(found));
        }
        let is_removed = compacted_tail::is_removed_from(client, connection, partition, topic_id, from);
        if !is_removed.await.map_err(failed)? {
            return Err(TailError::Retriable(format!(
                "source: no batch was returned for offset {offset}, although the offset is within the log"
            )));
        }
    }
    Ok(None)
}

/// Returns true if the tail check failed on a mirror batch without records, which means that the source has a
/// record where the mirror has none.
pub fn lacks_a_record(mirror: &RawBatch, failure: &TailError) -> bool {
    !has_records(mirror) && matches!(failure, TailError::Mismatch { .. })
}

/// Returns the failure for a source that has lost its records from offset `end`, while the mirror ends at
/// `position`.
pub(crate) fn truncated(end: i64, position: i64) -> TailError {
    let message = format!(
        "the source has lost its records from offset {end}, and the mirror ends at {position}: {} offsets \
         of the mirror are not at the source (the cause is an unclean leader election or a truncation at \
         the source)",
        position - end
    );
    TailError::Mismatch { error: MirrorError::UnexpectedTruncation, offset: end, message }
}

#[cfg(test)]
mod tests;
