//! Plans and starts the revert of a link's stopped mirrors, as a failback over the link itself. [`start`] reads and
//! submits, and [`Revert`] decides without I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::settings::AclSettings;
use actors::lifecycle::preflight::failback::whole_link::PlannedTopic;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{LinkOperationRow, RevertLink, TopicOutcome, text};
use catalog::link_operation::{OperationKind, OperationRequest, ReverseLink, TopicFailback};
use catalog::whereabouts::Side;
use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link};
use futures_util::future::BoxFuture;
use settings::filters::Filters;

use super::consent::Consent;
use super::facts::{FailbackFacts, FailbackScope, WriteAccess};
use super::guard::{self, Guard, GuardedRequest};
use super::whole_link::hand_over_plans;
use super::{leftovers, read, topics};
use crate::actions::link_operation::{self, Decision, describe, skipping};
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::fills::{self, Preparing};
use crate::views::link_operation::{OperationPlan, source_name};

const PREPARED_RESTORE: &str = "a restored topic with a long fill is deleted first, and then waits for \
    'lockstep link prepare'; until then it is not protected, and the revert does not end";
/// A stopped link has no measured rate, so the plan states this one. It is 50 MB/s with records of 1 kB.
pub(super) const ASSUMED_OFFSETS_PER_S: i64 = 50_000;

/// Makes the destination of stopped mirrors follow the source again.
pub fn start<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    body: RevertLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<LinkOperationRow>> {
    Box::pin(async move {
        let request = GuardedRequest {
            side: Side::Destination,
            block_writes: None,
            block_only: body.block_only,
            cancel: body.cancel,
            has_consent: body.discard || !body.counted_offsets.is_empty(),
            validate_only,
        };
        let body = &body;
        guard::run(api, (cluster, name), request, |guard| Box::pin(attempt(api, guard, body))).await
    })
}

async fn attempt(api: &Api, guard: &mut Guard<'_>, body: &RevertLink) -> ApiResult<Option<LinkOperationRow>> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = guard.link(catalog)?;
    let validate_only = guard.only_plans();
    let Some(mut revert) = Revert::admit(catalog, link, body, validate_only)? else {
        return describe(api, &link.destination, &link.name).await.map(Some);
    };
    revert.access = guard.access();
    let itself = ReverseLink::Existing(link.id.clone());
    let facts = match revert.needs_facts() {
        true => Some(read::link(api, revert.scope(), &itself, guard.is_dry_run()).await?),
        false => None,
    };
    let (mut decision, planned) = revert.decide(facts)?;
    if let Some(closing) = guard.plan(catalog, link, &mut decision.plan).await? {
        link_operation::start(api, link, decision, true).await?;
        return guard.close(catalog, link, closing).await.map(|()| None);
    }
    if guard.is_dry_run() && decision.plan.refusal().is_none() {
        decision.plan.warnings.extend(leftovers::warning(api, catalog, link).await);
    }
    let row = link_operation::start(api, link, decision, validate_only).await?;
    if !validate_only {
        hand_over_plans(api, link, planned).await;
    }
    Ok(Some(row))
}

/// A request for a revert that is not a repetition.
pub struct Revert<'a> {
    catalog: &'a Catalog,
    link: &'a Link,
    body: &'a RevertLink,
    validate_only: bool,
    access: WriteAccess,
    /// The link with only the mirrors to revert.
    selected: Link,
    skipped: BTreeSet<Arc<str>>,
    migrated_warning: Option<String>,
}

impl<'a> Revert<'a> {
    /// Selects the mirrors, and checks that a revert may start. Returns `None` if the request repeats the latest revert.
    pub fn admit(
        catalog: &'a Catalog,
        link: &'a Link,
        body: &'a RevertLink,
        validate_only: bool,
    ) -> ApiResult<Option<Self>> {
        let mut skipped = skipping::parse(&body.skip_topics)?;
        let selected = select(link, &body.topics)?.skipping(&skipped)?;
        let mut migrated = link.clone();
        migrated
            .mirrors
            .retain(|name, mirror| link.has_migrated(mirror) && !selected.mirrors.contains_key(name));
        skipped.extend(migrated.mirrors.keys().cloned());
        let migrated_warning = migrated_warning(&migrated);
        if is_repetition(&selected) {
            return Ok(None);
        }
        catalog.check_operation_start(link, OperationKind::Revert)?;
        if let Some(why) = &migrated_warning
            && selected.mirrors.is_empty()
            && link.operations.latest.as_ref().is_none_or(|latest| latest.kind != OperationKind::Revert)
        {
            return Err(ApiError::conflict(why.clone()));
        }
        check_has_work(&selected)?;
        Ok(Some(Self {
            catalog,
            link,
            body,
            validate_only,
            access: WriteAccess::Open,
            selected,
            skipped,
            migrated_warning,
        }))
    }

    pub fn scope(&self) -> FailbackScope<'_> {
        FailbackScope {
            kind: OperationKind::Revert,
            link: &self.selected,
            access: self.access,
            revived: None,
            skips_history: false,
        }
    }

    /// Returns false if the catalog alone refuses the revert, so that no cluster is asked.
    pub fn needs_facts(&self) -> bool {
        self.plan_from_catalog().refusal().is_none()
    }

    fn plan_from_catalog(&self) -> OperationPlan {
        let mut plan = OperationPlan::new(OperationKind::Revert);
        if self.body.topics.is_empty() {
            plan.warnings.extend(self.migrated_warning.clone());
        }
        for mirror in self.selected.mirrors.values() {
            if let Err(error) = self.catalog.check_revert(self.link, mirror) {
                plan.topics.set(&mirror.name, TopicOutcome::Failed, error.to_string());
            }
        }
        plan
    }

    /// Fails if the revert would start and delete records without consent. A topic's refusal goes before that.
    pub fn decide(&self, facts: Option<FailbackFacts<'_>>) -> ApiResult<(Decision, Vec<PlannedTopic>)> {
        let Self { catalog, link, body, validate_only, .. } = *self;
        let mut plan = self.plan_from_catalog();
        let planned = facts.map(|facts| topics::add_to(&mut plan, facts)).unwrap_or_default();
        let skipped = plan.skip(link, self.skipped.clone());
        let works = planned.iter().map(|topic| (&*topic.name, topic.fill)).collect();
        plan.fill = fills::forecast(works, if body.prepare { Preparing::Chosen } else { Preparing::Offered });
        plan.warnings.extend(unprotected_warning(&planned));
        plan.warnings.extend(body.prepare.then(|| PREPARED_RESTORE.to_owned()));
        if AclSettings::of(&link.configs).is_some_and(|settings| !settings.withdraws_writes()) {
            plan.warnings.push(format!(
                "the link's ACL settings withdraw no grant, so clients can still write to the mirrors on '{}'",
                link.destination
            ));
        }
        if catalog.count_blocks(link, &[BlockState::Intended, BlockState::Placed]) > 0 {
            let source = source_name(catalog, link);
            plan.warnings
                .push(format!("the topics' write block on '{source}' is lifted when the revert ends"));
        }
        if !validate_only && plan.refusal().is_none() {
            let consent = Consent::to_offsets(&body.counted_offsets, body.discard);
            consent.check(&plan.deletions, plan.kind, &link.destination)?;
        }
        let topics = planned.iter().map(|topic| (topic.name.clone(), topic.method.clone())).collect();
        let request = OperationRequest::Revert { topics, prepares: body.prepare };
        Ok((Decision { plan, request: skipping::request(request, skipped) }, planned))
    }
}

/// Returns the link with only the mirrors that match the globs and whose stop is final.
fn select(link: &Link, globs: &[String]) -> ApiResult<Link> {
    let parse = |globs| Filters::of_globs(globs).map_err(|why| ApiError::invalid("topics", why));
    let filters = parse(globs)?;
    for glob in globs {
        let filter = parse(std::slice::from_ref(glob))?;
        let latest = link.operations.latest.iter().flat_map(|latest| latest.topics.values());
        let mirrored = link.mirrors.values().map(|mirror| &mirror.source_topic);
        if !mirrored.chain(latest.map(|topic| &topic.source_topic)).any(|topic| filter.includes(topic)) {
            return Err(ApiError::invalid(
                "topics",
                format!("'{glob}' matches no topic of link '{}'", link.name),
            ));
        }
    }
    let mut selected = link.clone();
    selected.mirrors.retain(|_, mirror| {
        (mirror.is_fenced() || mirror.is_landing())
            && if globs.is_empty() {
                !link.has_migrated(mirror)
            } else {
                filters.includes(&mirror.source_topic)
            }
    });
    Ok(selected)
}

fn migrated_warning(migrated: &Link) -> Option<String> {
    if migrated.mirrors.is_empty() {
        return None;
    }
    Some(format!(
        "an earlier promotion has moved {} to '{}', and a revert takes such a topic only if --topics matches it",
        text::named("topic", migrated.mirrors.values().map(|mirror| &mirror.source_topic), MESSAGE_NAMES_MAX),
        migrated.destination
    ))
}

/// Returns true if the latest operation is a revert that leaves nothing to do for the selected mirrors.
fn is_repetition(selected: &Link) -> bool {
    let Some(latest) = &selected.operations.latest else { return false };
    latest.kind == OperationKind::Revert
        && match latest.is_running() {
            true => selected.mirrors.keys().all(|name| latest.topics.contains_key(name)),
            false => selected.mirrors.is_empty() && !latest.has_failed(),
        }
}

/// A revert without topics can still resume auto-create, or replace a revert whose failed topics were resolved.
fn check_has_work(selected: &Link) -> ApiResult<()> {
    let why = match &selected.operations.latest {
        _ if !selected.mirrors.is_empty() => return Ok(()),
        Some(latest) if latest.back.is_some() => {
            "; to move the clients of reversed topics back, promote the reverse link"
        }
        Some(latest) if selected.operations.has_ended_auto_create || latest.kind == OperationKind::Revert => {
            return Ok(());
        }
        _ => "",
    };
    Err(ApiError::conflict(format!("link '{}' has no stopped mirror to revert{why}", selected.name)))
}

fn unprotected_warning(planned: &[PlannedTopic]) -> Option<String> {
    let restored: Vec<_> =
        planned.iter().filter(|topic| matches!(topic.method, TopicFailback::Restore { .. })).collect();
    if restored.is_empty() {
        return None;
    }
    let offsets: i64 = restored.iter().map(|topic| topic.copied_offsets).sum();
    let seconds = offsets / ASSUMED_OFFSETS_PER_S + 1;
    Some(format!(
        "nothing protects the restored topics while they are copied: {} at {ASSUMED_OFFSETS_PER_S} records a second, \
         plus any fill",
        if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) }
    ))
}
