//! Forgetting a mirror, and deleting its topic when that is asked for as well:
//! `DELETE /kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}`.
//!
//! First the mirror is forgotten, which stops it; then, when nothing of ours is written any more, the
//! topic is deleted, by its id. A topic that can't be deleted stays, and the answer says so.
//!
//! An owner that is cut off from the fleet hasn't heard of it, and may go on. So unless every member answers, a topic that
//! stays is fenced, and where that takes long the answer says so.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use catalog::{Action, Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use consensus::Applied;
use serde::Deserialize;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use utoipa::IntoParams;

use super::error::{ApiError, ApiResult, IN_DOUBT};
use super::extract::{ApiPath, ApiQuery, MirrorPath};
use super::mirrors::{find_mirror, row};
use super::preflight::FENCE_LIMIT;
use super::types::{DeletedMirror, Resource};
use super::{Api, rows};
use crate::status::Seen;

/// Above what a lane waits for the answer to its last request.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// Owners that hear of it need milliseconds, or as long as a broker takes for an answer.
const STOPS_WITHIN: Duration = Duration::from_secs(3);
/// Whoever deletes a mirror waits so long for its fence.
const FENCE_SHOWN_WITHIN: Duration = Duration::from_secs(12);
const STOP_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct DeleteQuery {
    /// Delete the destination topic with all its records as well.
    delete_topic: bool,
    /// Of a mirror that waits for its fence at a destination that is gone for good: forget it without.
    abandon: bool,
    /// Only say whether it could be done; change nothing.
    validate_only: bool,
}

/// Forgets a mirror, and deletes its topic when asked for.
#[utoipa::path(
    delete,
    path = "/kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}",
    operation_id = "deleteMirror",
    tag = "mirrors",
    params(MirrorPath, DeleteQuery),
    responses((status = 200, description = "forgotten; error_code says why its topic stays although its deletion was asked for, or may still be written to", body = Resource<DeletedMirror>))
)]
pub async fn delete(
    State(api): State<Api>,
    ApiPath(MirrorPath { cluster, link, topic }): ApiPath<MirrorPath>,
    ApiQuery(query): ApiQuery<DeleteQuery>,
) -> ApiResult<Json<Resource<DeletedMirror>>> {
    let applied = api.catalog();
    let (link, mirror) = find_mirror(&applied.catalog, &cluster, &link, &topic)?;
    if query.delete_topic && mirror.destination_topic_id.is_none() {
        let message = "the mirror has no topic of its own yet, so none is deleted; delete the mirror alone";
        return Err(ApiError::invalid("delete_topic", message));
    }
    let delete = match query.abandon {
        true => Action::AbandonMirror { mirror: link.key(&mirror.name) },
        false => Action::DeleteMirror { mirror: link.key(&mirror.name) },
    };
    // Goes on when whoever asked has left, and when it isn't known whether the mirror was forgotten.
    let kept_out = (!query.validate_only)
        .then(|| tokio::spawn(keep_out(api.clone(), applied.clone(), link.key(&mirror.name))));
    if let Err(error) = api.submit(delete, query.validate_only).await {
        kept_out.filter(|_| error.code != IN_DOUBT).inspect(JoinHandle::abort);
        return Err(error);
    }
    let shown = row(&api, &applied.catalog, link, mirror).await.body;
    let (mut topic_deleted, mut errors) = (false, Vec::new());
    if let Some(kept_out) = kept_out {
        if query.delete_topic {
            match delete_topic(&api, &applied.catalog, link, mirror).await {
                Ok(()) => topic_deleted = true,
                Err(error) => errors.push(error),
            }
        }
        if !topic_deleted {
            errors.extend(match timeout(FENCE_SHOWN_WITHIN, kept_out).await {
                Ok(Ok(kept_out)) => kept_out.err(),
                Ok(Err(_)) | Err(_) => Some(not_yet_fenced(mirror)),
            });
        }
    }
    let body = DeletedMirror {
        mirror: shown,
        topic_deleted,
        error_code: errors.first().map(|error| error.code),
        error_message: errors
            .into_iter()
            .map(|error| error.message)
            .reduce(|all, next| format!("{all}; {next}")),
    };
    Ok(Json(rows::resource("KafkaMirrorData", rows::mirror_path(link, &mirror.name), body)))
}

async fn delete_topic(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> ApiResult<()> {
    if timeout(STOP_LIMIT, stopped(api, catalog, link, mirror)).await.is_err() {
        let message = format!(
            "topic '{}' stays: not every node that wrote to it said within {} s that it has stopped; delete it \
             with Kafka's tools",
            mirror.name,
            STOP_LIMIT.as_secs()
        );
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    Ok(api.preflight.delete_topic(catalog, link, &mirror.name, mirror.destination_topic_id).await?)
}

/// Once the mirror is forgotten, and unless every member says that none of it runs there: an owner that is cut off, and
/// hasn't heard of it, is kept out of the topic by the mirror's fence.
async fn keep_out(api: Api, applied: Arc<Applied>, key: MirrorKey) -> ApiResult<()> {
    let link = applied.catalog.links.get(&key.link);
    let Some((link, mirror)) = link.and_then(|link| Some((link, link.mirrors.get(&key.topic)?))) else {
        return Ok(());
    };
    // Nothing of ours comes to a topic before its mirror is set up, nor behind its fence.
    if mirror.producer.is_none() || mirror.status == MirrorStatus::Stopped {
        return Ok(());
    }
    let mut now = api.consensus.watch();
    let is_gone = |now: &Arc<Applied>| now.catalog.mirror(&key).is_none_or(|m| m.producer != mirror.producer);
    let is_forgotten = timeout(STOP_LIMIT, now.wait_for(is_gone)).await.is_ok_and(|seen| seen.is_ok());
    if !is_forgotten || runs_nowhere(&api, &key).await {
        return Ok(());
    }
    // The next mirror of that name has its producer id, unless it adopts the topic.
    let (begun, of) = (Instant::now(), key.clone());
    let gate = move || {
        begun.elapsed() < FENCE_LIMIT
            && now.borrow().catalog.mirror(&of).is_none_or(|next| next.adopted.is_some())
    };
    let fenced = api.preflight.fence(&applied.catalog, link, mirror, Arc::new(gate)).await;
    // Whoever asked may have left.
    match &fenced {
        Ok(()) => tracing::info!(topic = %key.topic, "the mirror was deleted, and its topic is fenced"),
        Err(error) => tracing::warn!(topic = %key.topic, "the mirror was deleted, and {error}"),
    }
    Ok(fenced?)
}

/// Whether each member says so; one that doesn't answer may not know yet.
async fn runs_nowhere(api: &Api, key: &MirrorKey) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < STOPS_WITHIN {
        let seen = api.fleet.anywhere(&api.catalog().catalog, key.clone()).await;
        if !seen.silent.is_empty() {
            return false;
        }
        if !runs(&seen, key) {
            return true;
        }
        tokio::time::sleep(STOP_POLL).await;
    }
    false
}

fn runs(seen: &Seen, key: &MirrorKey) -> bool {
    let by_node = seen.mirrors.get(key);
    by_node.is_some_and(|nodes| nodes.values().any(|node| !node.partitions.is_empty()))
}

fn not_yet_fenced(mirror: &MirrorTopic) -> ApiError {
    let message = format!(
        "topic '{}' isn't fenced yet, and a node that doesn't answer may still write to it (lockstep node list shows which): \
         that is tried for {} s more, and told in the log of the node that was asked",
        mirror.name,
        FENCE_LIMIT.as_secs()
    );
    ApiError::new(StatusCode::CONFLICT, message)
}

/// Waits until each node that owned a partition of a forgotten mirror has said that none runs there.
async fn stopped(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) {
    loop {
        let seen = api.fleet.at_owners(catalog, link, mirror).await;
        if seen.silent.is_empty() && !runs(&seen, &link.key(&mirror.name)) {
            return;
        }
        tokio::time::sleep(STOP_POLL).await;
    }
}
