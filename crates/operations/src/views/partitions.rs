//! Builds the row of one mirror partition.

use api_model::states::{Health, PartitionState};
use api_model::{FilledOffsets, LagRow};
use assessment::health;
use assessment::wording::rfc3339;
use catalog::MirrorStatus;
use data_path::status::registry::{FilledCounts, PartitionView};

/// Converts an owner's view of a partition to a row. The caller fills in the owner from the catalog.
pub fn observed(view: PartitionView) -> LagRow {
    let assessed = health::of_view(&view);
    let fill_seconds = health::fill_seconds(&view);
    let (error, error_message) = view.error.map(|(name, message)| (name.to_owned(), message)).unzip();
    let FilledCounts { prefix, control, record } = view.filled;
    LagRow {
        partition: view.partition,
        lag: view.lag,
        last_source_fetch_offset: view.last_source_fetch_offset,
        lag_ms: view.lag_ms,
        last_known_lag: view.last_known_lag,
        last_known_at: view.last_known_ms.and_then(rfc3339),
        source_end_offset: view.source_end_offset,
        source_last_stable_offset: view.source_last_stable_offset,
        mirror_end_offset: view.mirror_end_offset,
        node: None,
        state: view.state.into(),
        health: assessed.health,
        health_reason: assessed.reason,
        guarded: view.guarded,
        unclean: false,
        fills_to: view.fills_to,
        fill_seconds,
        gap_offsets_filled: Some(FilledOffsets { prefix, control, record }),
        error,
        error_message,
        since: rfc3339(view.since_ms),
        retry_at: view.retry_at_ms.and_then(rfc3339),
    }
}

/// Returns the row for a partition that no node has reported.
pub(super) fn unobserved(
    partition: u32,
    status: MirrorStatus,
    paused: bool,
    assigned: bool,
    owner_error: Option<String>,
) -> LagRow {
    let state = match status {
        MirrorStatus::PendingMirror => PartitionState::Pending,
        MirrorStatus::Paused => PartitionState::Paused,
        MirrorStatus::Stopped => PartitionState::Stopped,
        _ if paused => PartitionState::Paused,
        _ if !assigned => PartitionState::Unassigned,
        _ => PartitionState::Undetermined,
    };
    LagRow {
        partition,
        lag: None,
        last_source_fetch_offset: None,
        lag_ms: None,
        last_known_lag: None,
        last_known_at: None,
        source_end_offset: None,
        source_last_stable_offset: None,
        mirror_end_offset: None,
        node: None,
        state,
        health: Health::Undetermined,
        health_reason: None,
        guarded: None,
        unclean: false,
        fills_to: None,
        fill_seconds: None,
        gap_offsets_filled: None,
        error: None,
        error_message: owner_error,
        since: None,
        retry_at: None,
    }
}
