//! Tests that the address book of members is stored across restarts.

use std::sync::{Arc, Mutex};

use catalog::command::NodeDescription;
use catalog::{Action, NodeId};
use consensus::Consensus;
use peers::address_book::Addresses;
use tempfile::TempDir;

use crate::support::options;

const OTHER: NodeId = NodeId(7);

#[tokio::test]
async fn stored_addresses_apply_until_the_catalog_replaces_them() {
    let dir = TempDir::new().expect("a directory");
    let consensus = Consensus::bootstrap(options(dir.path())).await.expect("bootstrap");
    let told: Arc<Mutex<Vec<Addresses>>> = Arc::default();
    let keep = {
        let told = told.clone();
        move |addresses: &Addresses| told.lock().expect("whole").push(addresses.clone())
    };
    let kept = Addresses::from([(OTHER, "b:1".into())]);
    let mut book = consensus::watch_address_book(&consensus, kept, keep);
    assert_eq!(book.borrow_and_update().members, [(OTHER, Some("b:1".into()))].into());
    assert!(told.lock().expect("whole").is_empty(), "it is kept already");
    let node = consensus.node_id();
    let description =
        NodeDescription { name: "a".into(), address: Some("a:1".into()), level: 1, version: "1".into() };
    consensus.submit(Action::RecordStart { node, description }).await.expect("recorded");
    book.changed().await.expect("told");
    assert_eq!(book.borrow().members, [(node, Some("a:1".into()))].into());
    assert_eq!(*told.lock().expect("whole"), [Addresses::from([(node, "a:1".into())])]);
    consensus.shutdown().await;
}
