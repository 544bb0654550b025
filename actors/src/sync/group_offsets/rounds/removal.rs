//! Removes Lockstep's positions that the source no longer has (ADR 9).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::abandoned::CHANGES_MAX;
use catalog::{Action, Link, MirrorTopic};
use kafka::api::groups::GroupOffset;
use offset_rules::expiry;
use offset_rules::plan::Positions;

use crate::sync::group_offsets::OffsetSyncContext;
use crate::sync::group_offsets::requests::commit::{self, GroupJob, GroupWork, MakeGate};
use crate::sync::group_offsets::requests::read;
use crate::sync::problems;

/// The interval between two searches for expired positions. It limits the writes to the catalog.
const EXPIRY_INTERVAL_MS: i64 = 3_600_000;

/// Records the waits of the `abandoned` positions in these mirrors, and returns the positions whose wait is over.
pub(super) async fn expired(
    context: &OffsetSyncContext,
    (link, mirrors): (&Link, &[&Arc<MirrorTopic>]),
    abandoned: &Positions,
    searched_at_ms: &mut Option<i64>,
) -> Positions {
    let now_ms = context.clusters.now_ms();
    if (abandoned.is_empty() && link.abandoned_offsets.is_empty())
        || searched_at_ms.is_some_and(|at_ms| (now_ms - at_ms).abs() < EXPIRY_INTERVAL_MS)
    {
        return Positions::new();
    }
    *searched_at_ms = Some(now_ms);
    let checked = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
    let plan = expiry::plan(link, &checked, abandoned, now_ms);
    let forgotten = plan.forgotten.chunks(CHANGES_MAX).map(|some| (Vec::new(), some.to_vec()));
    let found = plan.found.chunks(CHANGES_MAX).map(|some| (some.to_vec(), Vec::new()));
    let changes: Vec<_> = forgotten.chain(found).collect();
    for (found, forgotten) in changes {
        let action = Action::RecordAbandonedOffsets { link: link.id.clone(), found, forgotten };
        if let Err(error) = context.catalog.submit(action).await {
            tracing::info!(%error, "cannot record the offsets that the source has lost yet");
            break;
        }
    }
    plan.due
}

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
