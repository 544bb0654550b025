//! Wraps the open database so that closing it cannot panic.
//!
//! redb reads and writes pages while it closes, and panics on a damaged page. The panic would end the task
//! that drops the last store handle, in the middle of a clean shutdown.

use std::ops::Deref;

use redb::Database;

use super::{StoreError, without_panic};

#[derive(Debug)]
pub struct OpenDatabase(Option<Database>);

impl OpenDatabase {
    pub fn new(db: Database) -> Self {
        Self(Some(db))
    }
}

impl Deref for OpenDatabase {
    type Target = Database;

    fn deref(&self) -> &Database {
        match &self.0 {
            Some(db) => db,
            None => unreachable!("the database is taken only in `drop`"),
        }
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        let Some(db) = self.0.take() else { return };
        if let Err(error) = without_panic(|| Ok::<_, StoreError>(db.close()?)) {
            tracing::warn!(%error, "consensus: cannot close the store cleanly; the next start will check the whole store");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use redb::StorageBackend;

    use super::*;
    use crate::store::LOG;

    /// An in-memory disk whose contents a test can damage without redb noticing.
    #[derive(Clone, Debug, Default)]
    struct Disk(Arc<Mutex<Vec<u8>>>);

    impl StorageBackend for Disk {
        fn len(&self) -> Result<u64, redb::BackendError> {
            Ok(self.0.lock().unwrap().len() as u64)
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
            let from = offset as usize;
            out.copy_from_slice(&self.0.lock().unwrap()[from..from + out.len()]);
            Ok(())
        }

        fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
            self.0.lock().unwrap().resize(len as usize, 0);
            Ok(())
        }

        fn sync_data(&self) -> Result<(), redb::BackendError> {
            Ok(())
        }

        fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
            let from = offset as usize;
            self.0.lock().unwrap()[from..from + data.len()].copy_from_slice(data);
            Ok(())
        }
    }

    /// A node whose disk has lost pages must not panic during shutdown.
    #[test]
    fn a_store_with_a_damaged_page_is_closed_without_a_panic() {
        const HEADER_BYTES: usize = 4096;
        let disk = Disk::default();
        let db = Database::builder().set_cache_size(0).create_with_backend(disk.clone()).unwrap();
        let txn = db.begin_write().unwrap();
        txn.open_table(LOG).unwrap().insert(1, [7; 100].as_slice()).unwrap();
        txn.commit().unwrap();
        disk.0.lock().unwrap()[HEADER_BYTES..].fill(0);
        let db = OpenDatabase::new(db);
        drop(db);
    }
}
