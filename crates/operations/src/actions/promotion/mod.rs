//! Starts and cancels the promotion of a whole link or of a wave.
//!
//! This module reads the facts and submits the request. `request` checks what the operator asks for, and `plan` decides
//! on the facts. Those two do no I/O.

mod obstacles;
pub mod plan;
pub mod request;
#[cfg(test)]
mod tests;
mod wave;

use actors::lifecycle::preflight::PreflightError;
use api_model::{LinkOperationRow, PromoteLink};
use assessment::protection::Facts;
use catalog::Link;
use catalog::link_operation::ReverseLink;
use catalog::stop::StopKind;
use catalog::write_blocks::Blocking;
use futures_util::future::BoxFuture;

use self::plan::{BlockFacts, PromotionFacts};
use self::request::Promotion;
use crate::actions::failback::{self, reverse_link};
use crate::actions::link_operation::registry_mirrors::WithoutRegistryMirrors;
use crate::actions::link_operation::{repeat, start};
use crate::actions::needs_check::{self, NeedsCheck, Work};
use crate::actions::promotion_checks::{block, history};
use crate::actions::{clients, kept_copies, stop_forecast};
use crate::api::{Api, find_link};
use crate::error::ApiResult;
use crate::needs::verdict::Verdict;
use crate::needs::{Step, Topic};

/// Stops all mirrors together, once they have caught up.
pub fn promote<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    body: PromoteLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<LinkOperationRow>> {
    Box::pin(async move {
        let block_timeout_ms = request::check_fields(&body)?;
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, name)?;
        if body.cancel {
            return start(api, link, plan::cancellation(link), validate_only).await;
        }
        if body.reverse {
            api.caller.require_source(catalog, link)?;
        }
        let Some(promotion) = Promotion::admit(catalog, link, &body, block_timeout_ms)? else {
            return repeat(api, link, validate_only).await;
        };
        if promotion.blocks_writes() {
            block::check_route(api, catalog, link)?;
        }
        let back = match body.reverse {
            true => Some(reverse_link::choose(api, catalog, link, body.back_link.as_deref()).await?),
            false => None,
        };
        let rest =
            WithoutRegistryMirrors::find(api, catalog, link, |mirror| promotion.harms_registry(link, mirror))
                .await?;
        let whole = rest.link.skipping(&promotion.skipped)?;
        let promoted = promotion.part_of(&whole);
        match read_facts(api, &promotion, &rest, &whole, &promoted, back).await? {
            Some(facts) => rest.start(api, facts.decide(), validate_only).await,
            None => promote(api, cluster, name, body, validate_only).await,
        }
    })
}

/// Returns `None` if mirrors of deleted topics have left the link meanwhile, so that the request must begin again.
async fn read_facts<'a>(
    api: &Api,
    promotion: &'a Promotion,
    rest: &'a WithoutRegistryMirrors,
    whole: &Link,
    promoted: &'a Link,
    back: Option<ReverseLink>,
) -> ApiResult<Option<PromotionFacts<'a>>> {
    let catalog = &rest.catalog;
    let mirrors: Vec<_> = promoted.mirrors.values().map(|mirror| &**mirror).collect();
    let (mut observed, snapshot) =
        stop_forecast::gather(api, catalog, whole, &mirrors, StopKind::Promote).await;
    if Box::pin(kept_copies::await_retirements(api, promoted, &snapshot)).await {
        return Ok(None);
    }
    let stop = Facts { catalog, link: &observed, snapshot: &snapshot };
    let shared = match &promotion.wave {
        Some(wave) => wave.read_shared(api, catalog, &observed).await?,
        None => Default::default(),
    };
    let clients = clients::before_stop(api, stop, &mirrors, StopKind::Promote).await;
    clients.update(&mut observed, api.clock.now_ms());
    let mut facts = PromotionFacts {
        promotion,
        rest,
        promoted,
        back,
        observed,
        snapshot,
        shared,
        clients,
        needs: Verdict::default(),
        history: None,
        block: None,
        reversal: None,
    };
    if !facts.is_source_down() {
        facts.needs = check_needs(api, &facts).await?;
        facts.history = Box::pin(history::read(api, catalog, promoted)).await?;
    }
    if facts.needs_block() {
        let link = &promotion.part_of(&facts.observed);
        facts.block = Some(
            read_block(api, promotion.blocking, Facts { catalog, link, snapshot: &facts.snapshot }).await?,
        );
    }
    if let Some((scope, back)) = facts.needed_reversal() {
        facts.reversal = Some(failback::read::link(api, scope, back, false).await?);
    }
    Ok(Some(facts))
}

/// Checks the stop, the block and the reversal together, so that one refusal names every missing grant.
async fn check_needs(api: &Api, facts: &PromotionFacts<'_>) -> ApiResult<Verdict> {
    let link = facts.promoted;
    let mirrors: Vec<_> = link.mirrors.values().map(|mirror| &**mirror).collect();
    let mut stops = Work::new(&[Step::Promotion], needs_check::running(&mirrors));
    stops.steps.extend(facts.promotion.blocks_writes().then_some(Step::WriteBlock));
    let mut check = NeedsCheck::new(api, &facts.rest.catalog, link);
    check.add(link, vec![stops]).await;
    if let Some(back) = &facts.back {
        let (_, back) = reverse_link::for_operation(&facts.rest.catalog, link, back)?;
        let topics = mirrors.iter().map(|mirror| Topic::of(mirror).reversed()).collect();
        check.add(&back, vec![Work::new(&[Step::Reversal], topics)]).await;
    }
    check.add_log_ends(&mirrors).await;
    Ok(check.verdict)
}

/// Fails if the source cannot take a write block.
async fn read_block(api: &Api, blocking: Blocking, facts: Facts<'_>) -> ApiResult<BlockFacts> {
    let without_acl = block::read_without_acl(api, facts.catalog, facts.link).await?;
    let mut obstacles = Vec::new();
    if blocking == Blocking::First {
        let source = api.clients.source(facts.catalog, facts.link).map_err(PreflightError::from)?;
        obstacles = Box::pin(obstacles::warnings(&source, facts, api.clock.now_ms())).await;
    }
    Ok(BlockFacts { without_acl, obstacles })
}
