//! What nodes see of links, mirrors and themselves, as values.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use actors::observe::{LinkView, Observatory, TaskError, TaskView};
use catalog::{Catalog, Link, LinkId, MirrorKey, MirrorTopic, NodeId};
use peers::tls::Trust;
use serde::{Deserialize, Serialize};

use super::health::{self, Health};
use crate::api::rows;
use crate::api::types::{ErrorRow, LagRow, LeftOutConfig};

/// What a member is asked about. Empty: only whether it answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    pub links: Vec<LinkId>,
    pub mirrors: Vec<MirrorKey>,
    /// Whose certificate it has, and whom it trusts.
    pub trust: bool,
    /// Asks for only the numbers of healthy partitions. An older node ignores this and sends every row.
    pub brief: bool,
}

/// What a member sees; what it doesn't see isn't in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    pub links: Vec<(LinkId, SeenLink)>,
    pub mirrors: Vec<(MirrorKey, SeenMirror)>,
    /// None: it wasn't asked, doesn't talk to members yet, or is of a version that doesn't tell.
    pub trust: Option<SeenTrust>,
    /// It runs no mirrors yet.
    pub is_starting: bool,
}

/// As [`peers::tls::Trust`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SeenTrust {
    pub own: bool,
    pub signed_by: Option<String>,
    pub authorities: Vec<String>,
}

impl From<Trust> for SeenTrust {
    fn from(trust: Trust) -> Self {
        let Trust { own, signed_by, authorities } = trust;
        Self { own, signed_by, authorities }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenLink {
    pub state: String,
    pub error: String,
    pub error_message: Option<String>,
    pub source_available: bool,
    /// The reason why the destination is unavailable. An older node does not send it.
    #[serde(default)]
    pub destination_error: Option<String>,
    /// Since when it is in that state, milliseconds since 1970.
    #[serde(default)]
    pub since_ms: i64,
    /// What a node does for the link beside its records, by the task's name: errors, by mirror topic.
    #[serde(default)]
    pub tasks: BTreeMap<String, BTreeMap<String, ErrorRow>>,
    /// Likewise, what isn't wrong.
    #[serde(default)]
    pub remarks: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SeenMirror {
    pub partitions: Vec<LagRow>,
    /// The partitions that have no row because they are healthy and the question was brief.
    pub healthy: Vec<u32>,
    /// What a mirror that isn't ready yet waits for.
    pub waiting_for: Option<String>,
    /// `None` if this node has not checked the topic's configs.
    pub configs_left_out: Option<Vec<LeftOutConfig>>,
}

/// What was seen anywhere.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// As the node sees it that sees the worst.
    pub links: BTreeMap<LinkId, SeenLink>,
    /// Each link as each node sees it, without its tasks.
    pub link_views: BTreeMap<LinkId, BTreeMap<NodeId, SeenLink>>,
    pub mirrors: BTreeMap<MirrorKey, BTreeMap<NodeId, SeenMirror>>,
    /// Of members that were asked and told.
    pub trust: BTreeMap<NodeId, SeenTrust>,
    /// Who was asked and didn't answer, and why.
    pub silent: BTreeMap<NodeId, String>,
    /// Who answers, and runs no mirrors yet.
    pub starting: BTreeSet<NodeId>,
}

impl Answer {
    /// What this node sees.
    pub fn of(observatory: &Observatory, question: &Question) -> Self {
        let link = |id: &LinkId| {
            let mut seen = SeenLink::from(observatory.link(id)?);
            let errors = |task: TaskView| {
                task.errors.into_iter().map(|(topic, error)| (topic.to_string(), error.into())).collect()
            };
            for mut task in observatory.tasks(id) {
                let remarks = std::mem::take(&mut task.remarks).into_iter();
                let remarks = remarks.map(|(what, remark)| (what.to_string(), remark)).collect();
                seen.remarks.insert(task.name.to_owned(), remarks);
                seen.tasks.insert(task.name.to_owned(), errors(task));
            }
            Some((id.clone(), seen))
        };
        let mirror = |key: &MirrorKey| {
            let views = observatory.partitions(key).into_iter();
            let (healthy, others): (Vec<_>, Vec<_>) =
                views.partition(|view| question.brief && health::of_view(view).health == Health::Ok);
            let seen = SeenMirror {
                partitions: others.into_iter().map(rows::observed).collect(),
                healthy: healthy.iter().map(|view| view.partition).collect(),
                waiting_for: observatory.waiting_for(key),
                configs_left_out: observatory.left_out(key).map(|all| all.iter().map(Into::into).collect()),
            };
            (seen != SeenMirror::default()).then(|| (key.clone(), seen))
        };
        Self {
            links: question.links.iter().filter_map(link).collect(),
            mirrors: question.mirrors.iter().filter_map(mirror).collect(),
            ..Self::default()
        }
    }

    /// None of its tasks writes anything for now.
    pub fn hold_back(&mut self, why: &ErrorRow) {
        for errors in self.links.iter_mut().flat_map(|(_, link)| link.tasks.values_mut()) {
            add_error(errors, String::new(), why.clone());
        }
    }
}

impl From<TaskError> for ErrorRow {
    fn from(error: TaskError) -> Self {
        Self { error_code: error.code.to_owned(), error_message: error.message }
    }
}

/// What several nodes say of the same is all told.
fn add_error(all: &mut BTreeMap<String, ErrorRow>, what: String, error: ErrorRow) {
    match all.get_mut(&what) {
        None => drop(all.insert(what, error)),
        Some(known) if known.error_message.contains(&error.error_message) => {}
        Some(known) => known.error_message.push_str(&format!("; {}", error.error_message)),
    }
}

impl From<LinkView> for SeenLink {
    fn from(view: LinkView) -> Self {
        let LinkView { state, error, error_message, source_available, destination_error, since_ms } = view;
        let (state, error) = (state.to_owned(), error.to_owned());
        Self {
            state,
            error,
            error_message,
            source_available,
            destination_error,
            since_ms,
            tasks: BTreeMap::new(),
            remarks: BTreeMap::new(),
        }
    }
}

impl SeenLink {
    /// The higher, the more an operator has to do.
    fn badness(&self) -> u8 {
        match self.state.as_str() {
            "FAILED" => 3,
            "UNAVAILABLE" => 2,
            "ACTIVE" => 1,
            _ => 0,
        }
    }
}

impl Seen {
    /// `name`: of the node, to be shown with what it sees; none where there are no others.
    pub fn add(&mut self, node: NodeId, name: Option<&str>, answer: Answer) {
        for (id, mut link) in answer.links {
            let (own_tasks, own_remarks) =
                (std::mem::take(&mut link.tasks), std::mem::take(&mut link.remarks));
            self.link_views.entry(id.clone()).or_default().insert(node, link.clone());
            if let Some((message, name)) = link.error_message.as_mut().zip(name) {
                message.push_str(&format!(" (seen by node {name})"));
            }
            let held = self.links.entry(id).or_default();
            // Each node does its part of a task.
            let mut tasks = std::mem::take(&mut held.tasks);
            for (name, errors) in own_tasks {
                let all = tasks.entry(name).or_default();
                errors.into_iter().for_each(|(what, error)| add_error(all, what, error));
            }
            let mut remarks = std::mem::take(&mut held.remarks);
            for (name, some) in own_remarks {
                remarks.entry(name).or_default().extend(some);
            }
            if link.badness() > held.badness() {
                *held = link;
            }
            (held.tasks, held.remarks) = (tasks, remarks);
        }
        for (key, mirror) in answer.mirrors {
            self.mirrors.entry(key).or_default().insert(node, mirror);
        }
        self.trust.extend(answer.trust.map(|trust| (node, trust)));
        self.starting.extend(answer.is_starting.then_some(node));
    }

    /// Returns the link with the tasks of all nodes and the worst error of any node. Its state is that of
    /// [`link_view`](Self::link_view).
    pub fn link(&self, link: &Link) -> Option<SeenLink> {
        let (_, view) = self.link_view(link)?;
        let SeenLink { error, error_message, tasks, remarks, .. } = self.links.get(&link.id)?.clone();
        Some(SeenLink { error, error_message, tasks, remarks, ..view.clone() })
    }

    pub fn node_view(&self, id: &LinkId, node: NodeId) -> Option<&SeenLink> {
        self.link_views.get(id)?.get(&node)
    }

    /// Returns the view that decides a link's state: the worst among the nodes that own its partitions or, if none of
    /// them has a view, among all nodes.
    pub fn link_view(&self, link: &Link) -> Option<(NodeId, &SeenLink)> {
        let owners: BTreeSet<NodeId> = link.mirrors.values().flat_map(|mirror| owners(mirror)).collect();
        self.worst_view(&link.id, |node| owners.contains(&node))
            .or_else(|| self.worst_view(&link.id, |_| true))
    }

    /// Returns the view that decides a mirror topic's status: the worst among the nodes that own its partitions or, if
    /// none of them has a view, that of its link.
    pub fn mirror_view(&self, link: &Link, mirror: &MirrorTopic) -> Option<&SeenLink> {
        let owners = owners(mirror);
        let view = self.worst_view(&link.id, |node| owners.contains(&node)).or_else(|| self.link_view(link));
        view.map(|(_, view)| view)
    }

    /// Among equally bad views the lowest node id wins, so that every node that is asked picks the same one.
    fn worst_view(&self, id: &LinkId, counts: impl Fn(NodeId) -> bool) -> Option<(NodeId, &SeenLink)> {
        let views = self.link_views.get(id)?.iter().map(|(node, view)| (*node, view));
        let views = views.filter(|(node, _)| counts(*node));
        views.max_by_key(|(node, view)| (view.badness(), !view.source_available, Reverse(*node)))
    }

    /// Each partition as its owner sees it; what others remember of it is past.
    pub fn partitions(&self, link: &Link, mirror: &MirrorTopic) -> BTreeMap<u32, LagRow> {
        let Some(by_node) = self.mirrors.get(&link.key(&mirror.name)) else { return BTreeMap::new() };
        let owner =
            |partition: u32| Some(mirror.partitions.get(partition as usize)?.assignment.as_ref()?.node);
        let rows =
            by_node.iter().flat_map(|(node, seen)| seen.partitions.iter().map(move |row| (*node, row)));
        rows.filter(|(node, row)| owner(row.partition) == Some(*node))
            .map(|(_, row)| (row.partition, row.clone()))
            .collect()
    }

    /// Returns the configs that the mirror topic did not get, as the node that syncs them reports.
    pub fn configs_left_out(&self, link: &Link, mirror: &MirrorTopic) -> Option<Vec<LeftOutConfig>> {
        let owner = mirror.first_assignment().filter(|_| mirror.status != catalog::MirrorStatus::Stopped)?;
        self.mirrors.get(&link.key(&mirror.name))?.get(&owner.node)?.configs_left_out.clone()
    }

    pub fn waiting_for(&self, key: &MirrorKey) -> Option<String> {
        self.mirrors.get(key)?.values().find_map(|seen| seen.waiting_for.clone())
    }

    /// Why nothing is known of what that node runs.
    pub fn silence(&self, catalog: &Catalog, node: NodeId) -> Option<String> {
        let why = self.silent.get(&node)?;
        Some(format!("node {} doesn't answer: {why}", node_name(catalog, node)))
    }
}

/// Returns the nodes that own partitions of a mirror topic.
pub fn owners(mirror: &MirrorTopic) -> BTreeSet<NodeId> {
    mirror.partitions.iter().filter_map(|p| Some(p.assignment.as_ref()?.node)).collect()
}

pub fn node_name(catalog: &Catalog, node: NodeId) -> String {
    catalog.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.name.to_string())
}
