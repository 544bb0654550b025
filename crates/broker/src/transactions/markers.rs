//! The background work of transaction coordinators: writing markers, aborting timed-out transactions and
//! expiring transactional ids. This module also injects coordinator faults.

use std::collections::{BTreeMap, BTreeSet};

use super::{Key, Status, Transaction, TxnTimes};
use crate::coordinator_logs::{OFFSETS_TOPIC, log_partition};
use crate::log::Marker;
use crate::state::State;

/// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
const TIMEOUT_CHECK_MS: i64 = 10_000;
/// `transaction.remove.expired.transaction.cleanup.interval.ms`.
const EXPIRATION_CHECK_MS: i64 = 3_600_000;
/// The delay before a marker is sent again after a retriable error (`retry.backoff.ms`).
const MARKER_RETRY_MS: i64 = 100;
/// A coordinator that scatters its markers postpones one in this many steps.
const POSTPONED_ONE_IN: u64 = 2;
/// It also repeats one in this many markers.
const REPEATED_ONE_IN: u64 = 12;

/// The markers of one transaction that ends.
#[derive(Debug, Clone)]
pub struct Markers {
    /// All partitions of the transaction, as the transaction log records them.
    all_partitions: BTreeSet<Key>,
    due_ms: i64,
    /// The markers that are written but not yet replicated.
    sent: BTreeMap<Key, SentMarker>,
    /// True if a leader rejected a marker with a fatal error. The transaction then stays prepared until another broker
    /// becomes the coordinator.
    stuck: bool,
}

#[derive(Debug, Clone, Copy)]
struct SentMarker {
    leader_epoch: i32,
    end: i64,
}

enum Progress {
    Done,
    Pending,
    Refused,
}

impl Markers {
    pub fn new(every: BTreeSet<Key>, due_ms: i64) -> Self {
        Self { all_partitions: every, due_ms, sent: BTreeMap::new(), stuck: false }
    }
}

impl Transaction {
    /// Returns the partitions that the transaction log lists for the current state.
    pub(crate) fn logged_partitions(&self) -> &BTreeSet<Key> {
        self.markers.as_ref().map_or(&self.partitions, |markers| &markers.all_partitions)
    }
}

/// The times of the coordinators' next periodic checks.
#[derive(Debug, Clone, Copy)]
pub struct CoordinatorTimers {
    timeout_check_ms: i64,
    expiration_check_ms: i64,
}

impl CoordinatorTimers {
    pub fn new(now_ms: i64) -> Self {
        Self {
            timeout_check_ms: now_ms + TIMEOUT_CHECK_MS,
            expiration_check_ms: now_ms + EXPIRATION_CHECK_MS,
        }
    }
}

impl State {
    pub(crate) fn txn_times(&self) -> TxnTimes {
        TxnTimes { now_ms: self.now_ms, markers_due_ms: self.now_ms + self.settings.marker_delay_ms }
    }

    /// Suspends or resumes the coordinators' background work. Frozen coordinators still respond, but they write no
    /// markers, abort nothing and expire nothing. An ended transaction stays prepared, so InitProducerId must retry.
    pub fn freeze_coordinators(&mut self, frozen: bool) {
        self.transactions.frozen = frozen;
        self.changed();
    }

    /// Makes the coordinators write the markers of a transaction in random steps, up to `step_max_ms` apart. They repeat
    /// some markers, and may complete the transaction some steps after its last marker.
    pub fn scatter_markers(&mut self, step_max_ms: u32) {
        self.transactions.scatter_ms = Some(step_max_ms.max(1));
    }

    /// Gives a transactional id the logs of transaction version 2: each prepared state and its markers have the next
    /// epoch. The producer must continue with that epoch, which no response names.
    pub fn bump_epoch_at_each_end(&mut self, id: &str) {
        self.transactions.bumping.insert(id.to_owned());
    }

    /// Returns true once in `one_in` calls while markers are scattered.
    fn scatters(&mut self, one_in: u64) -> bool {
        self.transactions.scatter_ms.is_some() && self.random().is_multiple_of(one_in)
    }

    /// Expires a transactional id now. The next InitProducerId returns another producer id and does not fence the old
    /// producer. Returns false if the id is unknown or in use.
    pub fn expire_transactional_id(&mut self, id: &str) -> bool {
        let idle = self.transactions.get(id).is_some_and(|transaction| {
            !transaction.status.is_prepared() && transaction.status != Status::Ongoing
        });
        if idle {
            self.transactions.known.remove(id);
        }
        idle
    }

    pub(crate) fn run_coordinators(&mut self) {
        if self.transactions.frozen {
            return;
        }
        let now_ms = self.now_ms;
        if now_ms >= self.coordinator_timers.timeout_check_ms {
            self.coordinator_timers.timeout_check_ms = now_ms + TIMEOUT_CHECK_MS;
            let at = self.txn_times();
            self.transactions.time_out(at);
            self.write_coordinator_logs();
        }
        if now_ms >= self.coordinator_timers.expiration_check_ms {
            self.coordinator_timers.expiration_check_ms = now_ms + EXPIRATION_CHECK_MS;
            self.transactions.expire(now_ms, self.settings.transactional_id_expiration_ms);
        }
        let due: Vec<String> = self.transactions.due(now_ms).map(str::to_owned).collect();
        for id in due {
            if self.coordinator(&id).is_none() {
                continue;
            }
            if let Some(mut transaction) = self.transactions.known.remove(&id) {
                self.write_markers(&mut transaction);
                if transaction.markers.is_none() {
                    self.transactions.ending.remove(&id);
                }
                self.transactions.known.insert(id, transaction);
                self.write_coordinator_logs();
                self.changed();
            }
        }
    }

    pub(crate) fn next_coordinator_timer_ms(&self) -> i64 {
        if self.transactions.frozen {
            return i64::MAX;
        }
        let CoordinatorTimers { timeout_check_ms, expiration_check_ms } = self.coordinator_timers;
        let markers = self.transactions.ending().map(|(_, markers)| markers.due_ms).min();
        // Without a broker there is no coordinator.
        let markers = markers.filter(|_| !self.live().is_empty());
        timeout_check_ms.min(expiration_check_ms).min(markers.unwrap_or(i64::MAX))
    }

    /// Returns the coordinator of each transactional id.
    pub(crate) fn transaction_coordinators(&self) -> BTreeMap<String, Option<i32>> {
        self.transactions.iter().map(|(id, _)| (id.to_owned(), self.coordinator(id))).collect()
    }

    /// Hands over the transactional ids whose coordinator differs from the one in `before`. The new coordinator sends
    /// all markers of a prepared transaction again, including those that were already written.
    pub(crate) fn hand_transactions_over(&mut self, before: BTreeMap<String, Option<i32>>) {
        let due_ms = self.txn_times().markers_due_ms;
        for (id, coordinator) in before {
            if self.coordinator(&id) == coordinator {
                continue;
            }
            let Some(transaction) = self.transactions.known.get_mut(&id) else { continue };
            transaction.coordinator_epoch += 1;
            if let Some(markers) = &mut transaction.markers {
                *markers = Markers::new(std::mem::take(&mut markers.all_partitions), due_ms);
                transaction.partitions = markers.all_partitions.clone();
            }
        }
    }

    fn write_markers(&mut self, transaction: &mut Transaction) {
        let Some(mut markers) = transaction.markers.take() else { return };
        let commit = transaction.status == Status::PrepareCommit;
        for key in transaction.partitions.clone() {
            if self.scatters(POSTPONED_ONE_IN) {
                continue;
            }
            let progress = match key.0 == OFFSETS_TOPIC {
                true => self.end_offsets(transaction, &mut markers, &key, commit),
                false => self.write_marker(transaction, &mut markers, &key, commit),
            };
            match progress {
                Progress::Done if self.scatters(REPEATED_ONE_IN) => drop(markers.sent.remove(&key)),
                Progress::Done => drop(transaction.partitions.remove(&key)),
                Progress::Pending => {}
                Progress::Refused => markers.stuck = true,
            }
        }
        if transaction.partitions.is_empty() && !self.scatters(POSTPONED_ONE_IN) {
            transaction.status = if commit { Status::CompleteCommit } else { Status::CompleteAbort };
            transaction.updated_ms = self.now_ms;
        } else {
            let pause_ms = match self.transactions.scatter_ms {
                Some(max_ms) => 1 + (self.random() % u64::from(max_ms)) as i64,
                None => MARKER_RETRY_MS,
            };
            markers.due_ms = self.now_ms + pause_ms;
            transaction.markers = Some(markers);
        }
    }

    fn write_marker(
        &mut self,
        transaction: &Transaction,
        markers: &mut Markers,
        key: &Key,
        commit: bool,
    ) -> Progress {
        let (now_ms, copies) = (self.now_ms, self.settings.marker_copies);
        let Some(topic) = self.topics.get_mut(&key.0) else { return Progress::Done };
        let rules = topic.configs.rules();
        let partition = usize::try_from(key.1).ok().and_then(|index| topic.partitions.get_mut(index));
        let Some(partition) = partition else { return Progress::Done };
        if partition.leader.is_none()
            || partition.in_sync.len() < topic.configs.in_sync_min(partition.replicas.len())
        {
            return Progress::Pending;
        }
        let leader_epoch = partition.leader_epoch;
        let written = markers.sent.get(key).filter(|sent| sent.leader_epoch == leader_epoch);
        let end = match written {
            Some(sent) => sent.end,
            None => {
                let marker = Marker {
                    producer_id: transaction.producer_id,
                    producer_epoch: transaction.producer_epoch,
                    commit,
                    coordinator_epoch: transaction.coordinator_epoch,
                };
                for _ in 0..copies {
                    let high_watermark = partition.high_watermark();
                    let appended =
                        partition.log.append_marker(marker, &rules, leader_epoch, now_ms, high_watermark);
                    if appended.is_err() {
                        return Progress::Refused;
                    }
                }
                let end = partition.log.end();
                markers.sent.insert(key.clone(), SentMarker { leader_epoch, end });
                end
            }
        };
        if partition.high_watermark() >= end { Progress::Done } else { Progress::Pending }
    }

    /// Commits or discards the producer's pending offsets. Without an offsets topic, it does so in all groups at once.
    fn end_offsets(
        &mut self,
        transaction: &Transaction,
        markers: &mut Markers,
        key: &Key,
        commit: bool,
    ) -> Progress {
        if self.coordinator_logs.is_none() {
            self.groups.end_transaction(transaction.producer_id, commit);
            return Progress::Done;
        }
        let progress = self.write_marker(transaction, markers, key, commit);
        if matches!(progress, Progress::Done) {
            self.groups.end_transaction_in(
                |group| log_partition(group) == key.1,
                transaction.producer_id,
                commit,
            );
        }
        progress
    }
}

impl super::Transactions {
    fn ending(&self) -> impl Iterator<Item = (&str, &Markers)> {
        let markers =
            |id: &String| Some((self.known.get_key_value(id)?.0.as_str(), self.known[id].markers.as_ref()?));
        self.ending.iter().filter_map(markers).filter(|(_, markers)| !markers.stuck)
    }

    fn due(&self, now_ms: i64) -> impl Iterator<Item = &str> {
        self.ending().filter(move |(_, markers)| markers.due_ms <= now_ms).map(|(id, _)| id)
    }

    /// A broker that stops loses its block of producer ids.
    pub(crate) fn lose_ids(&mut self, broker: i32) {
        self.ids.lose(broker);
    }
}
