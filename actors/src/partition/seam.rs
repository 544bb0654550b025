//! The seam: the last batch of the mirror must be ours, and equal to what the source has at the
//! same offsets. Checked before each run, so that a divergence is named and never built upon.

use bytes::Bytes;
use catalog::{Fill, MirrorError, ProducerIdentity};
use kafka::batch::{self, BatchHeader, RawBatch};
use kafka::fetch::{self, Position, Share, TopicPartition};
use kafka::offsets::LogEnds;
use kafka::producers::ProducerState;
use kafka::reencode::Mismatch;
use kafka::{Connection, Error};
use uuid::Uuid;

use crate::lane;
use crate::partition::FootingError;
use crate::partition::halving::Halving;
use crate::partition::image::image;
use crate::partition::machine::NotFooted;
use crate::partition::parted::truncated;
use crate::partition::unseen::{has_records, shows_record};
use crate::verdict::Verdict;

/// Read around one offset, at most; a larger batch comes whole all the same.
pub(super) const READ_BYTES: i32 = 1024 * 1024;

/// The last batch before the log end, if the log holds one.
///
/// # Errors
/// Any [`Error`] of the fetch.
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
    // A log that has offsets has a batch there: not seeing it is no reason to trust it.
    tail.map(Some).ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: format!(
            "no intact batch at the last offset {last} of {}[{}]",
            partition.topic, partition.partition
        ),
    })
}

/// The batch that holds an offset, control batches and all.
pub async fn read_at(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Option<RawBatch>, Error> {
    let records = read_from(connection, partition, topic_id, offset).await?;
    Ok(batch::containing(&records, offset))
}

pub(super) async fn read_from(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Bytes, Error> {
    read_some(connection, partition, topic_id, offset, READ_BYTES).await
}

/// At most so many bytes; the first batch comes whole, however little is asked for (KIP-74).
pub(crate) async fn read_some(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
    bytes_max: i32,
) -> Result<Bytes, Error> {
    let position = Position { topic_id, offset, leader_epoch: -1, bytes_max: None };
    let share = fetch::fetch_once(connection, partition, position, bytes_max).await?;
    intact(share, offset).map(|share| share.records)
}

pub(super) fn intact(share: Share, offset: i64) -> Result<Share, Error> {
    let TopicPartition { topic, partition } = &share.partition;
    match share.error {
        Some(code) => {
            Err(Error::Broker { what: format!("Fetch of {topic}[{partition}] at offset {offset}"), code })
        }
        None => Ok(share),
    }
}

/// Whoever wrote the last batch must be us, and it must stand where it was meant to.
///
/// # Errors
/// What was found instead, in words.
pub fn check_author(tail: Option<&RawBatch>, author: Author<'_>) -> Result<(), String> {
    let Some(header) = tail.map(|batch| &batch.header).filter(|h| !author.is_ours_in_place(h)) else {
        return Ok(());
    };
    let producer = author.producer;
    let (first, last) = (header.base_offset, header.last_offset());
    if header.producer_id == producer.producer_id {
        let sequence = header.base_sequence;
        return Err(format!("our batch of sequence {sequence} stands at offsets {first} to {last}"));
    }
    let (theirs, ours) = (header.producer_id, producer.producer_id);
    Err(format!("the last batch, at offsets {first} to {last}, has producer id {theirs}, ours is {ours}"))
}

/// Under which identities we write to a mirror.
#[derive(Clone, Copy)]
pub struct Author<'a> {
    pub producer: ProducerIdentity,
    pub fill: Option<&'a Fill>,
    /// What stands below it was there before the topic became a mirror, and is as good as ours.
    pub adopted_end: i64,
}

impl Author<'_> {
    /// What we append takes its sequence from its offset: a batch of ours with another one stands where
    /// it wasn't meant to, because somebody wrote before it. Where markers have filled gaps, which take no
    /// sequences, only what the batch holds can tell ([`check`]).
    fn is_ours_in_place(&self, header: &BatchHeader) -> bool {
        let id = header.producer_id;
        if header.last_offset() < self.adopted_end {
            return true;
        }
        if header.is_control() {
            return id == self.producer.producer_id || self.fill.is_some_and(|fill| fill.has_used(id));
        }
        let in_place = header.base_sequence == lane::sequence_at(header.base_offset);
        id == self.producer.producer_id && (in_place || self.fill.is_some())
    }
}

/// The first offset that isn't ours or not where it was meant to be, when the batch that begins at
/// `tail` is such a one. From there on nothing is ours in its place, so it is found by halving: some 30
/// reads of one batch each in a log of a billion offsets. Where one can't be read, what is known by then
/// is the answer: that others have written is certain.
pub async fn first_foreign(
    connection: &Connection,
    partition: &TopicPartition,
    author: Author<'_>,
    topic_id: Uuid,
    (log_start, tail): (i64, i64),
) -> i64 {
    let mut halving = Halving::new(log_start, tail);
    while let Some(middle) = halving.middle() {
        let Ok(records) = read_from(connection, partition, topic_id, middle).await else { break };
        let Some(RawBatch { header, .. }) = batch::at_or_after(&records, middle) else { break };
        if author.is_ours_in_place(&header) {
            halving.right(header.next_offset());
        } else {
            halving.wrong(header.base_offset);
        }
    }
    halving.first()
}

/// The failure of a mirror in which others have written from `first` on.
pub fn foreign_write(what: &str, first: i64, ends: LogEnds, ours: Option<&ProducerState>) -> FootingError {
    let all = ends.end_offset - first;
    // Our sequences are offsets: the last one says how far we had come at the source.
    let displaced = ours.filter(|state| state.last_sequence >= 0).map(|state| {
        let next = i64::from(lane::sequence_after(state.last_sequence, 1));
        (next - i64::from(lane::sequence_at(first))).rem_euclid(1 << 31)
    });
    let whose = match displaced.filter(|displaced| *displaced <= all) {
        Some(displaced) => {
            format!("{} of others and {displaced} of ours, displaced by them", all - displaced)
        }
        None => "how many of them are ours, displaced, isn't remembered there".to_owned(),
    };
    let message = format!(
        "another producer wrote to the mirror: {all} offsets from {first} on are not the source's ({whose}); {what}; \
         see who may WRITE there"
    );
    NotFooted::Verdict(Verdict::Fail { error: MirrorError::ForeignWrite, offset: first, message })
}

/// The mirror's last batch equals the source's, where the source still has it and it was to be mirrored: from `first`
/// on.
pub async fn check(
    connection: &Connection,
    partition: &TopicPartition,
    topic_id: Uuid,
    (source_ends, first): (LogEnds, i64),
    tail: Option<&RawBatch>,
) -> Result<(), FootingError> {
    let Some(mirror) = tail else { return Ok(()) };
    let last = mirror.header.last_offset();
    let retry = |message: String| NotFooted::Verdict(Verdict::Retry { message });
    if last < first {
        return Ok(());
    }
    if last >= source_ends.end_offset {
        return Err(truncated(source_ends.end_offset, last + 1));
    }
    // Not to be read yet, so not to be trusted either: after an unclean election at the source,
    // other records may come to stand there.
    if last >= source_ends.high_watermark {
        let seen = source_ends.high_watermark;
        return Err(retry(format!(
            "source: the high watermark {seen} hasn't reached the mirror's last offset {last}"
        )));
    }
    // The log start may lie inside a batch of which the mirror has the first records: below it nothing can be asked for,
    // and the batch comes whole.
    let (start, is_shown) = (source_ends.start_offset, last >= source_ends.start_offset);
    let records = read_from(connection, partition, topic_id, last.max(start)).await;
    let records = records.map_err(|e| retry(format!("source: {e}")))?;
    let Some(source) = batch::at_or_after(&records, last) else {
        return Err(retry(format!("source: no batch at offset {last}, where its log has one")));
    };
    let found = match image(mirror, &source) {
        // Only the list of aborted ones tells whether a transaction's record is seen.
        Ok(())
            if is_shown
                && !has_records(mirror)
                && source.header.is_transactional()
                && !source.header.is_control() =>
        {
            match shows_record(connection, partition, topic_id, last).await {
                Ok(Some(false)) => return Ok(()),
                Ok(Some(true)) => {
                    Mismatch::Differs { offset: last, what: "record, of which the mirror has none," }
                }
                Ok(None) => {
                    return Err(retry(format!(
                        "source: offset {last} isn't stable yet; if that stays so, a transaction hangs there \
                         (kafka-transactions.sh find-hanging, abort)"
                    )));
                }
                Err(error) => return Err(retry(format!("source: {error}"))),
            }
        }
        Ok(()) => return Ok(()),
        Err(Mismatch::Unreadable { side, reason, .. }) => {
            return Err(retry(format!("the {side}'s last batch can't be compared: {reason}")));
        }
        Err(found) => found,
    };
    let message = format!(
        "the mirror isn't an image of the source: at offset {last} the source has a batch of offsets {} to {}, the \
         mirror one of {} to {}: {found}",
        source.header.base_offset,
        source.header.last_offset(),
        mirror.header.base_offset,
        mirror.header.last_offset()
    );
    let offset = mirror.header.base_offset.max(source.header.base_offset);
    Err(NotFooted::Verdict(Verdict::Fail { error: MirrorError::DestinationLogDiverged, offset, message }))
}

/// Whether [`check`] found that the source has a record where the mirror's last batch has none, and nothing else.
pub fn lacks_a_record(mirror: &RawBatch, why: &FootingError) -> bool {
    !has_records(mirror) && matches!(why, NotFooted::Verdict(Verdict::Fail { .. }))
}

#[cfg(test)]
mod tests;
