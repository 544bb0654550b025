//! Whether a topic that is to be adopted holds what its source does: at every offset that both logs have, a consumer of
//! committed records finds the same record in both, or none in either. All of it is read, as a last batch proves nothing of
//! those before (ADR 17).

pub(crate) mod log;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use catalog::adoption::FoundTopic;
use catalog::{Action, KeylessRecords, MirrorError, MirrorKey, MirrorTopic};

use self::log::{Log, Record};
use super::{Trouble, former};
use crate::catalog_port::CatalogPort;
use crate::observe::Observatory;
use crate::partition::{keyless, topic_partition};
use crate::plane::{LinkPlane, PROOFS_AT_ONCE};
use crate::{leaders, many, start};

const TELL_EVERY: Duration = Duration::from_secs(1);

/// The offsets by which a partition with these can be held against a source with those.
///
/// # Errors
/// It can't be its source's beginning, or nothing would show that it is; in words.
pub(crate) fn shared(ours: &Range<i64>, source: &Range<i64>) -> Result<Range<i64>, String> {
    if ours.end > source.end {
        return Err(format!("ends at offset {}, behind its source's end {}", ours.end, source.end));
    }
    let shared = ours.start.max(source.start).min(ours.end)..ours.end;
    if shared.is_empty() && ours.start.min(source.start) < ours.end {
        return Err(format!(
            "has offsets {} to {} and its source {} to {}, so that no record can be compared",
            ours.start, ours.end, source.start, source.end
        ));
    }
    Ok(shared)
}

/// How far it has come: a broker that is away for a moment costs nothing of that. Another owner begins anew.
pub(super) struct Proof<'a> {
    plane: &'a LinkPlane,
    observatory: &'a Observatory,
    key: &'a MirrorKey,
    mirror: &'a MirrorTopic,
    /// Below it nothing is left to compare. Index is the partition.
    reached: Vec<AtomicI64>,
    /// The source's records without a key that the topic lacks, by partition.
    keyless: Mutex<BTreeMap<i32, Option<KeylessRecords>>>,
}

impl<'a> Proof<'a> {
    pub fn new(
        plane: &'a LinkPlane,
        observatory: &'a Observatory,
        key: &'a MirrorKey,
        mirror: &'a MirrorTopic,
    ) -> Self {
        let reached =
            mirror.adopted.iter().flat_map(|adopted| &adopted.ends).map(|_| AtomicI64::new(0)).collect();
        Self { plane, observatory, key, mirror, reached, keyless: Mutex::default() }
    }

    pub async fn go_on(&self, catalog: &dyn CatalogPort, adopted: &FoundTopic) -> Result<(), Trouble> {
        let Self { plane, mirror, .. } = *self;
        let may_lack_keyless = start::is_compacted(&mirror.configs)
            && catalog.applied().catalog.level() >= keyless::COUNTED_FROM_LEVEL;
        let (topic, logs, source) = former::look(plane, mirror, adopted).await?;
        let source_logs = leaders::log_ends(plane.source(), &mirror.source_topic, &source.partitions).await;
        let source_logs = source_logs.map_err(|error| Trouble::Passing(format!("source: {error}")))?;
        let (mut comparisons, mut all) = (Vec::new(), Vec::new());
        for ((&index, ours), reached) in logs.iter().zip(&self.reached) {
            // Retention may have passed it since.
            if reached.load(Ordering::Relaxed) >= ours.end_offset {
                all.push(ours.start_offset..ours.end_offset);
                continue;
            }
            let theirs = source_logs.get(&index).ok_or_else(|| self.refusal(index, "isn't at the source"))?;
            let shared =
                shared(&(ours.start_offset..ours.end_offset), &(theirs.start_offset..theirs.end_offset));
            let shared = shared.map_err(|why| self.refusal(index, &why))?;
            let left = shared.start.max(reached.load(Ordering::Relaxed))..shared.end;
            let at = |name| topic_partition(name, index as u32);
            let ours =
                Log::new(("destination", plane.group_destination()), &topic, at(&mirror.name), left.clone());
            let theirs = Log::new(("source", plane.group_source()), &source, at(&mirror.source_topic), left);
            comparisons.push(self.compare(index, (ours, theirs), reached, may_lack_keyless));
            all.push(shared);
        }
        tokio::select! {
            biased;
            compared = many::each(PROOFS_AT_ONCE, comparisons) => drop(compared?),
            never = self.tell_progress(&all) => match never {},
        }
        self.record_keyless(catalog).await
    }

    /// Records in the catalog the records without a key that the topic lacks, as if this mirror had left them out.
    async fn record_keyless(&self, catalog: &dyn CatalogPort) -> Result<(), Trouble> {
        let counted = self.keyless.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (index, counted) in counted {
            let Some(KeylessRecords { count, last }) = counted else { continue };
            let applied = catalog.applied();
            let partition = applied.catalog.mirror(self.key).and_then(|m| m.partitions.get(index as usize));
            let assignment_epoch = partition.and_then(|p| p.assignment.as_ref()).map(|a| a.epoch);
            let assignment_epoch = assignment_epoch
                .ok_or_else(|| Trouble::Passing(format!("partition {index} has no owner yet")))?;
            let (mirror, partition, offsets) = (self.key.clone(), index as u32, 0..last + 1);
            let action = Action::SkipKeylessRecords { mirror, partition, assignment_epoch, count, offsets };
            catalog
                .submit_until_taken(action)
                .await
                .map_err(|refusal| Trouble::Passing(refusal.to_string()))?;
        }
        Ok(())
    }

    async fn compare(
        &self,
        index: i32,
        (mut ours, mut theirs): (Log<'_>, Log<'_>),
        reached: &AtomicI64,
        may_lack_keyless: bool,
    ) -> Result<(), Trouble> {
        let _turn = self.plane.proofs().acquire().await;
        loop {
            let (here, mut there) = (ours.next_record().await?, theirs.next_record().await?);
            while let Some(offset) =
                keyless_only_at_source(here.as_ref(), there.as_ref()).filter(|_| may_lack_keyless)
            {
                reached.store(offset + 1, Ordering::Relaxed);
                keyless::count(
                    self.keyless.lock().unwrap_or_else(PoisonError::into_inner).entry(index).or_default(),
                    offset,
                );
                there = theirs.next_record().await?;
            }
            if let Some(difference) = difference(here.as_ref(), there.as_ref()) {
                return Err(self.refusal(index, &difference));
            }
            let Some(Record { offset, .. }) = here else { break };
            reached.store(offset + 1, Ordering::Relaxed);
        }
        reached.store(i64::MAX, Ordering::Relaxed);
        Ok(())
    }

    async fn tell_progress(&self, shared: &[Range<i64>]) -> std::convert::Infallible {
        let all: i64 = shared.iter().map(|offsets| offsets.end - offsets.start).sum();
        loop {
            let done = |(offsets, reached): (&Range<i64>, &AtomicI64)| {
                reached.load(Ordering::Relaxed).clamp(offsets.start, offsets.end) - offsets.start
            };
            let done: i64 = shared.iter().zip(&self.reached).map(done).sum();
            let message = format!("its records to be compared with the source's: {done} of {all} offsets");
            self.observatory.set_waiting(self.key, Some(message));
            tokio::time::sleep(TELL_EVERY).await;
        }
    }

    fn refusal(&self, index: i32, why: &str) -> Trouble {
        let compacted = match start::is_compacted(&self.mirror.configs) {
            true => " (also logs that were only compacted differently are refused)",
            false => "",
        };
        let message = format!(
            "topic '{}' isn't adopted, and was left as it is: partition {index} {why}{compacted}; delete the mirror, then \
             the topic, and mirror it anew, or choose another name",
            self.mirror.name
        );
        Trouble::Lasting(MirrorError::DestinationLogDiverged, message)
    }
}

/// Returns the offset of the source's next record if that record has no key and the topic has a gap there.
fn keyless_only_at_source(ours: Option<&Record>, theirs: Option<&Record>) -> Option<i64> {
    let theirs = theirs.filter(|theirs| kafka::keyless::has_null_key(&theirs.body))?;
    ours.is_none_or(|ours| ours.offset > theirs.offset).then_some(theirs.offset)
}

/// Of the next record in each log, all before having been the same.
fn difference(ours: Option<&Record>, theirs: Option<&Record>) -> Option<String> {
    let offset = ours.iter().chain(&theirs).map(|record| record.offset).min()?;
    let what = match [ours, theirs].map(|record| record.filter(|record| record.offset == offset)) {
        [None, _] => "lacks the record that the source has",
        [_, None] => "has a record where the source has none,",
        [Some(ours), Some(theirs)] if ours.body != theirs.body => "has another record than the source",
        [Some(ours), Some(theirs)] if ours.timestamp_ms != theirs.timestamp_ms => {
            "has another timestamp than the source"
        }
        _ => return None,
    };
    Some(format!("{what} at offset {offset}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_both_logs_have_is_compared_and_there_must_be_some() {
        for (ours, source, expected) in [
            (0..10, 0..20, Some(0..10)),
            (3..10, 5..10, Some(5..10)),
            (7..10, 5..20, Some(7..10)),
            (0..0, 5..20, Some(0..0)),
            (10..10, 10..10, Some(10..10)),
            (0..21, 0..20, None),
            (0..10, 10..20, None),
            (10..10, 0..20, None),
        ] {
            assert_eq!(shared(&ours, &source).ok(), expected, "{ours:?} of {source:?}");
        }
    }

    #[test]
    fn only_a_missing_record_without_a_key_is_passed_over() {
        let record = |offset, body: &'static str| Record { offset, timestamp_ms: 1, body: body.into() };
        let (keyless, keyed) = (record(5, "\x01\x01\0"), record(5, "\x02k\x01\0"));
        assert_eq!(keyless_only_at_source(Some(&record(6, "a")), Some(&keyless)), Some(5));
        assert_eq!(keyless_only_at_source(None, Some(&keyless)), Some(5));
        assert_eq!(keyless_only_at_source(Some(&keyed), Some(&keyless)), None, "another record stands there");
        assert_eq!(keyless_only_at_source(None, Some(&keyed)), None);
    }

    #[test]
    fn every_kind_of_difference_is_named_with_its_offset() {
        let record = |offset, timestamp_ms, body: &'static str| {
            Some(Record { offset, timestamp_ms, body: body.into() })
        };
        for (ours, expected) in [
            (record(5, 1, "a"), None),
            (record(5, 1, "b"), Some("has another record than the source at offset 5")),
            (record(5, 2, "a"), Some("has another timestamp than the source at offset 5")),
            (record(4, 1, "a"), Some("has a record where the source has none, at offset 4")),
            (record(6, 1, "a"), Some("lacks the record that the source has at offset 5")),
            (None, Some("lacks the record that the source has at offset 5")),
        ] {
            assert_eq!(difference(ours.as_ref(), record(5, 1, "a").as_ref()).as_deref(), expected);
        }
        assert!(difference(record(5, 1, "a").as_ref(), None).is_some());
        assert_eq!(difference(None, None), None);
    }
}
