//! The source of random bytes and numbers.
//!
//! The simulation injects a seeded source. The production source is cryptographically secure.

use std::sync::Arc;

use rand::RngCore as _;

type Fill = dyn Fn(&mut [u8]) + Send + Sync;

#[derive(Clone)]
pub struct Entropy(Arc<Fill>);

impl Entropy {
    pub fn new(fill: impl Fn(&mut [u8]) + Send + Sync + 'static) -> Self {
        Self(Arc::new(fill))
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
}
