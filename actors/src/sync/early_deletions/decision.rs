//! Decides whether the mirror topic's own retention explains why its log starts above the source's.
//!
//! Two clusters check retention at different moments and cut their segments at different offsets, so a mirror's log
//! start is often a little higher than the source's. That is harmless when the deleted records were due for deletion.

use std::ops::Range;

use data_path::config::topic::{self, Values};

use crate::sync::topic_configs::Configs;

/// The topic configs that the decision reads.
pub const KEYS: [&str; 4] = ["cleanup.policy", "retention.ms", "retention.bytes", "remote.storage.enable"];

/// The allowed difference between the clocks of this node and the destination's brokers.
const CLOCK_SKEW_MS: i64 = 60_000;

/// The retention limits of a topic. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<i64>,
    /// The topic uses tiered storage, so brokers report only a part of its size.
    pub is_tiered: bool,
}

impl Retention {
    pub fn from_configs(configs: &Configs) -> Self {
        Self::from_values(&topic::values(configs))
    }

    pub fn from_values(values: &Values) -> Self {
        let [policy, ms, bytes, tiered] = KEYS.map(|key| values.get(key).map(String::as_str));
        let deletes = policy.is_none_or(|policy| policy.contains("delete"));
        let limit = |value: Option<&str>| value?.parse().ok().filter(|limit| deletes && *limit >= 0);
        Self { ms: limit(ms), bytes: limit(bytes), is_tiered: tiered == Some("true") }
    }

    /// Returns the time from which records are certainly not due for deletion, in milliseconds since 1970.
    pub fn keeps_from_ms(&self, now_ms: i64) -> Option<i64> {
        self.ms.map(|ms| now_ms.saturating_sub(ms).saturating_add(CLOCK_SKEW_MS.min(ms / 2)))
    }
}

/// What is known about the offsets that the mirror has deleted and the source still has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// The source has a record with a timestamp at these offsets that `retention.ms` still covers.
    pub has_unexpired_record: bool,
    /// The source has a record without a timestamp at these offsets, and this mirror has copied it.
    pub has_undated_record: bool,
    /// The source has any record at these offsets.
    pub has_record: bool,
    /// The mirror was created less than `retention.ms` ago, so none of its segment files is that old.
    pub mirror_is_young: bool,
    /// Lockstep has written control batches into the mirror. They set the age of records without a timestamp.
    pub mirror_has_markers: bool,
    /// The sizes of the two logs in bytes, where the brokers report them.
    pub source_bytes: Option<i64>,
    pub mirror_bytes: Option<i64>,
}

/// Returns whether the mirror deleted records that neither of its retention limits had reached.
pub fn is_early(retention: Retention, evidence: &Evidence) -> bool {
    let is_within_time = retention.ms.is_none()
        || evidence.has_unexpired_record
        || (evidence.has_undated_record && (evidence.mirror_is_young || evidence.mirror_has_markers));
    // A broker deletes by size only while the limit's worth of bytes remains. If only the mirror is that large, then
    // markers or fillers have displaced records.
    let is_below =
        |limit| [evidence.source_bytes, evidence.mirror_bytes].iter().flatten().any(|bytes| *bytes < limit);
    evidence.has_record && is_within_time && retention.bytes.is_none_or(is_below)
}

/// Returns the offsets that the source has and the mirror has deleted. The mirror was never meant to hold the
/// offsets below `first_wanted`.
pub fn missing(source_start: i64, mirror_start: i64, first_wanted: i64) -> Option<Range<i64>> {
    Some(source_start.max(first_wanted)..mirror_start).filter(|offsets| !offsets.is_empty())
}

/// Returns the range to report. A reported range shrinks as the source deletes its records, and grows only by
/// another early deletion.
pub fn report(
    reported: Option<Range<i64>>,
    missing: Option<Range<i64>>,
    is_early: bool,
) -> Option<Range<i64>> {
    let missing = missing?;
    let end = if is_early { missing.end } else { reported?.end.min(missing.end) };
    Some(missing.start..end).filter(|offsets| !offsets.is_empty())
}

#[cfg(test)]
mod tests {
    use kafka::api::topics::{ConfigSource, ConfigValue};

    use super::*;

    const FOREVER: Retention = Retention { ms: None, bytes: None, is_tiered: false };
    const HOUR: Retention = Retention { ms: Some(3_600_000), ..FOREVER };

    fn records() -> Evidence {
        Evidence { has_record: true, ..Evidence::default() }
    }

    #[test]
    fn a_topic_that_is_only_compacted_has_no_retention_limit() {
        let of = |values: [&str; 3]| {
            let value = |value: &str| ConfigValue { value: value.into(), source: ConfigSource::Topic };
            Retention::from_configs(&KEYS.map(String::from).into_iter().zip(values.map(value)).collect())
        };
        assert_eq!(of(["compact,delete", "3600000", "-1"]), HOUR);
        assert_eq!(of(["delete", "-1", "5"]), Retention { bytes: Some(5), ..FOREVER });
        assert_eq!(of(["compact", "3600000", "5"]), FOREVER);
    }

    #[test]
    fn a_record_counts_as_unexpired_only_beyond_the_clock_skew() {
        assert_eq!(HOUR.keeps_from_ms(10_000_000), Some(6_460_000));
        assert_eq!(Retention { ms: Some(10_000), ..FOREVER }.keeps_from_ms(100_000), Some(95_000));
        assert_eq!(FOREVER.keeps_from_ms(100_000), None);
    }

    #[test]
    fn expired_records_are_not_reported() {
        assert!(!is_early(HOUR, &records()));
        assert!(!is_early(HOUR, &Evidence { mirror_is_young: true, mirror_has_markers: true, ..records() }));
        assert!(is_early(HOUR, &Evidence { has_unexpired_record: true, ..records() }));
        assert!(is_early(FOREVER, &records()));
        assert!(!is_early(FOREVER, &Evidence::default()), "the source has only markers or gaps there");
    }

    #[test]
    fn records_without_a_timestamp_are_reported_if_their_segment_cannot_have_aged_normally() {
        let undated = Evidence { has_undated_record: true, ..records() };
        assert!(!is_early(HOUR, &undated));
        assert!(is_early(HOUR, &Evidence { mirror_is_young: true, ..undated }));
        assert!(is_early(HOUR, &Evidence { mirror_has_markers: true, ..undated }));
    }

    #[test]
    fn the_size_limit_explains_a_deletion_unless_a_log_is_known_to_be_smaller() {
        let limited = Retention { bytes: Some(100), ..FOREVER };
        let early = |source_bytes, mirror_bytes| {
            is_early(limited, &Evidence { source_bytes, mirror_bytes, ..records() })
        };
        assert!(!early(Some(150), Some(100)) && !early(None, None) && !early(None, Some(120)));
        assert!(early(Some(150), Some(99)) && early(Some(99), Some(120)) && early(None, Some(0)));
    }

    #[test]
    fn offsets_before_the_chosen_start_are_not_missing() {
        assert_eq!(missing(100, 500, 0), Some(100..500));
        assert_eq!(missing(100, 500, 300), Some(300..500));
        assert_eq!(missing(100, 500, 500), None);
        assert_eq!(missing(500, 500, 0), None, "the log start sync trims to the source's log start");
    }

    #[test]
    fn a_report_follows_the_source_and_ends_when_the_source_has_deleted_the_records_too() {
        assert_eq!(report(None, Some(10..50), false), None);
        assert_eq!(report(None, Some(10..50), true), Some(10..50));
        assert_eq!(report(Some(10..50), Some(10..80), true), Some(10..80));
        assert_eq!(report(Some(10..50), Some(30..80), false), Some(30..50));
        assert_eq!(report(Some(10..50), Some(50..80), false), None);
        assert_eq!(report(Some(10..50), None, false), None);
    }
}
