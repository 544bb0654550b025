//! Tests that certificate authorities can be created and listed, and removed only when no node needs them.

use assessment::snapshot::{FleetSnapshot, ObservedTrust};
use catalog::command::NodeDescription;
use catalog::fleet::Authority;
use catalog::{Action, Catalog, Command, FleetId, NodeId};
use operations::actions::authorities::{authority_rows, check_removable};
use peers::pki::authority::{create, fingerprint};
use peers::pki::identity::{Identity, NodeKey};
use peers::tls::{Tls, TlsMaterial};
use runtime::clock::system_now_ms;
use serde_json::{Value, json};

use super::TestNode;
use crate::peering::trust;

const AUTHORITIES: &str = "/lockstep/v1/authorities";
const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

fn fleet() -> FleetId {
    FleetId("aB_-xyzXYZ0123456789ab".into())
}

fn authority() -> Authority {
    create(&fleet(), system_now_ms()).expect("an authority")
}

/// Returns the catalog of a fleet with the nodes `one` and `two` and these authorities.
fn catalog(authorities: &[Authority]) -> Catalog {
    let mut catalog = Catalog::default();
    let mut apply = |action| {
        catalog.apply(Command { at_ms: 1, action }).expect("applied");
    };
    let description = |name: &str| NodeDescription {
        name: name.into(),
        address: None,
        level: catalog::fleet::LEVEL,
        version: "1".into(),
    };
    apply(Action::RecordStart { node: ONE, description: description("one") });
    apply(Action::CreateFleet { fleet: fleet(), authority: authorities[0].clone() });
    apply(Action::AdmitNode { node: TWO, description: description("two"), token: None });
    authorities[1..]
        .iter()
        .for_each(|authority| apply(Action::AddAuthority { authority: authority.clone() }));
    catalog
}

fn trust_signed_by(signed_by: &Authority) -> ObservedTrust {
    let id = fingerprint(&signed_by.certificate);
    ObservedTrust { own: false, signed_by: Some(id.clone()), authorities: vec![id] }
}

fn removal_error(catalog: &Catalog, snapshot: &FleetSnapshot, authority: &Authority) -> Option<String> {
    check_removable(catalog, snapshot, &authority.certificate, 1).err().map(|error| error.message)
}

#[tokio::test(start_paused = true)]
async fn an_authority_is_created_listed_and_removed_without_exposing_its_key() {
    let node = TestNode::start().await;
    let early = node.post(AUTHORITIES, Value::Null).await;
    assert_eq!(early.error().2, "the fleet is not initialized yet; try again in a moment");
    let first = authority();
    let id = node.api.consensus.node_id();
    let old = fingerprint(&first.certificate);
    node.api
        .consensus
        .submit(Action::CreateFleet { fleet: fleet(), authority: first })
        .await
        .expect("founded");
    let directory = tempfile::tempdir().expect("a directory");
    let renewed = |all_trust| {
        let fleet = node.catalog().fleet;
        trust::refresh_certificate(directory.path(), &fleet, id, all_trust)
            .expect("renewed")
            .expect("a certificate")
    };
    let tls = Tls::new(renewed(false)).expect("usable");
    assert!(node.api.fleet.tls.set(tls.clone()).is_ok());

    let only = node.delete(&format!("{AUTHORITIES}/{old}")).await;
    let message = "this authority signs the fleet's certificates: make a new one first, with 'lockstep node \
                   authority rotate'";
    assert_eq!(only.error(), (409, 409, message));
    let created = node.post(AUTHORITIES, Value::Null).await;
    let new = created.body["authority_id"].as_str().expect("an id").to_owned();
    assert_eq!((created.status, &created.body["signs"]), (201, &json!(true)), "{created:?}");
    let fields: Vec<&String> = created.body.as_object().expect("an object").keys().collect();
    let expected =
        ["authority_id", "held_by", "kind", "metadata", "not_after", "not_before", "not_known_of", "signs"];
    assert_eq!(fields, expected);
    let again = node.post(AUTHORITIES, Value::Null).await;
    assert!(again.error().2.contains("lockstep node authority remove ID"), "{again:?}");

    let used = node.delete(&format!("{AUTHORITIES}/{old}")).await;
    assert!(
        used.error().2.contains("still in use: node 'node-1' has a certificate signed by this authority"),
        "{used:?}"
    );
    tls.replace(renewed(false)).expect("replaced");
    assert_eq!(
        tls.trust().signed_by.as_ref(),
        Some(&old),
        "the old authority signs until all nodes trust the new one"
    );
    tls.replace(renewed(true)).expect("replaced");
    tls.replace(renewed(false)).expect("replaced");
    assert_eq!(tls.trust().signed_by.as_ref(), Some(&new), "a node never returns to the old authority");
    let rows = node.get(AUTHORITIES).await.body["data"].clone();
    let held_by = |id: &str| {
        let row = rows.as_array().expect("rows").iter().find(|row| row["authority_id"] == *id);
        row.expect("a row")["held_by"].clone()
    };
    assert_eq!((held_by(&old), held_by(&new)), (json!([]), json!(["node-1"])));

    assert_eq!(node.delete(&format!("{AUTHORITIES}/{new}")).await.error(), (409, 409, message));
    let unknown = node.delete(&format!("{AUTHORITIES}/0f")).await;
    assert_eq!(unknown.error().0, 404, "{unknown:?}");
    assert_eq!(node.delete(&format!("{AUTHORITIES}/{}", old.to_uppercase())).await.status, 200);
    assert_eq!(node.get(AUTHORITIES).await.body["data"].as_array().expect("rows").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn rotation_is_rejected_with_an_external_authority() {
    let node = TestNode::start().await;
    let directory = tempfile::tempdir().expect("a directory");
    let key = NodeKey::open_or_create(directory.path()).expect("a key");
    let held = authority();
    let signing = std::slice::from_ref(&held);
    let certificate = peers::pki::authority::sign(signing, &fleet(), ONE, key.public(), system_now_ms())
        .expect("a certificate");
    let identity = Identity::new(key, certificate.to_vec().into(), vec![held.certificate.to_vec().into()]);
    let material = TlsMaterial { fleet: None, ..TlsMaterial::from_identity(&identity.expect("an identity")) };
    assert!(node.api.fleet.tls.set(Tls::new(material).expect("usable")).is_ok());
    let refused = node.post(AUTHORITIES, Value::Null).await;
    assert!(refused.error().2.ends_with("in the files that --peer-authority names"), "{refused:?}");
}

#[test]
fn an_authority_is_kept_while_a_node_may_have_a_certificate_signed_by_it() {
    let old = authority();
    let new = authority();
    let catalog = catalog(&[old.clone(), new.clone()]);
    let mut snapshot = FleetSnapshot::default();
    snapshot.trust.insert(ONE, trust_signed_by(&new));
    let message = removal_error(&catalog, &snapshot, &old).expect("node two may be starting");
    assert!(
        message.contains("node 'two' does not report which authority signed its certificate"),
        "{message}"
    );
    assert_eq!(authority_rows(&catalog, &snapshot)[0].not_known_of, ["two"]);
    snapshot.unresponsive.insert(TWO, "no route".into());
    let message = removal_error(&catalog, &snapshot, &old).expect("node two does not respond");
    assert!(message.contains("node 'two' does not respond (no route)"), "{message}");
    assert!(message.contains("lockstep node remove NAME --lost"), "{message}");
    snapshot.trust.insert(TWO, trust_signed_by(&old));
    let message =
        removal_error(&catalog, &snapshot, &old).expect("node two has a certificate from the old authority");
    assert!(
        message.contains("node 'two' has a certificate signed by this authority")
            && !message.contains("'one'"),
        "{message}"
    );
    snapshot.trust.insert(TWO, trust_signed_by(&new));
    assert_eq!(removal_error(&catalog, &snapshot, &old), None);
    assert!(removal_error(&catalog, &snapshot, &new).expect("it signs").contains("authority rotate"));
    let own = ObservedTrust { own: true, ..trust_signed_by(&old) };
    snapshot.trust.insert(TWO, own);
    assert_eq!(
        removal_error(&catalog, &snapshot, &old),
        None,
        "a node with an external certificate does not need the fleet's authorities"
    );
}
