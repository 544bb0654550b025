//! The pool that reuses the buffers of Fetch responses.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::frame::{
    POOLED_BYTES_MAX, POOLED_BYTES_MIN, PREALLOCATED_BYTES_MAX, retained_bytes, with_overhead,
};

/// The minimum growth step of a larger buffer. Such a buffer grows as its bytes arrive and at most doubles in
/// each step, so a forged length costs almost no memory.
const GROW_BYTES: usize = 256 * 1024;

/// A pool of frame buffers. It is cheap to clone, and all clones share the buffers.
#[derive(Clone)]
pub struct FramePool {
    inner: Arc<Mutex<PoolState>>,
}

#[derive(Default)]
struct PoolState {
    /// The idle buffers, with the most recently returned one last.
    idle: VecDeque<Vec<u8>>,
    idle_bytes: usize,
    used_bytes: usize,
    /// Idle buffers are kept only while the idle and the used buffers together stay within this limit.
    retained_bytes_max: usize,
}

impl std::fmt::Debug for FramePool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FramePool").finish_non_exhaustive()
    }
}

impl PoolState {
    /// Frees idle buffers until the pool is within the limit, starting with the least recently used one.
    fn shrink(&mut self) {
        while self.idle_bytes + self.used_bytes > self.retained_bytes_max {
            let Some(oldest) = self.idle.pop_front() else { return };
            self.idle_bytes -= oldest.capacity();
        }
    }
}

struct PooledFrame {
    buffer: Vec<u8>,
    /// The size that was added to `used_bytes` when the buffer was taken.
    retained_bytes: usize,
    pool: Arc<Mutex<PoolState>>,
}

impl AsRef<[u8]> for PooledFrame {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledFrame {
    fn drop(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        let mut state = self.pool.lock();
        state.used_bytes -= self.retained_bytes;
        if buffer.capacity() == self.retained_bytes && self.retained_bytes <= with_overhead(POOLED_BYTES_MAX)
        {
            state.idle_bytes += buffer.capacity();
            state.idle.push_back(buffer);
        }
        state.shrink();
    }
}

impl FramePool {
    pub fn new(retained_bytes_max: usize) -> Self {
        Self { inner: Arc::new(Mutex::new(PoolState { retained_bytes_max, ..PoolState::default() })) }
    }

    /// Changes the limit for used and idle buffers together, and frees the idle buffers above it.
    pub fn set_limit(&self, retained_bytes_max: usize) {
        let mut state = self.inner.lock();
        state.retained_bytes_max = retained_bytes_max;
        state.shrink();
    }

    /// Returns an idle buffer of the right size for `length`, or a new buffer.
    fn take(&self, length: usize) -> PooledFrame {
        let retained = retained_bytes(length);
        let mut state = self.inner.lock();
        let found = state.idle.iter().rposition(|buffer| buffer.capacity() == retained);
        let mut buffer = found.and_then(|at| state.idle.remove(at)).unwrap_or_default();
        state.idle_bytes -= buffer.capacity();
        state.used_bytes += retained;
        state.shrink();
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
            return read_unpooled(stream, length).await;
        }
        let mut frame = self.take(length);
        let retained = frame.retained_bytes;
        fill(&mut frame.buffer, stream, length, retained).await?;
        Ok(Bytes::from_owner(frame))
    }
}

/// Reads a frame into a buffer of its own, which is freed with the frame.
pub(super) async fn read_unpooled<S: AsyncRead + Unpin>(
    stream: &mut S,
    length: usize,
) -> std::io::Result<Bytes> {
    let mut buffer = Vec::with_capacity(length.min(PREALLOCATED_BYTES_MAX));
    fill(&mut buffer, stream, length, length).await?;
    Ok(Bytes::from(buffer))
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
        assert_eq!(pool.inner.lock().idle.len(), 0, "a slice still uses the buffer");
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
            let state = pool.inner.lock();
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
        drop(read(MIB).await);
        pool.set_limit(MIB / 2);
        assert_eq!(kept(), (0, 0), "a lower limit frees idle buffers at once");
    }

    #[tokio::test]
    async fn a_hostile_length_grows_no_buffer_before_its_bytes_arrive() {
        let pool = FramePool::new(0);
        let (mut near, far) = tokio::io::duplex(1 << 20);
        tokio::io::AsyncWriteExt::write_all(&mut near, &[1; 1000]).await.expect("write");
        drop(near);
        let mut far = far;
        let length = 2_000_000_000;
        let mut frame = pool.take(length);
        assert_eq!(frame.buffer.capacity(), 0);
        fill(&mut frame.buffer, &mut far, length, frame.retained_bytes).await.expect_err("cut short");
        assert_eq!((frame.buffer.len(), frame.buffer.capacity()), (1000, GROW_BYTES));

        let error = pool.read(&mut &[1u8; 1000][..], length).await.expect_err("cut short");
        assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    }
}
