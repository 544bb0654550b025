//! A client whose batches are due at even intervals.

use std::collections::VecDeque;
use std::time::Duration;

use super::BATCH_BYTES;
use super::resource::{Kind, Resource};

/// The socket buffers keep the rest of a starved client's backlog out of a network's queue.
const BATCHES_QUEUED_MAX: usize = 12;
/// A broker works on one request of a connection at a time. A client that is behind fills it up to 1 MB.
const BATCHES_PER_REQUEST_MAX: usize = 60;

pub struct Client {
    interval: Duration,
    due_at: Duration,
    requests_max: usize,
    batches_per_request_max: usize,
    /// The time at which each request in flight makes room for the next.
    in_flight: VecDeque<Duration>,
    /// The time for which each batch has waited for the resource.
    pub waits: Vec<Duration>,
}

impl Client {
    pub fn new(kind: Kind, bytes_per_second: f64, appears_at: Duration) -> Self {
        let is_network = matches!(kind, Kind::Line | Kind::ShapedLine);
        let interval = Duration::from_secs_f64(BATCH_BYTES as f64 / bytes_per_second.max(1.0));
        Self {
            interval,
            due_at: appears_at + interval,
            requests_max: if is_network { BATCHES_QUEUED_MAX } else { 1 },
            batches_per_request_max: if is_network { 1 } else { BATCHES_PER_REQUEST_MAX },
            in_flight: VecDeque::new(),
            waits: Vec::new(),
        }
    }

    /// Sends a request if it may, and returns its bytes.
    pub fn send(&mut self, now: Duration, resource: &mut Resource) -> usize {
        self.in_flight.pop_front_if(|ends_at| *ends_at <= now);
        if now < self.due_at || self.in_flight.len() >= self.requests_max {
            return 0;
        }
        let due = (now - self.due_at).div_duration_f64(self.interval) as usize + 1;
        let batches = due.min(self.batches_per_request_max);
        let service = resource.serve(now, batches * BATCH_BYTES, true);
        self.in_flight.push_back(service.end + service.throttle);
        for _ in 0..batches {
            self.waits.push(service.start.saturating_sub(self.due_at));
            self.due_at += self.interval;
        }
        batches * BATCH_BYTES
    }
}
