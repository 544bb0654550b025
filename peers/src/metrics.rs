//! Metrics of the connections between nodes.

use metrics::{Gauge, counter, gauge};

use crate::call::Service;

pub(crate) fn call(service: Service, outcome: &'static str) {
    counter!("lockstep_peer_calls_total", "service" => service.name(), "outcome" => outcome).increment(1);
}

/// Counts the bytes of a request or response, including its header.
pub(crate) fn bytes(service: Service, direction: Direction, bytes: usize) {
    let labels = [("service", service.name()), ("direction", direction.name())];
    counter!("lockstep_peer_bytes_total", &labels).increment(bytes as u64);
}

pub(crate) fn refused(direction: Direction, reason: &'static str) {
    counter!("lockstep_peer_refusals_total", "direction" => direction.name(), "reason" => reason)
        .increment(1);
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    In,
    Out,
}

impl Direction {
    fn name(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::Out => "out",
        }
    }
}

/// Counts a connection as open until this guard is dropped.
pub(crate) struct OpenConnectionGuard(Gauge);

impl OpenConnectionGuard {
    pub fn new(direction: Direction) -> Self {
        let gauge = gauge!("lockstep_peer_connections", "direction" => direction.name());
        gauge.increment(1);
        Self(gauge)
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
