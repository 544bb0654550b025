//! Derives a promotion's plan and its request from facts. This module does no I/O.
//!
//! The checks run in this order: the stop, the needs, the skipped history, the write block, and the reversal. A topic
//! keeps its first refusal. A refused promotion needs no facts for the later checks, so an error of those reads cannot
//! hide the refusal.

use std::collections::BTreeSet;
use std::sync::Arc;

use actors::lifecycle::preflight::failback::whole_link::is_within;
use actors::lifecycle::preflight::wave::Shared;
use api_model::TopicOutcome;
use assessment::protection::{BEHIND_FROM_MS, Facts, is_schema_pass_delayed, is_stop_final};
use assessment::snapshot::FleetSnapshot;
use catalog::Link;
use catalog::link_operation::{OperationRequest, ReverseLink, TopicFailback};
use catalog::stop::StopKind;
use catalog::write_blocks::Blocking;

use super::request::Promotion;
use crate::actions::clients::ClientFacts;
use crate::actions::failback::facts::{FailbackFacts, FailbackScope, WriteAccess};
use crate::actions::failback::topics;
use crate::actions::link_operation::registry_mirrors::WithoutRegistryMirrors;
use crate::actions::link_operation::{Decision, skipping};
use crate::actions::promotion_checks::history::HistoryFacts;
use crate::actions::promotion_checks::{block, check_mirrors};
use crate::needs::verdict::Verdict;
use crate::views::link_operation::{OperationPlan, source_name};

pub struct PromotionFacts<'a> {
    pub promotion: &'a Promotion,
    pub rest: &'a WithoutRegistryMirrors,
    /// The link with only the mirrors to promote.
    pub promoted: &'a Link,
    pub back: Option<ReverseLink>,
    /// The link with all mirrors that are not skipped, and with the risks that were observed just now.
    pub observed: Link,
    pub snapshot: FleetSnapshot,
    /// This is empty unless the promotion is a wave.
    pub shared: Shared,
    pub clients: ClientFacts,
    pub needs: Verdict,
    pub history: Option<HistoryFacts>,
    pub block: Option<BlockFacts>,
    pub reversal: Option<FailbackFacts<'a>>,
}

pub struct BlockFacts {
    /// The source topics that are open only because they have no ACL.
    pub without_acl: BTreeSet<Arc<str>>,
    pub obstacles: Vec<String>,
}

impl<'a> PromotionFacts<'a> {
    pub fn needs_block(&self) -> bool {
        self.promotion.blocks_writes() && !self.is_refused()
    }

    /// Returns the topics and the link of the reversal, if the decision depends on its facts.
    pub fn needed_reversal(&self) -> Option<(FailbackScope<'a>, &ReverseLink)> {
        let back = self.back.as_ref().filter(|_| !self.is_refused())?;
        let access = if self.promotion.blocks_writes() { WriteAccess::Closed } else { WriteAccess::Open };
        Some((
            FailbackScope {
                kind: self.promotion.kind(),
                link: self.promoted,
                access,
                revived: None,
                skips_history: false,
            },
            back,
        ))
    }

    fn carried_groups(&self) -> BTreeSet<Arc<str>> {
        let of_link =
            |back| super::wave::carried_groups(&self.rest.catalog, self.promoted, back, &self.shared.listed);
        self.back.as_ref().map(of_link).unwrap_or_default()
    }

    pub fn is_source_down(&self) -> bool {
        is_source_down(&self.snapshot, self.promoted)
    }

    fn is_refused(&self) -> bool {
        let (plan, _) = self.plan_stop();
        plan.refusal().is_some()
    }

    pub fn decide(self) -> Decision {
        let (mut plan, skipped) = self.plan_stop();
        let groups = self.carried_groups();
        let awaited = super::wave::awaited_topics(&self.rest.catalog, self.promoted, &self.shared, &groups);
        let Self { promotion, rest, promoted, back, reversal, .. } = self;
        if let Some(reversal) = reversal {
            add_reversal(&mut plan, reversal);
        }
        rest.add_outcomes(&mut plan);
        let mut request = match promotion.block_timeout_ms {
            Some(block_timeout_ms) => OperationRequest::PromoteWithin { block_timeout_ms, back },
            None if promotion.blocking == Blocking::WhenQuiet => OperationRequest::PromoteWhenQuiet { back },
            None => OperationRequest::Promote { blocks_writes: promotion.blocks_writes(), back },
        };
        if promotion.wave.is_some() {
            let topics = promoted.mirrors.keys().cloned().collect();
            request = OperationRequest::Wave { topics, request: Box::new(request) };
        }
        if !groups.is_empty() {
            request = OperationRequest::Carrying { groups, request: Box::new(request) };
        }
        if !awaited.is_empty() {
            request = OperationRequest::Awaiting { topics: awaited, request: Box::new(request) };
        }
        Decision { plan, request: skipping::request(request, skipped) }
    }

    /// Returns the plan without the reversal, and the topics that it skips.
    fn plan_stop(&self) -> (OperationPlan, BTreeSet<Arc<str>>) {
        let Self { promotion, rest, promoted, .. } = *self;
        let whole = Facts { catalog: &rest.catalog, link: &self.observed, snapshot: &self.snapshot };
        let mut plan = OperationPlan::new(promotion.kind());
        match &promotion.wave {
            Some(wave) => {
                let is_carried = self.carried_groups().len() == self.shared.listed.groups.len();
                let back = self.back.as_ref().and_then(|back| super::wave::configs_of(&rest.catalog, back));
                let back = promotion.reverses.then(|| back.as_ref().unwrap_or(&promoted.configs));
                wave.add_stops(&mut plan, whole, &self.shared.listed, back, is_carried);
            }
            None => plan.add_stops(whole, StopKind::Promote),
        }
        let skipped = plan.skip(&rest.link, promotion.skipped.clone());
        check_mirrors(&mut plan, &rest.catalog, promoted, &self.needs, self.history.as_ref());
        let observed_part = promotion.part_of(&self.observed);
        let part = Facts { link: &observed_part, ..whole };
        // A missing grant also makes a source unreadable, and is the better explanation, so this comes later.
        check_sources(&mut plan, part);
        self.clients.add_to(&mut plan);
        if let Some(facts) = &self.block {
            block::add_refusals(&mut plan, part.catalog, part.link, &facts.without_acl);
            if promotion.blocking == Blocking::First {
                check_early_block(&mut plan, part, facts);
            } else {
                plan.warnings.push(block::notice(part.catalog, part.link));
            }
        }
        (plan, skipped)
    }
}

pub(super) fn cancellation(link: &Link) -> Decision {
    let mut plan = OperationPlan::of_cancellation();
    for (name, mirror) in &link.mirrors {
        if link.latest_wave().is_some_and(|wave| !wave.topics.contains_key(name)) {
            continue;
        }
        match is_stop_final(mirror) {
            true => plan.topics.set(name, TopicOutcome::Stopped, "the stop is final"),
            false => plan.topics.set(name, TopicOutcome::Unchanged, "mirroring continues"),
        }
    }
    Decision { plan, request: OperationRequest::CancelPromotion }
}

fn is_source_down(snapshot: &FleetSnapshot, link: &Link) -> bool {
    snapshot.link_view(link).is_some_and(|(_, view)| !view.source_available)
}

/// Refuses the mirrors that cannot catch up, because their source cannot be read.
fn check_sources(plan: &mut OperationPlan, Facts { catalog, link, snapshot }: Facts<'_>) {
    let is_down = is_source_down(snapshot, link);
    for (name, mirror) in link.mirrors.iter().filter(|(_, mirror)| !is_stop_final(mirror)) {
        if is_down || snapshot.unreadable_sources.contains(&link.key(name)) {
            let advice = match catalog.routes().departure(link, mirror) {
                Some(departure) => format!("its clients have already moved to '{}'", departure.cluster),
                None => "if the source is lost, fail over instead".to_owned(),
            };
            let why = snapshot
                .why_unreadable
                .get(&link.key(name))
                .map(|why| format!(" ({why})"))
                .unwrap_or_default();
            plan.topics.set(
                name,
                TopicOutcome::Failed,
                format!("the source topic cannot be read{why}; {advice}"),
            );
        }
    }
}

/// Refuses a block that would keep the writers waiting for long.
fn check_early_block(plan: &mut OperationPlan, facts: Facts<'_>, block: &BlockFacts) {
    let Facts { catalog, link, .. } = facts;
    let report = facts.report();
    for mirror in link.mirrors.values().filter(|mirror| !is_stop_final(mirror)) {
        let loss = report.of_mirror(mirror).loss;
        let why = if mirror.waits_for_filler_removal() && mirror.history_skip.is_some() {
            "the deletion in the emptied partitions is not durable yet, and writers would be blocked meanwhile; try again later"
        } else if mirror.waits_for_filler_removal() {
            "the mirror still has to remove fillers, and writers would be blocked meanwhile; try again later"
        } else if link.single_replicas.contains_key(&mirror.name) {
            "the mirror still lacks replicas, and writers would be blocked meanwhile; try again later"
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
    plan.warnings.push(format!(
        "sends to '{}' fail once the block is in place, and no client retries them; first stop the producers that ignore \
         failed sends, and super users, whom no ACL blocks",
        source_name(catalog, link)
    ));
    plan.warnings.extend_from_slice(&block.obstacles);
}

/// A promotion takes no consent to a deletion, so it refuses each topic that needs a restore.
fn add_reversal(plan: &mut OperationPlan, facts: FailbackFacts<'_>) {
    let planned = topics::add_to(plan, facts);
    for topic in planned.iter().filter(|topic| !is_within(&topic.method, &TopicFailback::Reverse)) {
        let why = "the mirror has stopped, and its source has other records; promote without \
             --reverse, and then fail back";
        plan.topics.set(&topic.name, TopicOutcome::Failed, why);
    }
    plan.deletions.clear();
}
