//! Plays a failback that empties the diverged partitions, and the search for the groups that need their history.

use std::collections::BTreeMap;
use std::sync::Arc;

use actors::lifecycle::preflight::failback::FailbackPlan;
use actors::lifecycle::preflight::failback::skip::SkipPlan;
use catalog::failback::FailbackMode;
use catalog::history_skip::PaddingStep;
use catalog::risks::RiskKind;
use catalog::{Action, Link, MirrorKey, MirrorTopic};
use kafka::api::offsets::LogEnds;
use offset_rules::late_start::{self, BelowStart, LeftOut};
use operations::actions::promotion_checks::history::HistoryFacts;

use crate::cluster::{Cluster, Log, MARKER, PARTITIONS, partition};
use crate::events::{Group, Reader};
use crate::fleet::{destination, running, source};
use crate::judge::Played;
use crate::world::World;

/// Turns the plan of a restore in the cluster `former` into one that skips the history.
pub fn skip(plan: &mut FailbackPlan, former: &Cluster, new: &Log) {
    let logs = PARTITIONS.map(|index| {
        let end_offset = new.ends()[index];
        LogEnds { start_offset: new.starts[index] as i64, high_watermark: end_offset, end_offset }
    });
    let skip = SkipPlan::new(&plan.command.ends, &plan.overlaps, &logs, false);
    skip.narrow(&mut plan.overlaps);
    plan.offsets.kept = skip.moved_offsets(&former.groups, &plan.command.mirror.mirror.topic).0;
    plan.command.mode = FailbackMode::Reverse;
    plan.skip = Some(skip);
}

impl World {
    /// Brings each source partition up to the start of its mirror, if that mirror skips history.
    pub fn pad(&mut self, key: &MirrorKey) -> Played {
        let link = self.link(&key.link);
        let mirror = &link.mirrors[&key.topic];
        let Some(round) = mirror.pending_skip().and(mirror.existing_topic()).map(|found| found.round) else {
            return Ok(());
        };
        let mut records_ends = BTreeMap::new();
        for (index, emptied) in mirror.emptied_partitions() {
            let (at, end) = (partition(&mirror.source_topic, index as usize), emptied.end as usize);
            let readers = self[source(&link)].positions_at(&at).map(|(group, _)| group.clone()).collect();
            let log = self[source(&link)].topics.get_mut(&at.topic).expect("a source");
            let records = &mut log.records[index as usize];
            records.resize(records.len().max(end), MARKER);
            let history = records[..end].to_vec();
            let last = history.iter().rposition(|record| *record != MARKER);
            records_ends.insert(index, last.map_or(0, |last| last as i64 + 1));
            self.judge.on_history_skipped(&history, &readers);
        }
        let step = PaddingStep::End { fence: None, records_ends };
        self.apply(Action::AdvancePadding { mirror: key.clone(), round, step })
    }

    /// Deletes the records below each prefix that the set-up has stored.
    pub fn trim(&mut self, key: &MirrorKey) -> Played {
        let link = self.link(&key.link);
        let mirror = &link.mirrors[&key.topic];
        for index in PARTITIONS {
            if let Some(prefix) = mirror.partitions[index].prefix.filter(|prefix| !prefix.settled) {
                let log_start = prefix.log_start;
                self.note(|| {
                    format!("  {:?} empties {}[{index}] to {log_start}", destination(&link), key.topic)
                });
                let log = self[destination(&link)].topics.get_mut(&key.topic).expect("a mirror");
                log.starts[index] = log_start as usize;
                self.apply(Action::SettlePrefix { mirror: key.clone(), partition: index as u32, log_start })?;
                self.copy(&link);
            }
        }
        Ok(())
    }

    /// Returns the product's verdict on the source's groups and share groups.
    pub fn groups_below_start(&self, link: &Link, mirrors: &[&MirrorTopic]) -> BelowStart {
        let (from, to) = (&self[source(link)], &self[destination(link)]);
        let mut positions = from.groups.clone();
        positions.extend(from.starts.clone());
        let mut left_out = LeftOut::default();
        for mirror in late_start::in_doubt(mirrors, &positions) {
            let (original, copy) = (&from.topics[&mirror.source_topic], &to.topics[&mirror.name]);
            for index in PARTITIONS {
                left_out.set(mirror, index as u32, original.starts[index] as i64, copy.starts[index] as i64);
            }
        }
        left_out.needed_by(&positions)
    }

    pub fn history_facts(&self, link: &Link) -> HistoryFacts {
        let mut mirrors = Vec::from_iter(link.mirrors.values().map(|mirror| &**mirror));
        mirrors.retain(|mirror| self.can_copy(link, mirror));
        let starts = |mirror: &MirrorTopic| {
            let log = &self[source(link)].topics[&mirror.source_topic];
            BTreeMap::from(PARTITIONS.map(|index| (index as u32, log.starts[index] as i64)))
        };
        HistoryFacts {
            source_starts: mirrors.iter().map(|mirror| (mirror.name.clone(), starts(mirror))).collect(),
            readers: Ok(self.groups_below_start(link, &mirrors)),
        }
    }

    /// Returns true if a group has a record ahead of it that only the source shows. It asks no rule of the product.
    pub fn strands_group(&self, link: &Link, mirror: &MirrorTopic) -> bool {
        let (from, to) = (&self[source(link)], &self[destination(link)]);
        let logs = from.topics.get(&mirror.source_topic).zip(to.topics.get(&mirror.name));
        logs.is_some_and(|(original, copy)| {
            PARTITIONS.into_iter().any(|index| {
                let at = partition(&mirror.source_topic, index);
                let lowest = from.positions_at(&at).map(|(_, offset)| offset).min().unwrap_or(usize::MAX);
                let ahead =
                    original.records[index].get(lowest.max(original.starts[index])..copy.starts[index]);
                ahead.is_some_and(|ahead| ahead.iter().any(|record| *record != MARKER))
            })
        })
    }

    /// Returns true if a group is below the start that an earlier failback has given a mirror's log. Only markers may lie in
    /// between, but the mirror that knew this is gone, and Kafka would reset such an offset after a move.
    pub fn has_group_below_earlier_skip(&self, link: &Link, mirror: &MirrorTopic) -> bool {
        let (from, to) = (&self[source(link)], &self[destination(link)]);
        PARTITIONS.into_iter().any(|index| {
            let at = partition(&mirror.source_topic, index);
            let start = to.topics[&mirror.name].starts[index];
            mirror.emptied_partitions().all(|(emptied, _)| emptied as usize != index)
                && from.topics.get(&at.topic).is_some_and(|original| original.starts[index] < start)
                && from.positions_at(&at).any(|(_, offset)| offset < start)
        })
    }

    /// Returns the groups for which one of the two functions above holds.
    pub fn groups_below(&self, link: &Link, mirror: &MirrorTopic) -> Vec<Arc<str>> {
        if !self.strands_group(link, mirror) && !self.has_group_below_earlier_skip(link, mirror) {
            return Vec::new();
        }
        let starts = self[destination(link)].topics[&mirror.name].starts;
        let mut groups = Vec::new();
        for index in PARTITIONS {
            let at = partition(&mirror.source_topic, index);
            let below = self[source(link)].positions_at(&at).filter(|(_, offset)| *offset < starts[index]);
            groups.extend(below.map(|(id, _)| id.as_str().into()));
        }
        groups
    }

    /// Nothing refuses a failover, so the link must name each group that it strands, once its offset sync has had a round.
    pub fn accept_named_skips(&mut self, link: &Link) {
        for mirror in running(link)
            .iter()
            .filter(|mirror| self.strands_group(link, mirror))
            .cloned()
            .collect::<Vec<_>>()
        {
            let original = self[source(link)].topics[&mirror.source_topic].clone();
            let starts = self[destination(link)].topics[&mirror.name].starts;
            let named =
                mirror.risks.get(&RiskKind::GroupWithoutOffset).map(|risk| &risk.observed.groups.first);
            for reader in [Reader::Shared, Reader::Job, Reader::Late, Reader::Queue] {
                let group = Group(original.stream.0, reader);
                let is_named = named.is_some_and(|named| named.iter().any(|id| **id == group.id()));
                for index in PARTITIONS
                    .into_iter()
                    .filter(|_| is_named || !self.data.is_idle(&link.id))
                    .collect::<Vec<_>>()
                {
                    self.judge.on_stranded(group, &original.records[index][..starts[index]]);
                }
            }
        }
    }
}
