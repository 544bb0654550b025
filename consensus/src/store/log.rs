//! Implements openraft's storage interface for the log and the vote.

use std::fmt::Debug;
use std::ops::RangeBounds;
use std::time::Duration;

use catalog::codec;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use redb::{ReadableTable, ReadableTableMetadata};
use tokio::sync::mpsc;

use super::{LOG, PURGED_KEY, RAFT, Store, StoreError, VOTE_KEY, checksum, decode};
use crate::log_size::LogWindow;
use crate::raft::{Entry, LogId, StorageError, StorageIoError, Types, Vote};

/// How long a purge waits for a snapshot to be saved. A snapshot is a few MB and takes one commit, so a
/// slower disk has failed.
const SNAPSHOT_SAVE_TIMEOUT: Duration = Duration::from_secs(30);

impl Store {
    pub(super) fn entries(&self, range: impl RangeBounds<u64>) -> Result<Vec<Entry>, StoreError> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.read(|txn| txn.open_table(LOG)?.range(range)?.map(|row| decode_entry(row?)).collect())
    }

    /// Starts to count the log's bytes, and returns the indexes up to which a purge is due.
    pub(crate) fn watch_size(&self, window_bytes: u64) -> Result<mpsc::Receiver<u64>, StoreError> {
        let stored_bytes = self.read(|txn| Ok(txn.open_table(LOG)?.stats()?.stored_bytes()))?;
        let (window, purges) = LogWindow::new(window_bytes, stored_bytes);
        *self.0.log_window.lock() = Some(window);
        Ok(purges)
    }

    fn log_state(&self) -> Result<LogState<Types>, StoreError> {
        let purged: Option<LogId> = self.read_raft(PURGED_KEY)?;
        let last = self.read(|txn| txn.open_table(LOG)?.last()?.map(decode_entry).transpose())?;
        let last = last.map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    fn append_entries(&self, entries: impl IntoIterator<Item = Entry>) -> Result<(), StoreError> {
        self.write(|txn| {
            let mut log = txn.open_table(LOG)?;
            for entry in entries {
                let encoded = encode_entry(&entry);
                log.insert(entry.log_id.index, encoded.as_slice())?;
                if let Some(window) = self.0.log_window.lock().as_mut() {
                    window.add(entry.log_id.index, encoded.len());
                }
            }
            Ok(())
        })
    }

    fn truncate_from(&self, index: u64) -> Result<(), StoreError> {
        self.write(|txn| Ok(txn.open_table(LOG)?.retain_in(index.., |_, _| false)?))
    }

    fn purge_to(&self, log_id: LogId) -> Result<(), StoreError> {
        self.write(|txn| {
            txn.open_table(RAFT)?.insert(PURGED_KEY, codec::encode(&log_id).as_slice())?;
            Ok(txn.open_table(LOG)?.retain_in(..=log_id.index, |_, _| false)?)
        })
    }

    fn write_vote(&self, vote: &Vote) -> Result<(), StoreError> {
        self.write(|txn| {
            txn.open_table(RAFT)?.insert(VOTE_KEY, codec::encode(vote).as_slice())?;
            Ok(())
        })
    }
}

pub(super) fn encode_entry(entry: &Entry) -> Vec<u8> {
    checksum::add(codec::encode(entry))
}

pub(super) fn decode_entry(
    (index, value): (redb::AccessGuard<'_, u64>, redb::AccessGuard<'_, &[u8]>),
) -> Result<Entry, StoreError> {
    let index = index.value();
    let what = || format!("log entry {index}");
    let entry: Entry = decode(&what(), checksum::verify(&what(), value.value())?)?;
    if entry.log_id.index != index {
        let found = entry.log_id.index;
        return Err(StoreError::Inconsistent(format!("log entry {index} contains the index {found}")));
    }
    Ok(entry)
}

impl Store {
    fn read_failed(&self, error: StoreError) -> StorageError {
        StorageIoError::read_logs(self.failed(error)).into()
    }

    fn write_failed(&self, error: StoreError) -> StorageError {
        StorageIoError::write_logs(self.failed(error)).into()
    }
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        self.entries(range).map_err(|e| self.read_failed(e))
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Store;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        self.log_state().map_err(|e| self.read_failed(e))
    }

    async fn get_log_reader(&mut self) -> Store {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.0.disk_delay.wait().await;
        self.write_vote(vote).map_err(|e| StorageIoError::write_vote(self.failed(e)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.read_raft(VOTE_KEY).map_err(|e| StorageIoError::read_vote(self.failed(e)).into())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.0.committed.lock().last = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.0.committed.lock().last)
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.disk_delay.wait().await;
        self.append_entries(entries).map_err(|e| self.write_failed(e))?;
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.0.disk_delay.wait().await;
        self.truncate_from(log_id.index).map_err(|e| self.write_failed(e))
    }

    /// Purges entries once a durable snapshot includes them. openraft installs a snapshot and purges the log
    /// concurrently. If the purge came first, a crash could leave a hole in the log.
    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut snapshot_index = self.0.snapshot_index.subscribe();
        let snapshot_saved = snapshot_index.wait_for(|held| *held >= Some(log_id.index));
        if tokio::time::timeout(SNAPSHOT_SAVE_TIMEOUT, snapshot_saved).await.is_err() {
            let message = format!(
                "no snapshot that includes entry {log_id} was saved within {SNAPSHOT_SAVE_TIMEOUT:?}"
            );
            return Err(self.write_failed(StoreError::Inconsistent(message)));
        }
        self.0.disk_delay.wait().await;
        self.purge_to(log_id).map_err(|e| self.write_failed(e))
    }
}
