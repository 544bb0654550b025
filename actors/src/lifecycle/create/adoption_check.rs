//! Checks that a topic to be adopted has the same records as its source.
//!
//! At every offset that both logs have, a `read_committed` consumer must find the same record in both logs,
//! or no record in either. The check reads all these offsets, because a matching last batch proves nothing
//! about earlier batches (ADR 17).

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use catalog::{Action, KeylessRecords, MirrorError, MirrorKey, MirrorTopic};
use data_path::clusters::log::reader::{CommittedRecord, CommittedRecordReader};
use data_path::clusters::log::topic_partition;
use data_path::config::topic;
use data_path::partition::keyless;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::concurrency;

use super::SetupError;
use super::state::{AdoptionProgress, Readings, SetUp};
use crate::sync::context::LinkContext;
use crate::sync::locks::CONCURRENT_ADOPTION_CHECKS;
use crate::sync::set_up_wait::SetUpWait;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the offsets at which a destination partition can be compared with its source partition. An empty log has
/// none, and `empty_logs` checks its start.
///
/// # Errors
/// Returns a message if the destination log ends after the source log, or if no record can be compared.
pub(crate) fn comparable_offsets(
    destination_side: &Range<i64>,
    source: &Range<i64>,
) -> Result<Range<i64>, String> {
    if destination_side.end > source.end {
        return Err(format!(
            "ends at offset {}, after its source's log end {}",
            destination_side.end, source.end
        ));
    }
    let shared = destination_side.start.max(source.start).min(destination_side.end)..destination_side.end;
    if shared.is_empty() && !destination_side.is_empty() {
        return Err(format!(
            "has offsets {} to {} and its source has {} to {}, so no record can be compared",
            destination_side.start, destination_side.end, source.start, source.end
        ));
    }
    Ok(shared)
}

pub(super) async fn run(context: &LinkContext, set_up: &SetUp) -> Result<(), SetupError> {
    let SetUp { key, mirror, adoption, readings, .. } = set_up;
    AdoptionCheck { context, key, mirror, progress: adoption }.run(readings).await?;
    tracing::trace!(mark = "topic-adopted");
    tracing::info!(topic = %key.topic, "the topic to adopt has the same records as its source");
    Ok(())
}

struct AdoptionCheck<'a> {
    context: &'a LinkContext,
    key: &'a MirrorKey,
    mirror: &'a MirrorTopic,
    progress: &'a AdoptionProgress,
}

impl AdoptionCheck<'_> {
    async fn run(&self, readings: &Readings) -> Result<(), SetupError> {
        let LinkContext { clusters, catalog, .. } = self.context;
        let mirror = self.mirror;
        let may_lack_keyless = topic::is_compacted(&mirror.configs);
        let Readings { topic, logs, source, source_logs, .. } = readings;
        let (mut comparisons, mut all) = (Vec::new(), Vec::new());
        for ((&index, destination_side), reached) in logs.iter().zip(&self.progress.reached) {
            // This partition is done. The source's retention may have deleted the compared offsets since.
            if reached.load(Ordering::Relaxed) >= destination_side.end_offset {
                all.push(destination_side.start_offset..destination_side.end_offset);
                continue;
            }
            let source_side =
                source_logs.get(&index).ok_or_else(|| self.refusal(index, "does not exist at the source"))?;
            let shared = comparable_offsets(
                &(destination_side.start_offset..destination_side.end_offset),
                &(source_side.start_offset..source_side.end_offset),
            );
            let shared = shared.map_err(|why| self.refusal(index, &why))?;
            let left = shared.start.max(reached.load(Ordering::Relaxed))..shared.end;
            let at = |name| topic_partition(name, index as u32);
            let at_mirror = CommittedRecordReader::new(
                "destination",
                clusters.group_destination(),
                topic,
                at(&mirror.name),
                left.clone(),
            );
            let at_source = CommittedRecordReader::new(
                "source",
                clusters.group_source(),
                source,
                at(&mirror.source_topic),
                left,
            );
            comparisons.push(self.compare(index, (at_mirror, at_source), reached, may_lack_keyless));
            all.push(shared);
        }
        tokio::select! {
            biased;
            compared = concurrency::try_join_ordered(CONCURRENT_ADOPTION_CHECKS, comparisons) => drop(compared?),
            never = self.report_progress(&all) => match never {},
        }
        self.record_keyless(&**catalog).await
    }

    /// Records in the catalog the records without a key that the topic lacks, as if this mirror had left them out.
    async fn record_keyless(&self, catalog: &dyn CatalogPort) -> Result<(), SetupError> {
        let counted = self.progress.keyless.lock().clone();
        for (index, counted) in counted {
            let Some(KeylessRecords { count, last }) = counted else { continue };
            let applied = catalog.applied();
            let partition = applied.catalog.mirror(self.key).and_then(|m| m.partitions.get(index as usize));
            let assignment_epoch = partition.and_then(|p| p.assignment.as_ref()).map(|a| a.epoch);
            let assignment_epoch = assignment_epoch
                .ok_or_else(|| SetUpWait::Catalog(format!("partition {index} has no owner yet")))?;
            let (mirror, partition, offsets) = (self.key.clone(), index as u32, 0..last + 1);
            let action = Action::SkipKeylessRecords { mirror, partition, assignment_epoch, count, offsets };
            catalog
                .submit_with_retry(action)
                .await
                .map_err(|refusal| SetUpWait::Catalog(refusal.to_string()))?;
        }
        Ok(())
    }

    async fn compare(
        &self,
        index: i32,
        (mut destination_side, mut source_side): (CommittedRecordReader<'_>, CommittedRecordReader<'_>),
        reached: &AtomicI64,
        may_lack_keyless: bool,
    ) -> Result<(), SetupError> {
        let _permit = self.context.locks.adoption_checks().acquire().await;
        loop {
            let (destination_record, mut source_record) =
                (destination_side.next_record().await?, source_side.next_record().await?);
            while let Some(offset) =
                keyless_only_at_source(destination_record.as_ref(), source_record.as_ref())
                    .filter(|_| may_lack_keyless)
            {
                reached.store(offset + 1, Ordering::Relaxed);
                keyless::count(self.progress.keyless.lock().entry(index).or_default(), offset);
                source_record = source_side.next_record().await?;
            }
            if let Some(difference) = difference(destination_record.as_ref(), source_record.as_ref()) {
                return Err(self.refusal(index, &difference));
            }
            let Some(CommittedRecord { offset, .. }) = destination_record else { break };
            reached.store(offset + 1, Ordering::Relaxed);
        }
        reached.store(i64::MAX, Ordering::Relaxed);
        Ok(())
    }

    async fn report_progress(&self, shared: &[Range<i64>]) -> std::convert::Infallible {
        let all: i64 = shared.iter().map(|offsets| offsets.end - offsets.start).sum();
        loop {
            let done = |(offsets, reached): (&Range<i64>, &AtomicI64)| {
                reached.load(Ordering::Relaxed).clamp(offsets.start, offsets.end) - offsets.start
            };
            let done: i64 = shared.iter().zip(&self.progress.reached).map(done).sum();
            self.context
                .registry
                .set_waiting(self.key, Some(SetUpWait::Comparison { done, all }.to_string()));
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }

    fn refusal(&self, index: i32, why: &str) -> SetupError {
        let compacted = match topic::is_compacted(&self.mirror.configs) {
            true => " (logs that differ only in how they were compacted are also refused)",
            false => "",
        };
        let message = format!(
            "topic '{}' was not adopted, and was left as it is: partition {index} {why}{compacted}; delete \
             the mirror, which keeps the topic, and mirror the source under another name",
            self.mirror.name
        );
        SetupError::Fatal(MirrorError::DestinationLogDiverged, message)
    }
}

/// Returns the offset of the source's next record if that record has no key and the topic has a gap there.
fn keyless_only_at_source(
    destination_side: Option<&CommittedRecord>,
    source_side: Option<&CommittedRecord>,
) -> Option<i64> {
    let at_source = source_side.filter(|at_source| kafka::record::keyless::has_null_key(&at_source.body))?;
    destination_side.is_none_or(|at_mirror| at_mirror.offset > at_source.offset).then_some(at_source.offset)
}

/// Describes how the next records of the two logs differ, given that all earlier records matched. Returns
/// `None` if they are equal.
fn difference(
    destination_side: Option<&CommittedRecord>,
    source_side: Option<&CommittedRecord>,
) -> Option<String> {
    let offset = destination_side.iter().chain(&source_side).map(|record| record.offset).min()?;
    let what =
        match [destination_side, source_side].map(|record| record.filter(|record| record.offset == offset)) {
            [None, _] => "lacks the record that the source has",
            [_, None] => "has a record where the source has none,",
            [Some(at_mirror), Some(at_source)] if at_mirror.body != at_source.body => {
                "has a different record than the source"
            }
            [Some(at_mirror), Some(at_source)] if at_mirror.timestamp_ms != at_source.timestamp_ms => {
                "has a different timestamp than the source"
            }
            _ => return None,
        };
    Some(format!("{what} at offset {offset}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offsets_that_both_logs_have_are_compared() {
        for (destination_side, source, expected) in [
            (0..10, 0..20, Some(0..10)),
            (3..10, 5..10, Some(5..10)),
            (7..10, 5..20, Some(7..10)),
            (0..0, 5..20, Some(0..0)),
            (10..10, 10..10, Some(10..10)),
            (0..21, 0..20, None),
            (0..10, 10..20, None),
            (10..10, 0..20, Some(10..10)),
        ] {
            assert_eq!(
                comparable_offsets(&destination_side, &source).ok(),
                expected,
                "{destination_side:?} of {source:?}"
            );
        }
    }

    #[test]
    fn only_a_missing_record_without_a_key_is_skipped() {
        let record =
            |offset, body: &'static str| CommittedRecord { offset, timestamp_ms: 1, body: body.into() };
        let (keyless, keyed) = (record(5, "\x01\x01\0"), record(5, "\x02k\x01\0"));
        assert_eq!(keyless_only_at_source(Some(&record(6, "a")), Some(&keyless)), Some(5));
        assert_eq!(keyless_only_at_source(None, Some(&keyless)), Some(5));
        assert_eq!(
            keyless_only_at_source(Some(&keyed), Some(&keyless)),
            None,
            "the topic has another record at that offset"
        );
        assert_eq!(keyless_only_at_source(None, Some(&keyed)), None);
    }

    #[test]
    fn every_kind_of_difference_is_named_with_its_offset() {
        let record = |offset, timestamp_ms, body: &'static str| {
            Some(CommittedRecord { offset, timestamp_ms, body: body.into() })
        };
        for (destination_side, expected) in [
            (record(5, 1, "a"), None),
            (record(5, 1, "b"), Some("has a different record than the source at offset 5")),
            (record(5, 2, "a"), Some("has a different timestamp than the source at offset 5")),
            (record(4, 1, "a"), Some("has a record where the source has none, at offset 4")),
            (record(6, 1, "a"), Some("lacks the record that the source has at offset 5")),
            (None, Some("lacks the record that the source has at offset 5")),
        ] {
            assert_eq!(
                difference(destination_side.as_ref(), record(5, 1, "a").as_ref()).as_deref(),
                expected
            );
        }
        assert!(difference(record(5, 1, "a").as_ref(), None).is_some());
        assert_eq!(difference(None, None), None);
    }
}
