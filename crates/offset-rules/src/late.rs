//! Decides which offsets a late group gets on promoted topics. It never replaces another client's commit.

use std::cmp::Ordering;

use api_model::LateOutcome;
use catalog::MirrorTopic;
use catalog::positions::SavedPosition;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::ledger::{fingerprint, recorded_author};
use crate::plan::{self, Author, Targets};

/// A target never passes the mirrored records, because the two clusters have different records after them.
pub fn targets_in(mirror: &MirrorTopic, at_source: &GroupOffsets) -> Targets {
    let mut targets = Targets::new();
    for (index, end) in (0..).zip(mirror.stop.iter().flat_map(|stop| &stop.ends)) {
        if let Some(position) =
            at_source.get(&TopicPartition { topic: mirror.source_topic.clone(), partition: index })
        {
            let target = plan::target(position, mirror.start_offset(index as usize), end.records_end);
            targets.insert(TopicPartition { topic: mirror.name.clone(), partition: index }, target);
        }
    }
    targets
}

pub fn decide(target: i64, found: Option<&GroupOffset>, record: Option<SavedPosition>) -> LateOutcome {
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
