//! Reports that a mirror which reads a staging topic may have missed tombstones (ADR 13). Any other mirror writes them
//! into its gaps itself.
//!
//! The source's log cleaner removes a tombstone `delete.retention.ms` after it was written. The source has moved on when a
//! staged gap is filled, so it cannot tell which keys were deleted. The catalog records the first gap that may have held a
//! tombstone, for an operator to assess. The task sends no request until a partition reports such a gap.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Catalog, Link, MirrorKey, MirrorTopic, MissedDeletions};
use consensus::Applied;
use data_path::status::problem::Problem;
use data_path::status::registry::LateGap;
use data_path::support::metric_table::MISSED_DELETIONS;
use kafka::api::topics;

use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::topic_configs::{Configs, TOPICS_PER_REQUEST};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const KEYS: [&str; 2] = ["cleanup.policy", "delete.retention.ms"];

pub struct MissedTombstoneWatch;

impl LinkTask for MissedTombstoneWatch {
    const NAME: &'static str = "DeletionWatch";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if link.mirrors.is_empty() { Schedule::Off } else { Schedule::After(CHECK_INTERVAL) }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let late = context.registry.mirrors_with_late_gaps(&context.link);
        let late: Vec<&MirrorTopic> =
            late.iter().filter_map(|topic| link.mirrors.get(topic).map(Arc::as_ref)).collect();
        for chunk in late.chunks(TOPICS_PER_REQUEST) {
            check(context, chunk).await;
        }
        Vec::new()
    }
}

/// Compares the mirrors' late gaps with the source's `delete.retention.ms`. If the configs cannot be
/// read, the next round tries again. The topic config sync reports a missing permission.
async fn check(context: &LinkContext, mirrors: &[&MirrorTopic]) {
    let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.source_topic).collect();
    let Ok(described) = topics::topics_configs(context.clusters.source(), &names, &KEYS).await else {
        return;
    };
    for mirror in mirrors {
        let Some(Ok(configs)) = described.get(&*mirror.source_topic) else { continue };
        let key = MirrorKey { link: context.link.clone(), topic: mirror.name.clone() };
        for (partition, gap) in context.registry.take_late_gaps(&key) {
            if let Some(missed) = missed(gap, earliest_known_ms(mirror), configs) {
                record(context, mirror, &key, partition, missed).await;
            }
        }
    }
}

async fn record(
    context: &LinkContext,
    topic: &MirrorTopic,
    mirror: &MirrorKey,
    partition: u32,
    missed: MissedDeletions,
) {
    let unknown =
        topic.partitions.get(partition as usize).filter(|partition| partition.missed_deletions.is_none());
    let Some(assignment) = unknown.and_then(|partition| partition.assignment.as_ref()) else { return };
    let MissedDeletions { offset, behind_ms, delete_retention_ms: kept_ms, .. } = missed;
    tracing::warn!(
        topic = %mirror.topic,
        partition,
        offset,
        behind_ms,
        "keys that are deleted at the source may remain in the mirror: it lagged by more than the \
         source topic's delete.retention.ms={kept_ms}"
    );
    MISSED_DELETIONS.series([]).increment(1);
    let (mirror, assignment_epoch) = (mirror.clone(), assignment.epoch);
    let action = Action::RecordMissedDeletions { mirror, partition, assignment_epoch, missed };
    // The catalog rejects the action if the partition has a new owner.
    // The warning above is logged in any case.
    let _ = context.catalog.submit_with_retry(action).await;
}

/// Returns the earliest known time at which the mirror may have held records.
fn earliest_known_ms(mirror: &MirrorTopic) -> i64 {
    mirror.history.front().map_or(mirror.status_since_ms, |first| first.at_ms.min(mirror.status_since_ms))
}

/// Returns the missed deletions if the gap may have held a tombstone. That is possible only if the mirror has
/// existed and lagged for longer than the source keeps tombstones.
fn missed(gap: LateGap, created_ms: i64, source: &Configs) -> Option<MissedDeletions> {
    let value = |key: &str| source.get(key).map(|config| config.value.as_str());
    let is_compacted = value(KEYS[0]).is_some_and(|policy| policy.contains("compact"));
    // Redpanda describes -1 if it never removes a tombstone.
    let kept_ms: i64 = value(KEYS[1])?.parse().ok().filter(|kept_ms| is_compacted && *kept_ms >= 0)?;
    let behind_ms = gap.at_ms.saturating_sub(gap.after_ms.max(created_ms));
    (behind_ms > kept_ms).then_some(MissedDeletions {
        offset: gap.offset,
        behind_ms,
        delete_retention_ms: kept_ms,
        at_ms: gap.at_ms,
    })
}

#[cfg(test)]
mod tests {
    use kafka::api::topics::ConfigValue;

    use super::*;

    fn configs(policy: &str) -> Configs {
        let value = |value: &str| ConfigValue {
            value: value.to_owned(),
            source: kafka::api::topics::ConfigSource::Topic,
        };
        KEYS.into_iter().map(str::to_owned).zip([value(policy), value("100")]).collect()
    }

    #[test]
    fn a_source_that_keeps_every_tombstone_has_no_missed_deletions() {
        let mut source = configs("compact");
        source.get_mut(KEYS[1]).expect("a config").value = "-1".into();
        assert_eq!(missed(LateGap { offset: 7, after_ms: 0, at_ms: 1_000 }, 0, &source), None);
    }

    #[test]
    fn a_gap_older_than_the_tombstone_retention_may_have_held_a_tombstone() {
        let gap = |after_ms| LateGap { offset: 7, after_ms, at_ms: 1_000 };
        let behind = |gap, created_ms, policy| {
            missed(gap, created_ms, &configs(policy)).map(|missed| missed.behind_ms)
        };
        assert_eq!(behind(gap(899), 0, "compact"), Some(101));
        assert_eq!(behind(gap(899), 0, "compact,delete"), Some(101));
        assert_eq!(behind(gap(900), 0, "compact"), None, "the tombstone would still be there");
        assert_eq!(behind(gap(0), 899, "compact"), Some(101));
        assert_eq!(
            behind(gap(0), 900, "compact"),
            None,
            "the mirror is younger than the tombstone retention"
        );
        assert_eq!(behind(gap(0), 0, "delete"), None);
    }
}
