//! Tests the readings of a group that reads the topic `in` and writes the topic `out`.

use catalog::MirrorStatus;
use catalog::ordering::Membership::{self, Joining, Member, Outside};
use catalog::stop::{Stop, StopKind, StoppedPartition};
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::fixture::{self, HERE, owned_by};

use super::readings::{COMPACTION_WINDOW, PENDING_MAX};
use super::*;

struct Case {
    link: Link,
    readings: Readings,
    now: Instant,
}

impl Case {
    fn new(out: Membership) -> Self {
        let mut link = fixture::link(&["in", "out"].map(|name| (name, vec![owned_by(HERE, false)])));
        for (mirror, membership) in link.mirrors.values_mut().zip([Member, out]) {
            Arc::make_mut(mirror).ordering.membership = membership;
        }
        Self { link, readings: Readings::default(), now: Instant::now() }
    }

    fn out(&mut self) -> &mut MirrorTopic {
        Arc::make_mut(self.link.mirrors.get_mut("out").unwrap())
    }

    /// Runs a round with these ends of `out`, which are empty if unknown. Returns the released offset and the membership.
    fn round(&mut self, offset: i64, source: &[i64], mirror: &[i64]) -> (Option<i64>, Membership) {
        self.now += Duration::from_secs(1);
        let at = TopicPartition { topic: "in".into(), partition: 0 };
        let positions = &[("app".into(), [(at.clone(), GroupOffset::new(offset, ""))].into())].into();
        let [source_ends, mirror_ends] = [source, mirror].map(|out| {
            let all = [("in".into(), vec![1_000]), ("out".into(), out.to_vec())];
            all.into_iter().filter(|(_, ends)| !ends.is_empty()).collect()
        });
        let (started_at, ended_at) = (self.now, self.now);
        let seen =
            Observation { started_at, positions, link: &self.link, source_ends, mirror_ends, ended_at };
        self.readings.follow_rewinds(positions, true);
        let updates = self.readings.advance(&seen, &["in", "out"].into());
        self.link.update_memberships(updates);
        (self.readings.released.get("app").map(|offsets| offsets[&at].offset), self.out().ordering.membership)
    }
}

#[test]
fn an_offset_waits_for_the_results_in_another_topic() {
    let mut case = Case::new(Member);
    assert_eq!(case.round(1, &[10], &[9]).0, None);
    assert_eq!(case.round(2, &[20], &[19]).0, Some(1));
    assert_eq!(case.readings.waits_for.as_deref(), Some("out"));
    assert_eq!(case.round(3, &[30], &[30]).0, Some(3));
}

#[test]
fn an_unknown_end_or_a_missing_partition_holds_the_offsets() {
    let mut case = Case::new(Member);
    assert_eq!(case.round(1, &[], &[10]).0, None);
    assert_eq!(case.round(2, &[10], &[]).0, None);
    assert_eq!(case.round(3, &[10, 1], &[10]).0, Some(2));
}

#[test]
fn offsets_advance_under_a_lag_of_many_rounds() {
    let (mut case, lag) = (Case::new(Member), 5 * PENDING_MAX as i64);
    for offset in 1..300 {
        let released = case.round(offset, &[offset + lag], &[offset]).0.unwrap_or(0);
        assert!((offset - 2 * lag..=(offset - lag).max(0)).contains(&released), "{released} at {offset}");
    }
}

#[test]
fn a_new_mirror_is_a_member_only_once_it_has_the_results_that_it_did_not_hold_back() {
    let mut case = Case::new(Outside);
    assert_eq!(case.round(1, &[10], &[0]), (Some(1), Outside));
    assert_eq!(case.round(2, &[20], &[10]), (Some(2), Joining));
    assert_eq!(case.round(3, &[30], &[19]), (Some(2), Joining));
    assert_eq!(case.round(4, &[40], &[30]), (Some(3), Member));
}

#[test]
fn a_first_copy_of_a_growing_topic_delays_no_offset() {
    let mut case = Case::new(Outside);
    for second in 0..700 {
        let source_end = 600 + second;
        let released = case.round(second, &[source_end], &[(2 * second).min(source_end - 1)]).0;
        assert!(released >= Some(second - 5), "{released:?} after {second} s");
    }
    assert_eq!(case.out().ordering.membership, Member);
}

#[test]
fn a_mirror_with_a_constant_lag_becomes_a_member() {
    let mut case = Case::new(Outside);
    for second in 0..100 {
        case.round(second, &[second + 20], &[second]);
    }
    assert_eq!(case.out().ordering.membership, Member);
}

#[test]
fn a_reading_from_before_a_skip_admits_no_member() {
    let mut case = Case::new(Joining);
    case.round(1, &[10], &[0]);
    case.out().ordering.revision += 1;
    assert_eq!(case.round(2, &[20], &[10]), (Some(1), Joining));
}

#[test]
fn an_expired_range_holds_no_offsets_until_it_is_filled() {
    const END: i64 = 3_000_100;
    let mut case = Case::new(Joining);
    case.out().partitions[0].lost =
        Some(catalog::LostOffsets { count: 2_999_990, last: 2_999_999, at_ms: 0 });
    assert_eq!(case.round(1, &[END], &[10]), (None, Outside));
    assert_eq!(case.round(2, &[END], &[20]), (Some(2), Outside));
    assert_eq!(case.round(3, &[END], &[END]), (Some(3), Joining));
    assert_eq!(case.round(4, &[END + 1], &[END]), (Some(3), Joining));
}

#[test]
fn a_paused_mirror_holds_the_offsets_until_the_catalog_has_withdrawn_the_promise() {
    let mut case = Case::new(Member);
    case.out().status = MirrorStatus::Paused;
    assert!(!are_memberships_settled(&case.link, &["in"].into()));
    assert_eq!(case.round(1, &[10], &[0]), (None, Outside));
    assert_eq!(case.round(2, &[20], &[0]), (Some(2), Outside));
    assert!(are_memberships_settled(&case.link, &["in"].into()));
}

fn with_promoted_output(is_wave: bool) -> Case {
    let mut case = Case::new(Member);
    case.out().status = MirrorStatus::Stopped;
    case.out().stop = Some(Stop {
        kind: StopKind::Promote,
        requested_at_ms: 1,
        before: MirrorStatus::Active,
        fenced_at_ms: Some(1),
        ends: vec![StoppedPartition { records_end: 10, log_end: 11, source_end: Some(10) }],
        remarks: Vec::new(),
        reversal: None,
        is_wave,
    });
    case
}

#[test]
fn a_wave_stays_a_member_while_its_source_elects_a_leader() {
    let mut case = with_promoted_output(true);
    assert_eq!(case.round(1, &[], &[10]), (None, Member));
    assert_eq!(case.round(2, &[10], &[10]), (Some(2), Member));
    assert_eq!(case.round(3, &[], &[10]), (Some(2), Member));
    case.now += Duration::from_secs(60);
    assert_eq!(case.round(4, &[], &[10]), (Some(2), Outside));
}

#[test]
fn the_records_that_clients_write_to_a_stopped_mirror_do_not_count() {
    let mut case = with_promoted_output(false);
    assert_eq!(case.round(1, &[10], &[99]), (Some(1), Member));
    assert_eq!(case.round(2, &[11], &[99]), (Some(1), Outside));
}

#[test]
fn a_reading_expires_only_if_a_compacted_mirror_is_late() {
    for (policy, released) in [("compact", None), ("delete", Some(1))] {
        let mut case = Case::new(Member);
        case.out().configs.insert("cleanup.policy".into(), policy.into());
        case.round(1, &[10], &[0]);
        case.now += COMPACTION_WINDOW;
        assert_eq!(case.round(2, &[20], &[10]).0, released);
    }
}

#[test]
fn a_rewound_group_does_not_get_its_old_offset_back() {
    let mut case = Case::new(Member);
    case.round(50, &[10], &[10]);
    case.round(60, &[20], &[10]);
    assert_eq!(case.round(5, &[30], &[10]).0, Some(5));
    assert_eq!(case.round(40, &[40], &[20]).0, Some(5));
}

#[test]
fn a_released_offset_does_not_pass_the_cut() {
    let sealed = catalog::cuts::SealedOffset { offset: 5, metadata: "cut".into() };
    let cut = SealedTopic { offsets: [("app".into(), [(0, sealed)].into())].into(), ..Default::default() };
    let limit = |offset, group| within_cut(Some(&GroupOffset::new(offset, "")), &cut, Some(group), 0);
    assert_eq!(limit(9, "app"), Some(GroupOffset::new(5, "cut")));
    assert_eq!(limit(3, "app"), Some(GroupOffset::new(3, "")));
    assert_eq!(limit(9, "other"), None);
}

#[test]
fn the_offsets_keep_ageing_while_the_commit_of_one_group_fails() {
    let (mut ordered, mut found, then) = (OrderedOffsets::default(), Findings::default(), Instant::now());
    ordered.confirm(then);
    ordered.report_age(&mut found);
    ordered.confirm(then + Duration::from_secs(1));
    found.problems.push(Problem::of_group(ProblemKind::NotAuthorized, "app", "grant READ"));
    ordered.report_age(&mut found);
    assert_eq!(found.states.synced_at, Some(then));
}

#[test]
fn a_transaction_explains_a_wait_only_if_the_mirrors_have_everything_before_it() {
    let mut case = Case::new(Member);
    case.round(1, &[10], &[4]);
    let seen = Observation {
        started_at: case.now,
        positions: &Positions::new(),
        link: &case.link,
        source_ends: TopicEnds::new(),
        mirror_ends: [("in".into(), vec![1_000]), ("out".into(), vec![4])].into(),
        ended_at: case.now,
    };
    let explains =
        |stable| case.readings.awaits_only_transactions(&seen, &[("out".into(), vec![stable])].into());
    assert_eq!([4, 5, 10].map(explains), [true, false, false]);
    assert!(!case.readings.awaits_only_transactions(&seen, &TopicEnds::new()));
}
