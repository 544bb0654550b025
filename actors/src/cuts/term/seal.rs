//! Builds the catalog's form of the planner's cut.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::{CutStep, Outcomes, Seal, SealedPartition, SealedTopic, TopicOutcomes};
use data_path::staging::lasting;
use tokio::time::Instant;

use super::Term;
use crate::cuts::OBSTACLE_AFTER;
use crate::cuts::plan::Commit;

/// The limit for the offsets and ranges of a seal, because it is a Raft entry.
const BYTES_MAX: usize = 1024 * 1024;
const ENTRY_BYTES: usize = 16;
/// A cut that has not changed is sealed again after this time, which shows that it is current.
const IDLE_SEAL_INTERVAL: Duration = Duration::from_secs(5);

/// What the term has sealed so far, by mirror topic.
#[derive(Default)]
pub(super) struct LastSeal {
    pub at: Option<Instant>,
    topics: BTreeMap<Arc<str>, Arc<SealedTopic>>,
    outcomes: BTreeMap<Arc<str>, TopicOutcomes>,
}

impl Term<'_> {
    /// Returns the step that seals the planner's cut, and updates `previous`. There is no step if `previous` is recent and
    /// equal, or while open transactions leave out more ranges than a seal can hold.
    pub(super) fn seal(
        &self,
        round: u64,
        as_of_ms: i64,
        previous: &mut LastSeal,
    ) -> Result<Option<CutStep>, String> {
        let planner = self.planner.lock();
        let mut topics = BTreeMap::<&Arc<str>, SealedTopic>::new();
        let mut outcomes = BTreeMap::<Arc<str>, TopicOutcomes>::new();
        let mut bytes = 0;
        let mut left_out_bytes = 0;
        for (at, held) in &self.held {
            let (end, left_out) = planner.cut(at);
            let found = planner.outcomes(at);
            bytes += found.aborted.len() * ENTRY_BYTES;
            left_out_bytes += left_out.len() * ENTRY_BYTES;
            let of_topic = outcomes.entry(held.mirror.topic.clone()).or_default();
            if found != Outcomes::default() {
                of_topic.insert(at.partition as u32, Arc::new(found));
            }
            topics.entry(&held.mirror.topic).or_default().partitions.push(SealedPartition {
                end,
                left_out,
                leader_epoch: self.source.leader_epoch(at),
                terms: self.terms[at].clone(),
                staging_end: self.writer.end(&held.staging),
            });
        }
        for Commit { group, partition, committed, .. } in planner.offsets() {
            let Some((held, committed)) = self.held.get(partition).zip(committed.clone()) else { continue };
            bytes += ENTRY_BYTES + group.len() + committed.metadata.len();
            let offsets =
                topics.entry(&held.mirror.topic).or_default().offsets.entry(group.clone()).or_default();
            offsets.insert(partition.partition as u32, committed);
        }
        if bytes + left_out_bytes > BYTES_MAX {
            if bytes <= BYTES_MAX
                && let Some(open) = planner.most_scattered_open_transaction()
            {
                self.context.progress.lock().wait_for_transaction(open);
                return Ok(None);
            }
            return Err(lasting(&format!(
                "the cut's group offsets and ranges exceed {BYTES_MAX} bytes; use separate links for applications that share no topic"
            )));
        }
        topics.retain(|name, topic| previous.topics.get(*name).is_none_or(|known| **known != *topic));
        outcomes.retain(|name, found| previous.outcomes.get(name) != Some(&*found));
        let is_recent = previous.at.is_some_and(|at| at.elapsed() < IDLE_SEAL_INTERVAL);
        if topics.is_empty() && outcomes.is_empty() && is_recent {
            return Ok(None);
        }
        let changed = topics.into_iter().map(|(name, topic)| (name.clone(), Arc::new(topic))).collect();
        let seal = Seal { round, as_of_ms, uncovered: planner.uncovered().clone(), changed };
        previous.topics.extend(seal.changed.clone());
        previous.outcomes.extend(outcomes.clone());
        previous.at = Some(Instant::now());
        let is_old =
            self.context.pipeline.clusters().now_ms() - as_of_ms >= OBSTACLE_AFTER.as_millis() as i64;
        let obstacle = if is_old { self.context.link().cuts.transaction_wait().cloned() } else { None };
        Ok(Some(CutStep::SealWithOutcomes { seal, outcomes, obstacle }))
    }
}
