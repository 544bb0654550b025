//! Derives all randomness of a simulation from one seed.
//!
//! Each purpose has its own stream, so an extra random value for one purpose does not shift the values of
//! another.

use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;

/// A SplitMix64 generator. It is implemented here so that no dependency upgrade can change its output.
#[derive(Clone, Debug)]
pub struct SeededRng {
    state: u64,
}

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

fn mix(z: u64) -> u64 {
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl SeededRng {
    /// The stream of one purpose under one seed.
    pub fn new(seed: u64, purpose: &str) -> Self {
        let state = purpose.bytes().fold(mix(seed.wrapping_add(GAMMA)), |state, byte| {
            mix(state.wrapping_add(GAMMA) ^ u64::from(byte))
        });
        Self { state }
    }

    pub fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(GAMMA);
        mix(self.state)
    }

    /// Returns a uniformly distributed value. The modulo bias is negligible for the ranges used here.
    pub fn between(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (low, high) = (*range.start(), *range.end());
        low + self.next() % (high - low + 1)
    }

    pub fn percent(&mut self, percent: u64) -> bool {
        self.between(0..=99) < percent
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.between(0..=from.len() as u64 - 1) as usize]
    }

    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.next() as u8)
    }
}

/// A random stream that several owners share.
#[derive(Clone, Debug)]
pub struct SharedRng(Arc<Mutex<SeededRng>>);

impl SharedRng {
    pub fn new(seed: u64, purpose: &str) -> Self {
        Self(Arc::new(Mutex::new(SeededRng::new(seed, purpose))))
    }

    pub fn with<T>(&self, how: impl FnOnce(&mut SeededRng) -> T) -> T {
        how(&mut self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_depends_only_on_seed_and_purpose() {
        let first = |seed, purpose| SeededRng::new(seed, purpose).bytes::<8>();
        assert_eq!(first(1, "disk"), first(1, "disk"));
        assert_ne!(first(1, "disk"), first(2, "disk"));
        assert_ne!(first(1, "disk"), first(1, "operator"));
        // Recorded seeds must keep producing the same values.
        assert_eq!(SeededRng::new(1, "disk").next(), PINNED);
    }

    const PINNED: u64 = 5_379_513_985_938_919_554;
}
