//! What may be under way to a broker at once while its clients write.

use std::time::Duration;

use super::control::Budget;
use crate::lane::IN_FLIGHT_MAX;

/// A client's request waits behind one of ours: about as long as behind ten of its own.
const REQUEST_BYTES_MIN: usize = 128 * 1024;
/// A broker that takes so much beside its clients gets longer requests: it works less for each byte of them (ADR 11).
const FAST_BYTES_PER_SECOND: f64 = 64.0 * 1024.0 * 1024.0;
/// With 256 KiB a client's p99 is a fifth higher even in seconds without a pause; with 128 a quick broker takes too little.
const FAST_REQUEST_BYTES_MIN: usize = 192 * 1024;
/// One that is further away gets several at once, which mustn't become fewer by that.
const FAST_DISTANCE_MAX: Duration = Duration::from_millis(1);
/// To a broker that is far away, where shorter ones couldn't carry the budget.
const REQUEST_BYTES_MAX: usize = 512 * 1024;

/// Produce requests on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub requests: usize,
    /// Of each, unless one batch is larger.
    pub request_bytes: usize,
}

impl Window {
    /// No clients, no bounds.
    pub const FREE: Self = Self { requests: usize::MAX, request_bytes: usize::MAX };

    /// What the budget sends to one of so many brokers while a request is on its way and its answer on the way back, and
    /// one more, so that a budget that is used up can grow. Whatever else were under way would wait at the broker, and
    /// clients behind it. `distance`: there and back; None while nothing was answered.
    pub fn of(budget: Budget, brokers: usize, distance: Option<Duration>) -> Self {
        let Budget::Limited { bytes_per_second } = budget else { return Self::FREE };
        let distance = distance.unwrap_or_default();
        let to_each = bytes_per_second as f64 / brokers.max(1) as f64;
        let is_fast = to_each >= FAST_BYTES_PER_SECOND && distance <= FAST_DISTANCE_MAX;
        let least = if is_fast { FAST_REQUEST_BYTES_MIN } else { REQUEST_BYTES_MIN };
        let bytes = (to_each * distance.as_secs_f64()) as usize;
        let request_bytes = (bytes / IN_FLIGHT_MAX).clamp(least, REQUEST_BYTES_MAX);
        Self { requests: (bytes / request_bytes + 1).min(IN_FLIGHT_MAX), request_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(mb_per_second: u64, brokers: usize, distance_ms: u64) -> (usize, usize) {
        let budget = Budget::Limited { bytes_per_second: mb_per_second << 20 };
        let window = Window::of(budget, brokers, Some(Duration::from_millis(distance_ms)));
        (window.requests, window.request_bytes / 1024)
    }

    #[test]
    fn one_short_request_at_a_time_to_a_broker_that_is_near() {
        assert_eq!(window(50, 1, 1), (1, 128));
        assert_eq!(window(100, 1, 1), (1, 192), "it is fast");
        assert_eq!(window(100, 2, 1), (1, 128), "shared by two brokers");
        assert_eq!([window(63, 1, 3), window(65, 1, 3)], [(2, 128); 2], "never fewer for a higher budget");
        let unknown = Window::of(Budget::Limited { bytes_per_second: 1 << 30 }, 1, None);
        assert_eq!(unknown, Window { requests: 1, request_bytes: FAST_REQUEST_BYTES_MIN });
    }

    /// A budget grows only while seven tenths of it are used.
    #[test]
    fn distance_is_made_up_for_by_more_and_larger_requests() {
        const DISTANCE_MS: u64 = 100;
        let (mut mb_per_second, mut seen) = (1, Vec::new());
        for _ in 0..40 {
            let (requests, kb) = window(mb_per_second, 1, DISTANCE_MS);
            seen.push((requests, kb));
            let sent = (requests * kb) as f64 / 1_024.0 / (DISTANCE_MS as f64 / 1_000.0);
            if sent >= mb_per_second as f64 * 0.7 {
                mb_per_second = (mb_per_second as f64 * 1.15).ceil() as u64;
            }
        }
        seen.dedup();
        assert_eq!((seen[0], seen[seen.len() - 1]), ((1, 128), (5, 512)), "{seen:?}");
    }

    #[test]
    fn without_clients_nothing_is_bounded() {
        assert_eq!(Window::of(Budget::Free, 1, Some(Duration::from_millis(1))), Window::FREE);
    }
}
