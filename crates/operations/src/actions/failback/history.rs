//! States the price and the gain of a failback that skips history. This module does no I/O.

use actors::lifecycle::preflight::failback::FailbackPlan;
use actors::lifecycle::preflight::failback::skip::{PlannedPartition, SkipPlan};
use api_model::{PartitionHistory, SkippedHistory, TopicHistory, text};
use assessment::wording::{rfc3339, rough_time};
use data_path::config::fill_rates::FillWork;

use super::facts::MirrorFacts;
use super::revert::ASSUMED_OFFSETS_PER_S;
use crate::actions::promotion_checks::history::describe;
use crate::views::fills::ASSUMED_BYTES_PER_SECOND;
use crate::views::link_operation::OperationPlan;

/// The plain plan mentions the flag if it saves more than this.
const WORTH_MENTIONING_S: u64 = 600;

/// The cluster that keeps the history, and the one whose partitions are emptied.
#[derive(Clone, Copy)]
pub(super) struct Clusters<'a> {
    pub keeping: &'a str,
    pub emptied: &'a str,
}

/// What some topics copy with and without the flag. A size is `None` unless every partition has one.
struct Gain {
    spared_offsets: i64,
    spared_bytes: Option<u64>,
    restore_bytes: Option<u64>,
}

impl Gain {
    fn of(skips: &[&SkipPlan]) -> Self {
        let partitions = || skips.iter().flat_map(|skip| &skip.partitions);
        let spared = |partition: &PlannedPartition| partition.spared().end - partition.spared().start;
        // Records are assumed to have equal sizes.
        let spared_bytes = |partition: &PlannedPartition| {
            let share =
                spared(partition) as f64 / (partition.source.end - partition.source.start).max(1) as f64;
            Some((partition.source_bytes? as f64 * share) as u64)
        };
        Self {
            spared_offsets: partitions().map(spared).sum(),
            spared_bytes: partitions().map(spared_bytes).sum(),
            restore_bytes: partitions().map(|partition| Some(partition.source_bytes?.unsigned_abs())).sum(),
        }
    }

    fn bytes_to_copy(&self) -> Option<u64> {
        Some(self.restore_bytes?.saturating_sub(self.spared_bytes?))
    }

    fn describe(&self) -> String {
        match self.bytes_to_copy().zip(self.restore_bytes) {
            Some((with, without)) => {
                format!("about {} instead of {}", text::size(with as i64), text::size(without as i64))
            }
            None => format!(
                "{} offsets less than a restore (the sizes of the logs are not known)",
                self.spared_offsets
            ),
        }
    }

    /// Returns the time that the copy saves, and the rate that this assumes.
    fn saved_seconds(&self) -> (u64, String) {
        match self.spared_bytes {
            Some(bytes) => (
                bytes / ASSUMED_BYTES_PER_SECOND,
                format!("{}/s", text::size(ASSUMED_BYTES_PER_SECOND as i64)),
            ),
            None => (
                (self.spared_offsets / ASSUMED_OFFSETS_PER_S).unsigned_abs(),
                format!("{ASSUMED_OFFSETS_PER_S} records a second"),
            ),
        }
    }
}

/// Adds what the topics that skip their history leave behind, or else what the flag would save.
pub(super) fn add_to(plan: &mut OperationPlan, mirrors: &[MirrorFacts<'_>], clusters: Clusters<'_>) {
    let planned = || {
        let included = mirrors.iter().filter(|facts| facts.left_out.is_none());
        included.filter_map(|facts| Some((&*facts.mirror.name, facts.plan.as_ref().ok()?)))
    };
    let (names, skips): (Vec<&str>, Vec<&SkipPlan>) =
        planned().filter_map(|(name, plan)| Some((name, plan.skip.as_ref()?))).unzip();
    if skips.is_empty() {
        plan.warnings.extend(hint(&Vec::from_iter(planned().map(|(_, plan)| plan))));
        return;
    }
    let Clusters { keeping, emptied } = clusters;
    let gain = Gain::of(&skips);
    let mut topics: Vec<_> = names.iter().zip(&skips).map(|(name, skip)| history_of(name, skip)).collect();
    topics.retain(|topic| !topic.partitions.is_empty());
    if topics.is_empty() {
        return;
    }
    let latest = skips.iter().filter_map(|skip| skip.expires_at_ms).max().and_then(rfc3339);
    let by_size =
        skips.iter().any(|skip| skip.expires_at_ms.is_none()).then(|| "by retention.bytes".to_owned());
    let until = Vec::from_iter(latest.map(|time| format!("by about {time}")).into_iter().chain(by_size))
        .join(", or ");
    plan.warnings
        .extend(describe(&topics, keeping).map(|left| format!("{left}, until it deletes them {until}")));
    let mut copy = format!("'{emptied}' copies {} for the topics that skip their history", gain.describe());
    if let markers @ 1.. = skips.iter().flat_map(|skip| skip.markers()).sum::<i64>() {
        copy.push_str(&format!(", and '{keeping}' gets up to {markers} markers, which consumers do not see"));
    }
    plan.warnings.push(copy);
    plan.skipped_history = Some(SkippedHistory {
        topics,
        bytes_to_copy: gain.bytes_to_copy(),
        bytes_of_restore: gain.restore_bytes,
    });
}

fn history_of(topic: &str, skip: &SkipPlan) -> TopicHistory {
    let mut history = TopicHistory {
        topic: topic.to_owned(),
        expires_at: skip.expires_at_ms.and_then(rfc3339),
        ..TopicHistory::default()
    };
    for (partition, planned) in
        (0..).zip(&skip.partitions).filter(|(_, planned)| planned.diverged_at.is_some())
    {
        let spared = planned.spared();
        history.offsets += spared.end - spared.start;
        let start_offset = spared.start.min(planned.end);
        history.partitions.push(PartitionHistory { partition, start_offset, end_offset: planned.end });
    }
    history
}

fn hint(plans: &[&FailbackPlan]) -> Option<String> {
    let (fills, skips): (Vec<FillWork>, Vec<&SkipPlan>) =
        plans.iter().filter_map(|plan| Some((plan.fill, plan.possible_skip.as_ref()?))).unzip();
    let gain = Gain::of(&skips);
    let (copy_seconds, rate) = gain.saved_seconds();
    let fill = fills.into_iter().fold(FillWork::default(), FillWork::plus);
    // A log that starts after the partition's end needs a fill either way.
    let partitions = skips.iter().flat_map(|skip| &skip.partitions);
    let remaining: i64 = partitions.map(|partition| (partition.source.start - partition.end).max(0)).sum();
    let fill_share = (fill.offsets - remaining).max(0) as f64 / fill.offsets.max(1) as f64;
    let seconds = copy_seconds + fill.time().mul_f64(fill_share).as_secs();
    (seconds > WORTH_MENTIONING_S).then(|| {
        format!(
            "with --skip-history (skip_history), the topics that need no history would copy {}, and would be protected \
             about {} sooner at {rate}; a dry run with that flag shows which records would stay behind",
            gain.describe(),
            rough_time(seconds)
        )
    })
}
