//! Tests the changes of access that follow from two lists of ACLs.

use api_model::ClientDifferenceKind as Kind;
use kafka::authorizer::Rules;

use super::*;
use crate::fixture::acls;

const READ: &str = "ALLOW User:a READ TOPIC LITERAL orders *";
const WRITE: &str = "ALLOW User:a WRITE TOPIC LITERAL orders *";
const PATTERN: &str = "ALLOW User:a WRITE TOPIC PREFIXED or *";

/// Compares two closed clusters, in which `orders` has a mirror with this name.
fn compare(name: &str, source: &[&str], destination: &[&str], exported: &[&str]) -> Vec<AccessChange> {
    let rules = Rules { configured_open: Some(false), ..Rules::default() };
    let mirror = Mirror { name: name.into(), source_topic: "orders".into(), ..Mirror::default() };
    let filters = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"principal":"User:a"}}]}"#;
    Move {
        source: Side { acls: &acls(source), rules: &rules },
        destination: Side { acls: &acls(destination), rules: &rules },
        mirrors: &[mirror],
        settings: &AclSettings::configured(&[("acl.filters".to_owned(), filters.to_owned())].into()),
        own_principals: &["User:lockstep".to_owned()].into(),
        exported: &acls(exported),
        left_behind: &acls(&[]),
    }
    .changes()
}

fn kinds(changes: &[AccessChange]) -> Vec<Kind> {
    changes.iter().map(|change| change.kind.clone()).collect()
}

#[test]
fn the_same_access_through_other_acls_is_no_change() {
    let own = "ALLOW User:lockstep ALL TOPIC LITERAL * *";
    assert_eq!(compare("orders", &[READ, WRITE], &[READ, PATTERN, own], &[READ, PATTERN]), []);
}

#[test]
fn a_renamed_mirror_needs_its_grants_with_their_limits_and_its_writers_only_after_the_stop() {
    let source = [READ, WRITE, "DENY User:a READ TOPIC LITERAL orders 10.0.0.1"];
    let mut changes = compare("copy", &source, &source, &[]);
    changes.retain(|change| change.host == "*");
    assert_eq!(kinds(&changes), [Kind::AccessLost, Kind::WriteLost]);
    let reading = ["ALLOW User:a READ TOPIC LITERAL copy *", "DENY User:a READ TOPIC LITERAL copy 10.0.0.1"];
    assert_eq!(changes[0].to_add, acls(&reading));
    assert_eq!(changes[1].to_add, acls(&["ALLOW User:a WRITE TOPIC LITERAL copy *"]));
}

#[test]
fn a_grant_that_was_revoked_while_away_is_named_for_removal() {
    for revoked in [WRITE, "ALLOW User:a READ GROUP LITERAL g *", "ALLOW User:a WRITE TOPIC PREFIXED new *"] {
        let changes = compare("orders", &[READ], &[READ, revoked], &[READ, revoked]);
        assert_eq!(kinds(&changes), [Kind::AccessReturns], "{revoked}");
        assert_eq!(changes[0].to_remove, acls(&[revoked]));
    }
}

#[test]
fn a_denied_pattern_that_was_lifted_while_away_is_named_for_future_topics() {
    let all = "ALLOW User:a READ TOPIC LITERAL * *";
    let lifted = "DENY User:a READ TOPIC PREFIXED new *";
    let guard = format!("DENY User:a ALL TOPIC PREFIXED {} *", catalog::cuts::STAGING_PREFIX);
    let at_home = [all, lifted, guard.as_str()];
    let changes = compare("orders", &[all], &at_home, &at_home);
    assert_eq!(kinds(&changes), [Kind::AccessLost]);
    assert_eq!(changes[0].to_remove, acls(&[lifted]));
}

#[test]
fn a_pattern_that_another_topic_still_needs_is_not_removed() {
    let changes = compare("orders", &["ALLOW User:a WRITE TOPIC LITERAL origins *"], &[PATTERN], &[PATTERN]);
    assert_eq!(kinds(&changes), [Kind::AccessReturns]);
    assert_eq!(changes[0].to_remove, acls(&[]));
}

#[test]
fn a_local_grant_a_closed_source_and_the_filters_cause_only_routine_changes() {
    assert_eq!(kinds(&compare("orders", &[], &[READ], &[])), [Kind::AccessGained]);
    let closed = [WRITE, "DENY User:a WRITE TOPIC LITERAL orders *"];
    assert_eq!(kinds(&compare("orders", &closed, &[WRITE], &[WRITE])), [Kind::AccessGained]);
    let other = ["ALLOW User:b READ TOPIC LITERAL orders *"];
    assert_eq!(kinds(&compare("orders", &other, &[], &[])), [Kind::AccessNotSynced]);
}

#[test]
fn a_deny_that_is_wider_or_narrower_than_the_grant_is_a_loss() {
    let from_host = "ALLOW User:a READ TOPIC LITERAL orders 10.0.0.1";
    let groups = "ALLOW User:a READ GROUP LITERAL * *";
    for (grant, deny, is_removed) in [
        (READ, "DENY User:* READ TOPIC LITERAL orders *", false),
        (from_host, "DENY User:a READ TOPIC LITERAL orders *", true),
        (groups, "DENY User:a READ GROUP LITERAL billing *", true),
    ] {
        let changes = compare("orders", &[grant], &[grant, deny], &[]);
        assert_eq!(kinds(&changes), [Kind::AccessLost], "{deny}");
        assert_eq!(changes[0].to_remove, if is_removed { acls(&[deny]) } else { acls(&[]) });
    }
}

#[test]
fn a_stop_adds_a_withheld_grant_unless_its_deny_is_missing() {
    let mirrors =
        ["orders", "origins"].map(|name| MirrorTopic { name: name.into(), ..MirrorTopic::default() });
    let after = |plan: AclPlan| after_stop(acls(&[]), &plan, &acls(&[PATTERN]), &mirrors.each_ref());
    assert_eq!(after(AclPlan::default()), acls(&[PATTERN]));
    let missing_denies = acls(&["DENY User:a WRITE TOPIC LITERAL origins *"]);
    assert_eq!(after(AclPlan { missing_denies, ..AclPlan::default() }), acls(&[WRITE]));
}

#[test]
fn the_changes_of_the_next_round_are_named_for_a_failover() {
    let grant = |what: &str| crate::fixture::acl(&format!("ALLOW User:a {what} *"));
    let mut plan = super::AclPlan::default();
    assert_eq!(super::describe_pending(&plan), None);
    plan.create.insert(grant("READ TOPIC LITERAL new"));
    plan.record.insert(grant("WRITE TOPIC LITERAL new"), Some(super::AclState::Withheld));
    plan.gone.insert(grant("WRITE TOPIC LITERAL old"));
    let warning = super::describe_pending(&plan).expect("a warning");
    assert!(warning.contains("followed 3 of") && warning.ends_with("'old' from * is deleted"), "{warning}");
}
