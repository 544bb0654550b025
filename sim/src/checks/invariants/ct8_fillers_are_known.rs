//! CT-8: the catalog names every offset that holds a filler of `gap.fill=cleaner`, and a promotion finishes only when
//! no filler is left.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::Batch;
use catalog::stop::StopKind;
use catalog::{MirrorStatus, MirrorTopic};

use super::Invariant;
use crate::checks::checker::{ClusterLogs, MirrorLog, Observation};
use crate::env::clusters::DESTINATION;
use crate::model::batches::StoredBatch;
use crate::model::source_history::TopicPartition;

#[derive(Default)]
pub struct FillersAreKnown {
    /// The mirrors of the newest catalog.
    mirrors: BTreeMap<Arc<str>, Arc<MirrorTopic>>,
    scans: BTreeMap<TopicPartition, FillerScan>,
}

#[derive(Default)]
struct FillerScan {
    to: i64,
    compactions: u64,
    /// The highest log start so far. A crash can bring deleted fillers back.
    start: i64,
    offsets: Vec<i64>,
}

impl Invariant for FillersAreKnown {
    fn id(&self) -> &'static str {
        "CT-8"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Owners(applied, _) => {
                let links =
                    applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
                let mirrors = links.flat_map(|link| link.mirrors.values());
                self.mirrors = mirrors.map(|mirror| (mirror.name.clone(), mirror.clone())).collect();
            }
            Observation::Logs(logs) => {
                for mirror_log in logs.checked_mirror_logs().filter(|log| log.fill_method.uses_cleaner()) {
                    let (topic, index) = &mirror_log.key;
                    let Some(mirror) = self.mirrors.get(topic.as_str()) else { continue };
                    let offsets = self.scans.entry(mirror_log.key.clone()).or_default().advance(&mirror_log);
                    check(mirror, *index, offsets).map_err(|why| format!("{topic}[{index}] {why}"))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn check(mirror: &MirrorTopic, index: i32, offsets: &[i64]) -> Result<(), String> {
    let Some((&first, &last)) = offsets.first().zip(offsets.last()) else { return Ok(()) };
    let is_promoted = mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::Promote);
    if is_promoted && mirror.status == MirrorStatus::Stopped {
        return Err(format!("was promoted with fillers from offset {first} to {last}"));
    }
    // All replicas of the embedded cluster share one log, so the leader's bound holds for any leader.
    match mirror.partitions.get(index as usize).and_then(|partition| partition.fillers.as_ref()) {
        Some(known) if known.from.max(known.leader_from) <= first && known.to.is_none_or(|to| last < to) => {
            Ok(())
        }
        known => Err(format!("has fillers from offset {first} to {last}, and the catalog has {known:?}")),
    }
}

impl FillerScan {
    /// Returns the offsets of the fillers that a consumer can read now, in order.
    fn advance(&mut self, mirror_log: &MirrorLog<'_>) -> &[i64] {
        let log = &mirror_log.partition.log;
        if log.end() < self.to || log.compactions().0 != self.compactions {
            *self = Self { compactions: log.compactions().0, start: self.start, ..Self::default() };
        }
        let new: Vec<_> =
            log.batches().rev().take_while(|batch| batch.header.base_offset >= self.to).collect();
        self.offsets.extend(new.into_iter().rev().flat_map(filler_offsets));
        (self.to, self.start) = (log.end(), self.start.max(log.start()));
        &self.offsets[self.offsets.partition_point(|offset| *offset < self.start)..]
    }
}

/// Leaves out the fillers of a prefix, which are compressed and have no delete horizon.
fn filler_offsets(batch: &Batch) -> Vec<i64> {
    let stored = StoredBatch::read(&batch.bytes).map(|(stored, _)| stored);
    let stored = stored.filter(|stored| !stored.is_compressed() || stored.has_expired_tombstones());
    let records = stored.and_then(|stored| stored.decompressed()?.read_records()).unwrap_or_default();
    records.iter().filter(|record| record.is_filler).map(|record| record.offset).collect()
}

/// The part of LV-1 about fillers: a running partition has none left, and the topic has its own configs again.
///
/// # Errors
/// Names what is left.
pub fn check_converged(mirror: &MirrorTopic, logs: &ClusterLogs<'_>) -> Result<(), String> {
    let name = &mirror.name;
    for (index, partition) in (0..).zip(&mirror.partitions) {
        if let Some(phase) = partition.first_copy.as_ref().filter(|_| partition.failure.is_none()) {
            return Err(format!("the first copy of {name}[{index}] is still {phase:?}"));
        }
        let Some(fillers) = partition.fillers.as_ref().filter(|_| partition.failure.is_none()) else {
            continue;
        };
        // After an unclean election, the other replicas stay out of sync, and nobody can read them.
        let found = logs.destination.partition(name, index);
        if fillers.is_on_leader() || found.is_none_or(|found| found.in_sync.len() == found.replicas.len()) {
            return Err(format!("{name}[{index}] still has {fillers:?}"));
        }
    }
    let has_fillers = mirror.partitions.iter().any(|partition| partition.fillers.is_some());
    let compaction = logs.destination.topic(name).and_then(|topic| topic.configs.compaction());
    if !has_fillers
        && mirror.first_failure().is_none()
        && compaction.is_some_and(|how| how.dirty_ratio_min <= 0.0)
    {
        return Err(format!("{name} has no fillers, and still has min.cleanable.dirty.ratio=0"));
    }
    Ok(())
}
