//! Test helpers: a command sequence with a known effect, and an in-memory disk, network and fleet.

pub mod disk;
pub mod fleet;
pub mod net;
pub mod rng;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{Action, Catalog, Command, NodeId, Outcome};
use consensus::{Consensus, Options};
use runtime::clock::WallClock;

/// A node that the commands start again and again: a command applied twice shows as one start
/// too many.
const STARTED: NodeId = NodeId(9);

/// Command number `n` of the sequence. Each third starts a node, the others create a cluster.
pub fn action(n: u64) -> Action {
    if n.is_multiple_of(3) {
        let description = NodeDescription { name: format!("start-{n}").into(), ..fleet::description(0) };
        return Action::RecordStart { node: STARTED, description };
    }
    let configs = BTreeMap::from([
        ("bootstrap.servers".to_owned(), format!("broker-{n}:9092")),
        ("client.id".to_owned(), "x".repeat(100)),
    ]);
    Action::CreateCluster { name: format!("c{n}").into(), cluster_id: format!("id-{n}").into(), configs }
}

/// The catalog after the first `count` commands.
pub fn model(count: u64) -> Catalog {
    let mut catalog = Catalog::default();
    for n in 0..count {
        let applied = catalog.apply(Command { at_ms: 0, action: action(n) });
        assert_eq!(applied, Ok(Outcome::Done), "command {n}");
    }
    catalog
}

/// Returns the number of commands in the catalog, and asserts that they are a complete prefix of the sequence.
pub fn commands_held(catalog: &Catalog) -> u64 {
    let starts = catalog.nodes.get(&STARTED).map_or(0, |node| node.starts);
    let held = starts + catalog.clusters.len() as u64;
    assert_eq!(*catalog, model(held), "not the state after the first {held} commands");
    held
}

/// Returns options under which a node takes a snapshot and purges its log every few commands. The clock is
/// that of [`model`].
pub fn options(dir: &Path) -> Options {
    Options {
        snapshot_after_entries: 20,
        log_kept_entries: 5,
        clock: fixed_clock(),
        ..Options::new(dir, "node-a")
    }
}

pub fn catalog(consensus: &Consensus) -> Catalog {
    consensus.watch().borrow().catalog.clone()
}

pub async fn submit_range(consensus: &Consensus, range: std::ops::Range<u64>) {
    for n in range {
        assert_eq!(consensus.submit(action(n)).await.expect("submit"), Outcome::Done, "command {n}");
    }
}

/// A fixed clock, for catalogs that must come out equal.
pub fn fixed_clock() -> WallClock {
    WallClock::new(|| 0)
}

pub const SECOND: Duration = Duration::from_secs(1);
