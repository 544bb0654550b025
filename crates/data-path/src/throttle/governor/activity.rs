//! Decides from the traffic polls whether a cluster has clients to which mirroring must yield.

use std::time::Duration;

use crate::status::flow::ClientActivity;

/// Clients count as active for at least this time after a write, or one poll without writes would lift the limit.
const ACTIVE_TIME_MIN: Duration = Duration::from_secs(2);
/// They count as active for at most this time, or a rare write would limit the mirrors for good.
const ACTIVE_TIME_MAX: Duration = Duration::from_secs(30);
/// The clients' longest gap and highest rate fall by this factor with each measurement, or one outlier would count forever.
pub const DECAY_FACTOR: f64 = 0.9;

/// Tracks whether clients are likely to write again soon. The default assumes that they are, until a poll is made.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentClients {
    active_until: Duration,
    /// True if the last poll saw no client writes.
    is_idle: bool,
    wrote_at: Option<Duration>,
    usual_gap: Duration,
}

impl RecentClients {
    pub fn are_active(&self, now: Duration) -> bool {
        !self.is_idle || now < self.active_until
    }

    pub fn record(&mut self, now: Duration, activity: ClientActivity) {
        self.is_idle = activity == ClientActivity::Idle;
        if self.is_idle {
            return;
        }
        let gap = self.wrote_at.map_or(Duration::ZERO, |at| now.saturating_sub(at));
        // A very long gap does not predict the next one.
        let gap = if gap <= ACTIVE_TIME_MAX { gap } else { Duration::ZERO };
        self.usual_gap = gap.max(self.usual_gap.mul_f64(DECAY_FACTOR));
        self.wrote_at = Some(now);
        self.active_until = now + self.usual_gap.mul_f64(1.5).clamp(ACTIVE_TIME_MIN, ACTIVE_TIME_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns for how many seconds the clients count as active after writes at these seconds.
    fn active_seconds_after(writes: &[u32]) -> usize {
        let mut clients = RecentClients::default();
        writes.iter().for_each(|second| clients.record(SECOND * *second, ClientActivity::Writing(None)));
        let last = writes.last().copied().unwrap_or_default();
        clients.record(SECOND * last, ClientActivity::Idle);
        (last..last + 100).take_while(|second| clients.are_active(SECOND * *second)).count()
    }

    #[test]
    fn clients_that_pause_between_their_writes_count_as_active_for_longer() {
        assert_eq!(active_seconds_after(&[]), 0);
        assert_eq!(active_seconds_after(&[1, 2, 3]), 2);
        assert_eq!(active_seconds_after(&[10, 20, 30]), 15);
        assert_eq!(active_seconds_after(&[10, 500]), 2, "a very long gap predicts nothing");
    }

    #[test]
    fn a_cluster_that_cannot_be_measured_counts_as_having_clients() {
        let mut clients = RecentClients::default();
        assert!(clients.are_active(SECOND * 1_000));
        clients.record(SECOND, ClientActivity::Unknown);
        assert!(clients.are_active(SECOND * 1_000));
    }
}
