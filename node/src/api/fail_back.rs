//! The way back: `mirrors:reverse-and-start-mirror` and `:reverse-and-pause-mirror`. The mirror that is asked has stopped, or
//! is promoted first; the topic that was its source becomes the mirror, on a link that leads back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actors::preflight::fail_back::{Planned, Sides, Wish, links_back};
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use catalog::fail_back::{FailBack, Way};
use catalog::{Action, Catalog, Link, MirrorTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use super::error::{ApiError, ApiResult};
use super::extract::{ApiJson, ApiPath, ApiQuery, LinkPath};
use super::mirror_actions::{Answer, Rows, Target, topics};
use super::rows::path_of;
use super::types::{AlterMirrorRow, AlterMirrors, Page};
use super::{Api, find_link};

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct FailBackQuery {
    /// Only say whether it could be done; change nothing.
    pub validate_only: bool,
    /// The link that leads back, when several do and none of them has this one's name.
    pub back_link: Option<String>,
}

/// Has mirrors and their sources change places: nothing is copied again. A mirror that hasn't stopped is promoted first, and is
/// refused while its source is written to.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-start-mirror",
    operation_id = "reverseAndStartMirrors",
    tag = "mirrors",
    params(LinkPath, FailBackQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "a row per topic, with its own error", body = Page<AlterMirrorRow>))
)]
pub async fn reverse_and_start(
    State(api): State<Api>,
    uri: Uri,
    target: Target,
    ApiQuery(query): ApiQuery<FailBackQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> Answer {
    reverse(&api, &uri, target, &query, &body, false).await
}

/// The same, and pauses them: they are taken over once they are resumed.
#[utoipa::path(
    post,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-pause-mirror",
    operation_id = "reverseAndPauseMirrors",
    tag = "mirrors",
    params(LinkPath, FailBackQuery),
    request_body = AlterMirrors,
    responses((status = 200, description = "a row per topic, with its own error", body = Page<AlterMirrorRow>))
)]
pub async fn reverse_and_pause(
    State(api): State<Api>,
    uri: Uri,
    target: Target,
    ApiQuery(query): ApiQuery<FailBackQuery>,
    ApiJson(body): ApiJson<AlterMirrors>,
) -> Answer {
    reverse(&api, &uri, target, &query, &body, true).await
}

async fn reverse(
    api: &Api,
    uri: &Uri,
    ApiPath(LinkPath { cluster, link }): Target,
    query: &FailBackQuery,
    body: &AlterMirrors,
    is_paused: bool,
) -> Answer {
    let applied = api.catalog();
    let (catalog, validate_only) = (&applied.catalog, query.validate_only);
    let link = find_link(catalog, &cluster, &link)?;
    let topics = topics(link, body, false)?;
    let mut rows = Rows::new(api, (catalog, link), validate_only, topics.len());
    let wish = Wish { way: Way::Reverse, compares: false };
    for (topic, asked) in look(api, catalog, link, topics, query.back_link.as_deref(), wish).await {
        let new_mirror =
            asked.as_ref().ok().and_then(|planned| path_of(catalog, &planned.asked.mirror.mirror));
        let action = asked.map(|Planned { asked, .. }| Action::FailBack(FailBack { is_paused, ..asked }));
        rows.carry_out(topic, action).await?;
        if let Some(row) = rows.data.last_mut().filter(|row| row.body.error_code.is_none()) {
            row.body.reversed_mirror = new_mirror;
        }
    }
    Ok(rows.into_page(uri))
}

/// What is to be asked of the catalog about each mirror topic, as it and its source are now.
pub(super) async fn look(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    topics: BTreeSet<String>,
    back_link: Option<&str>,
    wish: Wish,
) -> BTreeMap<String, ApiResult<Planned>> {
    let (mut found, mut meant, mut asked) = (BTreeMap::new(), Vec::new(), Vec::new());
    for topic in topics {
        match sides(catalog, link, &topic, back_link, wish.way) {
            Ok(sides) => {
                meant.push(topic);
                asked.push(sides);
            }
            Err(error) => {
                found.insert(topic, Err(error));
            }
        }
    }
    let planned = api.preflight.fail_back(catalog, asked, wish).await;
    found.extend(meant.into_iter().zip(planned.into_iter().map(|planned| planned.map_err(ApiError::from))));
    found
}

/// The mirror topic, which must have stopped unless it is reversed, and the link that leads back from it.
pub(super) fn sides<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
    topic: &str,
    back_link: Option<&str>,
    way: Way,
) -> ApiResult<Sides<'a>> {
    let stopped = link.mirrors.get(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
    if way == Way::Restore {
        stopped.stopped()?;
    }
    Ok(Sides { link, stopped, back: link_back(catalog, link, stopped, back_link)? })
}

fn link_back<'a>(
    catalog: &'a Catalog,
    link: &Link,
    stopped: &MirrorTopic,
    wanted: Option<&str>,
) -> ApiResult<&'a Arc<Link>> {
    let all = links_back(catalog, link, stopped);
    let named = |name: &str| all.iter().copied().find(|back| &*back.name == name);
    let conflict = |message| Err(ApiError::new(StatusCode::CONFLICT, message));
    let source = catalog.cluster(&link.source_cluster_id).map(|cluster| cluster.name.clone());
    match (wanted, &all[..], source) {
        (Some(name), ..) => named(name).ok_or_else(|| {
            let message = format!("link '{name}' doesn't lead back to the source of link '{}'", link.name);
            ApiError::invalid("back_link", message)
        }),
        (None, [only], _) => Ok(only),
        (None, [], Some(source)) => conflict(format!(
            "no link leads back that could have mirror topic '{}': lockstep link create {source}-back --source {} \
             --destination {source}",
            stopped.source_topic, link.destination
        )),
        (None, [], None) => conflict(format!(
            "the source of link '{}' is to become a destination: register it (lockstep cluster create), then create a \
             link from '{}' to it",
            link.name, link.destination
        )),
        (None, several, _) => named(&link.name).ok_or_else(|| {
            let mut names: Vec<&str> = several.iter().map(|back| &*back.name).collect();
            names.sort_unstable();
            ApiError::invalid(
                "back_link",
                format!("several links lead back: name one of {}", names.join(", ")),
            )
        }),
    }
}
