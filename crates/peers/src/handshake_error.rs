//! The reasons why one node rejects another during a handshake. They are typed because some of them require
//! an action, not only a log line.

use std::fmt;

/// The reason for a rejected handshake. Each variant contains the rejecting node's message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The calling node was removed from the fleet and must stop.
    Removed(String),
    /// The nodes have no protocol version in common.
    Version(String),
    /// The peer belongs to another fleet.
    Fleet(String),
    /// The peer is not the expected node.
    Node(String),
    /// The certificate is untrusted, has expired, or belongs to another node.
    Certificate(String),
    /// The peer sent data that is not this protocol.
    Malformed(String),
    /// The rejection is temporary, and the caller may retry.
    RetryLater(String),
    /// Any other reason, including one that only a newer build knows.
    Other(String),
}

impl HandshakeError {
    pub fn message(&self) -> &str {
        match self {
            Self::Removed(message)
            | Self::Version(message)
            | Self::Fleet(message)
            | Self::Node(message)
            | Self::Certificate(message)
            | Self::Malformed(message)
            | Self::RetryLater(message)
            | Self::Other(message) => message,
        }
    }

    /// Returns the metric label value.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Removed(_) => "removed",
            Self::Version(_) => "version",
            Self::Fleet(_) => "fleet",
            Self::Node(_) => "node",
            Self::Certificate(_) => "certificate",
            Self::Malformed(_) => "garbage",
            Self::RetryLater(_) => "not_now",
            Self::Other(_) => "other",
        }
    }

    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Other(_) => 0,
            Self::Removed(_) => 1,
            Self::Version(_) => 2,
            Self::Fleet(_) => 3,
            Self::Node(_) => 4,
            Self::Certificate(_) => 5,
            Self::Malformed(_) => 6,
            Self::RetryLater(_) => 7,
        }
    }

    pub(crate) fn from_code(code: u8, message: String) -> Self {
        match code {
            1 => Self::Removed(message),
            2 => Self::Version(message),
            3 => Self::Fleet(message),
            4 => Self::Node(message),
            5 => Self::Certificate(message),
            6 => Self::Malformed(message),
            7 => Self::RetryLater(message),
            _ => Self::Other(message),
        }
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}
