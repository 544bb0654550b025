//! The test harness. It runs real Kafka clusters, load generators and the built `lockstep` binary. Two
//! independent readers, a raw reader and librdkafka, compare the source with the mirror.
//!
//! The harness never links Lockstep's code. It has its own implementation of the protocol and of record
//! batches, so a bug in Lockstep cannot hide itself. The one exception is [`differential`], which links the
//! embedded cluster to compare it with real Kafka. The masking proxy reads that cluster's profiles.
//!
//! Without the `witness` feature, only the parts that start processes are built. `xtask` uses those.

#[cfg(feature = "differential")]
pub mod differential;
pub mod kafka;
#[cfg(feature = "witness")]
pub mod load;
pub mod lockstep;
pub mod support;
pub mod verify;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// The pause between two checks of [`wait_until`], each of which may send a few requests.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// Returns the root of the checkout that this crate was built from.
pub fn workspace_root() -> PathBuf {
    let manifest = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().expect("the tests crate lies directly under the workspace root").to_path_buf()
}

/// Calls `attempt` every `pause` until it yields a value. Returns `None` after `limit`.
pub fn poll_until<T>(limit: Duration, pause: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(value) = attempt() {
            return Some(value);
        }
        if Instant::now() >= deadline {
            return None;
        }
        std::thread::sleep(pause);
    }
}

/// Repeats `check` until it succeeds. After `limit`, returns its last error.
pub fn wait_until<T>(condition: &str, limit: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let mut last = anyhow!("the check did not run");
    let found = poll_until(limit, CHECK_PAUSE, || check().map_err(|error| last = error).ok());
    found.ok_or_else(|| last.context(format!("waited {limit:?} until {condition}")))
}
