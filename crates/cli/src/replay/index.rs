//! Keeps the comparisons of all partitions in a temporary file, so that memory limits neither an export nor a topic.

use redb::backends::FileBackend;
use redb::{Database, ReadableTable, Table, TableDefinition};
use replay_rules::comparison::{Copies, Index, KeyState};
use replay_rules::record::Identity;

use crate::failure::Failure;

const CACHE_BYTES: usize = 64 * 1024 * 1024;

/// The timestamp precedes the hash, so that neighbours in a log share a page.
type CopiesKey = (u32, Identity);
type CopiesRow = (u64, u64, u32);
type KeyRow = (Identity, bool, Option<(Identity, i64)>, i64);

pub(super) struct DiskIndex<'a> {
    /// The number of the partition that is being compared.
    pub partition: u32,
    copies: Table<'a, CopiesKey, CopiesRow>,
    keys: Table<'a, (u32, u128), KeyRow>,
}

/// Runs `body` with an empty index. Its file has no name, so it also disappears after a crash.
pub(super) fn with_index<T>(body: impl FnOnce(DiskIndex<'_>) -> Result<T, Failure>) -> Result<T, Failure> {
    let file = FileBackend::new(tempfile::tempfile().map_err(failure)?);
    let database =
        Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(file).map_err(failure)?;
    let transaction = database.begin_write().map_err(failure)?;
    let copies = transaction.open_table(TableDefinition::new("copies")).map_err(failure)?;
    let keys = transaction.open_table(TableDefinition::new("keys")).map_err(failure)?;
    body(DiskIndex { partition: 0, copies, keys })
}

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot keep the comparison in {}: {error}", std::env::temp_dir().display()))
        .hint("set TMPDIR to a directory with free space")
}

impl Index for DiskIndex<'_> {
    type Error = Failure;

    fn copies(&self, identity: Identity) -> Result<Option<Copies>, Failure> {
        let row = self.copies.get((self.partition, identity)).map_err(failure)?;
        Ok(row.map(|row| row.value()).map(|(count, claimed, pass)| Copies { count, claimed, pass }))
    }

    fn set_copies(
        &mut self,
        identity: Identity,
        Copies { count, claimed, pass }: Copies,
    ) -> Result<(), Failure> {
        self.copies.insert((self.partition, identity), (count, claimed, pass)).map(drop).map_err(failure)
    }

    fn key(&self, key: u128) -> Result<Option<KeyState>, Failure> {
        let row = self.keys.get((self.partition, key)).map_err(failure)?;
        Ok(row.map(|row| {
            let (last, is_last_exported, of_clients, present_until) = row.value();
            KeyState { last, is_last_exported, of_clients, present_until }
        }))
    }

    fn set_key(&mut self, key: u128, state: KeyState) -> Result<(), Failure> {
        let KeyState { last, is_last_exported, of_clients, present_until } = state;
        let row = (last, is_last_exported, of_clients, present_until);
        self.keys.insert((self.partition, key), row).map(drop).map_err(failure)
    }
}
