//! DP-2: no record appears more often in a mirror than in its source, despite crashes, hangs and stale
//! owners. The source itself can hold duplicates from a non-idempotent producer.
//!
//! The check counts records by content and ignores offsets, so it is independent of DP-1. Aborted records, fillers
//! and substitutes for tombstones do not count. A record that is aborted and then written again counts once.

use std::collections::BTreeMap;

use super::log_scan::{LogCheck, NewBatches};
use crate::checks::checker::{BatchContent, MirrorLog};

/// The number of times that each record was seen in the mirror.
#[derive(Default)]
pub struct NoDuplicates(BTreeMap<u64, usize>);

impl LogCheck for NoDuplicates {
    const ID: &'static str = "DP-2";

    fn check(&mut self, mirror_log: &MirrorLog<'_>, new: &NewBatches) -> Result<(), String> {
        for stored in
            new.batches.iter().filter(|stored| BatchContent::classify(stored) == BatchContent::Records)
        {
            let records = stored.read_records().into_iter().flatten();
            let records = records.filter(|record| {
                !record.is_filler && !record.is_substitute && record.offset >= mirror_log.skipped_to
            });
            for (offset, record) in records.map(|record| (record.offset, record.content_hash)) {
                let count = self.0.entry(record).or_default();
                *count += 1;
                let allowed = mirror_log.source.count(record);
                if *count > allowed {
                    return Err(format!(
                        "record {record:x} appears {count} times up to offset {offset}, at the source \
                         {allowed} times"
                    ));
                }
            }
        }
        Ok(())
    }
}
