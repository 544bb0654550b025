//! Failback by reversing a mirror: `mirrors:reverse-and-start-mirror` and `mirrors:reverse-and-pause-mirror`.
//!
//! The mirror in the request must have stopped, or it is promoted first. Its source topic then becomes a
//! mirror topic on a reverse link, which is a link in the opposite direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actors::lifecycle::preflight::fail_back::{FailbackOptions, FailbackPlan, FailbackRoute, reverse_links};
use axum::http::{StatusCode, Uri};
use catalog::fail_back::{FailBack, FailbackMode};
use catalog::relays::write_refused;
use catalog::{Action, Catalog, Link, LinkId, MirrorTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::api::error::{ApiError, ApiResult};
use crate::api::extract::{ApiJson, ApiPath, ApiQuery, LinkPath};
use crate::api::routes::mirror_actions::{AlterMirrorsResult, LinkTarget, TopicResults, select_topics};
use crate::api::types::{AlterMirrors, AlteredMirrors};
use crate::api::views::mirror_path_by_key;
use crate::api::{Api, find_link, reverse_syncs};

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct FailBackQuery {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// The name of the reverse link. It is required if there are several reverse links and none has the same
    /// name as this link.
    pub back_link: Option<String>,
}

/// Swaps the roles of mirror topics and their source topics, without copying any record again.
///
/// A mirror that has not stopped is promoted first. It is rejected while producers still write to its source.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-start-mirror",
    operation_id = "reverseAndStartMirrors",
    tag = "mirrors",
    params(LinkPath, FailBackQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn reverse_and_start(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(query): ApiQuery<FailBackQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    reverse(&api, &uri, target, &query, &body, false).await
}

/// Swaps the roles of mirror topics and their source topics, and pauses the new mirrors.
///
/// Lockstep takes over the former source topics when the new mirrors are resumed.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-pause-mirror",
    operation_id = "reverseAndPauseMirrors",
    tag = "mirrors",
    params(LinkPath, FailBackQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "One row for each topic. Each row has its own error fields.", body = AlteredMirrors))
)]
pub async fn reverse_and_pause(
    api: Api,
    uri: Uri,
    target: LinkTarget,
    ApiQuery(query): ApiQuery<FailBackQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> AlterMirrorsResult {
    reverse(&api, &uri, target, &query, &body, true).await
}

async fn reverse(
    api: &Api,
    uri: &Uri,
    ApiPath(LinkPath { cluster, link }): LinkTarget,
    query: &FailBackQuery,
    body: &AlterMirrors,
    is_paused: bool,
) -> AlterMirrorsResult {
    let applied = api.catalog();
    let (catalog, validate_only) = (&applied.catalog, query.validate_only);
    let link = find_link(catalog, &cluster, &link)?;
    api.caller.require_source(catalog, link)?;
    let topics = select_topics(link, body, false)?;
    let mut rows = TopicResults::new(api, (catalog, link), validate_only, topics.len());
    let options = FailbackOptions { mode: FailbackMode::Reverse, compare_logs: false };
    let mut warnings = PlanWarnings::default();
    for (topic, plan) in plan_fail_back(api, catalog, link, topics, query.back_link.as_deref(), options).await
    {
        let new_mirror = plan
            .as_ref()
            .ok()
            .and_then(|planned| mirror_path_by_key(catalog, &planned.command.mirror.mirror));
        let warnings = warnings.of(catalog, link, &plan);
        let action = plan.map(|FailbackPlan { command: requested, .. }| {
            Action::FailBack(FailBack { is_paused, ..requested })
        });
        rows.submit(topic, action).await?;
        if let Some(row) = rows.data.last_mut().filter(|row| row.body.error_code.is_none()) {
            row.body.warnings = warnings;
            row.body.reversed_mirror = new_mirror;
        }
    }
    Ok(rows.into_page_of_stop(uri, catalog::stop::StopKind::Promote).await)
}

/// Plans the failback of each mirror topic from the current state of the mirror and its source.
pub(crate) async fn plan_fail_back(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    topics: BTreeSet<String>,
    back_link: Option<&str>,
    options: FailbackOptions,
) -> BTreeMap<String, ApiResult<FailbackPlan>> {
    let (mut results, mut valid_topics, mut requests) = (BTreeMap::new(), Vec::new(), Vec::new());
    // The former source becomes a destination, and has usually not been tried as one. All routes lead to it.
    let mut prepared: Option<ApiResult<()>> = None;
    for topic in topics {
        let found = find_sides(catalog, link, &topic, back_link, options.mode);
        if let (Ok(route), None) = (&found, &prepared) {
            let result =
                api.preflight.prepare_destination(&api.consensus, route.back, api.clock.now_ms()).await;
            prepared = Some(result.map_err(ApiError::from));
        }
        match found.and_then(|route| prepared.clone().unwrap_or(Ok(())).map(|()| route)) {
            Ok(route) => {
                valid_topics.push(topic);
                requests.push(route);
            }
            Err(error) => {
                results.insert(topic, Err(error));
            }
        }
    }
    let with_trial = Catalog { capabilities: api.catalog().catalog.capabilities.clone(), ..catalog.clone() };
    let planned = api.preflight.fail_back(&with_trial, requests, options).await;
    results.extend(
        valid_topics.into_iter().zip(planned.into_iter().map(|planned| planned.map_err(ApiError::from))),
    );
    results
}

/// The warnings about each reverse link of one request. Comparing filters again for each topic would be slow.
#[derive(Default)]
pub(crate) struct PlanWarnings(BTreeMap<LinkId, Vec<String>>);

impl PlanWarnings {
    pub fn of(&mut self, catalog: &Catalog, link: &Link, plan: &ApiResult<FailbackPlan>) -> Vec<String> {
        let Ok(FailbackPlan { command, offsets, .. }) = plan else { return Vec::new() };
        let Some(back) = catalog.links.get(&command.mirror.mirror.link) else { return Vec::new() };
        let of_link = self.0.entry(back.id.clone()).or_insert_with(|| reverse_syncs::warnings(link, back));
        of_link.iter().chain(&offsets.warning).cloned().collect()
    }
}

/// Returns the mirror topic and its reverse link. For a restore, the mirror must have stopped.
pub(crate) fn find_sides<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
    topic: &str,
    back_link: Option<&str>,
    mode: FailbackMode,
) -> ApiResult<FailbackRoute<'a>> {
    let stopped = link.mirrors.get(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    if let Some(relay) = catalog.source_relay(link) {
        let source = format!("the source of link '{}'", link.name);
        return Err(write_refused(&source, relay, "the target of a failback").into());
    }
    if mode == FailbackMode::Restore {
        stopped.stopped()?;
    }
    Ok(FailbackRoute { link, stopped, back: find_reverse_link(catalog, link, stopped, back_link)? })
}

fn find_reverse_link<'a>(
    catalog: &'a Catalog,
    link: &Link,
    stopped: &MirrorTopic,
    wanted: Option<&str>,
) -> ApiResult<&'a Arc<Link>> {
    let all = reverse_links(catalog, link, stopped);
    let named = |name: &str| all.iter().copied().find(|back| &*back.name == name);
    let conflict = |message| Err(ApiError::new(StatusCode::CONFLICT, message));
    let source = catalog.cluster(&link.source_cluster_id).map(|cluster| cluster.name.clone());
    match (wanted, &all[..], source) {
        (Some(name), ..) => named(name).ok_or_else(|| {
            let message =
                format!("link '{name}' is not a reverse link to the source of link '{}'", link.name);
            ApiError::invalid("back_link", message)
        }),
        (None, [only], _) => Ok(only),
        (None, [], Some(source)) => conflict(format!(
            "no reverse link can hold mirror topic '{}'; create one with: lockstep link create \
             {source}-back --source {} --destination {source}{}",
            stopped.source_topic,
            link.destination,
            reverse_syncs::create_flags(link)
        )),
        (None, [], None) => conflict(format!(
            "the source of link '{}' is not a registered cluster, so it cannot become a destination; \
             register it with 'lockstep cluster create', then create the reverse link with: lockstep link create \
             NAME --source {} --destination CLUSTER{}",
            link.name,
            link.destination,
            reverse_syncs::create_flags(link)
        )),
        (None, several, _) => named(&link.name).ok_or_else(|| {
            let mut names: Vec<&str> = several.iter().map(|back| &*back.name).collect();
            names.sort_unstable();
            ApiError::invalid(
                "back_link",
                format!("there are several reverse links; specify one of {}", names.join(", ")),
            )
        }),
    }
}
