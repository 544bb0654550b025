//! Reads a range of a partition record by record, as a `read_committed` consumer does.

use std::collections::VecDeque;
use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;
use kafka::api::fetch::{self, FetchPosition, Isolation, TopicPartition};
use kafka::api::shared_fetch;
use kafka::record::batch::RawBatch;
use kafka::record::filler::is_gap_body;
use kafka::record::records::{Records, decompress};
use kafka::record::split::{Piece, SplitRecords, UnmirrorableBatch, split};
use kafka::{Client, ErrorCode, TopicMetadata};

use crate::clusters::log::error::ReadError;

/// The byte limit of the first fetch. It doubles with each fetch, because some callers need only one record.
/// A broker still returns a larger batch whole.
const READ_BYTES_FIRST: i32 = 8 * 1024;
const READ_BYTES_MAX: i32 = 1024 * 1024;
/// The byte limit in a shared request, which is the size of a Java producer's batch.
const SHARED_READ_BYTES: i32 = 16 * 1024;

#[derive(PartialEq, Eq)]
pub struct CommittedRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The encoded key, value and headers.
    pub body: Bytes,
}

/// A reader of committed records. It buffers one fetch response and the decoded records of one batch.
pub struct CommittedRecordReader<'a> {
    side: &'static str,
    client: &'a Client,
    topic: &'a TopicMetadata,
    at: TopicPartition,
    /// The offsets that have not been decoded yet.
    remaining: Range<i64>,
    read_bytes: i32,
    shares_first_fetch: bool,
    pieces: VecDeque<Piece>,
    records: VecDeque<CommittedRecord>,
}

impl<'a> CommittedRecordReader<'a> {
    pub fn new(
        side: &'static str,
        client: &'a Client,
        topic: &'a TopicMetadata,
        at: TopicPartition,
        offsets: Range<i64>,
    ) -> Self {
        let (pieces, records) = Default::default();
        Self {
            side,
            client,
            topic,
            at,
            remaining: offsets,
            read_bytes: READ_BYTES_FIRST,
            shares_first_fetch: false,
            pieces,
            records,
        }
    }

    /// Lets the first fetch share a request, for a caller that reads one record of many partitions at once.
    pub fn with_others(self) -> Self {
        Self { shares_first_fetch: true, ..self }
    }

    /// Returns the next committed record, or `None` at the end of the range. It skips the fillers that
    /// `gap.fill=record` wrote.
    pub async fn next_record(&mut self) -> Result<Option<CommittedRecord>, ReadError> {
        while self.records.is_empty() && !self.remaining.is_empty() {
            let Some(piece) = self.pieces.pop_front() else {
                self.pieces = self.fetch().await?.into();
                self.read_bytes = READ_BYTES_MAX.min(self.read_bytes * 2);
                continue;
            };
            if let Piece::Batch(batch, _) = &piece {
                self.records = records(batch).map_err(|reason| self.unreadable(reason))?;
            }
            self.remaining.start = piece.next_offset();
        }
        Ok(self.records.pop_front().filter(|record| record.offset < self.remaining.end))
    }

    /// Fetches from the next offset and returns at least one piece.
    async fn fetch(&self) -> Result<Vec<Piece>, ReadError> {
        let retriable = |why: &dyn Display| ReadError::Retriable(self.error_message(why));
        let leader =
            self.topic.partitions.get(&self.at.partition).and_then(|p| Some((p.leader?, p.leader_epoch)));
        let (leader, leader_epoch) = leader.ok_or_else(|| retriable(&"it has no partition leader"))?;
        let connection = self.client.control(leader).await.map_err(|error| retriable(&error))?;
        let position = FetchPosition {
            topic_id: self.topic.topic_id,
            offset: self.remaining.start,
            leader_epoch,
            bytes_max: None,
        };
        if self.shares_first_fetch && self.read_bytes == READ_BYTES_FIRST {
            let position = FetchPosition { bytes_max: Some(SHARED_READ_BYTES), ..position };
            let shared = shared_fetch::read(&connection, &self.at, position, Isolation::ReadCommitted).await;
            if let Some(share) = shared.map_err(|error| retriable(&error))? {
                let pieces = split(&share.records, self.remaining.start, share.aborted).pieces;
                if !pieces.is_empty() {
                    return Ok(pieces);
                }
            }
        }
        let fetched = fetch::fetch_committed_once(&connection, &self.at, position, self.read_bytes).await;
        let share = fetched.map_err(|error| retriable(&error))?;
        match share.error {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                return Err(ReadError::NotAuthorized(self.error_message(&"grant READ on the topic")));
            }
            Some(code) => return Err(retriable(&code)),
            None => {}
        }
        let SplitRecords { pieces, unmirrorable: obstacle, .. } =
            split(&share.records, self.remaining.start, share.aborted);
        match obstacle {
            _ if !pieces.is_empty() => Ok(pieces),
            None => Err(retriable(&"no committed data is available yet; a transaction may be open")),
            Some(UnmirrorableBatch::Corrupt { reason, .. }) => Err(retriable(&reason)),
            Some(UnmirrorableBatch::Unreadable { reason, .. }) => Err(self.unreadable(reason)),
            Some(UnmirrorableBatch::PrefixFillers { .. }) => Err(retriable(&"its prefix is not trimmed yet")),
        }
    }

    fn unreadable(&self, why: String) -> ReadError {
        ReadError::Unreadable(self.error_message(&why))
    }

    fn error_message(&self, why: &dyn Display) -> String {
        let Self { side, at: TopicPartition { topic, partition }, remaining: left, .. } = self;
        format!("{topic}[{partition}] at the {side} cannot be compared from offset {}: {why}", left.start)
    }
}

fn records(batch: &RawBatch) -> Result<VecDeque<CommittedRecord>, String> {
    let plain = decompress(batch)?;
    let frames = Records::new(&batch.header, &plain)?.unparsed_records();
    frames
        .filter(|frame| !frame.as_ref().is_ok_and(|frame| is_gap_body(frame.body)))
        .map(|frame| {
            frame.map(|f| CommittedRecord {
                offset: f.offset,
                timestamp_ms: f.timestamp_ms,
                body: plain.slice_ref(f.body),
            })
        })
        .collect()
}
