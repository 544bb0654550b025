//! The `lockstep` binary.

use std::process::ExitCode;

use tikv_jemallocator::Jemalloc;

/// Lockstep uses jemalloc because glibc's allocator does not release memory after a burst, such as a start
/// with thousands of partitions. The jemalloc options are in `.cargo/config.toml`.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    lockstep::run()
}
