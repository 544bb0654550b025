//! The durations on which a safe change of a partition's owner depends. They are not configurable, because all
//! nodes of a fleet must agree on them.

use std::time::Duration;

/// The duration of a grant, measured from when its heartbeat was sent. It spans five heartbeat intervals.
///
/// The lease expires before its node counts as lost. It also expires before a newly elected coordinator could
/// take partitions from the node of an isolated coordinator. Until the expiry, the node may still send old
/// records. Those make a broker drop its producer state, which is what deduplicates the next owner's batches.
/// The next owner of an unguarded partition waits for the same duration.
pub const LEASE: Duration = Duration::from_millis(2_200);

/// How long after its last quorum acknowledgement a Raft leader may still grant leases. A node that takes
/// over a partition adds this time to its wait.
///
/// An isolated Raft leader still considers itself the leader. A connected leader receives an acknowledgement
/// several times per second.
pub const QUORUM_ACK_AGE_MAX: Duration = Duration::from_secs(1);

/// How long a node that lost a partition without a confirmed stop may still start writes to it. This covers
/// its current lease and the leases that an isolated coordinator may still grant.
pub const FORMER_OWNER_WRITE_WINDOW: Duration = LEASE.saturating_add(QUORUM_ACK_AGE_MAX);

/// How long a request from this owner or the previous one may still reach a broker after the sender has
/// stopped waiting for it.
///
/// This is twice the time that the broker may wait for its followers (`PRODUCE_TIMEOUT`), which covers the
/// response margin and the network delay.
pub const AMBIGUITY_WAIT: Duration = Duration::from_secs(20);

// The kernel must give up on unacknowledged data before the ambiguity wait ends.
const _: () = assert!(kafka::net::tcp::UNACKNOWLEDGED_MAX.as_millis() < AMBIGUITY_WAIT.as_millis());

/// The ambiguity wait after a takeover from another node that was not seen to stop. That node may keep
/// sending until its lease ends.
pub const TAKEOVER_WAIT: Duration = AMBIGUITY_WAIT.saturating_add(FORMER_OWNER_WRITE_WINDOW);

/// How long a node may start changes for a link after it began to read that no other fleet has taken it (ADR 31). Fleets of
/// all versions must agree on it.
pub const OWNERSHIP: Duration = Duration::from_secs(10);

/// How long after a recovery's claim a request of the old fleet may still take effect.
pub const RECOVERY_WAIT: Duration = OWNERSHIP.saturating_add(AMBIGUITY_WAIT);
