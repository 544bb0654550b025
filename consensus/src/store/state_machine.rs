//! Implements openraft's state machine interface: the applied catalog and its snapshots.
//!
//! Applying an entry writes nothing to disk. A restart needs only the last snapshot and the log entries after
//! it. All work that grows with the catalog runs outside Raft's threads and outside the lock that readers take.

use std::io::Cursor;
use std::sync::Arc;

use catalog::{Catalog, Outcome, codec};
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use redb::ReadableTable;
use tokio::sync::watch;

use super::{
    SNAPSHOT, SNAPSHOT_CATALOG_KEY, SNAPSHOT_META_KEY, Store, StoreError, checksum, decode, decode_catalog,
    missing,
};
use crate::offload;
use crate::raft::{
    Entry, LogId, Membership, Reply, Snapshot, SnapshotMeta, StorageError, StorageIoError, Types,
};

/// The catalog after applying the entries up to `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The index of the last applied entry, or 0 if no entry was applied.
    pub index: u64,
    pub catalog: Catalog,
}

#[derive(Clone)]
pub(crate) struct CatalogStateMachine {
    store: Store,
    last: Option<LogId>,
    membership: watch::Sender<Membership>,
    applied: watch::Sender<Arc<Applied>>,
}

/// Builds a snapshot of the catalog as it was when the snapshot was requested. Later entries do not affect
/// it.
#[derive(Clone)]
pub(crate) struct CatalogSnapshotBuilder {
    store: Store,
    last: Option<LogId>,
    membership: Membership,
    applied: Arc<Applied>,
}

impl CatalogStateMachine {
    /// Creates the state machine from the snapshot, if there is one. openraft then replays the log.
    pub(crate) fn new(store: Store, snapshot: Option<(SnapshotMeta, Catalog)>) -> Self {
        let (meta, catalog) = snapshot.unwrap_or_default();
        let applied = watch::Sender::new(Arc::new(Applied { index: index(meta.last_log_id), catalog }));
        let membership = watch::Sender::new(meta.last_membership);
        Self { store, last: meta.last_log_id, membership, applied }
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Applied>> {
        self.applied.subscribe()
    }

    /// Returns a receiver of the last committed membership that this node knows.
    pub(crate) fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// Runs `work` outside Raft's threads. openraft makes only one call to the state machine at a time.
    async fn offload<T: Send + 'static>(&mut self, work: impl FnOnce(&mut Self) -> T + Send + 'static) -> T {
        let mut machine = self.clone();
        let (output, last) = offload(move || (work(&mut machine), machine.last)).await;
        self.last = last;
        output
    }

    fn apply_entries(&mut self, entries: Vec<Entry>) -> Vec<Reply> {
        // This reference also keeps the old catalog from being freed under the lock.
        let before = self.applied.borrow().clone();
        let mut catalog = before.catalog.clone();
        let mut membership = None;
        let mut replies = Vec::new();
        for entry in entries {
            self.last = Some(entry.log_id);
            replies.push(match entry.payload {
                EntryPayload::Normal(command) => catalog.apply(command),
                EntryPayload::Blank => Ok(Outcome::Done),
                EntryPayload::Membership(members) => {
                    membership = Some(Membership::new(Some(entry.log_id), members));
                    Ok(Outcome::Done)
                }
            });
        }
        self.applied.send_modify(|applied| {
            *applied = Arc::new(Applied { index: index(self.last), catalog });
            if let Some(membership) = membership {
                self.membership.send_replace(membership);
            }
        });
        replies
    }

    fn install(&mut self, meta: &SnapshotMeta, bytes: &[u8]) -> Result<(), StoreError> {
        // Decode first, so that an unreadable snapshot never replaces a readable one.
        let catalog = decode_catalog("the received snapshot", bytes)?;
        self.store.save_snapshot(meta, bytes)?;
        self.last = meta.last_log_id;
        self.membership.send_replace(meta.last_membership.clone());
        self.applied.send_replace(Arc::new(Applied { index: index(self.last), catalog }));
        Ok(())
    }
}

impl CatalogSnapshotBuilder {
    fn build(&self) -> Result<(SnapshotMeta, Vec<u8>), StoreError> {
        let meta = SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
            snapshot_id: self.last.map_or_else(|| "empty".to_owned(), |id| id.to_string()),
        };
        let bytes = codec::encode_catalog(&self.applied.catalog);
        self.store.save_snapshot(&meta, &bytes)?;
        Ok((meta, bytes))
    }
}

impl Store {
    /// Replaces the stored snapshot unless the stored one is newer. A snapshot from the leader can arrive
    /// while an older one is being built.
    fn save_snapshot(&self, meta: &SnapshotMeta, catalog: &[u8]) -> Result<(), StoreError> {
        // Appends wait for the transaction, so it does nothing but write.
        let catalog = checksum::add(catalog.to_vec());
        self.write(|txn| {
            let mut table = txn.open_table(SNAPSHOT)?;
            let stored = table.get(SNAPSHOT_META_KEY)?.map(|v| decode_meta(v.value())).transpose()?;
            if stored.is_some_and(|held| held.last_log_id > meta.last_log_id) {
                return Ok(());
            }
            table.insert(SNAPSHOT_META_KEY, checksum::add(codec::encode(meta)).as_slice())?;
            table.insert(SNAPSHOT_CATALOG_KEY, catalog.as_slice())?;
            Ok(())
        })?;
        let last = meta.last_log_id.map(|id| id.index);
        self.0.snapshot_index.send_modify(|held| *held = last.max(*held));
        Ok(())
    }

    pub(super) fn snapshot(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>, StoreError> {
        self.read(|txn| {
            let table = txn.open_table(SNAPSHOT)?;
            let Some(meta) = table.get(SNAPSHOT_META_KEY)? else { return Ok(None) };
            let meta = decode_meta(meta.value())?;
            let catalog =
                table.get(SNAPSHOT_CATALOG_KEY)?.ok_or_else(|| missing("the snapshot's catalog"))?;
            let catalog = checksum::verify("the snapshot's catalog", catalog.value())?;
            Ok(Some((meta, catalog.to_vec())))
        })
    }
}

fn decode_meta(bytes: &[u8]) -> Result<SnapshotMeta, StoreError> {
    let what = "the snapshot's metadata";
    decode(what, checksum::verify(what, bytes)?)
}

fn index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |id| id.index)
}

impl RaftStateMachine<Types> for CatalogStateMachine {
    type SnapshotBuilder = CatalogSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        Ok((self.last, self.membership.borrow().clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = Vec::from_iter(entries);
        Ok(self.offload(|machine| machine.apply_entries(entries)).await)
    }

    async fn get_snapshot_builder(&mut self) -> CatalogSnapshotBuilder {
        CatalogSnapshotBuilder {
            store: self.store.clone(),
            last: self.last,
            membership: self.membership.borrow().clone(),
            applied: self.applied.borrow().clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        self.store.0.disk_delay.wait().await;
        let received = meta.clone();
        self.offload(move |machine| machine.install(&received, snapshot.get_ref()))
            .await
            .map_err(|e| StorageIoError::write_snapshot(Some(meta.signature()), self.store.failed(e)).into())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let snapshot = self
            .offload(|machine| machine.store.snapshot())
            .await
            .map_err(|e| StorageIoError::read_snapshot(None, self.store.failed(e)))?;
        Ok(snapshot.map(|(meta, bytes)| Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) }))
    }
}

impl RaftSnapshotBuilder<Types> for CatalogSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        self.store.0.disk_delay.wait().await;
        let builder = self.clone();
        let (meta, bytes) = offload(move || builder.build())
            .await
            .map_err(|e| StorageIoError::write_snapshot(None, self.store.failed(e)))?;
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
    }
}
