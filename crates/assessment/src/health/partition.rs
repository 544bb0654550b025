//! Derives the health of a partition that should be running from its owner's observations.

use std::time::Duration;

use api_model::LagRow;
use api_model::states::{Health, PartitionState};
use data_path::status::flow::ThrottleReason;
use data_path::status::registry::{PartitionView, THROTTLED};

use super::{Assessment, Because, OK};
use crate::snapshot::LinkEnd;
use crate::wording::rfc3339;

/// A partition is stalled after this time without progress, and a wait is reported after it. The longest ordinary
/// interruption is shorter: a produce timeout of 15 s, followed by 23 s for requests in doubt.
const STALLED_AFTER_MS: i64 = 60_000;

/// A slow network or a slow source is named after this time without progress.
const SLOW_AFTER_MS: i64 = 10_000;

/// A fill that needs longer than this is reported with its duration.
const LONG_FILL_SECONDS: u64 = 600;

const DESTINATION_QUOTA: &str = "a quota at the destination throttles its writes";

/// Returns the health of a partition according to its owner's observations.
pub fn of_view(view: &PartitionView) -> Assessment {
    let found = of_progress(view);
    let progress = &view.progress;
    if found.health > Health::Degraded {
        return found;
    }
    let growth = growth_per_minute(view)
        .map(|offsets| format!("its lag keeps growing, by about {offsets} offsets a minute"));
    let problems: Vec<String> =
        growth.into_iter().chain(progress.stuck_cleaner.as_deref().map(str::to_owned)).collect();
    let fill = fill_seconds(view).filter(|seconds| *seconds > LONG_FILL_SECONDS).map(|seconds| {
        let time = humantime::format_duration(Duration::from_secs(seconds / 60 * 60));
        format!("it fills offsets without a record, and needs about {time} more at its current rate")
    });
    let health = match (problems.is_empty(), &fill) {
        (true, None) => return found,
        (true, Some(_)) => Health::Waiting,
        (false, _) => Health::Degraded,
    };
    health.because(problems.into_iter().chain(fill).chain(found.reason).collect::<Vec<_>>().join("; "))
}

/// Returns the offsets by which a long lag grows although the partition copies.
fn growth_per_minute(view: &PartitionView) -> Option<i64> {
    let is_late = view.lag_ms >= Some(STALLED_AFTER_MS) && !view.progress.awaits_transaction;
    view.progress.trend.growth_per_minute.filter(|_| is_copying(view) && is_late)
}

/// Returns the cluster to whose clients the partition yields, if its lag keeps growing meanwhile.
pub fn crowded_out_at(view: &PartitionView) -> Option<LinkEnd> {
    growth_per_minute(view)?;
    match view.progress.write_throttle? {
        ThrottleReason::SourceClients => Some(LinkEnd::Source),
        ThrottleReason::Clients => Some(LinkEnd::Destination),
        ThrottleReason::Cap | ThrottleReason::Quota => None,
    }
}

/// Returns the time that the partition's fill still takes.
pub fn fill_seconds(view: &PartitionView) -> Option<u64> {
    if is_copying(view) { view.progress.trend.fill_seconds } else { None }
}

/// Returns true if a quicker fill would end the wait or the growing lag that the row reports.
pub(super) fn has_slow_fill(row: &LagRow) -> bool {
    row.fill_seconds.is_some_and(|seconds| seconds > LONG_FILL_SECONDS || row.health == Health::Degraded)
}

fn is_copying(view: &PartitionView) -> bool {
    matches!(PartitionState::from(view.state), PartitionState::Running | PartitionState::Filling)
        && view.progress.idle_ms < STALLED_AFTER_MS
        && view.progress.open_transaction.is_none()
}

fn of_progress(view: &PartitionView) -> Assessment {
    let progress = &view.progress;
    let error = view.error.as_ref().filter(|(name, _)| *name != THROTTLED);
    if let Some((error, message)) = error.or(progress.park_error.as_ref()) {
        let health = match PartitionState::from(view.state) {
            PartitionState::Failed => Health::Failed,
            _ if progress.park_error.is_some() => Health::Parked,
            // The partition was asked to stop and has not stopped.
            _ => Health::Stalled,
        };
        return health.because(format!("{error}: {message}"));
    }
    let is_idle = progress.idle_ms >= STALLED_AFTER_MS;
    let is_late = view.lag_ms.is_some_and(|lag_ms| lag_ms >= STALLED_AFTER_MS);
    let slowness = if !is_idle || progress.fault.is_none() { progress.slowness.as_ref() } else { None };
    match (wait(view), slowness) {
        (Some(wait), _) if is_idle || is_late => Health::Waiting.because(wait),
        (_, Some(slowness)) if is_late || progress.idle_ms >= SLOW_AFTER_MS => {
            Health::Waiting.because(slowness.to_string())
        }
        (None, _) if is_idle => Health::Stalled.because(stall(view)),
        _ => OK,
    }
}

/// Returns the ordinary wait that explains why the partition is behind, if there is one.
fn wait(view: &PartitionView) -> Option<String> {
    let progress = &view.progress;
    if view.error.as_ref().is_some_and(|(name, _)| *name == THROTTLED) {
        return Some(DESTINATION_QUOTA.to_owned());
    }
    // A partition that was stalled before this wait began stays stalled.
    if PartitionState::from(view.state) == PartitionState::Quieting
        && view.since_ms - progress.progressed_ms < STALLED_AFTER_MS
    {
        let until = view.retry_at_ms.and_then(rfc3339).unwrap_or_default();
        return Some(format!(
            "it waits until {until}, because an earlier request may still reach the destination"
        ));
    }
    if progress.is_source_throttled {
        return Some("a quota at the source throttles its fetches".to_owned());
    }
    if !matches!(PartitionState::from(view.state), PartitionState::Running | PartitionState::Filling) {
        return None;
    }
    if let Some(offset) = progress.open_transaction {
        return Some(format!("it waits for a source transaction that is open from offset {offset}"));
    }
    // A limit on writes does not explain a partition whose fetches succeed and return nothing to write.
    let waits_to_write = view.outstanding_bytes > 0 || !progress.is_fetched;
    let limit = match progress.write_throttle {
        Some(ThrottleReason::SourceClients) if progress.idle_ms < STALLED_AFTER_MS => {
            Some("it gives way to the source's own clients")
        }
        Some(ThrottleReason::Cap) if waits_to_write || progress.idle_ms < STALLED_AFTER_MS => {
            Some("the link's throughput.max.bytes.per.second limits its writes")
        }
        Some(ThrottleReason::Clients) if waits_to_write || progress.idle_ms < STALLED_AFTER_MS => {
            Some("it gives way to the destination's own clients")
        }
        Some(ThrottleReason::Quota) if waits_to_write => Some(DESTINATION_QUOTA),
        _ => None,
    };
    if let Some(limit) = limit {
        return Some(limit.to_owned());
    }
    if progress.idle_ms >= STALLED_AFTER_MS {
        return None;
    }
    let fills_to = view.fills_to?;
    Some(format!("it fills the offsets below {fills_to}, and then waits until the new log start is durable"))
}

fn stall(view: &PartitionView) -> String {
    let since = rfc3339(view.progress.progressed_ms).unwrap_or_default();
    let lag = view.lag.map_or_else(|| "unknown lag".to_owned(), |lag| format!("lag {lag}"));
    let symptom = match PartitionState::from(view.state) {
        PartitionState::WaitingForLease => "its node has no lease, because it cannot reach a Raft leader",
        PartitionState::Running | PartitionState::Filling if view.outstanding_bytes > 0 => {
            "the destination does not acknowledge its writes"
        }
        PartitionState::Running if view.progress.is_fetched => {
            "the source responds to its fetches without the next record"
        }
        PartitionState::Running => "the source does not respond to its fetches",
        PartitionState::Stopped => "its node has stopped it and has not started it again",
        _ => "its attempts to start mirroring do not succeed",
    };
    let fault = view.progress.fault.as_ref().map(|fault| format!(" ({fault})")).unwrap_or_default();
    format!("no progress since {since}, with {lag}: {symptom}{fault}")
}

/// Returns the health in a row that a partition's owner sent.
pub(super) fn of_row(row: &LagRow) -> Assessment {
    Assessment { health: row.health.reported(), reason: row.health_reason.clone() }
}
