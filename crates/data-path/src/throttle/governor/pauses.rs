//! Notices a resource that is limited in time slices, such as the disk or the CPU of a control group.
//!
//! Such a resource has no lasting queue. It serves requests at once until a slice is used up, and then not at all.

use std::collections::VecDeque;
use std::time::Duration;

/// The pauses of this time count, because less than three of Linux's slices would not show that they recur.
const MEMORY_TIME: Duration = Duration::from_millis(350);
/// The pauses besides the longest may take this time together, or a garbage collection and a little noise would cut the
/// window.
const PAUSED_TIME_MAX: Duration = Duration::from_millis(30);

#[derive(Clone, Debug, Default)]
pub struct Pauses {
    /// The end and the length of each recent pause, oldest first.
    recent: VecDeque<(Duration, Duration)>,
}

impl Pauses {
    /// Records a pause that ends now. Returns true if the pauses recur.
    pub fn record(&mut self, now: Duration, length: Duration) -> bool {
        // Requests that overlap wait for the same pause.
        let length = self.recent.back().map_or(length, |(ended_at, _)| length.min(now - *ended_at));
        self.recent.retain(|(ended_at, _)| now < *ended_at + length + MEMORY_TIME);
        self.recent.push_back((now, length));
        let lengths = || self.recent.iter().map(|(_, length)| *length);
        lengths().sum::<Duration>() > lengths().max().unwrap_or_default() + PAUSED_TIME_MAX
    }
}
