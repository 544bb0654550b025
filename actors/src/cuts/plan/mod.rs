//! Computes consistent cuts from what the rounds of one term have read (ADR 26). Nothing here does I/O or reads a clock.
//!
//! - `log` holds the parts of one partition, and `counts` matches them with transactions.
//! - `closure` chooses the transactions, and `coverage` finds those that reach outside the cut.
//! - `offsets` holds the groups' offsets, and `outcomes` follows the transactions that were read while open.
//!
//! A round reports the transaction states first, then the other logs, and then calls [`Planner::finish_round`]. A planner
//! that has returned an error must be dropped.

mod closure;
mod counts;
mod coverage;
mod log;
mod offsets;
mod outcomes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use catalog::cuts::Uncovered;
use catalog::transactions::Companions;
use data_path::staging::lasting;
use kafka::api::fetch::TopicPartition;
use kafka::record::coordinator_logs::{TRANSACTION_STATE, TransactionState, is_internal};

use self::closure::{Transaction, Transactions};
use self::counts::{Part, TransactionId};
pub use self::coverage::Reach;
use self::coverage::{CommitCoverage, add_name};
use self::log::Log;
pub use self::offsets::Commit;
use self::offsets::Commits;
pub use self::outcomes::{describe_incomplete, describe_open};

/// These first rounds can meet the markers of transactions that were prepared before the term.
const WARM_UP_ROUNDS: u64 = 2;
/// After a removal, the next round reads the commit of whatever consumed the records, and the one after includes it.
const BARRIER_ROUNDS: u64 = 2;
/// The most partitions of transactions, ranges and commits that a planner keeps. Each takes about 100 bytes.
const ENTRIES_MAX: usize = 200_000;

#[derive(Debug, Default)]
pub struct Planner {
    round: u64,
    /// The next cut needs every transaction that was prepared before this round.
    barrier: u64,
    logs: BTreeMap<TopicPartition, Log>,
    pending: Transactions,
    /// The transaction whose CompleteCommit is due, by transactional id.
    preparing: BTreeMap<Arc<str>, TransactionId>,
    next_id: TransactionId,
    offsets: Commits,
    /// The commits outside transactions that are not in the cut yet, by the round that read them.
    plain_commits: BTreeMap<u64, Commits>,
    uncovered: Uncovered,
    /// This round's transactional commits, by the producer id and epoch of their markers.
    commit_coverage: BTreeMap<(i64, i16), CommitCoverage>,
    last_removal: Option<TopicPartition>,
    /// The time of each producer id's last commit marker in the first rounds.
    early_commits: BTreeMap<i64, i64>,
    pub companions: Companions,
}

impl Planner {
    /// `positions` has the first offset to read in each partition, and `baseline` the groups' stable offsets.
    pub fn new(
        positions: BTreeMap<TopicPartition, i64>,
        baseline: Vec<Commit>,
        uncovered: Uncovered,
    ) -> Self {
        let logs =
            positions.into_iter().map(|(at, position)| (at, Log { position, ..Log::default() })).collect();
        let mut planner =
            Self { round: 1, barrier: WARM_UP_ROUNDS + BARRIER_ROUNDS, logs, uncovered, ..Self::default() };
        planner.offsets.extend(baseline);
        planner
    }

    pub fn round(&self) -> u64 {
        self.round
    }

    pub fn early_commits(&self) -> &BTreeMap<i64, i64> {
        &self.early_commits
    }

    pub fn on_commit_time(&mut self, at: &TopicPartition, producer_id: i64, at_ms: i64) {
        if self.round <= WARM_UP_ROUNDS && self.covers(at) {
            let last_ms = self.early_commits.entry(producer_id).or_default();
            *last_ms = at_ms.max(*last_ms);
        }
    }

    pub fn position(&self, at: &TopicPartition) -> i64 {
        self.logs[at].position
    }

    /// Returns true if the partition is one of those that the cut is made of.
    pub fn covers(&self, at: &TopicPartition) -> bool {
        self.logs.contains_key(at) && !is_internal(&at.topic)
    }

    fn log(&mut self, at: &TopicPartition) -> &mut Log {
        self.logs.get_mut(at).expect("only the term's partitions are read")
    }

    pub fn advance(&mut self, at: &TopicPartition, position: i64) {
        self.log(at).position = position;
    }

    /// Takes a record of `__transaction_state`. `is_before_round` is true if it lies below the round's first sweep.
    pub fn on_state(
        &mut self,
        id: &str,
        state: TransactionState<'_>,
        is_before_round: bool,
    ) -> Result<(), String> {
        let round = self.round + u64::from(!is_before_round);
        let owned = |partitions: Vec<(&str, i32)>| -> BTreeSet<TopicPartition> {
            partitions
                .into_iter()
                .map(|(topic, partition)| TopicPartition { topic: topic.into(), partition })
                .collect()
        };
        let taken_back =
            || Err(format!("the coordinator of transactional id '{id}' has taken back a prepared commit"));
        match (self.preparing.get(id).and_then(|known| self.pending.get_mut(known)), state) {
            (None, TransactionState::PrepareCommit { producer, partitions }) => {
                self.add_transaction(Transaction {
                    transactional_id: id.into(),
                    producer,
                    partitions: owned(partitions),
                    prepared_round: round,
                    completed_round: None,
                })
            }
            (None, _) => {}
            (Some(known), TransactionState::CompleteCommit) => {
                known.completed_round = Some(round);
                self.preparing.remove(id);
            }
            // An append that has timed out stays in the log, and the coordinator goes on from its earlier state.
            (Some(known), TransactionState::PrepareCommit { producer, partitions }) => {
                if known.producer != producer || known.partitions != owned(partitions) {
                    return taken_back();
                }
            }
            (Some(_), TransactionState::Other) => return taken_back(),
        }
        Ok(())
    }

    fn add_transaction(&mut self, transaction: Transaction) {
        if !transaction.partitions.iter().any(|at| self.logs.contains_key(at)) {
            return;
        }
        let covered = Vec::from_iter(transaction.partitions.iter().filter(|at| self.covers(at)));
        let writes_to_cut = !covered.is_empty();
        self.companions.join(covered.into_iter().map(|at| &at.topic));
        for at in &transaction.partitions {
            match self.logs.get_mut(at) {
                Some(log) => {
                    log.counts.entry(transaction.producer).or_default().transactions.push_back(self.next_id)
                }
                None if writes_to_cut && !is_internal(&at.topic) => {
                    add_name(&mut self.uncovered.topics, &at.topic)
                }
                None => {}
            }
        }
        self.preparing.insert(transaction.transactional_id.clone(), self.next_id);
        self.pending.insert(self.next_id, transaction);
        self.next_id += 1;
    }

    /// Takes a batch that belongs to no transaction.
    pub fn on_plain_batch(&mut self, at: &TopicPartition, end: i64, commits: Vec<Commit>) {
        self.log(at).included_end = end;
        if !commits.is_empty() {
            self.plain_commits.entry(self.round).or_default().extend(commits);
        }
    }

    pub fn on_transactional_batch(
        &mut self,
        at: &TopicPartition,
        producer_id: i64,
        offsets: Range<i64>,
        commits: Vec<Commit>,
    ) {
        let part = self.log(at).open.entry(producer_id).or_default();
        part.commits.extend(commits);
        match part.ranges.last_mut().filter(|last| last.end == offsets.start) {
            Some(last) => last.end = offsets.end,
            None => part.ranges.push(offsets),
        }
    }

    /// Notes that a transaction commits an offset of a group that the link does not sync.
    pub fn on_uncovered_group(&mut self, at: &TopicPartition, producer_id: i64, group: &str) {
        add_name(&mut self.log(at).open.entry(producer_id).or_default().uncovered.groups, group);
    }

    /// Notes that a transaction commits an offset in a partition outside the cut.
    pub fn on_uncovered_input(&mut self, at: &TopicPartition, producer_id: i64, topic: &str) {
        add_name(&mut self.log(at).open.entry(producer_id).or_default().uncovered.topics, topic);
    }

    pub fn on_commit_marker(&mut self, at: &TopicPartition, producer: (i64, i16), marker: i64) {
        let part = self.log(at).open.remove(&producer.0).unwrap_or_default();
        if is_internal(&at.topic) && self.logs[at].counts.contains_key(&producer) {
            self.commit_coverage.entry(producer).or_default().add(&part);
        }
        if self.round <= WARM_UP_ROUNDS {
            self.include(at, part);
        } else if part.ranges.is_empty() {
            self.log(at).counts.entry(producer).and_modify(|count| count.add_slack(1));
        } else {
            self.log(at).counts.entry(producer).or_default().add_part(part, marker);
        }
    }

    /// Notes that the source has purged or compacted the next offsets.
    pub fn on_removal(&mut self, at: &TopicPartition) -> Result<(), String> {
        if is_internal(&at.topic) {
            return Err(format!(
                "the source has removed records of {}[{}] before they were read",
                at.topic, at.partition
            ));
        }
        if let Some(offset) = self.logs[at].first_undecided() {
            return Err(format!(
                "the source may have removed the marker of the transaction at offset {offset} of {}[{}]",
                at.topic, at.partition
            ));
        }
        (self.barrier, self.last_removal) = (self.barrier.max(self.round + BARRIER_ROUNDS), Some(at.clone()));
        self.log(at).loosen_counts();
        // These parts may have lost their markers. They were read as committed, so the barrier covers them.
        for part in std::mem::take(&mut self.log(at).open).into_values() {
            self.include(at, part);
        }
        Ok(())
    }

    fn include(&mut self, at: &TopicPartition, part: Part) {
        let log = self.log(at);
        log.included_end = log.included_end.max(part.end());
        self.offsets.extend(part.commits);
    }

    /// Fails if the planner holds too much.
    pub fn check_size(&self) -> Result<(), String> {
        let parts = self.logs.values().flat_map(Log::pending_parts).map(Part::entries);
        let commits = self.plain_commits.values().chain([&self.offsets]).map(|commits| commits.iter().len());
        let transactions = self.pending.values().map(|transaction| transaction.partitions.len());
        let aborts = self.logs.values().map(|log| log.outcomes.aborted.len());
        match parts.chain(commits).chain(aborts).chain(transactions).sum::<usize>() {
            ..=ENTRIES_MAX => Ok(()),
            _ => Err(lasting(&format!("more than {ENTRIES_MAX} batches and commits wait for a cut"))),
        }
    }

    /// Ends the round. If there is a newer cut, returns the round before which all its transactions were prepared.
    pub fn finish_round(&mut self) -> Result<Option<u64>, String> {
        let round = self.round;
        self.round += 1;
        self.note_uncovered_commits();
        for (at, log) in &mut self.logs {
            if round <= WARM_UP_ROUNDS {
                log.loosen_counts();
            }
            for ((producer_id, _), count) in &mut log.counts {
                if !count.settle(|id| self.pending[&id].is_complete(round)) {
                    return Err(format!(
                        "the markers of producer id {producer_id} in {}[{}] do not match {TRANSACTION_STATE}",
                        at.topic, at.partition
                    ));
                }
            }
        }
        self.include_chosen(&closure::choose(&self.pending, &self.logs, round))?;
        let complete_round =
            self.pending.values().map(|left_out| left_out.prepared_round - 1).fold(round, u64::min);
        for (_, commits) in self.plain_commits.extract_if(..complete_round, |_, _| true) {
            self.offsets.extend(commits.iter().cloned());
        }
        if complete_round < self.barrier {
            return Ok(None);
        }
        (self.barrier, self.last_removal) = (complete_round + 1, None);
        Ok(Some(complete_round))
    }

    fn include_chosen(&mut self, chosen: &BTreeSet<TransactionId>) -> Result<(), String> {
        self.pending.retain(|id, _| !chosen.contains(id));
        let mut parts = Vec::new();
        for (at, log) in &mut self.logs {
            log.counts.retain(|_, count| {
                parts.extend(
                    count.take_chosen(|id| chosen.contains(&id)).into_iter().map(|part| (at.clone(), part)),
                );
                !count.transactions.is_empty()
            });
        }
        for (at, part) in parts {
            // No marker exposes a former leader of a partition that has only plain records.
            for Commit { group, partition, committed, .. } in &part.commits {
                if committed.as_ref().is_some_and(|committed| committed.offset > self.position(partition)) {
                    let TopicPartition { topic, partition } = partition;
                    return Err(format!(
                        "group '{group}' has committed an offset beyond the end of {topic}[{partition}]"
                    ));
                }
            }
            self.include(&at, part);
        }
        Ok(())
    }

    /// Returns a partition's end and the ranges left out. It is valid right after a round that has returned a cut.
    pub fn cut(&self, at: &TopicPartition) -> (i64, Vec<Range<i64>>) {
        self.logs[at].cut()
    }

    pub fn offsets(&self) -> impl Iterator<Item = &Commit> {
        self.offsets.iter()
    }

    pub fn uncovered(&self) -> &Uncovered {
        &self.uncovered
    }

    /// Returns what has kept the last round from a cut, unless that is only the start of the term.
    pub fn obstacle(&self) -> Option<String> {
        let is_overdue =
            |transaction: &&Transaction| transaction.prepared_round + BARRIER_ROUNDS < self.round;
        if let Some(open) =
            self.pending.values().filter(is_overdue).find(|known| known.completed_round.is_none())
        {
            return Some(describe_incomplete(&open.transactional_id));
        }
        if let Some(open) = self.consumed_open_transaction() {
            return Some(open);
        }
        let ambiguous =
            self.logs.values().flat_map(Log::owned_parts).filter(|part| part.first_owner != part.last_owner);
        if let Some(transaction) = ambiguous.map(|part| &self.pending[&part.first_owner]).find(is_overdue) {
            return Some(lasting(&format!(
                "transactional id '{}' uses transaction version 1, and commits too often for the round trip to the source; \
                 raise its commit.interval.ms, or use brokers and clients of Kafka 4",
                transaction.transactional_id
            )));
        }
        self.last_removal.as_ref().map(|at| {
            format!(
                "the source removes records of topic '{}' before they are staged; for a repartition topic, raise \
                 repartition.purge.interval.ms",
                at.topic
            )
        })
    }
}
