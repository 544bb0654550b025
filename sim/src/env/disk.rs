//! The in-memory disk of a node. It outlives the node's process, and the kind of crash decides what it keeps.
//!
//! - A **kill** loses nothing, because the operating system already has the written data.
//! - A **power cut** keeps the synced data and a random subset of the other sectors.
//!
//! A disk can also be **damaged** without a crash, so that it returns bytes that were not written.
//!
//! A crashed process cannot write, not even from its destructors. `Disk::schedule_crash` sets a crash for a
//! later write, which places it in the middle of a commit. The process then keeps running until the end of
//! its step, but `DiskHandle::has_crashed` returns true.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use redb::StorageBackend;

use crate::env::rng::SeededRng;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// The unit that a file system reads and writes.
const PAGE_BYTES: usize = 4096;

/// The way in which a node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Kill,
    PowerCut,
}

/// A kind of disk corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// This many bits are flipped.
    Bits(u64),
    /// This many pages are zeroed.
    Zeroed(u64),
    /// This many pages are overwritten with the contents of other pages.
    Misplaced(u64),
}

#[derive(Clone)]
pub struct Disk(Arc<Mutex<DiskState>>);

struct DiskState {
    rng: SeededRng,
    current: Vec<u8>,
    synced: Vec<u8>,
    /// The writes since the last sync.
    pending: Vec<PendingWrite>,
    /// The number of crashes so far. Handles of an earlier generation no longer work.
    generation: u64,
    syncs: u64,
    /// The scheduled crash, and the number of changes that still succeed before it.
    scheduled_crash: Option<(Crash, u64)>,
    /// The scheduled crash has happened.
    crash_fired: bool,
    /// The disk rejects all changes.
    is_full: bool,
    is_damaged: bool,
    /// The time that each commit waits for the disk.
    commit_delay: Duration,
}

enum PendingWrite {
    Bytes(usize, Vec<u8>),
    Resize(usize),
}

impl Disk {
    /// Creates an empty disk.
    pub fn new(rng: SeededRng) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            rng,
            current: Vec::new(),
            synced: Vec::new(),
            pending: Vec::new(),
            generation: 0,
            syncs: 0,
            scheduled_crash: None,
            crash_fired: false,
            is_full: false,
            is_damaged: false,
            commit_delay: Duration::ZERO,
        })))
    }

    /// Returns a handle for the process that starts now.
    pub fn handle(&self) -> DiskHandle {
        DiskHandle { disk: self.clone(), generation: self.state().generation }
    }

    /// Crashes the process that uses the disk.
    pub fn crash(&self, crash: Crash) {
        self.state().crash(crash);
    }

    /// Schedules a crash for the write that follows `changes` more changes.
    pub fn schedule_crash(&self, crash: Crash, changes: u64) {
        self.state().scheduled_crash = Some((crash, changes));
    }

    pub fn cancel_scheduled_crash(&self) {
        self.state().scheduled_crash = None;
    }

    /// Returns true if the scheduled crash has happened since the last call.
    pub fn take_crash_fired(&self) -> bool {
        std::mem::take(&mut self.state().crash_fired)
    }

    /// Makes the disk reject all changes, or accept them again.
    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    pub fn is_full(&self) -> bool {
        self.state().is_full
    }

    /// Sets the delay of each later commit.
    pub fn set_slow(&self, commit_takes: Duration) {
        self.state().commit_delay = commit_takes;
    }

    /// Waits for the commit delay.
    pub async fn wait_before_commit(self) {
        let takes = self.state().commit_delay;
        // A healthy disk does not yield, so it leaves the order of tasks unchanged.
        if !takes.is_zero() {
            tracing::trace!(mark = "commit-waits-for-disk");
            tracing::info!("disk: a commit waits for {takes:?}");
            tokio::time::sleep(takes).await;
        }
    }

    /// Corrupts the disk's contents.
    pub fn damage(&self, damage: Damage) {
        self.state().damage(damage);
    }

    pub fn is_damaged(&self) -> bool {
        self.state().is_damaged
    }

    /// Returns what a snapshot of the machine would hold.
    pub fn snapshot(&self) -> Vec<u8> {
        self.state().current.clone()
    }

    /// Sets the disk of a crashed process back to a snapshot.
    pub fn restore(&self, snapshot: Vec<u8>) {
        let mut state = self.state();
        (state.current, state.synced, state.pending) = (snapshot.clone(), snapshot, Vec::new());
    }

    /// Replaces the disk with an empty one.
    pub fn replace(&self) {
        let mut state = self.state();
        state.is_damaged = false;
        (state.current, state.synced, state.pending) = Default::default();
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }
}

impl DiskState {
    fn damage(&mut self, damage: Damage) {
        let pages = self.current.len() / PAGE_BYTES;
        let Some(last) = pages.checked_sub(1) else { return };
        self.is_damaged = true;
        let (Damage::Bits(count) | Damage::Zeroed(count) | Damage::Misplaced(count)) = damage;
        for _ in 0..count {
            let start = self.rng.between(0..=last as u64) as usize * PAGE_BYTES;
            let other = self.rng.between(0..=last as u64) as usize * PAGE_BYTES;
            let bit = self.rng.between(0..=8 * PAGE_BYTES as u64 - 1) as usize;
            // The damage affects the same place in both images, so a later sync does not repair it.
            for image in [&mut self.current, &mut self.synced] {
                if start.max(other) + PAGE_BYTES > image.len() {
                    continue;
                }
                match damage {
                    Damage::Bits(_) => image[start + bit / 8] ^= 1 << (bit % 8),
                    Damage::Zeroed(_) => image[start..start + PAGE_BYTES].fill(0),
                    Damage::Misplaced(_) => image.copy_within(other..other + PAGE_BYTES, start),
                }
            }
        }
    }

    fn crash(&mut self, crash: Crash) {
        self.generation += 1;
        if crash == Crash::Kill {
            // The operating system keeps the pending writes, but a later power cut may still lose them.
            return;
        }
        let mut image = std::mem::take(&mut self.synced);
        let mut lost = 0;
        for write in std::mem::take(&mut self.pending) {
            match write {
                PendingWrite::Resize(len) => image.resize(len, 0),
                PendingWrite::Bytes(offset, data) => {
                    for (index, sector) in data.chunks(SECTOR_BYTES).enumerate() {
                        let start = offset + index * SECTOR_BYTES;
                        match image.get_mut(start..start + sector.len()) {
                            Some(place) if self.rng.percent(50) => place.copy_from_slice(sector),
                            _ => lost += 1,
                        }
                    }
                }
            }
        }
        self.synced.clone_from(&image);
        self.current = image;
        tracing::trace!(mark = "power-cut");
        tracing::info!("disk: power is cut, {lost} sectors are lost");
    }
}

/// One process's access to the disk. It stops working when that process crashes.
#[derive(Clone)]
pub struct DiskHandle {
    disk: Disk,
    generation: u64,
}

impl DiskHandle {
    pub fn has_crashed(&self) -> bool {
        self.disk.state().generation != self.generation
    }

    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state();
        if state.generation == self.generation { Ok(state) } else { Err(io::ErrorKind::NotConnected.into()) }
    }

    /// Locks the state for a change. The change that triggers a scheduled crash is not made.
    fn state_for_write(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.state()?;
        if state.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match state.scheduled_crash.take() {
            Some((crash, 0)) => {
                state.crash(crash);
                tracing::trace!(mark = "crash-during-commit");
                tracing::info!("disk: crashes during a commit");
                state.crash_fired = true;
                Err(io::ErrorKind::NotConnected.into())
            }
            scheduled => {
                state.scheduled_crash = scheduled.map(|(crash, changes)| (crash, changes - 1));
                Ok(state)
            }
        }
    }
}

impl fmt::Debug for DiskHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "disk in life {}", self.generation)
    }
}

fn to_index(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput.into())
}

impl StorageBackend for DiskHandle {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.state()?.current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let (state, start) = (self.state()?, to_index(offset)?);
        let found = state
            .current
            .get(start..start + out.len())
            .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(found);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        let (mut state, len) = (self.state_for_write()?, to_index(len)?);
        state.current.resize(len, 0);
        state.pending.push(PendingWrite::Resize(len));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        let mut state = self.state_for_write()?;
        let (mut bytes, mut hash) = (0, Fnv::default());
        for write in std::mem::take(&mut state.pending) {
            match write {
                PendingWrite::Resize(len) => state.synced.resize(len, 0),
                PendingWrite::Bytes(offset, data) => {
                    bytes += data.len();
                    hash.add(&offset.to_le_bytes());
                    hash.add(&data);
                    state.synced[offset..offset + data.len()].copy_from_slice(&data);
                }
            }
        }
        state.syncs += 1;
        tracing::info!("disk: sync {} of {bytes} bytes, {:016x}", state.syncs, hash.0);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        let (mut state, start) = (self.state_for_write()?, to_index(offset)?);
        let place = state
            .current
            .get_mut(start..start + data.len())
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        place.copy_from_slice(data);
        state.pending.push(PendingWrite::Bytes(start, data.to_vec()));
        Ok(())
    }
}

/// An FNV-1a hash over eight bytes at a time. It shows whether two runs wrote the same data.
pub struct Fnv(pub u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Fnv {
    pub fn add(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 = (self.0 ^ u64::from_le_bytes(word)).wrapping_mul(0x0100_0000_01b3);
            // Multiplication carries upwards only.
            self.0 ^= self.0 >> 32;
        }
    }
}

#[cfg(test)]
mod tests;
