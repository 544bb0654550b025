//! Reads the whole store when a node starts, and rejects an inconsistent store.
//!
//! openraft trusts its store, and panics or loops if the store is inconsistent. This module checks everything
//! that openraft relies on, so that the operator gets a clear error. It never repairs the store.

use catalog::Catalog;
use redb::{ReadableDatabase, ReadableTable};

use super::{LOG, PURGED_KEY, Store, StoreError, VOTE_KEY, decode_catalog, log};
use crate::raft::{LogId, SnapshotMeta, Vote};

impl Store {
    /// Validates the store and returns the snapshot to start from.
    pub(crate) fn load(&self) -> Result<Option<(SnapshotMeta, Catalog)>, StoreError> {
        let _vote: Option<Vote> = self.read_raft(VOTE_KEY)?;
        let purged: Option<LogId> = self.read_raft(PURGED_KEY)?;
        let snapshot = match self.snapshot()? {
            Some((meta, bytes)) => Some((meta, decode_catalog("the snapshot's catalog", &bytes)?)),
            None => None,
        };
        let snapshot_last = snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
        if purged > snapshot_last {
            return inconsistent("entries", purged, "were purged, but the snapshot ends at", snapshot_last);
        }
        let last = self.check_log(purged)?;
        let committed = self.0.committed.lock().last;
        if committed > last.max(snapshot_last) {
            return inconsistent(
                "entries",
                committed,
                "were committed, but the log ends at",
                last.max(snapshot_last),
            );
        }
        Ok(snapshot)
    }

    /// Checks that the entries after the purged ones are contiguous, and returns the id of the last entry.
    fn check_log(&self, purged: Option<LogId>) -> Result<Option<LogId>, StoreError> {
        let mut last = purged;
        let txn = self.0.db.begin_read()?;
        for row in txn.open_table(LOG)?.iter()? {
            let entry = log::decode_entry(row?)?;
            let next = last.map_or(0, |id| id.index + 1);
            if entry.log_id.index != next || Some(entry.log_id) <= last {
                return inconsistent("entry", Some(entry.log_id), "follows", last);
            }
            last = Some(entry.log_id);
        }
        Ok(last)
    }
}

fn inconsistent<T>(what: &str, a: Option<LogId>, relation: &str, b: Option<LogId>) -> Result<T, StoreError> {
    let show = |id: Option<LogId>| id.map_or_else(|| "nothing".to_owned(), |id| id.to_string());
    Err(StoreError::Inconsistent(format!("{what} up to {} {relation} {}", show(a), show(b))))
}
