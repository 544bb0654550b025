//! The memory allocator of the binary, and its options.

use std::ffi::CStr;

use tikv_jemallocator::Jemalloc;

/// Lockstep uses jemalloc because glibc's allocator does not release memory after a burst, such as a start
/// with thousands of partitions.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// A background thread returns unused pages to the kernel within half a second, even while the node is idle. An operation
/// on a large link frees memory so fast that a longer delay raises the peak. The number of arenas is fixed, so that memory
/// use does not grow with the number of cores.
const OPTIONS: &CStr = c"background_thread:true,dirty_decay_ms:500,muzzy_decay_ms:0,narenas:4";

/// Overrides jemalloc's weak symbol `const char *malloc_conf`, which `tikv-jemalloc-sys` prefixes with
/// `_rjem_`. The options are in the source because `cargo install --git` does not read `.cargo/config.toml`.
/// The environment variable `_RJEM_MALLOC_CONF` overrides them at run time.
// SAFETY: The binary has no other strong definition of this symbol. A `&u8` has the layout of a `const char *`,
// and this one points to a static string that ends with NUL. jemalloc only reads it.
#[allow(unsafe_code, reason = "jemalloc finds its options by the name of this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static MALLOC_CONF: &u8 = &OPTIONS.to_bytes_with_nul()[0];
