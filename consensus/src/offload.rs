//! Keeps long computations off the threads that run Raft. Followers start an election after 700 ms without a heartbeat.

use std::panic::resume_unwind;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on another thread, where it continues even if the future is dropped. A panic reaches the caller.
///
/// A runtime with a single thread runs `work` directly, which keeps the simulation deterministic.
pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let runtime = Handle::current();
    if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    match runtime.spawn_blocking(work).await {
        Ok(output) => output,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down, and is about to drop the caller.
        Err(_) => std::future::pending().await,
    }
}
