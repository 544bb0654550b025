//! Reads response frames into pooled buffers.
//!
//! The page faults of a new 8 MiB buffer cost more than copying into a reused one. A large buffer therefore
//! returns to a pool when the last [`Bytes`] that shares it is dropped. Buffers come in a few fixed sizes, so
//! that they are easy to reuse and the memory that a frame retains follows from its length. Code that limits
//! memory must count `retained_bytes`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The smallest buffer size. Each further size is twice the previous one. Smaller frames are not pooled,
/// because the allocator already reuses memory for them.
const POOLED_BYTES_MIN: usize = 64 * 1024;

/// The largest buffer size. A larger frame, which holds a single large batch, gets its own buffer that is not
/// pooled.
const POOLED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A buffer up to this size is allocated in full before its bytes arrive. Untouched pages use no physical
/// memory.
pub const PREALLOCATED_BYTES_MAX: usize = 9 * 1024 * 1024;

/// The minimum growth step of a larger buffer. Such a buffer grows as its bytes arrive and at most doubles in
/// each step, so a forged length costs almost no memory.
const GROW_BYTES: usize = 256 * 1024;

/// Returns the buffer size for `records_bytes` of records plus the other fields of the response.
const fn with_overhead(records_bytes: usize) -> usize {
    records_bytes + records_bytes / 32
}

fn sizes() -> impl Iterator<Item = usize> {
    std::iter::successors(Some(POOLED_BYTES_MIN), |size| Some(size * 2))
        .take_while(|size| *size <= POOLED_BYTES_MAX)
}

/// Returns the memory that a frame of `length` bytes retains while any part of it is in use.
pub fn retained_bytes(length: usize) -> usize {
    if length < POOLED_BYTES_MIN {
        return length;
    }
    sizes().map(with_overhead).find(|kept| length <= *kept).unwrap_or(length)
}

/// Returns the number of record bytes to request so that the response fills its buffer and retains at most
/// `bytes` of memory. The result is never below the smallest buffer size.
pub fn fetch_bytes_within(bytes: usize) -> usize {
    sizes().take_while(|size| with_overhead(*size) <= bytes).last().unwrap_or(POOLED_BYTES_MIN)
}

/// A pool of frame buffers. It is cheap to clone, and all clones share the buffers.
#[derive(Clone)]
pub struct FramePool {
    inner: Arc<PoolInner>,
}

struct PoolInner {
    state: Mutex<PoolState>,
    /// Idle buffers are kept only while the idle and the used buffers together stay within this limit.
    retained_bytes_max: usize,
}

#[derive(Default)]
struct PoolState {
    /// The idle buffers, with the most recently returned one last.
    idle: VecDeque<Vec<u8>>,
    idle_bytes: usize,
    used_bytes: usize,
}

impl PoolState {
    /// Frees idle buffers until the pool is within the limit, starting with the least recently used one.
    fn shrink_to(&mut self, retained_bytes_max: usize) {
        while self.idle_bytes + self.used_bytes > retained_bytes_max {
            let Some(oldest) = self.idle.pop_front() else { return };
            self.idle_bytes -= oldest.capacity();
        }
    }
}

struct PooledFrame {
    buffer: Vec<u8>,
    /// The size that was added to `used_bytes` when the buffer was taken.
    retained_bytes: usize,
    pool: Arc<PoolInner>,
}

impl AsRef<[u8]> for PooledFrame {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledFrame {
    fn drop(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        let mut state = self.pool.state.lock();
        state.used_bytes -= self.retained_bytes;
        if buffer.capacity() == self.retained_bytes && self.retained_bytes <= with_overhead(POOLED_BYTES_MAX)
        {
            state.idle_bytes += buffer.capacity();
            state.idle.push_back(buffer);
        }
        state.shrink_to(self.pool.retained_bytes_max);
    }
}

impl FramePool {
    pub fn new(retained_bytes_max: usize) -> Self {
        Self { inner: Arc::new(PoolInner { state: Mutex::default(), retained_bytes_max }) }
    }

    /// Returns an idle buffer of the right size for `length`, or a new buffer.
    fn take(&self, length: usize) -> PooledFrame {
        let retained = retained_bytes(length);
        let mut state = self.inner.state.lock();
        let found = state.idle.iter().rposition(|buffer| buffer.capacity() == retained);
        let mut buffer = found.and_then(|at| state.idle.remove(at)).unwrap_or_default();
        state.idle_bytes -= buffer.capacity();
        state.used_bytes += retained;
        state.shrink_to(self.inner.retained_bytes_max);
        drop(state);
        buffer.clear();
        if buffer.capacity() == 0 && retained <= PREALLOCATED_BYTES_MAX {
            buffer.reserve_exact(retained);
        }
        PooledFrame { buffer, retained_bytes: retained, pool: self.inner.clone() }
    }

    /// Reads a frame of `length` bytes.
    ///
    /// # Errors
    /// Returns `UnexpectedEof` if the stream ends inside the frame, or any other error of the stream.
    pub async fn read<S: AsyncRead + Unpin>(&self, stream: &mut S, length: usize) -> std::io::Result<Bytes> {
        if length < POOLED_BYTES_MIN {
            let mut buffer = Vec::with_capacity(length);
            fill(&mut buffer, stream, length, length).await?;
            return Ok(Bytes::from(buffer));
        }
        let mut frame = self.take(length);
        let retained = frame.retained_bytes;
        fill(&mut frame.buffer, stream, length, retained).await?;
        Ok(Bytes::from_owner(frame))
    }
}

/// Reads `length` bytes into the buffer, which grows to at most `capacity_max`.
async fn fill<S: AsyncRead + Unpin>(
    buffer: &mut Vec<u8>,
    stream: &mut S,
    length: usize,
    capacity_max: usize,
) -> std::io::Result<()> {
    while buffer.len() < length {
        let missing = length - buffer.len();
        if buffer.capacity() == buffer.len() {
            buffer.reserve_exact((capacity_max - buffer.len()).min(buffer.len().max(GROW_BYTES)));
        }
        let mut window = bytes::BufMut::limit(&mut *buffer, missing);
        if stream.read_buf(&mut window).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_buffer_is_used_again_once_its_last_slice_is_dropped() {
        let pool = FramePool::new(16 << 20);
        let data = vec![7u8; 300_000];
        let frame = pool.read(&mut &data[..], data.len()).await.expect("read");
        let address = frame.as_ptr();
        let slice = frame.slice(10..20);
        drop(frame);
        assert_eq!(pool.inner.state.lock().idle.len(), 0, "a slice still uses the buffer");
        drop(slice);
        let again = pool.read(&mut &data[..], data.len()).await.expect("read");
        assert_eq!(again.as_ptr(), address);
        assert_eq!(&again[..], &data[..]);
    }

    /// Without fixed buffer sizes, fragmentation makes the allocator hold twice the memory that is counted.
    #[tokio::test]
    async fn buffers_in_use_and_idle_are_bounded_together_and_counted_by_their_size() {
        const MIB: usize = 1 << 20;
        let pool = FramePool::new(with_overhead(4 * MIB));
        let read = async |length: usize| {
            let data = vec![1u8; length];
            pool.read(&mut &data[..], length).await.expect("read")
        };
        let kept = || {
            let state = pool.inner.state.lock();
            assert_eq!(state.idle.iter().map(Vec::capacity).sum::<usize>(), state.idle_bytes);
            (state.used_bytes, state.idle_bytes)
        };
        let small = read(100_000).await;
        assert_eq!(kept(), (retained_bytes(100_000), 0));
        drop(read(1_500_000).await);
        assert_eq!(kept(), (with_overhead(128 << 10), with_overhead(2 * MIB)));
        drop(read(2 * MIB).await);
        assert_eq!(kept().1, with_overhead(2 * MIB), "the same buffer is reused");
        let large = read(4 * MIB).await;
        assert_eq!(kept().1, 0, "the idle buffer was freed");
        drop((small, large));
        assert_eq!(kept(), (0, with_overhead(4 * MIB)), "the buffer that was returned first was freed");
        drop(read(40 * MIB).await);
        assert_eq!(kept(), (0, 0), "an oversized buffer is not pooled");
    }

    #[test]
    fn the_fetch_size_fills_its_buffer() {
        for bytes in [70_000, 1 << 20, 3 << 20, 9 << 20, 40 << 20] {
            let records = fetch_bytes_within(bytes);
            assert!(retained_bytes(records) <= bytes, "{bytes}: {records}");
            assert!(bytes < 2 * with_overhead(records) || records == POOLED_BYTES_MAX, "{bytes}: {records}");
        }
        assert_eq!((retained_bytes(1_000), retained_bytes(100 << 20)), (1_000, 100 << 20));
    }

    #[tokio::test]
    async fn a_hostile_length_grows_no_buffer_before_its_bytes_arrive() {
        let pool = FramePool::new(0);
        let (mut near, far) = tokio::io::duplex(1 << 20);
        tokio::io::AsyncWriteExt::write_all(&mut near, &[1; 1000]).await.expect("write");
        drop(near);
        let mut far = far;
        let error = pool.read(&mut far, 2_000_000_000).await.expect_err("cut short");
        assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    }
}
