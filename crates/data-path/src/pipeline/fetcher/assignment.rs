//! What a partition hands to a fetcher, and what the fetcher reports back.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka::ErrorCode;
use kafka::api::fetch::{FetchPosition, TopicPartition};
use kafka::record::filler_timestamp::GapTimestamps;
use kafka::record::split::{SplitOptions, UnmirrorableBatch};

use super::Continuity;
use super::priority::CatchUp;
use super::yielding::SourceGrowth;
use crate::pipeline::RunObserver;
use crate::pipeline::appender::{Appender, QueueKey};
use crate::pipeline::tombstone_guard::TombstoneGuard;
use crate::pipeline::transaction_gate::TransactionGate;
use crate::status::registry::PartitionStats;
use crate::throttle::link_pacer::Hurry;

/// A partition to fetch, and the append queue that receives its data.
pub struct FetchAssignment {
    pub source: TopicPartition,
    /// The fetch position.
    pub position: FetchPosition,
    /// The next offset to forward to the appender.
    pub next_offset: i64,
    /// The first offset whose record may be mirrored. Records below it in the first batch are deleted at the
    /// source and become a gap in the mirror.
    pub visible_from: i64,
    /// The offset of a batch that was deferred because it ended beyond the high watermark of its response.
    pub deferred_offset: Option<i64>,
    /// The newest timestamp of the data last forwarded, in this run or an earlier one, in milliseconds since
    /// the Unix epoch.
    pub newest_ms: Option<i64>,
    /// Set if the source broker would not reject a fetch from a recreated or truncated log.
    pub continuity: Option<Continuity>,
    pub split_options: SplitOptions,
    /// `None` for a staging topic, whose gaps the source no longer explains. A suspect gap is then only reported.
    pub tombstone_guard: Option<TombstoneGuard>,
    /// `None` for a staging topic, and once the gate has opened.
    pub transaction_gate: Option<TransactionGate>,
    pub gap_dating: GapTimestamps,
    pub queue_key: QueueKey,
    pub appender: Appender,
    pub stats: Arc<PartitionStats>,
    pub owner: FetchOwner,
    /// True if the fetch in flight was sent for this assignment.
    ///
    /// An assignment that is out of credit must not receive data fetched for another mirror of the same
    /// source partition, because it would exceed its credit. A run that began after the fetch was sent does
    /// not receive the data either.
    pub is_requested: bool,
    /// True if the last forwarded chunk was slow because of its gaps. The next chunk is then likely to be
    /// slow too.
    pub fills_gaps: bool,
    pub catch_up: CatchUp,
    pub growth: SourceGrowth,
    /// Set while the source's retention is about to overtake the partition.
    pub hurry: Option<Hurry>,
}

impl FetchAssignment {
    /// Returns true if the partition is requested, and the source is known to have records for it.
    pub(super) fn is_behind(&self) -> bool {
        self.is_requested && self.position.offset < self.stats.readable_end()
    }

    /// Returns true if the next offsets are the skipped ones below the first record, and the source's last
    /// stable offset has reached their end.
    pub(super) fn has_leading_gap(&self) -> bool {
        let stable_to = self.stats.source_last_stable_offset.load(Ordering::Relaxed);
        self.next_offset < self.visible_from && stable_to >= self.visible_from
    }
}

/// Reports to the partition that fetching has stopped. It reports exactly once, at the latest when it is
/// dropped.
pub struct FetchOwner {
    partition: Arc<dyn RunObserver>,
    pub(super) run: u64,
    pub(super) has_reported: bool,
}

impl FetchOwner {
    pub fn new(partition: Arc<dyn RunObserver>, run: u64) -> Self {
        Self { partition, run, has_reported: false }
    }

    pub fn report(&mut self, stop: &FetchStopReason) {
        if !std::mem::replace(&mut self.has_reported, true) {
            self.partition.fetch_stopped(self.run, stop);
        }
    }
}

impl Drop for FetchOwner {
    fn drop(&mut self) {
        self.report(&FetchStopReason::ConnectionLost { reason: "the fetcher ended".into() });
    }
}

pub enum FetcherCommand {
    Assign(Box<FetchAssignment>),
    Remove { source: TopicPartition, queue_key: QueueKey, run: u64 },
}

/// The reason why fetching stopped for a partition.
#[derive(Clone, Debug)]
pub enum FetchStopReason {
    /// The source broker returned an error for this partition.
    Rejected(ErrorCode),
    /// The next batch cannot be mirrored.
    Unmirrorable(UnmirrorableBatch),
    /// The source now has another record at an offset that was mirrored.
    SourceReplaced { offset: i64 },
    /// The connection ended.
    ConnectionLost { reason: String },
    /// The partition continues on another connection, to another replica or with smaller fetches.
    Rerouted,
    /// The next gap may have held a tombstone.
    MayLackTombstones,
    /// The next records include a transaction, which the catalog does not allow yet.
    AtTransaction,
    /// The filler task has queued all of its batches, or the wait for the cleanup policy has ended.
    Filled,
    /// The mirror topic's prefix was trimmed, but the topic still has the temporary cleanup policy.
    PolicyNotRestored,
}

impl std::fmt::Display for FetchStopReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rejected(code) => write!(f, "the source broker rejected the fetch: {code}"),
            Self::Unmirrorable(obstacle) => write!(f, "{obstacle:?}"),
            Self::ConnectionLost { reason } => f.write_str(reason),
            Self::SourceReplaced { offset } => {
                write!(f, "the source's record at offset {offset} is no longer the one that was mirrored")
            }
            Self::Rerouted => f.write_str("the partition continues on another fetch connection"),
            Self::MayLackTombstones => f.write_str("the next gap may have held a tombstone"),
            Self::AtTransaction => f.write_str("the next records include the topic's first transaction"),
            Self::Filled => f.write_str("filled"),
            Self::PolicyNotRestored => f.write_str(
                "the mirror topic's cleanup.policy still includes delete, which was added to trim the \
                 fillers below its first record",
            ),
        }
    }
}
