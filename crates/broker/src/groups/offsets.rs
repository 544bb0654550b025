//! A group's committed offsets, and the offsets that are pending in open transactions.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;

use super::group::{Group, Phase};

/// A partition, by topic and number.
pub type Partition = (String, i32);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    /// The leader epoch, or -1 if the client sent none.
    pub leader_epoch: i32,
    pub metadata: StrBytes,
    pub committed_ms: i64,
    /// Set by old clients that ask for a retention of their own.
    pub expires_ms: Option<i64>,
}

/// The identity in an offset commit request. A client that is not a member sends generation -1 and no member
/// id.
#[derive(Debug, Clone, Copy)]
pub struct Committer<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a StrBytes>,
    pub generation: i32,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct GroupOffsets {
    /// The committed offsets, each with the sequence number of its commit.
    committed: BTreeMap<Partition, (u64, Committed)>,
    /// The offsets of open transactions, by producer id.
    pending: BTreeMap<i64, BTreeMap<Partition, (u64, Committed)>>,
    commits: u64,
}

impl GroupOffsets {
    pub fn get(&self, topic: &str, partition: i32) -> Option<&Committed> {
        self.committed.get(&(topic.to_owned(), partition)).map(|(_, committed)| committed)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Partition, &Committed)> {
        self.committed.iter().map(|(partition, (_, committed))| (partition, committed))
    }

    pub fn commit(&mut self, partition: Partition, committed: Committed) {
        self.commits += 1;
        self.committed.insert(partition, (self.commits, committed));
    }

    /// Stores an offset that stays invisible until [`GroupOffsets::end_transaction`].
    pub fn commit_pending(&mut self, producer_id: i64, partition: Partition, committed: Committed) {
        self.commits += 1;
        self.pending.entry(producer_id).or_default().insert(partition, (self.commits, committed));
    }

    /// Commits or discards a producer's pending offsets, and returns true if it had any. A pending offset never
    /// replaces an offset that was committed after it.
    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) -> bool {
        let Some(pending) = self.pending.remove(&producer_id) else { return false };
        for (partition, (number, committed)) in pending.into_iter().filter(|_| commit) {
            if self.committed.get(&partition).is_none_or(|(current, _)| *current < number) {
                self.committed.insert(partition, (number, committed));
            }
        }
        true
    }

    /// Returns the commits and deletions since `before`. A commit in a transaction comes with its producer id.
    pub(crate) fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> Vec<(Option<i64>, &'a Partition, Option<&'a Committed>)> {
        let deleted = before.committed.keys().filter(|partition| !self.committed.contains_key(*partition));
        let mut changes: Vec<_> = deleted.map(|partition| (None, partition, None)).collect();
        let pending = self.pending.iter().map(|(producer_id, offsets)| (Some(*producer_id), offsets));
        for (producer_id, offsets) in pending.chain([(None, &self.committed)]) {
            let new = offsets.iter().filter(|(_, (number, _))| *number > before.commits);
            changes.extend(new.map(|(partition, (_, committed))| (producer_id, partition, Some(committed))));
        }
        changes
    }

    pub fn is_pending(&self, topic: &str, partition: i32) -> bool {
        let partition = (topic.to_owned(), partition);
        self.pending.values().any(|offsets| offsets.contains_key(&partition))
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub fn forget(&mut self, topic: &str, partition: i32) {
        self.forget_where(|(other, number)| other == topic && *number == partition);
    }

    pub fn forget_topic(&mut self, topic: &str) {
        self.forget_where(|(other, _)| other == topic);
    }

    fn forget_where(&mut self, which: impl Fn(&Partition) -> bool) {
        self.committed.retain(|partition, _| !which(partition));
        for offsets in self.pending.values_mut() {
            offsets.retain(|partition, _| !which(partition));
        }
    }
}

impl Group {
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`, `ILLEGAL_GENERATION`, `REBALANCE_IN_PROGRESS`.
    pub(super) fn check_commit(&self, committer: Committer<'_>, transactional: bool) -> Result<(), Code> {
        let Committer { member_id, instance_id, generation } = committer;
        if generation < 0 && self.phase == Phase::Empty {
            return Ok(());
        }
        if generation >= 0 || !member_id.is_empty() || instance_id.is_some() {
            self.check_member(member_id, instance_id)?;
            if generation != self.generation {
                return Err(Code::IllegalGeneration);
            }
        } else if !transactional {
            return Err(Code::UnknownMemberId);
        }
        if !transactional && self.phase == Phase::CompletingRebalance {
            return Err(Code::RebalanceInProgress);
        }
        Ok(())
    }

    /// Removes expired offsets, and returns true if none is left. Retention counts from the commit or, for an empty
    /// group that had members, from the time at which it became empty.
    pub(super) fn expire_offsets(&mut self, retention_ms: i64, now_ms: i64) -> bool {
        let empty_since_ms = match (self.protocol_type.is_some(), self.phase) {
            (false, _) => None,
            (true, Phase::Empty) => self.since_ms(),
            (true, Phase::Stable) if self.is_consumer() && self.knows_subscription() => None,
            (true, _) => return false,
        };
        let is_over = |committed: &Committed| match committed.expires_ms {
            Some(expires_ms) => now_ms >= expires_ms,
            None => now_ms - empty_since_ms.unwrap_or(committed.committed_ms) >= retention_ms,
        };
        let offsets = self.offsets.iter();
        let over: BTreeSet<Partition> = offsets
            .filter(|((topic, number), committed)| {
                is_over(committed) && !self.is_subscribed(topic) && !self.offsets.is_pending(topic, *number)
            })
            .map(|(partition, _)| partition.clone())
            .collect();
        self.offsets.committed.retain(|partition, _| !over.contains(partition));
        self.offsets.committed.is_empty() && !self.offsets.has_pending()
    }
}
