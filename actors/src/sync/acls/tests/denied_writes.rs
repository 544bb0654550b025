//! Tests of the risk that a DENY leaves a topic unwritable after its stop.

use catalog::risks::{ObservedRisk, RiskKind};

use super::*;

const BLOCK: &str = "DENY User:* WRITE TOPIC LITERAL orders *";
const PREFIX_BLOCK: &str = "DENY User:* ALL TOPIC PREFIXED or *";

fn risk(world: &World) -> Option<ObservedRisk> {
    let applied = world.catalog.applied();
    let mirror = applied.catalog.mirror(&world.key).expect("a mirror");
    mirror.risks.get(&RiskKind::WritesDenied).map(|risk| risk.observed.clone())
}

#[tokio::test(start_paused = true)]
async fn only_a_deny_for_all_producers_is_a_risk_and_only_while_it_exists() {
    for (deny, expected) in [
        (BLOCK, Some(false)),
        (PREFIX_BLOCK, Some(false)),
        ("DENY User:* DESCRIBE TOPIC LITERAL * *", Some(false)),
        ("DENY User:a WRITE TOPIC LITERAL orders *", None),
        ("DENY User:* WRITE TOPIC LITERAL orders 10.0.0.1", None),
        ("DENY User:* READ TOPIC LITERAL orders *", None),
        ("DENY User:* WRITE TOPIC LITERAL other *", None),
        ("DENY User:* ALL GROUP LITERAL orders *", None),
    ] {
        let mut world = world(1, &[]);
        world.source.set(&[deny]);
        for _ in 0..2 {
            world.round().await;
            assert_eq!(risk(&world).map(|risk| risk.is_chosen), expected, "{deny}");
        }
        world.source.set(&[]);
        world.settle().await;
        assert_eq!(risk(&world), None, "{deny}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deny_outside_the_filters_is_a_risk_if_it_holds_back_write_access() {
    let allows = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"permissionType":"ALLOW"}}]}"#;
    for (allow, expected) in [(WRITE, true), (READ, false)] {
        let mut world = world(1, &[(link_keys::ACL_FILTERS.name, allows)]);
        world.source.set(&[BLOCK, allow]);
        world.settle().await;
        assert_eq!(risk(&world).is_some(), expected, "{allow}");
        world.begin_stop(StopKind::FailOver);
        world.stop(None, &open()).await.expect("sent");
        assert_eq!(risk(&world).is_some(), expected, "{allow}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_promotion_records_a_deny_that_no_round_has_seen() {
    for (deny, side) in [(BLOCK, "the destination"), (PREFIX_BLOCK, "the source")] {
        let world = world(1, &[]);
        world.begin_stop(StopKind::Promote);
        world.stop(Some(&[deny, WRITE]), &open()).await.expect("sent");
        assert!(risk(&world).expect(deny).detail.starts_with(side));
    }
}

#[tokio::test(start_paused = true)]
async fn an_operators_deny_acl_is_a_chosen_risk_until_the_stop_reads_it_again() {
    for is_sync_on in ["true", "false"] {
        for (at_stop, expected) in [(&[BLOCK][..], Some(false)), (&[], None)] {
            let mut world = world(1, &[]);
            world.destination.set(&[BLOCK]);
            world.round().await;
            assert!(risk(&world).expect("a risk").is_chosen);
            world.destination.set(at_stop);
            world.change_link(|link| {
                drop(link.configs.insert(link_keys::ACL_SYNC_ENABLE.name.into(), is_sync_on.into()))
            });
            world.begin_stop(StopKind::FailOver);
            world.stop(None, &open()).await.expect("sent");
            assert_eq!(risk(&world).map(|risk| risk.is_chosen), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_rounds_the_risk_lasts_until_the_copy_is_known_to_be_deleted() {
    let mut world = world(1, &[]);
    world.source.set(&[BLOCK]);
    world.round().await;
    world.sync.recheck_denied_writes().await.expect("read");
    world.destination.set(&[]);
    world.destination.inject(1, ApiKey::DescribeAcls, Fault::Reject(REQUEST_TIMED_OUT), 1);
    world.sync.recheck_denied_writes().await.expect_err("not read");
    assert!(risk(&world).is_some());
    world.sync.recheck_denied_writes().await.expect("read");
    assert_eq!(risk(&world), None);
}
