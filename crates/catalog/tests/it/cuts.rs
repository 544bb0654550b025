//! Tests the sealing of cuts, and the failover that lands on one.

use std::sync::Arc;

use catalog::command::{Move, NewLink};
use catalog::cuts::*;
use catalog::link_operation::OperationRequest;
use catalog::ordering::{Membership, MembershipUpdate};
use catalog::stop::StoppedPartition;
use catalog::transactions::Transactions;
use catalog::*;

use crate::support::*;

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 5, producer_epoch: 0 };
const TOPICS: [&str; 2] = ["a", "b"];
const CONSISTENT: Option<Verdict> = Some(Verdict::Consistent { as_of_ms: 7 });

/// A transactional link whose mirrors `a` and `b` are part of a sealed cut.
struct Case(Catalog);

fn seal(round: u64) -> Seal {
    let partition = SealedPartition { end: 10, left_out: vec![2..4, 6..8], ..Default::default() };
    let sealed = Arc::new(SealedTopic { partitions: vec![partition], ..Default::default() });
    let changed = TOPICS.map(|topic| (topic.into(), sealed.clone())).into();
    Seal { round, as_of_ms: 7, uncovered: Uncovered::default(), changed }
}

fn met(topic: &str) -> Action {
    Action::RecordTransactions { mirror: key(topic), producer: PRODUCER }
}

fn land() -> Action {
    Action::LandOnCut { link: new_link().id }
}

fn landed(topic: &str, problem: Option<&str>) -> Action {
    Action::MirrorLanded { mirror: key(topic), producer: PRODUCER, problem: problem.map(Into::into) }
}

impl Case {
    fn new() -> Self {
        Self::at_level(fleet::LEVEL)
    }

    fn at_level(level: u32) -> Self {
        let mut case = Self(founded(level, &["east", "west"]));
        let configs = [(Link::CONSISTENCY_KEY.into(), Link::TRANSACTIONAL.into())].into();
        case.ok(Action::CreateLink(NewLink { configs, ..new_link() }));
        case.ok(case.step(CutStep::Begin));
        for topic in TOPICS {
            case.add(topic);
            if case.link().tracks_transactions() {
                case.ok(met(topic));
            }
            case.hold(topic);
        }
        assert!(!case.link().has_cut());
        case.ok(case.step(CutStep::Seal(seal(1))));
        assert_eq!(case.0.cut_defect(case.link()), None);
        case
    }

    fn add(&mut self, topic: &str) {
        self.ok(Action::CreateMirror(new_mirror(topic, 1)));
        self.ok(Action::Assign {
            moves: vec![Move { mirror: key(topic), partition: 0, node: NODE, expected_epoch: None }],
        });
        self.ok(Action::MirrorReady {
            mirror: key(topic),
            destination_topic_id: TopicId([2; 16]),
            producer: PRODUCER,
        });
    }

    fn catch_up(&mut self, topic: &str) {
        let updates = vec![MembershipUpdate::of(&self.link().mirrors[topic], Membership::Member)];
        self.ok(Action::UpdateMemberships { link: new_link().id, updates });
    }

    fn hold(&mut self, topic: &str) {
        let staging_topic = format!("{STAGING_PREFIX}{topic}").into();
        let hold = Hold { topic: topic.into(), producer: Some(PRODUCER), partitions: 1, staging_topic };
        self.ok(self.step(CutStep::Hold(vec![hold])));
    }

    fn defect(&self) -> String {
        self.0.cut_defect(self.link()).unwrap_or_default()
    }

    fn link(&self) -> &Link {
        &self.0.links[&new_link().id]
    }

    fn step(&self, step: CutStep) -> Action {
        Action::AdvanceCuts { link: new_link().id, term: self.link().cuts.term, step }
    }

    fn setting(&self, key: &str, value: &str) -> Action {
        let (expected, mut configs) = (self.link().own_configs(), self.link().own_configs());
        configs.insert(key.into(), value.into());
        Action::AlterLinkConfigs { link: new_link().id, expected, configs }
    }

    #[track_caller]
    fn ok(&mut self, action: Action) {
        apply(&mut self.0, action).expect("the action is valid");
    }

    #[track_caller]
    fn refuses(&mut self, action: Action) {
        apply(&mut self.0, action).expect_err("the action is refused");
    }

    fn fail_over(&mut self) {
        self.ok(land());
        let reports: Vec<_> = self.link().held_mirrors().map(|mirror| landed(&mirror.name, None)).collect();
        reports.into_iter().for_each(|report| self.ok(report));
    }

    fn stop(&mut self, topic: &str, records_end: i64) {
        let assignment_epoch = self.link().mirrors[topic].manager_assignment().expect("an owner").epoch;
        let ends = vec![StoppedPartition { records_end, log_end: records_end, source_end: None }];
        self.ok(Action::MirrorStopped {
            mirror: key(topic),
            producer: PRODUCER,
            assignment_epoch,
            ends,
            remarks: vec![],
        });
    }

    #[track_caller]
    fn assert_inconsistent(&self, topic: &str, expected: &str) {
        let mirror = &self.link().mirrors[topic];
        let has_reason =
            matches!(&mirror.cut.verdict, Some(Verdict::Inconsistent(why)) if why.contains(expected));
        assert!(mirror.is_fenced() && has_reason, "{:?}", mirror.cut);
    }
}

#[test]
fn a_seal_needs_the_current_term_and_a_newer_round() {
    let mut case = Case::new();
    case.refuses(case.step(CutStep::Seal(seal(1))));
    let late = case.step(CutStep::Seal(seal(2)));
    case.ok(case.step(CutStep::Begin));
    case.refuses(late);
    case.ok(case.step(CutStep::Obstacle("why".into())));
    assert_eq!(case.0.cut_defect(case.link()), None, "the last cut stays valid");
    case.ok(case.step(CutStep::Seal(seal(1))));
    assert_eq!(case.link().cuts.obstacle, None);
}

#[test]
fn no_mirror_is_fenced_before_all_have_landed() {
    for start in
        [land(), Action::RequestOperation { link: new_link().id, request: OperationRequest::FailOver }]
    {
        let mut case = Case::new();
        case.ok(start);
        case.refuses(case.step(CutStep::Seal(seal(2))));
        case.refuses(Action::CancelPromotion { mirror: key("a") });
        for action in [landed("a", None), Action::FailOverMirror { mirror: key("b") }, land()] {
            case.ok(action);
            assert!(case.link().mirrors.values().all(|mirror| mirror.is_landing() && !mirror.is_fenced()));
        }
        case.ok(landed("b", None));
        TOPICS.iter().for_each(|topic| case.stop(topic, 10));
        assert!(case.link().mirrors.values().all(|mirror| mirror.cut.verdict == CONSISTENT));
        assert_eq!(case.link().mirrors["a"].left_out(0), [2..4, 6..8]);
    }
}

#[test]
fn the_problem_of_one_mirror_is_the_verdict_of_all() {
    let mut case = Case::new();
    [land(), landed("a", None), landed("b", Some("too slow"))].into_iter().for_each(|action| case.ok(action));
    case.assert_inconsistent("a", "too slow");
}

#[test]
fn a_fence_that_finds_another_end_withdraws_the_verdict() {
    let mut case = Case::new();
    case.fail_over();
    case.stop("a", 10);
    case.stop("b", 7);
    case.assert_inconsistent("a", "b[0] ends at offset 7");
    assert_eq!(case.link().mirrors["b"].left_out(0), [2..4, 6..7]);
}

#[test]
fn whatever_is_outside_the_cut_makes_the_failover_inconsistent() {
    let start = Case::new();
    let uncovered = Uncovered { topics: ["other".into()].into(), ..Default::default() };
    for (action, reason) in [
        (Action::PauseMirror { mirror: key("b") }, "'b' is paused"),
        (Action::FailOverMirror { mirror: key("b") }, "'b' has stopped on its own"),
        (Action::CreateMirror(new_mirror("c", 1)), "'c' has not caught up"),
        (Action::DeleteMirror { mirror: key("b") }, "mirrors or groups have changed"),
        (start.setting(Link::GROUP_FILTERS_KEY, "{}"), "groups have changed"),
        (start.step(CutStep::Seal(Seal { uncovered, ..seal(2) })), "topic 'other'"),
        (
            start.step(CutStep::Release { topics: TOPICS.map(Into::into).into(), reason: "full".into() }),
            "no cut: full",
        ),
    ] {
        let mut case = Case::new();
        case.ok(action);
        case.fail_over();
        case.assert_inconsistent("a", reason);
    }
}

#[test]
fn a_landing_withdraws_the_order_of_offsets_for_a_mirror_outside_the_cut() {
    let mut case = Case::new();
    let updates =
        case.link().mirrors.values().map(|mirror| MembershipUpdate::of(mirror, Membership::Member)).collect();
    case.ok(Action::UpdateMemberships { link: new_link().id, updates });
    case.ok(Action::PauseMirror { mirror: key("b") });
    case.ok(land());
    assert_eq!(
        TOPICS.map(|topic| case.link().mirrors[topic].ordering.membership),
        [Membership::Member, Membership::Outside]
    );
}

#[test]
fn the_failover_of_one_mirror_leaves_nothing_out() {
    let mut case = Case::new();
    case.ok(Action::FailOverMirror { mirror: key("a") });
    case.assert_inconsistent("a", PARTIAL_FAILOVER);
    assert!(case.link().mirrors["a"].left_out(0).is_empty());
}

#[test]
fn another_consistency_releases_the_mirrors_and_ends_a_landing() {
    let mut case = Case::new();
    case.ok(case.setting(Link::CONSISTENCY_KEY, Link::ORDERED));
    assert_eq!(case.link().held_mirrors().count(), 0);
    assert_eq!(apply(&mut case.0, land()), Ok(Outcome::Unchanged));
    let mut case = Case::new();
    case.ok(land());
    case.ok(case.setting(Link::CONSISTENCY_KEY, Link::ORDERED));
    case.assert_inconsistent("a", "changed during the failover");
}

#[test]
fn the_verdict_names_the_link_of_an_uncovered_topic_once_all_nodes_are_upgraded() {
    for (level, reason) in [
        (19, "transactions also write to topic 'clicks', which the link does not mirror in full"),
        (
            20,
            "read or write topic 'clicks', which link 'shared' mirrors, and topic 'x', which the link does not",
        ),
    ] {
        let mut case = Case::at_level(level);
        let mirror = MirrorTopic { source_topic: "clicks".into(), ..MirrorTopic::default() };
        let shared = Link {
            id: LinkId("shared".into()),
            name: "shared".into(),
            mirrors: [(mirror.name.clone(), Arc::new(mirror))].into_iter().collect(),
            ..case.link().clone()
        };
        case.0.links.insert(shared.id.clone(), Arc::new(shared));
        let uncovered = Uncovered { topics: ["clicks".into(), "x".into()].into(), ..Default::default() };
        case.ok(case.step(CutStep::Seal(Seal { uncovered, ..seal(2) })));
        assert!(!case.link().has_consistent_cut());
        case.fail_over();
        case.assert_inconsistent("a", reason);
    }
}

/// A failover stores the defect, so a fleet with a released node must derive what that node does.
#[test]
fn the_purge_of_a_foreign_key_join_is_no_defect_in_an_upgraded_fleet() {
    for (level, has_defect) in [(19, true), (20, false)] {
        let case = Case::at_level(level);
        let mut link = case.link().clone();
        let mirror = std::sync::Arc::make_mut(link.mirrors.get_mut(TOPICS[0]).expect("a mirror"));
        mirror.source_topic = "app-join-subscription-response-topic".into();
        mirror.configs.clear();
        mirror.partitions[0].lost = Some(catalog::LostOffsets { count: 3, last: 4, at_ms: 1 });
        assert_eq!(case.0.cut_defect(&link).is_some(), has_defect);
    }
}

#[test]
fn the_outcomes_of_a_seal_last_until_the_landing_has_ended() {
    let mut case = Case::new();
    let known = Arc::new(catalog::cuts::Outcomes { known_from: 1, ..Default::default() });
    let outcomes = [("a".into(), [(0, known.clone())].into())].into();
    let step = case.step(CutStep::SealWithOutcomes { seal: seal(2), outcomes, obstacle: None });
    case.ok(step.clone());
    case.refuses(step);
    case.ok(land());
    assert_eq!(case.link().mirrors["a"].cut_outcomes[&0], known);
    for topic in TOPICS {
        case.ok(landed(topic, None));
    }
    assert!(case.link().mirrors["a"].cut_outcomes.is_empty());
}

#[test]
fn a_mirror_without_transactions_stays_outside_the_cut_and_has_no_verdict() {
    let mut case = Case::new();
    case.add("plain");
    assert!(case.defect().contains("'plain' has not caught up"), "{}", case.defect());
    case.catch_up("plain");
    case.ok(case.step(CutStep::Unchecked(Some("plain".into()))));
    assert!(case.defect().contains("'plain' has not caught up"), "{}", case.defect());
    case.ok(case.step(CutStep::Unchecked(None)));
    case.fail_over();
    let verdicts = ["a", "plain"].map(|topic| case.link().mirrors[topic].cut.verdict.clone());
    assert_eq!(verdicts, [CONSISTENT, None]);
    assert_eq!(case.link().mirrors["plain"].ordering.membership, Membership::Member);
}

#[test]
fn only_a_mirror_that_has_caught_up_waits_at_its_first_transaction() {
    for (has_caught_up, expected) in [(true, Transactions::Awaited), (false, Transactions::Copied)] {
        let mut case = Case::new();
        case.add("c");
        if has_caught_up {
            case.catch_up("c");
        }
        let late = case.step(CutStep::Seal(seal(2)));
        case.ok(met("c"));
        case.refuses(late);
        assert_eq!(case.link().mirrors["c"].transactions, expected);
        assert_eq!(case.defect().contains("'c' has not joined"), !has_caught_up);
    }
}

#[test]
fn a_mirror_that_stops_waiting_without_a_cut_makes_the_failover_inconsistent() {
    let endings: [fn(&mut Case); 2] = [
        |case| case.ok(case.step(CutStep::Admit("why".into()))),
        |case| {
            case.hold("c");
            case.ok(case.step(CutStep::Release { topics: vec!["c".into()], reason: "why".into() }));
        },
    ];
    for end_wait in endings {
        let mut case = Case::new();
        case.add("c");
        case.catch_up("c");
        case.ok(met("c"));
        end_wait(&mut case);
        case.fail_over();
        case.assert_inconsistent("a", "'c' has not joined");
    }
}
