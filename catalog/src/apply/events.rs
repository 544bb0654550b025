//! Records the effect of each command in the event history. The module compares the status before and after
//! the command, so it cannot miss a status change.
//!
//! Builds below [`EVENTS_FROM_LEVEL`] keep no history. Recording therefore starts with the first command that
//! is applied after every member has recorded that level in the Raft log. Both the level and the history are
//! part of the catalog, so every node starts at the same command, and an older build never finds unknown data
//! in the catalog. From then on, a node that starts or joins with a lower level is rejected.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use crate::command::{Action, CommandError, NewLink, Outcome};
use crate::events::{
    EVENTS_FROM_LEVEL, EventKind, Initiator, LinkChange, LinkName, LinkReport, LinkState, NodeChange,
    StatusChange, Transition, TransitionCause, push_transition, truncate_message,
};
use crate::fail_back::FailbackMode;
use crate::fleet::{NodeState, PartitionKey};
use crate::model::{Catalog, Failure, Link, LinkId, MirrorKey, MirrorStatus, NodeId};
use crate::stop::total_lost;

/// The event to record if a command succeeds. It is captured before the command is applied.
pub(super) struct PendingEvent {
    initiator: Initiator,
    change: PendingChange,
}

enum PendingChange {
    Mirror { key: MirrorKey, from: Option<MirrorStatus>, cause: TransitionCause },
    Links(Vec<(LinkName, LinkChange)>),
    Nodes(Vec<(Arc<str>, NodeChange)>),
}

/// Returns the node whose API received an operator's request, if there is one, and the action inside the
/// request.
pub(super) fn unwrap_request(action: Action) -> Result<(Option<NodeId>, Action), CommandError> {
    match action {
        Action::OperatorRequest { via_node, action }
            if !matches!(*action, Action::OperatorRequest { .. }) =>
        {
            Ok((Some(via_node), *action))
        }
        Action::OperatorRequest { .. } => Err(nested_request_error()),
        action => Ok((None, action)),
    }
}

pub(super) fn nested_request_error() -> CommandError {
    CommandError::Illegal("an operator request cannot contain another operator request".into())
}

impl Catalog {
    /// Returns true if events are recorded. Without members, `level` returns this build's own level, which
    /// the fleet has not agreed on.
    fn keeps_events(&self) -> bool {
        !self.nodes.is_empty() && self.level() >= EVENTS_FROM_LEVEL
    }

    /// Returns the event that `action` will cause, or `None` if it causes none. Call this before applying the
    /// action.
    pub(super) fn pending_event(&self, via_node: Option<NodeId>, action: &Action) -> Option<PendingEvent> {
        if !self.keeps_events() {
            return None;
        }
        let what = self.pending_mirror_change(action).or_else(|| self.pending_link_or_node_change(action))?;
        let initiator = match via_node {
            Some(node) => Initiator::Operator { via_node: self.node_name(node) },
            None => self.initiator(action),
        };
        Some(PendingEvent { initiator, change: what })
    }

    fn pending_mirror_change(&self, action: &Action) -> Option<PendingChange> {
        let (key, cause) = match action {
            Action::CreateMirror(new) | Action::AutoCreateMirror(new) => {
                (&new.mirror, TransitionCause::CreateRequested)
            }
            Action::AdoptTopic { mirror: new, .. } => (&new.mirror, TransitionCause::AdoptRequested),
            Action::FailBack(request) if self.promotes_first(request) => {
                (&request.stopped, TransitionCause::PromoteRequested)
            }
            Action::FailBack(requested) => {
                let cause = match requested.mode {
                    FailbackMode::Reverse => TransitionCause::ReverseRequested,
                    FailbackMode::Restore => TransitionCause::RestoreRequested,
                };
                (&requested.mirror.mirror, cause)
            }
            Action::MirrorReady { mirror, .. } | Action::AdoptionVerified { mirror, .. } => {
                (mirror, TransitionCause::SetUp)
            }
            Action::FailPartition { mirror, partition, failure, .. } => {
                (mirror, failed(Some(*partition), failure))
            }
            Action::FailMirror { mirror, failure } => (mirror, failed(None, failure)),
            Action::PauseMirror { mirror } => (mirror, TransitionCause::PauseRequested),
            Action::ResumeMirror { mirror } => (mirror, TransitionCause::ResumeRequested),
            Action::DeleteMirror { mirror } | Action::AbandonMirror { mirror } => {
                (mirror, TransitionCause::DeleteRequested)
            }
            Action::PromoteMirror { mirror } => (mirror, TransitionCause::PromoteRequested),
            Action::CancelPromotion { mirror } => (mirror, TransitionCause::CancelRequested),
            Action::FailOverMirror { mirror } => (mirror, TransitionCause::FailOverRequested),
            Action::FenceMirror { mirror, .. } => (mirror, TransitionCause::CaughtUp),
            Action::MirrorStopped { mirror, ends, .. } => {
                let kind = self.mirror(mirror)?.stop.as_ref()?.kind;
                (mirror, TransitionCause::Stopped { kind, lost: total_lost(ends) })
            }
            _ => return None,
        };
        let from = self.mirror(key).map(|mirror| mirror.status);
        Some(PendingChange::Mirror { key: key.clone(), from, cause })
    }

    fn pending_link_or_node_change(&self, action: &Action) -> Option<PendingChange> {
        let node = |id: &NodeId, change| Some((self.node_name(*id)?, change));
        let nodes = match action {
            Action::CreateLink(new) => {
                return Some(PendingChange::Links(vec![created(new)]));
            }
            Action::CreateBidirectionalLink { forward, reverse } => {
                return Some(PendingChange::Links(vec![created(forward), created(reverse)]));
            }
            Action::AlterLinkConfigs { link, configs, .. } => {
                let link = self.links.get(link)?;
                let change = match (link.is_paused(), Link::is_paused_by(configs)) {
                    (false, true) => LinkChange::Paused,
                    (true, false) => LinkChange::Resumed,
                    _ => return None,
                };
                return Some(PendingChange::Links(vec![(name_of(link), change)]));
            }
            Action::DeleteLink { link } => {
                let link = name_of(self.links.get(link)?);
                return Some(PendingChange::Links(vec![(link, LinkChange::Deleted)]));
            }
            Action::ReportLink { link, report, .. } => {
                let link = name_of(self.links.get(link)?);
                let report = LinkReport {
                    state: report.state,
                    error: truncate_message(&report.error),
                    message: truncate_message(&report.message),
                };
                return Some(PendingChange::Links(vec![(link, LinkChange::StateReported(report))]));
            }
            Action::AdmitNode { node, description, .. } if !self.nodes.contains_key(node) => {
                Some((description.name.clone(), NodeChange::Joined))
            }
            Action::RecordStart { description, .. } => {
                Some((description.name.clone(), NodeChange::Started { version: description.version.clone() }))
            }
            Action::SetNodeState { node: id, state } => node(
                id,
                match state {
                    NodeState::Active => NodeChange::Undrained,
                    NodeState::Draining => NodeChange::Draining,
                    NodeState::Stopping => NodeChange::Stopping,
                },
            ),
            Action::RemoveNode { node: id, lost } => node(id, NodeChange::Removed { lost: *lost }),
            Action::Assign { moves } => {
                let mut lost: BTreeMap<NodeId, u32> = BTreeMap::new();
                for m in moves {
                    let key = PartitionKey { mirror: m.mirror.clone(), partition: m.partition };
                    if let Some(owner) = self.owner(&key).filter(|owner| *owner != m.node) {
                        *lost.entry(owner).or_default() += 1;
                    }
                }
                // `node` skips a removed owner, whose removal already has an event.
                let lost =
                    lost.iter().filter_map(|(id, &partitions)| node(id, NodeChange::Lost { partitions }));
                return Some(PendingChange::Nodes(lost.collect()));
            }
            _ => None,
        };
        Some(PendingChange::Nodes(vec![nodes?]))
    }

    /// Returns the initiator of an action that is not wrapped in an operator request.
    fn initiator(&self, action: &Action) -> Initiator {
        let owner = |mirror: &MirrorKey, partition: u32| {
            let owner = self.owner(&PartitionKey { mirror: mirror.clone(), partition });
            Initiator::Node(owner.and_then(|owner| self.node_name(owner)))
        };
        match action {
            Action::FailPartition { mirror, partition, .. } => owner(mirror, *partition),
            // The owner of partition 0 manages the topic.
            Action::MirrorReady { mirror, .. }
            | Action::AdoptionVerified { mirror, .. }
            | Action::FailMirror { mirror, .. }
            | Action::FenceMirror { mirror, .. }
            | Action::MirrorStopped { mirror, .. } => owner(mirror, 0),
            Action::RecordStart { description, .. } | Action::AdmitNode { description, .. } => {
                Initiator::Node(Some(description.name.clone()))
            }
            Action::SetNodeState { node, state: NodeState::Stopping } | Action::ReportLink { node, .. } => {
                Initiator::Node(self.node_name(*node))
            }
            Action::Assign { .. } => Initiator::Coordinator,
            Action::AutoCreateMirror(_) => Initiator::Link,
            _ => Initiator::Operator { via_node: None },
        }
    }

    /// Returns the last reported state of the link. Once that event has dropped out of the history, the
    /// result is `Active`, so an ongoing outage is reported again.
    pub fn reported_state(&self, link: &Link) -> LinkState {
        let last_report = self.events.newest.iter().rev().find_map(|event| match &event.kind {
            EventKind::Link { link: event_link, change: LinkChange::StateReported(report) }
                if *event_link == name_of(link) =>
            {
                Some(report.state)
            }
            // Ignore the reports of an earlier link with the same name.
            EventKind::Link { link: of, change: LinkChange::Created } if *of == name_of(link) => {
                Some(LinkState::Active)
            }
            _ => None,
        });
        last_report.unwrap_or(LinkState::Active)
    }

    pub(super) fn report_link(&self, id: &LinkId, state: LinkState) -> ApplyResult {
        let link = self.links.get(id).ok_or_else(|| CommandError::not_found("link", &id.0))?;
        Ok(if self.reported_state(link) == state { Outcome::Unchanged } else { Outcome::Done })
    }

    fn node_name(&self, id: NodeId) -> Option<Arc<str>> {
        self.nodes.get(&id).map(|node| node.name.clone())
    }

    /// Records the pending event after its command has been applied.
    pub(super) fn record_event(&mut self, pending: PendingEvent, outcome: &Outcome, at_ms: i64) {
        let PendingEvent { initiator, change: what } = pending;
        if *outcome == Outcome::Unchanged {
            return;
        }
        match what {
            PendingChange::Mirror { key, from, cause } => {
                self.record_status_change(key, from, cause, initiator, at_ms)
            }
            PendingChange::Links(links) => {
                for (link, change) in links {
                    let what = EventKind::Link { link, change };
                    Arc::make_mut(&mut self.events).record(at_ms, initiator.clone(), what);
                }
            }
            PendingChange::Nodes(nodes) => {
                for (node, change) in nodes {
                    let what = EventKind::Node { node, change };
                    Arc::make_mut(&mut self.events).record(at_ms, initiator.clone(), what);
                }
            }
        }
    }

    fn record_status_change(
        &mut self,
        key: MirrorKey,
        from: Option<MirrorStatus>,
        cause: TransitionCause,
        initiator: Initiator,
        at_ms: i64,
    ) {
        let to = self.mirror(&key).map(|mirror| mirror.status);
        // These two causes can leave the status at PENDING_STOPPED, but they make the stop final, so they are
        // always recorded. Other commands that keep the status are not, such as the failure of a further
        // partition.
        let makes_stop_final =
            matches!(cause, TransitionCause::CaughtUp | TransitionCause::FailOverRequested);
        let Some(link) = self.links.get(&key.link).filter(|_| from != to || makes_stop_final) else {
            return;
        };
        let step = StatusChange { from, to, cause };
        let what = EventKind::Mirror { link: name_of(link), topic: key.topic.clone(), change: step.clone() };
        let number = Arc::make_mut(&mut self.events).record(at_ms, initiator.clone(), what);
        let mirrors = self.links.values().map(|link| link.mirrors.len()).sum();
        // A deleted mirror has no history to update.
        if let Ok(mirror) = self.mirror_mut(&key) {
            push_transition(
                &mut mirror.history,
                Transition { number, at_ms, initiator, change: step },
                mirrors,
            );
        }
    }
}

fn created(new: &NewLink) -> (LinkName, LinkChange) {
    (LinkName { name: new.name.clone(), destination: new.destination.clone() }, LinkChange::Created)
}

fn name_of(link: &Link) -> LinkName {
    LinkName { name: link.name.clone(), destination: link.destination.clone() }
}

fn failed(partition: Option<u32>, failure: &Failure) -> TransitionCause {
    let Failure { error, offset, message, .. } = failure;
    TransitionCause::Failed { error: *error, partition, offset: *offset, message: truncate_message(message) }
}
