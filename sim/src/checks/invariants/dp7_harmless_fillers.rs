//! DP-7: the fillers of `gap.fill=cleaner` delete no key, wherever the mirror stops, and the first cleaning can remove
//! them.
//!
//! Each filler is a tombstone. Either the next record of its batch has the same key, or the batch holds only expired
//! tombstones with the reserved key.

use super::log_scan::{LogCheck, NewBatches};
use crate::checks::checker::MirrorLog;
use crate::model::batches::{HOLE_KEY, StoredBatch};

#[derive(Default)]
pub struct FillersAreHarmless;

impl LogCheck for FillersAreHarmless {
    const ID: &'static str = "DP-7";

    fn check(&mut self, mirror_log: &MirrorLog<'_>, new: &NewBatches) -> Result<(), String> {
        if !mirror_log.fill_method.uses_cleaner() {
            return Ok(());
        }
        new.batches.iter().filter(|stored| !mirror_log.may_be_prefix(stored)).try_for_each(check_batch)
    }
}

fn check_batch(stored: &StoredBatch) -> Result<(), String> {
    let records = stored.decompressed().and_then(|plain| plain.read_records());
    let records =
        records.ok_or_else(|| format!("the batch at offset {} is unreadable", stored.base_offset))?;
    let mut allowed_key = stored.has_expired_tombstones().then_some(HOLE_KEY);
    for record in records.iter().rev() {
        let (offset, key) = (record.offset, record.key.as_deref());
        if !record.is_filler {
            if stored.has_expired_tombstones() {
                return Err(format!("the record at offset {offset} is in a batch of expired tombstones"));
            }
            allowed_key = key;
        } else if !record.is_tombstone {
            return Err(format!("the filler at offset {offset} has a value"));
        } else if key.is_none() || key != allowed_key {
            return Err(format!(
                "the filler at offset {offset} deletes key {key:x?}, and its batch does not restore it"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use test_client::batch::{self, BatchIdentity, Record};

    use super::*;

    fn record(key: &[u8]) -> Record {
        Record { timestamp_ms: 0, key: Some(key.to_vec()), value: Some(vec![1]), headers: Vec::new() }
    }

    fn filler(key: &[u8]) -> Record {
        Record { value: None, headers: vec![("__lockstep.filler".to_owned(), Vec::new())], ..record(key) }
    }

    fn passes(attributes: i16, records: &[Record]) -> bool {
        let bytes = batch::write_with(attributes, records, BatchIdentity::NONE);
        check_batch(&StoredBatch::read(&bytes).expect("the input is complete").0).is_ok()
    }

    #[test]
    fn keyed_filler_needs_its_record_in_the_same_batch() {
        assert!(passes(0, &[record(b"a"), filler(b"b"), filler(b"b"), record(b"b")]));
        assert!(!passes(0, &[record(b"a"), filler(b"a")]));
        assert!(!passes(0, &[filler(b"a"), record(b"b")]));
        assert!(!passes(0, &[Record { value: Some(vec![]), ..filler(b"a") }, record(b"a")]));
    }

    #[test]
    fn only_the_reserved_key_has_a_delete_horizon() {
        assert!(passes(0x40, &[filler(HOLE_KEY), filler(HOLE_KEY)]));
        assert!(!passes(0, &[filler(HOLE_KEY)]));
        assert!(!passes(0x40, &[filler(b"a")]));
        assert!(!passes(0x40, &[filler(b"a"), record(b"a")]));
    }
}
