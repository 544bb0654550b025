//! A machine-wide lock for tests. On two cores, the brokers of concurrent tests starve each other and cause
//! timeouts.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, Result};

/// Waits for the exclusive lock. Dropping the file releases it.
pub fn lock_exclusive() -> Result<File> {
    let (lock, path) = open()?;
    lock.lock().with_context(|| format!("lock {}", path.display()))?;
    Ok(lock)
}

/// Waits for a shared lock. Dropping the file releases it.
pub fn lock_shared() -> Result<File> {
    let (lock, path) = open()?;
    lock.lock_shared().with_context(|| format!("lock {}", path.display()))?;
    Ok(lock)
}

fn open() -> Result<(File, PathBuf)> {
    let path = std::env::temp_dir().join("lockstep-tests.lock");
    Ok((File::create(&path).with_context(|| format!("create {}", path.display()))?, path))
}
