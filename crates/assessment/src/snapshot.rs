//! The status messages that nodes exchange, and the snapshot that merges their responses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::states::{LinkError, LinkState, PartitionState};
use api_model::{ErrorRow, LagRow, LeftOutConfig, Problem};
use catalog::{Catalog, Link, LinkId, MirrorKey, MirrorTopic, NodeId};
use data_path::status::copy_work::CopyWork;
use data_path::status::group_states::GroupStates;
use data_path::status::readings::Ages;
use data_path::status::registry::LinkView;
use data_path::status::registry::STOP_FINISHER_TASK;
use peers::tls::Trust;
use relay::hub::HubStatus;
use serde::{Deserialize, Serialize};

use super::measures::{FleetMeasures, NodeMeasures};

/// A request for a node's status. An empty request only checks that the node responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusRequest {
    pub links: Vec<LinkId>,
    pub mirrors: Vec<MirrorKey>,
    /// Requests the authority that signed the node's certificate and the authorities that the node trusts.
    pub trust: bool,
    /// Requests only the indexes of healthy partitions instead of their rows.
    pub brief: bool,
    /// Requests the relays that are connected to the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relays: bool,
    /// Requests the measures of these links.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub measures: Vec<LinkId>,
}

/// A node's status. Links and mirror topics that the node knows nothing about are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusResponse {
    pub links: Vec<(LinkId, ObservedLink)>,
    pub mirrors: Vec<(MirrorKey, ObservedMirror)>,
    /// `None` if trust was not requested, or if the node's peer networking has not started.
    pub trust: Option<ObservedTrust>,
    /// True if the node's data plane has not started yet.
    pub is_starting: bool,
    /// `None` if relays were not requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relays: Option<HubStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measures: Option<NodeMeasures>,
    /// The slow nodes with their descriptions. Only the coordinator sends any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub slow_nodes: Vec<(NodeId, String)>,
    /// What is wrong with this node, and with the voters if it is the Raft leader. Each text follows the node's name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unfit_nodes: Vec<(NodeId, String)>,
}

/// The serializable form of [`peers::tls::Trust`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObservedTrust {
    pub own: bool,
    pub signed_by: Option<String>,
    pub authorities: Vec<String>,
}

impl From<Trust> for ObservedTrust {
    fn from(trust: Trust) -> Self {
        let Trust { operator_supplied: own, signed_by, authorities } = trust;
        Self { own, signed_by, authorities }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedLink {
    pub state: LinkState,
    pub error: LinkError,
    pub error_message: Option<String>,
    pub source_available: bool,
    /// The reason why the destination is unavailable.
    #[serde(default)]
    pub destination_error: Option<String>,
    /// The time at which the link entered this state, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub since_ms: i64,
    /// The problems of each task. In a snapshot, they are sorted by subject.
    #[serde(default)]
    pub problems: BTreeMap<String, Vec<Problem>>,
    /// The tasks that have completed a round. Only a snapshot has them.
    #[serde(skip)]
    pub reported_tasks: BTreeSet<String>,
    /// The keys are the tasks that have completed a round. A node of 0.5.0 also reads whether a value is empty, so a
    /// task with errors has one blank row. A snapshot has `reported_tasks` instead.
    #[serde(default)]
    pub tasks: BTreeMap<String, BTreeMap<String, ErrorRow>>,
    /// The findings of the offset sync.
    #[serde(default)]
    pub group_states: Option<GroupStates>,
    /// The node's recent readings.
    #[serde(default, skip_serializing_if = "Ages::is_empty")]
    pub readings: Ages,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObservedMirror {
    pub partitions: Vec<LagRow>,
    /// The healthy partitions whose rows were omitted because the request set `brief`.
    pub healthy: Vec<u32>,
    /// The lag of each of these partitions, in offsets and in milliseconds.
    pub healthy_lags: Vec<(i64, Option<i64>)>,
    /// The log ends of those mirror partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub healthy_ends: Vec<Option<i64>>,
    /// The partitions whose lag comes from an open source transaction.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub behind_transactions: BTreeSet<u32>,
    /// The cluster to whose clients a partition yields while its lag keeps growing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crowded_out_at: Option<LinkEnd>,
    /// The work of the partitions that have run on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyWork>,
    /// The condition that the mirror is waiting for, if any.
    pub waiting_for: Option<String>,
    /// What is overdue while the mirror's stop waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_delay: Option<String>,
    /// `None` if this node has not checked the topic's configs.
    pub configs_left_out: Option<Vec<LeftOutConfig>>,
    /// The node's recent readings.
    #[serde(default, skip_serializing_if = "Ages::is_empty")]
    pub readings: Ages,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkEnd {
    Source,
    Destination,
}

/// The merged status responses of the fleet's nodes.
#[derive(Clone, Debug, Default)]
pub struct FleetSnapshot {
    /// The time at which the nodes were asked, in milliseconds since the Unix epoch.
    pub taken_at_ms: i64,
    /// The worst state of each link on any node, with the task errors and remarks of all nodes.
    pub links: BTreeMap<LinkId, ObservedLink>,
    /// Each link as each node sees it, without its tasks.
    pub link_views: BTreeMap<LinkId, BTreeMap<NodeId, ObservedLink>>,
    /// The nodes that own partitions of each link. Without this cache, each mirror of a silent node would scan its link.
    pub link_owners: BTreeMap<LinkId, BTreeSet<NodeId>>,
    /// The reports are boxed, because even the smallest map has room for eleven values.
    pub mirrors: BTreeMap<MirrorKey, BTreeMap<NodeId, Box<ObservedMirror>>>,
    /// The trust state of each node that reported it.
    pub trust: BTreeMap<NodeId, ObservedTrust>,
    /// The relays of each node that reported them.
    pub relays: BTreeMap<NodeId, HubStatus>,
    pub measures: FleetMeasures,
    /// The nodes that did not respond, each with its error.
    pub unresponsive: BTreeMap<NodeId, String>,
    /// The nodes that responded but whose data plane has not started yet.
    pub starting: BTreeSet<NodeId>,
    /// The nodes that the coordinator has found slow, with their descriptions.
    pub slow_nodes: BTreeMap<NodeId, String>,
    pub unfit_nodes: BTreeSet<(NodeId, String)>,
    /// The pairs of running nodes that cannot reach each other.
    pub failed_paths: BTreeSet<(NodeId, NodeId)>,
    /// The mirrors whose source topic this node has just failed to read. Their owners may not know that yet.
    pub unreadable_sources: BTreeSet<MirrorKey>,
    /// The source's answer for those mirrors, as far as it is known.
    pub why_unreadable: BTreeMap<MirrorKey, Arc<str>>,
    pub visible: Visible,
}

/// The links and the registered clusters whose names the reader of a snapshot may know. `None` stands for all.
#[derive(Clone, Debug, Default)]
pub struct Visible {
    pub links: Option<BTreeSet<LinkId>>,
    pub clusters: Option<BTreeSet<String>>,
}

impl Visible {
    pub fn has_link(&self, link: &Link) -> bool {
        self.links.as_ref().is_none_or(|links| links.contains(&link.id))
    }

    /// Returns text such as `link 'east-west'`.
    pub fn link(&self, link: &Link) -> String {
        if self.has_link(link) { format!("link '{}'", link.name) } else { "another link".to_owned() }
    }

    /// Returns text such as `'west'`.
    pub fn cluster(&self, name: &str) -> String {
        let is_visible = self.clusters.as_ref().is_none_or(|clusters| clusters.contains(name));
        if is_visible { format!("'{name}'") } else { "another cluster".to_owned() }
    }

    /// Returns text such as `the upstream link 'east-west' on 'west'`.
    pub fn upstream_link(&self, link: &Link) -> String {
        match self.has_link(link) {
            true => format!("the upstream link '{}' on '{}'", link.name, link.destination),
            false => "an upstream link".to_owned(),
        }
    }
}

impl StatusResponse {
    /// Drops the tasks without errors of the links that another node manages. Their rounds have checked nothing, so they
    /// must not stand in for a manager that is silent or has not completed a round.
    pub fn drop_idle_tasks(&mut self, catalog: &Catalog, node: NodeId) {
        for (id, observed) in &mut self.links {
            let manager = catalog.links.get(&*id).and_then(|link| link.manager.assignment.as_ref());
            if manager.is_some_and(|manager| manager.node != node) {
                observed.tasks.retain(|_, rows| !rows.is_empty());
            }
        }
    }

    /// Adds the reason why this node's tasks cannot write at the moment to the errors of every task.
    pub fn mark_tasks_blocked(&mut self, reason: &Problem) {
        for (_, link) in &mut self.links {
            for (name, mut problems) in std::mem::take(&mut link.problems) {
                problems.push(reason.clone());
                link.set_task(&name, problems);
            }
        }
    }
}

impl From<LinkView> for ObservedLink {
    fn from(view: LinkView) -> Self {
        let LinkView { state, error, error_message, source_available, destination_error, since_ms } = view;
        let state = state.into();
        let error = error.into();
        Self { state, error, error_message, source_available, destination_error, since_ms, ..Self::default() }
    }
}

impl ObservedLink {
    /// Adds a task that has completed a round to a response.
    pub fn set_task(&mut self, name: &str, problems: Vec<Problem>) {
        let row = problems.iter().any(Problem::is_error).then(Default::default);
        self.tasks.insert(name.to_owned(), row.into_iter().collect());
        self.problems.insert(name.to_owned(), problems);
    }

    pub fn problems_of(&self, task: &str) -> std::slice::Iter<'_, Problem> {
        self.problems.get(task).map(|problems| problems.iter()).unwrap_or_default()
    }

    /// Ranks the link's state. A higher value needs more attention from an operator.
    fn severity(&self) -> u8 {
        match self.state {
            LinkState::Failed => 3,
            LinkState::Unavailable => 2,
            LinkState::Active => 1,
            _ => 0,
        }
    }
}

impl FleetSnapshot {
    /// Merges one node's response. `name` is the node name to add to link errors, or `None` in a single-node
    /// fleet.
    pub fn add(&mut self, node: NodeId, name: Option<&str>, response: StatusResponse) {
        for (id, mut link) in response.links {
            let mut groups = link.group_states.take().unwrap_or_default();
            let mut reported_tasks: BTreeSet<String> = std::mem::take(&mut link.tasks).into_keys().collect();
            let of_node = std::mem::take(&mut link.problems);
            self.link_views.entry(id.clone()).or_default().insert(node, link.clone());
            if let Some((message, name)) = link.error_message.as_mut().zip(name) {
                message.push_str(&format!(" (seen by node {name})"));
            }
            let merged = self.links.entry(id).or_default();
            // Each node runs its own part of a task, so the errors and remarks of all nodes are merged.
            let mut problems = std::mem::take(&mut merged.problems);
            for (task, new) in of_node {
                let all = problems.entry(task).or_default();
                all.extend(new);
                all.sort_by(|one, other| one.subject.cmp(&other.subject).then_with(|| one.cmp(other)));
                all.dedup();
            }
            reported_tasks.append(&mut merged.reported_tasks);
            groups.merge(merged.group_states.take().unwrap_or_default());
            if link.severity() > merged.severity() {
                *merged = link;
            }
            merged.problems = problems;
            merged.reported_tasks = reported_tasks;
            merged.group_states = Some(groups);
        }
        for (key, mut mirror) in response.mirrors {
            // The vector has room for at least four of these large rows, and a node often owns only one partition.
            mirror.partitions.shrink_to_fit();
            self.mirrors.entry(key).or_default().insert(node, Box::new(mirror));
        }
        self.trust.extend(response.trust.map(|trust| (node, trust)));
        self.relays.extend(response.relays.map(|relays| (node, relays)));
        self.measures.extend(response.measures.map(|measures| (node, measures)));
        self.slow_nodes.extend(response.slow_nodes);
        self.unfit_nodes.extend(response.unfit_nodes);
        self.starting.extend(response.is_starting.then_some(node));
    }

    /// Returns the link with the tasks of all nodes and the worst error of any node. Its state is that of
    /// [`link_view`](Self::link_view).
    pub fn link(&self, link: &Link) -> Option<ObservedLink> {
        let (_, view) = self.link_view(link)?;
        let ObservedLink { error, error_message, problems, reported_tasks, group_states, .. } =
            self.links.get(&link.id)?.clone();
        Some(ObservedLink { error, error_message, problems, reported_tasks, group_states, ..view.clone() })
    }

    pub fn node_view(&self, id: &LinkId, node: NodeId) -> Option<&ObservedLink> {
        self.link_views.get(id)?.get(&node)
    }

    /// Returns the view that decides a link's state: the worst among the nodes that own its partitions or, if none of
    /// them has a view, among all nodes.
    pub fn link_view(&self, link: &Link) -> Option<(NodeId, &ObservedLink)> {
        self.link_views.get(&link.id)?;
        let owners = self.link_owners.get(&link.id).cloned().unwrap_or_else(|| link_owners(link));
        self.worst_view(&link.id, |node| owners.contains(&node))
            .or_else(|| self.worst_view(&link.id, |_| true))
    }

    /// Returns the view that decides a mirror topic's status: the worst among the nodes that own its partitions or, if
    /// none of them has a view, that of its link.
    pub fn mirror_view(&self, link: &Link, mirror: &MirrorTopic) -> Option<&ObservedLink> {
        let owners = owners(mirror);
        let view = self.worst_view(&link.id, |node| owners.contains(&node)).or_else(|| self.link_view(link));
        view.map(|(_, view)| view)
    }

    /// Returns the worst view among the selected nodes. The lowest node id breaks a tie, so that every node
    /// picks the same view.
    fn worst_view(
        &self,
        id: &LinkId,
        is_selected: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, &ObservedLink)> {
        let views = self.link_views.get(id)?.iter().map(|(node, view)| (*node, view));
        let views = views.filter(|(node, _)| is_selected(*node));
        views.max_by_key(|(node, view)| (view.severity(), !view.source_available, Reverse(*node)))
    }

    /// Returns each partition's row as its owner reported it. Rows from other nodes are stale and are
    /// ignored.
    pub fn partitions(&self, link: &Link, mirror: &MirrorTopic) -> BTreeMap<u32, LagRow> {
        let Some(by_node) = self.mirrors.get(&link.key(&mirror.name)) else { return BTreeMap::new() };
        let owner =
            |partition: u32| Some(mirror.partitions.get(partition as usize)?.assignment.as_ref()?.node);
        let rows = by_node
            .iter()
            .flat_map(|(node, observed)| observed.partitions.iter().map(move |row| (*node, row)));
        rows.filter(|(node, row)| owner(row.partition) == Some(*node))
            .map(|(_, row)| (row.partition, row.clone()))
            .collect()
    }

    /// Returns the configs that the mirror topic did not get, as the node that syncs them reports.
    pub fn configs_left_out(&self, link: &Link, mirror: &MirrorTopic) -> Option<Vec<LeftOutConfig>> {
        if mirror.status == catalog::MirrorStatus::Stopped {
            return None;
        }
        let owner = mirror.manager_assignment()?;
        self.mirrors.get(&link.key(&mirror.name))?.get(&owner.node)?.configs_left_out.clone()
    }

    pub fn waiting_for(&self, key: &MirrorKey) -> Option<String> {
        self.mirrors.get(key)?.values().find_map(|observed| observed.waiting_for.clone())
    }

    /// Works like [`Self::waiting_for`], and also knows the cause of a stop's wait and the waits that no node reports.
    pub fn mirror_wait(&self, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<String> {
        if mirror.awaits_preparation() {
            return Some(format!("prepared directories; see 'lockstep link prepare {}'", link.name));
        }
        let key = link.key(&mirror.name);
        match (self.waiting_for(&key), self.stop_delay(&key)) {
            (Some(wait), Some(delay)) => Some(format!("{wait} ({delay})")),
            (None, _) if mirror.status == catalog::MirrorStatus::PendingStopped => {
                Some(self.wait_for_manager(catalog, mirror))
            }
            (wait, _) => wait,
        }
    }

    pub fn stop_delay(&self, key: &MirrorKey) -> Option<&str> {
        self.mirrors.get(key)?.values().find_map(|observed| observed.stop_delay.as_deref())
    }

    fn wait_for_manager(&self, catalog: &Catalog, mirror: &MirrorTopic) -> String {
        let Some(manager) = mirror.manager_assignment() else {
            return "the Raft leader to name a manager for the link".to_owned();
        };
        match self.unresponsive_message(catalog, manager.node) {
            Some(cause) => format!("the link's manager ({cause})"),
            None => format!("node '{}' to take the next step", node_name(catalog, manager.node)),
        }
    }

    /// Adds the last obstacle to the wait for the steps that a stopped topic is still owed.
    pub fn explain_owed_steps(&self, link: &Link, wait: String) -> String {
        match self.links.get(&link.id).and_then(|observed| observed.problems_of(STOP_FINISHER_TASK).next()) {
            Some(problem) => format!("{wait} ({})", problem.detail),
            None => wait,
        }
    }

    /// Names a failed path between two running nodes, and counts the others.
    pub fn failed_paths_message(&self, catalog: &Catalog) -> Option<String> {
        let (one, other) = self.failed_paths.first()?;
        let more = match self.failed_paths.len() - 1 {
            0 => String::new(),
            more => format!(" (and {more} more)"),
        };
        let (one, other) = (node_name(catalog, *one), node_name(catalog, *other));
        Some(format!("the network path between nodes {one} and {other}{more} has failed"))
    }

    /// Returns a message with the error if `node` did not respond.
    pub fn unresponsive_message(&self, catalog: &Catalog, node: NodeId) -> Option<String> {
        let reason = self.unresponsive.get(&node)?;
        Some(format!("node {} does not respond: {reason}", node_name(catalog, node)))
    }
}

/// Returns true if a partition in this state has compared the end of its log with the source, so that its lag counts
/// no foreign record as mirrored.
pub fn has_compared_logs(state: &PartitionState) -> bool {
    matches!(state, PartitionState::Running | PartitionState::Filling | PartitionState::Stopped)
}

/// Returns the nodes that own partitions of a mirror topic.
pub fn owners(mirror: &MirrorTopic) -> BTreeSet<NodeId> {
    mirror.partitions.iter().filter_map(|p| Some(p.assignment.as_ref()?.node)).collect()
}

/// Returns the nodes that have a status of the mirror topic. Its manager knows what it waits for.
pub fn reporters(mirror: &MirrorTopic) -> BTreeSet<NodeId> {
    let mut nodes = owners(mirror);
    nodes.extend(mirror.manager_assignment().map(|manager| manager.node));
    nodes
}

pub fn node_name(catalog: &Catalog, node: NodeId) -> String {
    catalog.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.name.to_string())
}

/// Returns the nodes that own a partition of the link.
pub fn link_owners(link: &Link) -> BTreeSet<NodeId> {
    let partitions = link.mirrors.values().flat_map(|mirror| &mirror.partitions);
    // `collect` would first sort one entry for each partition.
    let mut owners = BTreeSet::new();
    owners.extend(partitions.filter_map(|p| Some(p.assignment.as_ref()?.node)));
    owners
}
