//! Follows the transactions that were staged while they were open, until the mirrors have passed them.

use std::collections::BTreeSet;

use catalog::cuts::{AbortedPart, OPEN_TRANSACTION, Outcomes};
use kafka::api::fetch::TopicPartition;

use super::{Log, Part, Planner};

pub fn describe_open(at: &TopicPartition, offset: i64) -> String {
    format!("{OPEN_TRANSACTION} at offset {offset} of {}[{}] at the source", at.topic, at.partition)
}

pub fn describe_incomplete(transactional_id: &str) -> String {
    format!("the source does not complete the commit of transactional id '{transactional_id}'")
}

impl Planner {
    /// Returns the producers whose open parts could belong to a commit that was prepared before the term. Only the first
    /// round has any, and it must not finish until `__transaction_state` has ruled that out.
    pub fn unproven_producers(&self) -> BTreeSet<i64> {
        let logs = self.logs.values().filter(|log| self.round == 1 && log.first_undecided().is_some());
        logs.flat_map(|log| log.open.keys().copied()).collect()
    }

    /// Notes that the batches up to `end` will arrive without a list of aborted transactions.
    pub fn on_uncommitted_read(&mut self, at: &TopicPartition, end: i64) {
        self.log(at).uncommitted_end = end;
    }

    pub fn on_abort_marker(&mut self, at: &TopicPartition, producer_id: i64, marker: i64) {
        if let Some(part) = self.log(at).open.remove(&producer_id)
            && self.covers(at)
        {
            self.log(at).outcomes.aborted.push(AbortedPart { producer_id, offsets: part.start()..marker });
        }
    }

    /// Takes the last seal's aborts below the term's first position, where the chunks of earlier terms still count.
    pub fn inherit_outcomes(&mut self, at: &TopicPartition, sealed: &Outcomes) {
        let log = self.log(at);
        log.outcomes = sealed.clone();
        log.outcomes.aborted.retain_mut(|part| {
            part.offsets.end = part.offsets.end.min(log.position);
            !part.offsets.is_empty()
        });
    }

    /// Forgets the aborts below the mirror's high watermark.
    pub fn on_mirrored(&mut self, at: &TopicPartition, end: i64) {
        let Outcomes { aborted, known_from, .. } = &mut self.log(at).outcomes;
        for passed in aborted.extract_if(.., |part| part.offsets.end <= end) {
            *known_from = passed.offsets.end.max(*known_from);
        }
    }

    /// Returns the outcomes that belong to [`Planner::cut`].
    pub fn outcomes(&self, at: &TopicPartition) -> Outcomes {
        let log = &self.logs[at];
        let limit = log.pending_parts().map(Part::start).min();
        Outcomes {
            is_open_at_limit: limit.is_some() && limit == log.first_undecided(),
            ..log.outcomes.clone()
        }
    }

    /// Describes the first open transaction of the partition in which open ones have the most ranges.
    pub fn most_scattered_open_transaction(&self) -> Option<String> {
        let open = self.logs.iter().filter_map(|(at, log)| {
            let ranges: usize = log.open.values().map(|part| part.ranges.len()).sum();
            Some((ranges, at, log.first_undecided()?))
        });
        open.max().map(|(_, at, offset)| describe_open(at, offset))
    }

    /// Describes an open transaction whose records a committed one has consumed with `read_uncommitted`.
    pub(super) fn consumed_open_transaction(&self) -> Option<String> {
        let parts = self.logs.values().flat_map(Log::owned_parts);
        parts.flat_map(|owned| &owned.part.commits).find_map(|commit| {
            let open = self.logs[&commit.partition].first_undecided()?;
            (commit.committed.as_ref()?.offset > open).then(|| describe_open(&commit.partition, open))
        })
    }
}
