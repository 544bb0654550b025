//! Removes Lockstep's positions in the topics that a living group no longer reads at the source (ADR 9).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Link;
use kafka::api::groups::GroupOffset;
use offset_rules::plan::Positions;

use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::requests::commit::{self, GroupJob, GroupWork, MakeGate};
use crate::sync::group_offsets::requests::read;
use crate::sync::problems;

/// After a failure, the positions remain a risk, and are due again later.
pub(super) async fn remove(context: &OffsetSyncContext, link: &Link, gate: MakeGate, due: Positions) {
    let topics: BTreeSet<Arc<str>> = due.values().flatten().map(|(at, _)| at.topic.clone()).collect();
    let mirrors: Vec<_> = topics.iter().filter_map(|topic| link.mirrors.get(topic).cloned()).collect();
    if mirrors.is_empty() {
        return;
    }
    // Offsets also vanish with their topic, or with the permission to describe it.
    let clusters = &context.clusters;
    let verified = read::verify_topics(clusters.group_source(), clusters.group_destination(), &mirrors).await;
    let Ok((.., changed)) = verified else { return };
    let changed = problems::by_topic(&changed);
    let mut jobs = Vec::new();
    for (group, mut offsets) in due {
        offsets.retain(|at, _| !changed.contains_key(&at.topic));
        if !offsets.is_empty() {
            jobs.push(GroupJob { group, work: GroupWork::Remove(offsets) });
        }
    }
    let (results, _) = commit::run_all(context, gate, jobs, &mut BTreeMap::new()).await;
    for result in results.iter().filter(|result| !result.committed.is_empty()) {
        let mut offsets = Vec::new();
        for (at, GroupOffset { offset, .. }) in &result.found {
            if result.committed.contains(at) {
                context.locks.commit_ledger().set_missing(&result.group, at);
                offsets.push(format!("{}[{}] at {offset}", at.topic, at.partition));
            }
        }
        tracing::info!(link = %link.name, group = ?result.group, ?offsets, "removed offsets that the source no longer has");
    }
}
