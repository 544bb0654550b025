//! Tests of the rule for a fleet that still has a member of a release before the previous one.

use catalog::command::NodeDescription;
use catalog::fleet::LEVEL;
use catalog::upgrade::OLDEST_PEER_LEVEL;
use catalog::{Action, Catalog, NodeId, NodeState};

use crate::support::{NODE, apply_ok, founded};

const OTHER: NodeId = NodeId(8);

fn description(name: &str, level: u32) -> NodeDescription {
    NodeDescription { name: name.into(), address: None, level, version: "0".into() }
}

/// Returns a fleet of the members `n` and `m`, which both have this level.
fn pair(level: u32) -> Catalog {
    let mut catalog = founded(level, &[]);
    apply_ok(
        &mut catalog,
        Action::AdmitNode { node: OTHER, description: description("m", level), token: None },
    );
    catalog
}

fn upgrade(node: NodeId, name: &str) -> Action {
    Action::RecordStart { node, description: description(name, LEVEL) }
}

#[test]
fn the_notice_names_the_members_that_are_not_upgraded_yet() {
    assert_eq!(pair(OLDEST_PEER_LEVEL).upgrade_notice(), None);
    let mut catalog = pair(OLDEST_PEER_LEVEL - 1);
    let both = catalog.upgrade_notice().expect("two outdated members");
    assert!(
        both.starts_with("nodes 'm', 'n' ") && both.contains("'lockstep node remove NAME --lost'"),
        "{both}"
    );
    apply_ok(&mut catalog, upgrade(NODE, "n"));
    let one = catalog.upgrade_notice().expect("one outdated member");
    for part in
        ["node 'm' ", "upgrade the remaining nodes", "'lockstep node remove m --lost'", "stop all nodes"]
    {
        assert!(one.contains(part), "{one}");
    }
    apply_ok(&mut catalog, upgrade(OTHER, "m"));
    assert_eq!(catalog.upgrade_notice(), None);
}

#[test]
fn only_starts_and_removals_pass_beside_an_outdated_member() {
    let catalog = pair(OLDEST_PEER_LEVEL - 1);
    let removal = Action::RemoveNode { node: OTHER, lost: true };
    for action in [upgrade(NODE, "n"), catalog.audited_request(NODE, Some("key".into()), None, removal)] {
        assert_eq!(catalog.may_propose(&action), Ok(()), "{action:?}");
    }
    for action in [
        Action::SetNodeState { node: NODE, state: NodeState::Draining },
        Action::AdmitNode { node: NodeId(9), description: description("new", LEVEL), token: None },
        Action::Batch { actions: vec![upgrade(NODE, "n")] },
    ] {
        assert_eq!(
            catalog.may_propose(&action).err().map(|error| error.to_string()),
            catalog.upgrade_notice()
        );
        assert_eq!(pair(OLDEST_PEER_LEVEL).may_propose(&action), Ok(()));
    }
}

/// The first release has level 17, and cannot decode an audited request.
#[test]
fn a_removal_has_only_a_wrapper_that_every_member_decodes() {
    let request = |level| {
        pair(level).audited_request(
            NODE,
            Some("key".into()),
            None,
            Action::RemoveNode { node: OTHER, lost: true },
        )
    };
    assert!(matches!(request(17), Action::OperatorRequest { .. }));
    assert!(matches!(request(18), Action::AuditedRequest { .. }));
}
