//! Some offsets of a partition, record by record, as a consumer of committed records reads them.

use std::collections::VecDeque;
use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;
use catalog::MirrorError;
use kafka::batch::RawBatch;
use kafka::cut::{Cut, Obstacle, Piece, cut};
use kafka::fetch::{self, Position, TopicPartition};
use kafka::filler::is_gap_filler;
use kafka::records::{Records, plain};
use kafka::{Client, ErrorCode, TopicMetadata};

use crate::setup::Trouble;

/// Of one fetch, twice as many each time: some want a single record. A larger batch comes whole all the same.
const READ_BYTES_FIRST: i32 = 8 * 1024;
const READ_BYTES_MAX: i32 = 1024 * 1024;

#[derive(PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// Key, value and headers as encoded.
    pub body: Bytes,
}

/// Holds one fetch, and the records of one batch.
pub struct Log<'a> {
    side: &'static str,
    client: &'a Client,
    topic: &'a TopicMetadata,
    at: TopicPartition,
    /// What isn't among `records` yet, nor was.
    left: Range<i64>,
    read_bytes: i32,
    pieces: VecDeque<Piece>,
    records: VecDeque<Record>,
}

impl<'a> Log<'a> {
    pub fn new(
        (side, client): (&'static str, &'a Client),
        topic: &'a TopicMetadata,
        at: TopicPartition,
        offsets: Range<i64>,
    ) -> Self {
        let (pieces, records) = Default::default();
        Self { side, client, topic, at, left: offsets, read_bytes: READ_BYTES_FIRST, pieces, records }
    }

    /// What `gap.fill=record` has put where there was none doesn't count.
    pub async fn next_record(&mut self) -> Result<Option<Record>, Trouble> {
        while self.records.is_empty() && !self.left.is_empty() {
            let Some(piece) = self.pieces.pop_front() else {
                self.pieces = self.fetch().await?.into();
                self.read_bytes = READ_BYTES_MAX.min(self.read_bytes * 2);
                continue;
            };
            if let Piece::Batch(batch, _) = &piece
                && !is_gap_filler(batch)
            {
                self.records = records(batch).map_err(|reason| self.unreadable(reason))?;
            }
            self.left.start = piece.next_offset();
        }
        Ok(self.records.pop_front().filter(|record| record.offset < self.left.end))
    }

    /// At least one piece.
    async fn fetch(&self) -> Result<Vec<Piece>, Trouble> {
        let passing = |why: &dyn Display| Trouble::Passing(self.told(why));
        let leader =
            self.topic.partitions.get(&self.at.partition).and_then(|p| Some((p.leader?, p.leader_epoch)));
        let (leader, leader_epoch) = leader.ok_or_else(|| passing(&"it has no partition leader"))?;
        let connection = self.client.control(leader).await.map_err(|error| passing(&error))?;
        let position = Position {
            topic_id: self.topic.topic_id,
            offset: self.left.start,
            leader_epoch,
            bytes_max: None,
        };
        let share = fetch::fetch_committed_once(&connection, &self.at, position, self.read_bytes).await;
        let share = share.map_err(|error| passing(&error))?;
        match share.error {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => return Err(passing(&"grant READ on the topic")),
            Some(code) => return Err(passing(&code)),
            None => {}
        }
        let Cut { pieces, obstacle, .. } = cut(&share.records, self.left.start, share.aborted);
        match obstacle {
            _ if !pieces.is_empty() => Ok(pieces),
            None => Err(passing(&"nothing can be read yet, as when a transaction is open there")),
            Some(Obstacle::Corrupt { reason, .. }) => Err(passing(&reason)),
            Some(Obstacle::Unreadable { reason, .. }) => Err(self.unreadable(reason)),
            Some(Obstacle::OldFormat { magic, .. }) => {
                Err(self.unreadable(format!("message format {magic}")))
            }
        }
    }

    fn unreadable(&self, why: String) -> Trouble {
        Trouble::Lasting(MirrorError::UnsupportedMessageFormat, self.told(&why))
    }

    fn told(&self, why: &dyn Display) -> String {
        let Self { side, at: TopicPartition { topic, partition }, left, .. } = self;
        format!("{topic}[{partition}] at the {side} can't be compared from offset {} on: {why}", left.start)
    }
}

fn records(batch: &RawBatch) -> Result<VecDeque<Record>, String> {
    let plain = plain(batch)?;
    let frames = Records::new(&batch.header, &plain)?.frames();
    frames
        .map(|frame| {
            frame.map(|f| Record {
                offset: f.offset,
                timestamp_ms: f.timestamp_ms,
                body: plain.slice_ref(f.body),
            })
        })
        .collect()
}
