//! Tells the role of each fetched batch in its transaction.
//!
//! Aborted records are identified as a consumer identifies them (KIP-98), from the list of aborted
//! transactions in a `read_committed` fetch response and the markers in the log.

use bytes::Bytes;

use crate::record::batch::{self, BatchHeader, RawBatch};

/// An aborted transaction, identified by its producer id and its first offset in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    pub producer_id: i64,
    pub first_offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The records belong to no transaction.
    Plain,
    /// The records belong to a transaction that is not listed as aborted.
    Transactional,
    CommitMarker,
    AbortMarker,
    /// The records were aborted, or compaction has emptied the batch.
    Invisible,
}

/// Returns the batches with their roles, up to the first that is truncated or corrupt.
pub fn roles(records: &Bytes, aborted: Vec<AbortedTxn>) -> impl Iterator<Item = (RawBatch, Role)> + use<> {
    let mut transactions = AbortTracker::new(aborted);
    batch::all(records).map(move |batch| {
        let (header, payload) = (batch.header, batch.payload());
        let role = if transactions.advance(&header, &payload) || header.record_count == 0 {
            Role::Invisible
        } else if header.is_control() {
            if is_abort(&payload) { Role::AbortMarker } else { Role::CommitMarker }
        } else if header.is_transactional() {
            Role::Transactional
        } else {
            Role::Plain
        };
        (batch, role)
    })
}

/// Tracks which batches belong to aborted transactions while the log is read in order.
pub(super) struct AbortTracker {
    /// The aborted transactions that have not started yet, sorted by descending first offset.
    upcoming: Vec<AbortedTxn>,
    /// The ids of the producers whose open transaction will be aborted.
    open: Vec<i64>,
}

impl AbortTracker {
    pub fn new(mut aborted: Vec<AbortedTxn>) -> Self {
        aborted.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
        Self { upcoming: aborted, open: Vec::new() }
    }

    /// Processes the next batch of the log and returns true if its records were aborted.
    #[inline]
    pub fn advance(&mut self, header: &BatchHeader, payload: &[u8]) -> bool {
        while let Some(started) = self.upcoming.pop_if(|next| next.first_offset <= header.last_offset()) {
            // One abort marker ends a transaction, even if the broker has listed it twice.
            if !self.open.contains(&started.producer_id) {
                self.open.push(started.producer_id);
            }
        }
        let open = self.open.iter().position(|id| *id == header.producer_id);
        match open {
            Some(index) if header.is_control() => {
                if is_abort(payload) {
                    self.open.swap_remove(index);
                }
                false
            }
            Some(_) => header.is_transactional(),
            None => false,
        }
    }
}

/// Returns true if the payload of a control batch is an abort marker. Control batches are never compressed.
///
/// The record starts with its length, attributes, timestamp delta, offset delta and key length. The key has a
/// version and a type of two bytes each, and type 0 is an abort (`ControlRecordType`).
fn is_abort(payload: &[u8]) -> bool {
    const ABORT: [u8; 2] = [0, 0];
    let mut rest = payload;
    let after_length = skip_varint(&mut rest).and_then(|_| rest.split_first());
    let Some((_attributes, after)) = after_length else { return false };
    rest = after;
    let key = (0..3).try_for_each(|_| skip_varint(&mut rest));
    key.is_some() && rest.get(2..4) == Some(&ABORT)
}

fn skip_varint(bytes: &mut &[u8]) -> Option<()> {
    let end = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    *bytes = &bytes[end + 1..];
    Some(())
}
