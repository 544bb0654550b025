//! A pool of reusable buffers. Getting fresh pages from the kernel costs more than copying into existing
//! pages.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

/// The most buffers that a pool keeps. The window never uses this many at once, so more would waste memory.
const KEPT_MAX: usize = 16;

/// A pool to which dropped buffers return. Each pool serves one purpose, so its buffers soon have the right size.
#[derive(Clone, Default)]
pub struct Pool(Arc<Mutex<Vec<Vec<u8>>>>);

/// A buffer that returns to its pool when dropped. A reused buffer still has its previous contents.
pub struct Buffer {
    pub bytes: Vec<u8>,
    pool: Pool,
}

impl Pool {
    pub fn take(&self) -> Buffer {
        let bytes = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop().unwrap_or_default();
        Buffer { bytes, pool: self.clone() }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut kept = self.pool.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() < KEPT_MAX {
            kept.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_buffer_is_used_again() {
        let pool = Pool::default();
        let mut first = pool.take();
        first.bytes.resize(100, 7);
        drop(first);
        assert_eq!(pool.take().bytes, [7; 100]);
    }
}
