//! Formats the times and the lists of partitions in messages.

use std::time::{Duration, UNIX_EPOCH};

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::{list, plural};

/// Returns `partitions 0, 3`, or `None` for an empty list.
pub fn format_partitions(partitions: &[u32]) -> Option<String> {
    (!partitions.is_empty()).then(|| format!("partitions {}", list(partitions, MESSAGE_NAMES_MAX)))
}

/// Returns `partition 0` or `partitions 0, 3`, or `None` for an empty list.
pub fn format_partition_list(partitions: &[u32]) -> Option<String> {
    let noun = plural(partitions.len(), "partition");
    (!partitions.is_empty()).then(|| format!("{noun} {}", list(partitions, MESSAGE_NAMES_MAX)))
}

/// Formats milliseconds since the Unix epoch as RFC 3339. Returns `None` if the time is negative or out of
/// range.
pub fn rfc3339(ms: i64) -> Option<String> {
    let since_epoch = Duration::from_millis(u64::try_from(ms).ok()?);
    Some(humantime::format_rfc3339_millis(UNIX_EPOCH.checked_add(since_epoch)?).to_string())
}

/// Formats an estimate with its two largest units, such as `2h 46m`.
pub fn rough_time(seconds: u64) -> String {
    let exact = humantime::format_duration(Duration::from_secs(seconds)).to_string();
    exact.split(' ').take(2).collect::<Vec<_>>().join(" ")
}
