//! The steps that the reversals and the restores of single mirrors share. Each topic has its own catalog command and its own
//! row, and the facts are those of a whole link's failback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actors::lifecycle::preflight::failback::whole_link::FailbackPlanner;
use actors::lifecycle::preflight::failback::{FailbackOptions, FailbackPlan};
use api_model::{AlterMirrorRow, DivergentPartition, TruncatedPartition};
use assessment::wording::rough_time;
use catalog::failback::FailbackMode;
use catalog::{Action, Catalog, Link, LinkId, MirrorTopic};
use data_path::config::fill_rates::LONG_FILL;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::facts::{MirrorFacts, WriteAccess};
use super::needs::{self, Swaps};
use super::topics::topic_warnings;
use super::{read, reverse_link, reverse_syncs};
use crate::actions::schema_sync;
use crate::actions::topic_results::TopicResults;
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::mirror_path_by_key;

/// The timeout for all failback plans of one request. It is shorter than the CLI's timeout.
const ALL_PLANS_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) type FactsByTopic<'a> = BTreeMap<String, ApiResult<MirrorFacts<'a>>>;

#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub mode: FailbackMode,
    pub compare_logs: bool,
    /// The name of the reverse link, if there are several.
    pub back_link: Option<&'a str>,
}

pub(super) async fn submit<'a>(
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
    decisions: Vec<MirrorDecision>,
    validate_only: bool,
) -> ApiResult<TopicResults<'a>> {
    let mut rows = TopicResults::new(api, catalog, link, validate_only, decisions.len());
    for MirrorDecision { topic, action, details } in decisions {
        rows.submit(topic, action).await?;
        if let Some(row) = rows.data.last_mut() {
            details.add_to(&mut row.body);
        }
    }
    Ok(rows)
}

/// Reads the mirrors of each reverse link as one set. A topic that has no reverse link or an unmet need gets an
/// error. Also returns the warnings about the needs.
pub(super) async fn read_facts<'a>(
    api: &Api,
    catalog: &'a Catalog,
    link: &'a Link,
    topics: BTreeSet<String>,
    Reading { mode, compare_logs, back_link }: Reading<'_>,
) -> (FactsByTopic<'a>, Vec<String>) {
    let mut facts = BTreeMap::new();
    let mut sets: Vec<(&Link, Vec<&MirrorTopic>)> = Vec::new();
    for topic in topics {
        match reverse_link::route(catalog, link, &topic, back_link, mode) {
            Ok(route) => match sets.iter_mut().find(|(back, _)| back.id == route.back.id) {
                Some((_, mirrors)) => mirrors.push(route.stopped),
                None => sets.push((route.back, vec![route.stopped])),
            },
            Err(error) => {
                facts.insert(topic, Err(error));
            }
        }
    }
    let Some(&(first, _)) = sets.first() else { return (facts, Vec::new()) };
    // The former source becomes a destination, and has usually not been tried as one. All reverse links lead to it.
    let prepared = api.prepare_destination(first).await;
    let with_trial = &Catalog { capabilities: api.catalog().catalog.capabilities.clone(), ..catalog.clone() };
    let deadline = Some(Instant::now() + ALL_PLANS_TIMEOUT);
    let options = FailbackOptions {
        mode: Some(mode),
        compare_logs,
        allows_writers: false,
        skips_history: false,
        deadline,
    };
    let mut reads = Vec::new();
    for (back, mirrors) in sets {
        match prepared.clone().and_then(|()| FailbackPlanner::new(&api.clients, with_trial, link, back)) {
            Ok(planner) => reads.push(async move {
                let found = read::mirrors(&planner, &mirrors, options).await;
                let swaps = Swaps {
                    link,
                    back,
                    mirrors: &found,
                    new_topics: Vec::new(),
                    access: WriteAccess::Open,
                    skips_history: false,
                };
                let verdict = needs::check(api, with_trial, swaps).await;
                (found, verdict)
            }),
            Err(error) => {
                facts.extend(
                    mirrors.iter().map(|mirror| (mirror.name.to_string(), Err(error.clone().into()))),
                );
            }
        }
    }
    let mut warnings = Vec::new();
    for (set, verdict) in join_all(reads).await {
        for found in set {
            let name = found.mirror.name.to_string();
            let refusal = verdict.refusal(&name).map(ApiError::conflict);
            facts.insert(name, refusal.map_or(Ok(found), Err));
        }
        warnings.extend(verdict.warnings());
    }
    (facts, warnings)
}

pub(super) struct MirrorDecision {
    pub topic: String,
    pub action: ApiResult<Action>,
    pub details: RowDetails,
}

/// What a topic's row shows of its plan.
#[derive(Default)]
pub(super) struct RowDetails {
    /// A refused restore shows these too.
    pub source_partitions: Option<Vec<DivergentPartition>>,
    reversed_mirror: Option<String>,
    warnings: Vec<String>,
    pub restored_groups: Vec<String>,
    pub deletes_records: bool,
    pub blocks_writes: bool,
    pub deletes_skipped_history: bool,
    pub messages_truncated: Option<i64>,
    pub truncated_partitions: Vec<TruncatedPartition>,
}

impl RowDetails {
    pub fn add_to(self, row: &mut AlterMirrorRow) {
        row.source_partitions = self.source_partitions;
        if row.error_code.is_none() {
            row.reversed_mirror = self.reversed_mirror;
            row.warnings = self.warnings;
            row.restored_groups = self.restored_groups;
            row.blocks_writes = self.blocks_writes;
            row.deletes_skipped_history = self.deletes_skipped_history;
            row.messages_truncated = self.messages_truncated;
            row.partition_level_truncation_data = self.truncated_partitions;
        }
    }
}

/// Returns each topic's catalog command or refusal, in the order of their names. It does no I/O.
pub(super) fn decide(
    catalog: &Catalog,
    link: &Link,
    facts: FactsByTopic<'_>,
    action_of: impl Fn(&MirrorTopic, FailbackPlan, &mut RowDetails) -> ApiResult<Action>,
) -> Vec<MirrorDecision> {
    let mut warnings = PlanWarnings::default();
    let mut decisions = Vec::new();
    for (topic, found) in facts {
        let mut details = RowDetails::default();
        let action = found.and_then(|found| {
            let plan = found.plan?;
            details.reversed_mirror = mirror_path_by_key(catalog, &plan.command.mirror.mirror);
            details.warnings = warnings.of(catalog, link, &plan);
            action_of(found.mirror, plan, &mut details)
        });
        decisions.push(MirrorDecision { topic, action, details });
    }
    decisions
}

/// The warnings about each reverse link of one request. Comparing filters again for each topic would be slow.
#[derive(Default)]
struct PlanWarnings(BTreeMap<LinkId, Vec<String>>);

impl PlanWarnings {
    fn of(&mut self, catalog: &Catalog, link: &Link, plan: &FailbackPlan) -> Vec<String> {
        let FailbackPlan { command, offsets, fill, .. } = plan;
        let Some(back) = catalog.links.get(&command.mirror.mirror.link) else { return Vec::new() };
        let of_link = self.0.entry(back.id.clone()).or_insert_with(|| {
            let schemas = back.syncs_schemas().then(|| schema_sync::start_warning(back));
            let live = catalog.routes().is_active_active(link).then(|| {
                format!(
                    "clients write in both clusters, and this replaces a live topic of '{}'; to keep it, run 'lockstep \
                     link revert {}' instead",
                    back.destination, link.name
                )
            });
            live.into_iter().chain(reverse_syncs::warnings(link, back)).chain(schemas).collect()
        });
        let topic = &command.mirror.mirror.topic;
        let of_configs =
            topic_warnings(catalog, back, topic, plan).map(|warning| format!("topic '{topic}': {warning}"));
        let long_fill = (fill.time() > LONG_FILL).then(|| {
            format!(
                "topic '{topic}': filling the {} offsets before its first records takes about {}",
                fill.offsets,
                rough_time(fill.time().as_secs())
            )
        });
        of_link.iter().chain(&offsets.warning).cloned().chain(of_configs).chain(long_fill).collect()
    }
}
