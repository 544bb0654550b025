//! Builds the rows about a mirror's fillers, and the advice to use `gap.fill=cleaner`.

use std::collections::BTreeMap;

use api_model::{EstimatedGaps, FillersRow, LagRow};
use assessment::wording::format_partition_list;
use catalog::{FirstCopy, Link, MirrorError, MirrorTopic};
use data_path::config::fill_rates::{GapCounts, GapEstimate};
use data_path::config::link::GapFill;
use data_path::config::topic::{Values, is_compacted};
use data_path::status::fillers::{CURE, progress};
use humantime::format_duration;

const DRAWBACK: &str =
    "Consumers see its filler tombstones until the destination's log cleaner has removed them";

/// Returns the method that fills the mirror's gaps.
pub fn method(link: &Link, mirror: &MirrorTopic) -> GapFill {
    match GapFill::from_configs(&link.configs).for_mirror(mirror) {
        // The configs date from the mirror's creation. Fillers show that the topic has become compacted since.
        GapFill::Cleaner | GapFill::FirstCopy
            if !is_compacted(&mirror.configs) && !mirror.has_had_fillers() =>
        {
            GapFill::Control
        }
        method => method,
    }
}

/// Returns one sentence for each group of partitions in the same phase of their first copy.
pub fn first_copy(mirror: &MirrorTopic) -> Vec<String> {
    if mirror.is_fenced() {
        return Vec::new();
    }
    let mut by_text: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (index, partition) in (0..).zip(&mirror.partitions) {
        let text = match &partition.first_copy {
            Some(FirstCopy::Undecided) => "the method for the backlog is not chosen yet".into(),
            Some(FirstCopy::Fillers) => {
                "the backlog gets tombstones, so start consumers when the mirror is ACTIVE".into()
            }
            Some(FirstCopy::Markers(obstacle)) => format!(
                "the backlog gets markers, which are slow, because {obstacle}; pause and resume the \
                 mirror to check again"
            ),
            Some(FirstCopy::Cleaning) if partition.has_leader_fillers() => {
                "the backlog is copied, and the log cleaner has yet to remove its fillers".into()
            }
            Some(FirstCopy::Cleaning) | None => continue,
        };
        by_text.entry(text).or_default().push(index);
    }
    by_text
        .iter()
        .filter_map(|(text, indexes)| Some(format!("{}: {text}", format_partition_list(indexes)?)))
        .collect()
}

/// Returns the rows of the partitions whose leader may hold fillers, and of those where only followers may.
pub fn fillers(mirror: &MirrorTopic, now_ms: i64) -> (Vec<FillersRow>, Vec<FillersRow>) {
    let mut on_leaders = Vec::new();
    let mut on_followers = Vec::new();
    for (index, fillers) in mirror.fillers() {
        let rows = if fillers.is_on_leader() { &mut on_leaders } else { &mut on_followers };
        // Any replica may have become the leader since the last check, so the range covers them all.
        let from_offset = fillers.from;
        let end = mirror.stop.as_ref().and_then(|stop| stop.ends.get(index));
        let message = match mirror.is_fenced() {
            true => {
                format!("this is the state at the stop; {CURE}")
            }
            false => progress(fillers, now_ms),
        };
        let to_offset = fillers.to.or(end.map(|end| end.log_end));
        rows.push(FillersRow { partition: index as u32, from_offset, to_offset, message });
    }
    (on_leaders, on_followers)
}

/// Returns the estimate for a new mirror with these `configs`.
pub fn estimated(link: &Link, configs: &Values, mut estimate: GapEstimate) -> EstimatedGaps {
    // The cleaner skips a segment until its newest record is this old.
    let lag_ms = configs.get("min.compaction.lag.ms").and_then(|value| value.parse::<u64>().ok());
    estimate.cleaner_time += std::time::Duration::from_secs(lag_ms.unwrap_or(0) / 1_000);
    let uses_markers = GapFill::from_configs(&link.configs).overridden_by(configs) == GapFill::Control;
    let helps = uses_markers && is_compacted(configs) && estimate.is_cleaner_faster();
    EstimatedGaps {
        gaps: estimate.gaps,
        offsets: estimate.offsets,
        marker_seconds: estimate.marker_time.as_secs(),
        cleaner_seconds: is_compacted(configs).then_some(estimate.cleaner_time.as_secs()),
        advice: helps.then(|| {
            format!(
                "The gaps take {}. {DRAWBACK}. To use it for this backlog, pass --config \
                 gap.fill=first-copy to 'lockstep mirror create' for one topic, or to \
                 'lockstep link update' for the link.",
                durations(&estimate)
            )
        }),
    }
}

/// Adds both durations to the error of a compacted topic's partition that may not fill its gaps.
pub fn offer_cleaner(link: &Link, mirror: &MirrorTopic, row: &mut LagRow) {
    if row.error.as_deref() == Some(MirrorError::GapFillRefused.name())
        && is_compacted(&mirror.configs)
        && method(link, mirror) != GapFill::Cleaner
        && let Some(message) = &mut row.error_message
    {
        *message += &offer_for_lag(row.lag.or(row.last_known_lag));
    }
}

fn offer_for_lag(lag: Option<i64>) -> String {
    let estimate = lag.map(|lag| {
        let estimate = GapEstimate::new([GapCounts::alternating(lag.saturating_add(1))], 1);
        format!(
            " If every second one of the {lag} remaining offsets is a gap, they take {}.",
            durations(&estimate)
        )
    });
    format!(
        ". The topic is compacted, so gap.fill=cleaner needs no cluster permission. {DRAWBACK}.{}",
        estimate.unwrap_or_default()
    )
}

fn durations(estimate: &GapEstimate) -> String {
    let [markers, cleaner] = [estimate.marker_time, estimate.cleaner_time]
        .map(|time| format_duration(time.max(std::time::Duration::from_secs(1))));
    format!("about {markers} with markers and about {cleaner} with gap.fill=cleaner")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use catalog::Fillers;
    use catalog::model::MirrorPartition;

    use super::*;

    #[test]
    fn the_cleaner_is_not_advised_if_a_compaction_lag_would_keep_its_fillers_longer() {
        let advice = |lag_ms: &str| {
            let configs = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", lag_ms)];
            let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            estimated(&Link::default(), &configs, GapEstimate::new([GapCounts::alternating(1_000_000)], 1))
                .advice
        };
        assert!(advice("0").is_some());
        assert_eq!(advice("604800000"), None);
    }

    #[test]
    fn the_cleaner_is_advised_only_where_it_helps() {
        let advice = |method: &str, policy: &str, marker_seconds| {
            let link = Link { configs: [("gap.fill".into(), method.into())].into(), ..Link::default() };
            let [marker_time, cleaner_time] = [marker_seconds, 16].map(Duration::from_secs);
            let configs = [("cleanup.policy".into(), policy.into())].into();
            estimated(&link, &configs, GapEstimate { gaps: 1, offsets: 1, marker_time, cleaner_time }).advice
        };
        let text = advice("auto", "compact", 600).expect("advice");
        assert!(text.contains("about 10m with markers and about 16s with gap.fill=cleaner"), "{text}");
        assert_eq!(advice("auto", "compact", 3), None);
        assert_eq!(advice("auto", "delete", 600), None);
        assert_eq!(advice("cleaner", "compact", 600), None);
    }

    #[test]
    fn a_refusal_gets_durations_only_from_a_known_lag() {
        assert!(offer_for_lag(Some(1)).contains("about 1s with markers and about"));
        assert!(!offer_for_lag(None).contains("about"));
    }

    #[test]
    fn each_partition_is_listed_once_with_the_range_of_all_its_replicas() {
        let partition = |leader_from| MirrorPartition {
            fillers: Some(Fillers { to: Some(9), leader_from, ..Fillers::begin(None, 2, 1, 0) }),
            ..Default::default()
        };
        let mirror = MirrorTopic {
            partitions: vec![partition(9), Default::default(), partition(5)].into(),
            ..Default::default()
        };
        let (leaders, followers) = fillers(&mirror, 0);
        assert!(matches!(leaders[..], [FillersRow { partition: 2, from_offset: 2, to_offset: Some(9), .. }]));
        assert!(matches!(followers[..], [FillersRow { partition: 0, from_offset: 2, .. }]));
    }
}
