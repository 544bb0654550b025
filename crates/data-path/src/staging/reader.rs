//! Reads the chunks of one staging partition.

use std::ops::Range;

use catalog::cuts::Outcomes;
use kafka::api::fetch::{self, TopicPartition};
use kafka::record::batch;
use kafka::record::records::{Records, decompress};
use kafka::{Client, ErrorCode};

use super::chunk::{Assembler, BATCH_BYTES_MAX, Chunk, FRAGMENT_BYTES};
use crate::clusters::log_offsets::OffsetKind;
use crate::staging::leaders::{Leaders, refusal};

/// A chunk and its offsets in the staging partition.
pub type StagedChunk = (Chunk, Range<i64>);

pub struct Reader {
    client: Client,
    leaders: Leaders,
    at: TopicPartition,
    /// The staging offset from which the next chunk is looked for.
    pub cursor: i64,
}

impl Reader {
    pub async fn open(client: &Client, at: TopicPartition) -> Result<Self, String> {
        let mut leaders = Leaders::find("destination", client, &[&at.topic]).await?;
        leaders.keep_first(&at.topic, at.partition as usize + 1)?;
        Ok(Self { client: client.clone(), leaders, at, cursor: 0 })
    }

    /// Returns the size of the next fetch.
    pub fn fetch_bytes(&self, staging_end: i64) -> usize {
        BATCH_BYTES_MAX.min((staging_end - self.cursor).max(1) as usize * FRAGMENT_BYTES)
    }

    /// Returns the term's first chunk that ends after the source offset, and maybe some that follow it.
    /// `outcomes` must come from the seal that allows the read.
    pub async fn read(
        &self,
        term: u64,
        offset: i64,
        staging_end: i64,
        outcomes: &Outcomes,
    ) -> Result<Vec<StagedChunk>, String> {
        let Self { client, leaders, at, .. } = self;
        let mut assembler = Assembler::new(term, offset);
        let mut chunks = Vec::new();
        let mut cursor = self.cursor;
        let _permit = client.request_permit(leaders.leader(at)).await;
        while chunks.is_empty() {
            let from = cursor;
            let connection = leaders.connect(at).await?;
            let fetched = fetch::fetch_once(
                &connection,
                at,
                leaders.position(at, from),
                self.fetch_bytes(staging_end) as i32,
            )
            .await;
            let fetched = fetched.map_err(|error| leaders.describe(&error))?;
            match fetched.error {
                None => {}
                Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    cursor = leaders.list(OffsetKind::LogStart, |listed| listed == at).await?[at]
                }
                Some(code) => return Err(refusal("destination", &at.topic, code, "READ")),
            }
            for batch in batch::all(&fetched.records) {
                for record in Records::new(&batch.header, &decompress(&batch)?)? {
                    chunks.extend(assembler.push(&record?));
                }
                cursor = batch.header.next_offset();
            }
            if cursor <= from || (chunks.is_empty() && cursor >= staging_end) {
                return Err(self.missing(offset));
            }
        }
        for (chunk, _) in &mut chunks {
            chunk.add_aborts(outcomes);
        }
        Ok(chunks)
    }

    /// Returns true if retention has deleted everything below this staging offset. A trim keeps the last chunk.
    pub async fn has_expired(&self, staging_end: i64) -> Result<bool, String> {
        let starts = self.leaders.list(OffsetKind::LogStart, |listed| *listed == self.at).await?;
        Ok(starts[&self.at] >= staging_end)
    }

    pub fn missing(&self, offset: i64) -> String {
        format!(
            "the staging topic '{}' lacks offset {offset}; if this lasts, pause and resume the mirror",
            self.at.topic
        )
    }
}
