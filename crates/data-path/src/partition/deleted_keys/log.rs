//! Reads the keys of a log from its partition leader, one fetch at a time.

use std::collections::VecDeque;
use std::time::Duration;

use kafka::Connection;
use kafka::api::fetch::{self, FetchPosition, TopicPartition};
use kafka::record::batch::RawBatch;
use kafka::record::cleaner_filler::is_cleaner_filler;
use kafka::record::records::{Records, decompress};
use kafka::record::tombstones::Tombstone;
use kafka::record::transactional::{Role, roles};

use super::search::{Entry, Log};
use crate::clusters::log::tail_check;

const FETCH_BYTES: i32 = 1024 * 1024;
/// A broker returns no records while it throttles a client, or while it waits for remote storage.
const EMPTY_FETCHES_MAX: usize = 30;
const EMPTY_FETCH_PAUSE: Duration = Duration::from_secs(1);

pub struct BrokerLog {
    connection: Connection,
    at: TopicPartition,
    /// Its offset is the end of what `entries` covers.
    next: FetchPosition,
    /// The last stable offset in the last response.
    end: Option<i64>,
    batches: VecDeque<(RawBatch, Role)>,
    entries: VecDeque<Entry>,
}

impl BrokerLog {
    pub fn new(connection: Connection, at: TopicPartition, topic_id: uuid::Uuid, leader_epoch: i32) -> Self {
        let next = FetchPosition { topic_id, offset: 0, leader_epoch, bytes_max: None };
        Self { connection, at, next, end: None, batches: VecDeque::new(), entries: VecDeque::new() }
    }

    /// Reads at least one batch, unless the log ends here.
    async fn fetch(&mut self) -> Result<(), String> {
        let offset = self.next.offset;
        for _ in 0..EMPTY_FETCHES_MAX {
            let fetched =
                fetch::fetch_committed_once(&self.connection, &self.at, self.next, FETCH_BYTES).await;
            let fetched = fetched.and_then(|fetched| tail_check::check_fetch_error(fetched, offset));
            let fetched = fetched.map_err(|error| error.to_string())?;
            let batches = roles(&fetched.records, fetched.aborted);
            self.batches = batches.filter(|(batch, _)| batch.header.last_offset() >= offset).collect();
            self.end = Some(fetched.last_stable_offset).filter(|end| *end >= 0);
            if !self.batches.is_empty() || self.is_at_end() {
                return Ok(());
            }
            tokio::time::sleep(EMPTY_FETCH_PAUSE).await;
        }
        Err(format!("{}[{}] has no readable batch at offset {offset}", self.at.topic, self.at.partition))
    }

    fn is_at_end(&self) -> bool {
        self.end.is_some_and(|end| self.next.offset >= end)
    }

    fn removed_to(&mut self, offset: i64) {
        if offset > self.next.offset {
            self.entries.push_back(Entry::Removed(self.next.offset..offset));
            self.next.offset = offset;
        }
    }

    fn decode(&mut self, batch: &RawBatch, role: Role) -> Result<(), String> {
        let header = &batch.header;
        self.removed_to(header.base_offset);
        if matches!(role, Role::Plain | Role::Transactional) {
            let plain = decompress(batch)?;
            for record in Records::new(header, &plain)? {
                let record = record?;
                let offset = record.offset;
                if offset >= self.next.offset {
                    self.removed_to(offset);
                    self.next.offset = offset + 1;
                    let key = record.key.filter(|_| !is_cleaner_filler(&record));
                    self.entries.extend(key.map(|key| plain.slice_ref(key)).map(|key| match record.value {
                        Some(_) => Entry::Value { offset, key },
                        None => Entry::Tombstone { offset, key, tombstone: Tombstone::copy_of(&record) },
                    }));
                }
            }
            self.removed_to(header.next_offset());
        } else if header.record_count == 0 && !header.is_control() {
            self.removed_to(header.next_offset());
        }
        self.next.offset = self.next.offset.max(header.next_offset());
        Ok(())
    }
}

impl Log for BrokerLog {
    fn seek(&mut self, offset: i64) {
        (self.next.offset, self.end) = (offset, None);
        self.batches.clear();
        self.entries.clear();
    }

    async fn next(&mut self) -> Result<Option<Entry>, String> {
        while self.entries.is_empty() {
            match self.batches.pop_front() {
                Some((batch, role)) => self.decode(&batch, role)?,
                None if self.is_at_end() => break,
                None => self.fetch().await?,
            }
        }
        Ok(self.entries.pop_front())
    }

    fn position(&self) -> Option<i64> {
        self.entries.is_empty().then_some(self.next.offset)
    }
}
