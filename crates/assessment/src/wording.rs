//! Formats the times and the lists of partitions in messages.

use std::time::{Duration, UNIX_EPOCH};

use api_model::limits::MESSAGE_NAMES_MAX;

/// Returns `partitions 0, 3`, or `None` for an empty list.
pub fn format_partitions(partitions: &[u32]) -> Option<String> {
    let mut indexes: Vec<String> = partitions.iter().map(u32::to_string).collect();
    let more = indexes.len().saturating_sub(MESSAGE_NAMES_MAX);
    indexes.truncate(MESSAGE_NAMES_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!indexes.is_empty()).then(|| format!("partitions {}{more}", indexes.join(", ")))
}

/// Returns `partition 0` or `partitions 0, 3`, or `None` for an empty list.
pub fn format_partition_list(partitions: &[u32]) -> Option<String> {
    match partitions {
        [only] => Some(format!("partition {only}")),
        several => format_partitions(several),
    }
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
