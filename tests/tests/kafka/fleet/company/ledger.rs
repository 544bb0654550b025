//! What the company's clients have done, and so what they expect to find.

use std::collections::{BTreeMap, BTreeSet};

use super::clients::{Log, Record, View};
use super::names::{Name, ORDERS, SHIPPING, is_compacted};
use super::shop::Report;

/// The progress of a group in a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    /// The last acknowledged commit. It is `None` after the group was deleted.
    pub committed: Option<i64>,
    /// The offset that the active cluster has from before the group's deletion, because a move came before its removal.
    pub leftover: Option<i64>,
    /// The group still has to read every record from this offset on.
    pub unread: i64,
    /// The highest value of `unread` since the last check. A failover may miss a later reset.
    pub unread_max: i64,
    /// A check has found an offset of the group in the standby.
    pub is_confirmed: bool,
}

impl Position {
    pub fn read_to(&mut self, offset: i64) {
        self.unread = self.unread.max(offset);
        self.unread_max = self.unread_max.max(offset);
    }
}

#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The acknowledged records of committed writes, by offset.
    pub records: BTreeMap<i64, Record>,
    /// The records below this offset were purged, or need to be in only one cluster.
    pub start: i64,
    /// A check has found the records below this offset in the standby.
    pub confirmed_end: i64,
    pub positions: BTreeMap<Name, Position>,
    /// The offset of the last record that a failback has left only in the active cluster.
    pub last_left_behind: Option<i64>,
}

impl Partition {
    pub fn end(&self) -> i64 {
        self.records.keys().next_back().map_or(0, |last| last + 1).max(self.start)
    }

    pub fn kept(&self) -> impl Iterator<Item = &Record> {
        self.records.range(self.start..).map(|(_, record)| record)
    }

    /// Returns true if the group would skip a record in the standby.
    pub fn needs_history(&self, group: Name) -> bool {
        let committed = self.positions.get(group).and_then(|position| position.committed);
        committed.zip(self.last_left_behind).is_some_and(|(committed, last)| committed <= last)
    }

    /// Returns true if the offset of a deleted group is in the history, which no link can tell from a living group's.
    pub fn has_leftover_in_history(&self, group: Name) -> bool {
        let leftover = self.positions.get(group).and_then(|position| position.leftover);
        leftover.zip(self.last_left_behind).is_some_and(|(leftover, last)| leftover <= last)
    }

    /// Returns true if the group has not read a purged record. A purge just before a failover spares the new active cluster.
    pub fn is_behind_purge(&self, group: Name) -> bool {
        let committed = self.positions.get(group).and_then(|position| position.committed);
        // A failover can also have left the offsets of a deleted group there.
        self.last_left_behind.is_none() && committed.unwrap_or(0) < self.start
    }

    /// Continues with what the other cluster has, and returns the records beyond its end.
    fn continue_in(&mut self, log: &Log) -> Vec<Record> {
        let lost =
            self.kept().filter(|record| !super::judge::holds(log, record)).cloned().collect::<Vec<_>>();
        self.records.retain(|_, record| !lost.contains(record));
        self.records.extend(log.records.clone());
        self.last_left_behind = None;
        for (group, position) in &mut self.positions {
            position.committed = position.committed.and(log.offsets.get(group).copied());
            position.leftover = log.offsets.get(group).copied().filter(|_| position.committed.is_none());
            position.read_to(log.offsets.get(group).copied().unwrap_or(0));
            position.unread = position.unread.min(log.end);
        }
        lost
    }
}

#[derive(Clone, Debug, Default)]
pub struct Topic {
    pub partitions: Vec<Partition>,
    /// A check has found this topic in the standby, and not an earlier topic of its name.
    pub is_confirmed: bool,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// A node was killed, so Lockstep may not know its own last commits.
    pub has_lost_node: bool,
    /// The shop was left behind in an outage, so its last commit may arrive when that cluster is a mirror.
    pub has_abandoned_shop: bool,
    /// The prefix of the topics that have moved ahead of the others. Their access was judged when they moved.
    pub reversed_wave: Option<Name>,
    pub topics: BTreeMap<Name, Topic>,
    /// Records that only one cluster has. They must stay until they are exported, counted or deleted by their owner.
    pub single_copies: Vec<Record>,
    /// The mirrored records of deleted topics. They must stay until the operator acts.
    pub copies_of_deleted: BTreeMap<Name, Vec<Record>>,
    /// Every name that a topic has had.
    pub used_names: BTreeSet<Name>,
    /// The topics that were created under a used name and are not mirrored yet. Each may need one command.
    pub recreated: BTreeSet<Name>,
    /// The topics that a failover has lost as a whole, and that the former source still has.
    pub left_behind: BTreeSet<Name>,
    /// The grants whose revocation has not needed the operator yet.
    pub revoked_grants: BTreeSet<Name>,
    /// The grants that have changed since the last check.
    pub changed_grants: BTreeSet<Name>,
    /// The grants that changed just before the source was lost. Lockstep may learn of them only when it returns.
    pub missed_grants: BTreeSet<Name>,
    /// The groups that were deleted while no link ran. The former source keeps their offsets until the operator resets them.
    pub deleted_without_link: BTreeSet<Name>,
    /// The users that were added since the last move.
    pub new_users: BTreeSet<Name>,
}

impl Ledger {
    pub fn create(&mut self, topic: Name, partitions: i32) {
        if !self.used_names.insert(topic) {
            self.recreated.insert(topic);
        }
        let partitions = (0..partitions).map(|_| Partition::default()).collect();
        self.topics.insert(topic, Topic { partitions, is_confirmed: false });
    }

    pub fn delete(&mut self, name: Name, is_mirrored: bool) {
        self.single_copies.retain(|record| record.topic != name);
        let Some(topic) = self.topics.remove(name) else { return };
        if is_mirrored && topic.is_confirmed {
            let confirmed = topic.partitions.iter().flat_map(|partition| {
                partition.kept().filter(|record| record.offset < partition.confirmed_end).cloned()
            });
            self.copies_of_deleted.insert(name, confirmed.collect());
        }
    }

    pub fn partition(&mut self, topic: &str, partition: i32) -> &mut Partition {
        &mut self.topics.get_mut(topic).expect("the topic exists").partitions[partition as usize]
    }

    pub fn add(&mut self, records: Vec<Record>) {
        for record in records {
            self.partition(&record.topic, record.partition).records.insert(record.offset, record);
        }
    }

    pub fn add_report(&mut self, report: Report) {
        self.add(report.acknowledged);
        for (partition, offset) in report.read {
            self.partition(ORDERS, partition).positions.entry(SHIPPING).or_default().read_to(offset);
        }
        for (partition, offset) in report.committed {
            self.partition(ORDERS, partition).positions.entry(SHIPPING).or_default().committed = Some(offset);
        }
    }

    /// From now on, the records below `end` need to be in only one cluster.
    pub fn leave_history(&mut self, topic: &str, index: usize, end: i64) {
        let Some(partition) = self.topics.get_mut(topic).and_then(|topic| topic.partitions.get_mut(index))
        else {
            return;
        };
        let history = Vec::from_iter(partition.kept().filter(|record| record.offset < end).cloned());
        partition.last_left_behind = history.last().map(|record| record.offset);
        partition.start = partition.start.max(end);
        self.single_copies.extend(history);
    }

    /// Forgets the single copies that compaction may remove at any time, even before an export.
    pub fn forget_superseded_copies(&mut self) {
        let all = self.single_copies.clone();
        self.single_copies.retain(|record| {
            let supersedes = |other: &Record| {
                other.topic == record.topic
                    && other.partition == record.partition
                    && other.key == record.key
                    && other.offset > record.offset
            };
            !(is_compacted(&record.topic) && all.iter().any(supersedes))
        });
    }

    /// Records that a check has found everything in the standby.
    pub fn confirm(&mut self) {
        // A successor that a failover left behind still needs its command when the clients return.
        self.recreated.retain(|topic| !self.topics.contains_key(topic));
        self.changed_grants.clear();
        for topic in self.topics.values_mut() {
            topic.is_confirmed = true;
            for partition in &mut topic.partitions {
                partition.confirmed_end = partition.end();
                for position in
                    partition.positions.values_mut().filter(|position| position.committed.is_some())
                {
                    position.unread_max = position.unread;
                    position.is_confirmed = true;
                }
            }
        }
    }

    /// Lets the clients continue with what they find after a move. They give up a topic that has not arrived.
    pub fn continue_in(&mut self, view: &View) {
        self.copies_of_deleted.clear();
        self.left_behind.clear();
        self.topics.retain(|name, topic| {
            let logs = super::judge::logs_of(view, name, topic);
            for (index, partition) in topic.partitions.iter_mut().enumerate() {
                self.single_copies.extend(partition.continue_in(logs.get(index).unwrap_or(&Log::default())));
            }
            topic.partitions.resize_with(logs.len(), Partition::default);
            // An empty topic may be an earlier one, or a mirror that was never set up.
            if logs.is_empty() || (!topic.is_confirmed && logs.iter().all(|log| log.end == 0)) {
                self.left_behind.insert(name);
            }
            !logs.is_empty()
        });
    }
}
