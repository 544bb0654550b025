//! Decides which offsets a late group gets on promoted topics. It keeps each commit that it recognises as a client's.

use std::cmp::Ordering;
use std::sync::Arc;

use api_model::LateOutcome;
use catalog::positions::SavedPosition;
use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::ledger::{fingerprint, recorded_author};
use crate::plan::{self, Author, Targets};

/// Returns the link's promoted mirrors. A topic that was reversed gets a mirror without a stop, which describes it in the
/// link's own direction.
pub fn promoted_mirrors(catalog: &Catalog, link: &Link) -> Vec<Arc<MirrorTopic>> {
    let mut mirrors: Vec<_> = link.mirrors.values().filter(|mirror| mirror.is_promoted()).cloned().collect();
    for reversed in catalog.routes().opposite(link).flat_map(|back| back.mirrors.values()) {
        let has_left_link =
            reversed.former_source.as_ref().is_some_and(|former| former.stopped_mirror.link == link.id);
        if has_left_link && reversed.producer.is_some() && reversed.stop.is_none() {
            mirrors.push(Arc::new(MirrorTopic {
                name: reversed.source_topic.clone(),
                source_topic: reversed.name.clone(),
                source_topic_id: reversed.destination_topic_id,
                destination_topic_id: reversed.source_topic_id,
                partitions: vec![Default::default(); reversed.partitions.len()].into(),
                ..MirrorTopic::default()
            }));
        }
    }
    mirrors
}

/// A target never passes the mirrored records, because the two clusters have different records after them. A reversed
/// topic has the same records in both.
pub fn targets_in(mirror: &MirrorTopic, at_source: &GroupOffsets) -> Targets {
    let mut targets = Targets::new();
    for index in 0..mirror.partitions.len() {
        let at = |topic: &Arc<str>| TopicPartition { topic: topic.clone(), partition: index as i32 };
        let end = mirror
            .stop
            .as_ref()
            .and_then(|stop| stop.ends.get(index))
            .map_or(i64::MAX, |end| end.records_end);
        if let Some(position) = at_source.get(&at(&mirror.source_topic)) {
            targets.insert(at(&mirror.name), plan::target(position, mirror.start_offset(index), end));
        }
    }
    targets
}

/// Decides about one partition of those mirrors, in which the destination has the position `found`.
pub fn outcome(
    catalog: &Catalog,
    link: &Link,
    group: &str,
    at: &TopicPartition,
    target: i64,
    found: Option<&GroupOffset>,
) -> LateOutcome {
    let record = match link.mirrors.get(&at.topic) {
        Some(mirror) => catalog.saved_position(&link.key(&mirror.name), group, at.partition),
        // A reversal drops the record, so only a leader epoch shows a client's commit.
        None => found.map(|found| SavedPosition { fingerprint: fingerprint(found), saved_at_ms: 0 }),
    };
    decide(target, found, record)
}

fn decide(target: i64, found: Option<&GroupOffset>, record: Option<SavedPosition>) -> LateOutcome {
    let Some(found) = found else { return LateOutcome::Moved };
    match found.offset.cmp(&target) {
        Ordering::Equal => LateOutcome::InStep,
        Ordering::Greater => LateOutcome::Ahead,
        Ordering::Less if recorded_author(found, record) == Author::Lockstep => LateOutcome::Moved,
        Ordering::Less => LateOutcome::Kept,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_offset_or_a_lower_one_of_lockstep_is_replaced() {
        let synced = GroupOffset::new(40, "");
        let record = Some(SavedPosition { fingerprint: fingerprint(&synced), saved_at_ms: 1 });
        assert_eq!(decide(500, None, None), LateOutcome::Moved);
        assert_eq!(decide(500, Some(&synced), record), LateOutcome::Moved);
        assert_eq!(decide(30, Some(&synced), record), LateOutcome::Ahead);
        assert_eq!(decide(500, Some(&synced), None), LateOutcome::Kept);
        for own in [GroupOffset::new(41, ""), GroupOffset { has_leader_epoch: true, ..synced }] {
            assert_eq!(decide(500, Some(&own), record), LateOutcome::Kept, "{own:?}");
        }
    }
}
