//! The transaction coordinators of all brokers, as one value (KIP-98, KIP-360). It holds the state of each
//! transactional id and runs Kafka's checks in Kafka's order (`TransactionCoordinator`, before the second
//! part of KIP-890). Like the transaction log, it survives broker restarts.
//!
//! Ending a transaction only prepares the commit or abort, and [`markers`] writes the markers later. This
//! module never changes a partition.

mod markers;
mod producer_ids;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError as Code;

pub use markers::CoordinatorTimers;

use markers::Markers;
use producer_ids::ProducerIds;

/// Topic and partition.
pub type Key = (String, i32);

const NO_EPOCH: i16 = -1;
/// The highest epoch that a client gets. The next epoch is reserved for fencing.
const EPOCH_MAX: i16 = i16::MAX - 1;
const NO_START: i64 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

impl Status {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Returns the state's name in Kafka's responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The coordinator's state of one transactional id.
#[derive(Debug, Clone)]
pub struct Transaction {
    pub producer_id: i64,
    /// The producer id before the last rotation.
    previous_producer_id: i64,
    pub producer_epoch: i16,
    /// The epoch before the last bump, which identifies a retried request, or -1 (KIP-360).
    last_epoch: i16,
    pub timeout_ms: i32,
    pub status: Status,
    /// The transaction's partitions. Once it is prepared, only those that still need a marker remain.
    pub partitions: BTreeSet<Key>,
    pub started_ms: i64,
    updated_ms: i64,
    /// Rises when another broker becomes the coordinator.
    coordinator_epoch: i32,
    /// The progress of the markers while the transaction is prepared.
    markers: Option<Markers>,
}

/// The current time, and the time at which markers are due for a transaction that ends now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TxnTimes {
    pub now_ms: i64,
    pub markers_due_ms: i64,
}

/// A producer id with its epoch.
pub(crate) type ProducerEpoch = (i64, i16);

#[derive(Debug, Default)]
pub struct Transactions {
    known: BTreeMap<String, Transaction>,
    /// The transactional ids that still have markers to write.
    ending: BTreeSet<String>,
    ids: ProducerIds,
    frozen: bool,
    /// The transactional ids whose epoch rises at the end of each transaction.
    bumping: BTreeSet<String>,
    /// The longest pause between two steps of a coordinator that scatters its markers.
    scatter_ms: Option<u32>,
}

impl Transactions {
    pub fn get(&self, transactional_id: &str) -> Option<&Transaction> {
        self.known.get(transactional_id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        self.known.iter().map(|(id, transaction)| (id.as_str(), transaction))
    }

    /// Allocates an unused producer id from the block that `broker` holds.
    pub(crate) fn fresh_producer_id(&mut self, broker: i32) -> i64 {
        self.ids.next(broker)
    }

    /// Handles InitProducerId. `expected` is the id and epoch of a producer that recovers from an error (KIP-360).
    ///
    /// # Errors
    /// Returns `PRODUCER_FENCED`, or `CONCURRENT_TRANSACTIONS` while the previous transaction is ending, even if this
    /// call aborted it.
    pub(crate) fn init(
        &mut self,
        broker: i32,
        id: &str,
        timeout_ms: i32,
        expected: Option<ProducerEpoch>,
        at: TxnTimes,
    ) -> Result<ProducerEpoch, Code> {
        let Self { known, ids, ending, .. } = self;
        let transaction = known
            .entry(id.to_owned())
            .or_insert_with(|| Transaction::new(ids.next(broker), timeout_ms, at.now_ms));
        if expected.is_some_and(|expected| !transaction.matches_producer(expected)) {
            return Err(Code::ProducerFenced);
        }
        match transaction.status {
            Status::PrepareCommit | Status::PrepareAbort => return Err(Code::ConcurrentTransactions),
            Status::Ongoing => {
                transaction.fence(at);
                ending.insert(id.to_owned());
                return Err(Code::ConcurrentTransactions);
            }
            Status::Empty | Status::CompleteCommit | Status::CompleteAbort => {}
        }
        let exhausted = transaction.producer_epoch >= EPOCH_MAX;
        if exhausted && expected.is_none_or(|(_, epoch)| epoch == transaction.producer_epoch) {
            let last = if expected.is_some() { transaction.producer_epoch } else { NO_EPOCH };
            transaction.begin(ids.next(broker), 0, last);
        } else if exhausted {
            return Err(Code::UnknownServerError);
        } else {
            let (epoch, last) = transaction.next_epoch(expected.map(|(_, epoch)| epoch))?;
            transaction.begin(transaction.producer_id, epoch, last);
        }
        transaction.timeout_ms = timeout_ms;
        transaction.updated_ms = at.now_ms;
        Ok((transaction.producer_id, transaction.producer_epoch))
    }

    /// AddPartitionsToTxn and AddOffsetsToTxn.
    ///
    /// # Errors
    /// `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED`, `CONCURRENT_TRANSACTIONS`.
    pub(crate) fn add(
        &mut self,
        id: &str,
        producer: ProducerEpoch,
        partitions: BTreeSet<Key>,
        now_ms: i64,
    ) -> Result<(), Code> {
        let transaction = self.claimed(id, producer)?;
        if transaction.status.is_prepared() {
            return Err(Code::ConcurrentTransactions);
        }
        if transaction.status != Status::Ongoing {
            transaction.started_ms = now_ms;
            transaction.partitions.clear();
        } else if partitions.is_subset(&transaction.partitions) {
            return Ok(());
        }
        transaction.status = Status::Ongoing;
        transaction.partitions.extend(partitions);
        transaction.updated_ms = now_ms;
        Ok(())
    }

    /// Verifies that a partition is in the ongoing transaction. A leader requests this before the first append.
    ///
    /// # Errors
    /// Returns `TRANSACTION_ABORTABLE` if the partition is not in the transaction. The other errors are
    /// `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED` and `CONCURRENT_TRANSACTIONS`.
    pub(crate) fn verify(&self, id: &str, producer: ProducerEpoch, key: &Key) -> Result<(), Code> {
        let transaction = self.known.get(id).ok_or(Code::InvalidProducerIdMapping)?;
        transaction.check(producer)?;
        if transaction.status.is_prepared() {
            return Err(Code::ConcurrentTransactions);
        }
        if transaction.partitions.contains(key) { Ok(()) } else { Err(Code::TransactionAbortable) }
    }

    /// EndTxn.
    ///
    /// # Errors
    /// `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED`, `CONCURRENT_TRANSACTIONS`, `INVALID_TXN_STATE`.
    pub(crate) fn end(
        &mut self,
        id: &str,
        producer: ProducerEpoch,
        commit: bool,
        at: TxnTimes,
    ) -> Result<(), Code> {
        let bump = i16::from(self.bumping.contains(id));
        let transaction = self.claimed(id, producer)?;
        match (transaction.status, commit) {
            (Status::Ongoing, _) => {
                transaction.producer_epoch = transaction.producer_epoch.saturating_add(bump);
                transaction.prepare(commit, at);
                self.ending.insert(id.to_owned());
                Ok(())
            }
            (Status::CompleteCommit, true) | (Status::CompleteAbort, false) => Ok(()),
            (Status::PrepareCommit, true) | (Status::PrepareAbort, false) => {
                Err(Code::ConcurrentTransactions)
            }
            _ => Err(Code::InvalidTxnState),
        }
    }

    /// Aborts the transactions that have exceeded their timeout, and fences their producers.
    fn time_out(&mut self, at: TxnTimes) {
        for (id, transaction) in &mut self.known {
            let until_ms = transaction.started_ms + i64::from(transaction.timeout_ms);
            if transaction.status == Status::Ongoing && until_ms < at.now_ms {
                transaction.fence(at);
                self.ending.insert(id.clone());
            }
        }
    }

    /// Removes the transactional ids that have been idle for `expiration_ms`.
    fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.known.retain(|_, transaction| {
            let idle = !transaction.status.is_prepared() && transaction.status != Status::Ongoing;
            !(idle && transaction.updated_ms <= now_ms - expiration_ms)
        });
    }

    fn claimed(&mut self, id: &str, producer: ProducerEpoch) -> Result<&mut Transaction, Code> {
        let transaction = self.known.get_mut(id).ok_or(Code::InvalidProducerIdMapping)?;
        transaction.check(producer)?;
        Ok(transaction)
    }
}

impl Transaction {
    fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer_id,
            previous_producer_id: -1,
            producer_epoch: NO_EPOCH,
            last_epoch: NO_EPOCH,
            timeout_ms,
            status: Status::Empty,
            partitions: BTreeSet::new(),
            started_ms: NO_START,
            updated_ms: now_ms,
            coordinator_epoch: 0,
            markers: None,
        }
    }

    fn check(&self, (producer_id, epoch): ProducerEpoch) -> Result<(), Code> {
        if self.producer_id != producer_id {
            return Err(Code::InvalidProducerIdMapping);
        }
        if self.producer_epoch != epoch { Err(Code::ProducerFenced) } else { Ok(()) }
    }

    /// Returns true if the producer id may belong to this transactional id. The epoch is validated later.
    fn matches_producer(&self, (producer_id, epoch): ProducerEpoch) -> bool {
        self.producer_epoch == NO_EPOCH
            || producer_id == self.producer_id
            || (producer_id == self.previous_producer_id && epoch >= EPOCH_MAX)
    }

    /// Returns the producer's new epoch and its previous epoch.
    fn next_epoch(&self, expected: Option<i16>) -> Result<(i16, i16), Code> {
        let current = self.producer_epoch;
        match expected {
            None => Ok((current + 1, NO_EPOCH)),
            Some(expected) if current == NO_EPOCH || expected == current => Ok((current + 1, current)),
            // The producer retries a request whose response was lost.
            Some(expected) if expected == self.last_epoch => Ok((current, self.last_epoch)),
            Some(_) => Err(Code::ProducerFenced),
        }
    }

    fn begin(&mut self, producer_id: i64, epoch: i16, last_epoch: i16) {
        self.previous_producer_id = self.producer_id;
        self.producer_id = producer_id;
        self.producer_epoch = epoch;
        self.last_epoch = last_epoch;
        self.status = Status::Empty;
        self.partitions.clear();
        self.started_ms = NO_START;
    }

    /// Aborts with an epoch that no client has.
    fn fence(&mut self, at: TxnTimes) {
        self.last_epoch = self.producer_epoch;
        self.producer_epoch = self.producer_epoch.saturating_add(1);
        self.prepare(false, at);
    }

    fn prepare(&mut self, commit: bool, at: TxnTimes) {
        self.status = if commit { Status::PrepareCommit } else { Status::PrepareAbort };
        self.updated_ms = at.now_ms;
        self.markers = Some(Markers::new(self.partitions.clone(), at.markers_due_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: TxnTimes = TxnTimes { now_ms: 1_000, markers_due_ms: 1_005 };

    fn one() -> BTreeSet<Key> {
        BTreeSet::from([("orders".to_owned(), 0)])
    }

    #[test]
    fn a_producer_gets_the_same_id_with_the_next_epoch() {
        let mut transactions = Transactions::default();
        let (id, epoch) = transactions.init(1, "tx", 1_000, None, AT).unwrap();
        assert_eq!(epoch, 0);
        assert_eq!(transactions.init(1, "tx", 1_000, None, AT), Ok((id, 1)));
        assert_ne!(transactions.init(1, "other", 1_000, None, AT).unwrap().0, id);
    }

    #[test]
    fn an_exhausted_epoch_gives_a_new_producer_id() {
        let mut transactions = Transactions::default();
        let (id, _) = transactions.init(1, "tx", 1_000, None, AT).unwrap();
        transactions.known.get_mut("tx").unwrap().producer_epoch = EPOCH_MAX;
        let (rotated, epoch) = transactions.init(1, "tx", 1_000, Some((id, EPOCH_MAX)), AT).unwrap();
        assert_eq!((rotated != id, epoch), (true, 0));
        // The producer repeats the request, as it does after a lost response.
        assert_eq!(transactions.init(1, "tx", 1_000, Some((id, EPOCH_MAX)), AT), Ok((rotated, 0)));
    }

    #[test]
    fn reinitializing_producer_is_accepted_with_its_current_or_previous_epoch() {
        let mut transactions = Transactions::default();
        let (id, _) = transactions.init(1, "tx", 1_000, None, AT).unwrap();
        assert_eq!(transactions.init(1, "tx", 1_000, Some((id, 0)), AT), Ok((id, 1)));
        assert_eq!(transactions.init(1, "tx", 1_000, Some((id, 0)), AT), Ok((id, 1)));
        assert_eq!(transactions.init(1, "tx", 1_000, Some((id, 1)), AT), Ok((id, 2)));
        assert_eq!(transactions.init(1, "tx", 1_000, Some((id, 0)), AT), Err(Code::ProducerFenced));
        assert_eq!(transactions.init(1, "tx", 1_000, Some((id + 1, 2)), AT), Err(Code::ProducerFenced));
    }

    #[test]
    fn an_open_transaction_is_aborted_before_its_id_is_given_again() {
        let mut transactions = Transactions::default();
        let producer = transactions.init(1, "tx", 1_000, None, AT).unwrap();
        transactions.add("tx", producer, one(), 0).unwrap();
        assert_eq!(transactions.init(1, "tx", 1_000, None, AT), Err(Code::ConcurrentTransactions));
        let fenced = transactions.get("tx").unwrap();
        assert_eq!((fenced.status, fenced.producer_epoch), (Status::PrepareAbort, producer.1 + 1));
        assert_eq!(transactions.end("tx", producer, true, AT), Err(Code::ProducerFenced));
    }

    #[test]
    fn transaction_ends_once_with_the_requested_result() {
        let mut transactions = Transactions::default();
        let producer = transactions.init(1, "tx", 1_000, None, AT).unwrap();
        assert_eq!(transactions.end("tx", producer, true, AT), Err(Code::InvalidTxnState));
        transactions.add("tx", producer, one(), 0).unwrap();
        assert_eq!(transactions.verify("tx", producer, &("orders".to_owned(), 0)), Ok(()));
        let other = ("orders".to_owned(), 1);
        assert_eq!(transactions.verify("tx", producer, &other), Err(Code::TransactionAbortable));
        assert_eq!(transactions.end("tx", producer, true, AT), Ok(()));
        assert_eq!(transactions.end("tx", producer, true, AT), Err(Code::ConcurrentTransactions));
        assert_eq!(transactions.end("tx", producer, false, AT), Err(Code::InvalidTxnState));
        assert_eq!(transactions.add("tx", producer, one(), 0), Err(Code::ConcurrentTransactions));
    }
}
