//! OW-3: limited bandwidth does not make partitions flap. No partition moves three times within a minute. A limited node
//! that has given partitions up receives none for a minute, and for twice as long after each repetition.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::{Catalog, NodeId, PartitionKey};

use super::Invariant;
use crate::checks::checker::Observation;

const MINUTE: Duration = Duration::from_secs(60);
const WAIT_MAX: Duration = Duration::from_secs(16 * 60);
/// The checker learns the time only now and then, and a command takes some time to commit.
const MARGIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct NoFlapping {
    now: Duration,
    /// The node that owns each partition, or that is about to.
    homes: BTreeMap<PartitionKey, NodeId>,
    moves: BTreeMap<PartitionKey, Vec<Duration>>,
    limited: BTreeMap<NodeId, LimitedNode>,
}

struct LimitedNode {
    /// The time of the first loss since the node last received a partition.
    gave_up_at: Option<Duration>,
    wait: Duration,
}

impl Invariant for NoFlapping {
    fn id(&self) -> &'static str {
        "OW-3"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Logs(logs) => self.now = logs.at,
            Observation::BandwidthChanged(node) => {
                self.limited.entry(node).or_insert(LimitedNode { gave_up_at: None, wait: MINUTE });
            }
            Observation::Owners(applied, _) => {
                for (key, to) in homes(&applied.catalog) {
                    if let Some(from) = self.homes.insert(key.clone(), to)
                        && from != to
                        && !self.limited.is_empty()
                    {
                        self.check_move(key, from, to)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl NoFlapping {
    fn check_move(&mut self, key: PartitionKey, from: NodeId, to: NodeId) -> Result<(), String> {
        let name = format!("{}[{}]", key.mirror.topic, key.partition);
        let times = self.moves.entry(key).or_default();
        times.retain(|at| self.now + MARGIN < *at + MINUTE);
        times.push(self.now);
        if times.len() > 2 {
            return Err(format!("{name} moved at {times:?}"));
        }
        if let Some(node) = self.limited.get_mut(&from) {
            node.gave_up_at.get_or_insert(self.now);
        }
        if let Some(node) = self.limited.get_mut(&to)
            && let Some(at) = node.gave_up_at.take()
        {
            let waited = self.now - at;
            if waited + MARGIN < node.wait {
                return Err(format!(
                    "the limited node {to} received {name} after {waited:?} instead of {:?}",
                    node.wait
                ));
            }
            node.wait = WAIT_MAX.min(node.wait * 2);
        }
        Ok(())
    }
}

fn homes(catalog: &Catalog) -> BTreeMap<PartitionKey, NodeId> {
    let mut homes = BTreeMap::new();
    for link in catalog.links.values() {
        for mirror in link.mirrors.values() {
            for (partition, state) in (0..).zip(&mirror.partitions) {
                let Some(assignment) = &state.assignment else { continue };
                let key = PartitionKey { mirror: link.key(&mirror.name), partition };
                let home = catalog.fleet.hand_overs.get(&key).copied().unwrap_or(assignment.node);
                homes.insert(key, home);
            }
        }
    }
    homes
}
