//! Tests the decision about a revert.

use api_model::RevertLink;
use catalog::MirrorStatus::{Active, Stopped};
use catalog::link_operation::{OperationRequest, TopicFailback};

use super::Found::{Ahead, Busy, Equal};
use super::*;
use crate::actions::failback::revert::Revert;
use crate::actions::fixture::link_id;
use crate::error::ApiResult;

/// Decides about a link with the stopped mirrors `a` and `b`, and a running one.
fn decide(body: &RevertLink, validate_only: bool, found: &[Found]) -> ApiResult<Decision> {
    let test = TestLink::with(&[("a", Stopped), ("b", Stopped), ("running", Active)]);
    let revert = Revert::admit(&test.catalog, test.link(), body, validate_only)?.expect("no repetition");
    assert!(revert.needs_facts());
    let facts = facts(&test, revert.scope(), &ReverseLink::Existing(link_id()), found);
    revert.decide(Some(facts)).map(|(decision, _)| decision)
}

#[test]
fn records_are_deleted_only_with_consent_and_a_refusal_goes_first() {
    let plain = RevertLink::default;
    let exported = || RevertLink { counted_offsets: [("a".to_owned(), vec![COUNTED])].into(), ..plain() };
    let only = |glob: &str| RevertLink { topics: vec![glob.into()], ..plain() };
    for (body, validate_only, found, expected) in [
        (plain(), false, [Equal, Ahead(0)], "starts"),
        (plain(), false, [Ahead(2), Equal], "2 offsets of topic 'a' that only cluster 'west' holds"),
        (plain(), true, [Ahead(2), Equal], "starts"),
        (RevertLink { discard: true, ..plain() }, false, [Ahead(2), Equal], "starts"),
        (exported(), false, [Ahead(2), Equal], "starts"),
        (exported(), false, [Ahead(3), Equal], "they have changed since they were counted"),
        (plain(), false, [Ahead(2), Busy], "the revert is refused, and nothing was changed: topic 'b'"),
        (only("running"), false, [Equal, Equal], "has no stopped mirror to revert"),
        (only("typo"), false, [Equal, Equal], "'typo' matches no topic"),
    ] {
        let verdict = verdict(decide(&body, validate_only, &found).as_ref());
        assert!(verdict.contains(expected), "{body:?} {found:?}: {verdict}");
    }
}

#[test]
fn the_request_has_only_the_selected_mirrors() {
    let only_b =
        OperationRequest::Revert { topics: [("b".into(), TopicFailback::Reverse)].into(), prepares: false };
    let skipping_a =
        OperationRequest::Skipping { topics: ["a".into()].into(), request: Box::new(only_b.clone()) };
    for (body, expected) in [
        (RevertLink { topics: vec!["b".into()], ..RevertLink::default() }, only_b),
        (RevertLink { skip_topics: vec!["a".into()], ..RevertLink::default() }, skipping_a),
    ] {
        assert_eq!(decide(&body, false, &[Equal]).unwrap().request, expected);
    }
}

#[test]
fn a_restore_names_the_links_that_mirror_its_topic_onwards() {
    let mut test = TestLink::with(&[("a", Stopped), ("b", Stopped)]);
    let mut onwards = Link::clone(TestLink::with(&[("a", Active), ("b", Active)]).link());
    onwards.id = catalog::LinkId("onwards".into());
    onwards.source_cluster_id = std::mem::replace(&mut onwards.destination_cluster_id, "south".into());
    onwards.destination = "south".into();
    test.catalog.links.insert(onwards.id.clone(), onwards.into());
    let body = RevertLink::default();
    let revert = Revert::admit(&test.catalog, test.link(), &body, true).unwrap().unwrap();
    let facts = facts(&test, revert.scope(), &ReverseLink::Existing(link_id()), &[Ahead(2), Equal]);
    let mut warnings = revert.decide(Some(facts)).unwrap().0.plan.warnings;
    warnings.retain(|warning| warning.contains("onwards to 'south'"));
    assert!(warnings.len() == 1 && warnings[0].starts_with("topic 'a': "), "{warnings:?}");
}
