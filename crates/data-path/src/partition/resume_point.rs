//! The result of a successful resume check.

use std::ops::Range;

use catalog::Prefix;
use kafka::api::fetch::TopicPartition;
use kafka::record::split::{PadFillers, Padding, SplitOptions};
use uuid::Uuid;

use crate::partition::prefix::{self, Feed};
use crate::pipeline::append_queue::{GapFillMethod, QueueStart};
use crate::pipeline::fetcher::Continuity;
use crate::pipeline::tombstone_guard::TombstoneGuard;

/// Everything a run needs to begin.
#[derive(Clone, Debug)]
pub struct ResumePoint {
    pub feed: Feed,
    /// The prefix that the catalog must have before the run begins.
    pub prefix: Option<Prefix>,
    pub source_log_start: i64,
    /// The earliest offset to mirror.
    pub first_offset: i64,
    /// True if the mirror is trimmed at `first_offset`, so that consumers see nothing below it.
    pub is_trimmed_at_first_offset: bool,
    /// True if the mirror topic is compacted. The policy is read only if this run depends on it, and this is
    /// false otherwise.
    pub is_compacted: bool,
    /// The timestamp of the fillers that this run writes below the first record.
    pub filler_timestamp_ms: i64,
    /// This run leaves out the records without a key below this offset.
    pub keyless_below: i64,
    pub tombstone_guard: Option<TombstoneGuard>,
    pub queue_start: QueueStart,
    /// The highest epoch of the partition's gap markers that the destination knows.
    pub marker_epoch: Option<i32>,
    pub source: TopicPartition,
    pub source_topic_id: Uuid,
    pub continuity: Option<Continuity>,
    pub source_leader: i32,
    pub source_leader_epoch: i32,
    pub destination_leader: i32,
    pub destination_leader_epoch: i32,
    pub source_high_watermark: i64,
    /// The newest timestamp of the last source records in the mirror, in milliseconds since the Unix epoch.
    pub newest_ms: Option<i64>,
    /// True if the mirror has ever held source records, even if retention has deleted them since.
    pub has_mirrored: bool,
    /// True if the log ended in prefix fillers, which the resume check has trimmed.
    pub had_readable_fillers: bool,
}

impl ResumePoint {
    /// Returns the offsets between the mirror's log end and the source's log start, if retention deleted them
    /// before they were mirrored.
    pub fn lost_to_retention(&self) -> Option<Range<i64>> {
        let lost = self.queue_start.position..self.source_log_start;
        // A prefix was never meant to be mirrored, and the batch that contains the source's log start is
        // fetched whole.
        let is_prefix = prefix::has_only_prefix(lost.start, self.prefix);
        // Offsets that are missing before the mirror's first record are not a loss either.
        let is_loss = self.feed == Feed::Source && self.has_mirrored && !is_prefix;
        (is_loss && !lost.is_empty()).then_some(lost)
    }

    pub fn split_options(&self) -> SplitOptions {
        let limits = self.queue_start.batch_bytes;
        // The limit for coalesced batches also follows the request size limit, and shrinks after a rejection.
        let limit = if limits.coalesced_max > 0 { limits.coalesced_max } else { limits.max };
        let pad =
            |fillers, bytes_max: usize| Some(Padding { fillers, batch_bytes_max: bytes_max.min(limit) });
        let padding = match self.queue_start.fill_method {
            GapFillMethod::Cleaner { batch_bytes_max } => pad(PadFillers::Cleaner, batch_bytes_max),
            GapFillMethod::Record { batch_bytes_max, is_compacted } => {
                pad(PadFillers::Record { is_compacted }, batch_bytes_max)
            }
            _ => None,
        };
        SplitOptions {
            keyless_below: self.keyless_below,
            padding,
            gaps_max: None,
            stops_at_prefix_fillers: true,
        }
    }

    /// Returns the first offset at which the mirror may hold a record.
    ///
    /// The range to mirror may begin inside a batch, for example after DeleteRecords at the source. That
    /// batch is mirrored whole only if the mirror is trimmed at the same offset.
    pub fn visible_from(&self) -> i64 {
        if self.is_trimmed_at_first_offset { 0 } else { self.first_offset }
    }
}
