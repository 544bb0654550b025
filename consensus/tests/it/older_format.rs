//! Tests that stores written by earlier builds can be opened and written to.

use std::io::Read;
use std::ops::Range;

use catalog::{Action, Catalog, Command, NodeId};
use consensus::Consensus;
use flate2::read::GzDecoder;

use crate::support::disk::Disk;
use crate::support::{STARTED, action, catalog, options, submit_range};

/// The store of a single node after 50 commands, with a snapshot and later entries. Its values have no checksums.
const WITHOUT_CHECKSUMS: &[u8] = include_bytes!("recorded/store-without-checksums.redb.gz");
const RECORDED_NODE: NodeId = NodeId(15_317_215_761_880_227_201);

fn recorded(gz: &[u8]) -> Disk {
    let mut image = Vec::new();
    GzDecoder::new(gz).read_to_end(&mut image).expect("a recorded store");
    Disk::from_image(image)
}

/// Returns the catalog after the recorded commands, whose starts are those of level 1, and these further commands.
fn expected(further: Range<u64>) -> Catalog {
    let recorded = (0..50).map(|n| match action(n) {
        Action::RecordStart { description, .. } => {
            Action::StartNode { node: STARTED, name: description.name }
        }
        other => other,
    });
    let mut catalog = Catalog::default();
    for action in recorded.chain(further.map(action)) {
        catalog.apply(Command { at_ms: 0, action }).expect("accepted");
    }
    catalog
}

#[tokio::test]
async fn store_without_checksums_opens_and_accepts_commands() {
    let disk = recorded(WITHOUT_CHECKSUMS);
    let node = Consensus::open_on(disk.clone(), options("memory".as_ref())).await.expect("readable");
    assert_eq!((node.node_id(), node.status().node_name.as_str()), (RECORDED_NODE, "node-a"));
    assert_eq!(catalog(&node), expected(0..0));
    // The first of these commands records the upgrade.
    submit_range(&node, 51..120).await;
    node.shutdown().await;
    let again = Consensus::open_on(disk, options("memory".as_ref())).await.expect("readable");
    assert_eq!(catalog(&again), expected(51..120));
}
