//! The values that a link's credit, its pacer and the node's lease publish, and the traits through which the
//! registry reads them.

use std::time::Duration;

/// The state of this node's lease.
pub trait LeaseStatus: Send + Sync {
    /// Returns how long the node has been without a lease, or `None` while it holds one.
    fn expired_for(&self) -> Option<Duration>;
}

/// The state of a link's credit on this node.
pub trait CreditStatus: Send + Sync {
    /// Returns the bytes between fetch and acknowledgement.
    fn in_use_bytes(&self) -> usize;
}

/// The state of a link's write limits on this node.
pub trait PacerStatus: Send + Sync {
    /// Returns the limit that holds back an appender now, or did so within the last `period`.
    fn throttled_within(&self, period: Duration) -> Option<ThrottleReason>;

    /// Returns the total time that the link's appenders have waited for this limit.
    fn throttled_time(&self, reason: ThrottleReason) -> Duration;

    /// Returns the state of the governor, or `None` if the link does not give priority to clients.
    fn governor_view(&self) -> Option<GovernorView>;
}

/// The state of a destination's governor on this node.
#[derive(Clone, Copy, Debug)]
pub struct GovernorView {
    pub budget: Budget,
    pub clients: ClientActivity,
}

/// The limit that makes an appender or a fetcher wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleReason {
    /// The link's `throughput.max.bytes.per.second`.
    Cap,
    /// The governor, which gives priority to the destination's own clients.
    Clients,
    /// A quota's throttle time from a destination broker.
    Quota,
    /// The governor that gives priority to the source's own clients.
    SourceClients,
}

impl ThrottleReason {
    pub const ALL: [Self; 4] = [Self::Cap, Self::Clients, Self::Quota, Self::SourceClients];

    /// Returns the label value that the metrics use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cap => "cap",
            Self::Clients => "clients",
            Self::Quota => "quota",
            Self::SourceClients => "source_clients",
        }
    }
}

/// The rate at which mirroring may write. A larger budget compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Budget {
    Limited { bytes_per_second: u64 },
    Unlimited,
}

/// The write activity of a cluster's clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ClientActivity {
    /// The activity could not be measured.
    Unknown,
    /// Clients write. The value is their rate in bytes per second, if it is known.
    Writing(Option<f64>),
    Idle,
}
