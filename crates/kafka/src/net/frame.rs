//! The sizes of the pooled buffers that hold response frames.
//!
//! The page faults of a new 8 MiB buffer cost more than copying into a reused one. A large buffer therefore
//! returns to a pool when the last `Bytes` that shares it is dropped. Buffers come in a few fixed sizes, so
//! that they are easy to reuse and the memory that a frame retains follows from its length. Code that limits
//! memory must count `retained_bytes`.

pub use super::frame_pool::FramePool;

/// The smallest buffer size. Each further size is twice the previous one. Smaller frames are not pooled,
/// because the allocator already reuses memory for them.
pub(super) const POOLED_BYTES_MIN: usize = 64 * 1024;

/// The largest buffer size. A larger frame, which holds a single large batch, gets its own buffer that is not
/// pooled.
pub(super) const POOLED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A buffer up to this size is allocated in full before its bytes arrive. Untouched pages use no physical
/// memory.
pub const PREALLOCATED_BYTES_MAX: usize = 9 * 1024 * 1024;

/// Returns the buffer size for `records_bytes` of records plus the other fields of the response.
pub(super) const fn with_overhead(records_bytes: usize) -> usize {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fetch_size_fills_its_buffer() {
        for bytes in [70_000, 1 << 20, 3 << 20, 9 << 20, 40 << 20] {
            let records = fetch_bytes_within(bytes);
            assert!(retained_bytes(records) <= bytes, "{bytes}: {records}");
            assert!(bytes < 2 * with_overhead(records) || records == POOLED_BYTES_MAX, "{bytes}: {records}");
        }
        assert_eq!((retained_bytes(1_000), retained_bytes(100 << 20)), (1_000, 100 << 20));
    }
}
