//! The rare events for which an auditor asks: lost nodes, operations and changes of protection.
//!
//! Each of the three kinds has its own list, so neither a routine event nor a link whose protection flaps displaces an
//! event of another kind.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::audit::{Change, push_bounded};
use crate::events::{Event, EventKind, LinkChange, LinkName, NodeChange};
use crate::link_operation::OperationKind;
use crate::model::Link;

/// The length of each list. It holds a year of ten events a day.
pub const MILESTONES_MAX: usize = 4_000;

type List = VecDeque<Arc<Event>>;

/// The events of each kind, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Milestones {
    nodes: List,
    /// The requests and ends of operations, and the creations and deletions of links.
    operations: List,
    protection: List,
}

/// The result of a failover, promotion, failback or revert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationEnd {
    pub kind: OperationKind,
    pub ending: Ending,
    pub topics: u64,
    pub duration_ms: i64,
    /// The source's offsets that a stop has not copied, or the most that a failback or a revert has deleted. It is `None` if
    /// it is unknown.
    pub lost: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    Done,
    /// A topic has failed or lacks a mirror, or a stop still owes a step.
    Incomplete,
    Cancelled,
}

impl Milestones {
    /// Adds the event if it is a milestone.
    pub(crate) fn keep(this: &mut Arc<Self>, event: &Arc<Event>) {
        let list = match &event.kind {
            EventKind::Node { change: NodeChange::Lost { .. } | NodeChange::Removed { .. }, .. } => {
                &mut Arc::make_mut(this).nodes
            }
            EventKind::Link { change: LinkChange::Created | LinkChange::Deleted, .. }
            | EventKind::Change(Change::OperationRequested { .. } | Change::OperationEnded { .. }) => {
                &mut Arc::make_mut(this).operations
            }
            EventKind::Change(Change::ProtectionChanged { .. }) => &mut Arc::make_mut(this).protection,
            _ => return,
        };
        push_bounded(list, event.clone(), MILESTONES_MAX);
    }

    /// Returns the events of all lists, in no particular order.
    pub fn events(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.nodes.iter().chain(&self.operations).chain(&self.protection)
    }

    /// Returns the end of the link's last failover or promotion that was not cancelled.
    pub fn last_switch(&self, link: &Link) -> Option<&Arc<Event>> {
        let name = LinkName::of(link);
        self.since_creation(&self.operations, &name).find(|event| {
            matches!(&event.kind, EventKind::Change(Change::OperationEnded { link, end })
                if *link == name && end.kind.stops_mirrors() && end.ending != Ending::Cancelled)
        })
    }

    /// Returns the link's last recorded level of protection.
    pub fn protection(&self, name: &LinkName) -> Option<&str> {
        self.since_creation(&self.protection, name).find_map(|event| match &event.kind {
            EventKind::Change(Change::ProtectionChanged { link, level, .. }) if link == name => {
                Some(&**level)
            }
            _ => None,
        })
    }

    /// Returns the events of a list, newest first, without those from the time of an earlier link with this name.
    fn since_creation<'a>(
        &self,
        list: &'a List,
        name: &LinkName,
    ) -> impl Iterator<Item = &'a Arc<Event>> + use<'a> {
        let is_boundary =
            |event: &&Arc<Event>| matches!(&event.kind, EventKind::Link { link, .. } if link == name);
        let first = self.operations.iter().rev().find(is_boundary).map_or(0, |event| event.number);
        list.iter().rev().take_while(move |event| event.number > first)
    }
}
