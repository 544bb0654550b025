//! Describes what a stopped topic holds and how it ends. The functions are pure.

use api_model::{PartitionEnd, StopResult, TopicEnds};
use assessment::protection::{self, Finding};
use assessment::wording::format_partition_list;
use catalog::model::MirrorPartition;
use catalog::risks::RiskKind;
use catalog::stop::{Stop, StopKind, StoppedPartition, total_lost};
use catalog::writers::FenceDecision;
use catalog::{Catalog, Link, MirrorTopic};

pub const SOURCE_DELETED: &str =
    "the source had deleted the topic, and its copy has the records that were mirrored until then";

pub const ENDS_BEFORE_EMPTY_SOURCE: &str =
    "the topic ends at lower offsets than the source, which has no further record to mirror";

/// Returns `None` until the mirror has stopped.
pub fn of(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<StopResult> {
    let assessed = protection::of_stopped_in(catalog, link, mirror)?;
    let stop = mirror.stop.as_ref()?;
    let with_ends = || (0..).zip(mirror.partitions.iter().zip(&stop.ends));
    let partitions_where = |expected| -> Vec<u32> {
        if assessed.is_consistent() {
            return Vec::new();
        }
        let matching = with_ends().filter(|(_, (p, end))| ends_inside_transaction(stop, p, end) == expected);
        matching.map(|(index, _)| index).collect()
    };
    let inside = partitions_where(Some(true));
    let maybe_inside = partitions_where(None);
    let left_out = super::omissions::left_out(mirror);
    let complete = assessed.is_complete() && total_lost(&stop.ends) == Some(0);
    let mut sentences = vec![match total_lost(&stop.ends) {
        Some(0) if complete => "the topic has all records that the source had".to_owned(),
        Some(0) if stop.ends.iter().any(StoppedPartition::is_ahead) => {
            "the topic ends after the source".to_owned()
        }
        Some(0) if left_out.is_empty() => "the topic ends at the same offsets as the source".to_owned(),
        Some(1..) if assessed.loss.offsets_min == 0 => ENDS_BEFORE_EMPTY_SOURCE.to_owned(),
        Some(_) => {
            let verb = if assessed.loss.offsets_min == 1 { "is" } else { "are" };
            format!("{} of the source {verb} missing from the topic", assessed.loss.amount("offset"))
        }
        None if mirror.source_deletion.is_some() => SOURCE_DELETED.to_owned(),
        None => "the source did not respond, so the number of missing offsets is unknown".to_owned(),
    }];
    if assessed.is_consistent() {
        sentences.extend(assessed.describe_cut());
    }
    // The stop's own problems are listed in `mirror_state_transition_errors`.
    let risks = assessed
        .findings
        .iter()
        .filter(|finding| finding.row().risk.is_some_and(|risk| risk != RiskKind::StopProblem));
    sentences.extend(risks.map(Finding::message));
    sentences.extend(format_partition_list(&inside).map(|named| {
        format!(
            "the topic ends inside a source transaction in {named}, so consumers see only a part of that \
             transaction"
        )
    }));
    if !inside.is_empty() || has_had_gaps(mirror) {
        sentences.extend(
            format_partition_list(&maybe_inside)
                .map(|named| format!("the topic may end inside a source transaction in {named}")),
        );
    }
    let fence_reason = match &mirror.writers.fence {
        FenceDecision::Needed(reason) => Some(reason.to_string()),
        FenceDecision::Undecided | FenceDecision::NotNeeded => None,
    };
    sentences.extend(mirror.writers.fence.notice(&stop.ends));

    sentences.extend(assessed.cut.is_some().then(|| protection::RESTART_ADVICE.to_owned()));
    let outcome = sentences.join("; ");
    if let Some(lag) = assessed.loss.last_known_sentence() {
        sentences.insert(1, lag);
    }
    Some(StopResult {
        outcome,
        complete,
        summary: sentences.join("; "),
        fence_reason,
        partitions_inside_transaction: inside,
        partitions_maybe_inside_transaction: maybe_inside,
        left_out,
    })
}

/// Returns the ends of a stopped mirror's partitions.
pub fn ends(mirror: &MirrorTopic) -> TopicEnds {
    let stopped = mirror.stop.iter().flat_map(|stop| &stop.ends);
    let partitions = stopped.enumerate().map(|(index, end)| PartitionEnd {
        partition: index as u32,
        end_offset: end.records_end,
        first_left_out_offset: mirror.left_out(index).first().map(|range| range.start),
    });
    TopicEnds {
        mirror_topic_name: mirror.name.to_string(),
        source_topic_name: mirror.source_topic.to_string(),
        partitions: partitions.collect(),
    }
}

/// Filled gaps are the only lasting sign that the source has transactions.
pub fn has_had_gaps(mirror: &MirrorTopic) -> bool {
    mirror.has_had_fillers() || mirror.partitions.iter().any(|partition| partition.fill.is_some())
}

fn ends_inside_transaction(stop: &Stop, partition: &MirrorPartition, end: &StoppedPartition) -> Option<bool> {
    let has_no_records = end.records_end <= partition.prefix.map_or(0, |prefix| prefix.log_start);
    // A promotion reaches the source's log end, and that is possible only while no transaction is open.
    if stop.kind == StopKind::Promote || end.lost() == Some(0) || has_no_records {
        return Some(false);
    }
    partition.last_seen.filter(|observation| observation.mirror_end == end.records_end)?.in_transaction
}

#[cfg(test)]
mod tests {
    use catalog::model::{EarlyDeletion, SourceObservation};
    use catalog::writers::{FenceReason, Writers};
    use catalog::{Failure, Fill, LostOffsets, MirrorError, MirrorStatus, NodeId, TopicId};

    use super::*;

    fn of(mirror: &MirrorTopic) -> Option<StopResult> {
        super::of(&Catalog::default(), &Link::default(), mirror)
    }

    fn stopped(kind: StopKind, source_end: Option<i64>) -> MirrorTopic {
        let stop = Stop {
            kind,
            requested_at_ms: 1,
            before: MirrorStatus::Active,
            fenced_at_ms: Some(1),
            ends: vec![StoppedPartition { records_end: 10, log_end: 10, source_end }; 2],
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        };
        MirrorTopic {
            name: "orders".into(),
            source_topic: "orders".into(),
            source_topic_id: TopicId::NONE,
            destination_topic_id: TopicId::NONE,
            status: MirrorStatus::Stopped,
            status_since_ms: 5_000,
            stop: Some(stop),
            partitions: vec![MirrorPartition::default(); 2].into(),
            writers: Writers { fence: FenceDecision::NotNeeded, ..Writers::default() },
            ..MirrorTopic::default()
        }
    }

    #[test]
    fn the_result_names_the_fillers_of_leaders_and_of_followers() {
        let mut mirror = stopped(StopKind::FailOver, Some(10));
        let open = catalog::Fillers::begin(None, 2, 1, 0);
        mirror.partitions[1].fillers = Some(catalog::Fillers { to: Some(9), leader_from: 9, ..open.clone() });
        mirror.partitions[0].fillers = Some(open);
        let summary = of(&mirror).expect("a result").summary;
        assert!(summary.contains("; partition 0 may hold fillers"), "{summary}");
        assert!(summary.contains("; followers of partition 1 may hold fillers"), "{summary}");
    }

    #[test]
    fn a_promotion_is_complete_only_if_nothing_was_lost() {
        let mut mirror = stopped(StopKind::Promote, Some(10));
        let whole = of(&mirror).unwrap();
        assert_eq!(
            (whole.complete, &*whole.summary),
            (true, "the topic has all records that the source had")
        );
        mirror.partitions[1].lost = Some(LostOffsets { count: 4, last: 7, at_ms: 1 });
        let incomplete = of(&mirror).unwrap();
        let expected = "the topic ends at the same offsets as the source; 4 offsets were deleted at the source before \
             they were mirrored";
        assert_eq!((incomplete.complete, &*incomplete.summary), (false, expected));
    }

    #[test]
    fn a_stop_is_not_complete_if_its_records_may_differ() {
        type Change = fn(&mut MirrorTopic);
        let cases: [(Change, &str); 4] = [
            (
                |m| m.stop.as_mut().unwrap().ends[1].source_end = Some(8),
                "source ends before the topic in partition 1",
            ),
            (
                |m| {
                    let error = MirrorError::DestinationLogDiverged;
                    m.partitions[0].failure =
                        Some(Failure { error, offset: 10, message: String::new(), at_ms: 1 });
                },
                "mirroring had failed in partition 0",
            ),
            (
                |m| m.partitions[0].deleted_early = Some(EarlyDeletion { from: 2, to: 9 }),
                "deleted 7 offsets earlier",
            ),
            (|m| m.writers = Writers::default(), "an older version may have run the stop"),
        ];
        for (change, expected) in cases {
            let mut mirror = stopped(StopKind::FailOver, Some(10));
            change(&mut mirror);
            let result = of(&mirror).unwrap();
            assert!(!result.complete && result.summary.contains(expected), "{}", result.summary);
        }
        let mut upgraded = stopped(StopKind::Promote, Some(10));
        upgraded.writers = Writers { acknowledged: [NodeId(1)].into(), ..Writers::default() };
        assert!(of(&upgraded).unwrap().complete);
    }

    #[test]
    fn a_failover_keeps_the_last_known_lag_and_names_split_transactions() {
        let mut mirror = stopped(StopKind::FailOver, None);
        let observation = SourceObservation {
            high_watermark: 25,
            at_ms: 1_000,
            mirror_end: 10,
            in_transaction: Some(true),
        };
        mirror.partitions[0].last_seen = Some(observation);
        mirror.partitions[1].fill = Some(Fill { producer_id: 1, next_epoch: 1, earlier: Vec::new() });
        let result = of(&mirror).unwrap();
        assert_eq!(
            (result.partitions_inside_transaction, result.partitions_maybe_inside_transaction),
            (vec![0], vec![1])
        );
        let lag =
            "15 offsets in 1 of 2 partitions (none is known for the others), at 1970-01-01T00:00:01.000Z";
        assert!(result.summary.contains(lag), "{}", result.summary);
        assert!(
            result.summary.contains("may end inside a source transaction in partition 1"),
            "{}",
            result.summary
        );
    }

    #[test]
    fn an_observation_that_the_mirror_has_passed_is_not_used() {
        let observation =
            SourceObservation { high_watermark: 8, at_ms: 1, mirror_end: 6, in_transaction: None };
        let partition = MirrorPartition { last_seen: Some(observation), ..MirrorPartition::default() };
        assert_eq!(
            [None, Some(8), Some(9)].map(|end| protection::last_known_lag(&partition, end)),
            [Some((2, 1)), Some((0, 1)), None]
        );
    }

    #[test]
    fn a_fence_is_reported_with_its_reason() {
        let mut mirror = stopped(StopKind::Promote, Some(10));
        mirror.writers.fence = FenceDecision::Needed(FenceReason::NotAcknowledged { node: "n2".into() });
        mirror.stop.as_mut().unwrap().ends[0].log_end = 11;
        let result = of(&mirror).unwrap();
        assert_eq!(result.fence_reason.as_deref(), Some("node 'n2' did not acknowledge the stop"));
        assert!(result.summary.contains("blocks late copies, because node 'n2'"), "{}", result.summary);
    }
}
