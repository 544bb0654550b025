//! Deletes a mirror and, optionally, its topic.
//!
//! The mirror is first removed from the catalog, which stops it. When no node writes to the topic any more,
//! the topic is deleted by its topic id. If that fails, the topic remains and the response gives the reason.
//!
//! An owner that is cut off from the fleet does not learn of the deletion and may keep writing. A remaining
//! topic is therefore fenced unless every node confirms that it has stopped. The response reports a fence
//! that is not yet in place. The topic then gets its held configs back, as at a stop.

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::{after_delete, deleted_offsets};
use api_model::error::IN_DOUBT;
use api_model::{DeletedMirror, Resource};
use assessment::snapshot::FleetSnapshot;
use catalog::audit::Change;
use catalog::events::LinkName;
use catalog::{Action, Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use consensus::Applied;
use data_path::config::topic::cleaning;
use data_path::config::topic::overrides;
use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::giving_up;
use super::mirrors::{find_mirror, row};
use crate::api::Api;
use crate::api::preflight::{CHECK_TIMEOUT, destination_of, within};
use crate::error::{ApiError, ApiResult};
use crate::views;

/// The time to wait for the owners to stop. It is longer than an append queue waits for the response to its
/// last request.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The time to wait for all nodes to confirm the stop before the topic is fenced. A connected owner needs
/// milliseconds, or one broker round trip.
const STOP_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that the request waits for the fence. Fencing continues in the background afterwards.
const FENCE_WAIT: Duration = Duration::from_secs(12);
/// The time for which fencing is retried. If the destination is unreachable for longer, the topic stays unfenced.
const FENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for restoring topic configs. It ends while the request that deletes the mirror still waits.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(8);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, Default)]
pub struct DeleteOptions {
    /// Also deletes the destination topic.
    pub delete_topic: bool,
    /// Deletes a stopping mirror without waiting for its fence.
    pub abandon: bool,
    /// Validates the request without changing anything.
    pub validate_only: bool,
}

/// Deletes a mirror. The result has an error code if its topic could not be deleted or fenced.
pub fn delete<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    topic: &'a str,
    options: DeleteOptions,
) -> BoxFuture<'a, ApiResult<Resource<DeletedMirror>>> {
    Box::pin(async move {
        let warnings = {
            let applied = api.catalog();
            let (link, mirror) = find_mirror(&applied.catalog, cluster, link, topic)?;
            Box::pin(consequences(api, &applied.catalog, link, mirror, options.delete_topic)).await
        };
        let applied = api.catalog();
        let (link, mirror) = find_mirror(&applied.catalog, cluster, link, topic)?;
        if options.delete_topic && !has_topic(mirror) {
            let message = "the mirror has no destination topic yet; delete the mirror without this option";
            return Err(ApiError::invalid("delete_topic", message));
        }
        if options.delete_topic {
            check_feeds_no_mirror(api, &applied.catalog, link, mirror)?;
        }
        let delete = match options.abandon {
            true => Action::AbandonMirror { mirror: link.key(&mirror.name) },
            false if mirror.is_reverting => giving_up::revert_command(link, mirror, api.clock.now_ms()),
            false => Action::DeleteMirror { mirror: link.key(&mirror.name) },
        };
        // The task continues if the client disconnects, or if the outcome of the deletion is in doubt.
        let fencing = (!options.validate_only).then(|| {
            tokio::spawn(release_topic(
                api.clone(),
                applied.clone(),
                link.key(&mirror.name),
                !options.delete_topic,
            ))
        });
        let note = options
            .delete_topic
            .then(|| Change::TopicDeletionRequested { link: LinkName::of(link), topic: mirror.name.clone() });
        let note = note.or_else(|| mirror.is_reverting.then(|| giving_up::revert_note(link, mirror)));
        if let Err(error) = api.submit_with(delete, note, options.validate_only).await {
            if let Some(fencing) = fencing
                && error.code != IN_DOUBT
            {
                fencing.abort();
            }
            return Err(error);
        }
        let mut mirror_row = row(api, &applied.catalog, link, mirror).await.body;
        if !options.validate_only && mirror.is_pending_failback() {
            tracing::warn!(link = %link.name, topic, ?warnings, "a topic's failback or revert was given up");
        } else if !options.validate_only && !warnings.is_empty() {
            tracing::warn!(link = %link.name, topic, ?warnings, "the deletion of a mirror drops committed offsets or records");
        }
        mirror_row.warnings = warnings;
        let mut topic_deleted = false;
        let mut errors = Vec::new();
        if let Some(kept_out) = fencing {
            if options.delete_topic {
                match delete_topic(api, &applied.catalog, link, mirror).await {
                    Ok(()) => topic_deleted = true,
                    Err(error) => errors.push(error),
                }
            }
            if !topic_deleted {
                match timeout(FENCE_WAIT, kept_out).await {
                    Ok(Ok(Ok(None))) => {}
                    Ok(Ok(Ok(Some(held)))) => mirror_row.warnings.extend(held.await.ok().flatten()),
                    Ok(Ok(Err(error))) => errors.push(error),
                    Ok(Err(_)) | Err(_) => errors.push(not_yet_fenced(mirror)),
                }
            }
        }
        let body = DeletedMirror {
            mirror: mirror_row,
            topic_deleted,
            error_code: errors.first().map(|error| error.code),
            error_message: errors
                .into_iter()
                .map(|error| error.message)
                .reduce(|all, next| format!("{all}; {next}")),
        };
        Ok(views::resource("KafkaMirrorData", views::mirror_path(link, &mirror.name), body))
    })
}

/// Refuses the deletion of a topic that a running mirror copies.
fn check_feeds_no_mirror(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> ApiResult<()> {
    let Some(next) = catalog.routes().fed_by(link, mirror) else { return Ok(()) };
    let named = match api.caller.has_link(catalog, next.link) {
        true => format!("mirror '{}' of link '{}'", next.mirror.name, next.link.name),
        false => "a mirror of another link".to_owned(),
    };
    Err(ApiError::conflict(format!(
        "topic '{}' is not deleted, because it is the source of {named}; keep the topic, or stop or delete that mirror first",
        mirror.name
    )))
}

/// Returns the warnings of the deletion.
async fn consequences(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirror: &MirrorTopic,
    deletes_topic: bool,
) -> Vec<String> {
    if !mirror.is_pending_failback() {
        let mut warnings = lost_offsets(api, catalog, link, mirror, deletes_topic).await;
        if deletes_topic && overrides::keeps_log_start(&mirror.configs) {
            warnings.push(format!(
                "'{}' may hold the only copy of the records before the source's first one, and this deletes them",
                link.destination
            ));
        }
        return warnings;
    }
    let has_former_topic = giving_up::has_former_topic(api, catalog, link, mirror).await;
    let mut warnings = Vec::new();
    // A topic that still exists has its committed offsets, so nobody needs the saved ones.
    if !has_former_topic {
        warnings = lost_offsets(api, catalog, link, mirror, deletes_topic).await;
    }
    warnings.push(giving_up::warning(link, mirror, has_former_topic));
    warnings
}

/// Returns warnings that name the groups whose committed offsets the deletion loses.
async fn lost_offsets(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirror: &MirrorTopic,
    deletes_topic: bool,
) -> Vec<String> {
    let mut warnings = Vec::from_iter(catalog.restored_offsets.get(&link.key(&mirror.name)).map(|saved| {
        format!(
            "the restore may not have put back the committed offsets of {} yet, and deleting the mirror \
             drops the saved offsets",
            deleted_offsets::named_groups(saved.keys())
        )
    }));
    // Without a client, the deletion of the topic fails too.
    if deletes_topic
        && has_topic(mirror)
        && let Ok(destination) = api.clients.destination_for_changes(catalog, link)
    {
        let cluster = destination_of(link);
        let topics = [mirror.name.clone()].into();
        warnings.extend(deleted_offsets::deletion_warning(&destination, &cluster, &topics).await);
    }
    warnings
}

/// Returns true if the mirror has created or taken over its destination topic.
pub fn has_topic(mirror: &MirrorTopic) -> bool {
    !mirror.destination_topic_id.is_none() || mirror.producer.is_some()
}

async fn delete_topic(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> ApiResult<()> {
    if timeout(STOP_TIMEOUT, wait_until_stopped(api, catalog, link, mirror)).await.is_err() {
        let message = format!(
            "topic '{}' was not deleted: not every node that wrote to it confirmed within {} s that it has \
             stopped; delete the topic with Kafka's tools",
            mirror.name,
            STOP_TIMEOUT.as_secs()
        );
        return Err(ApiError::conflict(message));
    }
    let deletion =
        after_delete::delete_topic(&api.clients, catalog, link, &mirror.name, mirror.destination_topic_id);
    Ok(within(CHECK_TIMEOUT, destination_of(link), deletion).await?)
}

/// Waits until the mirror is deleted, then restores the configs that it changed for removing fillers. It also fences
/// the topic, unless every node confirms that the mirror has stopped. If the topic is to stay, it returns the task that
/// then releases the held configs, because a late batch needs them.
async fn release_topic(
    api: Api,
    applied: Arc<Applied>,
    key: MirrorKey,
    keeps_topic: bool,
) -> ApiResult<Option<JoinHandle<Option<String>>>> {
    let link = applied.catalog.links.get(&key.link);
    let Some((link, mirror)) = link.and_then(|link| Some((link, link.mirror_or_copy(&key.topic)?))) else {
        return Ok(None);
    };
    // Lockstep does not write to a topic before its mirror is set up or after the mirror has stopped.
    if mirror.producer.is_none() || mirror.status == MirrorStatus::Stopped {
        return Ok(None);
    }
    let mut catalog_watch = api.consensus.watch();
    // The owner may replace a config between the start of the request and the deletion.
    let mut latest = mirror.clone();
    let is_gone = |current: &Arc<Applied>| {
        let found = current.catalog.mirror_or_copy(&key).filter(|m| m.producer == mirror.producer);
        found.inspect(|found| latest = Arc::clone(found)).is_none()
    };
    let is_deleted =
        timeout(STOP_TIMEOUT, catalog_watch.wait_for(is_gone)).await.is_ok_and(|result| result.is_ok());
    if !is_deleted {
        return Ok(None);
    }
    let restore = restore_configs(&api, &applied.catalog, link, &latest);
    if is_stopped_everywhere(&api, &key).await {
        restore.await?;
    } else {
        let (fenced, restored) = tokio::join!(fence(&api, &applied.catalog, link, mirror), restore);
        fenced.and(restored)?;
    }
    Ok(keeps_topic.then(|| tokio::spawn(release_held_configs(api, applied.clone(), link.clone(), latest))))
}

/// Returns a warning if the topic may still have held configs.
async fn release_held_configs(
    api: Api,
    applied: Arc<Applied>,
    link: Arc<Link>,
    mirror: Arc<MirrorTopic>,
) -> Option<String> {
    let (watch, cluster_id, name) =
        (api.consensus.watch(), link.destination_cluster_id.clone(), mirror.name.clone());
    // A new mirror of the topic needs the held values.
    let gate =
        move || watch.borrow().catalog.routes().mirrors_at(&cluster_id, &name).all(|hop| !hop.is_copy());
    let release =
        after_delete::release_held_configs(&api.clients, &applied.catalog, &link, &mirror, Arc::new(gate));
    let why = match within(RESTORE_TIMEOUT, destination_of(&link), release).await {
        Ok(refusals) if refusals.is_empty() => return None,
        Ok(refusals) => refusals.join(" "),
        Err(error) => error.to_string(),
    };
    let warning =
        format!("topic '{}' may still have the configs that were held while mirroring: {why}", mirror.name);
    // The client may have disconnected.
    tracing::warn!("{warning}");
    Some(warning)
}

async fn restore_configs(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> ApiResult<()> {
    if !cleaning::has_had_limits(&mirror.replaced_configs) {
        return Ok(());
    }
    let restore = after_delete::restore_configs(&api.clients, catalog, link, mirror, None);
    within(RESTORE_TIMEOUT, destination_of(link), restore).await.map_err(|error| {
        let limited =
            mirror.replaced_configs.iter().filter(|(key, _)| cleaning::KEYS.contains(&key.as_str()));
        let originals = limited.map(|(key, config)| format!("{key}={}", config.original));
        let message = format!(
            "topic '{}' may still have the configs for removing fillers: {error}; set {} with Kafka's tools",
            mirror.name,
            originals.collect::<Vec<_>>().join(" and ")
        );
        // The client may have disconnected.
        tracing::warn!("{message}");
        ApiError::conflict(message)
    })
}

/// Fences the topic of a deleted mirror, which blocks writes from an owner that is cut off from the fleet.
async fn fence(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> ApiResult<()> {
    let key = link.key(&mirror.name);
    let catalog_watch = api.consensus.watch();
    // A new mirror with the same name reuses the producer id, unless it adopts the topic. Fencing must stop
    // before it can affect such a mirror.
    let started = Instant::now();
    let mirror_key = key.clone();
    let gate = move || {
        started.elapsed() < FENCE_TIMEOUT
            && catalog_watch.borrow().catalog.mirror(&mirror_key).is_none_or(|next| next.adopted.is_some())
    };
    let fenced =
        after_delete::fence(&api.clients, catalog, link, mirror, (Arc::new(gate), FENCE_TIMEOUT)).await;
    // Log the result, because the client may have disconnected.
    match &fenced {
        Ok(()) => tracing::info!(topic = %key.topic, "fenced the topic of a deleted mirror"),
        Err(error) => {
            tracing::warn!(topic = %key.topic, "cannot fence the topic of a deleted mirror: {error}")
        }
    }
    Ok(fenced?)
}

/// Returns true if every node confirms in time that it runs no partition of the mirror. A node that does not
/// respond may not know of the deletion.
async fn is_stopped_everywhere(api: &Api, key: &MirrorKey) -> bool {
    let started = Instant::now();
    while started.elapsed() < STOP_CONFIRMATION_TIMEOUT {
        let snapshot = api.fleet.mirror_on_all_nodes(&api.catalog().catalog, key.clone()).await;
        if !snapshot.unresponsive.is_empty() {
            return false;
        }
        if !is_running(&snapshot, key) {
            return true;
        }
        tokio::time::sleep(STOP_POLL_INTERVAL).await;
    }
    false
}

fn is_running(snapshot: &FleetSnapshot, key: &MirrorKey) -> bool {
    let by_node = snapshot.mirrors.get(key);
    by_node.is_some_and(|nodes| nodes.values().any(|node| !node.partitions.is_empty()))
}

fn not_yet_fenced(mirror: &MirrorTopic) -> ApiError {
    let message = format!(
        "topic '{}' is not fenced yet, so a node that does not respond may still write to it (see \
         'lockstep node list'). Fencing is retried for up to {} s, and the node that handled this request \
         logs the result",
        mirror.name,
        FENCE_TIMEOUT.as_secs()
    );
    ApiError::conflict(message)
}

/// Waits until every former owner of a deleted mirror confirms that it runs none of the mirror's partitions.
async fn wait_until_stopped(api: &Api, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) {
    loop {
        let snapshot = api.fleet.mirror_on_owners(catalog, link, mirror).await;
        if snapshot.unresponsive.is_empty() && !is_running(&snapshot, &link.key(&mirror.name)) {
            return;
        }
        tokio::time::sleep(STOP_POLL_INTERVAL).await;
    }
}
