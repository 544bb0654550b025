//! The cluster's wall clock. It is a function so that a simulation can inject its own.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// A function that returns milliseconds since the Unix epoch.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// Returns a clock that starts at the current system time and advances with tokio's clock. It never steps
/// back, and it pauses when tokio's clock is paused.
pub fn system_clock() -> Clock {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    let started = Instant::now();
    Arc::new(move || milliseconds(since_1970 + started.elapsed()))
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
