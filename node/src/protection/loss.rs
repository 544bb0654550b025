//! Counts the offsets that a mirror topic lacks, and says whether that number is exact.

use std::collections::BTreeMap;

use api_model::{LagRow, Loss};
use catalog::model::{MirrorPartition, SourceObservation};
use catalog::{Link, MirrorTopic, NodeId};

use crate::api::views::rfc3339;
use crate::status::snapshot::{FleetSnapshot, has_compared_logs};

/// Returns a partition's lag according to the catalog's last observation of its source, and the time of that
/// observation.
pub fn last_known_lag(partition: &MirrorPartition, mirror_end: Option<i64>) -> Option<(i64, i64)> {
    let SourceObservation { high_watermark, at_ms, mirror_end: observed_end, .. } = partition.last_seen?;
    let lag = high_watermark - partition.mirrored_end(mirror_end.unwrap_or(observed_end));
    // A mirror that has passed the observation proves that the source responded later.
    (lag >= 0).then_some((lag, at_ms))
}

fn from_catalog(partition: &MirrorPartition, mirror_end: Option<i64>) -> Loss {
    match last_known_lag(partition, mirror_end) {
        Some((lag, at_ms)) => Loss::last_known(lag, rfc3339(at_ms)),
        None => Loss { partitions_unmeasured: 1, ..Loss::last_known(0, None) },
    }
}

/// Returns a row's current and last known lag. An owner measures them from the mirror's log end, which can lie after
/// foreign records.
pub fn lags_without_foreign_records(partition: &MirrorPartition, row: &LagRow) -> (Option<i64>, Option<i64>) {
    match row.mirror_end_offset.map(|end| (end, partition.mirrored_end(end))) {
        Some((log_end, end)) if end < log_end => {
            let lag = row.source_end_offset.map(|source_end| source_end - end).filter(|lag| *lag > 0);
            (lag, lag.or(row.last_known_lag.map(|lag| lag + log_end - end)))
        }
        _ => (row.lag, row.last_known_lag),
    }
}

fn from_row(partition: &MirrorPartition, row: &LagRow, is_source_readable: bool) -> Loss {
    let (lag, last_known_lag) = lags_without_foreign_records(partition, row);
    match (lag.filter(|_| is_source_readable), last_known_lag) {
        (Some(lag), _) if has_compared_logs(&row.state) => Loss::of_partition(lag, row.lag_ms),
        (Some(lag), _) => Loss::of_partition(lag, row.lag_ms).at_least(),
        (None, Some(lag)) => Loss::last_known(lag, row.last_known_at.clone()),
        (None, None) => from_catalog(partition, row.mirror_end_offset),
    }
}

/// Returns the loss of a mirror that has not stopped. Only the report of a partition's owner counts.
pub(super) fn of_running(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> Loss {
    let key = link.key(&mirror.name);
    let is_source_readable = !snapshot.unreadable_sources.contains(&key);
    let mut reported: BTreeMap<(NodeId, u32), Loss> = BTreeMap::new();
    for (node, report) in snapshot.mirrors.get(&key).into_iter().flatten() {
        for (index, (lag, ms)) in report.healthy.iter().zip(&report.healthy_lags) {
            reported.insert((*node, *index), Loss::of_partition(*lag, *ms));
        }
        for row in &report.partitions {
            let Some(partition) = mirror.partitions.get(row.partition as usize) else { continue };
            reported.insert((*node, row.partition), from_row(partition, row, is_source_readable));
        }
    }
    let each = (0..).zip(&mirror.partitions).map(|(index, partition)| {
        let from_owner =
            partition.assignment.as_ref().and_then(|owner| reported.remove(&(owner.node, index)));
        from_owner.unwrap_or_else(|| from_catalog(partition, None))
    });
    each.fold(before_the_end(mirror), Loss::plus)
}

pub(super) fn of_stopped(mirror: &MirrorTopic) -> Loss {
    let ends = mirror.stop.iter().flat_map(|stop| &stop.ends);
    let each = mirror.partitions.iter().zip(ends).map(|(partition, end)| match end.lost() {
        Some(lost) => Loss::of_partition(lost, (lost == 0).then_some(0)),
        None => from_catalog(partition, Some(end.records_end)),
    });
    each.fold(before_the_end(mirror), Loss::plus)
}

/// Returns the offsets that are missing below the mirror's log end.
fn before_the_end(mirror: &MirrorTopic) -> Loss {
    let missing = deleted_early(mirror).saturating_add_unsigned(keyless(mirror));
    let offsets_expired = if mirror.is_repartition_topic() { 0 } else { expired(mirror) };
    Loss { offsets: Some(missing), offsets_min: missing, offsets_expired, ..Loss::NONE }
}

pub(super) fn deleted_early(mirror: &MirrorTopic) -> i64 {
    mirror.partitions.iter().filter_map(|p| p.deleted_early).map(|deleted| deleted.to - deleted.from).sum()
}

pub(super) fn keyless(mirror: &MirrorTopic) -> u64 {
    mirror.partitions.iter().filter_map(|p| p.keyless).map(|keyless| keyless.count).sum()
}

pub(super) fn expired(mirror: &MirrorTopic) -> u64 {
    mirror.partitions.iter().filter_map(|p| p.lost).map(|lost| lost.count).sum()
}
