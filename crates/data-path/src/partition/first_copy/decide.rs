//! The decisions of a first copy. The functions here do no I/O.

use std::time::Duration;

use catalog::{Capabilities, Capability};
use settings::link_keys::{GAP_FILL_MARKERS_MAX, GAP_FILL_PREFIX};
use tokio::time::Instant;

use crate::config::fill_rates::GapEstimate;
use crate::config::topic::Values;
use crate::partition::readers::decide::{accepts_fillers, name_groups};

/// The longest `min.compaction.lag.ms` for which consumers may have to wait. It is four of the cleaner's default pauses.
const COMPACTION_LAG_MAX_MS: u64 = 60_000;
/// A partition has caught up when it lacks only what its source has received within this time.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);

/// Returns true if cleaner fillers are worth their cost for the gaps of a topic with this many partitions.
pub fn are_markers_slow(gaps: &GapEstimate, partitions: usize, link_configs: &Values) -> bool {
    let markers_max = (GAP_FILL_MARKERS_MAX.number(link_configs) as u64).saturating_mul(partitions as u64);
    gaps.is_cleaner_faster() || gaps.offsets > markers_max
}

/// Returns why the destination would not remove fillers soon.
pub fn cleaning_obstacle(capabilities: &Capabilities, topic_configs: &Values) -> Option<String> {
    let lag_ms = topic_configs.get("min.compaction.lag.ms").and_then(|ms| ms.parse::<u64>().ok());
    capabilities.explain("the destination", Capability::CleanerFill).or_else(|| {
        let lag_ms = lag_ms.filter(|lag_ms| *lag_ms > COMPACTION_LAG_MAX_MS)?;
        Some(format!("the topic has min.compaction.lag.ms={lag_ms}, so fillers could stay that long"))
    })
}

pub fn reader_obstacle(readers: &[&str], link_configs: &Values) -> Option<String> {
    (!readers.is_empty() && !accepts_fillers(link_configs))
        .then(|| format!("{} at the destination would receive the fillers", name_groups(readers)))
}

/// Returns why a topic that has been open gets no fillers. Hiding it would lock out its readers.
pub fn open_topic_obstacle(was_open: bool, link_configs: &Values) -> Option<String> {
    (was_open && !accepts_fillers(link_configs)).then(|| {
        format!(
            "the topic has been open to consumers, and the link lacks {GAP_FILL_PREFIX}=record, which lets them receive \
             the fillers"
        )
    })
}

/// Finds the end of a backlog. The lag behind a busy source is never zero, so the mirror aims at an earlier log end.
pub(super) struct Backlog {
    pub end: i64,
    pub seen_at: Instant,
}

impl Backlog {
    pub fn is_copied(&mut self, mirror_end: i64, readable_end: i64, now: Instant) -> bool {
        if mirror_end >= self.end && now - self.seen_at > CAUGHT_UP_WITHIN {
            *self = Self { end: readable_end, seen_at: now };
        }
        mirror_end >= self.end.min(readable_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fill_rates::GapCounts;

    #[test]
    fn only_a_backlog_with_many_gaps_is_slow() {
        let is_slow = |offsets, configs: &Values| {
            are_markers_slow(&GapEstimate::new([GapCounts::alternating(offsets)], 1), 1, configs)
        };
        let strict = [("gap.fill.markers.max".into(), "0".into())].into();
        assert_eq!(
            [0, 1_000, 1_000_000].map(|offsets| is_slow(offsets, &Values::new())),
            [false, false, true]
        );
        assert_eq!([0, 1_000].map(|offsets| is_slow(offsets, &strict)), [false, true]);
    }

    #[test]
    fn a_long_compaction_lag_and_readers_rule_fillers_out() {
        let lagged = |ms: &str| {
            cleaning_obstacle(&Capabilities::default(), &[("min.compaction.lag.ms".into(), ms.into())].into())
        };
        assert_eq!(["0", "60000", "60001"].map(|ms| lagged(ms).is_some()), [false, false, true]);
        let accepting = Values::from([("gap.fill.prefix".into(), "record".into())]);
        let open = [(true, &Values::new()), (false, &Values::new()), (true, &accepting)]
            .map(|(was_open, configs)| open_topic_obstacle(was_open, configs).is_some());
        assert_eq!(open, [true, false, false]);
        assert!(reader_obstacle(&["g"], &Values::new()).unwrap().contains("'g'"));
        assert_eq!(reader_obstacle(&["g"], &accepting), None);
    }

    #[test]
    fn the_backlog_includes_what_arrives_during_a_long_copy() {
        let start = Instant::now();
        let mut backlog = Backlog { end: 1_000, seen_at: start };
        let copied = [(1, 500, 1_010), (60, 1_000, 1_600), (61, 1_500, 1_610), (62, 1_605, 1_620)].map(
            |(seconds, mirror, source)| {
                backlog.is_copied(mirror, source, start + Duration::from_secs(seconds))
            },
        );
        assert_eq!(copied, [false, false, false, true]);
        assert!(
            Backlog { end: 9, seen_at: start }.is_copied(5, 5, start),
            "a transaction is open at offset 5"
        );
    }
}
