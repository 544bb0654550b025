//! Records the effect of each command in the event history. The module compares the status before and after
//! the command, so it cannot miss a status change.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use crate::audit::{CHANGES_MAX, Change, push_bounded};
use crate::command::{Action, CommandError, NewLink, Outcome};
use crate::deleted_topics::DeletionStep;
use crate::events::{
    EventKind, Initiator, LinkChange, LinkName, LinkReport, LinkState, NodeChange, StatusChange, Transition,
    TransitionCause, push_transition, truncate_message,
};
use crate::failback::FailbackMode;
use crate::fleet::{NodeState, PartitionKey};
use crate::model::{Catalog, Failure, Link, LinkId, MirrorKey, MirrorStatus, NodeId};
use crate::stop::total_lost;

/// The events to record if a command succeeds. They are captured before the command is applied.
pub(super) struct PendingEvent {
    origin: Origin,
    /// The change that the request noted. It is recorded even if the action changes nothing.
    note: Option<Change>,
    change: Option<Change>,
    status: Option<PendingChange>,
}

struct Origin {
    initiator: Initiator,
    /// True if the events also belong in the audit trail.
    is_audited: bool,
}

/// The initiator and the time of a command, for the events of the actions that it consists of.
pub(super) struct Cause {
    initiator: Initiator,
    pub at_ms: i64,
}

impl Cause {
    pub fn of(event: Option<&PendingEvent>, at_ms: i64) -> Self {
        Self { initiator: event.map_or(Initiator::Link, |event| event.origin.initiator.clone()), at_ms }
    }

    pub fn of_link(at_ms: i64) -> Self {
        Self::of(None, at_ms)
    }
}

/// The facts that a request wrapper adds to its action.
pub(super) struct Request {
    via_node: NodeId,
    key: Option<Arc<str>>,
    note: Option<Change>,
}

enum PendingChange {
    Mirror { key: MirrorKey, from: Option<MirrorStatus>, cause: TransitionCause },
    Links(Vec<(LinkName, LinkChange)>),
    Nodes(Vec<(Arc<str>, NodeChange)>),
}

/// Separates an operator's request, if there is one, from the action inside it.
pub(super) fn unwrap_request(action: Action) -> Result<(Option<Request>, Action), CommandError> {
    let (request, action) = match action {
        Action::OperatorRequest { via_node, action } => (Request { via_node, key: None, note: None }, action),
        Action::AuditedRequest { via_node, key, note, action } => (Request { via_node, key, note }, action),
        action => return Ok((None, action)),
    };
    if matches!(*action, Action::OperatorRequest { .. } | Action::AuditedRequest { .. }) {
        return Err(nested_request_error());
    }
    Ok((Some(request), *action))
}

pub(super) fn nested_request_error() -> CommandError {
    CommandError::Illegal("an operator request cannot contain another operator request".into())
}

impl Catalog {
    /// Returns the events that `action` will cause, or `None` if it causes none. Call this before applying the
    /// action.
    pub(super) fn pending_event(&self, request: Option<Request>, action: &Action) -> Option<PendingEvent> {
        // The history begins with the first member.
        if self.nodes.is_empty() {
            return None;
        }
        let status = self.pending_status(action);
        let Some(Request { via_node, key, note }) = request else {
            let status = Some(status?);
            let origin = Origin { initiator: self.initiator(action), is_audited: false };
            return Some(PendingEvent { origin, note: None, change: None, status });
        };
        // An older member applies the same request and records only its status events.
        let is_audited = self.keeps_audit_trail();
        let via_node = self.node_name(via_node);
        let initiator = match key {
            Some(name) if is_audited => Initiator::Key { name: truncate_message(&name), via_node },
            _ => Initiator::Operator { via_node },
        };
        Some(PendingEvent {
            origin: Origin { initiator, is_audited },
            note: if is_audited { note.map(Change::bounded) } else { None },
            change: if is_audited { self.pending_change(action) } else { None },
            status,
        })
    }

    /// Applies one action of a larger command. Only that command enters the audit trail.
    pub(super) fn apply_part(&mut self, action: Action, cause: &Cause) -> ApplyResult {
        let pending = self.pending_event(None, &action);
        let outcome = self.apply_action(action, cause, &mut Default::default())?;
        if let Some(mut pending) = pending {
            pending.origin.initiator = cause.initiator.clone();
            self.record_event(pending, &outcome, cause.at_ms);
        }
        Ok(outcome)
    }

    /// Describes a request for `action` at any command level, for the log. Call this before applying the
    /// action. The new status of a mirror that remains is not known yet, so `to` repeats the current status.
    pub fn requested_events(&self, action: &Action) -> Vec<EventKind> {
        let mut events: Vec<EventKind> =
            self.pending_change(action).into_iter().map(EventKind::Change).collect();
        match self.pending_status(action) {
            Some(PendingChange::Mirror { key, from, cause }) => {
                let to = if cause == TransitionCause::DeleteRequested { None } else { from };
                let change = StatusChange { from, to, cause };
                let link = self.links.get(&key.link).map(|link| LinkName::of(link));
                events.extend(link.map(|link| EventKind::Mirror { link, topic: key.topic, change }));
            }
            Some(PendingChange::Links(links)) => {
                events.extend(links.into_iter().map(|(link, change)| EventKind::Link { link, change }));
            }
            Some(PendingChange::Nodes(nodes)) => {
                events.extend(nodes.into_iter().map(|(node, change)| EventKind::Node { node, change }));
            }
            None => {}
        }
        events
    }

    fn pending_status(&self, action: &Action) -> Option<PendingChange> {
        self.pending_mirror_change(action).or_else(|| self.pending_link_or_node_change(action))
    }

    fn pending_mirror_change(&self, action: &Action) -> Option<PendingChange> {
        let (key, cause) = match action {
            Action::CreateMirror(new) | Action::AutoCreateMirror(new) => {
                (&new.mirror, TransitionCause::CreateRequested)
            }
            Action::AdoptTopic { mirror: new, .. } => (&new.mirror, TransitionCause::AdoptRequested),
            Action::Failback(request) if self.promotes_first(request) => {
                (&request.stopped, TransitionCause::PromoteRequested)
            }
            Action::Failback(requested) | Action::RestoreWithOffsets { request: requested, .. } => {
                let cause = match requested.mode {
                    FailbackMode::Reverse if requested.is_revert() => TransitionCause::ResumeRequested,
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
            Action::AdvanceDeletion { mirror, step, .. } => match *step {
                DeletionStep::Retire { has_successor, .. } => (
                    mirror,
                    failed(None, &super::deleted_topics::failure_of(self.mirror(mirror)?, has_successor, 0)),
                ),
                DeletionStep::Revive => (mirror, TransitionCause::ResumeRequested),
                DeletionStep::Forget => (mirror, TransitionCause::DeleteRequested),
                _ => return None,
            },
            Action::PauseMirror { mirror } => (mirror, TransitionCause::PauseRequested),
            Action::ResumeMirror { mirror } | Action::RepairPartitions { mirror, .. } => {
                (mirror, TransitionCause::ResumeRequested)
            }
            Action::DeleteMirror { mirror } | Action::AbandonMirror { mirror } => {
                (mirror, TransitionCause::DeleteRequested)
            }
            Action::PromoteMirror { mirror } | Action::PromoteAndBlock { mirror, .. } => {
                (mirror, TransitionCause::PromoteRequested)
            }
            Action::CancelPromotion { mirror } => (mirror, TransitionCause::CancelRequested),
            Action::FailOverMirror { mirror } => (mirror, TransitionCause::FailOverRequested),
            Action::FenceMirror { mirror, .. } => (mirror, TransitionCause::CaughtUp),
            Action::MirrorStopped { mirror, ends, .. } => {
                let topic = self.mirror(mirror)?;
                let kind = topic.stop.as_ref()?.kind;
                // All members must store the same event.
                let lost = match self.supports(crate::Feature::SourceStarts) {
                    true => topic.lacking_at(ends),
                    false => total_lost(ends),
                };
                (mirror, TransitionCause::Stopped { kind, lost })
            }
            _ => return None,
        };
        let from = self.mirror_or_copy(key).map(|mirror| mirror.status);
        Some(PendingChange::Mirror { key: key.clone(), from, cause })
    }

    fn pending_link_or_node_change(&self, action: &Action) -> Option<PendingChange> {
        let node = |id: &NodeId, change| Some((self.node_name(*id)?, change));
        let nodes = match action {
            Action::CreateLink(new) | Action::CreatePreparingLink { forward: new, reverse: None } => {
                return Some(PendingChange::Links(vec![created(new)]));
            }
            Action::CreateBidirectionalLink { forward, reverse }
            | Action::CreatePreparingLink { forward, reverse: Some(reverse) } => {
                return Some(PendingChange::Links(vec![created(forward), created(reverse)]));
            }
            Action::AlterLinkConfigs { link, configs, .. } => {
                let link = self.links.get(link)?;
                let change = match (link.is_paused(), Link::is_paused_by(configs)) {
                    (false, true) => LinkChange::Paused,
                    (true, false) => LinkChange::Resumed,
                    _ => return None,
                };
                return Some(PendingChange::Links(vec![(LinkName::of(link), change)]));
            }
            Action::DeleteLink { link } => {
                let link = LinkName::of(self.links.get(link)?);
                return Some(PendingChange::Links(vec![(link, LinkChange::Deleted)]));
            }
            Action::ReportLink { link, report, .. } => {
                let link = LinkName::of(self.links.get(link)?);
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
            Action::RecordStart { description, .. } | Action::RecordProcess { description, .. } => {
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
            Action::MirrorReady { mirror, .. }
            | Action::AdoptionVerified { mirror, .. }
            | Action::FailMirror { mirror, .. }
            | Action::FenceMirror { mirror, .. }
            | Action::MirrorStopped { mirror, .. } => {
                let manager = self.mirror(mirror).and_then(|mirror| mirror.manager_assignment());
                Initiator::Node(manager.and_then(|manager| self.node_name(manager.node)))
            }
            Action::RecordStart { description, .. }
            | Action::RecordProcess { description, .. }
            | Action::AdmitNode { description, .. } => Initiator::Node(Some(description.name.clone())),
            Action::SetNodeState { node, state: NodeState::Stopping } | Action::ReportLink { node, .. } => {
                Initiator::Node(self.node_name(*node))
            }
            Action::Assign { .. } => Initiator::Coordinator,
            Action::AutoCreateMirror(_) | Action::AdvanceDeletion { .. } => Initiator::Link,
            _ => Initiator::Operator { via_node: None },
        }
    }

    /// Returns the last reported state of the link. Once that event has dropped out of the history, the
    /// result is `Active`, so an ongoing outage is reported again.
    pub fn reported_state(&self, link: &Link) -> LinkState {
        let last_report = self.events.newest.iter().rev().find_map(|event| match &event.kind {
            EventKind::Link { link: event_link, change: LinkChange::StateReported(report) }
                if *event_link == LinkName::of(link) =>
            {
                Some(report.state)
            }
            // Ignore the reports of an earlier link with the same name.
            EventKind::Link { link: of, change: LinkChange::Created } if *of == LinkName::of(link) => {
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

    pub(super) fn node_name(&self, id: NodeId) -> Option<Arc<str>> {
        self.nodes.get(&id).map(|node| node.name.clone())
    }

    /// Records the pending events after their command has been applied.
    pub(super) fn record_event(&mut self, pending: PendingEvent, outcome: &Outcome, at_ms: i64) {
        let PendingEvent { origin, note, change, status } = pending;
        if let Some(note) = note {
            self.push_event(&origin, EventKind::Change(note), at_ms);
        }
        if *outcome == Outcome::Unchanged {
            return;
        }
        if let Some(change) = change {
            self.push_event(&origin, EventKind::Change(change), at_ms);
        }
        match status {
            Some(PendingChange::Mirror { key, from, cause }) => {
                self.record_status_change(key, from, cause, origin, at_ms)
            }
            Some(PendingChange::Links(links)) => {
                for (link, change) in links {
                    self.push_event(&origin, EventKind::Link { link, change }, at_ms);
                }
            }
            Some(PendingChange::Nodes(nodes)) => {
                for (node, change) in nodes {
                    self.push_event(&origin, EventKind::Node { node, change }, at_ms);
                }
            }
            None => {}
        }
    }

    /// Records a change that no request has caused.
    pub(super) fn record_own_change(&mut self, change: Change, at_ms: i64) {
        if !self.nodes.is_empty() {
            self.push_event(
                &Origin { initiator: Initiator::Link, is_audited: false },
                EventKind::Change(change),
                at_ms,
            );
        }
    }

    /// Appends an event to the lists that it belongs in, and returns its number.
    fn push_event(&mut self, origin: &Origin, kind: EventKind, at_ms: i64) -> u64 {
        let event = Arc::make_mut(&mut self.events).record(at_ms, origin.initiator.clone(), kind);
        let number = event.number;
        if self.supports(crate::Feature::SafeDefaults) {
            crate::milestones::Milestones::keep(&mut self.milestones, &event);
        }
        if origin.is_audited {
            push_bounded(&mut Arc::make_mut(&mut self.audit).changes, event, CHANGES_MAX);
        }
        number
    }

    fn record_status_change(
        &mut self,
        key: MirrorKey,
        from: Option<MirrorStatus>,
        cause: TransitionCause,
        origin: Origin,
        at_ms: i64,
    ) {
        let to = self.mirror_or_copy(&key).map(|mirror| mirror.status);
        // These two causes can leave the status at PENDING_STOPPED, but they make the stop final, so they are
        // always recorded. So is every change that a request makes, such as a reversal that joins a promotion.
        // Other commands that keep the status are not, such as the failure of a further partition.
        let makes_stop_final =
            matches!(cause, TransitionCause::CaughtUp | TransitionCause::FailOverRequested);
        let is_recorded = from != to || makes_stop_final || origin.is_audited;
        if !is_recorded {
            return;
        }
        let Some(link) = self.links.get(&key.link) else { return };
        let step = StatusChange { from, to, cause };
        let what =
            EventKind::Mirror { link: LinkName::of(link), topic: key.topic.clone(), change: step.clone() };
        let number = self.push_event(&origin, what, at_ms);
        let mirrors = self.links.values().map(|link| link.mirrors.len()).sum();
        // A deleted mirror has no history to update.
        if let Ok(mirror) = self.mirror_or_copy_mut(&key) {
            push_transition(
                &mut mirror.history,
                Transition { number, at_ms, initiator: origin.initiator, change: step },
                mirrors,
            );
        }
    }
}

fn created(new: &NewLink) -> (LinkName, LinkChange) {
    (LinkName { name: new.name.clone(), destination: new.destination.clone() }, LinkChange::Created)
}

fn failed(partition: Option<u32>, failure: &Failure) -> TransitionCause {
    let Failure { error, offset, message, .. } = failure;
    TransitionCause::Failed { error: *error, partition, offset: *offset, message: truncate_message(message) }
}
