//! Checks, starts and cancels the promotion of a whole link or of a wave.

mod obstacles;
mod wave;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::lifecycle::preflight::failback::whole_link::is_within;
use actors::sync::acls::write_block;
use api_model::{LinkOperationRow, PromoteLink, TopicOutcome};
use assessment::protection::{BEHIND_FROM_MS, Facts, is_schema_pass_delayed, is_stop_final};
use catalog::link_operation::{OperationKind, OperationRequest, TopicFailback};
use catalog::stop::StopKind;
use catalog::{Action, Link, MirrorTopic};
use data_path::config::link_size::LinkSize;
use futures_util::future::BoxFuture;

use self::wave::Wave;
use crate::actions::failback::facts::{FailbackScope, WriteAccess};
use crate::actions::failback::{self, reverse_link};
use crate::actions::link_operation::registry_mirrors::WithoutRegistryMirrors;
use crate::actions::link_operation::{Decision, check_each, find_supported_link, repeat, skipping, start};
use crate::actions::{clients, kept_copies, stop_forecast};
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::link_operation::{OperationPlan, has_refusal, source_name};

/// The check sends up to about twenty requests in a row, so the limit grows with the load of a large link.
const BLOCK_CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// A shorter timeout would always end within the quiet time and the steps around it.
const BLOCK_TIMEOUTS_MS: RangeInclusive<u32> = 15_000..=86_400_000;

/// Stops all mirrors together, once they have caught up.
pub fn promote<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    body: PromoteLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<LinkOperationRow>> {
    Box::pin(async move {
        let PromoteLink {
            block_writes: blocks_writes,
            block_timeout_ms,
            reverse,
            back_link,
            cancel: cancels,
            skip_topics,
            topics,
        } = body.clone();
        let block_timeout_ms =
            block_timeout_ms.map(|ms| check_block_timeout(ms, blocks_writes)).transpose()?;
        if cancels && (blocks_writes || reverse || topics.is_some() || !skip_topics.is_empty()) {
            return Err(ApiError::invalid(
                "cancel",
                "excludes block_writes, reverse, topics and skip_topics; set it alone",
            ));
        }
        if back_link.is_some() && !reverse {
            return Err(ApiError::invalid("back_link", "needs reverse; set both or neither"));
        }
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_supported_link(catalog, cluster, name)?;
        if cancels {
            return cancel(api, link, validate_only).await;
        }
        if blocks_writes || reverse {
            api.caller.require_source(catalog, link)?;
        }
        let kind = OperationKind::Promotion { blocks_writes };
        let skipped = skipping::parse(catalog, &skip_topics)?;
        let unskipped = link.skipping(&skipped)?;
        let wave = topics.map(|globs| Wave::select(catalog, &unskipped, &globs)).transpose()?;
        let is_repeated = |kind| match &wave {
            Some(wave) => link.has_wave(kind, reverse, &wave.topics),
            None => unskipped.has_operation(kind, reverse),
        };
        if is_repeated(kind) {
            let running_ms =
                link.running_operation().map(|running| running.block_timeout.map(|timeout| timeout.ms));
            if block_timeout_ms.is_some() && running_ms.is_some_and(|ms| ms != block_timeout_ms) {
                return Err(ApiError::conflict(
                    "the running promotion does not have this block timeout; to set one, cancel the \
                     promotion and start it again",
                ));
            }
            return repeat(api, link, validate_only).await;
        }
        // The block makes no difference to the steps that an ended promotion still owes.
        let other_kind = OperationKind::Promotion { blocks_writes: !blocks_writes };
        if link.running_operation().is_none() && is_repeated(other_kind) && has_refusal(catalog, link) {
            return repeat(api, link, validate_only).await;
        }
        catalog.check_operation_start(link, kind)?;
        let back =
            reverse.then(|| reverse_link::choose(api, catalog, link, back_link.as_deref())).transpose()?;
        // A promotion alone does no harm to a registry's topic, unless the mirror cannot catch up.
        let is_affected = |mirror: &MirrorTopic| {
            let is_stuck =
                mirror.producer.is_none() || mirror.first_failure().is_some() || !link.is_mirroring(mirror);
            wave.as_ref().is_none_or(|wave| wave.topics.contains(&mirror.name))
                && (reverse || (!is_stop_final(mirror) && (blocks_writes || is_stuck)))
        };
        let rest = WithoutRegistryMirrors::find(api, catalog, link, is_affected).await?;
        let catalog = &rest.catalog;
        let whole = &rest.link.skipping(&skipped)?;
        let promoted_part =
            |link: &Link| wave.as_ref().map_or_else(|| link.clone(), |wave| link.only(&wave.topics));
        let link = &promoted_part(whole);
        let mirrors: Vec<_> = link.mirrors.values().map(|mirror| &**mirror).collect();
        let (observed, snapshot) =
            stop_forecast::gather(api, catalog, whole, &mirrors, StopKind::Promote).await;
        if Box::pin(kept_copies::await_retirements(api, link, &snapshot)).await {
            return promote(api, cluster, name, body, validate_only).await;
        }
        let facts = Facts { catalog, link: &observed, snapshot: &snapshot };
        let mut plan = OperationPlan::new(kind);
        let closes_source = blocks_writes && catalog.supports(catalog::Feature::ReadOnlyMirrors);
        match &wave {
            Some(wave) => wave.add_stops(api, &mut plan, facts, reverse).await?,
            None => plan.add_stops(facts, StopKind::Promote),
        }
        let observed_part = promoted_part(&observed);
        let part = Facts { link: &observed_part, ..facts };
        let skipped = plan.skip(&rest.link, skipped);
        check_each(&mut plan, catalog, link, |mirror| Action::PromoteMirror { mirror });
        check_sources(&mut plan, part);
        clients::before_stop(api, facts, &mirrors, StopKind::Promote).await.add_to(&mut plan);
        if blocks_writes && plan.refusal().is_none() {
            check_block(api, &mut plan, part).await?;
        }
        if let Some(back) = &back
            && plan.refusal().is_none()
        {
            let access = if closes_source { WriteAccess::Closed } else { WriteAccess::Open };
            let facts = failback::read::link(api, FailbackScope { kind, link, access }, back, false).await?;
            let planned = failback::topics::add_to(&mut plan, facts);
            for topic in planned.iter().filter(|topic| !is_within(&topic.method, &TopicFailback::Reverse)) {
                let why = "the mirror has stopped, and its source has other records; promote without \
                     --reverse, and then fail back";
                plan.topics.set(&topic.name, TopicOutcome::Failed, why);
            }
            plan.deletions.clear();
        }
        let mut request = match block_timeout_ms {
            Some(block_timeout_ms) => OperationRequest::PromoteWithin { block_timeout_ms, back },
            None => OperationRequest::Promote { blocks_writes, back },
        };
        if wave.is_some() {
            request = OperationRequest::Wave {
                topics: link.mirrors.keys().cloned().collect(),
                request: Box::new(request),
            };
        }
        rest.add_outcomes(&mut plan);
        rest.start(api, Decision { plan, request: skipping::request(request, skipped) }, validate_only).await
    })
}

fn check_block_timeout(ms: u64, blocks_writes: bool) -> ApiResult<u32> {
    const FIELD: &str = "block_timeout_ms";
    if !blocks_writes {
        return Err(ApiError::invalid(FIELD, "needs block_writes; set both, or leave the timeout out"));
    }
    u32::try_from(ms).ok().filter(|ms| BLOCK_TIMEOUTS_MS.contains(ms)).ok_or_else(|| {
        ApiError::invalid(
            FIELD,
            "must be between 15 seconds and 24 hours, because a promotion waits for ten quiet seconds",
        )
    })
}

async fn cancel(api: &Api, link: &Link, validate_only: bool) -> ApiResult<LinkOperationRow> {
    let mut plan = OperationPlan::new(OperationKind::Promotion { blocks_writes: false });
    plan.is_cancellation = true;
    for (name, mirror) in &link.mirrors {
        if link.latest_wave().is_some_and(|wave| !wave.topics.contains_key(name)) {
            continue;
        }
        match is_stop_final(mirror) {
            true => plan.topics.set(name, TopicOutcome::Stopped, "the stop is final"),
            false => plan.topics.set(name, TopicOutcome::Unchanged, "mirroring continues"),
        }
    }
    start(api, link, Decision { plan, request: OperationRequest::CancelPromotion }, validate_only).await
}

/// Refuses the mirrors that cannot catch up, because their source cannot be read.
fn check_sources(plan: &mut OperationPlan, Facts { link, snapshot, .. }: Facts<'_>) {
    let is_down = snapshot.link_view(link).is_some_and(|(_, view)| !view.source_available);
    for (name, _) in link.mirrors.iter().filter(|(_, mirror)| !is_stop_final(mirror)) {
        if is_down || snapshot.unreadable_sources.contains(&link.key(name)) {
            plan.topics.set(
                name,
                TopicOutcome::Failed,
                "the source topic cannot be read; if the source is lost, fail over instead",
            );
        }
    }
}

/// Refuses a block that would lock out readers, or that would keep the writers waiting for long.
async fn check_block(api: &Api, plan: &mut OperationPlan, facts: Facts<'_>) -> ApiResult<()> {
    let Facts { catalog, link, .. } = facts;
    let running = || link.mirrors.values().filter(|mirror| !is_stop_final(mirror));
    let topics: BTreeSet<_> = running().map(|mirror| mirror.source_topic.clone()).collect();
    let (source, destination) = api.clients.both(catalog, link).map_err(PreflightError::from)?;
    // The brokers of a wave serve the whole link.
    let whole = catalog.links.get(&link.id).map_or(link, |whole| &**whole);
    let limit = BLOCK_CHECK_TIMEOUT * LinkSize::of(whole).factor();
    let checked = tokio::time::timeout(limit, write_block::check(&source, &topics)).await;
    let without_acl = checked.unwrap_or_else(|_| Err("it does not respond".into())).map_err(|why| {
        ApiError::conflict(format!(
            "writes cannot be blocked on '{}': {why}. Fix that, or stop the producers and promote \
             without --block-writes",
            source_name(catalog, link)
        ))
    })?;
    for mirror in running() {
        let loss = facts.of_mirror(mirror).loss;
        let why = if without_acl.contains(&mirror.source_topic) {
            "the source topic has no ACL. With allow.everyone.if.no.acl.found, the block would lock out \
             its readers and Lockstep; grant them READ on it first"
        } else if mirror.waits_for_filler_removal() {
            "the mirror still has to remove fillers, and writers would be blocked meanwhile; try again later"
        } else if is_schema_pass_delayed(catalog, link) {
            "the schema sync fails, is paused or is in its first pass, and writers would be blocked \
             meanwhile; let it complete a pass first"
        } else if loss.ms >= Some(BEHIND_FROM_MS) || loss.partitions_unmeasured > 0 {
            "the lag is above a minute or unknown, and writers would be blocked meanwhile; let the \
             mirror catch up first"
        } else {
            continue;
        };
        plan.topics.set(&mirror.name, TopicOutcome::Failed, why);
    }
    plan.warnings
        .extend(Box::pin(obstacles::warnings(&source, &destination, facts, api.clock.now_ms())).await);
    Ok(())
}
