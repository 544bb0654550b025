//! Formats a seed's options for the start of its trace.

use std::fmt;

use super::SimOptions;
use crate::env::clusters::UNREACHABLE;
use crate::env::time::ClockRate;
use crate::faults::plan::TriggeredFault;
use crate::model::memory_limits::MemoryLimits;
use crate::model::source_topic::{CompactionPlan, DeletedPrefix, SourceTopic};

impl fmt::Display for SimOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        self.profile.iter().try_for_each(|case| writeln!(f, "  profile: {case}"))?;
        if self.relay_processes > 0 {
            writeln!(f, "  the source is behind a relay with {} processes", self.relay_processes)?;
        }
        writeln!(
            f,
            "  {} nodes, a snapshot every {} entries, {} kept",
            self.nodes, self.snapshot_policy.0, self.snapshot_policy.1
        )?;
        for (number, rate) in (1..).zip(&self.clock_rates).filter(|(_, rate)| **rate != ClockRate::default())
        {
            writeln!(f, "  the clock of node {number} {rate}")?;
        }
        writeln!(f, "  busy for {:?}, then quiet for up to {:?}", self.busy, self.quiet.end())?;
        writeln!(f, "  latency up to {:?}, {} commands", self.latency_max, self.commands)?;
        writeln!(f, "  Lockstep's requests time out after {} ms", self.request_timeout_ms)?;
        writeln!(f, "  brokers expire producer state every {} ms", self.producer_check_ms)?;
        for topic in &self.topics {
            let SourceTopic { name, partitions, replication, in_sync_min, age, .. } = topic;
            let idempotent = if topic.is_idempotent { "idempotent" } else { "plain" };
            let (pause, preloaded) = (topic.pause, topic.preloaded_max);
            writeln!(
                f,
                "  {name}: {partitions} partitions, {replication} replicas, {in_sync_min} in sync; {age:?} records, \
                 {idempotent} producers that pause for {pause:?}, up to {preloaded} batches before, each of {} bytes \
                 at most",
                topic.batch_bytes_max
            )?;
            if let Some(CompactionPlan { keys, deletes, .. }) = topic.compacted {
                let deletes = if deletes { ", and may be deleted" } else { "" };
                writeln!(
                    f,
                    "    which are compacted every {:?}, of {keys} keys{deletes}",
                    self.compaction_every
                )?;
            }
            if topic.has_append_time {
                writeln!(f, "    with LogAppendTime")?;
            }
            if let Some(DeletedPrefix { batches, percent }) = topic.deleted_prefix {
                writeln!(f, "    of which {percent}% are deleted, after {batches} large batches")?;
            }
        }
        writeln!(f, "  cluster {} {}", UNREACHABLE.name, self.unreachable_mode)?;
        let MemoryLimits { credit, .. } = self.memory;
        let (link, partition) = (credit.link_bytes_max, credit.partition_bytes_max);
        writeln!(f, "  a link holds {link} bytes at most, a partition {partition}; {:?}", self.link_configs)?;
        if self.pauses_link {
            writeln!(f, "  the link is paused now and then")?;
        }
        if !self.groups.is_empty() {
            writeln!(f, "  consumer groups of {:?}", self.groups)?;
        }
        for fault in &self.faults {
            writeln!(f, "  {fault}")?;
        }
        for trigger in &self.prefix_triggers {
            writeln!(f, "  {trigger}")?;
        }
        for TriggeredFault { after, kind } in &self.handover_triggers {
            writeln!(f, "  {after:?} after a hand-over begins, {kind}")?;
        }
        if let Some(every) = self.cleaning_every {
            writeln!(f, "  the destination's log cleaner runs every {every:?}")?;
        }
        self.stops.fmt(f)?;
        self.failback.iter().try_for_each(|trip| trip.fmt(f))?;
        self.acls.iter().try_for_each(|acls| acls.fmt(f))?;
        self.busy_destination.iter().try_for_each(|scenario| scenario.fmt(f))?;
        self.time_limit.iter().try_for_each(|scenario| writeln!(f, "  time limits: {scenario:?}"))?;
        self.script.iter().try_for_each(|scene| writeln!(f, "  script: {scene:?}"))?;
        self.transition.iter().try_for_each(|scene| writeln!(f, "  transition {scene}"))?;
        self.transactions.fmt(f)
    }
}
