//! Reads the chunks of one staging partition.

use std::ops::Range;

use catalog::cuts::Outcomes;
use kafka::api::fetch::{self, FetchPosition, FetchedPartition, Isolation, TopicPartition};
use kafka::api::shared_fetch;
use kafka::record::batch;
use kafka::record::records::{Records, decompress};
use kafka::{Client, Connection, ErrorCode};

use super::chunk::{Assembler, BATCH_BYTES_MAX, Chunk, FRAGMENT_BYTES};
use crate::clusters::log_offsets::OffsetKind;
use crate::staging::leaders::{Leaders, refusal};

/// This many fragments fit into one partition's part of a shared fetch.
const SHARED_FRAGMENTS_MAX: i64 = 16;
const SEARCH_GROWTH: i64 = 8;

/// A chunk and its offsets in the staging partition.
pub type StagedChunk = (Chunk, Range<i64>);

pub struct Reader {
    client: Client,
    leaders: Leaders,
    at: TopicPartition,
    /// The staging offset from which the next chunk is looked for. It is 0 before the first read.
    pub cursor: i64,
}

fn fetch_bytes(offsets: Range<i64>) -> usize {
    BATCH_BYTES_MAX.min((offsets.end - offsets.start).max(1) as usize * FRAGMENT_BYTES)
}

impl Reader {
    pub async fn open(client: &Client, at: TopicPartition) -> Result<Self, String> {
        let leaders = Leaders::find_one("destination", client, &at).await?;
        Ok(Self { client: client.clone(), leaders, at, cursor: 0 })
    }

    /// Returns the greatest size of the next fetch.
    pub fn fetch_bytes(&self, staging_end: i64) -> usize {
        fetch_bytes(self.cursor..staging_end)
    }

    /// Returns the term's first chunk that ends after the source offset, if there is one, and maybe some that follow it.
    /// `outcomes` must come from the seal that allows the read.
    pub async fn read(
        &self,
        term: u64,
        offset: i64,
        staging_end: i64,
        outcomes: &Outcomes,
    ) -> Result<Vec<StagedChunk>, String> {
        let _permit = self.client.request_permit(self.leaders.leader(&self.at)).await;
        let mut chunks = match self.cursor {
            0 => self.search(term, offset, staging_end).await?,
            cursor => self.scan(term, offset, cursor..staging_end).await?,
        };
        for (chunk, _) in &mut chunks {
            chunk.add_aborts(outcomes);
        }
        Ok(chunks)
    }

    /// Looks ever further back from the end, because a log without trims holds a day of chunks that the mirror has.
    async fn search(&self, term: u64, offset: i64, staging_end: i64) -> Result<Vec<StagedChunk>, String> {
        let log_start = self.log_start().await?;
        let mut distance = SHARED_FRAGMENTS_MAX;
        loop {
            let from = log_start.max(staging_end - distance);
            let chunks = self.scan(term, offset, from..staging_end).await?;
            if from == log_start || chunks.first().is_some_and(|(chunk, _)| chunk.offsets.start <= offset) {
                return Ok(chunks);
            }
            distance = distance.saturating_mul(SEARCH_GROWTH);
        }
    }

    async fn scan(&self, term: u64, offset: i64, mut rest: Range<i64>) -> Result<Vec<StagedChunk>, String> {
        let mut assembler = Assembler::new(term, offset);
        let mut chunks = Vec::new();
        while chunks.is_empty() && !rest.is_empty() {
            let from = rest.start;
            let connection = self.leaders.connect(&self.at).await?;
            let fetched =
                self.fetch(&connection, rest.clone()).await.map_err(|error| self.leaders.describe(&error))?;
            match fetched.error {
                None => {}
                Some(ErrorCode::OFFSET_OUT_OF_RANGE) => rest.start = self.log_start().await?,
                Some(code) => return Err(refusal("destination", &self.at.topic, code, "READ")),
            }
            for batch in batch::all(&fetched.records) {
                for record in Records::new(&batch.header, &decompress(&batch)?)? {
                    chunks.extend(assembler.push(&record?));
                }
                rest.start = batch.header.next_offset();
            }
            if rest.start <= from {
                return Err(self.missing(offset));
            }
        }
        Ok(chunks)
    }

    /// A seal wakes all partitions at once, so those with few new records share a request.
    async fn fetch(
        &self,
        connection: &Connection,
        offsets: Range<i64>,
    ) -> Result<FetchedPartition, kafka::Error> {
        let bytes = fetch_bytes(offsets.clone()) as i32;
        let position =
            FetchPosition { bytes_max: Some(bytes), ..self.leaders.position(&self.at, offsets.start) };
        if offsets.end - offsets.start <= SHARED_FRAGMENTS_MAX {
            let shared =
                shared_fetch::read(connection, &self.at, position, Isolation::ReadUncommitted).await?;
            if let Some(shared) = shared.filter(|shared| batch::all(&shared.records).next().is_some()) {
                return Ok(shared);
            }
        }
        fetch::fetch_once(connection, &self.at, position, bytes).await
    }

    pub async fn log_start(&self) -> Result<i64, String> {
        Ok(self.leaders.list(OffsetKind::LogStart, |_| true).await?[&self.at])
    }

    pub fn missing(&self, offset: i64) -> String {
        format!(
            "the staging topic '{}' lacks offset {offset}; if this lasts, pause and resume the mirror",
            self.at.topic
        )
    }
}
