//! Stores one node's log, vote and snapshots in one redb database.
//!
//! openraft calls the store through `log` (the Raft log and the vote) and `state_machine` (the catalog and
//! its snapshots). `load` reads and validates everything when the node starts.
//!
//! - Each vote, append, truncate, purge and snapshot is one durable commit, which survives a power failure
//!   once the call returns. The catalog is kept only in memory, and is rebuilt at startup from the last
//!   snapshot and the log.
//! - The commit index is a hint. It is saved with the next write instead of in its own commit. If the saved
//!   value is stale, the next leader commits the remaining entries again.
//! - The log and the vote are written on Raft's threads, because such a commit takes less than a millisecond.
//!   Snapshots are written on another thread. redb has one writer, so an append waits for a snapshot's commit.
//!
//! The store never interprets a command, and never purges an entry that is not in a snapshot.

mod checksum;
#[cfg(test)]
mod format_tests;
mod load;
mod log;
mod open_database;
mod recovery;
mod state_machine;
#[cfg(test)]
mod suite_tests;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use catalog::Catalog;
use catalog::codec::{self, CodecError};
use openraft::AnyError;
use parking_lot::Mutex;
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError,
    WriteTransaction,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::data_dir::DataDir;
use crate::error::OpenError;
use crate::log_size::LogWindow;
use crate::options::DiskDelay;
use crate::raft::LogId;

use open_database::OpenDatabase;
pub(crate) use recovery::StoredState;
pub use state_machine::Applied;
pub(crate) use state_machine::CatalogStateMachine;

/// The version of the table layout below. The values have their own version ([`codec::VERSION`]).
const FORMAT: u32 = 1;

/// The size of redb's cache. The default is 1 GiB, but a running node rarely reads more than its latest entries.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

/// The table with `format` (four bytes, little endian, readable by any version) and `identity`.
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const FORMAT_KEY: &str = "format";
const IDENTITY_KEY: &str = "identity";
/// A key with an empty value, present if the store was created to join an existing group.
const WAITING_KEY: &str = "waiting";

/// The table with `vote`, `committed` and `purged`.
const RAFT: TableDefinition<&str, &[u8]> = TableDefinition::new("raft");
const VOTE_KEY: &str = "vote";
const COMMITTED_KEY: &str = "committed";
const PURGED_KEY: &str = "purged";

/// The table of log entries, keyed by index.
const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");

/// The table with the last snapshot. It contains both `meta` and `catalog`, or neither.
const SNAPSHOT: TableDefinition<&str, &[u8]> = TableDefinition::new("snapshot");
const SNAPSHOT_META_KEY: &str = "meta";
const SNAPSHOT_CATALOG_KEY: &str = "catalog";

/// The identity of the node that owns this store. The id is written once. If the store is lost, that id must
/// never vote again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreIdentity {
    pub(crate) node_id: u64,
    pub(crate) node_name: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot read or write the store")]
    Redb(#[source] Box<redb::Error>),
    #[error("cannot decode {what}")]
    Codec { what: String, source: CodecError },
    #[error("{0}")]
    Inconsistent(String),
    #[error("the store is in format {found}, but this build reads only formats up to {reads}")]
    NewerFormat { found: u32, reads: u32 },
}

macro_rules! from_redb {
    ($($error:ty),*) => {
        $(impl From<$error> for StoreError {
            fn from(error: $error) -> Self {
                Self::Redb(Box::new(error.into()))
            }
        })*
    };
}

from_redb!(
    redb::CommitError,
    redb::DatabaseError,
    redb::StorageError,
    redb::TableError,
    redb::TransactionError
);

/// The message of the store's first fatal error, with the file, the cause and the next step. It outlives the
/// store.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreFailure(Arc<OnceLock<String>>);

impl StoreFailure {
    pub(crate) fn text(&self) -> Option<String> {
        self.0.get().cloned()
    }
}

/// A cheap handle to the store. Dropping the last handle closes the database.
#[derive(Clone, Debug)]
pub(crate) struct Store(Arc<Inner>);

/// The field order is the drop order: first the database, then the directory lock, then the signal that both
/// are released.
#[derive(Debug)]
struct Inner {
    db: OpenDatabase,
    /// The path of the store, for error messages.
    path: PathBuf,
    failure: StoreFailure,
    committed: Mutex<Committed>,
    /// The index of the last entry that a durable snapshot includes.
    snapshot_index: watch::Sender<Option<u64>>,
    /// It is set while Raft runs on the store.
    log_window: Mutex<Option<LogWindow>>,
    disk_delay: DiskDelay,
    _dir: Option<DataDir>,
    _closed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Committed {
    last: Option<LogId>,
    /// The value that is saved in the database.
    saved: Option<LogId>,
}

/// Opens the database in the backend, or creates one if the backend is empty. Verifies the checksum of every
/// page, because redb may panic later on a damaged page.
pub(crate) fn database(backend: impl StorageBackend) -> Result<Database, StoreError> {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    Ok(builder.create_with_backend(backend)?)
}

/// Begins a write transaction with two-phase commit.
///
/// With one phase, redb cannot distinguish a commit torn by a power failure from a commit that the disk
/// damaged later, and rolls back both. Acknowledged entries would be lost silently.
fn begin(db: &Database) -> Result<WriteTransaction, redb::TransactionError> {
    let mut txn = db.begin_write()?;
    txn.set_two_phase_commit(true);
    Ok(txn)
}

/// The purpose of a new store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreateMode {
    /// The node starts a new group.
    NewGroup,
    /// The node waits to be added to an existing group.
    JoinGroup,
}

/// Initializes an empty database as the store of a new node, in one durable commit.
pub(crate) fn initialize(
    db: &Database,
    identity: &StoreIdentity,
    mode: CreateMode,
) -> Result<(), StoreError> {
    let txn = begin(db)?;
    {
        let mut meta = txn.open_table(META)?;
        meta.insert(FORMAT_KEY, FORMAT.to_le_bytes().as_slice())?;
        meta.insert(IDENTITY_KEY, codec::encode(identity).as_slice())?;
        if mode == CreateMode::JoinGroup {
            meta.insert(WAITING_KEY, [].as_slice())?;
        }
        txn.open_table(RAFT)?;
        txn.open_table(LOG)?;
        txn.open_table(SNAPSHOT)?;
    }
    Ok(txn.commit()?)
}

/// Returns the node's identity, or `None` if the database was never initialized.
pub(crate) fn identity(db: &Database) -> Result<Option<StoreIdentity>, StoreError> {
    let txn = db.begin_read()?;
    let meta = match txn.open_table(META) {
        Ok(meta) => meta,
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(e) => return Err(e.into()),
    };
    let format = meta.get(FORMAT_KEY)?.ok_or_else(|| missing("the format version"))?;
    let format: [u8; 4] = format.value().try_into().map_err(|_| missing("the format version"))?;
    let found = u32::from_le_bytes(format);
    if found > FORMAT {
        return Err(StoreError::NewerFormat { found, reads: FORMAT });
    }
    let identity = meta.get(IDENTITY_KEY)?.ok_or_else(|| missing("the node's identity"))?;
    decode("the node's identity", identity.value()).map(Some)
}

/// Returns true if the store was created to join an existing group.
pub(crate) fn was_created_to_join(db: &Database) -> Result<bool, StoreError> {
    let txn = db.begin_read()?;
    Ok(txn.open_table(META)?.get(WAITING_KEY)?.is_some())
}

/// Saves the identity with a new name. The name is only a label and may change between starts.
pub(crate) fn rename(db: &Database, identity: &StoreIdentity) -> Result<(), StoreError> {
    let txn = begin(db)?;
    txn.open_table(META)?.insert(IDENTITY_KEY, codec::encode(identity).as_slice())?;
    Ok(txn.commit()?)
}

impl Store {
    /// Returns the store, and a receiver whose channel closes once the database is closed and the directory
    /// is unlocked.
    pub(crate) fn new(
        db: Database,
        dir: Option<DataDir>,
        path: &Path,
        disk_delay: DiskDelay,
    ) -> Result<(Self, watch::Receiver<()>), StoreError> {
        let (closed, receiver) = watch::channel(());
        let (path, failure, committed) = (path.to_owned(), StoreFailure::default(), Mutex::default());
        let snapshot_index = watch::Sender::default();
        let db = OpenDatabase::new(db);
        let store = Self(Arc::new(Inner {
            db,
            path,
            failure,
            committed,
            snapshot_index,
            log_window: Mutex::default(),
            disk_delay,
            _dir: dir,
            _closed: closed,
        }));
        // `load` reports an unreadable snapshot.
        let snapshot = store.snapshot().ok().flatten();
        store
            .0
            .snapshot_index
            .send_replace(snapshot.and_then(|(meta, _)| meta.last_log_id).map(|id| id.index));
        let saved = store.read_raft(COMMITTED_KEY)?.flatten();
        *store.0.committed.lock() = Committed { last: saved, saved };
        Ok((store, receiver))
    }

    /// Returns a handle to the store's first fatal error.
    pub(crate) fn failure(&self) -> StoreFailure {
        self.0.failure.clone()
    }

    /// Logs an error and converts it for openraft. Only the first error is recorded, because it stops
    /// openraft and later errors are its consequences.
    fn failed(&self, error: StoreError) -> AnyError {
        let error = OpenError::store(&self.0.path, error);
        let any = AnyError::new(&error);
        let mut text = error.to_string();
        let mut cause = std::error::Error::source(&error);
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        tracing::error!("consensus: {text}");
        let _ = self.0.failure.0.set(text);
        any
    }

    /// Runs `change` as one atomic, durable commit. Also saves the commit index if it has changed.
    fn write<T>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let committed = self.0.committed.lock().last;
        let save_committed = committed != self.0.committed.lock().saved;
        let value = without_panic(|| {
            let txn = begin(&self.0.db)?;
            let value = change(&txn)?;
            if save_committed {
                txn.open_table(RAFT)?.insert(COMMITTED_KEY, codec::encode(&committed).as_slice())?;
            }
            txn.commit()?;
            Ok(value)
        })?;
        self.0.committed.lock().saved = committed;
        Ok(value)
    }

    fn read<T>(
        &self,
        query: impl FnOnce(&ReadTransaction) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        without_panic(|| query(&self.0.db.begin_read()?))
    }

    fn read_raft<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, StoreError> {
        self.read(|txn| {
            let value = txn.open_table(RAFT)?.get_owned(key)?;
            value.map(|v| decode(key, v.value())).transpose()
        })
    }
}

/// Converts a panic in `work` into an error. redb panics on a damaged page. openraft would keep running
/// without the task that panicked, but it stops on an error.
fn without_panic<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    // Any state that redb leaves half updated stays locked, so every later use also fails.
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(StoreError::Inconsistent("a database page differs from what was written".to_owned()))
    })
}

fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, StoreError> {
    codec::decode(bytes).map_err(|source| StoreError::Codec { what: what.to_owned(), source })
}

fn decode_catalog(what: &str, bytes: &[u8]) -> Result<Catalog, StoreError> {
    codec::decode_catalog(bytes).map_err(|source| StoreError::Codec { what: what.to_owned(), source })
}

fn missing(what: &str) -> StoreError {
    StoreError::Inconsistent(format!("{what} is missing"))
}
