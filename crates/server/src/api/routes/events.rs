//! Lists the fleet's events, each with its time, cause and initiator: `/lockstep/v1/events`.

use std::collections::BTreeMap;

use api_model::states::{self, EventInitiator};
use api_model::{EventRow, Page};
use axum::Json;
use axum::http::Uri;
use catalog::Catalog;
use catalog::events::{Event, EventKind, LinkName, Transition};
use operations::api::{ALL, paging};
use operations::error::ApiError;
use operations::views::events::row;
use operations::views::resource;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::extract::{ApiQuery, Authenticated};
use crate::api::response::HttpResult;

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
    /// Returns only the changes and the refused attempts of the API key with this name, or of the user `oidc:NAME`.
    key: Option<String>,
    /// Returns only events of this kind, such as `NODE_LOST`.
    kind: Option<String>,
    /// Returns only events from this time on, in milliseconds since 1970.
    since_ms: Option<i64>,
    /// Returns only events up to this time, in milliseconds since 1970.
    until_ms: Option<i64>,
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
    responses((status = 200, description = "The matching events among the fleet's latest 1000, the latest 1000 requested changes, the latest refusals, and the latest 4000 each of lost nodes, operations and changes of protection. With `topic`, also that topic's own latest 4 to 20.", body = Page<EventRow>))
)]
pub async fn list(
    Authenticated(api): Authenticated,
    uri: Uri,
    ApiQuery(mut query): ApiQuery<EventsQuery>,
) -> HttpResult<Json<Page<EventRow>>> {
    if let Some(kind) = &query.kind
        && !states::EventKind::NAMES.iter().any(|name| name.eq_ignore_ascii_case(kind))
    {
        let names = states::EventKind::NAMES.join(", ");
        return Err(ApiError::invalid("kind", format!("must be one of {names}")).into());
    }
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
    let kept = catalog.events.newest.iter().chain(catalog.audit.events()).chain(catalog.milestones.events());
    let newest = kept.map(|event| row(event));
    let history = query.topic.as_deref().map(|topic| topic_history(catalog, topic)).unwrap_or_default();
    let all = newest.chain(history).filter(|row| query.matches(row));
    all.map(|row| (row.number, row)).collect()
}

fn topic_history(catalog: &Catalog, topic: &str) -> Vec<EventRow> {
    let mirrors = catalog.links.values().filter_map(|link| Some((link, link.mirror_or_copy(topic)?)));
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
        let initiated_by_node =
            row.asked_by == EventInitiator::Node && matches_filter(&self.node, &row.asked_at);
        (self.since_ms.unwrap_or(i64::MIN)..=self.until_ms.unwrap_or(i64::MAX)).contains(&row.time_ms)
            && self.kind.as_ref().is_none_or(|kind| kind.eq_ignore_ascii_case(row.kind.name()))
            && matches_filter(&self.cluster, &row.cluster)
            && matches_filter(&self.link, &row.link)
            && matches_filter(&self.topic, &row.topic)
            && matches_filter(&self.key, &row.key)
            && (matches_filter(&self.node, &row.node) || initiated_by_node)
    }
}
