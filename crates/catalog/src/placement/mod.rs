//! Plans which node runs each mirror partition.
//!
//! The planner is a pure function of the catalog and a [`PlacementInput`], so equal inputs produce equal
//! plans. It does not decide which nodes are lost, never waits, and moves a partition only when there is a
//! reason to.
//!
//! - `view`: the load of each member, and the action that each partition needs.
//! - `affinity`: keeps the partitions of one source broker together.
//! - `repair`: immediately moves the partitions that cannot stay with their owner.
//! - `relieve`: moves the partitions that exceed the limit of a node that has fallen behind.
//! - `distance`: moves the partitions with gaps to nodes near the destination.
//! - `balance`: gradually moves other partitions, when the imbalance justifies it.
//! - [`managers`]: a separate plan for the managers of links.
//! - [`destination`]: which nodes reach a link's destination.
//! - [`voters`]: a separate plan for the Raft membership.
//! - `limits`: the thresholds and rate limits.
//! - `shutdown`: the final handovers of a node that is shutting down.

mod affinity;
mod balance;
pub mod destination;
mod distance;
mod limits;
pub mod managers;
mod relieve;
mod repair;
mod shutdown;
mod view;
pub mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::PersistentMap;
use crate::command::{Action, Move};
use crate::fleet::PartitionKey;
use crate::model::{Catalog, LinkId, MirrorTopic, NodeId};
use view::FleetView;

pub use limits::{HAND_OVER_MAX, HAND_OVERS_MAX, MOVE_COOLDOWN, RECEIVER_MAX, STOPPING_MAX, count_spread};
pub use shutdown::hand_over_remaining;

/// The maximum number of moves in one plan. It bounds the size of a Raft log entry, in which a move takes
/// about 64 bytes.
pub const MOVES_MAX: usize = 4_096;

/// The coordinator's knowledge that is not in the catalog. Times are relative to an arbitrary instant that
/// the coordinator chooses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementInput {
    pub now: Duration,
    /// The liveness of each member. A member without an entry is [`NodeLiveness::Unknown`].
    pub nodes: BTreeMap<NodeId, NodeLiveness>,
    /// The demand of each partition in bytes per second, whether or not its owner meets it. A partition without an
    /// entry counts as zero.
    pub rates: BTreeMap<PartitionKey, u64>,
    /// The nodes that do not meet their demand, for any reason. They have no room, however low that demand is.
    pub behind: BTreeSet<NodeId>,
    /// The nodes that may not have their full share of the partitions.
    pub limits: BTreeMap<NodeId, NodeLimit>,
    /// The nodes that have proved slower than others. They manage no links.
    pub slow: BTreeSet<NodeId>,
    /// The time at which each partition last got a new owner. Entries older than [`MOVE_COOLDOWN`] may be
    /// dropped.
    pub changed: PersistentMap<PartitionKey, Duration>,
    /// The start time of each handover in progress.
    pub handing_over: BTreeMap<PartitionKey, Duration>,
    /// The last time at which a handover was observed.
    pub handed_over: Option<Duration>,
    /// The links whose clusters are unreachable from some of the nodes that may accept partitions.
    pub unreachable: BTreeMap<LinkId, CutOffNodes>,
    /// What the nodes' probes of each destination have found. Nodes probe only during a failure or a stop.
    pub destinations: BTreeMap<Arc<str>, BTreeMap<NodeId, destination::Access>>,
    /// The known leaders at each link's source.
    pub leaders: BTreeMap<LinkId, TopicLeaders>,
    /// The known round trips from the nodes to each link's destination.
    pub distances: BTreeMap<LinkId, BTreeMap<NodeId, Duration>>,
}

/// What a node may own after it has fallen behind. Nodes exchange this type, so add new variants at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeLimit {
    /// The node hands over a few busy partitions, whose progress elsewhere shows whether the node is the cause.
    Probing { partitions: usize },
    /// The node keeps only what it has shown that it can copy.
    Reduced { partitions: usize, bytes_per_second: u64 },
    /// The node receives partitions again, up to this number.
    Returning { partitions: usize },
}

impl NodeLimit {
    pub fn partitions(self) -> usize {
        match self {
            Self::Probing { partitions }
            | Self::Reduced { partitions, .. }
            | Self::Returning { partitions } => partitions,
        }
    }
}

/// The id of the broker that normally leads each partition, by source topic.
pub type TopicLeaders = PersistentMap<Arc<str>, Arc<[Option<i32>]>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutOffNodes {
    /// The nodes that cannot reach the link's clusters. They get no partitions of the link.
    pub nodes: BTreeSet<NodeId>,
    /// The subset of those nodes that must hand over their partitions of the link.
    pub must_hand_over: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLiveness {
    Live {
        since: Duration,
    },
    Lost {
        since: Duration,
    },
    /// No heartbeat has arrived yet and the grace period has not ended, so the node is neither live nor lost.
    Unknown,
}

impl PlacementInput {
    pub fn liveness(&self, node: NodeId) -> NodeLiveness {
        self.nodes.get(&node).copied().unwrap_or(NodeLiveness::Unknown)
    }

    pub fn is_live(&self, node: NodeId) -> bool {
        matches!(self.liveness(node), NodeLiveness::Live { .. })
    }
}

/// The moves to propose, in order, with [`PlacementPlan::assign`] first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementPlan {
    pub assign: Vec<PlannedMove>,
    pub hand_over: Vec<PlannedMove>,
    /// The longest time to wait before planning again, even if the catalog and the nodes' liveness do not
    /// change.
    pub replan_after: Option<Duration>,
}

/// A move and its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    pub step: Move,
    pub reason: MoveReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveReason {
    /// The partition has no owner yet.
    New,
    OwnerLost,
    OwnerRemoved,
    OwnerDrains,
    OwnerStops,
    /// The owner cannot reach a cluster that other nodes can reach.
    OwnerCutOff,
    /// The owner falls behind while other nodes keep up.
    OwnerBehind,
    /// The partition has gaps, and another node is much nearer to the destination.
    OwnerDistant,
    /// The receiver of a handover can no longer accept the partition.
    ReceiverGone,
    /// The owner is live but has not released the partition within [`HAND_OVER_MAX`].
    NotReleased,
    /// The owner has more partitions than other nodes.
    Count,
    /// The owner's partitions need more bytes per second than those of other nodes.
    Rate,
}

impl MoveReason {
    /// Returns the name that is used in logs and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::OwnerLost => "owner-lost",
            Self::OwnerRemoved => "owner-removed",
            Self::OwnerDrains => "owner-drains",
            Self::OwnerStops => "owner-stops",
            Self::OwnerCutOff => "owner-cut-off",
            Self::OwnerBehind => "owner-behind",
            Self::OwnerDistant => "owner-distant",
            Self::ReceiverGone => "receiver-gone",
            Self::NotReleased => "not-released",
            Self::Count => "count",
            Self::Rate => "rate",
        }
    }
}

impl PlacementPlan {
    /// Returns true if there is nothing to propose.
    pub fn is_empty(&self) -> bool {
        self.assign.is_empty() && self.hand_over.is_empty()
    }

    fn moves(&self) -> usize {
        self.assign.len() + self.hand_over.len()
    }

    /// Returns the actions to propose, in order. There are at most two.
    pub fn into_actions(self) -> Vec<Action> {
        let steps = |planned: Vec<PlannedMove>| planned.into_iter().map(|p| p.step).collect::<Vec<_>>();
        let assign = steps(self.assign);
        let hand_over = steps(self.hand_over);
        let assign = (!assign.is_empty()).then_some(Action::Assign { moves: assign });
        let hand_over = (!hand_over.is_empty()).then_some(Action::HandOver { moves: hand_over });
        assign.into_iter().chain(hand_over).collect()
    }
}

/// The maximum number of moves of each kind that `Display` lists.
const NAMED_MAX: usize = 16;

impl fmt::Display for PlacementPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (verb, moves) in [("assign", &self.assign), ("hand over", &self.hand_over)] {
            for (index, PlannedMove { step, reason }) in moves.iter().take(NAMED_MAX).enumerate() {
                let verb = if index == 0 { verb } else { "" };
                let space = if index == 0 { " " } else { "" };
                let Move { mirror, partition, node, .. } = step;
                write!(
                    f,
                    "{separator}{verb}{space}{}[{partition}] -> {node} ({})",
                    mirror.topic,
                    reason.name()
                )?;
                separator = ", ";
            }
            f.write_str(&phrases::and_more(moves.len().saturating_sub(NAMED_MAX)))?;
            if !moves.is_empty() {
                separator = "; ";
            }
        }
        Ok(())
    }
}

/// Returns true if the changes since `before` call for a plan now. It reads only the mirrors that have changed.
pub fn is_affected(before: &Catalog, after: &Catalog) -> bool {
    let has_same_owners = |old: &MirrorTopic, new: &MirrorTopic| {
        let old_owners = old.partitions.iter().map(|partition| &partition.assignment);
        // A stopped mirror and a new one of the same name both have no owners.
        let is_replaced = old.stop.is_some() && new.stop.is_none();
        !is_replaced && old_owners.eq(new.partitions.iter().map(|partition| &partition.assignment))
    };
    before.nodes != after.nodes
        || before.fleet.hand_overs != after.fleet.hand_overs
        || after.links.values().any(|link| {
            let Some(old) = before.links.get(&link.id) else { return true };
            link.mirrors.changes_since(&old.mirrors).any(|change| {
                !change.before.zip(change.after).is_some_and(|(old, new)| has_same_owners(old, new))
            })
        })
}

/// Plans the next moves. The plan is empty while no node is live, and balancing waits until no repair is
/// needed.
pub fn plan(catalog: &Catalog, input: &PlacementInput) -> PlacementPlan {
    let mut plan = PlacementPlan::default();
    let mut view = FleetView::of(catalog, input);
    if !view.nodes.values().any(view::NodeLoad::is_live) {
        return plan;
    }
    let needs_repair = repair::repair(&mut view, &mut plan);
    let unfinished = needs_repair
        || relieve::relieve(&mut view, &mut plan)
        || distance::move_nearer(&mut view, &mut plan)
        || balance::balance(&mut view, &mut plan);
    plan.replan_after = replan_after(&view, unfinished);
    plan
}

fn replan_after(view: &FleetView<'_>, unfinished: bool) -> Option<Duration> {
    let receivers = view.receivers().count();
    if receivers == 0 || (receivers == 1 && !unfinished) {
        return None;
    }
    if !unfinished {
        return Some(limits::REPLAN_INTERVAL);
    }
    let waits = |load: &view::NodeLoad| load.is_in_slow_start(view.now) || load.room == 0;
    let step = view.receivers().any(|(_, seat)| waits(seat)).then_some(limits::SLOW_START_STEP);
    let cooldowns = view.partitions.iter().filter_map(|p| p.cooldown_until).min().map(|end| end - view.now);
    step.into_iter().chain(cooldowns).chain([limits::REPLAN_INTERVAL]).min()
}
