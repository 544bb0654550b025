//! Chooses the largest set of complete transactions in which none depends on one that is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka::api::fetch::TopicPartition;

use super::counts::{OwnedPart, Part, TransactionId};
use super::log::Log;

/// A committed transaction that is not in the cut yet.
#[derive(Debug)]
pub struct Transaction {
    pub transactional_id: Arc<str>,
    pub producer: (i64, i16),
    pub partitions: BTreeSet<TopicPartition>,
    /// The first round that began after its PrepareCommit.
    pub prepared_round: u64,
    /// The first round that began after its CompleteCommit.
    pub completed_round: Option<u64>,
}

impl Transaction {
    pub fn is_complete(&self, round: u64) -> bool {
        self.completed_round.is_some_and(|completed| completed <= round)
    }
}

pub type Transactions = BTreeMap<TransactionId, Transaction>;

/// A choice takes a prefix of the transactions of each transactional id.
struct Choice<'a> {
    transactions: &'a Transactions,
    first_left_out: BTreeMap<&'a str, TransactionId>,
    has_changed: bool,
}

impl Choice<'_> {
    fn has(&self, id: TransactionId) -> bool {
        self.first_left_out.get(&*self.transactions[&id].transactional_id).is_none_or(|first| id < *first)
    }

    fn leave_out(&mut self, id: TransactionId) {
        if self.has(id) {
            self.first_left_out.insert(&self.transactions[&id].transactional_id, id);
            self.has_changed = true;
        }
    }

    /// Leaves out every possible owner of a part that is left out. Returns the first record and the first marker of those parts.
    fn keep_parts_whole(&mut self, log: &Log) -> (i64, i64) {
        let mut first_record = log.open.values().map(Part::start).min().unwrap_or(i64::MAX);
        let mut first_marker = i64::MAX;
        for OwnedPart { part, marker, first_owner, last_owner } in log.owned_parts() {
            if !self.has(last_owner) {
                self.leave_out(first_owner);
                (first_record, first_marker) = (first_record.min(part.start()), first_marker.min(marker));
            }
        }
        (first_record, first_marker)
    }
}

pub fn choose(
    transactions: &Transactions,
    logs: &BTreeMap<TopicPartition, Log>,
    round: u64,
) -> BTreeSet<TransactionId> {
    let mut choice = Choice { transactions, first_left_out: BTreeMap::new(), has_changed: true };
    for (id, _) in transactions.iter().filter(|(_, transaction)| !transaction.is_complete(round)) {
        choice.leave_out(*id);
    }
    while std::mem::take(&mut choice.has_changed) {
        let left_out: BTreeMap<_, _> =
            logs.iter().map(|(at, log)| (at, choice.keep_parts_whole(log))).collect();
        for (log, (_, first_marker)) in logs.values().zip(left_out.values()) {
            for OwnedPart { part, last_owner, .. } in log.owned_parts() {
                let has_consumed_left_out = part.commits.iter().any(|commit| {
                    let (first_record, _) = left_out[&commit.partition];
                    commit.committed.as_ref().is_some_and(|committed| committed.offset > first_record)
                });
                if has_consumed_left_out || part.end() > *first_marker {
                    choice.leave_out(last_owner);
                }
            }
        }
    }
    transactions.keys().copied().filter(|id| choice.has(*id)).collect()
}
