//! Lists the fleet's events, each with its time, cause and initiator: `/lockstep/v1/events`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::http::Uri;
use catalog::events::{
    Event, EventKind, History, Initiator, LinkChange, LinkName, LinkState, NodeChange, StatusChange,
    Transition, TransitionCause,
};
use catalog::{Catalog, Link, MirrorStatus};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::audit::rows;
use crate::api::error::ApiResult;
use crate::api::extract::ApiQuery;
use crate::api::paging;
use crate::api::types::{EventRow, Page, TransitionErrorRow};
use crate::api::views::resource;
use crate::api::{ALL, Api};

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Returns only events of this cluster and of the links that have it as their destination. The value is a
    /// registered name or a Kafka cluster id.
    cluster: Option<String>,
    /// Returns only events of the links with this name.
    link: Option<String>,
    /// Returns only events of the mirror topics with this name. The result includes each topic's own history,
    /// regardless of age.
    topic: Option<String>,
    /// Returns only events that concern this node or that this node initiated.
    node: Option<String>,
    /// Returns only the changes and the refused attempts of the API key with this name.
    key: Option<String>,
    /// The number of rows per page, from 1 to 1000. Without it, the response has the whole list.
    #[param(minimum = 1, maximum = 1000)]
    page_size: Option<usize>,
    /// The page token from `metadata.next` of the previous page.
    page_token: Option<String>,
}

/// Lists changes and refused attempts at a change, newest first.
#[utoipa::path(
    get,
    path = "/lockstep/v1/events",
    operation_id = "listEvents",
    tag = "fleet",
    params(EventsQuery),
    responses((status = 200, description = "The matching events among the fleet's latest 1000, the latest 1000 requested changes and the latest refusals. With `topic`, also that topic's own latest 4 to 20.", body = Page<EventRow>))
)]
pub async fn list(
    api: Api,
    uri: Uri,
    ApiQuery(mut query): ApiQuery<EventsQuery>,
) -> ApiResult<Json<Page<EventRow>>> {
    let applied = api.catalog();
    if let Some(cluster) = query.cluster.as_deref().filter(|cluster| *cluster != ALL) {
        api.caller.require_cluster(&applied.catalog, cluster)?;
    }
    // Events store cluster names, so resolve an id to its name. A deleted cluster can only be matched by
    // name.
    if let Some(cluster) = query.cluster.as_deref().and_then(|cluster| applied.catalog.cluster(cluster)) {
        query.cluster = Some(cluster.name.to_string());
    }
    let mut rows = matching_events(&applied.catalog, &query);
    // An event without a cluster can mention any cluster, so a key that is limited to clusters does not see it.
    rows.retain(|_, row| match &row.cluster {
        Some(cluster) => api.caller.has_cluster(&applied.catalog, cluster),
        None => api.caller.clusters.is_none(),
    });
    if api.caller.sources.is_some() {
        // The source of a deleted link is unknown, so its events are left out too.
        let catalog = &applied.catalog;
        rows.retain(|_, row| match (&row.cluster, &row.link) {
            (Some(cluster), Some(link)) => {
                catalog.link_on(cluster, link).is_some_and(|link| api.caller.has_link(catalog, link))
            }
            _ => true,
        });
    }
    // The newest event has the lowest key, so events that arrive during paging sort before the pages already
    // read.
    let keyed = rows.into_iter().map(|(number, row)| (format!("{:020}", u64::MAX - number), row));
    let page = paging::select(keyed, query.page_size, query.page_token.as_deref())?;
    Ok(Json(page.into_page("LockstepEvent", &uri, |row| {
        resource("LockstepEvent", "/lockstep/v1/events".to_owned(), row)
    })))
}

/// Returns the matching events, keyed by event number. The key removes duplicates, because an event can be
/// in a mirror topic's history, in the fleet's latest events and in the audit trail.
pub(crate) fn matching_events(catalog: &Catalog, query: &EventsQuery) -> BTreeMap<u64, EventRow> {
    let newest = catalog.events.newest.iter().chain(catalog.audit.events()).map(|event| row(event));
    let history = query.topic.as_deref().map(|topic| topic_history(catalog, topic)).unwrap_or_default();
    let all = newest.chain(history).filter(|row| query.matches(row));
    all.map(|row| (row.number, row)).collect()
}

fn topic_history(catalog: &Catalog, topic: &str) -> Vec<EventRow> {
    let mirrors = catalog.links.values().filter_map(|link| Some((link, link.mirrors.get(topic)?)));
    let history = mirrors.flat_map(|(link, mirror)| {
        let name = LinkName::of(link);
        mirror.history.iter().map(move |transition| {
            let Transition { number, at_ms, initiator: asked_by, change: step } = transition.clone();
            let what = EventKind::Mirror { link: name.clone(), topic: mirror.name.clone(), change: step };
            row(&Event { number, at_ms, initiator: asked_by, kind: what })
        })
    });
    history.collect()
}

impl EventsQuery {
    fn matches(&self, row: &EventRow) -> bool {
        let matches_filter = |wanted: &Option<String>, value: &Option<String>| {
            wanted.is_none() || wanted.as_deref() == Some(ALL) || wanted == value
        };
        let initiated_by_node = row.asked_by == "NODE" && matches_filter(&self.node, &row.asked_at);
        matches_filter(&self.cluster, &row.cluster)
            && matches_filter(&self.link, &row.link)
            && matches_filter(&self.topic, &row.topic)
            && matches_filter(&self.key, &row.key)
            && (matches_filter(&self.node, &row.node) || initiated_by_node)
    }
}

fn row(event: &Event) -> EventRow {
    let (asked_by, asked_at, key) = match &event.initiator {
        Initiator::Operator { via_node } => ("OPERATOR", via_node.as_ref(), None),
        Initiator::Key { name, via_node } => ("OPERATOR", via_node.as_ref(), Some(name.to_string())),
        Initiator::Node(node) => ("NODE", node.as_ref(), None),
        Initiator::Coordinator => ("COORDINATOR", None, None),
        Initiator::Link => ("LINK", None, None),
    };
    EventRow {
        number: event.number,
        time_ms: event.at_ms,
        asked_by: asked_by.to_owned(),
        asked_at: asked_at.map(ToString::to_string),
        key,
        ..describe(&event.kind)
    }
}

/// Returns a row with the kind, subject and cause of an event. Its number, time and initiator are not set.
pub(crate) fn describe(what: &EventKind) -> EventRow {
    let row = EventRow { kind: kind(what).to_owned(), ..EventRow::default() };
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
            let name = |status: MirrorStatus| status.name().to_owned();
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
        EventKind::Change(change) => rows::with_change(row, change),
        EventKind::Refused { request, count } => rows::with_refusal(row, request.as_ref(), *count),
    }
}

fn kind(what: &EventKind) -> &'static str {
    match what {
        EventKind::Link { change: LinkChange::Created, .. } => "LINK_CREATED",
        EventKind::Link { change: LinkChange::Paused, .. } => "LINK_PAUSED",
        EventKind::Link { change: LinkChange::Resumed, .. } => "LINK_RESUMED",
        EventKind::Link { change: LinkChange::Deleted, .. } => "LINK_DELETED",
        EventKind::Link { change: LinkChange::StateReported(report), .. } => match report.state {
            LinkState::Active => "LINK_AVAILABLE",
            LinkState::Unavailable => "LINK_UNAVAILABLE",
            LinkState::Failed => "LINK_FAILED",
        },
        EventKind::Mirror { change: StatusChange { from: None, .. }, .. } => "MIRROR_CREATED",
        EventKind::Mirror { change: StatusChange { to: None, .. }, .. } => "MIRROR_DELETED",
        EventKind::Mirror { .. } => "MIRROR_CHANGED",
        EventKind::Node { change, .. } => match change {
            NodeChange::Joined => "NODE_JOINED",
            NodeChange::Started { .. } => "NODE_STARTED",
            NodeChange::Draining => "NODE_DRAINS",
            NodeChange::Undrained => "NODE_UNDRAINED",
            NodeChange::Stopping => "NODE_STOPS",
            NodeChange::Lost { .. } => "NODE_LOST",
            NodeChange::Removed { .. } => "NODE_REMOVED",
        },
        EventKind::Change(change) => rows::change_kind(change),
        EventKind::Refused { .. } => "REQUEST_REFUSED",
    }
}

fn cause_message(step: &StatusChange) -> Option<String> {
    match &step.cause {
        TransitionCause::Failed { partition, offset, message, .. } => {
            let place = partition.map(|index| format!("partition {index} at offset {offset}: "));
            Some(format!("{}{message}", place.unwrap_or_default()))
        }
        TransitionCause::Stopped { lost: Some(0), .. } => {
            Some("the topic ends at the same offsets as the source".into())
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
