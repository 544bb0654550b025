//! Emits the coverage marks that only the brokers' logs or a node's status can show.

use std::collections::BTreeMap;

use catalog::{MirrorStatus, NodeId};
use consensus::Applied;

use crate::checks::checker::{BatchContent, ClusterLogs, MirrorLog, ReportedStatus};
use crate::checks::invariants::{in_flight, in_flight_by_link};
use crate::model::batches::StoredBatch;
use crate::model::source_history::TopicPartition;

/// Room for the smallest response that the product asks for.
const SMALLEST_RESPONSE_BYTES: usize = 66 << 10;

#[derive(Default)]
pub struct CoverageMarks {
    /// A partition was running at the last observation.
    has_running_partition: bool,
    has_bytes_in_flight: bool,
    /// The node manages the stop of a mirror.
    is_stopping_mirror: bool,
    /// The log start of each mirror partition.
    starts: BTreeMap<TopicPartition, i64>,
    gaps: BTreeMap<TopicPartition, GapScan>,
}

/// How far a mirror partition has been scanned, and the last marker found in a gap.
#[derive(Default)]
struct GapScan {
    to: i64,
    marker: Option<(i64, i64, i16)>,
}

impl CoverageMarks {
    pub fn observe_status(&mut self, reported: &ReportedStatus<'_>) {
        let credit = reported.memory.credit;
        let carried: Vec<usize> = reported.rows.iter().map(|row| in_flight(row, reported)).collect();
        self.has_running_partition = reported.rows.iter().any(|row| row.view.state == "RUNNING");
        self.has_bytes_in_flight = carried.iter().any(|bytes| *bytes > 0);
        for (row, _) in reported.rows.iter().zip(carried).filter(|(_, b)| *b >= credit.partition_bytes_max) {
            tracing::trace!(mark = "partition-credit-used-up", topic = %row.key.0, partition = row.key.1);
        }
        for (link, in_use) in reported.credit_in_use {
            if in_use + SMALLEST_RESPONSE_BYTES > credit.link_bytes_max {
                tracing::trace!(mark = "link-credit-used-up", %link);
            }
        }
        for (link, bytes) in in_flight_by_link(reported) {
            if bytes >= credit.link_bytes_max / 2 {
                tracing::trace!(mark = "half-of-link-credit-in-flight", %link);
            }
        }
    }

    pub fn observe_stops(&mut self, applied: &Applied, node: NodeId) {
        let mirrors = applied.catalog.links.values().flat_map(|link| link.mirrors.values());
        self.is_stopping_mirror = mirrors.into_iter().any(|mirror| {
            mirror.status == MirrorStatus::PendingStopped && mirror.is_fenced() && mirror.is_managed_by(node)
        });
    }

    /// Traces what the node was doing when it went down.
    pub fn on_node_exit(&mut self) {
        if self.has_running_partition {
            tracing::trace!(mark = "node-exits-during-run");
        }
        if self.has_bytes_in_flight {
            tracing::trace!(mark = "node-exits-with-bytes-in-flight");
        }
        if std::mem::take(&mut self.is_stopping_mirror) {
            tracing::trace!(mark = "node-exits-during-stop");
        }
    }

    pub fn observe_logs(&mut self, logs: &ClusterLogs<'_>) {
        for mirror_log in logs.checked_mirror_logs() {
            self.scan_gaps(&mirror_log);
            let start = mirror_log.partition.log.start();
            match self.starts.get_mut(&mirror_log.key) {
                Some(before) if start < *before => {
                    let (topic, partition) = &mirror_log.key;
                    tracing::trace!(mark = "trim-undone", topic, partition);
                    *before = start;
                }
                Some(before) => *before = start,
                None => drop(self.starts.insert(mirror_log.key.clone(), start)),
            }
        }
    }

    /// Traces the mirror's new batches at offsets where the source has no record.
    fn scan_gaps(&mut self, mirror_log: &MirrorLog<'_>) {
        let (topic, partition) = &mirror_log.key;
        let mut gaps = self.gaps.remove(&mirror_log.key).unwrap_or_default();
        if mirror_log.end < gaps.to {
            gaps = GapScan::default();
        }
        let new: Vec<_> =
            mirror_log.written().rev().take_while(|batch| batch.header.base_offset >= gaps.to).collect();
        for batch in new.into_iter().rev() {
            let Some((stored, _)) = StoredBatch::read(&batch.bytes) else { continue };
            match BatchContent::classify(&stored) {
                BatchContent::Marker => {
                    tracing::trace!(mark = "marker-in-gap", topic, partition);
                    let broker::Header { base_offset, producer_id, producer_epoch, .. } = batch.header;
                    match gaps.marker.replace((base_offset, producer_id, producer_epoch)) {
                        Some((before, id, epoch)) if before + 1 == base_offset => {
                            tracing::trace!(mark = "several-markers-in-gap", topic, partition);
                            if (id, epoch) != (producer_id, producer_epoch) {
                                tracing::trace!(mark = "gap-filled-by-two-identities", topic, partition);
                            }
                        }
                        _ => {}
                    }
                }
                BatchContent::Fillers if stored.has_expired_tombstones() => {
                    let length = if stored.is_compressed() { "long" } else { "short" };
                    tracing::trace!(mark = "hole-under-reserved-key", length, topic, partition);
                }
                BatchContent::Records if stored.is_padded() => {
                    tracing::trace!(mark = "padded-batch", topic, partition);
                }
                BatchContent::Fillers if !mirror_log.may_be_prefix(&stored) => {
                    tracing::trace!(mark = "filler-record-in-gap", topic, partition);
                }
                BatchContent::Records if has_append_time(mirror_log, &stored) => {
                    tracing::trace!(mark = "append-time-mirrored", topic, partition);
                }
                BatchContent::Records if is_partial_batch(mirror_log, &stored) => {
                    tracing::trace!(mark = "partial-batch-mirrored", topic, partition);
                }
                BatchContent::Records if is_coalesced(mirror_log, &stored) => {
                    tracing::trace!(mark = "coalesced-batch", topic, partition);
                }
                BatchContent::Fillers | BatchContent::Records => {}
            }
        }
        gaps.to = mirror_log.end;
        self.gaps.insert(mirror_log.key.clone(), gaps);
        if mirror_log
            .source
            .first_aborted(mirror_log.end)
            .is_some_and(|offset| offset >= mirror_log.partition.log.start())
        {
            tracing::trace!(mark = "aborted-transaction-skipped", topic, partition);
        }
    }
}

fn has_append_time(mirror_log: &MirrorLog<'_>, stored: &StoredBatch) -> bool {
    mirror_log.source.batches_at(stored.base_offset).iter().any(StoredBatch::has_append_time)
}

/// Returns true if the batch is part of a source batch that was originally longer.
fn is_partial_batch(mirror_log: &MirrorLog<'_>, stored: &StoredBatch) -> bool {
    let length = |of: &StoredBatch| of.next_offset() - of.base_offset;
    let mut originals = mirror_log.source.batches_around(stored.base_offset).peekable();
    originals.peek().is_some() && originals.all(|originals| length(originals) > length(stored))
}

/// Returns true if the batch is longer than every source batch with the same base offset.
fn is_coalesced(mirror_log: &MirrorLog<'_>, stored: &StoredBatch) -> bool {
    let originals = mirror_log.source.batches_at(stored.base_offset);
    !originals.is_empty() && originals.iter().all(|originals| originals.last_offset < stored.last_offset)
}
