//! Tests the kinds and the texts of failed requests, and the merging of a round's problems.

use data_path::status::problem::ProblemKind::*;
use kafka::{Error, ErrorCode};

use super::*;
use crate::sync::side::Side;

#[test]
fn the_errors_of_the_link_are_joined_once_each_under_the_first_kind() {
    let errors = [(Misconfigured, "z"), (Failed, "a"), (Failed, "a")];
    let merged = merge(errors.map(|(kind, detail)| Problem::of_link(kind, detail)).into());
    assert_eq!(merged, [Problem::of_link(Misconfigured, "z; a")]);
}

#[test]
fn a_subject_keeps_its_latest_error_and_all_its_remarks() {
    let group = |kind, detail| Problem::of_group(kind, "app", detail);
    let topic = Problem::of_topic(Failed, &"app".into(), "recreated");
    let found = vec![
        group(Remark, "is ahead"),
        group(Failed, "no coordinator"),
        topic.clone(),
        group(GroupInUse, "has members"),
        group(Remark, "and behind"),
    ];
    assert_eq!(
        merge(found),
        [topic, group(GroupInUse, "has members"), group(Remark, "is ahead; and behind")]
    );
}

#[test]
fn a_first_remark_yields_to_a_remark_but_not_to_an_error() {
    let remark = |group, detail| Problem::of_group(Remark, group, detail);
    let mut found = vec![remark("a", "early"), Problem::of_group(Failed, "b", "refused")];
    add_first_remarks(&mut found, [remark("a", "late"), remark("b", "first"), remark("b", "second")]);
    assert_eq!(found[2..], [remark("b", "first")]);
}

#[test]
fn a_refusal_names_the_grant_that_its_request_needs() {
    let cluster = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let group = ErrorCode::GROUP_AUTHORIZATION_FAILED;
    let topic = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let restored = Request::CommitRestored { offsets: "t[0] at 5" };
    for (side, request, code, grant) in [
        (Side::Source, Request::DescribeGroup, group, "; grant DESCRIBE on the group"),
        (Side::Source, Request::CommitBack, group, "; grant READ on the group at the source"),
        (Side::Source, Request::Acls, cluster, "; grant DESCRIBE on the cluster"),
        (Side::Destination, Request::WriteAcl, cluster, "; grant ALTER on the cluster"),
        (Side::Destination, Request::CommitOffsets, group, "; grant READ on the group at the destination"),
        (
            Side::Destination,
            Request::CommitOffsets,
            topic,
            "; grant READ on the mirror topic at the destination",
        ),
        (
            Side::Destination,
            restored,
            topic,
            "at 5; grant READ on the group and the topic at the destination",
        ),
        (
            Side::Destination,
            Request::AddPartitions { total: 3 },
            topic,
            ": grant ALTER on the topic at the destination",
        ),
    ] {
        let problem = of_request(side, request, &code);
        assert_eq!(problem.kind, NotAuthorized, "{request:?}");
        assert!(problem.detail.ends_with(grant), "{problem:?}");
        assert_eq!(of_request(side, request, &ErrorCode::NOT_COORDINATOR).kind, Failed, "{request:?}");
    }
}

#[test]
fn every_delete_records_error_is_reported_with_its_next_step() {
    for code in ErrorCode::every() {
        let error = Error::Broker { what: "DeleteRecords".into(), code };
        let problem = of_request(Side::Destination, Request::DeleteRecords, &error);
        assert!(problem.detail.contains(&code.to_string()), "{}", problem.detail);
        assert_eq!(problem.detail.contains("grant DELETE"), code.0 == 29);
        assert_eq!(problem.kind == Misconfigured, code.0 == 44);
    }
}
