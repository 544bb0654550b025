//! An in-memory disk that tracks which writes were synced.
//!
//! After a power cut it holds the synced image plus any subset of the later writes, in any order and torn at
//! sector boundaries.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use redb::StorageBackend;

const SECTOR: usize = 512;
const PAGE: usize = 4096;

#[derive(Clone, Default)]
pub struct Disk(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    current: Vec<u8>,
    synced: Vec<u8>,
    pending: Vec<Op>,
    /// The number of operations until the next crash image, or `None` if no images are taken.
    next_crash_image_in: Option<u64>,
    crash_images: Vec<(Disk, u64)>,
    /// The label that is attached to each crash image.
    label: u64,
    random: u64,
    failure: Option<io::ErrorKind>,
    /// The operations until the disk fails, and the error. It is `None` if no failure is pending.
    fails_in: Option<(u64, io::ErrorKind)>,
}

enum Op {
    Write(usize, Vec<u8>),
    Resize(usize),
}

impl Disk {
    pub fn from_image(image: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(State { synced: image.clone(), current: image, ..State::default() })))
    }

    /// Starts taking a crash image every few operations. An image holds the contents that a power cut would leave.
    pub fn start_crash_images(&self, seed: u64) {
        let mut state = self.state();
        state.random = seed;
        state.next_crash_image_in = Some(1);
    }

    pub fn set_label(&self, label: u64) {
        self.state().label = label;
    }

    pub fn crash_images(&self) -> Vec<(Disk, u64)> {
        std::mem::take(&mut self.state().crash_images)
    }

    pub fn fail(&self, kind: Option<io::ErrorKind>) {
        self.state().failure = kind;
    }

    /// Makes the disk fail permanently after `operations` operations, as when it fills up during a commit.
    pub fn fail_in(&self, operations: u64, kind: io::ErrorKind) {
        self.state().fails_in = Some((operations, kind));
    }

    /// Flips one bit in every kilobyte, starting at byte `from`.
    pub fn corrupt_pages(&self, from: usize) {
        for byte in self.state().current.iter_mut().skip(from).step_by(1024) {
            *byte ^= 1;
        }
    }

    /// Increments every thousandth byte that has the value `wrong`.
    pub fn corrupt_bytes(&self, wrong: u8) {
        for byte in self.state().current.iter_mut().filter(|byte| **byte == wrong).step_by(1_000) {
            *byte += 1;
        }
    }

    pub fn pages(&self) -> usize {
        self.state().current.len() / PAGE
    }

    /// Returns a copy of the disk with one bit of a page flipped.
    pub fn with_a_wrong_bit(&self, page: usize, bit: usize) -> Disk {
        let mut image = self.state().current.clone();
        image[page * PAGE + bit / 8] ^= 1 << (bit % 8);
        Disk::from_image(image)
    }

    /// Returns a copy of the disk with one page zeroed.
    pub fn with_zeroed_page(&self, page: usize) -> Disk {
        let mut image = self.state().current.clone();
        image[page * PAGE..][..PAGE].fill(0);
        Disk::from_image(image)
    }

    /// Returns a copy of the disk as a power cut would leave it now.
    pub fn after_power_cut(&self, seed: u64) -> Disk {
        let mut state = self.state();
        state.random = seed;
        Disk::from_image(state.after_power_cut())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while held")
    }
}

impl State {
    fn next_random(&mut self) -> u64 {
        // SplitMix64.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn operation(&mut self) -> io::Result<()> {
        if let Some(left) = self.next_crash_image_in {
            self.next_crash_image_in = Some(left.saturating_sub(1));
            if left == 0 {
                self.next_crash_image_in = Some(self.next_random() % 60);
                let image = self.after_power_cut();
                self.crash_images.push((Disk::from_image(image), self.label));
            }
        }
        match &mut self.fails_in {
            Some((0, kind)) => self.failure = Some(*kind),
            Some((left, _)) => *left -= 1,
            None => {}
        }
        self.failure.map_or(Ok(()), |kind| Err(kind.into()))
    }

    fn after_power_cut(&mut self) -> Vec<u8> {
        let pending = std::mem::take(&mut self.pending);
        let mut image = self.synced.clone();
        for op in &pending {
            match op {
                Op::Resize(len) => image.resize(*len, 0),
                Op::Write(offset, data) => {
                    for (i, sector) in data.chunks(SECTOR).enumerate() {
                        let start = offset + i * SECTOR;
                        let end = start + sector.len();
                        if end <= image.len() && self.next_random().is_multiple_of(2) {
                            image[start..end].copy_from_slice(sector);
                        }
                    }
                }
            }
        }
        self.pending = pending;
        image
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.state().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let state = self.state();
        let start = usize::try_from(offset).expect("64 bits");
        let found = state
            .current
            .get(start..start + out.len())
            .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(found);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        let mut state = self.state();
        state.operation()?;
        let len = usize::try_from(len).expect("64 bits");
        state.current.resize(len, 0);
        state.pending.push(Op::Resize(len));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        let mut state = self.state();
        state.operation()?;
        for op in std::mem::take(&mut state.pending) {
            match op {
                Op::Resize(len) => state.synced.resize(len, 0),
                Op::Write(offset, data) => state.synced[offset..offset + data.len()].copy_from_slice(&data),
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        let mut state = self.state();
        state.operation()?;
        let start = usize::try_from(offset).expect("64 bits");
        state.current[start..start + data.len()].copy_from_slice(data);
        state.pending.push(Op::Write(start, data.to_vec()));
        Ok(())
    }
}
