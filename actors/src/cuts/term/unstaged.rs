//! Relates a term to the link's mirrors that are not staged.
//!
//! A transaction can depend on any record that was written before it, so each seal waits until those mirrors have such
//! records. They stop at a transaction of their own, which ends the term. The topics in which a transaction only commits
//! offsets are named by the planner, or by `past` if it was prepared before the term.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::CutStep;
use catalog::ordering::Membership;
use catalog::transactions::Transactions;
use catalog::{Link, MirrorTopic};
use data_path::clusters::high_watermarks::TopicEnds;
use data_path::clusters::log_offsets::OffsetKind;
use runtime::backoff::ExponentialBackoff;
use tokio::time::{Instant, sleep};

use super::Term;
use crate::sync::group_offsets::ordered::ends;
use crate::sync::side::Side;

/// After this wait, the cuts advance without their promise.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// They regain it once the unstaged mirrors lag by less than this.
const RETURN_LAG_MAX: Duration = Duration::from_secs(5);
const POLL_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(20), max: Duration::from_millis(500) };

/// The catalog knows the others as a defect of the cut.
fn is_awaited(link: &Link, mirror: &MirrorTopic) -> bool {
    let is_promised = match mirror.ordering.membership {
        Membership::Unordered => link.is_mirroring(mirror),
        _ => mirror.ordering.holds_offsets(),
    };
    is_promised && !mirror.is_fenced() && mirror.transactions == Transactions::Unseen && !link.stages(mirror)
}

fn has_passed(mirror: &MirrorTopic, source: &TopicEnds, mirrored: &TopicEnds) -> bool {
    let Some((source, mirrored)) = source.get(&mirror.name).zip(mirrored.get(&mirror.name)) else {
        return false;
    };
    source.iter().enumerate().all(|(index, goal)| {
        let known = mirror.partitions.get(index).zip(mirrored.get(index));
        known.map_or(0, |(partition, end)| partition.mirrored_end(*end)) >= *goal
    })
}

impl Term<'_> {
    /// Waits until the unstaged mirrors have passed their sources' present log ends. Returns one that has not done so in time.
    pub(super) async fn wait_for_unstaged(&self) -> Result<Option<Arc<str>>, String> {
        let (clusters, link) = (self.context.pipeline.clusters(), self.context.link());
        let mut behind = Vec::from_iter(link.mirrors.values().filter(|mirror| is_awaited(&link, mirror)));
        if clusters.is_large() && !behind.is_empty() {
            // These reads cover the whole link, so they keep the pace of its other tasks.
            sleep(POLL_BACKOFF.max * clusters.size().factor()).await;
        }
        let until =
            Instant::now() + if link.transactions.unchecked.is_some() { RETURN_LAG_MAX } else { WAIT_MAX };
        let mut goals = TopicEnds::new();
        for attempt in 0.. {
            let unread =
                Vec::from_iter(behind.iter().copied().filter(|mirror| !goals.contains_key(&mirror.name)));
            goals.extend(ends(Side::Source, OffsetKind::LogEnd, &self.context.source, &unread).await?);
            behind.retain(|mirror| {
                goals
                    .get(&mirror.name)
                    .is_none_or(|goal| self.unstaged_ends.lock().get(&mirror.name) != Some(goal))
            });
            let mirrored =
                ends(Side::Destination, OffsetKind::HighWatermark, &self.context.destination, &behind)
                    .await?;
            let now = self.context.link();
            behind.retain(|mirror| {
                let is_still_awaited =
                    now.mirrors.get(&mirror.name).is_some_and(|mirror| is_awaited(&now, mirror));
                is_still_awaited && !has_passed(mirror, &goals, &mirrored)
            });
            let Some(first) = behind.first().filter(|_| Instant::now() < until) else { break };
            self.context.progress.lock().wait =
                Some(format!("mirror topic '{}' is behind its source", first.name));
            sleep(POLL_BACKOFF.delay(attempt)).await;
        }
        for mirror in &behind {
            goals.remove(&mirror.name);
        }
        *self.unstaged_ends.lock() = goals;
        Ok(behind.first().map(|mirror| mirror.name.clone()))
    }

    /// Adds those of the source topics to the cut that the link mirrors without staging. That ends the term.
    pub(super) async fn enlist(&self, topics: &BTreeSet<Arc<str>>) -> Result<(), String> {
        if topics.is_empty() {
            return Ok(());
        }
        let link = self.context.link();
        let unstaged = link.mirrors.values().filter(|mirror| {
            topics.contains(&mirror.source_topic) && !mirror.is_fenced() && !link.stages(mirror)
        });
        let names = Vec::from_iter(unstaged.map(|mirror| mirror.name.clone()));
        if names.is_empty() {
            return Ok(());
        }
        self.context.submit(self.number, CutStep::Enlist(names)).await?;
        std::future::pending().await
    }
}
