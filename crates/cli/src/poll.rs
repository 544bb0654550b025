//! The pace at which `--wait` asks for the progress of a stop.

use std::time::Duration;

/// Producers may be blocked until the command returns.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The polls of a large link then take a fifth of a node's core.
const PAUSE_PER_POLL_TIME: u32 = 4;

/// Returns the pause after a poll that took this long.
pub fn pause_after(poll_time: Duration) -> Duration {
    (poll_time * PAUSE_PER_POLL_TIME).clamp(PAUSE_MIN, PAUSE_MAX)
}
