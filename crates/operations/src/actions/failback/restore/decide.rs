//! Decides whether each topic may be restored, and describes its loss. This module does no I/O.

use actors::lifecycle::preflight::failback::FailbackPlan;
use api_model::TruncatedPartition;
use catalog::{Action, Catalog, Link, MirrorTopic};

use crate::actions::failback::consent::Consent;
use crate::actions::failback::facts::deletion;
use crate::actions::failback::mirrors::{self, FactsByTopic, MirrorDecision, RowDetails};
use crate::error::{ApiError, ApiResult};

pub(in crate::actions::failback) struct Restore<'a> {
    pub consent: Consent<'a>,
    pub may_delete_history: bool,
    pub reports_partitions: bool,
}

impl Restore<'_> {
    pub fn decide(&self, catalog: &Catalog, link: &Link, facts: FactsByTopic<'_>) -> Vec<MirrorDecision> {
        mirrors::decide(catalog, link, facts, |mirror, plan, details| self.action(mirror, plan, details))
    }

    fn action(
        &self,
        mirror: &MirrorTopic,
        plan: FailbackPlan,
        details: &mut RowDetails,
    ) -> ApiResult<Action> {
        let &Self { ref consent, may_delete_history, reports_partitions } = self;
        let deletion = deletion(mirror, &plan);
        details.deletes_records = plan.deletes_records();
        details.source_partitions = Some(deletion.partitions.clone());
        if deletion.offsets > 0 && !consent.covers(&deletion) {
            return Err(ApiError::conflict(format!(
                "the restore would delete {} offsets that only the source of mirror topic '{}' holds; run 'lockstep mirror \
                 truncate-and-restore' with --export FILE (source_log_ends) or --discard (discard)",
                deletion.offsets, mirror.name
            )));
        }
        if consent.covers(&deletion) && !consent.allows(&deletion) {
            return Err(ApiError::conflict(format!(
                "the source of mirror topic '{}' has changed since the preview; check again which records would be \
                 deleted",
                mirror.name
            )));
        }
        let offsets = plan.offsets.kept;
        details.restored_groups = offsets.keys().cloned().collect();
        details.deletes_skipped_history = mirror.emptied_partitions().any(|(index, emptied)| {
            let partition = deletion.partitions.get(index as usize);
            partition.is_some_and(|partition| partition.log_start_offset < emptied.records_end)
        });
        // A restore usually loses a few records, so the request alone is no consent to losing a topic's history.
        if details.deletes_skipped_history && !may_delete_history {
            return Err(ApiError::conflict(format!(
                "only the source has the history of topic '{}', which a failback has skipped; run 'lockstep mirror \
                 truncate-and-restore' with --export FILE or --discard (delete_skipped_history)",
                mirror.name
            )));
        }
        details.messages_truncated = Some(deletion.offsets);
        if reports_partitions {
            details.truncated_partitions = deletion.partitions.iter().map(TruncatedPartition::from).collect();
        }
        Ok(match offsets.is_empty() {
            true => Action::Failback(plan.command),
            false => Action::RestoreWithOffsets { request: plan.command, offsets },
        })
    }
}
