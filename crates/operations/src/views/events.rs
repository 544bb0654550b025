//! Builds the rows of events, and reads times and failures from a history.

use std::sync::Arc;

use api_model::{EventRow, TransitionErrorRow, states};
use catalog::events::{
    Event, EventKind, History, Initiator, LinkChange, LinkName, LinkState, NodeChange, StatusChange,
    Transition, TransitionCause,
};
use catalog::{Catalog, Link, MirrorStatus};

use crate::views::audit;

pub fn row(event: &Event) -> EventRow {
    let (asked_by, asked_at, key) = match &event.initiator {
        Initiator::Operator { via_node } => (states::EventInitiator::Operator, via_node.as_ref(), None),
        Initiator::Key { name, via_node } => {
            (states::EventInitiator::Operator, via_node.as_ref(), Some(name.to_string()))
        }
        Initiator::Node(node) => (states::EventInitiator::Node, node.as_ref(), None),
        Initiator::Coordinator => (states::EventInitiator::Coordinator, None, None),
        Initiator::Link => (states::EventInitiator::Link, None, None),
    };
    EventRow {
        number: event.number,
        time_ms: event.at_ms,
        asked_by,
        asked_at: asked_at.map(ToString::to_string),
        key,
        ..describe(&event.kind)
    }
}

/// Returns a row with the kind, subject and cause of an event. Its number, time and initiator are not set.
pub fn describe(what: &EventKind) -> EventRow {
    let row = EventRow { kind: kind(what), ..EventRow::default() };
    let cluster_and_name =
        |link: &LinkName| (Some(link.destination.to_string()), Some(link.name.to_string()));
    match what {
        EventKind::Link { link, change } => {
            let (cluster, link) = cluster_and_name(link);
            let found = match change {
                LinkChange::StateReported(report) => Some(report),
                _ => None,
            };
            EventRow {
                cluster,
                link,
                cause: found
                    .filter(|report| report.state != LinkState::Active)
                    .map(|report| report.error.to_string()),
                cause_message: found
                    .map(|report| report.message.to_string())
                    .filter(|message| !message.is_empty()),
                ..row
            }
        }
        EventKind::Mirror { link, topic, change: step @ StatusChange { from, to, cause } } => {
            let (cluster, link) = cluster_and_name(link);
            let name = |status: MirrorStatus| status.name().into();
            EventRow {
                cluster,
                link,
                topic: Some(topic.to_string()),
                from: from.map(name),
                to: to.map(name),
                cause: Some(cause.name().to_owned()),
                cause_message: cause_message(step),
                ..row
            }
        }
        EventKind::Node { node, change } => {
            EventRow { node: Some(node.to_string()), cause_message: node_change_message(change), ..row }
        }
        EventKind::Change(change) => audit::with_change(row, change),
        EventKind::Refused { request, count } => audit::with_refusal(row, request.as_ref(), *count),
    }
}

fn kind(what: &EventKind) -> states::EventKind {
    match what {
        EventKind::Link { change: LinkChange::Created, .. } => states::EventKind::LinkCreated,
        EventKind::Link { change: LinkChange::Paused, .. } => states::EventKind::LinkPaused,
        EventKind::Link { change: LinkChange::Resumed, .. } => states::EventKind::LinkResumed,
        EventKind::Link { change: LinkChange::Deleted, .. } => states::EventKind::LinkDeleted,
        EventKind::Link { change: LinkChange::StateReported(report), .. } => match report.state {
            LinkState::Active => states::EventKind::LinkAvailable,
            LinkState::Unavailable => states::EventKind::LinkUnavailable,
            LinkState::Failed => states::EventKind::LinkFailed,
        },
        EventKind::Mirror { change: StatusChange { from: None, .. }, .. } => states::EventKind::MirrorCreated,
        EventKind::Mirror { change: StatusChange { to: None, .. }, .. } => states::EventKind::MirrorDeleted,
        EventKind::Mirror { .. } => states::EventKind::MirrorChanged,
        EventKind::Node { change, .. } => match change {
            NodeChange::Joined => states::EventKind::NodeJoined,
            NodeChange::Started { .. } => states::EventKind::NodeStarted,
            NodeChange::Draining => states::EventKind::NodeDrains,
            NodeChange::Undrained => states::EventKind::NodeUndrained,
            NodeChange::Stopping => states::EventKind::NodeStops,
            NodeChange::Lost { .. } => states::EventKind::NodeLost,
            NodeChange::Removed { .. } => states::EventKind::NodeRemoved,
        },
        EventKind::Change(change) => audit::change_kind(change),
        EventKind::Refused { .. } => states::EventKind::RequestRefused,
    }
}

fn cause_message(step: &StatusChange) -> Option<String> {
    match &step.cause {
        TransitionCause::Failed { partition, offset, message, .. } => {
            let place = partition.map(|index| format!("partition {index} at offset {offset}: "));
            Some(format!("{}{message}", place.unwrap_or_default()))
        }
        TransitionCause::Stopped { lost: Some(0), .. } => {
            Some("the source has no record after the topic's end".into())
        }
        TransitionCause::Stopped { lost: Some(lost), .. } => {
            Some(format!("{lost} offsets of the source are missing from the topic"))
        }
        TransitionCause::Stopped { lost: None, .. } => {
            Some("the source did not respond, so the number of missing offsets is unknown".into())
        }
        TransitionCause::ReverseRequested => Some(
            "this topic was the source of the stopped mirror; mirroring continues from the end of its \
                 log"
            .into(),
        ),
        TransitionCause::RestoreRequested => {
            Some("this topic was the source of the stopped mirror; it is deleted and mirrored again".into())
        }
        TransitionCause::AdoptRequested => {
            Some("the destination topic already exists and is compared with the source first".into())
        }
        TransitionCause::CaughtUp => {
            Some("the mirror has caught up and is stopping; the promotion can no longer be canceled".into())
        }
        // In this status, the catalog accepts a deletion only if it abandons the stop.
        TransitionCause::DeleteRequested if step.from == Some(MirrorStatus::PendingStopped) => Some(
            "the stop was abandoned: the topic may be unfenced, may still have its mirror configs, and may \
             lack the withheld ACLs"
                .into(),
        ),
        _ => None,
    }
}

fn node_change_message(change: &NodeChange) -> Option<String> {
    match change {
        NodeChange::Started { version } => Some(format!("version {version}")),
        NodeChange::Lost { partitions } => {
            Some(format!("the node did not respond; {partitions} of its mirror partitions were reassigned"))
        }
        NodeChange::Removed { lost: true } => Some("removed as permanently lost".into()),
        _ => None,
    }
}

/// Returns when the link was last paused, in milliseconds since the Unix epoch. Returns `None` if the fleet's
/// latest events do not include a pause.
pub fn paused_at(catalog: &Catalog, link: &Link) -> Option<i64> {
    last_change(catalog, link, |change| matches!(change, LinkChange::Paused))
}

/// Returns when the link was last resumed or last became available again, with the same unit and limit as
/// [`paused_at`].
pub fn resumed_at(catalog: &Catalog, link: &Link) -> Option<i64> {
    last_change(catalog, link, |change| match change {
        LinkChange::StateReported(report) => report.state == LinkState::Active,
        other => matches!(other, LinkChange::Resumed),
    })
}

fn last_change(catalog: &Catalog, link: &Link, is_match: fn(&LinkChange) -> bool) -> Option<i64> {
    let is_same_link = |other: &LinkName| other.name == link.name && other.destination == link.destination;
    let is_wanted = |event: &&Arc<Event>| matches!(&event.kind, EventKind::Link { link, change } if is_match(change) && is_same_link(link));
    catalog.events.newest.iter().rev().find(is_wanted).map(|event| event.at_ms)
}

/// Returns the failures in a mirror topic's history, newest first.
pub fn failures(history: &History) -> Vec<TransitionErrorRow> {
    let failure = |transition: &Transition| match &transition.change.cause {
        cause @ TransitionCause::Failed { .. } => Some(TransitionErrorRow {
            error_code: cause.name().to_owned(),
            error_message: cause_message(&transition.change).unwrap_or_default(),
            time_ms: transition.at_ms,
        }),
        _ => None,
    };
    history.iter().rev().filter_map(failure).collect()
}
