//! Defines pieces, the units in which a log is mirrored. A piece is a batch or a gap.

use crate::record::batch::RawBatch;

/// The way in which an appended batch was produced. The variants match the label values in the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AppendPath {
    /// The source's batch with an unchanged payload.
    Raw,
    /// A new batch with re-encoded records of the source.
    Reencoded,
    /// Several batches of the source, coalesced into one.
    Coalesced,
    /// Filler records, which do not come from the source.
    Filler,
    /// Tombstones that the source no longer has. The metrics count them as re-encoded.
    Tombstones,
}

/// The offsets `from..to`, at which a consumer sees no record. They hold markers or aborted records, or
/// compaction or retention has removed their records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub from: i64,
    pub to: i64,
    /// A timestamp from the source's batches in or after the gap, in milliseconds since 1970. It is -1 if
    /// there is none.
    pub timestamp_ms: i64,
    /// True if the source still has a marker or an aborted record at every offset. Every earlier reader has then
    /// seen a gap here too, whereas it may have seen the records that compaction or retention has since removed.
    pub is_transactional: bool,
}

impl Gap {
    /// Returns a gap whose offsets may once have held visible records.
    pub fn removed(from: i64, to: i64, timestamp_ms: i64) -> Self {
        Self { from, to, timestamp_ms, is_transactional: false }
    }

    pub fn offsets(&self) -> i64 {
        self.to - self.from
    }
}

#[derive(Clone, Debug)]
pub enum Piece {
    Batch(RawBatch, AppendPath),
    Gap(Gap),
    Padded(PaddedBatch),
}

/// Re-encoded records of the source, each preceded by the fillers for the gap before it.
#[derive(Clone, Debug)]
pub struct PaddedBatch {
    pub batch: RawBatch,
    /// The number of fillers among the batch's records.
    pub fillers: i64,
    /// The oldest timestamp with which another run may have sent any of these offsets, in milliseconds since 1970.
    pub oldest_ms: i64,
}

/// The approximate memory overhead of a piece, which covers its allocations and its slot in a queue.
pub(crate) const PIECE_OVERHEAD_BYTES: usize = 256;

impl Piece {
    /// Returns the piece in its own allocation, so that it no longer retains the response frame.
    pub fn detached(self) -> Self {
        match self {
            Self::Batch(batch, path) if path != AppendPath::Reencoded => Self::Batch(batch.detached(), path),
            owned => owned,
        }
    }

    /// Returns the memory that the piece uses if it does not share a response frame.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Batch(batch, _) | Self::Padded(PaddedBatch { batch, .. }) => {
                batch.size_bytes() + PIECE_OVERHEAD_BYTES
            }
            Self::Gap(_) => PIECE_OVERHEAD_BYTES,
        }
    }

    /// Returns the piece's batch, or `None` for a gap.
    pub fn batch(&self) -> Option<&RawBatch> {
        match self {
            Self::Batch(batch, _) | Self::Padded(PaddedBatch { batch, .. }) => Some(batch),
            Self::Gap(_) => None,
        }
    }

    pub fn base_offset(&self) -> i64 {
        match self {
            Self::Batch(batch, _) | Self::Padded(PaddedBatch { batch, .. }) => batch.header.base_offset,
            Self::Gap(gap) => gap.from,
        }
    }

    pub fn next_offset(&self) -> i64 {
        match self {
            Self::Batch(batch, _) | Self::Padded(PaddedBatch { batch, .. }) => batch.header.next_offset(),
            Self::Gap(gap) => gap.to,
        }
    }
}
