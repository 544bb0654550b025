//! The wall clock. It is injected, so that the simulation can control time.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// A clock that returns milliseconds since the Unix epoch.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> i64 + Send + Sync>);

impl WallClock {
    pub fn new(now_ms: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(now_ms))
    }

    pub fn system() -> Self {
        Self::new(system_now_ms)
    }

    pub fn now_ms(&self) -> i64 {
        (self.0)()
    }
}

/// Returns the system's time in milliseconds since the Unix epoch. The simulation cannot control this time.
#[expect(clippy::disallowed_methods, reason = "the production clock")]
pub fn system_now_ms() -> i64 {
    // A time before 1970 means that the machine has no working clock, and is reported as 0.
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX)
}
