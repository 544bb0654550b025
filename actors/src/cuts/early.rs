//! Reads what the coordinators' logs say about the transactions that began before a term. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::fetch::TopicPartition;
use kafka::record::batch::RawBatch;
use kafka::record::coordinator_logs::{self, TRANSACTION_STATE, TransactionState};
use kafka::record::transactional::Role;

use super::plan::{Reach, describe_incomplete};
use super::scan::{each_record, unreadable};

/// Follows some producers through the end of one partition of `__transaction_state`.
pub struct LastStates {
    wanted: BTreeSet<i64>,
    /// The planner has read the records from this offset on.
    term_start: i64,
    found: BTreeSet<i64>,
    /// Their transactional ids whose last record is a PrepareCommit below `term_start`.
    early_commits: BTreeSet<String>,
}

impl LastStates {
    pub fn new(wanted: BTreeSet<i64>, term_start: i64) -> Self {
        Self { wanted, term_start, found: BTreeSet::new(), early_commits: BTreeSet::new() }
    }

    pub fn add(&mut self, at: &TopicPartition, batch: &RawBatch) -> Result<(), String> {
        each_record(batch, |record| {
            let decoded = coordinator_logs::transaction_state(record.key.unwrap_or_default(), record.value);
            let (id, state) = decoded.map_err(|error| unreadable(at, &error))?;
            let producer = record.value.map(coordinator_logs::transaction_producer).transpose();
            let producer = producer.map_err(|error| unreadable(at, &error))?;
            self.early_commits.remove(id);
            if let Some(producer) = producer.filter(|producer| self.wanted.contains(producer)) {
                self.found.insert(producer);
                if matches!(state, TransactionState::PrepareCommit { .. }) && record.offset < self.term_start
                {
                    self.early_commits.insert(id.to_owned());
                }
            }
            Ok(())
        })
    }

    /// Returns the producers that have a record, and fails if one still completes a commit from before the term.
    pub fn finish(self) -> Result<BTreeSet<i64>, String> {
        self.early_commits.first().map_or(Ok(self.found), |id| Err(describe_incomplete(id)))
    }
}

/// Collects what some producers have committed in one partition of either log.
pub struct EarlyReach {
    committed: BTreeMap<i64, BTreeSet<Reach>>,
    /// The offsets whose marker has not been read.
    undecided: BTreeMap<i64, BTreeSet<Reach>>,
}

impl EarlyReach {
    pub fn new(producers: impl Iterator<Item = i64>) -> Self {
        Self { committed: producers.map(|id| (id, BTreeSet::new())).collect(), undecided: BTreeMap::new() }
    }

    pub fn add(&mut self, at: &TopicPartition, batch: &RawBatch, role: Role) -> Result<(), String> {
        if &*at.topic == TRANSACTION_STATE {
            return self.add_states(at, batch);
        }
        let producer = batch.header.producer_id;
        let Some(committed) = self.committed.get_mut(&producer) else { return Ok(()) };
        match role {
            Role::Transactional => each_record(batch, |record| {
                let decoded = coordinator_logs::offset_commit(record.key.unwrap_or_default(), record.value);
                let inputs = decoded.map_err(|error| unreadable(at, &error))?.map(|commit| Reach {
                    partition: TopicPartition { topic: commit.topic.into(), partition: commit.partition },
                    group: Some(commit.group.into()),
                });
                self.undecided.entry(producer).or_default().extend(inputs);
                Ok(())
            })?,
            Role::CommitMarker => committed.extend(self.undecided.remove(&producer).unwrap_or_default()),
            Role::AbortMarker => drop(self.undecided.remove(&producer)),
            Role::Plain | Role::Invisible => {}
        }
        Ok(())
    }

    fn add_states(&mut self, at: &TopicPartition, batch: &RawBatch) -> Result<(), String> {
        each_record(batch, |record| {
            let decoded = coordinator_logs::transaction_state(record.key.unwrap_or_default(), record.value);
            if let (_, TransactionState::PrepareCommit { producer, partitions }) =
                decoded.map_err(|error| unreadable(at, &error))?
                && let Some(committed) = self.committed.get_mut(&producer.0)
            {
                committed.extend(partitions.into_iter().map(|(topic, partition)| Reach {
                    partition: TopicPartition { topic: topic.into(), partition },
                    group: None,
                }));
            }
            Ok(())
        })
    }

    /// An undecided offset counts, because its commit marker may be late.
    pub fn finish(self) -> Vec<(i64, BTreeSet<Reach>)> {
        self.committed.into_iter().chain(self.undecided).collect()
    }
}

#[cfg(test)]
mod tests {
    use kafka::record::batch;
    use test_client::batch::{BatchIdentity, Record, write_with};

    use super::*;

    const ONGOING: u8 = 1;
    const PREPARE_COMMIT: u8 = 2;
    const COMPLETE_COMMIT: u8 = 4;

    /// Searches a log of these producers and states for producer 7, in a term that starts at offset 2.
    fn search(states: &[(i64, u8)]) -> Result<BTreeSet<i64>, String> {
        let record = |(producer, state): &(i64, u8)| Record {
            key: Some(b"\0\0\0\x03app".to_vec()),
            ..Record::new(0, [&[0, 0], &producer.to_be_bytes()[..], &[0; 6], &[*state], &[0; 4]].concat())
        };
        let bytes = write_with(0, &Vec::from_iter(states.iter().map(record)), BatchIdentity::NONE);
        let mut found = LastStates::new([7].into(), 2);
        let at = TopicPartition { topic: TRANSACTION_STATE.into(), partition: 0 };
        batch::all(&bytes).try_for_each(|batch| found.add(&at, &batch))?;
        found.finish()
    }

    #[test]
    fn only_an_incomplete_commit_from_before_the_term_ends_it() {
        let prepared = [(7, ONGOING), (7, PREPARE_COMMIT)];
        assert_eq!(search(&prepared), Err(describe_incomplete("app")));
        // An exhausted producer id changes with its CompleteCommit.
        for last in [(7, COMPLETE_COMMIT), (8, COMPLETE_COMMIT), (7, PREPARE_COMMIT)] {
            assert_eq!(search(&[prepared[0], prepared[1], last]), Ok([7].into()));
        }
        assert_eq!(search(&[(8, ONGOING), (8, PREPARE_COMMIT)]), Ok([].into()));
    }
}
