//! Plans failbacks, and fails back by reversing a mirror.
//!
//! The mirror in the request must have stopped, or it is promoted first. Its source topic then becomes a
//! mirror topic on a reverse link, which is a link in the opposite direction.
//!
//! - `restore` truncates a former source, and mirrors the topic back to it.
//! - `whole_link` fails back every topic of a link, and `revert` does the same in the original direction.
//! - `reverse_link` chooses or creates the link in the opposite direction, and `reverse_syncs` derives its configs.

pub mod block;
mod consent;
pub(super) mod facts;
pub(super) mod read;
pub mod restore;
pub(super) mod reverse_link;
mod reverse_syncs;
pub mod revert;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod topics;
pub mod whole_link;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::failback::{
    FailbackClients, FailbackOptions, FailbackPlan, FailbackRoute, FailbackSet, reverse_links,
};
use actors::lifecycle::preflight::{PreflightError, SET_MAX};
use api_model::AlterMirrors;
use assessment::wording::rough_time;
use catalog::failback::{Failback, FailbackMode};
use catalog::relays::write_refused;
use catalog::{Action, Catalog, Link, LinkId, MirrorTopic};
use data_path::config::fill_rates::LONG_FILL;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::Instant;

use super::topic_results::{TopicOutcomes, TopicResults, select_topics};
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views::mirror_path_by_key;

/// The timeout for all failback plans of one request. It is shorter than the CLI's timeout.
const ALL_PLANS_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Debug, Default)]
pub struct ReverseOptions<'a> {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// The name of the reverse link, if there are several.
    pub back_link: Option<&'a str>,
    /// Creates the new mirrors in the paused state.
    pub is_paused: bool,
}

/// Swaps the roles of the selected mirror topics and their source topics.
pub fn reverse<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    selection: &'a AlterMirrors,
    options: ReverseOptions<'a>,
) -> BoxFuture<'a, ApiResult<TopicOutcomes>> {
    Box::pin(async move {
        let ReverseOptions { validate_only, back_link, is_paused } = options;
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, link)?;
        api.caller.require_source(catalog, link)?;
        let topics = select_topics(link, selection, false)?;
        let mut rows = TopicResults::new(api, catalog, link, validate_only, topics.len());
        let options = FailbackOptions {
            mode: Some(FailbackMode::Reverse),
            compare_logs: false,
            allows_writers: false,
            deadline: None,
        };
        let mut warnings = PlanWarnings::default();
        for (topic, plan) in plan_failback(api, catalog, link, topics, back_link, options).await {
            let new_mirror = plan
                .as_ref()
                .ok()
                .and_then(|planned| mirror_path_by_key(catalog, &planned.command.mirror.mirror));
            let warnings = warnings.of(catalog, link, &plan);
            let action = plan.map(|FailbackPlan { command: requested, .. }| {
                Action::Failback(Failback { is_paused, ..requested })
            });
            rows.submit(topic, action).await?;
            if let Some(row) = rows.data.last_mut().filter(|row| row.body.error_code.is_none()) {
                row.body.warnings = warnings;
                row.body.reversed_mirror = new_mirror;
            }
        }
        Ok(rows.finish_stop(catalog::stop::StopKind::Promote).await)
    })
}

/// Plans the failback of each mirror topic from the current state of the mirror and its source.
async fn plan_failback(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    topics: BTreeSet<String>,
    back_link: Option<&str>,
    options: FailbackOptions,
) -> BTreeMap<String, ApiResult<FailbackPlan>> {
    let mut results = BTreeMap::new();
    let mut valid_topics = Vec::new();
    let mut requests = Vec::new();
    // The former source becomes a destination, and has usually not been tried as one. All routes lead to it.
    let mut prepared: Option<ApiResult<()>> = None;
    for topic in topics {
        let found =
            find_sides(catalog, link, &topic, back_link, options.mode.unwrap_or(FailbackMode::Restore));
        if let (Ok(route), None) = (&found, &prepared) {
            let result = api.prepare_destination(route.back).await;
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
    let planned = plan_routes(api, &with_trial, &requests, options).await;
    results.extend(
        valid_topics.into_iter().zip(planned.into_iter().map(|planned| planned.map_err(ApiError::from))),
    );
    results
}

/// Plans the routes of each reverse link as one set. The results are in the order of `routes`.
async fn plan_routes(
    api: &Api,
    catalog: &Catalog,
    routes: &[FailbackRoute<'_>],
    options: FailbackOptions,
) -> Vec<Result<FailbackPlan, PreflightError>> {
    let FailbackOptions { mode, compare_logs, allows_writers, .. } = options;
    let deadline = Some(Instant::now() + ALL_PLANS_TIMEOUT);
    let mut by_back_link: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, route) in routes.iter().enumerate() {
        by_back_link.entry(&route.back.id).or_default().push(index);
    }
    let mut sets = Vec::new();
    for indexes in by_back_link.into_values() {
        let FailbackRoute { link, back, .. } = routes[indexes[0]];
        let topics: Vec<_> = indexes.iter().map(|index| (routes[*index].stopped, mode)).collect();
        sets.push(async move {
            let mut plans = Vec::new();
            match &FailbackClients::new(&api.clients, catalog, back) {
                Ok(clients) => {
                    let set = FailbackSet { clients, link, back, compare_logs, allows_writers, deadline };
                    for topics in topics.chunks(SET_MAX) {
                        plans.extend(set.plan(topics).await);
                    }
                }
                Err(error) => plans.resize(topics.len(), Err(error.clone().into())),
            }
            indexes.into_iter().zip(plans)
        });
    }
    let plans: BTreeMap<_, _> = join_all(sets).await.into_iter().flatten().collect();
    plans.into_values().collect()
}

/// The warnings about each reverse link of one request. Comparing filters again for each topic would be slow.
#[derive(Default)]
struct PlanWarnings(BTreeMap<LinkId, Vec<String>>);

impl PlanWarnings {
    pub fn of(&mut self, catalog: &Catalog, link: &Link, plan: &ApiResult<FailbackPlan>) -> Vec<String> {
        let Ok(FailbackPlan { command, offsets, config_warnings, fill, .. }) = plan else {
            return Vec::new();
        };
        let Some(back) = catalog.links.get(&command.mirror.mirror.link) else { return Vec::new() };
        let of_link = self.0.entry(back.id.clone()).or_insert_with(|| {
            let schemas = back.syncs_schemas().then(|| super::schema_sync::start_warning(back));
            reverse_syncs::warnings(link, back).into_iter().chain(schemas).collect()
        });
        let topic = &command.mirror.mirror.topic;
        let of_configs = config_warnings.iter().map(|warning| format!("topic '{topic}': {warning}"));
        let long_fill = (fill.time() > LONG_FILL).then(|| {
            format!(
                "topic '{topic}': filling the {} offsets before its first records takes about {}",
                fill.offsets,
                rough_time(fill.time().as_secs())
            )
        });
        of_link.iter().chain(&offsets.warning).cloned().chain(of_configs).chain(long_fill).collect()
    }
}

/// Returns the mirror topic and its reverse link. For a restore, the mirror must have stopped.
fn find_sides<'a>(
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
    let conflict = |message: String| Err(ApiError::conflict(message));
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
             register it with 'lockstep cluster create', then create the reverse link with: lockstep \
             link create NAME --source {} --destination CLUSTER{}",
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
