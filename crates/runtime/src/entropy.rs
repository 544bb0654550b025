//! The source of random bytes and numbers.
//!
//! The simulation injects a seeded source. The production source is cryptographically secure.

use std::sync::Arc;

use rand::Rng as _;

type Fill = dyn Fn(&mut [u8]) + Send + Sync;

#[derive(Clone)]
pub struct Entropy(Arc<Fill>);

impl Entropy {
    pub fn new(fill: impl Fn(&mut [u8]) + Send + Sync + 'static) -> Self {
        Self(Arc::new(fill))
    }

    /// Returns a source that calls `next` once for every eight bytes. [`Self::number`] returns those numbers.
    pub fn from_numbers(next: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self::new(move |bytes| {
            for chunk in bytes.chunks_mut(size_of::<u64>()) {
                chunk.copy_from_slice(&next().to_le_bytes()[..chunk.len()]);
            }
        })
    }

    #[expect(clippy::disallowed_methods, reason = "this is the production source of randomness")]
    pub fn system() -> Self {
        Self::new(|bytes| rand::rng().fill_bytes(bytes))
    }

    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        (self.0)(&mut bytes);
        bytes
    }

    pub fn number(&self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A recorded seed replays only while each number takes exactly one draw.
    #[test]
    fn each_number_takes_one_draw() {
        let next = AtomicU64::new(1);
        let entropy = Entropy::from_numbers(move || next.fetch_add(1, Ordering::Relaxed));
        assert_eq!([entropy.number(), entropy.number()], [1, 2]);
        assert_eq!(entropy.bytes::<9>(), [3, 0, 0, 0, 0, 0, 0, 0, 4]);
    }
}
