//! Reads a partition's whole log with the raw reader, and compares such logs. The outcome of each transaction
//! is taken from the markers in the log, not from the broker's list of aborted transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};

use crate::verify::compare::{FILLER_HEADER, Side, same_batches};
use crate::verify::wire::{Marker, RawBatch, RawReader, RawRecord};

/// One partition's log.
#[derive(Clone, Debug, Default)]
pub struct LogImage {
    pub partition: i32,
    pub start: i64,
    pub end: i64,
    /// The records that a `read_committed` consumer receives.
    pub records: BTreeMap<i64, RawRecord>,
    /// The batches that contain `records`.
    pub batches: Vec<RawBatch>,
    /// Records of transactions that were aborted.
    pub aborted: BTreeSet<i64>,
    /// Records of transactions that haven't ended.
    pub open: BTreeSet<i64>,
    pub markers: BTreeMap<i64, Marker>,
    /// Offsets that no batch covers.
    pub holes: Vec<Range<i64>>,
    /// Codecs of batches that lack some records between their first and their last offset.
    pub thinned: Vec<i16>,
    /// The delete horizon of each data batch that has one, by offset, and whether the batch still has all its
    /// records.
    pub horizons: BTreeMap<i64, (i64, bool)>,
    /// Batches without any record.
    pub emptied: u64,
    /// Data batches of transactions.
    pub transactional: u64,
    /// The number of batches with `LogAppendTime`.
    pub append_timed: u64,
}

/// The amount of data that was found equal in a source and its mirror. A test should assert that it is not
/// zero.
#[derive(Clone, Copy, Debug, Default)]
pub struct MatchCounts {
    pub records: usize,
    /// Offsets without a visible record.
    pub gap_offsets: i64,
    /// The number of aborted records in the source.
    pub aborted: usize,
    pub markers: usize,
    /// The number of filler records in the mirror.
    pub fillers: usize,
    pub mirror_markers: usize,
}

impl MatchCounts {
    fn plus(self, other: MatchCounts) -> MatchCounts {
        MatchCounts {
            records: self.records + other.records,
            gap_offsets: self.gap_offsets + other.gap_offsets,
            aborted: self.aborted + other.aborted,
            markers: self.markers + other.markers,
            fillers: self.fillers + other.fillers,
            mirror_markers: self.mirror_markers + other.mirror_markers,
        }
    }
}

/// Compares every partition with `check`, such as [`check_exact`], and adds up the counts.
pub fn compare_images(
    source: &Side,
    mirror: &Side,
    check: impl Fn(&LogImage, &LogImage) -> Result<MatchCounts>,
) -> Result<MatchCounts> {
    let mut sum = MatchCounts::default();
    for (one, two) in read_both(source, mirror)? {
        let same = check(&one, &two);
        sum = sum.plus(same.with_context(|| format!("{}, partition {}", source.topic, one.partition))?);
    }
    Ok(sum)
}

/// Reads each partition from both the source and the mirror.
pub fn read_both(source: &Side, mirror: &Side) -> Result<Vec<(LogImage, LogImage)>> {
    let (ours, theirs) = (LogImage::read_all(source)?, LogImage::read_all(mirror)?);
    ensure!(ours.len() == theirs.len(), "{} partitions, {} at the mirror", ours.len(), theirs.len());
    Ok(ours.into_iter().zip(theirs).collect())
}

impl LogImage {
    /// Reads every partition of the topic, in order.
    pub fn read_all(side: &Side) -> Result<Vec<LogImage>> {
        LogImage::read_with(RawReader::new(&side.bootstrap)?, side)
    }

    /// Like [`read_all`](Self::read_all), from the replicas on one broker.
    pub fn read_replicas(side: &Side, broker: i32) -> Result<Vec<LogImage>> {
        LogImage::read_with(RawReader::of_replica(&side.bootstrap, broker)?, side)
    }

    fn read_with(mut reader: RawReader, side: &Side) -> Result<Vec<LogImage>> {
        let ends = reader.ends(&side.topic)?;
        let read = |(partition, range)| {
            let image = LogImage::read(&mut reader, &side.topic, partition, range);
            image.with_context(|| format!("{}, partition {partition}", side.name))
        };
        ends.into_iter().map(read).collect()
    }

    fn read(
        reader: &mut RawReader,
        topic: &str,
        partition: i32,
        (start, end): (i64, i64),
    ) -> Result<LogImage> {
        let mut image = LogImage { partition, start, end, ..LogImage::default() };
        let mut unended: BTreeMap<i64, Vec<RawBatch>> = BTreeMap::new();
        let mut next = start;
        for batch in reader.batches(topic, partition, start..end) {
            let batch = batch?;
            // The first batch may begin before the log start offset.
            let overlaps = batch.base_offset < next && next != start;
            ensure!(!overlaps, "a batch from {} on after one up to {next}", batch.base_offset);
            if batch.base_offset > next {
                image.holes.push(next..batch.base_offset);
            }
            next = batch.last_offset() + 1;
            image.add_batch(batch, &mut unended)?;
        }
        if next < end {
            image.holes.push(next..end);
        }
        for batch in unended.into_values().flatten() {
            image.open.extend(offsets(&batch)?);
        }
        Ok(image)
    }

    fn add_batch(&mut self, batch: RawBatch, unended: &mut BTreeMap<i64, Vec<RawBatch>>) -> Result<()> {
        if batch.record_count == 0 {
            self.emptied += 1;
            return Ok(());
        }
        if batch.is_control() {
            let marker = batch.marker()?;
            self.markers.insert(batch.base_offset, marker);
            for ended in unended.remove(&batch.producer_id).unwrap_or_default() {
                match marker {
                    Marker::Abort => self.aborted.extend(offsets(&ended)?),
                    Marker::Commit => self.add_visible(ended)?,
                }
            }
            return Ok(());
        }
        let is_whole = batch.record_count > batch.last_offset_delta;
        if !is_whole {
            self.thinned.push(batch.codec());
        }
        if let Some(horizon_ms) = batch.delete_horizon_ms() {
            self.horizons.insert(batch.base_offset, (horizon_ms, is_whole));
        }
        self.append_timed += u64::from(batch.has_append_time());
        if batch.is_transactional() {
            self.transactional += 1;
            unended.entry(batch.producer_id).or_default().push(batch);
            return Ok(());
        }
        self.add_visible(batch)
    }

    fn add_visible(&mut self, batch: RawBatch) -> Result<()> {
        let visible = batch.records()?.into_iter().filter(|record| record.offset >= self.start);
        self.records.extend(visible.map(|record| (record.offset, record)));
        self.batches.push(batch);
        Ok(())
    }

    /// Returns the ranges of offsets without a visible record.
    pub fn gaps(&self) -> Vec<Range<i64>> {
        let mut gaps = Vec::new();
        let mut next = self.start;
        for offset in self.records.keys().copied().chain([self.end]) {
            if offset > next {
                gaps.push(next..offset);
            }
            next = offset + 1;
        }
        gaps
    }

    /// Returns the largest number of consecutive markers.
    pub fn longest_run_of_markers(&self) -> usize {
        let (mut longest, mut run, mut last) = (0, 0, None);
        for offset in self.markers.keys() {
            run = if last == Some(offset - 1) { run + 1 } else { 1 };
            longest = longest.max(run);
            last = Some(*offset);
        }
        longest
    }

    /// Removes the filler records from the image and returns them.
    pub fn split_fillers(&mut self) -> BTreeMap<i64, RawRecord> {
        let filler = |_: &i64, record: &mut RawRecord| record.headers.iter().any(|(n, _)| n == FILLER_HEADER);
        self.records.extract_if(.., filler).collect()
    }
}

/// Checks a mirror whose gaps are filled with control batches. It must have the source's committed records in
/// the source's batches, and a marker at every other offset. The source must not have lost records.
pub fn check_exact(source: &LogImage, mirror: &LogImage) -> Result<MatchCounts> {
    let same = check_log(source, mirror)?;
    for gap in source.gaps() {
        let unmarked = gap.clone().find(|offset| !mirror.markers.contains_key(offset));
        ensure!(unmarked.is_none(), "no marker at offset {unmarked:?} of the gap {gap:?}");
    }
    Ok(same)
}

/// Like [`check_exact`], for a mirror whose gaps are filled with records. There must be a filler at each gap
/// offset and nowhere else. Records that share a batch with fillers are compared one by one.
pub fn check_filled_with_records(source: &LogImage, mirror: &LogImage) -> Result<MatchCounts> {
    let mut mirror = mirror.clone();
    let fillers = mirror.split_fillers();
    let overlaps = |batch: &RawBatch, others: &[RawBatch]| {
        others
            .iter()
            .any(|other| other.base_offset <= batch.last_offset() && batch.base_offset <= other.last_offset())
    };
    let has_fillers =
        |batch: &mut RawBatch| fillers.range(batch.base_offset..=batch.last_offset()).next().is_some();
    let padded = Vec::from_iter(mirror.batches.extract_if(.., has_fillers));
    let source = &mut source.clone();
    let merged = Vec::from_iter(source.batches.extract_if(.., |batch| overlaps(batch, &padded)));
    mirror.batches.retain(|batch| !overlaps(batch, &merged));
    ensure!(mirror.markers.is_empty(), "markers at {:?}", mirror.markers.keys());
    for record in fillers.values() {
        let empty = record.key.is_none() && record.value.as_ref().is_none_or(Vec::is_empty);
        ensure!(empty && record.headers.len() == 1, "more than a filler: {record:?}");
    }
    for gap in source.gaps() {
        let unfilled = gap.clone().find(|offset| !fillers.contains_key(offset));
        ensure!(unfilled.is_none(), "no filler at offset {unfilled:?} of the gap {gap:?}");
    }
    let same = check_log(source, &mirror)?;
    Ok(MatchCounts { fillers: fillers.len(), ..same })
}

/// Checks that the records, batches and offset ranges match, and that the mirror has no hole.
fn check_log(source: &LogImage, mirror: &LogImage) -> Result<MatchCounts> {
    check_same_log(source, mirror)?;
    let mut sorted = source.batches.clone();
    sorted.sort_by_key(|batch| batch.base_offset);
    let (ours, theirs) = (sorted.into_iter().map(Ok), mirror.batches.iter().cloned().map(Ok));
    same_batches(("source", "mirror"), ours, theirs)?;
    Ok(MatchCounts {
        records: source.records.len(),
        gap_offsets: source.gaps().iter().map(|gap| gap.end - gap.start).sum(),
        aborted: source.aborted.len(),
        markers: source.markers.len(),
        fillers: 0,
        mirror_markers: mirror.markers.len(),
    })
}

/// Checks that both logs have the same start and end and the same visible records at the same offsets, with
/// no hole and no open transaction. Batch boundaries may differ.
pub fn check_same_log(source: &LogImage, mirror: &LogImage) -> Result<()> {
    let (ours, theirs) = ((source.start, source.end), (mirror.start, mirror.end));
    ensure!(ours == theirs, "(first, next) offset: {ours:?} at the source, {theirs:?} at the mirror");
    ensure!(source.open.is_empty(), "transactions are open at {:?}", source.open);
    ensure!(mirror.holes.is_empty(), "the mirror has nothing at {:?}", mirror.holes);
    ensure!(mirror.emptied == 0, "{} batches without records at the mirror", mirror.emptied);
    ensure!(mirror.transactional == 0, "{} transactional batches at the mirror", mirror.transactional);
    check_same_records(source, mirror)
}

/// Checks that both logs have the same visible records at the same offsets. Batch boundaries may differ.
pub fn check_same_records(source: &LogImage, mirror: &LogImage) -> Result<()> {
    let offsets: BTreeSet<i64> = source.records.keys().chain(mirror.records.keys()).copied().collect();
    for offset in offsets {
        let place = || format!("partition {}, offset {offset}", source.partition);
        match (source.records.get(&offset), mirror.records.get(&offset)) {
            (Some(one), Some(two)) => check_same_record(one, two).with_context(place)?,
            (one, _) => {
                let has = if one.is_some() { "source" } else { "mirror" };
                bail!("{}: only the {has} has a record", place())
            }
        }
    }
    Ok(())
}

pub fn check_same_record(one: &RawRecord, two: &RawRecord) -> Result<()> {
    let times = (one.timestamp_ms, two.timestamp_ms);
    ensure!(times.0 == times.1, "timestamp {} at the source, {} at the mirror", times.0, times.1);
    ensure!(one.key == two.key, "another key at the mirror");
    ensure!(one.value == two.value, "another value at the mirror");
    ensure!(one.headers == two.headers, "headers {:?}, at the mirror {:?}", one.headers, two.headers);
    Ok(())
}

fn offsets(batch: &RawBatch) -> Result<Vec<i64>> {
    Ok(batch.records()?.iter().map(|record| record.offset).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(records: &[i64], markers: &[i64]) -> LogImage {
        let record = |offset: &i64| {
            let (key, value) = (None, Some(vec![7]));
            (*offset, RawRecord { offset: *offset, timestamp_ms: 1, key, value, headers: Vec::new() })
        };
        LogImage {
            end: 10,
            records: records.iter().map(record).collect(),
            markers: markers.iter().map(|offset| (*offset, Marker::Commit)).collect(),
            ..LogImage::default()
        }
    }

    #[test]
    fn gaps_lie_between_records_and_at_both_ends() {
        assert_eq!(image(&[1, 2, 5], &[]).gaps(), [0..1, 3..5, 6..10]);
        assert_eq!(image(&[9], &[]).gaps(), std::slice::from_ref(&(0..9)));
        assert_eq!(image(&[], &[1, 4, 5, 6, 9]).longest_run_of_markers(), 3);
    }

    #[test]
    fn reports_missing_or_different_records_and_markers() {
        let source = image(&[0, 1, 2, 3, 4, 5, 6], &[9]);
        let check =
            |mirror: &LogImage| check_exact(&source, mirror).map(drop).map_err(|error| format!("{error:#}"));
        assert_eq!(check(&image(&[0, 1, 2, 3, 4, 5, 6], &[7, 8, 9])), Ok(()));
        assert!(check(&image(&[0, 1, 2, 3, 4, 5, 6], &[7, 9])).unwrap_err().contains("no marker"));
        assert!(check(&image(&[0, 1, 2, 4, 5, 6], &[3, 7, 8, 9])).unwrap_err().contains("only the source"));
        let mut other = image(&[0, 1, 2, 3, 4, 5, 6], &[7, 8, 9]);
        other.records.get_mut(&4).unwrap().timestamp_ms = 2;
        assert!(check(&other).unwrap_err().contains("timestamp"));
    }

    #[test]
    fn filler_is_an_empty_record_with_the_header() {
        let source = image(&[0, 1, 2, 3, 4, 5, 6, 7, 8], &[]);
        let mut mirror = image(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9], &[]);
        assert!(check_filled_with_records(&source, &mirror).is_err());
        let filler = mirror.records.get_mut(&9).unwrap();
        filler.headers = vec![(FILLER_HEADER.to_owned(), None)];
        assert!(check_filled_with_records(&source, &mirror).is_err());
        mirror.records.get_mut(&9).unwrap().value = None;
        assert_eq!(check_filled_with_records(&source, &mirror).unwrap().fillers, 1);
    }
}
