//! Reads all that a promotion needs from its source before it becomes final. The destination or the catalog then has
//! the configs, ACLs and offsets, so any node can complete the stop without the source.

use std::sync::Arc;

use catalog::MirrorTopic;

use super::stopping::Step;
use super::{record, sized_request_limit, stop_gate};
use crate::sync::context::LinkContext;
use crate::sync::stop_set::{ByTopic, StopSet};
use crate::sync::wait::Wait;
use crate::sync::{acls, group_offsets, topic_configs};

pub(super) async fn read_source(
    context: &LinkContext,
    mirrors: &[Arc<MirrorTopic>],
    attempt: usize,
) -> ByTopic<()> {
    let gate = stop_gate(context, mirrors.to_vec());
    let limit = sized_request_limit(attempt, context.clusters.size());
    let set = StopSet { context, mirrors, gate: &gate, limit, attempt };
    let (configs, acls, offsets) = tokio::join!(
        Box::pin(topic_configs::at_stop::sync_before_fence(&set)),
        Box::pin(acls::at_stop::read_before_fence(&set)),
        Box::pin(group_offsets::stops::read_before_fence(&set)),
    );
    let mut owed = Vec::new();
    for mirror in mirrors {
        if let Some(Ok(steps)) = offsets.get(&mirror.name) {
            owed.push((mirror.clone(), steps.clone()));
        }
    }
    let unstored = record::store_unfinished(context, owed).await;
    let mut results = ByTopic::new();
    for (topic, steps) in offsets {
        let result = match steps {
            // Waiting cannot cure a refusal, which the stop reports.
            Ok(steps) if steps.has_pending() && unstored.contains(&topic) => {
                Err(Wait::Step(Step::Offsets.phrase()))
            }
            steps => steps.map(drop),
        };
        results.insert(topic, result);
    }
    results.extend(configs.into_iter().chain(acls).filter(|(_, result)| result.is_err()));
    results
}
