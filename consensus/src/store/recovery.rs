//! Reads and updates the store of a stopped node for a manual recovery.

use catalog::{Catalog, Command};
use openraft::EntryPayload;

use super::{LOG, RAFT, Store, StoreError, VOTE_KEY, log};
use crate::raft::{Entry, LogId, Membership, Vote};

/// The state of a store after applying every log entry, committed or not.
#[derive(Debug)]
pub(crate) struct StoredState {
    pub(crate) vote: Option<Vote>,
    pub(crate) last: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    pub(crate) membership: Membership,
    pub(crate) catalog: Catalog,
    /// The timestamp of the last command, or `None` if that command is no longer in the log.
    pub(crate) last_command_ms: Option<i64>,
}

impl Store {
    pub(crate) fn stored_state(&self) -> Result<StoredState, StoreError> {
        let (meta, catalog) = self.load()?.unwrap_or_default();
        let vote = self.read_raft(VOTE_KEY)?;
        let mut state = StoredState {
            vote,
            last: meta.last_log_id,
            committed: self.0.committed.lock().last.max(meta.last_log_id),
            membership: meta.last_membership,
            catalog,
            last_command_ms: None,
        };
        let first_after_snapshot = state.last.map_or(0, |id| id.index + 1);
        for entry in self.entries(0..)? {
            if let EntryPayload::Normal(Command { at_ms, .. }) = &entry.payload {
                state.last_command_ms = Some(*at_ms);
            }
            if entry.log_id.index < first_after_snapshot {
                continue;
            }
            state.last = Some(entry.log_id);
            match entry.payload {
                // A rejected command changes nothing.
                EntryPayload::Normal(command) => drop(state.catalog.apply(command)),
                EntryPayload::Membership(members) => {
                    state.membership = Membership::new(Some(entry.log_id), members);
                }
                EntryPayload::Blank => {}
            }
        }
        Ok(state)
    }

    /// Appends the entries and saves the vote in one durable commit.
    pub(crate) fn recover(&self, vote: &Vote, entries: &[Entry]) -> Result<(), StoreError> {
        self.write(|txn| {
            let mut log = txn.open_table(LOG)?;
            for entry in entries {
                log.insert(entry.log_id.index, log::encode_entry(entry).as_slice())?;
            }
            txn.open_table(RAFT)?.insert(VOTE_KEY, catalog::codec::encode(vote).as_slice())?;
            Ok(())
        })
    }
}
