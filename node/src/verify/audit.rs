//! Compares a link's mirror topics with their sources, one partition at a time.
//!
//! The audit holds one record from each cluster at a time, so librdkafka's two bounded queues determine its
//! memory use.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::Side;
use super::comparison::{Comparison, Step};
use super::extent::{self, Limit, LogRange, Note};
use super::rate_limiter::ReadRateLimiter;
use super::reader::{Reader, VerifyReadError, record};
use super::report::{PartitionReport, TopicReport};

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
}

/// The current position of the audit.
#[derive(Clone, Debug)]
pub struct Progress<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub position: i64,
    pub to: i64,
}

/// The readers of both clusters and the limits on reading.
pub struct Audit<'a> {
    pub source: &'a Reader,
    pub mirror: &'a Reader,
    pub limit: Limit,
    pub rate_limiter: ReadRateLimiter,
    pub on_progress: &'a mut dyn FnMut(&Progress<'_>),
}

/// The reason why the audit ended early: a cluster stopped responding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditAborted(pub String);

impl Audit<'_> {
    /// Compares the topics in order. Returns the reports so far and, if the audit ended early, the reason.
    pub fn run(&mut self, topics: &[MirrorTopic]) -> (Vec<TopicReport>, Option<AuditAborted>) {
        let mut reports = Vec::new();
        for topic in topics {
            let mut report = TopicReport {
                mirror_topic_name: topic.mirror_name.clone(),
                source_topic_name: topic.source_name.clone(),
                partitions: Vec::new(),
                error: None,
            };
            let result = self.compare_topic(topic, &mut report);
            reports.push(report);
            if let Err(aborted) = result {
                return (reports, Some(aborted));
            }
        }
        (reports, None)
    }

    fn compare_topic(&mut self, topic: &MirrorTopic, report: &mut TopicReport) -> Result<(), AuditAborted> {
        let (source, mirror) = match self.partitions(topic) {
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
            let result = if at == (true, true) { self.compare_partition(topic, &mut row) } else { Ok(()) };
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
    ) -> Result<(), VerifyReadError> {
        let (source, mirror) = self.logs(topic, row.partition)?;
        (row.source_log, row.mirror_log) = (Some(source), Some(mirror));
        let extent = extent::extent(source, mirror, self.limit);
        row.notes = extent.notes.iter().map(ToString::to_string).collect();
        let mut comparison = Comparison::new(extent.range);
        comparison.last_keyless = topic.last_keyless.get(&row.partition).copied();
        row.from_offset = Some(comparison.position());
        let found = self.compare(topic, row, &mut comparison);
        self.source.stop();
        self.mirror.stop();
        if comparison.keyless_left_out > 0 {
            row.notes.push(Note::KeylessLeftOut(comparison.keyless_left_out).to_string());
        }
        row.to_offset = Some(comparison.position());
        (row.records, row.bytes) = (comparison.records, comparison.bytes);
        row.conclude(match found? {
            Step::Differs(difference) => Some(difference),
            Step::Next | Step::Equal => extent.beyond,
        });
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
    ) -> Result<Step, VerifyReadError> {
        while !comparison.is_done() {
            let result = self.read(topic, row.partition, comparison);
            match result {
                Err(VerifyReadError::Deleted) => {}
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
        Ok(Step::Equal)
    }

    fn read(
        &mut self,
        topic: &MirrorTopic,
        partition: i32,
        comparison: &mut Comparison,
    ) -> Result<Step, VerifyReadError> {
        let (at_source, at_mirror) = ((&*topic.source_name, partition), (&*topic.mirror_name, partition));
        self.source.start(at_source.0, partition, comparison.position())?;
        self.mirror.start(at_mirror.0, partition, comparison.position())?;
        // The mirror's next message, if it was read while the source's record was left out.
        let mut read_ahead = None;
        loop {
            if (comparison.records + comparison.keyless_left_out).is_multiple_of(PROGRESS_RECORDS) {
                let (position, to) = (comparison.position(), comparison.to());
                (self.on_progress)(&Progress { topic: at_mirror.0, partition, position, to });
            }
            let (position, to) = (comparison.position(), comparison.to());
            let source = self.source.next(at_source, position, to)?;
            let mut mirror = match read_ahead.take() {
                Some(message) => message,
                None => self.mirror.next(at_mirror, position, to)?,
            };
            let source = source.as_ref().map(record).transpose()?;
            let has_none = |offset| {
                source.as_ref().is_none_or(|source| {
                    source.offset > offset || (source.offset == offset && comparison.may_be_left_out(source))
                })
            };
            while let Some(message) = &mirror {
                let found = record(message)?;
                if !found.is_filler() || !has_none(found.offset) || source.as_ref() == Some(&found) {
                    break;
                }
                mirror = self.mirror.next(at_mirror, found.offset + 1, to)?;
            }
            let found = mirror.as_ref().map(record).transpose()?;
            if source.as_ref().is_some_and(|source| comparison.skip_keyless(source, found.as_ref())) {
                if comparison.is_done() {
                    return Ok(Step::Equal);
                }
                read_ahead = Some(mirror);
            } else {
                match comparison.compare_next(source.as_ref(), found.as_ref()) {
                    Step::Next => {}
                    step => return Ok(step),
                }
            }
            let bytes = source.map_or(0, |record| record.bytes()) + RECORD_OVERHEAD_BYTES;
            if let Some(wait) = self.rate_limiter.consume(bytes, Instant::now()) {
                std::thread::sleep(wait);
            }
        }
    }
}

/// Stores the error of an unfinished step in `error`. Aborts the audit if a cluster has stopped responding.
fn record_error(result: Result<(), VerifyReadError>, error: &mut Option<String>) -> Result<(), AuditAborted> {
    let Err(read_error) = result else { return Ok(()) };
    let message = read_error.to_string();
    *error = Some(message.clone());
    if matches!(read_error, VerifyReadError::Unavailable(_)) { Err(AuditAborted(message)) } else { Ok(()) }
}
