//! Takes the mirrors of a schema registry's topics out of a promotion or failback. Both topics keep their records.
//!
//! The registry must be able to write to its topic, so that topic is never blocked, reversed or restored.

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use api_model::{LinkOperationRow, TopicOutcome};
use catalog::write_blocks::{BlockChange, BlockState};
use catalog::{Action, Catalog, Command, Link, MirrorStatus, MirrorTopic};
use data_path::clusters::registry_topic;

use super::Decision;
use crate::actions::mirror_deletion::{self, DeleteOptions};
use crate::api::Api;
use crate::error::ApiResult;
use crate::views::link_operation::{OperationPlan, source_name};

/// This limit and the limit of the plans stay below the time for which the command line waits.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(45);
const OUTCOME: &str =
    "is a schema registry's storage, so its mirror is removed and both topics keep their records";

/// A link as it is after the removal of those mirrors. The operation is planned on this state.
pub struct WithoutRegistryMirrors {
    pub catalog: Catalog,
    pub link: Arc<Link>,
    removed: Vec<Arc<MirrorTopic>>,
    /// The operation cannot start after this error, but its plan usually names the cause better.
    search_error: Option<PreflightError>,
}

impl WithoutRegistryMirrors {
    /// Searches the mirrors for which `is_affected` is true, and changes nothing.
    pub async fn find(
        api: &Api,
        catalog: &Catalog,
        link: &Arc<Link>,
        is_affected: impl Fn(&MirrorTopic) -> bool,
    ) -> ApiResult<Self> {
        if !catalog.keeps_registry_topics(link) {
            return Self::new(catalog, link, Ok(Vec::new()), api.clock.now_ms());
        }
        let mut mirrors: Vec<_> = link.mirrors.values().map(Arc::as_ref).collect();
        // The catalog deletes no mirror that is stopping.
        mirrors.retain(|mirror| mirror.status != MirrorStatus::PendingStopped && is_affected(mirror));
        let source = api.clients.source(catalog, link).map_err(PreflightError::from)?;
        let found =
            tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(registry_topic::among(&source, &mirrors))).await;
        let found =
            found.unwrap_or_else(|_| Err("the search for a schema registry's storage timed out".into()));
        Self::new(catalog, link, found.map(Vec::from_iter), api.clock.now_ms())
    }

    /// `found` has the names of the mirrors to remove, or the reason why they are not known.
    pub fn new(
        catalog: &Catalog,
        link: &Arc<Link>,
        found: Result<Vec<Arc<str>>, String>,
        now_ms: i64,
    ) -> ApiResult<Self> {
        let mut rest =
            Self { catalog: catalog.clone(), link: link.clone(), removed: Vec::new(), search_error: None };
        match found {
            Ok(names) => rest.removed = names.iter().map(|name| link.mirrors[name].clone()).collect(),
            Err(message) => {
                let cluster = format!("cluster '{}'", source_name(catalog, link));
                rest.search_error = Some(PreflightError::Unreachable { cluster, message });
            }
        }
        for mirror in &rest.removed {
            let action = Action::DeleteMirror { mirror: link.key(&mirror.name) };
            rest.catalog.apply(Command { at_ms: now_ms, action })?;
        }
        rest.link = rest.catalog.links[&link.id].clone();
        Ok(rest)
    }

    /// Adds the removed mirrors to the plan. This can lift a conflict, so it precedes the check of the consent.
    pub fn add_outcomes(&self, plan: &mut OperationPlan) {
        for mirror in &self.removed {
            plan.topics.set(&mirror.name, TopicOutcome::Unchanged, format!("the topic {OUTCOME}"));
        }
    }

    /// Removes the mirrors and starts the operation. A dry run and a refused request remove nothing.
    pub(in crate::actions) async fn start(
        &self,
        api: &Api,
        mut decision: Decision,
        validate_only: bool,
    ) -> ApiResult<LinkOperationRow> {
        let Decision { plan, request } = &mut decision;
        if plan.refusal().is_some() {
            return super::start(api, &self.link, decision, validate_only).await;
        }
        if let Some(error) = &self.search_error {
            return Err(error.clone().into());
        }
        if !self.removed.is_empty() {
            let action = Action::RequestOperation { link: self.link.id.clone(), request: request.clone() };
            api.dry_run(&self.catalog, action)?;
            if validate_only {
                return Ok(decision.plan.into_row(&self.catalog, &self.link));
            }
            Box::pin(self.remove(api, &mut plan.warnings)).await?;
        }
        super::start(api, &self.link, decision, validate_only).await
    }

    async fn remove(&self, api: &Api, warnings: &mut Vec<String>) -> ApiResult<()> {
        let Link { name, destination, source_cluster_id, .. } = &*self.link;
        for mirror in &self.removed {
            // An earlier promotion may have blocked the topic, and no reverse mirror will lift that block.
            let block = self.catalog.block_state(source_cluster_id, &mirror.source_topic);
            if let Some(from @ (BlockState::Intended | BlockState::Placed)) = block {
                let changes = vec![BlockChange {
                    topic: mirror.source_topic.clone(),
                    from,
                    to: Some(BlockState::Lifting),
                }];
                api.submit(
                    Action::RecordWriteBlocks { cluster_id: source_cluster_id.clone(), changes },
                    false,
                )
                .await?;
            }
            // The link's own task removes a failed mirror, and may have done so since the search.
            if api.catalog().catalog.mirror(&self.link.key(&mirror.name)).is_some() {
                let deleted =
                    mirror_deletion::delete(api, destination, name, &mirror.name, DeleteOptions::default())
                        .await?;
                warnings.extend(deleted.body.error_message);
            }
            warnings.push(format!("topic '{}' {OUTCOME}", mirror.name));
        }
        Ok(())
    }
}
