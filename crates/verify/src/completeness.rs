//! Reads what is needed to judge the offsets that only the source has.

use std::ops::Range;
use std::time::SystemTime;

use super::audit::{Audit, MirrorTopic};
use super::extent::LogRange;
use super::missing::{self, Cause, Missing};
use super::reader::{VerifyReadError, record};
use super::report::PartitionReport;

impl Audit<'_> {
    /// Adds the source's records outside the mirror's log to the report of a compared partition.
    pub(crate) fn find_missing(
        &mut self,
        topic: &MirrorTopic,
        (source, mirror): (LogRange, LogRange),
        row: &mut PartitionReport,
    ) -> Result<(), VerifyReadError> {
        let partition = row.partition;
        let chosen_start = topic.start_offsets.get(partition as usize).copied().unwrap_or_default();
        let mut ranges = missing::outside(source, mirror, chosen_start, topic.running.contains(&partition));
        let left_out = topic.left_out.iter().filter(|(other, _)| *other == partition);
        ranges.extend(left_out.map(|(_, range)| {
            let end = range.end.min(mirror.end_offset).min(source.end_offset);
            (Cause::OutsideCut, range.start.max(mirror.start_offset).max(source.start_offset)..end)
        }));
        for (mut cause, range) in ranges {
            let has_record = self.has_record((&topic.source_name, partition), range.clone());
            self.source.stop();
            if !has_record? {
                continue;
            }
            if cause == Cause::Deleted && self.is_retention(topic, mirror, row)? {
                cause = Cause::Retention;
            }
            row.missing.push(Missing::range(cause, &range));
        }
        Ok(())
    }

    /// Returns false if the source has only markers, aborted records, fillers and gaps in the range.
    fn has_record(&mut self, at: (&str, i32), mut range: Range<i64>) -> Result<bool, VerifyReadError> {
        if range.is_empty() {
            return Ok(false);
        }
        let source = self.source;
        source.start(at.0, at.1, range.start)?;
        while !range.is_empty() {
            match source.next(at, range.start, range.end) {
                Ok(None) => break,
                Ok(Some(message)) => {
                    let found = record(&message)?;
                    if !found.is_filler() {
                        return Ok(true);
                    }
                    range.start = found.offset + 1;
                    self.pace(found.bytes());
                }
                // The source's retention has moved on since its offsets were read.
                Err(VerifyReadError::Deleted) => {
                    range.start = source.log(at.0, at.1)?.start_offset.max(range.start + 1);
                    source.start(at.0, at.1, range.start)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Returns true if the mirror's own retention allows it to delete everything before its log start.
    fn is_retention(
        &mut self,
        topic: &MirrorTopic,
        mirror: LogRange,
        row: &mut PartitionReport,
    ) -> Result<bool, VerifyReadError> {
        let retention = match (self.read_retention)(topic, row.partition) {
            Ok(retention) => retention,
            Err(why) => {
                row.notes.push(format!("the mirror's retention could not be read: {why}"));
                return Ok(false);
            }
        };
        match retention.is_full() {
            Some(true) => return Ok(true),
            Some(false) => {}
            None => row.notes.push(
                "retention.bytes was not checked, because the size of a log is unknown: that needs DESCRIBE on both \
                 clusters, and a topic without tiered storage"
                    .to_owned(),
            ),
        }
        let Some(retention_ms) = retention.ms else { return Ok(false) };
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64);
        // A negative time would ask for an end of the log.
        let kept_from_ms = now_ms.saturating_sub(retention_ms).max(0);
        let first_kept = self.source.first_offset_since(&topic.source_name, row.partition, kept_from_ms)?;
        Ok(first_kept.is_none_or(|offset| offset >= mirror.start_offset))
    }
}
