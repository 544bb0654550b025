//! Tests of the operations on a whole link, and of their write blocks.

use catalog::acls::{AclChange, AclState};
use catalog::command::{Move, NewLink, NewMirror};
use catalog::failback::{Failback, FailbackMode};
use catalog::history_skip::PaddingStep;
use catalog::link_operation::*;
use catalog::stop::StoppedPartition;
use catalog::write_blocks::BlockState::{self, *};
use catalog::write_blocks::{BlockChange, blocking_acl};
use catalog::*;

use crate::support::*;

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 5, producer_epoch: 0 };
const END: OperationStep = OperationStep::End { unmirrored: None };
const CUT_OVER: OperationRequest = OperationRequest::Promote { blocks_writes: true, back: None };

/// A catalog whose link creates mirrors automatically, and has the running mirrors `a` and `b`.
struct Case(Catalog);

fn back_link() -> NewLink {
    NewLink {
        id: LinkId("back".into()),
        name: "back".into(),
        destination: "east".into(),
        source: Some("west".into()),
        source_cluster_id: "id-west".into(),
        configs: [
            (Link::AUTO_CREATE_KEY.into(), "true".into()),
            (Link::AUTO_CREATE_FILTERS_KEY.into(), "{}".into()),
        ]
        .into(),
    }
}

fn back_key(topic: &str) -> MirrorKey {
    MirrorKey { link: back_link().id, topic: topic.into() }
}

fn reversal(topic: &str, end: i64) -> OperationStep {
    swap(topic, back_key(topic), end)
}

fn swap(topic: &str, mirror: MirrorKey, end: i64) -> OperationStep {
    let mirror = NewMirror { mirror, ..new_mirror(topic, 1) };
    let request = Failback {
        stopped: key(topic),
        producer: Some(PRODUCER),
        mode: FailbackMode::Reverse,
        topic_id: TopicId([1; 16]),
        ends: vec![end],
        mirror,
        is_paused: false,
    };
    OperationStep::Failback(vec![(topic.into(), ReverseMirror::Swap(Box::new(request), Default::default()))])
}

fn fence(topic: &str) -> Action {
    Action::FenceMirror { mirror: key(topic), producer: PRODUCER, requested_at_ms: 1 }
}

fn request(request: OperationRequest) -> Action {
    Action::RequestOperation { link: new_link().id, request }
}

fn step(number: u64, step: OperationStep) -> Action {
    Action::AdvanceOperation { link: new_link().id, number, step }
}

impl Case {
    fn new() -> Self {
        let mut case = Self(founded(fleet::LEVEL, &["east", "west"]));
        case.ok(Action::CreateLink(NewLink { configs: back_link().configs, ..new_link() }));
        for topic in ["a", "b"] {
            case.ok(Action::CreateMirror(new_mirror(topic, 1)));
            case.set_up(key(topic));
        }
        case
    }

    fn cut_over() -> Self {
        let mut case = Self::new();
        case.ok(request(CUT_OVER));
        case.move_blocks(Requested, Placed);
        case.ok(step(1, OperationStep::Release));
        for topic in ["a", "b"] {
            case.ok(fence(topic));
            case.stop(topic);
        }
        case.ok(step(1, END));
        case
    }

    /// Returns the case after a cut-over, with a failback as the running operation 2.
    fn failing_back() -> Self {
        let mut case = Self::cut_over();
        let topics = ["a", "b"].map(|topic| (topic.into(), TopicFailback::Reverse)).into();
        case.ok(request(OperationRequest::Failback { back: ReverseLink::New(back_link()), topics }));
        case
    }

    #[track_caller]
    fn ok(&mut self, action: Action) {
        assert_eq!(apply(&mut self.0, action), Ok(Outcome::Done));
    }

    #[track_caller]
    fn refused(&mut self, action: Action) {
        let before = self.0.clone();
        apply(&mut self.0, action).expect_err("refused");
        assert_eq!(self.0, before);
    }

    fn set_up(&mut self, mirror: MirrorKey) {
        self.ok(Action::Assign {
            moves: vec![Move { mirror: mirror.clone(), partition: 0, node: NODE, expected_epoch: None }],
        });
        self.ok(Action::MirrorReady { mirror, destination_topic_id: TopicId([2; 16]), producer: PRODUCER });
    }

    fn epoch(&self, topic: &str) -> u64 {
        self.link().mirrors[topic].manager_assignment().expect("assigned").epoch
    }

    fn stop(&mut self, topic: &str) {
        let ends = vec![StoppedPartition { records_end: 10, log_end: 10, source_end: Some(10) }];
        self.ok(Action::MirrorStopped {
            mirror: key(topic),
            producer: PRODUCER,
            assignment_epoch: self.epoch(topic),
            ends,
            remarks: vec![],
        });
    }

    fn fail(&mut self, topic: &str) {
        let failure =
            Failure { error: MirrorError::ForeignWrite, offset: 1, message: "foreign".into(), at_ms: 1 };
        self.ok(Action::FailPartition {
            mirror: key(topic),
            partition: 0,
            assignment_epoch: self.epoch(topic),
            failure,
        });
    }

    fn move_blocks(&mut self, from: BlockState, to: BlockState) {
        let changes = ["a", "b"].map(|topic| BlockChange { topic: topic.into(), from, to: Some(to) }).into();
        self.ok(Action::RecordWriteBlocks { cluster_id: "id-east".into(), changes });
    }

    fn blocks(&self) -> Vec<BlockState> {
        self.0.blocks_at("id-east").map(|(_, block)| block.state).collect()
    }

    fn link(&self) -> &Link {
        &self.0.links[&new_link().id]
    }

    fn states(&self) -> Vec<TopicState> {
        let operation = self.link().operations.latest.as_ref().expect("an operation");
        operation
            .topics
            .iter()
            .map(|(name, topic)| self.0.topic_state(self.link(), operation, name, topic))
            .collect()
    }

    fn set(&mut self, key: &str, value: &str) {
        let (expected, mut configs) = (self.link().own_configs(), self.link().own_configs());
        configs.insert(key.into(), value.into());
        self.ok(Action::AlterLinkConfigs { link: new_link().id, expected, configs });
    }
}

#[test]
fn a_failover_fences_all_mirrors_loses_the_unfinished_one_and_can_be_repeated() {
    let mut case = Case::new();
    case.fail("b");
    case.ok(Action::AutoCreateMirror(new_mirror("c", 1)));
    case.ok(request(OperationRequest::FailOver));
    assert!(case.link().mirrors.values().all(|mirror| mirror.is_fenced()));
    assert!(!case.0.was_mirror_deleted(&new_link().id, "c"));
    case.stop("a");
    assert_eq!(
        case.states(),
        [TopicState::Done, TopicState::Stopping, TopicState::Lost { had_topic: false }]
    );
    case.refused(step(1, END));
    case.stop("b");
    case.refused(step(2, END));
    case.ok(step(1, END));
    assert_eq!(apply(&mut case.0, request(OperationRequest::FailOver)), Ok(Outcome::Unchanged));

    case.set("metadata.max.age.ms", "1000");
    case.refused(Action::AutoCreateMirror(new_mirror("d", 1)));
    case.set(Link::AUTO_CREATE_KEY, "false");
    case.set(Link::AUTO_CREATE_KEY, "true");
    case.ok(Action::AutoCreateMirror(new_mirror("d", 1)));
    case.ok(request(OperationRequest::FailOver));
}

#[test]
fn no_mirror_stops_before_the_block_and_the_release() {
    let mut case = Case::new();
    case.ok(request(CUT_OVER));
    case.move_blocks(Requested, Intended);
    case.refused(step(1, OperationStep::Release));
    case.move_blocks(Intended, Placed);
    case.refused(fence("a"));
    case.ok(step(1, OperationStep::Release));
    case.ok(fence("a"));
    case.ok(request(OperationRequest::CancelPromotion));
    assert_eq!(case.blocks(), [Placed, Lifting], "the stopped topic stays blocked");
}

#[test]
fn one_failed_mirror_cancels_a_held_promotion_and_refuses_the_next() {
    let mut case = Case::new();
    case.ok(request(CUT_OVER));
    case.move_blocks(Requested, Intended);
    case.fail("b");
    assert_eq!(case.states(), [TopicState::Unchanged, TopicState::Failed("foreign".into())]);
    assert_eq!(case.blocks(), [Lifting; 2]);
    assert_eq!(case.link().mirrors["a"].status, MirrorStatus::Active);
    assert!(case.link().auto_creates_mirrors());
    case.refused(request(CUT_OVER));
}

#[test]
fn a_cancellation_deletes_no_acl_that_was_not_known_to_be_absent() {
    let mut case = Case::new();
    case.ok(request(CUT_OVER));
    case.ok(request(OperationRequest::CancelPromotion));
    assert!(case.0.write_blocks.is_empty());
}

#[test]
fn a_sync_with_a_stale_catalog_cannot_record_a_block() {
    let mut case = Case::new();
    case.ok(request(CUT_OVER));
    case.move_blocks(Requested, Intended);
    let copy = |topic: &str| {
        let changes = vec![AclChange {
            acl: blocking_acl(&topic.into()),
            expected: None,
            state: Some(AclState::Intended),
        }];
        Action::RecordAcls { link: new_link().id, as_of_ms: None, changes }
    };
    case.refused(copy("a"));
    case.ok(copy("other"));
}

#[test]
fn a_failback_unblocks_each_topic_that_it_takes_and_a_refused_topic_fails_alone() {
    let mut case = Case::failing_back();
    case.ok(step(2, reversal("a", 10)));
    case.ok(step(2, reversal("a", 10)));
    case.ok(step(2, reversal("b", 11)));
    assert!(matches!(case.states()[..], [TopicState::SettingUp, TopicState::Failed(_)]));
    assert_eq!(case.blocks(), [Lifting, Placed]);
    assert!(case.0.is_write_blocked(&back_key("a")) && !case.0.links[&back_link().id].auto_creates_mirrors());
    case.set_up(back_key("a"));
    case.ok(step(2, END));
    assert!(case.0.links[&back_link().id].auto_creates_mirrors());
    case.refused(request(OperationRequest::FailOver));
    let topics = [("b".into(), TopicFailback::Restore { ends: vec![11], lost: 1 })].into();
    case.ok(request(OperationRequest::Failback { back: ReverseLink::Existing(back_link().id), topics }));
    assert_eq!(case.states(), [TopicState::FailbackDue]);
}

#[test]
fn a_partition_is_emptied_only_on_request_and_after_the_latest_fence() {
    let empty = |topic: &str, diverged: &[(u32, i64)]| {
        let OperationStep::Failback(mut mirrors) = reversal(topic, 12) else { unreachable!("a failback") };
        let (name, ReverseMirror::Swap(request, offsets)) = mirrors.remove(0) else { unreachable!("a swap") };
        let mirror = ReverseMirror::Empty(request, diverged.iter().copied().collect(), offsets);
        step(2, OperationStep::Failback(vec![(name, mirror)]))
    };
    let method = TopicFailback::Empty { ends: vec![12], lost: 2, emptied: [0].into() };
    let failback = OperationRequest::Failback {
        back: ReverseLink::New(back_link()),
        topics: [("a".into(), method)].into(),
    };
    let skipping = request(OperationRequest::Skipping { topics: [].into(), request: Box::new(failback) });
    assert_eq!([skipping.level(), empty("a", &[]).level()], [22, 22]);

    let mut case = Case::failing_back();
    case.ok(empty("a", &[(0, 10)]));
    case.ok(empty("b", &[]));
    assert!(matches!(case.states()[..], [TopicState::SettingUp, TopicState::Failed(_)]));
    let round = case.0.mirror(&back_key("a")).unwrap().existing_topic().unwrap().round;
    let pad = |step| Action::AdvancePadding { mirror: back_key("a"), round, step };
    let fence = |producer_epoch| FillIdentity { producer_id: 9, producer_epoch };
    let begin = |epoch| pad(PaddingStep::Begin { fence: fence(epoch), partitions: [0].into() });
    let end = |epoch| pad(PaddingStep::End { fence: Some(fence(epoch)), records_ends: [(0, 11)].into() });
    let ready = Action::MirrorReady {
        mirror: back_key("a"),
        destination_topic_id: TopicId([1; 16]),
        producer: PRODUCER,
    };
    case.ok(begin(1));
    case.refused(begin(2));
    case.ok(begin(3));
    case.refused(end(1));
    case.refused(ready.clone());
    case.ok(end(3));
    assert_eq!(case.0.mirror(&back_key("a")).unwrap().start_offset(0), 0);
    case.ok(ready);
    case.refused(begin(5));
    let mirror = case.0.mirror(&back_key("a")).unwrap();
    assert_eq!(mirror.partitions[0].prefix, Some(Prefix { log_start: 12, settled: false }));
    assert_eq!(mirror.skipped_records_end(0, 12), 11);
}

#[test]
fn a_failover_of_the_reverse_link_ends_the_failback_and_names_its_topics() {
    let mut case = Case::failing_back();
    case.ok(Action::RequestOperation { link: back_link().id, request: OperationRequest::FailOver });
    case.refused(step(2, reversal("a", 10)));
    let failover = case.0.links[&back_link().id].running_operation().unwrap();
    assert_eq!(failover.topics["a"].state, TopicState::Lost { had_topic: true });
    assert_eq!(case.blocks(), [Lifting; 2], "the clients now return to these topics");
}

#[test]
fn a_block_timeout_cancels_a_promotion_only_while_no_stop_is_final() {
    let limited = request(OperationRequest::PromoteWithin { block_timeout_ms: 30_000, back: None });
    let expire = step(1, OperationStep::ExpireBlock);
    for steps in 0..3 {
        let mut case = Case::new();
        case.ok(limited.clone());
        case.move_blocks(Requested, Placed);
        let at_ms = case.link().block_deadline_ms().expect("a deadline");
        [step(1, OperationStep::Release), fence("a")]
            .into_iter()
            .take(steps)
            .for_each(|action| case.ok(action));
        case.0.apply(catalog::Command { at_ms: at_ms - 1, action: expire.clone() }).expect_err("too early");
        let is_cancelled = case.0.apply(catalog::Command { at_ms, action: expire.clone() }).is_ok();
        assert_eq!(is_cancelled, steps < 2);
        assert_eq!(case.blocks(), [if is_cancelled { BlockState::Lifting } else { Placed }; 2]);
        assert_eq!(case.link().mirrors["b"].stop.is_none(), is_cancelled);
        assert_eq!(case.link().auto_creates_mirrors(), is_cancelled);
    }
}

#[test]
fn a_failover_ends_a_promotion_whose_reversal_waits_for_the_source() {
    let mut case = Case::new();
    case.ok(request(OperationRequest::Promote {
        blocks_writes: false,
        back: Some(ReverseLink::New(back_link())),
    }));
    case.ok(step(1, OperationStep::Release));
    for topic in ["a", "b"] {
        case.ok(fence(topic));
        case.stop(topic);
    }
    case.ok(step(1, reversal("a", 10)));
    assert_eq!(case.states(), [TopicState::SettingUp, TopicState::FailbackDue]);
    case.ok(request(OperationRequest::FailOver));
    case.ok(step(2, END));
    assert_eq!(case.states(), [TopicState::Done, TopicState::Done]);
}

mod unfinished_steps {
    use catalog::unfinished::{Owed, TOPIC_BYTES_MAX, Unfinished};

    use super::*;

    fn record(case: &Case, refusal: &str) -> Action {
        let steps = Unfinished { configs: Some(Owed::refused([].into(), refusal)), ..Unfinished::default() };
        Action::RecordUnfinished {
            mirror: key("a"),
            producer: PRODUCER,
            assignment_epoch: case.epoch("a"),
            steps,
        }
    }

    fn promoting() -> Case {
        let mut case = Case::new();
        case.refused(record(&case, "refused"));
        case.ok(Action::PromoteMirror { mirror: key("a") });
        case.refused(record(&case, &"x".repeat(TOPIC_BYTES_MAX)));
        case.ok(record(&case, "refused"));
        assert_eq!(case.0.unfinished_stops(&new_link().id).count(), 0);
        case
    }

    #[test]
    fn a_cancelled_promotion_owes_nothing() {
        let mut case = promoting();
        case.ok(Action::CancelPromotion { mirror: key("a") });
        assert_eq!(case.0.unfinished_stop(&key("a")), None);
    }

    #[test]
    fn only_a_repaired_group_leaves_the_risk_of_missing_offsets() {
        use catalog::risks::{ObservedRisk, RiskChange, RiskKind};

        let kind = RiskKind::GroupWithoutOffset;
        for (repaired, left) in [(&[][..], Some(2)), (&["one", "other"], Some(1)), (&["one", "two"], None)] {
            let mut case = promoting();
            let risk = ObservedRisk { groups: ["one", "two"].iter().collect(), ..ObservedRisk::new("lack") };
            let change = RiskChange::of_mirror(case.0.mirror(&key("a")).expect("a mirror"), kind, Some(risk));
            case.ok(Action::RecordRisks { link: new_link().id, changes: vec![change] });
            case.ok(fence("a"));
            case.stop("a");
            case.ok(Action::AdvanceUnfinished {
                mirror: key("a"),
                revision: case.0.unfinished_stop(&key("a")).expect("a record").revision,
                steps: Unfinished::default(),
                repaired_groups: repaired.iter().map(ToString::to_string).collect(),
            });
            let risk = case.0.mirror(&key("a")).expect("a mirror").risks.get(&kind);
            assert_eq!(risk.map(|risk| risk.observed.groups.count), left, "{repaired:?}");
        }
    }

    #[test]
    fn a_retry_makes_refused_steps_pending_and_outdates_earlier_attempts() {
        let mut case = promoting();
        case.ok(fence("a"));
        case.stop("a");
        let stored = |case: &Case| case.0.unfinished_stop(&key("a")).expect("a record").clone();
        let finish = |revision| Action::AdvanceUnfinished {
            mirror: key("a"),
            revision,
            steps: Unfinished::default(),
            repaired_groups: Vec::new(),
        };
        let before = stored(&case);
        case.ok(Action::RetryUnfinished { link: new_link().id, topic: None });
        assert!(stored(&case).steps.has_pending());
        case.refused(finish(before.revision));
        case.ok(finish(stored(&case).revision));
        assert_eq!(case.0.unfinished_stop(&key("a")), None);
    }
}

fn wave(topic: &str, promotion: OperationRequest) -> Action {
    request(OperationRequest::Wave { topics: [topic.into()].into(), request: Box::new(promotion) })
}

#[test]
fn a_wave_leaves_the_rest_running_and_is_never_taken_for_the_whole_link() {
    let mut case = Case::new();
    case.refused(wave("missing", CUT_OVER));
    case.refused(wave("a", OperationRequest::FailOver));
    case.ok(wave("a", CUT_OVER));
    assert_eq!(case.blocks(), [Requested]);
    assert!(case.link().mirrors["b"].stop.is_none() && case.link().auto_creates_mirrors());
    assert_eq!(apply(&mut case.0, wave("a", CUT_OVER)), Ok(Outcome::Unchanged));
    case.refused(wave("b", CUT_OVER));
    case.refused(request(CUT_OVER));
    case.fail("b");
    assert!(case.link().holds_promotion("a"), "a failure outside the wave has cancelled it");
    case.ok(request(OperationRequest::CancelPromotion));
    assert!(case.blocks().is_empty() && case.link().mirrors["a"].stop.is_none());

    let mut case = Case::new();
    case.ok(request(CUT_OVER));
    case.refused(wave("a", CUT_OVER));
}

#[test]
fn auto_create_changes_direction_only_with_the_whole_link() {
    let mut case = Case::new();
    let reverse = |back| OperationRequest::Promote { blocks_writes: false, back: Some(back) };
    let existing = || ReverseLink::Existing(back_link().id);
    for (number, topic, back) in [(1, "a", ReverseLink::New(back_link())), (2, "b", existing())] {
        case.ok(wave(topic, reverse(back)));
        case.ok(step(number, OperationStep::Release));
        case.ok(fence(topic));
        case.stop(topic);
        case.ok(step(number, reversal(topic, 10)));
        case.set_up(back_key(topic));
        case.ok(step(number, END));
        assert_eq!(apply(&mut case.0, wave(topic, reverse(existing()))), Ok(Outcome::Unchanged));
        assert!(case.link().auto_creates_mirrors() && !case.0.links[&back_link().id].auto_creates_mirrors());
    }
    case.ok(request(reverse(existing())));
    case.ok(step(3, OperationStep::Release));
    case.ok(step(3, END));
    assert!(!case.link().auto_creates_mirrors() && case.0.links[&back_link().id].auto_creates_mirrors());
}

#[test]
fn a_wave_is_refused_only_if_it_splits_the_topics_of_a_transaction() {
    let mut case = Case::new();
    for (topic, mirror) in case.link().mirrors.clone() {
        case.ok(Action::RecordTransactions {
            mirror: key(&topic),
            producer: mirror.producer.expect("set up"),
        });
    }
    apply(&mut case.0.clone(), wave("a", CUT_OVER)).expect("the topics have separate transactions");
    let mut companions = transactions::Companions::default();
    companions.join(&["a".into(), "b".into()]);
    let (link, term) = (new_link().id, case.link().cuts.term);
    case.ok(Action::AdvanceCuts { link, term, step: cuts::CutStep::Join(companions) });
    let refusal = apply(&mut case.0, wave("a", CUT_OVER)).expect_err("refused").to_string();
    assert!(refusal.contains("belong together: 'a', 'b'"), "{refusal}");
}

#[test]
fn a_skipped_topic_fails_no_operation_and_stays_on_its_link() {
    let skipping = |topic: &str, inner| {
        request(OperationRequest::Skipping { topics: [topic.into()].into(), request: Box::new(inner) })
    };
    let promote = || OperationRequest::Promote { blocks_writes: false, back: None };
    for (unmirrored, has_failed) in [(&["taken"][..], false), (&["new", "taken"], true)] {
        let mut case = Case::new();
        case.refused(skipping("a", promote()));
        case.ok(skipping("taken", promote()));
        case.ok(step(1, OperationStep::Release));
        for topic in ["a", "b"] {
            case.ok(fence(topic));
            case.stop(topic);
        }
        case.ok(step(1, OperationStep::End { unmirrored: Some(unmirrored.iter().collect()) }));
        assert_eq!(case.link().operations.latest.as_ref().expect("ended").has_failed(), has_failed);

        let topics = [("a".into(), TopicFailback::Reverse)].into();
        let failback = OperationRequest::Failback { back: ReverseLink::New(back_link()), topics };
        case.refused(request(failback.clone()));
        case.ok(skipping("b", failback));
        assert_eq!(case.link().mirrors["b"].status, MirrorStatus::Stopped);
        assert!(!case.link().running_operation().expect("running").skipped.contains("taken"));
    }
}

impl Case {
    /// Returns the case after a cut-over, with a revert of `topics` as the running operation 2.
    fn reverting(topics: &[&str]) -> Self {
        let mut case = Self::cut_over();
        let methods = topics.iter().map(|topic| ((*topic).into(), TopicFailback::Reverse)).collect();
        case.ok(request(OperationRequest::Revert { topics: methods, prepares: false }));
        for topic in topics {
            case.ok(step(2, swap(topic, key(topic), 10)));
        }
        case
    }
}

#[test]
fn a_revert_lifts_the_block_and_resumes_auto_create_last() {
    let mut case = Case::reverting(&["a", "b"]);
    case.set_up(key("a"));
    case.refused(step(2, END));
    case.set_up(key("b"));
    assert_eq!(case.blocks(), [Placed, Placed]);
    assert!(!case.link().auto_creates_mirrors());
    case.ok(step(2, END));
    assert_eq!(case.blocks(), [Lifting, Lifting]);
    assert!(case.link().auto_creates_mirrors());
    assert_eq!(case.link().mirrors["a"].adopted_end(0), 10);
    assert_eq!(case.link().mirrors["a"].former_source, None);
}

#[test]
fn a_topic_that_is_not_reverted_stays_stopped_and_blocked() {
    let mut failed = Case::reverting(&["a", "b"]);
    let failure =
        Failure { error: MirrorError::DestinationLogDiverged, offset: 0, message: "grown".into(), at_ms: 1 };
    failed.ok(Action::FailMirror { mirror: key("b"), failure });
    assert!(failed.link().running_operation().expect("running").has_failed());
    for mut case in [Case::reverting(&["a"]), failed] {
        case.set_up(key("a"));
        case.ok(step(2, END));
        assert_eq!(case.blocks(), [Lifting, Placed]);
        assert_eq!(case.link().mirrors["b"].status, MirrorStatus::Stopped);
        assert!(!case.link().auto_creates_mirrors());
    }
}

#[test]
fn a_failover_interrupts_a_revert_and_keeps_every_mirror() {
    let mut case = Case::reverting(&["a", "b"]);
    case.set_up(key("a"));
    case.ok(request(OperationRequest::FailOver));
    assert_eq!(case.link().mirrors["a"].status, MirrorStatus::PendingStopped);
    assert_eq!(case.link().mirrors["b"].status, MirrorStatus::Stopped);
    assert_eq!(case.blocks(), [Placed, Placed]);
}

#[test]
fn neither_a_running_mirror_nor_the_source_of_a_failback_is_reverted() {
    let topics = [("a".into(), TopicFailback::Reverse)].into();
    Case::new().refused(request(OperationRequest::Revert { topics, prepares: false }));
    let mut case = Case::failing_back();
    case.ok(step(2, reversal("a", 10)));
    let check = |topic: &str| case.0.check_revert(case.link(), &case.link().mirrors[topic]).is_ok();
    assert_eq!(["a", "b"].map(check), [false, true]);
}

#[test]
fn only_the_source_of_stopped_links_can_be_replaced() {
    let replace = |name: &str, id: &str| Action::ReplaceCluster {
        name: name.into(),
        expected_id: format!("id-{name}").into(),
        cluster_id: id.into(),
    };
    Case::new().refused(replace("east", "new"));
    let mut case = Case::cut_over();
    let copied =
        AclChange { acl: blocking_acl(&"other".into()), expected: None, state: Some(AclState::Written) };
    case.ok(Action::RecordAcls { link: new_link().id, as_of_ms: None, changes: vec![copied] });
    case.refused(replace("west", "new"));
    case.refused(replace("east", "id-west"));
    case.ok(replace("east", "new"));
    assert_eq!(&*case.link().source_cluster_id, "new");
    assert!(case.0.write_blocks.is_empty());
    assert!(case.0.acls.is_empty(), "the sync would delete the ACL that the new cluster lacks");
}

#[test]
fn a_recovery_record_has_the_stop_of_an_unfinished_revert() {
    let record =
        |case: Case| recovery::LinkRecord::of(&case.0, case.link(), |_, _| true, &mut Default::default());
    assert_eq!(record(Case::reverting(&["a"])), record(Case::cut_over()));
}

#[test]
fn a_revert_names_a_topic_whose_source_is_deleted_meanwhile() {
    let mut case = Case::reverting(&["a"]);
    case.ok(Action::AdvanceDeletion {
        mirror: key("a"),
        source_topic_id: new_mirror("a", 1).source_topic_id,
        producer: None,
        step: catalog::deleted_topics::DeletionStep::Retire { is_routine: true, has_successor: false },
    });
    let topic = &case.link().running_operation().expect("running").topics["a"];
    assert!(matches!(topic.state, TopicState::Failed(_)), "{topic:?}");
}

#[test]
fn a_promotion_before_a_failover_stays_out_of_its_revert_and_of_a_repetition() {
    let has_migrated = |case: &Case| case.link().has_migrated(&case.link().mirrors["a"]);
    let mut case = Case::cut_over();
    assert!(!has_migrated(&case));
    case.ok(request(OperationRequest::FailOver));
    case.ok(step(2, END));
    assert!(has_migrated(&case));
    let revert = Box::new(OperationRequest::Revert { topics: [].into(), prepares: false });
    case.ok(request(OperationRequest::Skipping { topics: ["a".into(), "b".into()].into(), request: revert }));
    case.ok(step(3, END));
    assert!(has_migrated(&case));
    assert!(case.link().auto_creates_mirrors());
    assert_eq!(case.blocks(), [Placed, Placed]);
}

fn block_quiet_sources() -> Action {
    Action::BlockQuietSources { link: new_link().id, topics: vec!["a".into(), "b".into()] }
}

#[test]
fn a_late_block_refuses_nobody_at_first_and_precedes_the_release() {
    let mut case = Case::new();
    case.ok(request(OperationRequest::PromoteWhenQuiet { back: None }));
    assert_eq!(case.blocks(), []);
    case.refused(step(1, OperationStep::Release));
    case.ok(block_quiet_sources());
    case.refused(step(1, OperationStep::Release));
    case.move_blocks(Requested, Placed);
    case.ok(step(1, OperationStep::Release));
    case.ok(fence("a"));
}

#[test]
fn a_single_promotion_waits_for_its_late_block_and_a_cancellation_lifts_it() {
    let mut case = Case::new();
    case.ok(Action::PromoteAndBlock { mirror: key("a"), reversal: None });
    case.refused(fence("a"));
    case.ok(block_quiet_sources());
    case.refused(fence("a"));
    case.move_blocks(Requested, Placed);
    case.ok(Action::CancelPromotion { mirror: key("a") });
    assert_eq!(case.blocks(), [Lifting]);
    assert_eq!(apply(&mut case.0, block_quiet_sources()), Ok(Outcome::Unchanged));
    case.ok(Action::PromoteMirror { mirror: key("a") });
    case.ok(fence("a"));
}
