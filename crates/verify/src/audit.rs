//! Compares a link's mirror topics with their sources, one partition at a time.
//!
//! The audit holds one record from each cluster at a time, or a bounded set of small partitions, besides librdkafka's
//! two bounded queues. For a mirror that was compacted early, it also holds a bounded number of key hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;

use rdkafka::message::OwnedMessage;

use super::Side;
use super::compaction::{KEYS_MAX, MissingRecords};
use super::comparison::{Comparison, Step};
use super::extent::{self, Limit, LogRange, Note};
use super::missing::{Cause, Missing, Retention};
use super::rate_limiter::ReadRateLimiter;
use super::read_ahead::{Held, ReadAhead};
use super::reader::{Reader, VerifyReadError, record};
use super::record::Record;
use super::report::{PartitionReport, TopicReport};
use super::stream::{Fetched, Stream};

/// An upper bound on a record's size beyond its key, value and headers. A record in its own batch has a
/// 61-byte batch header. Counting this overhead keeps many tiny records within the rate limit.
const RECORD_OVERHEAD_BYTES: u64 = 70;
/// The number of records between two progress reports.
const PROGRESS_RECORDS: u64 = 256;

/// A mirror topic and its source topic.
#[derive(Clone, Debug)]
pub struct MirrorTopic {
    pub source_name: String,
    pub mirror_name: String,
    /// The offset of the last record without a key that the mirror left out, by partition.
    pub last_keyless: BTreeMap<i32, i64>,
    /// The offsets that a failover has left out because they are not in its cut, each with its partition.
    pub left_out: Vec<(i32, Range<i64>)>,
    /// True if `gap.fill=cleaner` may have made the destination compact the mirror further than its source.
    pub is_compacted_early: bool,
    /// The offset at which each partition's copy began. It is empty if all began at 0.
    pub start_offsets: Vec<i64>,
    /// The partitions that Lockstep is copying.
    pub running: BTreeSet<i32>,
}

/// The current position of the audit.
#[derive(Clone, Debug)]
pub struct Progress<'a> {
    pub topic: &'a str,
    pub partition: i32,
    /// The offset at which the reading of this partition started.
    pub from: i64,
    pub position: i64,
    pub to: i64,
}

/// Returns the retention of a mirror's partition, or the reason why it is unknown.
pub type ReadRetention<'a> = dyn FnMut(&MirrorTopic, i32) -> Result<Retention, String> + 'a;

/// The readers of both clusters and the limits on reading.
pub struct Audit<'a> {
    pub source: &'a Reader,
    pub mirror: &'a Reader,
    pub limit: Limit,
    pub rate_limiter: ReadRateLimiter,
    pub read_retention: &'a mut ReadRetention<'a>,
    pub on_progress: &'a mut dyn FnMut(&Progress<'_>),
}

/// The reason why the audit ended early: a cluster stopped responding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditAborted(pub String);

impl Audit<'_> {
    /// Compares the topics in order. Returns the reports so far and, if the audit ended early, the reason.
    pub fn run(&mut self, topics: &[MirrorTopic]) -> (Vec<TopicReport>, Option<AuditAborted>) {
        let mut reports = Vec::new();
        let mut ahead = ReadAhead::new(self.source, self.mirror, self.limit, topics);
        for topic in topics {
            let mut report = TopicReport {
                mirror_topic_name: topic.mirror_name.clone(),
                source_topic_name: topic.source_name.clone(),
                partitions: Vec::new(),
                error: None,
            };
            let result = self.compare_topic(topic, &mut report, &mut ahead);
            reports.push(report);
            if let Err(aborted) = result {
                return (reports, Some(aborted));
            }
        }
        (reports, None)
    }

    fn compare_topic<'t>(
        &mut self,
        topic: &'t MirrorTopic,
        report: &mut TopicReport,
        ahead: &mut ReadAhead<'t>,
    ) -> Result<(), AuditAborted> {
        let (source, mirror) = match ahead.partitions(topic).map_or_else(|| self.partitions(topic), Ok) {
            Ok(both) => both,
            Err(read_error) => return record_error(Err(read_error), &mut report.error),
        };
        for partition in source.union(&mirror) {
            let at = (source.contains(partition), mirror.contains(partition));
            let mut row = match at {
                (true, false) => PartitionReport::only_at(Side::Source, *partition),
                (false, true) => PartitionReport::only_at(Side::Mirror, *partition),
                _ => PartitionReport::new(*partition),
            };
            let mut result = Ok(());
            if at == (true, true) {
                let held = ahead.take(topic, *partition);
                self.pace(std::mem::take(&mut ahead.wasted_bytes));
                result = self.compare_partition(topic, &mut row, held);
            }
            let ended = record_error(result, &mut row.error);
            report.partitions.push(row);
            ended?;
        }
        Ok(())
    }

    /// Returns the partitions of the source topic and of the mirror topic.
    fn partitions(&self, topic: &MirrorTopic) -> Result<(BTreeSet<i32>, BTreeSet<i32>), VerifyReadError> {
        let missing = |end: &str, name: &str| {
            VerifyReadError::Unreadable(format!("the {end} cluster has no topic '{name}'"))
        };
        let source = self.source.partitions(&topic.source_name)?;
        let mirror = self.mirror.partitions(&topic.mirror_name)?;
        let source = source.ok_or_else(|| missing("source", &topic.source_name))?;
        let mirror = mirror.ok_or_else(|| missing("destination", &topic.mirror_name))?;
        Ok((source, mirror))
    }

    fn compare_partition(
        &mut self,
        topic: &MirrorTopic,
        row: &mut PartitionReport,
        held: Option<Held>,
    ) -> Result<(), VerifyReadError> {
        let (source, mirror) =
            held.as_ref().map_or_else(|| self.logs(topic, row.partition), |held| Ok(held.logs))?;
        (row.source_log, row.mirror_log) = (Some(source), Some(mirror));
        let extent = extent::extent(source, mirror, self.limit);
        row.notes = extent.notes.iter().map(ToString::to_string).collect();
        let earlier = |note: &Note| if let Note::Earlier(range) = note { range.end - range.start } else { 0 };
        row.earlier_offsets = extent.notes.iter().map(earlier).sum();
        let mut comparison = Comparison::new(extent.range);
        comparison.last_keyless = topic.last_keyless.get(&row.partition).copied();
        let left_out = topic.left_out.iter().filter(|(partition, _)| *partition == row.partition);
        comparison.outside_cut = left_out.map(|(_, range)| range.clone()).collect();
        row.notes
            .extend(comparison.outside_cut.iter().map(|range| Note::OutsideCut(range.clone()).to_string()));
        row.from_offset = Some(comparison.position());
        let found = self.compare(topic, row, &mut comparison, held.map(|held| held.records));
        self.source.stop();
        self.mirror.stop();
        if comparison.keyless_left_out > 0 {
            row.notes.push(Note::KeylessLeftOut(comparison.keyless_left_out).to_string());
        }
        for (side, count) in
            [(Side::Source, comparison.source_fillers), (Side::Mirror, comparison.mirror_fillers)]
        {
            row.notes.extend((count > 0).then(|| Note::Fillers { side, count }.to_string()));
        }
        row.notes.extend(
            (comparison.substitutes > 0).then(|| Note::Substitutes(comparison.substitutes).to_string()),
        );
        row.to_offset = Some(comparison.position());
        (row.records, row.bytes) = (comparison.records, comparison.bytes);
        let difference = match found? {
            Step::Differs(difference) => Some(difference),
            Step::Next | Step::Equal => extent.beyond,
        };
        if difference.is_none() {
            self.find_missing(topic, (source, mirror), row)?;
            let keyless = comparison.keyless_left_out;
            row.missing.extend((keyless > 0).then(|| Missing::count(Cause::Keyless, keyless)));
        }
        row.conclude(difference);
        Ok(())
    }

    /// Returns the offset ranges of the source and the mirror. The mirror is read first, as
    /// [`extent::extent`] requires.
    fn logs(&self, topic: &MirrorTopic, partition: i32) -> Result<(LogRange, LogRange), VerifyReadError> {
        let mirror = self.mirror.log(&topic.mirror_name, partition)?;
        Ok((self.source.log(&topic.source_name, partition)?, mirror))
    }

    /// Compares up to the first difference or the end of the range. Skips offsets that are deleted during the
    /// comparison.
    fn compare(
        &mut self,
        topic: &MirrorTopic,
        row: &mut PartitionReport,
        comparison: &mut Comparison,
        mut held: Option<[Vec<OwnedMessage>; 2]>,
    ) -> Result<Step, VerifyReadError> {
        let (from, mut missing) = (comparison.position(), MissingRecords::default());
        while !comparison.is_done() {
            let result = self.read(topic, row.partition, comparison, &mut missing, held.take());
            match result {
                Err(VerifyReadError::Deleted) => {}
                Ok(Step::Equal) => break,
                other => return other,
            }
            let position = comparison.position();
            let (source, mirror) = self.logs(topic, row.partition)?;
            let Some(start) = extent::deleted_to(position, source, mirror) else {
                let message = format!(
                    "the broker rejected offset {position} as out of range, although both logs contain it"
                );
                return Err(VerifyReadError::Unreadable(message));
            };
            comparison.skip_to(start);
            row.notes.push(Note::DeletedMeanwhile(position..comparison.position()).to_string());
        }
        let from = if missing.has_tombstone() { from } else { comparison.to() };
        self.explain((&topic.mirror_name, row.partition), from, &mut missing)?;
        if let Some(offset) = missing.first_unexplained() {
            return Ok(comparison.only_at(Side::Source, offset));
        }
        row.notes.extend((missing.count > 0).then(|| Note::Compacted(missing.count).to_string()));
        Ok(Step::Equal)
    }

    /// Reads the mirror from `from` to its current log end, until every missing record has a later one. A running
    /// mirror may have replaced records with ones beyond the compared range.
    fn explain(
        &mut self,
        at: (&str, i32),
        from: i64,
        missing: &mut MissingRecords,
    ) -> Result<(), VerifyReadError> {
        if missing.keys() == 0 {
            return Ok(());
        }
        let log = self.mirror.log(at.0, at.1)?;
        let mut position = from.max(log.start_offset);
        self.mirror.start(at.0, at.1, position)?;
        while missing.keys() > 0 && position < log.end_offset {
            let Some(message) = self.mirror.next(at, position, log.end_offset)? else { break };
            let found = record(&message)?;
            missing.observe(&found);
            position = found.offset + 1;
            self.pace(found.bytes());
        }
        Ok(())
    }

    /// Waits as long as the rate limit requires after a record of this size.
    pub(crate) fn pace(&mut self, bytes: u64) {
        if let Some(wait) = self.rate_limiter.consume(bytes + RECORD_OVERHEAD_BYTES, Instant::now()) {
            std::thread::sleep(wait);
        }
    }

    fn read(
        &mut self,
        topic: &MirrorTopic,
        partition: i32,
        comparison: &mut Comparison,
        missing: &mut MissingRecords,
        held: Option<[Vec<OwnedMessage>; 2]>,
    ) -> Result<Step, VerifyReadError> {
        let (at_source, at_mirror) = ((&*topic.source_name, partition), (&*topic.mirror_name, partition));
        let from = comparison.position();
        let [mut sources, mut mirrors] = match held {
            Some(held) => held.map(|records| Stream::Held(records.into_iter())),
            None => {
                [Stream::start(self.source, at_source, from)?, Stream::start(self.mirror, at_mirror, from)?]
            }
        };
        // The mirror's next message, if it was read while the source's record was left out.
        let mut read_ahead = None;
        loop {
            let skipped = comparison.keyless_left_out + comparison.source_fillers + missing.count;
            if (comparison.records + skipped).is_multiple_of(PROGRESS_RECORDS) {
                let (position, to) = (comparison.position(), comparison.to());
                (self.on_progress)(&Progress { topic: at_mirror.0, partition, from, position, to });
            }
            let (position, to) = (comparison.position(), comparison.to());
            let source = sources.next(position, to)?;
            let mut mirror = match read_ahead.take() {
                Some(message) => message,
                None => mirrors.next(position, to)?,
            };
            let source = source.as_ref().map(Fetched::record).transpose()?;
            // The offsets below this one are gaps, which the mirror may have filled.
            let gap_end = source.as_ref().map_or(i64::MAX, |source| {
                source.offset + i64::from(source.is_filler() || comparison.may_be_left_out(source))
            });
            while let Some(message) = &mirror {
                let found = message.record()?;
                let is_substitute = found.is_substitute_tombstone();
                if !(found.is_filler() || is_substitute)
                    || found.offset >= gap_end
                    || source.as_ref() == Some(&found)
                {
                    break;
                }
                *(if is_substitute {
                    &mut comparison.substitutes
                } else {
                    &mut comparison.mirror_fillers
                }) += 1;
                mirror = mirrors.next(found.offset + 1, to)?;
            }
            let found = mirror.as_ref().map(Fetched::record).transpose()?;
            if let Some(source) = &source
                && (comparison.skip_filler(source, found.as_ref())
                    || comparison.skip_left_out(source, found.as_ref())
                    || (topic.is_compacted_early && defer(source, found.as_ref(), comparison, missing)?))
            {
                if comparison.is_done() {
                    return Ok(Step::Equal);
                }
                read_ahead = Some(mirror);
            } else {
                found.iter().for_each(|found| missing.observe(found));
                match comparison.compare_next(source.as_ref(), found.as_ref()) {
                    Step::Next => {}
                    step => return Ok(step),
                }
            }
            self.pace(source.map_or(0, |record| record.bytes()));
        }
    }
}

/// Skips the source's next record if the mirror lacks it, until it is known whether compaction explains that.
/// Returns true if the record was skipped.
fn defer(
    source: &Record<'_>,
    mirror: Option<&Record<'_>>,
    comparison: &mut Comparison,
    missing: &mut MissingRecords,
) -> Result<bool, VerifyReadError> {
    if mirror.is_some_and(|mirror| mirror.offset <= source.offset) || !missing.add(source) {
        return Ok(false);
    }
    if missing.keys() > KEYS_MAX {
        return Err(VerifyReadError::Unreadable(format!(
            "the mirror lacks records of more than {KEYS_MAX} keys, which compaction may explain; compare fewer \
             offsets with --last, or repeat the command after the source has been compacted"
        )));
    }
    comparison.skip_to(source.offset + 1);
    Ok(true)
}

/// Stores the error of an unfinished step in `error`. Aborts the audit if a cluster has stopped responding.
fn record_error(result: Result<(), VerifyReadError>, error: &mut Option<String>) -> Result<(), AuditAborted> {
    let Err(read_error) = result else { return Ok(()) };
    let message = read_error.to_string();
    *error = Some(message.clone());
    if matches!(read_error, VerifyReadError::Unavailable(_)) { Err(AuditAborted(message)) } else { Ok(()) }
}
