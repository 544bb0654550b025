//! What each transaction of the exactly-once application has read and written, as its producer saw it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

/// The transactions whose commit was requested and has not failed.
pub type Journal = BTreeMap<TransactionName, Transaction>;
pub type SharedJournal = Arc<Mutex<Journal>>;

/// The number of a producer, and the number of one of its transactions.
pub type TransactionName = (u64, u64);

/// A topic of the application and one of its partitions.
pub type Place = (&'static str, i32);

#[derive(Clone, Debug, Default)]
pub struct Transaction {
    pub reads: Vec<Read>,
    pub writes: Vec<Write>,
    /// The time at which the producer learned that the transaction was committed.
    pub committed_ms: Option<i64>,
}

/// The input of one task. The transaction commits the end of `offsets` for the group.
#[derive(Clone, Debug)]
pub struct Read {
    pub group: &'static str,
    pub place: Place,
    pub offsets: Range<i64>,
}

/// One record.
#[derive(Clone, Debug)]
pub struct Write {
    pub place: Place,
    pub offset: i64,
    pub key: Vec<u8>,
}
