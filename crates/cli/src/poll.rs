//! The loop in which `--wait` follows the stop of some mirrors, or an operation on a whole link.

use std::thread;
use std::time::{Duration, Instant};

use api_model::text::printable;

use crate::failure::Failure;
use crate::output::print_message;
use crate::terminal::progress::ProgressBar;

/// Producers may be blocked until the command returns.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The polls of a large link then take a fifth of a node's core.
const PAUSE_PER_POLL_TIME: u32 = 4;
/// Work that ends within this time of its first stop needs no announcement, because its result says the same.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(500);
/// The number of stopped topics can change with every poll.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the pause after a poll that took this long.
pub fn pause_after(poll_time: Duration) -> Duration {
    (poll_time * PAUSE_PER_POLL_TIME).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// The failure of a wait whose last poll has reached no node.
pub fn unknown_outcome() -> Failure {
    Failure::new("the wait has ended while no node responded, so the outcome is unknown")
        .hint("check that a node runs, and repeat the command to follow the work")
}

/// Work that runs in the fleet, as the last poll has shown it.
pub trait Awaited {
    /// Asks a node for the progress.
    fn refresh(&mut self) -> Result<(), Failure>;

    fn has_ended(&self) -> bool;

    fn show_progress(&mut self, bar: &mut ProgressBar);
}

pub struct Poller {
    started: Instant,
    limit: Duration,
    poll_time: Duration,
    is_in_outage: bool,
}

impl Poller {
    pub fn start(limit: Duration) -> Self {
        Self { started: Instant::now(), limit, poll_time: Duration::ZERO, is_in_outage: false }
    }

    pub fn limit(&self) -> Duration {
        self.limit
    }

    /// Polls until the work has ended or the time limit has passed.
    pub fn follow(&mut self, work: &mut impl Awaited, bar: &mut ProgressBar) -> Result<(), Failure> {
        while !work.has_ended() && !self.remaining().is_zero() {
            work.show_progress(bar);
            self.pause();
            self.poll(work)?;
        }
        if self.is_in_outage {
            return Err(unknown_outcome());
        }
        Ok(())
    }

    /// Polls once. The work continues through an outage of the nodes, so an outage is reported once and is no error.
    pub fn poll(&mut self, work: &mut impl Awaited) -> Result<(), Failure> {
        let polled_at = Instant::now();
        let result = work.refresh();
        self.poll_time = polled_at.elapsed();
        let was_in_outage = std::mem::replace(&mut self.is_in_outage, result.is_err());
        match result {
            Err(why) if !why.is_transient => return Err(why),
            Err(why) if !was_in_outage => {
                print_message(&format!("cannot check the progress, retrying: {}", why.message));
            }
            _ => {}
        }
        Ok(())
    }

    pub fn pause(&self) {
        thread::sleep(pause_after(self.poll_time));
    }

    pub fn remaining(&self) -> Duration {
        self.limit.saturating_sub(self.started.elapsed())
    }
}

/// Prints which topics are writable while the work goes on.
#[derive(Default)]
pub struct Announcer {
    announced: String,
    due_at: Option<Instant>,
}

impl Announcer {
    pub fn show(&mut self, notice: Option<&str>) {
        if let Some(notice) = notice
            && self.should_announce(notice, Instant::now())
        {
            print_message(&printable(notice));
        }
    }

    fn should_announce(&mut self, notice: &str, now: Instant) -> bool {
        let due_at = *self.due_at.get_or_insert(now + ANNOUNCE_AFTER);
        let is_due = now >= due_at && notice != self.announced;
        if is_due {
            notice.clone_into(&mut self.announced);
            self.due_at = Some(now + ANNOUNCE_INTERVAL);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_notice_appears_once_and_soon() {
        let began = Instant::now();
        let mut announcer = Announcer::default();
        for (ms, notice, is_printed) in [
            (0, "one", false),
            (500, "two", true),
            (600, "all", false),
            (3_500, "all", true),
            (60_000, "all", false),
        ] {
            assert_eq!(
                announcer.should_announce(notice, began + Duration::from_millis(ms)),
                is_printed,
                "{ms}"
            );
        }
    }
}
