//! Plans and starts the failback of a whole link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::auto_create::forecast::NewTopic;
use actors::lifecycle::preflight::failback::FailbackPlan;
use actors::lifecycle::preflight::failback::whole_link::{
    FailbackPlanner, PlannedTopic, is_missing, method, submit_plans,
};
use actors::lifecycle::preflight::{PreflightError, SET_MAX};
use api_model::{FailBackLink, LinkOperationRow, TopicDeletion, TopicOutcome, text};
use catalog::link_operation::{OperationKind, OperationRequest, ReverseLink, TopicFailback};
use catalog::{Action, Catalog, Link, MirrorStatus, MirrorTopic};
use data_path::clusters::registry_topic;
use futures_util::future::BoxFuture;
use settings::link_keys::AUTO_CREATE_ENABLE;
use tokio::time::Instant;

use crate::actions::failback::{reverse_link, reverse_syncs};
use crate::actions::link_operation::registry_mirrors::WithoutRegistryMirrors;
use crate::actions::link_operation::{Decision, describe, find_supported_link, skipping};
use crate::actions::{rebuilt_cluster, schema_sync};
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::fills::{self, Preparing};
use crate::views::link_operation::{NAMED_MAX, OperationPlan, describe_failback, source_name};

/// The time limit for planning all topics. It is below the time for which the command line waits for a plan.
const PLANS_TIMEOUT: Duration = Duration::from_secs(540);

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
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_supported_link(catalog, cluster, name)?;
        api.caller.require_source(catalog, link)?;
        let skipped = skipping::parse(catalog, &body.skip_topics)?;
        if link.skipping(&skipped)?.has_operation(OperationKind::Failback, true) {
            return describe(api, cluster, name).await;
        }
        catalog.check_operation_start(link, OperationKind::Failback)?;
        let mut back = reverse_link::choose(api, catalog, link, body.back_link.as_deref())?;
        let rest = WithoutRegistryMirrors::find(api, catalog, link, |_| true).await?;
        let link = &rest.link.skipping(&skipped)?;
        let mut plan = OperationPlan::new(OperationKind::Failback);
        plan.names_writers = validate_only;
        plan.closes_source = body.block_writes;
        plan.precedes_block = body.block_writes && validate_only;
        for mirror in link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped) {
            plan.topics.set(
                &mirror.name,
                TopicOutcome::Failed,
                "the mirror has not stopped; promote the link first, or fail it over",
            );
        }
        let mut planned = Vec::new();
        if plan.refusal().is_none() {
            planned = Box::pin(plan_topics(api, link, &back, &mut plan)).await?;
        }
        let skipped = plan.skip(&rest.link, skipped);
        planned.retain(|topic| !skipped.contains(&topic.name));
        let works = planned.iter().map(|topic| (&*topic.name, topic.fill)).collect();
        plan.fill = fills::forecast(works, if body.prepare { Preparing::Chosen } else { Preparing::Offered });
        if !validate_only && plan.refusal().is_none() {
            Consent::of(&body).check(&plan.deletions, plan.kind, &source_name(catalog, link))?;
        }
        if body.block_writes && !validate_only && plan.refusal().is_none() {
            super::block::set_read_only(api, &mut back).await?;
        }
        let mut topics: BTreeMap<_, _> =
            planned.iter().map(|topic| (topic.name.clone(), topic.method.clone())).collect();
        if plan.precedes_block {
            // This request is only validated. The catalog wants a method for each mirror, and a busy one has none yet.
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
        let row = rest
            .start(api, Decision { plan, request: skipping::request(request, skipped) }, validate_only)
            .await?;
        if !validate_only {
            hand_over_plans(api, link, planned).await;
        }
        Ok(row)
    })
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

/// The deletions that a request allows.
pub(super) struct Consent<'a> {
    pub discard: bool,
    pub counted_offsets: &'a BTreeMap<String, Vec<[i64; 4]>>,
}

impl<'a> Consent<'a> {
    fn of(body: &'a FailBackLink) -> Self {
        Self { discard: body.discard, counted_offsets: &body.counted_offsets }
    }

    /// Checks that the request allows every deletion of records that only `cluster` holds.
    pub fn check(&self, deletions: &[TopicDeletion], kind: OperationKind, cluster: &str) -> ApiResult<()> {
        let is_allowed =
            |deletion: &TopicDeletion| match self.counted_offsets.get(&deletion.mirror_topic_name) {
                Some(counted) => deletion.beyond(counted).is_some_and(|rest| rest.offsets == 0),
                None => self.discard,
            };
        let refused: Vec<_> = deletions.iter().filter(|deletion| !is_allowed(deletion)).collect();
        if refused.is_empty() {
            return Ok(());
        }
        let offsets: i64 = refused.iter().map(|deletion| deletion.offsets).sum();
        let names = refused.iter().map(|deletion| deletion.deleted_name(kind == OperationKind::Revert));
        let topics = text::named("topic", names, NAMED_MAX);
        let fix = match self.counted_offsets.is_empty() {
            true => "save them with --export DIR (counted_offsets), or give them up with --discard (discard)",
            false => {
                "they have changed since they were counted, through a write there or through retention in the \
                 other cluster, so stop any producers there and repeat the command"
            }
        };
        Err(ApiError::conflict(format!(
            "the {} would delete {offsets} offsets of {topics} that only cluster '{cluster}' holds; {fix}",
            kind.name()
        )))
    }
}

/// Adds each topic's failback to the plan, and returns the plans of the topics that can fail back.
pub(crate) async fn plan_topics(
    api: &Api,
    link: &Link,
    back: &ReverseLink,
    plan: &mut OperationPlan,
) -> ApiResult<Vec<PlannedTopic>> {
    let is_new = matches!(back, ReverseLink::New(_));
    let (mut catalog, back) = reverse_link::with_link(&api.catalog().catalog, back)?;
    if let Err(error) = api.prepare_destination(&back).await {
        return Err(explain_outage(api, link, error.into()).await);
    }
    catalog.capabilities = api.catalog().catalog.capabilities.clone();
    if plan.kind != OperationKind::Revert {
        plan.back_link = Some((back.name.to_string(), is_new));
        plan.warnings.extend(reverse_syncs::warnings(link, &back));
    }
    plan.warnings.extend(schema_sync::check_reverse_link(api, &catalog, &back).await);
    let clients = api.clients.for_validations(&catalog, &back).await.map_err(PreflightError::from)?;
    let planner = &FailbackPlanner::new(&clients, &catalog, link, &back)?;
    if !link.mirrors.is_empty()
        && let Err(error) = planner.check_clusters().await
    {
        return Err(explain_outage(api, link, error.into()).await);
    }
    let mut draft = Draft {
        catalog: &catalog,
        link,
        back: &back,
        plan,
        accepted: Vec::new(),
        busy: Vec::new(),
        config_warnings: BTreeMap::new(),
    };
    let all = async {
        let mirrors: Vec<&MirrorTopic> = link.mirrors.values().map(|mirror| &**mirror).collect();
        for set in mirrors.chunks(SET_MAX) {
            let read_at = Instant::now();
            let plans = planner.choose(set).await;
            let mut missing = Vec::new();
            for (mirror, chosen) in set.iter().zip(&plans) {
                if mirror.status == MirrorStatus::Stopped && is_missing(chosen) {
                    missing.push(&*mirror.name);
                }
            }
            let mut left_out = Box::pin(planner.left_out(set, &missing)).await;
            for (mirror, chosen) in set.iter().zip(plans) {
                match left_out.remove(&mirror.name) {
                    Some(topic) => draft.accept(topic),
                    None => draft.add_mirror(mirror, chosen, read_at),
                }
            }
        }
        match draft.plan.kind {
            OperationKind::Failback => draft.add_new_topics(planner).await,
            _ => Ok(()),
        }
    };
    let timed_out = |_| {
        ApiError::not_attempted(
            "the clusters respond too slowly to check every topic, so nothing was changed",
        )
    };
    tokio::time::timeout(PLANS_TIMEOUT, all).await.map_err(timed_out)??;
    if draft.plan.names_writers {
        draft.plan.warnings.extend(planner.writers_warning(&draft.busy).await);
    }
    draft.plan.deletions.sort_by(|a, b| a.mirror_topic_name.cmp(&b.mirror_topic_name));
    for (warning, topics) in &draft.config_warnings {
        draft.plan.warnings.push(format!("{}: {warning}", text::named("topic", topics.iter(), NAMED_MAX)));
    }
    if draft.plan.closes_source || back.is_read_only() {
        let mut topics: BTreeSet<_> =
            link.mirrors.values().map(|mirror| draft.overwritten(mirror).clone()).collect();
        topics.extend(
            draft
                .accepted
                .iter()
                .map(|topic| topic.name.clone())
                .filter(|name| !link.mirrors.contains_key(name)),
        );
        draft.plan.warnings.extend(crate::actions::read_only::warnings(api, &catalog, &back, topics).await);
    }
    Ok(draft.accepted)
}

/// Replaces an error that looks temporary if another cluster responds at the source's address.
async fn explain_outage(api: &Api, link: &Link, error: ApiError) -> ApiError {
    let Some(source) = api.catalog().catalog.cluster(&link.source_cluster_id).cloned() else { return error };
    rebuilt_cluster::problem(api, &source).await.map_or(error, ApiError::conflict)
}

/// The plan of a failback while its topics are checked.
struct Draft<'a> {
    catalog: &'a Catalog,
    link: &'a Link,
    back: &'a Link,
    plan: &'a mut OperationPlan,
    accepted: Vec<PlannedTopic>,
    /// The topics to overwrite that may still have producers.
    busy: Vec<Arc<str>>,
    /// The former source topics to which each warning applies.
    config_warnings: BTreeMap<String, BTreeSet<String>>,
}

impl Draft<'_> {
    /// Returns the name of the topic that becomes a mirror.
    fn overwritten<'m>(&self, mirror: &'m MirrorTopic) -> &'m Arc<str> {
        if self.plan.kind == OperationKind::Revert { &mirror.name } else { &mirror.source_topic }
    }

    fn add_mirror(
        &mut self,
        mirror: &MirrorTopic,
        chosen: Result<FailbackPlan, PreflightError>,
        read_at: Instant,
    ) {
        let overwritten = self.overwritten(mirror);
        let chosen = match chosen {
            Ok(chosen) => chosen,
            Err(error) => {
                self.busy.push(overwritten.clone());
                return self.refuse(&mirror.name, &error);
            }
        };
        self.plan.written.source.extend(chosen.growth.at_source.then(|| mirror.name.to_string()));
        self.plan.written.destination.extend(chosen.growth.at_destination.then(|| mirror.name.to_string()));
        let at_source =
            self.catalog.links.values().filter(|other| other.destination == self.back.destination);
        let is_mirror = at_source.into_iter().any(|other| other.mirrors.contains_key(overwritten));
        if is_mirror
            && let Err(error) = crate::api::dry_run(self.catalog, 0, Action::Failback(chosen.command.clone()))
        {
            return self.plan.topics.set(&mirror.name, TopicOutcome::Conflict, error.message);
        }
        if registry_topic::has_default_name(&mirror.source_topic) {
            self.plan.warnings.push(format!(
                "topic '{}' becomes a mirror on '{}', so stop the schema registry that uses it there first",
                overwritten, self.back.destination
            ));
        }
        let method = method(&chosen);
        if method.lost() > 0 {
            self.busy.push(overwritten.clone());
            self.plan.deletions.push(TopicDeletion {
                mirror_topic_name: mirror.name.to_string(),
                source_topic_name: mirror.source_topic.to_string(),
                offsets: method.lost(),
                partitions: chosen.partitions(),
            });
        }
        self.plan.warnings.extend(chosen.offsets.warning.clone());
        for warning in &chosen.config_warnings {
            self.config_warnings.entry(warning.clone()).or_default().insert(overwritten.to_string());
        }
        self.accept(PlannedTopic::swap(chosen, read_at));
    }

    async fn add_new_topics(&mut self, planner: &FailbackPlanner<'_>) -> ApiResult<()> {
        let Self { link, back, .. } = *self;
        if !AUTO_CREATE_ENABLE.is_enabled(&link.configs) || !link.prefix().is_empty() {
            self.plan.warnings.push(format!(
                "topics that were created on '{}' are not mirrored back, because the link has a prefix \
                 or no auto-create; add each with 'lockstep mirror create TOPIC --link {}'",
                link.destination, back.name
            ));
            return Ok(());
        }
        let mut topics = Vec::new();
        for (topic, found) in planner.new_topics().await? {
            match found {
                NewTopic::Mirror => topics.push(topic),
                NewTopic::LeftOut(why) => {
                    self.plan.topics.set(&topic, TopicOutcome::Unchanged, format!("the topic {why}"))
                }
                NewTopic::Unclear(why) => self.plan.topics.set(&topic, TopicOutcome::Failed, why),
                NewTopic::Conflict => self.plan.topics.set(
                    &topic,
                    TopicOutcome::Conflict,
                    format!(
                        "'{}' has an unrelated topic of the same name; to keep both, leave it out this once with \
                         --skip-topics",
                        back.destination
                    ),
                ),
            }
        }
        // Read-only mirrors get their own warning if they cannot be closed.
        if !self.plan.closes_source && !back.is_read_only() {
            self.plan.warnings.extend(planner.access_warning(&topics).await);
        }
        for set in topics.chunks(SET_MAX) {
            let plans = planner.new_mirrors(set).await;
            for (topic, planned) in set.iter().zip(plans) {
                match planned {
                    Ok(planned) => self.accept(planned),
                    Err(error) => self.refuse(topic, &error),
                }
            }
        }
        Ok(())
    }

    fn accept(&mut self, topic: PlannedTopic) {
        let (outcome, mut message) = describe_failback(self.plan.kind, &topic.method, &self.back.destination);
        if outcome == TopicOutcome::Mirrored {
            message.push_str(&format!(
                "; to leave a topic out, first run 'lockstep link update {} --exclude-topics NAMES' \
                 (NAMES replaces your earlier exclusions, so include them)",
                self.link.name
            ));
        }
        self.plan.topics.set(&topic.name, outcome, message);
        self.accepted.push(topic);
    }

    fn refuse(&mut self, topic: &str, error: &PreflightError) {
        let leave_out =
            || format!("{error}; to go on without the topic, leave it out this once with --skip-topics");
        let (outcome, message) = match error {
            PreflightError::TopicExists { .. } => (TopicOutcome::Conflict, leave_out()),
            PreflightError::TopicNotFound { .. } => (TopicOutcome::Failed, leave_out()),
            PreflightError::Unreachable { .. } | PreflightError::NotQuiet { .. }
                if self.plan.precedes_block =>
            {
                (
                    TopicOutcome::Pending,
                    format!(
                        "its records are counted behind the write block, so the failback may delete more ({error})"
                    ),
                )
            }
            _ => (TopicOutcome::Failed, error.to_string()),
        };
        self.plan.topics.set(topic, outcome, message);
    }
}

#[cfg(test)]
mod tests {
    use api_model::DivergentPartition;

    use super::*;

    #[test]
    fn records_are_deleted_only_with_discard_or_with_their_counted_ends() {
        let partition = DivergentPartition {
            partition: 0,
            log_start_offset: 0,
            mirrored_start_offset: 0,
            mirrored_end_offset: 7,
            log_end_offset: 9,
        };
        let deletions = [TopicDeletion {
            mirror_topic_name: "t".into(),
            source_topic_name: "t".into(),
            offsets: 2,
            partitions: vec![partition],
        }];
        let check = |discard, end: Option<i64>| {
            let counted_offsets: BTreeMap<_, _> =
                end.map(|end| ("t".to_owned(), vec![[0, 0, 7, end]])).into_iter().collect();
            Consent { discard, counted_offsets: &counted_offsets }.check(
                &deletions,
                OperationKind::Failback,
                "east",
            )
        };
        assert!(
            check(false, None)
                .unwrap_err()
                .message
                .contains("2 offsets of topic 't' that only cluster 'east' holds")
        );
        assert!(check(true, None).is_ok() && check(false, Some(9)).is_ok());
        assert!(check(false, Some(8)).is_err() && check(true, Some(8)).is_err());
    }

    #[test]
    fn the_count_of_one_topic_is_no_consent_for_another() {
        let counted_offsets = BTreeMap::from([("exported".to_owned(), vec![[0, 0, 7, 9]])]);
        let deletions = [TopicDeletion {
            mirror_topic_name: "t".into(),
            source_topic_name: "t".into(),
            offsets: 2,
            partitions: Vec::new(),
        }];
        let consent = Consent { discard: false, counted_offsets: &counted_offsets };
        assert!(consent.check(&deletions, OperationKind::Failback, "east").is_err());
    }

    #[test]
    fn consent_covers_only_the_counted_offsets() {
        let counted_offsets = BTreeMap::from([("t".to_owned(), vec![[10, 20, 70, 90]])]);
        let body = FailBackLink { counted_offsets, ..FailBackLink::default() };
        for (log_start_offset, mirrored_start_offset, mirrored_end_offset, is_allowed) in [
            (10, 20, 70, true),
            (15, 20, 70, true),
            (40, 40, 70, true),
            (70, 80, 70, true),
            (10, 21, 70, false),
            (30, 35, 70, false),
            (10, 20, 69, false),
            (9, 20, 70, false),
        ] {
            let now = DivergentPartition {
                partition: 0,
                log_start_offset,
                mirrored_start_offset,
                mirrored_end_offset,
                log_end_offset: 90,
            };
            let deletion = TopicDeletion {
                mirror_topic_name: "t".into(),
                source_topic_name: "t".into(),
                offsets: now.offsets(),
                partitions: vec![now],
            };
            assert_eq!(
                Consent::of(&body).check(&[deletion], OperationKind::Failback, "east").is_ok(),
                is_allowed,
                "{now:?}"
            );
        }
    }
}
