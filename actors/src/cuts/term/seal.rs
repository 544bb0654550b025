//! Builds the catalog's form of the planner's cut.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::cuts::{Seal, SealedPartition, SealedTopic};

use super::Term;
use crate::cuts::plan::Commit;

/// The limit for the offsets and ranges of a seal, because it is a Raft entry.
const BYTES_MAX: usize = 1024 * 1024;
const ENTRY_BYTES: usize = 16;

impl Term<'_> {
    pub(super) fn seal(
        &self,
        round: u64,
        as_of_ms: i64,
        previous: &BTreeMap<Arc<str>, Arc<SealedTopic>>,
    ) -> Result<Seal, String> {
        let planner = self.planner.lock();
        let (mut topics, mut bytes) = (BTreeMap::<&Arc<str>, SealedTopic>::new(), 0);
        for (at, held) in &self.held {
            let (end, left_out) = planner.cut(at);
            bytes += left_out.len() * ENTRY_BYTES;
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
        if bytes > BYTES_MAX {
            return Err(format!(
                "the cut's group offsets and ranges exceed {BYTES_MAX} bytes; use separate links for applications that share no topic"
            ));
        }
        topics.retain(|name, topic| previous.get(*name).is_none_or(|known| **known != *topic));
        let changed = topics.into_iter().map(|(name, topic)| (name.clone(), Arc::new(topic))).collect();
        Ok(Seal { round, as_of_ms, uncovered: planner.uncovered().clone(), changed })
    }
}
