//! Which nodes reach a link's destination, which is all that a stop needs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{CutOffNodes, PlacementInput};
use crate::fleet::NodeState;
use crate::model::{Catalog, Link, MirrorStatus, NodeId};

/// The result of a node's probes of one cluster. Nodes exchange this type, so add new variants at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// The first probe has not ended.
    Pending,
    Works,
    /// The probes have begun to fail, which a broker's restart can explain.
    Failing,
    Failed,
    /// The probes have just begun to succeed again.
    Recovering,
}

impl Access {
    pub fn has_responded(self) -> bool {
        matches!(self, Self::Works | Self::Recovering)
    }
}

/// Returns true if clients wait for a stop of the link that needs only its destination.
pub fn is_stopping(link: &Link) -> bool {
    let mut pending = link.mirrors.values().filter(|mirror| mirror.status == MirrorStatus::PendingStopped);
    pending.any(|mirror| mirror.is_fenced() || mirror.is_landing())
}

/// The nodes that probe a link's destination, by their results. All sets are empty unless a live node reaches it.
#[derive(Default)]
pub(super) struct Probed {
    pub reaching: BTreeSet<NodeId>,
    pub undecided: BTreeSet<NodeId>,
    pub cut_off: BTreeSet<NodeId>,
}

impl Probed {
    /// A stop does not wait for a result to settle.
    pub fn of(link: &Link, input: &PlacementInput) -> Self {
        let mut probed = Self::default();
        let Some(results) = input.destinations.get(&link.destination) else { return probed };
        for (node, access) in results.iter().filter(|(node, _)| input.is_live(**node)) {
            let set = match access {
                Access::Works => &mut probed.reaching,
                Access::Failed => &mut probed.cut_off,
                Access::Recovering if is_stopping(link) => &mut probed.reaching,
                Access::Failing if is_stopping(link) => &mut probed.cut_off,
                _ => &mut probed.undecided,
            };
            set.insert(*node);
        }
        if probed.reaching.is_empty() { Self::default() } else { probed }
    }
}

impl PlacementInput {
    /// Lets the destination alone decide who is cut off from a link that lands on a cut. Its partitions read from there.
    pub fn with_landings(mut self, catalog: &Catalog) -> Self {
        let is_active =
            |id: &NodeId| catalog.nodes.get(id).is_some_and(|node| node.state == NodeState::Active);
        for link in catalog.links.values().filter(|link| link.is_landing()) {
            let Probed { reaching, undecided, cut_off } = Probed::of(link, &self);
            if reaching.iter().any(is_active) && cut_off.iter().any(is_active) {
                let nodes = &cut_off | &undecided;
                self.unreachable.insert(link.id.clone(), CutOffNodes { nodes, must_hand_over: cut_off });
            }
        }
        self
    }
}
