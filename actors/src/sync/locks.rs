//! The locks and signals through which a link's syncs, stops and partitions coordinate on this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use data_path::support::partition_locks::PartitionLocks;
use kafka::TopicMetadata;
use kafka::api::fetch::TopicPartition;
use offset_rules::history::Snapshot;
use offset_rules::ledger::Ledger;
use offset_rules::repeats::Repeats;
use offset_rules::share_records::ShareRecords;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, RwLock, Semaphore, watch};
use tokio::time::Instant;

use super::known_rules::{LinkRules, ProbeMemory};
use super::ready_mirrors::ReadyMirrors;

/// The maximum number of partitions that are compared with their source concurrently for adoption. Each
/// comparison holds one fetch response from each log.
pub const CONCURRENT_ADOPTION_CHECKS: usize = 4;
/// The maximum number of last batches of one broker that a large link compares concurrently. They fill one shared
/// fetch, whose response has about 8 MiB at most.
const TAIL_CHECKS_PER_BROKER: usize = 128;

/// The state that the syncs of one link share with its stops and partitions. It outlives a sync's restart.
pub struct SyncLocks {
    pub(crate) partitions: Arc<PartitionLocks>,
    adoption_checks: Semaphore,
    tail_checks: Mutex<BTreeMap<i32, Arc<Semaphore>>>,
    group_sync_error: watch::Sender<Option<String>>,
    /// The last manager epoch whose takeover `commits_in_doubt_until` includes.
    taken_over: Mutex<u64>,
    commit_ledger: Mutex<Ledger>,
    commits_in_doubt_until: Mutex<Option<Instant>>,
    pub(crate) probes: ProbeMemory,
    pub(crate) ready_for_acls: ReadyMirrors,
    pub(crate) authorizers: LinkRules,
    /// Set by a set-up that could not close its mirror to other writers, until their task has looked at it.
    pub(crate) has_open_mirror: AtomicBool,
    /// The remark about the share groups that the last round could not sync. A failover cannot ask the source.
    pub(crate) share_group_remark: Mutex<Option<String>>,
    /// What the share groups would repeat, by the last pass over each mirror.
    pub(crate) share_repeats: Mutex<Repeats>,
    pub(crate) share_records: Mutex<ShareRecords>,
    /// The source's positions at the last round of the offset sync that has listed all groups.
    pub(crate) source_positions: Mutex<Option<Arc<Snapshot>>>,
    /// The offset up to which each mirror partition may follow its source's log start without a delay.
    pub(crate) cleared_starts: Mutex<BTreeMap<TopicPartition, i64>>,
    /// The new topics for which a single replica has not been considered yet.
    pub(crate) created_topics: Mutex<BTreeMap<Arc<str>, CreatedTopic>>,
}

/// A topic that a set-up has created with several replicas.
pub(crate) struct CreatedTopic {
    pub source: TopicMetadata,
    pub topic: TopicMetadata,
}

impl SyncLocks {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            partitions: Arc::default(),
            adoption_checks: Semaphore::new(CONCURRENT_ADOPTION_CHECKS),
            tail_checks: Mutex::default(),
            group_sync_error: watch::Sender::default(),
            taken_over: Mutex::default(),
            commit_ledger: Mutex::default(),
            commits_in_doubt_until: Mutex::default(),
            probes: ProbeMemory::default(),
            ready_for_acls: ReadyMirrors::default(),
            authorizers: LinkRules::default(),
            has_open_mirror: AtomicBool::new(false),
            share_group_remark: Mutex::default(),
            share_repeats: Mutex::default(),
            share_records: Mutex::default(),
            source_positions: Mutex::default(),
            cleared_starts: Mutex::default(),
            created_topics: Mutex::default(),
        })
    }

    /// See [`PartitionLocks::sync_writes`].
    pub fn sync_writes(&self) -> &RwLock<()> {
        self.partitions.sync_writes()
    }

    /// See [`PartitionLocks::config_sync_requests`].
    pub fn config_sync_requests(&self) -> &Notify {
        self.partitions.config_sync_requests()
    }

    /// Returns the reason why the last round of the group offset sync makes promotions wait, if there is one.
    pub fn group_sync_error(&self) -> &watch::Sender<Option<String>> {
        &self.group_sync_error
    }

    /// Returns the record of this node's group commits. The offset sync and the last sync of a promotion share it.
    pub(crate) fn commit_ledger(&self) -> MutexGuard<'_, Ledger> {
        self.commit_ledger.lock()
    }

    /// Notes that a commit of the offset sync may still reach the destination within `wait`.
    pub(crate) fn doubt_commits(&self, wait: Duration) {
        let mut until = self.commits_in_doubt_until.lock();
        *until = (*until).max(Some(Instant::now() + wait));
    }

    /// Notes that a commit of the manager before `epoch` may still reach the destination within `wait`.
    pub(crate) fn take_over(&self, epoch: u64, wait: Duration) {
        self.doubt_commits(wait);
        *self.taken_over.lock() = epoch;
    }

    pub(crate) fn has_commits_in_doubt(&self, link: &catalog::Link) -> bool {
        // A task can see a takeover in the catalog before the reconciler does.
        let manager = link.manager.assignment.as_ref();
        manager.is_some_and(|manager| manager.unclean && manager.epoch > *self.taken_over.lock())
            || self.commits_in_doubt_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Returns the semaphore that limits how many partitions are compared with their source for adoption.
    pub fn adoption_checks(&self) -> &Semaphore {
        &self.adoption_checks
    }

    /// Returns the semaphore that limits how many last batches of a destination broker a large link compares.
    pub(crate) fn tail_checks(&self, broker: i32) -> Arc<Semaphore> {
        let mut brokers = self.tail_checks.lock();
        brokers.entry(broker).or_insert_with(|| Arc::new(Semaphore::new(TAIL_CHECKS_PER_BROKER))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_has_its_own_limit_of_tail_checks() {
        let locks = SyncLocks::new();
        let _permit = locks.tail_checks(1).try_acquire_owned().expect("a permit");
        assert_eq!(locks.tail_checks(1).available_permits(), TAIL_CHECKS_PER_BROKER - 1);
        assert_eq!(locks.tail_checks(2).available_permits(), TAIL_CHECKS_PER_BROKER);
    }
}
