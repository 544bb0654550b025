//! Assigns calls to connections. Each service has its own connection to a node, and large requests share
//! another. A heartbeat therefore never waits behind a snapshot chunk or a long list.

use crate::call::Service;
use crate::frame::CALL_BYTES_MAX;

/// Requests above this size use the bulk connection. A request up to this size is written in a fraction of a
/// millisecond.
const SMALL_BYTES_MAX: usize = 64 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum TrafficClass {
    Raft = 1,
    Fleet = 2,
    Status = 3,
    Bulk = 4,
}

impl TrafficClass {
    pub const ALL: [Self; 4] = [Self::Raft, Self::Fleet, Self::Status, Self::Bulk];

    pub fn for_call(service: Service, request_bytes: usize) -> Self {
        match service {
            _ if request_bytes > SMALL_BYTES_MAX => Self::Bulk,
            Service::Raft => Self::Raft,
            Service::Fleet => Self::Fleet,
            // Keys are exchanged too rarely to need a connection of their own.
            Service::Status | Service::Secrets => Self::Status,
        }
    }

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|class| *class as u8 == byte)
    }

    pub fn request_bytes_max(self) -> usize {
        match self {
            Self::Raft | Self::Fleet | Self::Status => SMALL_BYTES_MAX,
            Self::Bulk => CALL_BYTES_MAX,
        }
    }

    /// Returns the maximum number of calls in flight on one connection. The limit is low where requests
    /// (bulk) or responses (status) can be large, because a node can make its peer buffer this many times
    /// [`CALL_BYTES_MAX`].
    pub fn calls_max(self) -> usize {
        match self {
            Self::Raft | Self::Fleet => 32,
            Self::Status => 8,
            Self::Bulk => 2,
        }
    }

    /// Returns the maximum number of calls served at once for one caller. These can include calls that the
    /// caller has abandoned.
    pub fn served_max(self) -> usize {
        2 * self.calls_max()
    }

    /// Returns the maximum number of callers that are sending or waiting to send. Each one holds its request
    /// in memory.
    pub fn callers_max(self) -> usize {
        8 * self.calls_max()
    }
}
