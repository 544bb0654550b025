//! Turns one partition's part of a fetch response into pieces, and hands them to the partition's appender.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka::api::fetch::FetchedPartition;
use kafka::record::split::{self, AppendPath, Gap, Piece};

use super::held::attach_credit;
use super::share_bytes::next_fetch_bytes_max;
use super::{FetchAssignment, FetchStopReason};
use crate::pipeline::appender::AppenderCommand;
use crate::pipeline::credit::{BrokerCredit, FrameCredit};
use crate::pipeline::tombstone_guard::Fetched;
use crate::status::registry::{FetchedRange, LateGap};

/// Splits one partition's fetched data into batches and gaps, and forwards them to the appender.
pub async fn split_and_forward(
    assignment: &mut FetchAssignment,
    fetched: &FetchedPartition,
    credit: &BrokerCredit,
    frame: &Arc<FrameCredit>,
    now_ms: i64,
) -> Option<FetchStopReason> {
    let stats = &assignment.stats;
    let from = assignment.next_offset.max(assignment.visible_from);
    let mut split_result =
        split::split_with(&fetched.records, from, fetched.aborted.clone(), assignment.split_options);
    // The gaps of an upstream mirror are markers too, so only records count.
    if let Some(gate) = &assignment.transaction_gate
        && split_result.transaction_batches.iter().any(|batch| !batch.is_marker)
    {
        if !gate.is_open() {
            stats.is_at_transaction.store(true, Ordering::Relaxed);
            return Some(FetchStopReason::AtTransaction);
        }
        assignment.transaction_gate = None;
    }
    match (split_result.first_removed, &assignment.tombstone_guard) {
        (None, _) => {}
        (Some(_), Some(guard)) => {
            let (records, aborted) = (&fetched.records, &fetched.aborted[..]);
            let (options, newest_ms) = (assignment.split_options, assignment.newest_ms);
            match guard.apply(split_result, &Fetched { records, aborted, from, options, newest_ms }, now_ms) {
                Some(guarded) => split_result = guarded,
                None => return Some(FetchStopReason::MayLackTombstones),
            }
        }
        (Some(gone), None) => {
            if let Some(after_ms) = gone.after_ms.or(assignment.newest_ms) {
                stats.record_late_gap(LateGap { offset: gone.from, after_ms, at_ms: now_ms });
            }
        }
    }
    assignment.newest_ms = split_result.newest_ms.or(assignment.newest_ms);
    split_result.begin_at(assignment.next_offset);
    assignment.deferred_offset =
        split_result.truncate_to_end(fetched.high_watermark, assignment.deferred_offset);
    let is_starved = fetched.records.is_empty() && fetched.last_stable_offset > assignment.position.offset;
    assignment.position.bytes_max = next_fetch_bytes_max(
        assignment.position.bytes_max,
        fetched.records.len(),
        split_result.bytes_at_gap_limit,
        is_starved,
    );
    // Retention has deleted all records, and none has been produced since.
    let start = fetched.log_start_offset;
    let readable_end = fetched.last_stable_offset;
    if fetched.records.is_empty() && assignment.next_offset < start && readable_end <= start {
        split_result.push_gap(Gap::removed(assignment.next_offset, start, -1));
    }
    assignment.gap_dating.apply(&mut split_result.pieces);
    if split_result.pieces.iter().any(is_undated) {
        stats.has_undated_records.store(true, Ordering::Relaxed);
    }
    stats.fetched(&FetchedRange {
        offsets: assignment.next_offset
            ..split_result.pieces.last().map_or(assignment.next_offset, Piece::next_offset),
        batches: &split_result.transaction_batches,
        log_start: fetched.log_start_offset,
        high_watermark: fetched.high_watermark,
    });
    let bytes = split_result.bytes_at_gap_limit.unwrap_or(fetched.records.len());
    let lost = send_to_appender(assignment, split_result.pieces, credit, frame, bytes).await;
    if let Some(continuity) = &mut assignment.continuity {
        continuity.on_forwarded(&fetched.records, assignment.next_offset);
    }
    lost.or(split_result.unmirrorable.map(FetchStopReason::Unmirrorable))
}

fn is_undated(piece: &Piece) -> bool {
    !matches!(piece, Piece::Batch(_, AppendPath::Tombstones))
        && piece.batch().is_some_and(|batch| batch.header.max_timestamp < 0)
}

/// Sends the pieces, if there are any, to the partition's appender. Returns a stop reason if the appender has
/// ended.
pub async fn send_to_appender(
    assignment: &mut FetchAssignment,
    pieces: Vec<Piece>,
    credit: &BrokerCredit,
    frame: &Arc<FrameCredit>,
    bytes: usize,
) -> Option<FetchStopReason> {
    assignment.next_offset = pieces.last()?.next_offset();
    assignment.position.offset = assignment.position.offset.max(assignment.next_offset);
    assignment.stats.fetch_offset.store(assignment.position.offset, Ordering::Relaxed);
    let (pieces, credit) = attach_credit(pieces, &assignment.stats, credit, frame, bytes);
    assignment.fills_gaps = credit.is_slow();
    let command = AppenderCommand::Enqueue {
        key: assignment.queue_key.clone(),
        run: assignment.owner.run,
        pieces,
        credit,
    };
    let is_sent = assignment.appender.send(command).await;
    (!is_sent).then(|| FetchStopReason::ConnectionLost { reason: "the appender ended".into() })
}
