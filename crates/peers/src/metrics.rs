//! Metrics of the connections between nodes.

use metrics::Gauge;
use runtime::declare_metrics;

use crate::call::Service;

declare_metrics! {
    PEER_CALLS: Counter("lockstep_peer_calls_total", Count, [service, outcome])
        "Calls from this node to other nodes. The service is raft, fleet, status or secrets. The outcome \
         is answered, or the reason for the failure.";
    PEER_BYTES: Counter("lockstep_peer_bytes_total", Bytes, [service, direction])
        "Bytes of requests and responses, with their headers, that this node received from (in) or sent \
         to (out) other nodes.";
    PEER_REFUSALS: Counter("lockstep_peer_refusals_total", Count, [direction, reason])
        "Rejected handshakes on connections from (in) or to (out) other nodes.";
    PEER_CONNECTIONS: Gauge("lockstep_peer_connections", Count, [direction])
        "Open connections from (in) or to (out) other nodes.";
    CERTIFICATE_EXPIRY: Gauge("lockstep_certificate_expiry_seconds", Seconds, [])
        "Time until this node's certificate expires. The value is negative if the certificate has \
         expired.";
    CERTIFICATE_CHECKS: Counter("lockstep_certificate_checks_total", Count, [])
        "Times that this node has checked whether its peer certificate needs renewal.";
}

pub(crate) fn call(service: Service, outcome: &'static str) {
    PEER_CALLS.series([service.name(), outcome]).increment(1);
}

/// Counts the bytes of a request or response, including its header.
pub(crate) fn bytes(service: Service, direction: Direction, bytes: usize) {
    PEER_BYTES.series([service.name(), direction.name()]).increment(bytes as u64);
}

pub(crate) fn refused(direction: Direction, reason: &'static str) {
    PEER_REFUSALS.series([direction.name(), reason]).increment(1);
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
        let gauge = PEER_CONNECTIONS.series([direction.name()]);
        gauge.increment(1);
        Self(gauge)
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
