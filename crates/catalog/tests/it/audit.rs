//! Tests of the audit trail: requested changes carry the name of their key, refusals displace nothing else, and
//! a fleet with an older member records only what that member records.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::audit::{
    CHANGES_MAX, CONFIG_NAMES_MAX, Change, ConfigNames, REFUSALS_MAX, REFUSALS_PER_COMMAND_MAX,
    RefusedAttempts, RefusedRequest,
};
use catalog::events::{EVENTS_MAX, EventKind, Initiator, LinkChange, LinkName, MESSAGE_BYTES_MAX};
use catalog::fleet::JoinToken;
use catalog::*;

use crate::support::{NODE, apply, founded, key, new_link, new_mirror};

fn with_link(level: u32) -> Catalog {
    let mut catalog = founded(level, &["east", "west"]);
    assert_eq!(apply(&mut catalog, Action::CreateLink(new_link())), Ok(Outcome::Done));
    catalog
}

/// Applies a request of the key `ada`, and returns the events that it added to the audit trail.
fn request(catalog: &mut Catalog, note: Option<Change>, action: Action) -> Vec<EventKind> {
    let before = catalog.events.count;
    let action = catalog.audited_request(NODE, Some("ada".into()), note, action);
    apply(catalog, action).expect("accepted");
    let added: Vec<_> = catalog.audit.changes.iter().filter(|event| event.number > before).collect();
    let ada = Initiator::Key { name: "ada".into(), via_node: Some("n".into()) };
    assert!(added.iter().all(|event| event.initiator == ada), "{added:?}");
    added.into_iter().map(|event| event.kind.clone()).collect()
}

fn configs(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn names(names: &[&str]) -> ConfigNames {
    ConfigNames { names: names.iter().map(|name| Arc::from(*name)).collect(), more: 0 }
}

fn link_name() -> LinkName {
    LinkName { name: "east-west".into(), destination: "west".into() }
}

fn alter(expected: &[(&str, &str)], new: &[(&str, &str)]) -> Action {
    Action::AlterLinkConfigs { link: new_link().id, expected: configs(expected), configs: configs(new) }
}

fn create_cluster(configs: BTreeMap<String, String>) -> Action {
    Action::CreateCluster { name: "north".into(), cluster_id: "id-north".into(), configs }
}

fn refusals(key: Option<&str>, path: &str, entries: usize) -> Action {
    let request = RefusedRequest { method: "POST".into(), path: path.into(), status: 403, peer: None };
    let refused = RefusedAttempts { key: key.map(Arc::from), request: Some(request), count: 3 };
    Action::RecordRefusals { node: NODE, refusals: vec![refused; entries] }
}

#[test]
fn cluster_events_name_the_changed_keys_and_no_value() {
    let mut catalog = with_link(fleet::LEVEL);
    let first = configs(&[("changed", "dummy-1"), ("kept", "dummy-2"), ("removed", "dummy-3")]);
    let second = configs(&[("added", "dummy-4"), ("changed", "dummy-5"), ("kept", "dummy-2")]);
    let cluster: Arc<str> = "north".into();
    let update = |expected: &BTreeMap<String, String>| Action::UpdateCluster {
        name: cluster.clone(),
        expected: expected.clone(),
        configs: second.clone(),
    };
    let created =
        Change::ClusterCreated { cluster: cluster.clone(), configs: names(&["changed", "kept", "removed"]) };
    assert_eq!(request(&mut catalog, None, create_cluster(first.clone())), [EventKind::Change(created)]);
    let updated =
        Change::ClusterUpdated { cluster: cluster.clone(), configs: names(&["added", "changed", "removed"]) };
    assert_eq!(request(&mut catalog, None, update(&first)), [EventKind::Change(updated)]);
    assert!(request(&mut catalog, None, update(&second)).is_empty(), "nothing changed");
    let deleted = request(&mut catalog, None, Action::DeleteCluster { name: cluster.clone() });
    assert_eq!(deleted, [EventKind::Change(Change::ClusterDeleted { cluster })]);
    assert!(!format!("{catalog:?}").contains("dummy"));
}

#[test]
fn an_event_names_a_bounded_number_of_keys() {
    let mut catalog = with_link(fleet::LEVEL);
    let many = (0..CONFIG_NAMES_MAX + 7).map(|index| (format!("key.{index}"), String::new())).collect();
    let events = request(&mut catalog, None, create_cluster(many));
    let [EventKind::Change(Change::ClusterCreated { configs, .. })] = &events[..] else {
        panic!("{events:?}")
    };
    assert_eq!((configs.names.len(), configs.more), (CONFIG_NAMES_MAX, 7));
}

#[test]
fn a_pause_and_other_configs_in_one_request_are_two_events() {
    let mut catalog = with_link(fleet::LEVEL);
    let both = [(Link::PAUSED_KEY, "true"), ("client.id", "x")];
    let changed = Change::LinkConfigsChanged { link: link_name(), configs: names(&["client.id"]) };
    let paused = EventKind::Link { link: link_name(), change: LinkChange::Paused };
    assert_eq!(request(&mut catalog, None, alter(&[], &both)), [EventKind::Change(changed), paused]);
    let resumed = EventKind::Link { link: link_name(), change: LinkChange::Resumed };
    assert_eq!(request(&mut catalog, None, alter(&both, &both[1..])), [resumed]);
}

#[test]
fn a_join_token_is_recorded_by_its_id() {
    let mut catalog = with_link(fleet::LEVEL);
    let token = JoinToken { secret: Arc::from([1]), expires_ms: 9, used_by: None };
    let events = request(&mut catalog, None, Action::IssueToken { id: "t".into(), token });
    assert_eq!(events, [EventKind::Change(Change::JoinTokenCreated { id: "t".into(), expires_ms: 9 })]);
}

#[test]
fn a_note_is_recorded_only_if_its_action_is_accepted() {
    let mut catalog = with_link(fleet::LEVEL);
    let reset = |bytes| Change::GroupReset { link: link_name(), group: "g".repeat(bytes).into() };
    let save = Action::SavePositions { link: new_link().id, updates: Vec::new() };
    let events = request(&mut catalog, Some(reset(MESSAGE_BYTES_MAX + 1)), save);
    assert_eq!(events, [EventKind::Change(reset(MESSAGE_BYTES_MAX))]);

    let before = catalog.clone();
    let missing = Action::DeleteMirror { mirror: key("missing") };
    let rejected = catalog.audited_request(NODE, None, Some(reset(1)), missing);
    assert!(apply(&mut catalog, rejected).is_err());
    assert_eq!(catalog, before);
}

#[test]
fn a_mirrors_own_history_has_the_key() {
    let mut catalog = with_link(18);
    request(&mut catalog, None, Action::CreateMirror(new_mirror("orders", 1)));
    let history = &catalog.mirror(&key("orders")).expect("the mirror").history;
    assert!(matches!(&history[0].initiator, Initiator::Key { name, .. } if &**name == "ada"));
    let bytes = codec::encode_catalog(&catalog);
    assert_eq!(codec::decode_catalog(&bytes).expect("readable"), catalog);
}

#[test]
fn other_events_do_not_displace_requested_changes() {
    let mut catalog = with_link(fleet::LEVEL);
    request(&mut catalog, None, Action::CreateMirror(new_mirror("orders", 1)));
    let trail = catalog.audit.clone();
    for _ in 0..EVENTS_MAX {
        for state in [NodeState::Stopping, NodeState::Active] {
            assert_eq!(apply(&mut catalog, Action::SetNodeState { node: NODE, state }), Ok(Outcome::Done));
        }
    }
    assert_eq!(catalog.audit, trail);
    for _ in 0..CHANGES_MAX {
        request(&mut catalog, None, Action::RecordChange(Change::SecretKeyRotated));
    }
    assert_eq!(catalog.audit.changes.len(), CHANGES_MAX);
}

#[test]
fn refusals_without_a_key_displace_only_each_other() {
    let mut catalog = with_link(fleet::LEVEL);
    request(&mut catalog, None, Action::CreateMirror(new_mirror("orders", 1)));
    assert_eq!(apply(&mut catalog, refusals(Some("eve"), "/a", 1)), Ok(Outcome::Done));
    let before = catalog.clone();
    let long = "x".repeat(MESSAGE_BYTES_MAX + 1);
    for _ in 0..100 {
        assert_eq!(apply(&mut catalog, refusals(None, &long, REFUSALS_PER_COMMAND_MAX)), Ok(Outcome::Done));
    }
    assert_eq!(catalog.events.newest, before.events.newest);
    assert_eq!(catalog.audit.changes, before.audit.changes);
    assert_eq!((&catalog.audit.refusals, catalog.audit.refusals.len()), (&before.audit.refusals, 1));
    assert_eq!(catalog.audit.anonymous_refusals.len(), REFUSALS_MAX);
    let last = catalog.audit.anonymous_refusals.back().expect("a refusal").clone();
    let EventKind::Refused { request: Some(refused), count: 3 } = &last.kind else { panic!("{last:?}") };
    assert_eq!((refused.path.len(), last.number), (MESSAGE_BYTES_MAX, catalog.events.count));
    let too_many = apply(&mut catalog, refusals(None, "/a", REFUSALS_PER_COMMAND_MAX + 1));
    assert!(matches!(too_many, Err(CommandError::Invalid { .. })), "{too_many:?}");
}

#[test]
fn a_fleet_with_an_older_member_records_only_what_that_member_records() {
    let mut catalog = with_link(17);
    let before = catalog.events.clone();
    for action in [create_cluster(configs(&[("a", "b")])), alter(&[], &[("client.id", "x")])] {
        assert_eq!(catalog.requested_events(&action).len(), 1, "the log still describes the change");
        assert!(request(&mut catalog, Some(Change::SecretKeyRotated), action).is_empty());
    }
    assert_eq!(catalog.events, before);
    request(&mut catalog, None, Action::CreateMirror(new_mirror("orders", 1)));
    let newest = catalog.events.newest.back().expect("an event");
    assert_eq!(newest.initiator, Initiator::Operator { via_node: Some("n".into()) });
}

#[test]
fn requests_of_either_kind_cannot_be_nested() {
    let mut catalog = with_link(fleet::LEVEL);
    let plain = |action| Action::OperatorRequest { via_node: NODE, action: Box::new(action) };
    let audited =
        |action| Action::AuditedRequest { via_node: NODE, key: None, note: None, action: Box::new(action) };
    let delete = || Action::DeleteLink { link: new_link().id };
    assert_eq!(audited(delete()).inner(), &delete());
    for action in [plain(audited(delete())), audited(plain(delete())), audited(audited(delete()))] {
        let command = Command { at_ms: 1, action };
        assert!(codec::decode::<Command>(&codec::encode(&command)).is_err());
        assert!(matches!(catalog.apply(command), Err(CommandError::Illegal(_))));
    }
}
