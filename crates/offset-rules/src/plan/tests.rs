use super::Author::{Lockstep, Other, Unknown};
use super::*;

const NO_REWIND: Rules = Rules { policy: OffsetSyncPolicy::NoRewind, renews: false };
const SOURCE_WINS: Rules = Rules { policy: OffsetSyncPolicy::Source, ..NO_REWIND };
const RENEWS: Rules = Rules { renews: true, ..NO_REWIND };

fn at(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition { topic: topic.into(), partition }
}

fn offsets(of: &[(&str, i32, i64, &str)]) -> GroupOffsets {
    let row = |(topic, partition, offset, metadata): &(&str, i32, i64, &str)| {
        (at(topic, *partition), GroupOffset::new(*offset, metadata))
    };
    of.iter().map(row).collect()
}

/// `orders` is mirrored as `east.orders`. Partition 0 holds 20 to 100, and the end of partition 1 is unknown.
fn mirrors() -> BTreeMap<TopicPartition, Vec<MirrorRange>> {
    let mirror = |partition, log_end| {
        vec![MirrorRange { mirror: at("east.orders", partition), start_offset: 20, log_end }]
    };
    [(at("orders", 0), mirror(0, Some(100))), (at("orders", 1), mirror(1, None))].into()
}

fn planned(source: (i64, &str), destination: Option<(i64, &str, Author)>, rules: Rules) -> CommitPlan {
    let at_source = offsets(&[("orders", 0, source.0, source.1), ("orders", 1, 5, ""), ("other", 0, 7, "")]);
    let at_destination = destination.map(|(offset, metadata, _)| ("east.orders", 0, offset, metadata));
    let author = |_: &TopicPartition, _: &GroupOffset| destination.expect("a position was found").2;
    plan(&targets(&at_source, &mirrors()), &offsets(at_destination.as_slice()), rules, author)
}

fn committed(plan: &CommitPlan) -> Option<(i64, &str)> {
    assert!(plan.commits.len() <= 1, "only mirrored partitions with a known end are synced: {plan:?}");
    plan.commits.get(&at("east.orders", 0)).map(|commit| (commit.offset, commit.metadata.as_str()))
}

#[test]
fn a_position_moves_forward_with_the_sources_metadata() {
    assert_eq!(committed(&planned((40, "m"), None, NO_REWIND)), Some((40, "m")));
    for author in [Lockstep, Other, Unknown] {
        assert_eq!(committed(&planned((40, "m"), Some((30, "old", author)), NO_REWIND)), Some((40, "m")));
    }
}

#[test]
fn a_clamped_position_has_no_metadata_until_it_is_no_longer_clamped() {
    assert_eq!(committed(&planned((140, "m"), None, NO_REWIND)), Some((100, "")));
    assert_eq!(committed(&planned((7, "m"), None, NO_REWIND)), Some((20, "")));
    assert_eq!(committed(&planned((140, "m"), Some((100, "", Lockstep)), NO_REWIND)), None);
    assert_eq!(committed(&planned((100, "m"), Some((100, "", Lockstep)), NO_REWIND)), Some((100, "m")));
}

#[test]
fn a_stop_completes_only_a_position_that_a_lost_manager_may_have_clamped() {
    for (offset, metadata, author, expected) in [
        (40, "", Unknown, Some((40, "m"))),
        (40, "", Other, None),
        (40, "theirs", Unknown, None),
        (41, "", Unknown, None),
    ] {
        let targets = offsets(&[("east.orders", 0, 40, "m")]);
        let found = offsets(&[("east.orders", 0, offset, metadata)]);
        let mut plan = plan(&targets, &found, NO_REWIND, |_, _| author);
        plan.complete_metadata(&targets, &found);
        assert_eq!(committed(&plan), expected);
        assert_eq!(plan.kept.is_empty(), expected.is_some());
    }
}

#[test]
fn a_change_of_metadata_alone_is_synced_over_locksteps_own_position() {
    assert_eq!(committed(&planned((40, "new"), Some((40, "old", Lockstep)), NO_REWIND)), Some((40, "new")));
    assert_eq!(committed(&planned((40, ""), Some((40, "old", Lockstep)), NO_REWIND)), Some((40, "")));
    let foreign = planned((40, "new"), Some((40, "theirs", Unknown)), NO_REWIND);
    assert!(foreign.commits.is_empty() && foreign.kept[0].is_metadata_only, "{foreign:?}");
    assert_eq!(planned((40, ""), Some((40, "theirs", Other)), RENEWS), CommitPlan::default());
}

#[test]
fn only_locksteps_own_position_is_rewound_unless_the_source_always_wins() {
    assert_eq!(committed(&planned((25, "m"), Some((60, "", Lockstep)), NO_REWIND)), Some((25, "m")));
    for author in [Other, Unknown] {
        let plan = planned((40, ""), Some((60, "", author)), NO_REWIND);
        let kept =
            KeptOffset { partition: at("east.orders", 0), offset: 60, author, is_metadata_only: false };
        assert_eq!(plan, CommitPlan { kept: vec![kept], ..CommitPlan::default() });
        assert_eq!(committed(&planned((40, ""), Some((60, "", author)), SOURCE_WINS)), Some((40, "")));
    }
}

#[test]
fn a_renewal_does_not_claim_a_position_of_unknown_origin() {
    assert_eq!(committed(&planned((40, "m"), Some((40, "m", Lockstep)), NO_REWIND)), None);
    let renewed = |author| {
        let plan = planned((40, "m"), Some((40, "m", author)), RENEWS);
        (plan.commits.len(), plan.unclaimed.len())
    };
    assert_eq!([Lockstep, Unknown, Other].map(renewed), [(1, 0), (1, 1), (0, 0)]);
}

#[test]
fn the_legacy_mark_is_replaced_and_never_written() {
    let marked = |offset| Some((offset, LEGACY_MARK, Lockstep));
    assert_eq!(committed(&planned((40, "m"), marked(40), NO_REWIND)), Some((40, "m")));
    assert_eq!(committed(&planned((30, "m"), marked(40), NO_REWIND)), Some((30, "m")));
    assert_eq!(committed(&planned((40, LEGACY_MARK), None, NO_REWIND)), Some((40, "")));
}

#[test]
fn one_source_partition_may_have_several_mirrors() {
    let mirror =
        |topic: &str, log_end| MirrorRange { mirror: at(topic, 0), start_offset: 0, log_end: Some(log_end) };
    let mirrors = [(at("orders", 0), vec![mirror("a", 100), mirror("b", 30)])].into();
    let targets = targets(&offsets(&[("orders", 0, 40, "m")]), &mirrors);
    assert_eq!(targets, offsets(&[("a", 0, 40, "m"), ("b", 0, 30, "")]));
}

#[test]
fn a_group_without_positions_at_the_source_is_left_alone() {
    let at_destination = offsets(&[("east.orders", 0, 60, "")]);
    let targets = targets(&GroupOffsets::new(), &mirrors());
    assert_eq!(plan(&targets, &at_destination, SOURCE_WINS, |_, _| Lockstep), CommitPlan::default());
}

#[test]
fn keep_destination_leaves_only_another_clients_commit_behind() {
    let rules = Rules { policy: OffsetSyncPolicy::KeepDestination, ..RENEWS };
    let plan = planned((80, ""), Some((30, "", Other)), rules);
    assert_eq!((committed(&plan), plan.behind.len()), (None, 1));
    for author in [Lockstep, Unknown, Author::BeforeMirror, Author::SyncedBack] {
        assert_eq!(committed(&planned((80, ""), Some((30, "", author)), rules)), Some((80, "")));
    }
}

#[test]
fn a_position_that_was_synced_back_is_neither_renewed_nor_rewound() {
    for source in [30, 60] {
        assert_eq!(committed(&planned((source, ""), Some((60, "", Author::SyncedBack)), RENEWS)), None);
    }
}

#[test]
fn a_limit_shortens_only_a_move_forward() {
    let at = TopicPartition { topic: "orders".into(), partition: 0 };
    let offsets = |offset: Option<i64>| {
        GroupOffsets::from_iter(offset.map(|offset| (at.clone(), GroupOffset::new(offset, ""))))
    };
    for (found, limit, committed) in [
        (None, Some(0), Some(0)),
        (None, None, None),
        (Some(2), Some(5), Some(5)),
        (Some(7), Some(5), None),
        (Some(2), Some(10), Some(10)),
        (Some(20), Some(5), Some(10)),
    ] {
        let limits = [(at.clone(), offsets(limit).remove(&at))].into();
        let plan = CommitPlan { commits: offsets(Some(10)), ..CommitPlan::default() }
            .limited(&limits, &offsets(found));
        assert_eq!((plan.commits, plan.held.is_empty()), (offsets(committed), committed == Some(10)));
    }
}
