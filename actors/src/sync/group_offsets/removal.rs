//! Removes Lockstep's positions in the topics that a living group no longer reads at the source (ADR 9).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::Link;
use kafka::api::groups::GroupOffset;
use tokio::time::Instant;

use super::commit::{self, GroupJob, GroupWork, MakeGate};
use super::plan::Positions;
use super::{OffsetSyncContext, read};
use crate::sync::problems;

/// The source must lack the offsets for this long. A deleted topic's mirror is retired sooner, and its copy keeps them.
const WAIT: Duration = Duration::from_secs(30);
/// If this many groups lose offsets within [`WAIT`], the source may be damaged, so the destination keeps them.
const MASS_LOSS_GROUPS: usize = 10;

/// The losses by group and mirror topic.
#[derive(Default)]
pub struct Removals(BTreeMap<(String, Arc<str>), Loss>);

#[derive(Clone, Copy)]
struct Loss {
    found_at: Instant,
    /// It is `None` for a part of a mass loss.
    due_at: Option<Instant>,
}

impl Removals {
    /// Returns those of the `obsolete` positions that are to be removed now. `listed` is a complete read of the source.
    pub fn take_due(
        &mut self,
        link: &Link,
        obsolete: &Positions,
        listed: &Positions,
        now: Instant,
    ) -> Positions {
        self.follow(obsolete, now);
        let mut due = Positions::new();
        for ((group, topic), loss) in &mut self.0 {
            let Some((mirror, at_source)) = link.mirrors.get(topic).zip(listed.get(group)) else { continue };
            let reads_only_others =
                !at_source.is_empty() && at_source.keys().all(|at| at.topic != mirror.source_topic);
            if reads_only_others
                && mirror.first_failure().is_none()
                && loss.due_at.is_some_and(|at| at <= now)
            {
                loss.due_at = Some(now + WAIT);
                let in_topic = obsolete[group].iter().filter(|(at, _)| at.topic == *topic);
                due.entry(group.clone())
                    .or_default()
                    .extend(in_topic.map(|(at, found)| (at.clone(), found.clone())));
            }
        }
        due
    }

    fn follow(&mut self, obsolete: &Positions, now: Instant) {
        let before = std::mem::take(&mut self.0);
        let is_recent = |loss: &Loss| now - loss.found_at < WAIT;
        let mut recent_groups = BTreeSet::new();
        for (group, offsets) in obsolete {
            for at in offsets.keys() {
                let key = (group.clone(), at.topic.clone());
                let loss =
                    before.get(&key).copied().unwrap_or(Loss { found_at: now, due_at: Some(now + WAIT) });
                if is_recent(&loss) {
                    recent_groups.insert(group);
                }
                self.0.insert(key, loss);
            }
        }
        if recent_groups.len() >= MASS_LOSS_GROUPS {
            self.0.values_mut().filter(|loss| is_recent(loss)).for_each(|loss| loss.due_at = None);
        }
    }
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
