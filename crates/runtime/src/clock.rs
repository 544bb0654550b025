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

    #[expect(clippy::disallowed_methods, reason = "production's clock")]
    pub fn system() -> Self {
        Self::new(|| {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
        })
    }

    pub fn now_ms(&self) -> i64 {
        (self.0)()
    }
}
