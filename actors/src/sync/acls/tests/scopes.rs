//! Tests of rounds that pass their filters to the brokers.

use super::*;
use crate::sync::acls::subject;

const ONLY_ORDERS: (&str, &str) = (
    "acl.filters",
    r#"{"aclFilters":[{"resourceFilter":{"name":"orders"},"accessFilter":{"principal":"User:a"}}]}"#,
);
const WIDE_DENY: &str = "DENY User:* ALL TOPIC PREFIXED ord *";

#[tokio::test(start_paused = true)]
async fn a_deny_outside_the_filters_still_holds_back_an_allow() {
    let mut world = world(1, &[ONLY_ORDERS]);
    world.source.set(&[READ, GROUP, WIDE_DENY]);
    world.round().await;
    assert_eq!(world.destination.acls(), acls(&[]));
    world.destination.set(&[WIDE_DENY]);
    world.round().await;
    assert_eq!(world.destination.acls(), acls(&[READ, WIDE_DENY]));
}

#[tokio::test(start_paused = true)]
async fn a_deny_that_is_created_between_two_queries_is_not_missed() {
    let mut world = world(1, &[ONLY_ORDERS]);
    world.source.inject(1, ApiKey::DescribeAcls, Fault::ThenSet(&[READ, WIDE_DENY]), 1);
    let remarks = world.round().await.remarks;
    assert!(remarks[&subject(&acl(READ))].detail.contains(&acl(WIDE_DENY).to_string()), "{remarks:?}");
    assert_eq!(world.destination.acls(), acls(&[]));
}

#[tokio::test(start_paused = true)]
async fn an_acl_that_has_left_the_filters_stays_in_the_record() {
    let mut world = world(2, &[ONLY_ORDERS]);
    world.source.set(&[GROUP]);
    world.destination.set(&[GROUP]);
    world.record(&[(GROUP, Written)]);
    world.round().await;
    assert_eq!(world.recorded(), [(acl(GROUP), Written)]);
}
