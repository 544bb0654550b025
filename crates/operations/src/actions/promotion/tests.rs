//! Tests the decision about a promotion on given facts.

use api_model::TopicOutcome;
use catalog::Action;
use catalog::MirrorStatus::{self, Active, Failed, Stopped};
use catalog::link_operation::OperationRequest;

use super::*;
use crate::actions::failback::tests::{Found, facts as reversal_facts};
use crate::actions::fixture::{self, TestLink, link_id, outcome};
use crate::actions::link_operation::Decision;
use actors::lifecycle::preflight::wave::Shared;

/// What the clusters say, apart from the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Sound,
    Down,
    WithoutAcl,
    WithUnknownLag,
}

fn admit(test: &TestLink, body: &PromoteLink) -> ApiResult<Option<Promotion>> {
    Promotion::admit(&test.catalog, test.link(), body, request::check_fields(body)?)
}

/// Returns the decision, and the names of the later facts that it has needed.
fn decide(
    test: &TestLink,
    body: &PromoteLink,
    source: Source,
    found: Found,
) -> (Decision, Vec<&'static str>) {
    let promotion = &admit(test, body).unwrap().expect("no repetition");
    let rest = &WithoutRegistryMirrors::new(&test.catalog, test.link(), Ok([].into()), 1).unwrap();
    let observed = rest.link.skipping(&promotion.skipped).unwrap();
    let promoted = &promotion.part_of(&observed);
    let mut snapshot = test.snapshot(source != Source::Down);
    if source == Source::WithUnknownLag {
        snapshot.mirrors.clear();
    }
    let mut facts = PromotionFacts {
        promotion,
        rest,
        promoted,
        back: body.reverse.then(|| ReverseLink::New(fixture::reverse_link())),
        observed,
        snapshot,
        shared: Shared::default(),
        clients: Default::default(),
        needs: Verdict::default(),
        history: None,
        block: None,
        reversal: None,
    };
    let mut needed = Vec::new();
    if facts.needs_block() {
        needed.push("block");
        let without_acl = promoted.mirrors.keys().filter(|_| source == Source::WithoutAcl).cloned().collect();
        facts.block = Some(BlockFacts { without_acl, obstacles: Vec::new() });
    }
    if let Some((scope, back)) = facts.needed_reversal() {
        needed.push("reversal");
        facts.reversal = Some(reversal_facts(test, scope, back, &[found]));
    }
    (facts.decide(), needed)
}

fn body(block_writes: bool, reverse: bool) -> PromoteLink {
    PromoteLink { block_writes: Some(block_writes), reverse, ..PromoteLink::default() }
}

#[test]
fn the_first_refusal_wins_and_spares_the_later_reads() {
    let both = &["block", "reversal"][..];
    let cases: [(MirrorStatus, _, _, _, _, &[&str]); 8] = [
        (Failed, Source::Down, Found::Busy, TopicOutcome::Failed, "mirror topic", &[]),
        (Active, Source::Down, Found::Busy, TopicOutcome::Failed, "the source topic cannot be read", &[]),
        (
            Active,
            Source::WithoutAcl,
            Found::Busy,
            TopicOutcome::Failed,
            "the source topic has no ACL",
            &["block"],
        ),
        (Active, Source::WithUnknownLag, Found::Busy, TopicOutcome::Failed, "the lag is above", &["block"]),
        (Active, Source::Sound, Found::Busy, TopicOutcome::Failed, "topic on east is not quiet", both),
        (Active, Source::Sound, Found::Equal, TopicOutcome::Reversed, "the topic on 'east' keeps", both),
        (Stopped, Source::Down, Found::Equal, TopicOutcome::Reversed, "the topic on 'east' keeps", both),
        (Stopped, Source::Sound, Found::Ahead(2), TopicOutcome::Failed, "the mirror has stopped, and", both),
    ];
    for (status, source, found, expected, start, expected_reads) in cases {
        let test = TestLink::with(&[("a", status)]);
        let (decision, reads) = decide(&test, &body(true, true), source, found);
        let row = test.row(decision.plan);
        let (found_outcome, message) = outcome(&row, "a");
        assert_eq!(
            (found_outcome, &reads[..]),
            (expected, expected_reads),
            "{status:?} {source:?}: {message}"
        );
        assert!(message.starts_with(start), "{message}");
        assert!(row.deletions.is_empty());
    }
}

#[test]
fn the_request_is_the_oldest_that_has_the_options() {
    let plain = || OperationRequest::Promote { blocks_writes: false, back: None };
    let back = Some(ReverseLink::New(fixture::reverse_link()));
    let wave = OperationRequest::Wave { topics: ["a".into()].into(), request: Box::new(plain()) };
    let skipping = OperationRequest::Skipping { topics: ["b".into()].into(), request: Box::new(plain()) };
    for (body, expected) in [
        (body(false, false), plain()),
        (body(true, true), OperationRequest::Promote { blocks_writes: true, back }),
        (
            PromoteLink { block_timeout_ms: Some(20_000), ..body(true, false) },
            OperationRequest::PromoteWithin { block_timeout_ms: 20_000, back: None },
        ),
        (PromoteLink { topics: Some(vec!["a".into()]), ..body(false, false) }, wave),
        (PromoteLink { skip_topics: vec!["b".into()], ..body(false, false) }, skipping),
        (PromoteLink { skip_topics: vec!["unknown".into()], ..body(false, false) }, plain()),
    ] {
        let test = TestLink::with(&[("a", Active), ("b", Stopped)]);
        let (Decision { plan, request }, _) = decide(&test, &body, Source::Sound, Found::Equal);
        assert_eq!((plan.refusal(), request), (None, expected));
    }
}

#[test]
fn a_running_promotion_is_repeated_only_by_the_same_request() {
    let mut test = TestLink::with(&[("a", Active)]);
    let request = OperationRequest::PromoteWithin { block_timeout_ms: 20_000, back: None };
    test.apply(Action::RequestOperation { link: link_id(), request });
    let within = |ms| PromoteLink { block_timeout_ms: Some(ms), ..body(true, false) };
    for (body, expected) in [
        (within(20_000), "repeats"),
        (body(true, false), "repeats"),
        (within(30_000), "does not have this block timeout"),
        (within(1), "must be between 15 seconds and 24 hours"),
        (body(false, false), "has a running promotion"),
        (PromoteLink { cancel: true, ..body(true, false) }, "set it alone"),
        (PromoteLink { back_link: Some("back".into()), ..body(true, false) }, "needs reverse"),
    ] {
        let verdict = match admit(&test, &body) {
            Ok(Some(_)) => "starts".to_owned(),
            Ok(None) => "repeats".to_owned(),
            Err(error) => error.message,
        };
        assert!(verdict.contains(expected), "{body:?}: {verdict}");
    }
}

#[test]
fn a_cancellation_names_the_stops_that_it_cannot_undo() {
    let test = TestLink::with(&[("a", Active), ("b", Stopped)]);
    let row = test.row(plan::cancellation(test.link()).plan);
    assert_eq!(
        ["a", "b"].map(|topic| outcome(&row, topic).0),
        [TopicOutcome::Unchanged, TopicOutcome::Stopped]
    );
    assert!(row.total.starts_with("The plan of the cancellation"), "{}", row.total);
}
