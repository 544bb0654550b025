//! Deletes a link, optionally after failing over its mirror topics.
//!
//! The catalog deletes a link only when all of its mirror topics are STOPPED. No topic is therefore left half
//! stopped if the request is canceled or this node dies. Failovers that have begun continue in the
//! background, and the request can be repeated.

use std::sync::Arc;
use std::time::Duration;

use api_model::limits::REVIEW_NAMES_MAX;
use api_model::text::list;
use api_model::{LinkRow, Resource};
use assessment::protection::{RESTART_ADVICE, is_stop_final};
use catalog::write_blocks::BlockState;
use catalog::{Action, Catalog, Command, CommandError, Link, LinkId, MirrorStatus, MirrorTopic};
use consensus::SubmitError;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::{
    links, mirror_actions, read_only, rebuilt_cluster, recovery, schema_sync, single_replicas, staging_topics,
};
use crate::api::{Api, find_cluster, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views;

/// The time to wait for all mirror topics to stop. A failover takes seconds if the destination responds.
/// Clients wait one minute for the response.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of command rounds. A mirror that is not set up needs two, and concurrent changes can
/// require more.
const ROUNDS_MAX: u32 = 5;

#[derive(Clone, Copy, Debug, Default)]
pub struct DeleteOptions {
    /// First fails over the link's mirror topics.
    pub force: bool,
    /// First deletes the link's mirrors without stopping them. It excludes `force`.
    pub abandon: bool,
    /// Validates the request without changing anything.
    pub validate_only: bool,
}

/// Deletes a link, and returns its last row.
pub fn delete<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    options: DeleteOptions,
) -> BoxFuture<'a, ApiResult<Resource<LinkRow>>> {
    Box::pin(async move {
        let applied = api.catalog();
        let link = find_link(&applied.catalog, cluster, link)?;
        if link.is_taken() {
            let mut row = links::row(api, &applied.catalog, link, false).await;
            api.submit(Action::DeleteLink { link: link.id.clone() }, options.validate_only).await?;
            row.body.warnings = vec![format!("{}, so both clusters stay as they are", link.why_taken())];
            return Ok(row);
        }
        if unstopped_mirrors(link).next().is_some() {
            check_destination(api, &applied.catalog, link, options.abandon).await?;
        }
        let mut row = match options {
            DeleteOptions { abandon: true, force: true, .. } => {
                Err(ApiError::invalid("abandon", "excludes force; set one of them"))
            }
            DeleteOptions { abandon: true, .. } if link.is_landing() => {
                Err(ApiError::still_stopping(format!(
                    "a failover of link '{}' is writing the rest of its cut; wait for it, or end it by \
                     setting {} to {}, and repeat the request",
                    link.name,
                    Link::CONSISTENCY_KEY,
                    Link::ORDERED
                )))
            }
            DeleteOptions { abandon: true, validate_only, .. } => {
                let mut row = links::row(api, &applied.catalog, link, false).await;
                if !validate_only {
                    stop_all(api, link, abandon_steps, Instant::now() + STOP_TIMEOUT).await?;
                    let link = current_link(&api.catalog().catalog, link)?.clone();
                    if unstopped_mirrors(&link).next().is_some() {
                        let message =
                            format!("link '{}' still has mirrors to abandon; repeat the request", link.name);
                        return Err(ApiError::still_stopping(message));
                    }
                    row.body.warnings.extend(schema_sync::release(api, &link).await?);
                    row.body.warnings.extend(read_only::before_link_deletion(api, &link).await);
                    api.submit(Action::DeleteLink { link: link.id.clone() }, false).await?;
                }
                Ok(row)
            }
            DeleteOptions { force: false, validate_only, .. } => {
                schema_sync::wait_for_release(api, link).await;
                let left = read_only::before_link_deletion(api, link).await;
                api.submit(Action::DeleteLink { link: link.id.clone() }, validate_only).await?;
                let mut row = links::row(api, &applied.catalog, link, false).await;
                row.body.warnings.extend(left);
                Ok(row)
            }
            DeleteOptions { force: true, validate_only: true, .. } => {
                let warnings = preview_force_delete(api, &applied.catalog, link)?;
                let mut row = links::row(api, &applied.catalog, link, false).await;
                row.body.warnings = warnings;
                row.body.warnings.extend(link.has_cut().then(|| RESTART_ADVICE.to_owned()));
                Ok(row)
            }
            DeleteOptions { force: true, validate_only: false, .. } => {
                force_delete(api, link, STOP_TIMEOUT).await
            }
        }?;
        row.body.warnings.extend(schema_sync::end_warnings(&applied.catalog, link));
        if options.validate_only {
            if options.force || options.abandon {
                row.body.warnings.extend(schema_sync::preview_release(link));
            }
        } else {
            row.body.warnings.extend(Box::pin(staging_topics::delete(api, &applied.catalog, link)).await);
            row.body.warnings.extend(Box::pin(single_replicas::add(api, &applied.catalog, link)).await);
            row.body.warnings.extend(recovery::remove(api, &applied.catalog, link).await);
        }
        let states = [BlockState::Intended, BlockState::Placed, BlockState::Lifting];
        let at_destination = applied.catalog.blocks_at(&link.destination_cluster_id);
        let at_destination =
            at_destination.filter(|(_, block)| block.link == link.id && states.contains(&block.state));
        let blocked = [
            ("source", applied.catalog.count_blocks(link, &states)),
            ("destination", at_destination.count()),
        ];
        for (side, blocked) in blocked.into_iter().filter(|(_, blocked)| *blocked > 0) {
            row.body.warnings.push(format!(
                "the write block stays on {blocked} {side} topics; to open them again, remove their DENY \
                 WRITE for User:* with kafka-acls"
            ));
        }
        Ok(row)
    })
}

/// Checks that the request fits the destination. A stop needs the destination, so it would never end after a rebuild.
async fn check_destination(api: &Api, catalog: &Catalog, link: &Link, abandons: bool) -> ApiResult<()> {
    let cluster = find_cluster(catalog, &link.destination)?;
    let message = match rebuilt_cluster::reported_id(api, cluster).await {
        Some(id) if abandons && id == *cluster.cluster_id => format!(
            "cluster '{}' responds, so the mirrors of link '{}' can be stopped; use --failover-mirrors \
             instead",
            cluster.name, link.name
        ),
        Some(id) if !abandons && id != *cluster.cluster_id => format!(
            "the mirrors of link '{}' cannot be stopped: {}",
            link.name,
            rebuilt_cluster::explain(api, cluster, &id)
        ),
        _ => return Ok(()),
    };
    Err(ApiError::conflict(message))
}

/// Returns the next command that removes each mirror without a request to the destination.
fn abandon_steps(link: &Link) -> Vec<Action> {
    let step = |topic: &MirrorTopic| match (topic.status, link.key(&topic.name)) {
        (_, mirror) if topic.is_fenced() => Action::AbandonMirror { mirror },
        (MirrorStatus::PendingStopped, mirror) => Action::CancelPromotion { mirror },
        (_, mirror) => Action::DeleteMirror { mirror },
    };
    unstopped_mirrors(link).map(step).collect()
}

/// Stops all mirror topics and deletes the link, retrying until `limit` has passed.
///
/// The retry is needed because auto-create can add a mirror topic while the others stop.
pub async fn force_delete(api: &Api, link: &Link, limit: Duration) -> ApiResult<Resource<LinkRow>> {
    let deadline = Instant::now() + limit;
    loop {
        stop_all(api, link, next_steps, deadline).await?;
        let in_time = timeout_at(deadline, wait_until_all_stopped(api, &link.id)).await.is_ok();
        let applied = api.catalog();
        let link = current_link(&applied.catalog, link)?;
        if !in_time {
            return Err(still_stopping(link, limit));
        }
        let mut row = links::row(api, &applied.catalog, link, false).await;
        row.body.warnings.extend(schema_sync::release(api, link).await?);
        row.body.warnings.extend(read_only::before_link_deletion(api, link).await);
        match api.propose(Action::DeleteLink { link: link.id.clone() }).await {
            Ok(_) => return Ok(row),
            Err(SubmitError::Refused(CommandError::InUse { .. })) if Instant::now() < deadline => {}
            Err(SubmitError::Refused(refusal)) => return Err(refusal.into()),
            Err(error) => return Err(api.explain(error).await.in_doubt()),
        }
    }
}

/// Submits the commands that stop or delete each mirror topic, one at a time, until `deadline`.
async fn stop_all(
    api: &Api,
    link: &Link,
    next_steps: fn(&Link) -> Vec<Action>,
    deadline: Instant,
) -> ApiResult<()> {
    for round in 1.. {
        let applied = api.catalog();
        let steps = next_steps(current_link(&applied.catalog, link)?);
        if steps.is_empty() {
            break;
        }
        for action in steps {
            if Instant::now() >= deadline {
                return Ok(());
            }
            match api.propose(action).await {
                Ok(_) | Err(SubmitError::Refused(CommandError::NotFound { .. })) => {}
                // The mirror changed concurrently. The next round reads its new state.
                Err(SubmitError::Refused(_)) if round < ROUNDS_MAX => {}
                Err(SubmitError::Refused(refusal)) => return Err(refusal.into()),
                // The outcome is in doubt, because other mirror topics may already be failing over.
                Err(error) => return Err(api.explain(error).await.in_doubt()),
            }
        }
    }
    Ok(())
}

/// Returns the next command for each mirror topic that is not already stopping for good.
///
/// A mirror that is not set up has nothing to fail over, so it is paused and then deleted. If its setup
/// completes before the pause, it is failed over like the others. If the setup completes after the pause,
/// nothing is written.
fn next_steps(link: &Link) -> Vec<Action> {
    let step = |mirror: &MirrorTopic| {
        let mirror_key = link.key(&mirror.name);
        match (mirror.status, mirror.producer) {
            _ if is_stop_final(mirror) => None,
            (MirrorStatus::PendingMirror, _) => Some(Action::PauseMirror { mirror: mirror_key }),
            (_, None) => Some(Action::DeleteMirror { mirror: mirror_key }),
            (_, Some(_)) => Some(Action::FailOverMirror { mirror: mirror_key }),
        }
    };
    let landing = mirror_actions::landing(link, link.mirrors.keys().map(|name| &**name));
    landing.into_iter().chain(unstopped_mirrors(link).filter_map(step)).collect()
}

async fn wait_until_all_stopped(api: &Api, id: &LinkId) {
    let mut watch = api.consensus.watch();
    let stopped =
        |catalog: &Catalog| catalog.links.get(id).is_none_or(|link| unstopped_mirrors(link).next().is_none());
    // An error means that consensus has stopped. The next command reports that.
    let _ = watch.wait_for(|applied| stopped(&applied.catalog)).await;
}

/// Returns the link's mirror topics that are not STOPPED.
fn unstopped_mirrors(link: &Link) -> impl Iterator<Item = &MirrorTopic> {
    link.mirrors.values().map(|mirror| &**mirror).filter(|mirror| mirror.status != MirrorStatus::Stopped)
}

/// Returns the current version of `link`, or 404 if it was deleted.
fn current_link<'a>(catalog: &'a Catalog, link: &Link) -> ApiResult<&'a Arc<Link>> {
    catalog.links.get(&link.id).ok_or_else(|| ApiError::no_link(&link.name, &link.destination))
}

fn still_stopping(link: &Link, limit: Duration) -> ApiError {
    let describe = |mirror: &MirrorTopic| format!("'{}' ({})", mirror.name, mirror.display_status());
    let named = list(unstopped_mirrors(link).map(describe), REVIEW_NAMES_MAX);
    ApiError::still_stopping(format!(
        "link '{}' was not deleted: these mirror topics did not stop within {} s: {named}. They \
         continue to stop in the background. Repeat the request to wait for them and delete the link. \
         Run 'lockstep mirror describe' to see what each one is waiting for. If the destination is \
         permanently lost, delete the link with --abandon-mirrors",
        link.name,
        limit.as_secs()
    ))
}

/// Applies a forced deletion's commands to a copy of the catalog, and describes what would happen to each
/// mirror topic.
fn preview_force_delete(api: &Api, catalog: &Catalog, link: &Link) -> ApiResult<Vec<String>> {
    let mut preview = catalog.clone();
    for _ in 0..ROUNDS_MAX {
        for action in next_steps(current_link(&preview, link)?) {
            preview.apply(Command { at_ms: api.clock.now_ms(), action })?;
        }
    }
    let outcome = |mirror: &MirrorTopic| match (mirror.producer.is_some(), is_stop_final(mirror)) {
        (false, _) => format!("mirror topic '{}' is not set up, so its mirror would be deleted", mirror.name),
        (true, true) => format!("mirror topic '{}' is already stopping", mirror.name),
        (true, false) if mirror.cut.sealed.is_some() => {
            format!("mirror topic '{}' would be failed over at the link's cut", mirror.name)
        }
        (true, false) => {
            format!("mirror topic '{}' would be failed over with the records that it has now", mirror.name)
        }
    };
    Ok(views::truncate_list(unstopped_mirrors(link).map(outcome), |more| {
        format!("and {more} more mirror topics")
    }))
}
