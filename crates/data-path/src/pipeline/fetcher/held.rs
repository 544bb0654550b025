//! Decides which memory a fetched chunk holds until its last piece is appended, and takes the credit for it.

use std::sync::Arc;

use kafka::record::split::{AppendPath, Piece};

use crate::pipeline::credit::{BrokerCredit, ChunkCredit, FrameCredit};
use crate::status::registry::PartitionStats;

/// A chunk with this many gap offsets is slow, because writing its markers takes longer than a Produce
/// request.
const SLOW_GAP_OFFSETS: i64 = 500;
/// A chunk with this many gaps is also slow, because each gap takes several round trips. This applies only to chunks
/// that are cheap to move to their own memory: re-encoded ones, and those with few bytes for each gap.
const SLOW_GAPS: usize = 50;
const SLOW_BYTES_PER_GAP_MAX: usize = 16 * 1024;

/// The gaps in one chunk of each of a fetcher's slow partitions together.
const SHARED_GAPS: usize = 8_000;
/// The slow chunks that a partition may hold: one is appended while the other is fetched.
pub const SLOW_CHUNKS_MAX: usize = 2;

/// Returns the limit for the gaps in a chunk. Only partitions that hold data share a marker round, so the credit must
/// be enough for all of them.
pub fn gaps_max(slow_partitions: usize) -> usize {
    (SHARED_GAPS / slow_partitions.max(1)).max(SLOW_GAPS)
}

/// Returns the pieces of a chunk together with the credit for the memory that they hold.
///
/// Normally the pieces keep the whole response frame alive, including other partitions' data. Re-encoded and
/// slow chunks are moved to their own memory if enough credit is free.
pub fn attach_credit(
    pieces: Vec<Piece>,
    stats: &PartitionStats,
    credit: &BrokerCredit,
    frame: &Arc<FrameCredit>,
    bytes: usize,
) -> (Vec<Piece>, Arc<ChunkCredit>) {
    let mut gaps = 0;
    let mut gap_offsets = 0;
    let mut is_reencoded = false;
    for piece in &pieces {
        match piece {
            Piece::Gap(gap) => {
                gaps += 1;
                gap_offsets += gap.offsets();
            }
            Piece::Batch(_, AppendPath::Reencoded | AppendPath::Tombstones) | Piece::Padded(_) => {
                is_reencoded = true
            }
            Piece::Batch(..) => {}
        }
    }
    let is_slow = gap_offsets >= SLOW_GAP_OFFSETS
        || (gaps >= SLOW_GAPS && (is_reencoded || bytes / gaps <= SLOW_BYTES_PER_GAP_MAX));
    if !is_slow && !is_reencoded {
        // A gap may have no bytes, but it must still count as outstanding.
        return (pieces, ChunkCredit::new(frame, &stats.outstanding_bytes, bytes.max(1)));
    }
    let held_bytes = pieces.iter().map(Piece::memory_bytes).sum();
    let (pieces, frame, bytes) = match credit.try_reserve(held_bytes) {
        None => (pieces, frame.clone(), bytes.max(1)),
        Some(detached_credit) => {
            (pieces.into_iter().map(Piece::detached).collect(), detached_credit, held_bytes)
        }
    };
    let credit = match is_slow {
        true => ChunkCredit::slow(credit, &frame, &stats.outstanding_bytes, bytes, &stats.slow_chunks),
        false => ChunkCredit::new(&frame, &stats.outstanding_bytes, bytes),
    };
    (pieces, credit)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use kafka::record::filler::filler_batch;
    use kafka::record::split::Gap;

    use super::*;
    use crate::pipeline::credit::{CreditLimits, LinkCredit};
    use crate::status::flow::CreditStatus;

    /// Partitions with many gaps must not hold all of a link's credit, or no other partition is fetched.
    #[tokio::test]
    async fn slow_chunks_leave_half_of_the_link_credit_free() {
        let link = LinkCredit::new(CreditLimits { link_bytes_max: 1 << 20, ..CreditLimits::default() });
        let credit = link.for_broker(true);
        let full_of_gaps = || {
            let stats = PartitionStats::default();
            let gap =
                |from| Piece::Gap(Gap { from, to: from + 1, timestamp_ms: -1, is_transactional: false });
            (stats, (0..SLOW_GAP_OFFSETS).map(gap).collect::<Vec<_>>())
        };
        let mut chunks = Vec::new();
        let frame = credit.reserve(1 << 10).await.fit(1 << 10);
        while credit.has_room(1, true) {
            let (stats, pieces) = full_of_gaps();
            chunks.push(attach_credit(pieces, &stats, &credit, &frame, 1 << 10).1);
            assert!(chunks.len() < 10, "slow chunks take all of the credit");
        }
        assert!(credit.has_room(1, false) && link.in_use_bytes() < (3 << 20) / 4, "{}", link.in_use_bytes());
        chunks.pop();
        assert!(credit.has_room(1, true), "credit is available as soon as one chunk is dropped");
    }

    #[tokio::test]
    async fn many_short_gaps_make_a_reencoded_or_small_chunk_slow() {
        let link = LinkCredit::new(CreditLimits::default());
        let (credit, stats) = (link.for_broker(true), PartitionStats::default());
        let frame = credit.reserve(1 << 20).await.fit(1 << 20);
        let is_slow = |gaps: i64, path| {
            let gap = |at| {
                Piece::Gap(Gap { from: 10 * at, to: 10 * at + 1, timestamp_ms: -1, is_transactional: false })
            };
            let batch = |at| Piece::Batch(filler_batch(10 * at + 1, 9, false), path);
            let pieces = (0..gaps).flat_map(|at| [gap(at), batch(at)]).collect();
            attach_credit(pieces, &stats, &credit, &frame, 1 << 20).1.is_slow()
        };
        assert!(
            !is_slow(49, AppendPath::Reencoded)
                && is_slow(50, AppendPath::Reencoded)
                && !is_slow(50, AppendPath::Raw)
                && is_slow(64, AppendPath::Raw)
        );
    }

    #[tokio::test]
    async fn a_chunk_with_a_long_gap_releases_its_frame() {
        let link = LinkCredit::new(CreditLimits::default());
        let (credit, stats) = (link.for_broker(true), PartitionStats::default());
        let frame = credit.reserve(8 << 20).await.fit(8 << 20);
        let batch = || Piece::Batch(filler_batch(0, 10, false), AppendPath::Raw);
        let gap = |to| Piece::Gap(Gap { from: 10, to, timestamp_ms: -1, is_transactional: false });
        let attach = |pieces| attach_credit(pieces, &stats, &credit, &frame, 1 << 20).1;
        let fills_gaps = || stats.slow_chunks.load(Ordering::Relaxed) > 0;

        let quick = attach(vec![batch(), gap(20)]);
        assert!(!fills_gaps() && Arc::strong_count(&frame) == 2);
        let slow = attach(vec![batch(), gap(1_000_000)]);
        assert!(fills_gaps() && Arc::strong_count(&frame) == 2, "the slow chunk has its own memory");
        drop((quick, frame));
        assert!(link.in_use_bytes() < 4096, "{} bytes", link.in_use_bytes());
        assert!(credit.has_room(2 << 20, false) && !credit.has_room(2 << 20, true));
        drop(slow);
        assert_eq!((fills_gaps(), link.in_use_bytes()), (false, 0));
        assert_eq!(stats.outstanding_bytes.load(Ordering::Relaxed), 0);
    }
}
