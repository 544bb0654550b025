//! Fails single mirrors back after a disaster.
//!
//! The former source topic has records that its mirror never received, so it is closed, deleted and mirrored again. `export`
//! can read those records first.

pub(super) mod decide;
mod export;
mod page_json;

use std::collections::BTreeSet;

use api_model::{AlterMirrors, RestoreMirrors};
use catalog::failback::FailbackMode;
use catalog::whereabouts::Side;
use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link};
use futures_util::future::BoxFuture;

use self::decide::Restore;
pub use self::export::{destination_records, divergent_records};
use super::block::Blocker;
use super::closing::{Closing, Obstacles, Topics, busy_refusal};
use super::consent::Consent;
use super::mirrors::{self, MirrorDecision, Reading};
use crate::actions::topic_results::{TopicOutcomes, select_topics};
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};

const LOST_BLOCK: &str = "another command has lifted the topic's write block, or has begun its restore; check the mirror, and \
                          repeat the command if it is still STOPPED";

#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions<'a> {
    /// Validates the request without changing anything.
    pub validate_only: bool,
    /// The name of the reverse link, if there are several.
    pub back_link: Option<&'a str>,
    /// Reports how many offsets each partition loses.
    pub reports_partitions: bool,
}

/// Deletes the source topics of stopped mirrors, and recreates them as mirror topics on the reverse link.
pub fn truncate_and_restore<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    body: RestoreMirrors,
    options: RestoreOptions<'a>,
) -> BoxFuture<'a, ApiResult<TopicOutcomes>> {
    Box::pin(async move {
        let RestoreMirrors {
            mirror_topic_names,
            mirror_topic_name_pattern,
            source_log_ends,
            skip_comparison,
            delete_skipped_history,
            discard,
            block_only,
        } = body;
        let RestoreOptions { validate_only, back_link, reports_partitions } = options;

        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, link)?;
        api.caller.require_source(catalog, link)?;
        let topics =
            select_topics(link, &AlterMirrors { mirror_topic_names, mirror_topic_name_pattern }, false)?;
        let needs_no_consent = discard || validate_only || block_only;
        let mut request = Request {
            api,
            catalog,
            link,
            blocker: Blocker::new(api, catalog, link, Side::Source),
            reading: Reading { mode: FailbackMode::Restore, compare_logs: !skip_comparison, back_link },
            restore: Restore {
                consent: Consent::to_log_ends(&source_log_ends, needs_no_consent),
                may_delete_history: delete_skipped_history || needs_no_consent,
                reports_partitions,
            },
            validate_only,
            block_only,
            own_blocks: topics
                .iter()
                .filter(|it| source_log_ends.contains_key(*it))
                .map(|it| it.as_str().into())
                .collect(),
        };
        let mut result = Box::pin(request.run(topics)).await;
        if !validate_only {
            Box::pin(request.lift_blocks_of_refused(&mut result)).await;
        }
        result
    })
}

struct Request<'a> {
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
    blocker: Blocker<'a>,
    reading: Reading<'a>,
    restore: Restore<'a>,
    validate_only: bool,
    /// Closes the topics, and then only validates their restore.
    block_only: bool,
    /// The topics that this request has blocked, or whose export it follows. Another command relies on any other block.
    own_blocks: Topics,
}

impl Request<'_> {
    async fn run(&mut self, topics: BTreeSet<String>) -> ApiResult<TopicOutcomes> {
        let Self { api, catalog, link, reading, validate_only, block_only, .. } = *self;
        let blocker = &self.blocker;
        let (facts, mut warnings) = mirrors::read_facts(api, catalog, link, topics.clone(), reading).await;
        let mut decisions = self.restore.decide(catalog, link, facts);
        // A restore that cannot start blocks nobody.
        let is_doomed = |decision: &&MirrorDecision| {
            decision.details.deletes_records
                && decision.action.as_ref().is_ok_and(|action| api.dry_run(catalog, action.clone()).is_ok())
        };
        let doomed = Topics::from_iter(decisions.iter().filter(is_doomed).map(|it| it.topic.as_str().into()));
        let obstacles = match blocker.obstacle_of_fleet() {
            None if !doomed.is_empty() => blocker.read_obstacles(&doomed).await?,
            of_cluster => Obstacles { of_cluster, ..Obstacles::default() },
        };
        // A single topic shows nothing about the place of its clients.
        let mut closing = Closing::decide(&doomed, |_| true, &obstacles);
        if validate_only {
            warnings.extend(closing.notices(&blocker.cluster, &blocker.cancellation()));
            for decision in &mut decisions {
                decision.details.blocks_writes = closing.blocked.contains(decision.topic.as_str());
            }
        }
        let mut guarded = closing.blocked.clone();
        // An earlier request has blocked these topics for an export, so the plan has their final count.
        closing.retain(|topic| blocker.state(topic) != Some(BlockState::Placed));
        if block_only {
            closing.watched.retain(|topic| closing.blocked.contains(topic));
        }
        if !validate_only && !closing.is_empty() {
            let busy = blocker.busy(&closing.watched).await?;
            closing.retain(|topic| !busy.contains(topic));
            self.own_blocks
                .extend(closing.blocked.iter().filter(|topic| blocker.state(topic).is_none()).cloned());
            let unblocked = Box::pin(blocker.block(&closing.blocked, false)).await?;
            if unblocked.is_some() {
                guarded = &guarded - &closing.blocked;
            }
            let applied = api.catalog();
            let (mut facts, later) = mirrors::read_facts(api, &applied.catalog, link, topics, reading).await;
            warnings = later.into_iter().chain(unblocked).collect();
            for (topic, found) in &mut facts {
                if busy.contains(topic.as_str()) {
                    *found = Err(ApiError::conflict(busy_refusal(
                        &[topic.as_str().into()].into(),
                        &blocker.cluster,
                    )));
                }
            }
            let first = std::mem::replace(&mut decisions, self.restore.decide(catalog, link, facts));
            // A topic that the first plan did not delete was not closed.
            for (decision, first) in decisions.iter_mut().zip(first) {
                if !doomed.contains(first.topic.as_str()) {
                    *decision = first;
                }
            }
        }
        if !validate_only {
            let lifted = blocker.lifted(&guarded);
            for decision in
                decisions.iter_mut().filter(|it| it.action.is_ok() && lifted.contains(it.topic.as_str()))
            {
                decision.action = Err(ApiError::conflict(LOST_BLOCK));
            }
        }
        let mut outcomes =
            mirrors::submit(api, catalog, link, decisions, validate_only || block_only).await?.finish();
        outcomes.warn(warnings);
        Ok(outcomes)
    }

    async fn lift_blocks_of_refused(self, result: &mut ApiResult<TopicOutcomes>) {
        let mut refused = self.own_blocks;
        let rows = result.iter().flat_map(|outcomes| &outcomes.rows).map(|row| &row.body);
        for row in rows.filter(|row| row.error_code.is_none()) {
            refused.remove(row.mirror_topic_name.as_str());
        }
        if let Some(sentence) = Box::pin(self.blocker.give_up(&refused)).await {
            let message = match result {
                Ok(outcomes) => outcomes.rows.iter_mut().find_map(|row| row.body.error_message.as_mut()),
                Err(error) => Some(&mut error.message),
            };
            message.into_iter().for_each(|message| message.push_str(&format!(". {sentence}")));
        }
    }
}
