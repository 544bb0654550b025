//! Plans, starts and cancels the rescue of a link (ADR 38). The link's manager runs it.
//!
//! - `plan` selects the topics, and reads what the rescue would do with them.
//! - `positions` decides which offsets the groups get.

mod plan;
mod positions;

use std::time::Duration;

use api_model::{OperationState, RescueLink, RescueRow};
use catalog::command::NewLink;
use catalog::rescue::RescueCommand;
use catalog::{Action, Catalog, Feature, Link};
use futures_util::future::BoxFuture;
use settings::link_keys::{self as keys};
use tokio::time::{Instant, sleep};

pub(super) use self::plan::may_have_more;
use self::plan::{Plan, Planner, Selection};
use super::block::Blocker;
use super::closing::{Closing, Obstacles, Topics};
use super::consent::Consent;
use super::reverse_link;
use crate::actions::links;
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views;

/// The source's topics take no writes while their mirrors catch up, so the request gives up soon.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
const CANCELLATION_TIMEOUT: Duration = Duration::from_secs(15);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);

/// Returns the link's running or latest rescue.
pub async fn describe(api: &Api, cluster: &str, name: &str) -> ApiResult<RescueRow> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, name)?;
    let rescue = link
        .rescue
        .as_ref()
        .ok_or_else(|| ApiError::not_found(format!("link '{name}' has had no rescue")))?;
    let back = rescue.back.as_ref().and_then(|back| applied.catalog.links.get(back));
    let links = [link].into_iter().chain(back).filter(|_| rescue.ended_at_ms.is_none());
    let snapshot = Box::pin(api.fleet.overview(&applied.catalog, Vec::from_iter(links).into_iter())).await;
    Ok(views::rescue::row(&applied.catalog, link, rescue, &snapshot))
}

pub fn request<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    body: RescueLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<RescueRow>> {
    Box::pin(async move {
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, name)?;
        api.caller.require_source(catalog, link)?;
        let blocker = Blocker::for_rescue(api, catalog, link);
        if body.cancel {
            return Box::pin(cancel(api, link, &blocker, validate_only)).await;
        }
        let Some(selection) = Selection::parse(&body, api.clock.now_ms())? else {
            return Ok(plan::listing(catalog, link));
        };
        if !catalog.supports(Feature::SafeDefaults) {
            return Err(ApiError::conflict("a rescue needs every node to be upgraded"));
        }
        catalog.check_rescue_start(link)?;
        let topics = selection.topics_of(link);
        if link.running_rescue().is_some() && topics.is_empty() && body.groups.is_empty() {
            return describe(api, cluster, name).await;
        }
        let obstacles = if topics.is_empty() {
            Obstacles::default()
        } else {
            Box::pin(blocker.read_obstacles(&topics)).await?
        };
        let back = draft_link(api, catalog, link, &obstacles)?;
        let planner =
            Planner { api, id: &link.id, selection: &selection, back: &back, prepares: body.prepare };
        let mut plan = Box::pin(planner.read(&topics)).await?;
        Box::pin(planner.check_needs(&mut plan, validate_only)).await?;
        let closing = Closing::decide(&plan.replaced(), |_| false, &obstacles);
        plan.warnings.extend(closing.notices(&blocker.cluster, &blocker.cancellation()));
        let row = plan.row(catalog, link, body.prepare);
        if validate_only || row.state == OperationState::Refused {
            return Ok(row);
        }
        let consent = Consent::to_offsets(&body.counted_offsets, body.discard);
        if !body.block_only {
            consent.check_as("rescue", &row.deletions, false, &blocker.cluster)?;
        }
        let started = async {
            if !closing.is_empty() {
                Box::pin(blocker.require_quiet(&closing.watched)).await?;
                Box::pin(blocker.block(&closing.blocked, true)).await?;
                plan = Box::pin(read_when_caught_up(&planner, plan)).await?;
            }
            let row = plan.row(catalog, link, body.prepare);
            if row.state == OperationState::Refused {
                return Err(ApiError::conflict(row.obstacles.join("; ")));
            }
            Box::pin(blocker.lift(&closing.blocked.difference(&plan.replaced()).cloned().collect())).await?;
            if body.block_only {
                return Ok(Some(row));
            }
            consent.check_as("rescue", &row.deletions, false, &blocker.cluster)?;
            let command = RescueCommand::Start(Box::new(plan.into_request(back.clone(), body.prepare)));
            api.submit(Action::RequestRescue { link: link.id.clone(), command }, false).await.map(|()| None)
        };
        match Box::pin(started).await {
            Ok(Some(row)) => Ok(row),
            Ok(None) => describe(api, cluster, name).await,
            Err(mut error) => {
                error.message.extend(
                    Box::pin(blocker.give_up(&closing.blocked)).await.map(|stays| format!(". {stays}")),
                );
                Err(error)
            }
        }
    })
}

/// Plans again once the running mirrors have everything. Only that count is final.
async fn read_when_caught_up(planner: &Planner<'_>, first: Plan) -> ApiResult<Plan> {
    let (topics, deadline) = (first.planned(), Instant::now() + CATCH_UP_TIMEOUT);
    loop {
        let plan = planner.read(&topics).await?;
        match plan.behind() {
            None => return Ok(plan.after(first)),
            Some(topic) if Instant::now() >= deadline => {
                return Err(ApiError::conflict(format!(
                    "the mirror of topic '{topic}' has not caught up within {} s; repeat the command when it has no lag",
                    CATCH_UP_TIMEOUT.as_secs()
                )));
            }
            Some(_) => sleep(CATCH_UP_PAUSE).await,
        }
    }
}

async fn cancel(api: &Api, link: &Link, blocker: &Blocker<'_>, validate_only: bool) -> ApiResult<RescueRow> {
    let action = Action::RequestRescue { link: link.id.clone(), command: RescueCommand::Cancel };
    api.submit(action, validate_only).await?;
    if !validate_only {
        let unstopped =
            link.mirrors.values().chain(link.kept_copies.values()).filter(|mirror| mirror.stop.is_none());
        let topics = Topics::from_iter(unstopped.map(|mirror| mirror.name.clone()));
        blocker.await_lifted(&blocker.lift(&topics).await?).await?;
        await_end(api, link).await?;
    }
    let mut row = RescueRow::new(
        if validate_only { OperationState::Planned } else { OperationState::Cancelled },
        blocker.cluster.clone(),
    );
    if link.running_rescue().is_some_and(|rescue| rescue.running_topics().next().is_some()) {
        row.warnings.push(format!("'{}' may keep a part of each unfinished topic, and takes writes to it; the standby's copies stay whole", blocker.cluster));
    }
    Ok(row)
}

/// A cancelled rescue ends only when its topics take writes again.
async fn await_end(api: &Api, link: &Link) -> ApiResult<()> {
    let mut watch = api.consensus.watch();
    let ended = watch.wait_for(|applied| {
        applied.catalog.links.get(&link.id).is_none_or(|now| now.running_rescue().is_none())
    });
    tokio::time::timeout(CANCELLATION_TIMEOUT, ended).await.map(drop).map_err(|_| {
        ApiError::conflict(format!(
            "the rescue is cancelled, but its topics may still refuse writes, and Lockstep keeps trying; \
             'lockstep status' shows the cause, and 'lockstep link rescue {}' the progress",
            link.name
        ))
    })
}

/// Returns the rescue link. It only copies records and configs, and leaves the source's readers alone.
fn draft_link(api: &Api, catalog: &Catalog, link: &Link, obstacles: &Obstacles) -> ApiResult<NewLink> {
    let source = reverse_link::writable_source(catalog, link)?;
    let off = [
        &keys::OFFSET_SYNC_ENABLE,
        &keys::RECOVERY_RECORD_ENABLE,
        &keys::LOG_START_SYNC_ENABLE,
        &keys::PURGE_SYNC_ENABLE,
        &keys::PROMOTION_BLOCK_WRITES,
    ];
    let values = off.into_iter().map(|key| (key, "false")).chain([
        (&keys::SOURCE_CLUSTER, &*link.destination),
        (&keys::MIRROR_READ_ONLY, if obstacles.of_cluster.is_none() { "true" } else { "false" }),
        (&keys::ACL_ACCEPTED_READERS, "User:*"),
        (&keys::DELETION_DELAY_MS, "0"),
        (&keys::FAILOVER_CONSISTENCY, "partition"),
    ]);
    let synced = keys::TOPIC_CONFIG_SYNC_INCLUDE
        .configured(&link.configs)
        .map(|value| (&keys::TOPIC_CONFIG_SYNC_INCLUDE, value));
    Ok(NewLink {
        id: links::new_link_id(api),
        name: format!("{}-rescue", link.name).into(),
        destination: source.name.clone(),
        source: Some(link.destination.clone()),
        source_cluster_id: link.destination_cluster_id.clone(),
        configs: values
            .chain(synced)
            .map(|(key, value)| (key.name.to_owned(), value.to_owned()))
            .chain(super::reverse_syncs::visible_fillers(catalog, link))
            .collect(),
    })
}
