//! Checks for a mirror with `gap.fill=cleaner`, before and after the destination has removed its fillers. Each
//! key must occur only once in a source partition.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::poll_until;
use crate::verify::compare::{self, FILLER_HEADER, Side};
use crate::verify::image::{LogImage, check_same_records, read_both};
use crate::verify::wire::{RawReader, RawRecord};

/// The key of fillers that do not share a batch with the next record.
const HOLE_KEY: &[u8] = b"__lockstep.hole";
/// The approximate number of lookups by time in each partition.
const LOOKUPS: usize = 50;
const CLEANED_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);

fn is_filler(record: &RawRecord) -> bool {
    record.headers.iter().any(|(name, _)| name == FILLER_HEADER)
}

/// Returns the partition and offset of the first filler that `reader` finds.
pub fn first_filler(reader: &mut RawReader, topic: &str) -> Result<Option<(i32, i64)>> {
    for (partition, (start, end)) in reader.ends(topic)? {
        for batch in reader.batches(topic, partition, start..end) {
            let batch = batch?;
            if batch.record_count > 0
                && let Some(filler) = batch.records()?.into_iter().find(is_filler)
            {
                return Ok(Some((partition, filler.offset)));
            }
        }
    }
    Ok(None)
}

/// Waits until no partition leader holds a filler.
pub fn wait_leaders_cleaned(mirror: &Side) -> Result<()> {
    let mut last = Ok(None);
    let cleaned = poll_until(CLEANED_LIMIT, POLL, || {
        last =
            RawReader::new(&mirror.bootstrap).and_then(|mut reader| first_filler(&mut reader, &mirror.topic));
        matches!(last, Ok(None)).then_some(())
    });
    cleaned.with_context(|| format!("{} has a filler after {CLEANED_LIMIT:?}: {last:?}", mirror.topic))
}

/// Checks that no filler can delete a key. It must have the reserved key, or the key and timestamp of the next
/// record in its own batch.
pub fn check_fillers(mirror: &LogImage) -> Result<()> {
    for batch in &mirror.batches {
        let mut next = None;
        for record in batch.records()?.into_iter().rev() {
            if !is_filler(&record) {
                next = Some(record);
                continue;
            }
            ensure!(record.value.is_none() && record.headers.len() == 1, "more than a filler: {record:?}");
            let is_replaced = next
                .as_ref()
                .is_some_and(|next| next.key == record.key && next.timestamp_ms == record.timestamp_ms);
            ensure!(is_replaced || record.key.as_deref() == Some(HOLE_KEY), "{record:?} precedes {next:?}");
        }
    }
    Ok(())
}

/// Checks that the partition leaders have exactly the source's records and no markers, for both readers and
/// for lookups by time.
pub fn check_cleaned(source: &Side, mirror: &Side) -> Result<()> {
    for (original, copy) in read_both(source, mirror)? {
        let place = || format!("{}-{}", mirror.topic, copy.partition);
        ensure!(original.gaps().len() > 1, "{}: the source has no holes to fill", place());
        ensure!(original.end == copy.end, "{} ends at {}, not at {}", place(), copy.end, original.end);
        ensure!(copy.markers.is_empty(), "{} has markers at {:?}", place(), copy.markers.keys());
        check_same_records(&original, &copy).with_context(place)?;
        check_lookups(source, mirror, &original).with_context(place)?;
    }
    compare::records(source, mirror).map(drop)
}

/// Looks up times of records and times inside holes. The source may return one of its markers or aborted
/// records, and the mirror must then return the first record that is new enough.
fn check_lookups(source: &Side, mirror: &Side, original: &LogImage) -> Result<()> {
    let (mut at_source, mut at_mirror) =
        (RawReader::new(&source.bootstrap)?, RawReader::new(&mirror.bootstrap)?);
    let sample = original.records.values().rev().step_by(original.records.len() / LOOKUPS + 1);
    for time_ms in sample.flat_map(|record| [record.timestamp_ms - 1, record.timestamp_ms]) {
        let mut wanted = at_source.offset_for_time(&source.topic, original.partition, time_ms)?;
        if !original.records.contains_key(&wanted) {
            let first = original.records.values().find(|record| record.timestamp_ms >= time_ms);
            wanted = first.context("the time is that of a record")?.offset;
        }
        let found = at_mirror.offset_for_time(&mirror.topic, original.partition, time_ms)?;
        ensure!(found == wanted, "the lookup of {time_ms} returns offset {found}, not {wanted}");
    }
    Ok(())
}
