//! Notices a resource that is limited in time slices, such as the disk or the CPU of a control group.
//!
//! Such a resource has no lasting queue. It serves requests at once until a slice is used up, and then not at all.

use std::collections::VecDeque;
use std::time::Duration;

/// The pauses of this time count. It covers three of Linux's slices.
const KEPT: Duration = Duration::from_millis(350);
/// Without the longest pause, which may be a garbage collection, they may take this time together.
const PAUSED_MAX: Duration = Duration::from_millis(30);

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
        self.recent.retain(|(ended_at, _)| now < *ended_at + length + KEPT);
        self.recent.push_back((now, length));
        let lengths = || self.recent.iter().map(|(_, length)| *length);
        lengths().sum::<Duration>() > lengths().max().unwrap_or_default() + PAUSED_MAX
    }
}
