//! Tests the storage of relays, and that a cluster with a relay never becomes a destination.

use std::collections::BTreeMap;

use catalog::command::{NewLink, NodeDescription};
use catalog::relays::{RELAY_KEY, RelayKeys};
use catalog::{Action, Catalog, Command, CommandError, LinkId, NodeId, Outcome};

fn apply(catalog: &mut Catalog, action: Action) -> Result<Outcome, CommandError> {
    catalog.apply(Command { at_ms: 7, action })
}

fn relayed() -> BTreeMap<String, String> {
    [(RELAY_KEY.to_owned(), "dc".to_owned())].into()
}

fn create_relay() -> Action {
    let keys = RelayKeys { relay_public_key: [1].into(), node_key: [2].into() };
    Action::CreateRelay { name: "dc".into(), keys }
}

fn link(source: &str, destination: &str) -> NewLink {
    NewLink {
        id: LinkId(format!("{source}-{destination}").into()),
        name: "link".into(),
        destination: destination.into(),
        source: Some(source.into()),
        source_cluster_id: source.into(),
        configs: BTreeMap::new(),
    }
}

fn admit(node: u64, level: u32) -> Action {
    let description =
        NodeDescription { name: node.to_string().into(), address: None, level, version: "".into() };
    Action::AdmitNode { node: NodeId(node), description, token: None }
}

#[test]
fn a_cluster_with_a_relay_is_only_a_source() {
    let mut catalog = Catalog::default();
    for (name, configs) in [("east", relayed()), ("west", BTreeMap::new())] {
        apply(&mut catalog, Action::CreateCluster { name: name.into(), cluster_id: name.into(), configs })
            .unwrap();
    }
    let both_ways =
        Action::CreateBidirectionalLink { forward: link("east", "west"), reverse: link("west", "east") };
    for action in [Action::CreateLink(link("west", "east")), both_ways] {
        let error = apply(&mut catalog, action).unwrap_err().to_string();
        assert!(error.starts_with("cluster 'east' cannot be a destination") && error.contains("relay 'dc'"));
    }
    assert!(catalog.links.is_empty());
    apply(&mut catalog, Action::CreateLink(link("east", "west"))).unwrap();
    let update = Action::UpdateCluster { name: "west".into(), expected: BTreeMap::new(), configs: relayed() };
    assert!(apply(&mut catalog, update).unwrap_err().to_string().contains("the destination of link 'link'"));
}

#[test]
fn a_relay_is_created_once_and_can_be_deleted_while_in_use() {
    let mut catalog = Catalog::default();
    assert_eq!(apply(&mut catalog, create_relay()), Ok(Outcome::Done));
    assert!(matches!(apply(&mut catalog, create_relay()), Err(CommandError::Exists { .. })));
    let cluster = Action::CreateCluster { name: "east".into(), cluster_id: "e".into(), configs: relayed() };
    apply(&mut catalog, cluster).unwrap();
    let delete = || Action::DeleteRelay { name: "dc".into() };
    assert_eq!(apply(&mut catalog, delete()), Ok(Outcome::Done));
    assert!(matches!(apply(&mut catalog, delete()), Err(CommandError::NotFound { .. })));
}

#[test]
fn only_members_have_a_relay_address() {
    let mut catalog = Catalog::default();
    let set = || Action::SetRelayAddress { node: NodeId(2), address: Some("b:1".into()) };
    assert!(apply(&mut catalog, set()).is_err());
    for node in [1, 2] {
        apply(&mut catalog, admit(node, catalog::fleet::LEVEL)).unwrap();
    }
    assert_eq!(apply(&mut catalog, set()), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, set()), Ok(Outcome::Unchanged));
    apply(&mut catalog, Action::RemoveNode { node: NodeId(2), lost: true }).unwrap();
    assert!(catalog.relays.node_addresses.is_empty());
}
