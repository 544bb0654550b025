//! Plans and starts the failback of a whole link. [`start`] reads and submits, and [`LinkFailback`] decides without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actors::lifecycle::preflight::failback::whole_link::{PlannedTopic, submit_plans};
use api_model::{FailBackLink, LinkOperationRow, TopicOutcome};
use catalog::link_operation::{OperationKind, OperationRequest, ReverseLink, TopicFailback};
use catalog::whereabouts::Side;
use catalog::{Link, LinkId, MirrorStatus};
use futures_util::future::BoxFuture;
use settings::filters::Filters;

use super::consent::Consent;
use super::facts::{FailbackFacts, FailbackScope, WriteAccess};
use super::guard::{self, Guard, GuardedRequest};
use super::{read, reverse_link, topics};
use crate::actions::link_operation::registry_mirrors::WithoutRegistryMirrors;
use crate::actions::link_operation::{Decision, describe, skipping};
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::fills::{self, Preparing};
use crate::views::link_operation::{OperationPlan, source_name};

const PREPARED_RESTORE: &str = "a restored topic with a long fill is deleted first, and then waits for \
    'lockstep link prepare' on the reverse link; until then it is missing at the former source, and is not protected";

/// Makes the source of a stopped link follow its destination.
pub fn start<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    body: FailBackLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<LinkOperationRow>> {
    Box::pin(async move {
        let revived =
            Filters::of_globs(&body.revive_topics).map_err(|why| ApiError::invalid("revive_topics", why))?;
        let request = GuardedRequest {
            side: Side::Source,
            block_writes: body.block_writes,
            block_only: body.block_only,
            cancel: body.cancel,
            has_consent: body.discard || !body.counted_offsets.is_empty(),
            validate_only,
        };
        let (body, revived) = (&body, &revived);
        guard::run(api, (cluster, name), request, |guard| Box::pin(attempt(api, guard, body, revived))).await
    })
}

async fn attempt(
    api: &Api,
    guard: &mut Guard<'_>,
    body: &FailBackLink,
    revived: &Filters,
) -> ApiResult<Option<LinkOperationRow>> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = guard.link(catalog)?;
    let skipped = skipping::parse(&body.skip_topics)?;
    if link.skipping(&skipped)?.has_operation(OperationKind::Failback, true) {
        return describe(api, &link.destination, &link.name).await.map(Some);
    }
    catalog.check_operation_start(link, OperationKind::Failback)?;
    let back = reverse_link::choose(api, catalog, link, body.back_link.as_deref()).await?;
    let rest = &WithoutRegistryMirrors::find(api, catalog, link, |_| true).await?;
    let link = &rest.link.skipping(&skipped)?;
    let (access, validate_only) = (guard.access(), guard.only_plans());
    let failback = LinkFailback { body, validate_only, access, revived, rest, link, skipped, back };

    let facts = match failback.needs_facts() {
        true => Some(read::link(api, failback.scope(), &failback.back, guard.is_dry_run()).await?),
        false => None,
    };
    let FailbackDecision { mut decision, planned, link_to_close } = failback.decide(facts)?;

    if let Some(closing) = guard.plan(catalog, link, &mut decision.plan).await? {
        rest.start(api, decision, true).await?;
        return guard.close(catalog, link, closing).await.map(|()| None);
    }
    if let Some(back) = link_to_close {
        reverse_link::set_read_only(api, back).await?;
    }
    let row = rest.start(api, decision, validate_only).await?;
    if !validate_only {
        hand_over_plans(api, link, planned).await;
    }
    Ok(Some(row))
}

/// Spares the operation that has just started from planning its topics again.
pub(super) async fn hand_over_plans(api: &Api, link: &Link, planned: Vec<PlannedTopic>) {
    let started = api.catalog().catalog.links.get(&link.id).cloned();
    if let Some(started) = started
        && let Err(error) = submit_plans(&api.consensus, &started, planned).await
    {
        tracing::info!(link = %link.name, %error, "the operation plans its remaining topics again");
    }
}

/// A request for a failback that is not a repetition.
pub struct LinkFailback<'a> {
    pub body: &'a FailBackLink,
    pub validate_only: bool,
    pub access: WriteAccess,
    pub revived: &'a Filters,
    pub rest: &'a WithoutRegistryMirrors,
    /// The link of `rest` without the skipped mirrors.
    pub link: &'a Link,
    pub skipped: BTreeSet<Arc<str>>,
    pub back: ReverseLink,
}

pub struct FailbackDecision {
    pub decision: Decision,
    pub planned: Vec<PlannedTopic>,
    /// An existing reverse link whose mirrors must become read-only before the operation starts.
    pub link_to_close: Option<LinkId>,
}

impl<'a> LinkFailback<'a> {
    pub fn scope(&self) -> FailbackScope<'a> {
        FailbackScope {
            kind: OperationKind::Failback,
            link: self.link,
            access: self.access,
            revived: Some(self.revived),
            skips_history: self.body.skip_history,
        }
    }

    /// Returns false if the catalog alone refuses the failback, so that no cluster is asked.
    pub fn needs_facts(&self) -> bool {
        self.plan_from_catalog().refusal().is_none()
    }

    fn plan_from_catalog(&self) -> OperationPlan {
        let mut plan = OperationPlan::new(OperationKind::Failback);
        for mirror in self.link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped) {
            let why = "the mirror has not stopped; promote the link first, or fail it over";
            plan.topics.set(&mirror.name, TopicOutcome::Failed, why);
        }
        plan
    }

    /// Fails if the failback would start and delete records without consent. A topic's refusal goes before that.
    pub fn decide(self, facts: Option<FailbackFacts<'_>>) -> ApiResult<FailbackDecision> {
        let mut plan = self.plan_from_catalog();
        let Self { body, validate_only, access, rest, link, skipped, mut back, .. } = self;
        let mut planned = facts.map(|facts| topics::add_to(&mut plan, facts)).unwrap_or_default();
        let skipped = plan.skip(&rest.link, skipped);
        planned.retain(|topic| !skipped.contains(&topic.name));
        rest.add_outcomes(&mut plan);
        let works = planned.iter().map(|topic| (&*topic.name, topic.fill)).collect();
        plan.fill = fills::forecast(works, if body.prepare { Preparing::Chosen } else { Preparing::Offered });

        let starts = !validate_only && plan.refusal().is_none();
        if starts {
            let consent = Consent::to_offsets(&body.counted_offsets, body.discard);
            let checked = consent.check(&plan.deletions, plan.kind, &source_name(&rest.catalog, link));
            checked.map_err(|mut error| {
                if rest.catalog.routes().is_active_active(link) {
                    error.message.push_str(&format!(
                        ". Clients write in both clusters, so those topics are live; to keep them, run 'lockstep link \
                         revert {}' instead",
                        link.name
                    ));
                }
                error
            })?;
        }
        // Read-only mirrors keep each topic closed when its block ends.
        let mut link_to_close = None;
        if starts && access.closes_all() {
            match &mut back {
                ReverseLink::New(new) => new.configs.extend([reverse_link::read_only_config()]),
                ReverseLink::Existing(id) => link_to_close = Some(id.clone()),
            }
        }
        let mut topics: BTreeMap<_, _> =
            planned.iter().map(|topic| (topic.name.clone(), topic.method.clone())).collect();
        if access.postpones_busy_topics() && plan.refusal().is_none() {
            // A request with a busy topic is only validated. The catalog wants a method for each mirror, and a busy one has none yet.
            for name in link.mirrors.keys() {
                topics.entry(name.clone()).or_insert(TopicFailback::Reverse);
            }
        }
        let request = if body.prepare {
            plan.warnings.push(PREPARED_RESTORE.to_owned());
            OperationRequest::PreparedFailback { back, topics }
        } else {
            OperationRequest::Failback { back, topics }
        };
        let decision = Decision { plan, request: skipping::request(request, skipped) };
        Ok(FailbackDecision { decision, planned, link_to_close })
    }
}
