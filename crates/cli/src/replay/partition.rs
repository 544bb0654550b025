//! Plans and replays the exported records of one partition.

use api_model::{
    DigestRecords, ExportedRecord, RecordDigest, RecordDigests, ReplayCounts, ReplayLimits, ReplayRecords,
    ReplayedRecords,
};
use replay_rules::comparison::{Verdict, judge, observe};
use replay_rules::limits;
use replay_rules::record::{Fingerprint, NO_TIMESTAMP};

use super::files::{Line, Sections};
use super::index::DiskIndex;
use crate::failure::Failure;

/// The size of the lines in one request. A longer line is sent alone.
pub(super) const REQUEST_BYTES: usize = 4 * 1024 * 1024;
/// The passes over a partition's exported records.
const LOOK_AHEAD: u32 = 1;
const PLAN: u32 = 2;
const REPLAY: u32 = 3;

/// The requests about the cluster that receives the records.
pub(super) trait Target {
    fn digests(&self, body: &DigestRecords) -> Result<RecordDigests, Failure>;
    fn replay(&self, body: &ReplayRecords) -> Result<ReplayedRecords, Failure>;
}

pub(super) struct Session<'a, 'i> {
    pub target: &'a dyn Target,
    pub index: DiskIndex<'i>,
    pub request_bytes: usize,
    /// It gets the number of exported records that have been handled since its last call.
    pub progress: Box<dyn FnMut(u64)>,
}

pub(super) struct Plan<'a> {
    number: u32,
    sections: &'a Sections,
    /// The request for the next page of digests.
    pub next: DigestRecords,
    is_compacted: bool,
    pub counts: ReplayCounts,
    /// The number of records to append that are older than the topic's retention.
    pub expired: u64,
    /// The number of records to append whose keys may have been deleted without a trace.
    pub beyond_tombstones: u64,
}

impl Plan<'_> {
    pub fn has_work(&self) -> bool {
        self.counts.appended + self.counts.restored_keys > 0
    }
}

/// The records of the next request.
#[derive(Default)]
struct Request {
    records: Vec<ExportedRecord>,
    bytes: usize,
}

impl Request {
    fn lacks_room(&self, line: &Line, bytes_max: usize) -> bool {
        self.bytes > 0 && self.bytes + line.bytes > bytes_max
    }

    fn push(&mut self, line: Line) {
        self.bytes += line.bytes;
        self.records.push(line.exported);
    }

    fn take(&mut self) -> Vec<ExportedRecord> {
        std::mem::take(self).records
    }
}

impl Session<'_, '_> {
    /// Compares the records with the partition, and checks that its brokers would accept the missing ones. Each
    /// partition has its own `number`.
    pub fn plan<'a>(
        &mut self,
        number: u32,
        (topic, partition): &(String, u32),
        sections: &'a Sections,
    ) -> Result<Plan<'a>, Failure> {
        self.index.partition = number;
        let (timestamp_min_ms, timestamp_max_ms) = sections.times.unwrap_or((i64::MAX, i64::MAX));
        let mut next = DigestRecords {
            topic: topic.clone(),
            partition: *partition,
            timestamp_min_ms,
            timestamp_max_ms,
            offset: None,
        };
        let limits = self.catch_up(&mut next)?;
        let is_compacted = limits.compacted;
        if is_compacted {
            sections.for_each(|line| {
                judge(&mut self.index, LOOK_AHEAD, line.record.fingerprint(true)).map(drop)
            })?;
        }
        let (mut counts, mut expired, mut beyond_tombstones) = (ReplayCounts::default(), 0, 0);
        sections.for_each(|Line { position, record, .. }| {
            (self.progress)(1);
            let verdict = judge(&mut self.index, PLAN, record.fingerprint(is_compacted))?;
            verdict.add_to(&mut counts);
            if verdict == Verdict::Missing {
                limits::check(&limits, &record)
                    .map_err(|why| position.failure(format!("topic '{topic}': {why}")))?;
                let is_before =
                    |time_ms| u64::from(record.timestamp_ms != NO_TIMESTAMP && record.timestamp_ms < time_ms);
                expired += is_before(limits.retained_since_ms);
                beyond_tombstones += is_before(limits.tombstones_since_ms);
            }
            Ok(())
        })?;
        Ok(Plan { number, sections, next, is_compacted, counts, expired, beyond_tombstones })
    }

    /// Judges the records again, because clients may have written since the plan, and sends the missing ones. `counts`
    /// grows with each response, so that it also describes a replay that fails.
    pub fn replay(&mut self, plan: &mut Plan<'_>, counts: &mut ReplayCounts) -> Result<(), Failure> {
        if !plan.has_work() {
            *counts += plan.counts;
            return Ok(());
        }
        self.index.partition = plan.number;
        let Plan { sections, next, is_compacted, .. } = plan;
        self.catch_up(next)?;
        let (mut missing, mut burying, mut buried_from) = (Request::default(), Request::default(), i64::MAX);
        sections.for_each(|line| {
            (self.progress)(1);
            let fingerprint = line.record.fingerprint(*is_compacted);
            let mut verdict = judge(&mut self.index, REPLAY, fingerprint)?;
            if verdict == Verdict::Missing && missing.lacks_room(&line, self.request_bytes) {
                if !self.send(missing.take(), next, counts)? {
                    return Err(Failure::new(format!(
                        "the clients of topic '{}' write faster than the replay can compare; slow them down",
                        next.topic
                    )));
                }
                // The next request starts behind the records that this response has listed.
                verdict = judge(&mut self.index, REPLAY, fingerprint)?;
            }
            match verdict {
                Verdict::Missing => missing.push(line),
                Verdict::Buries(offset) => {
                    if burying.lacks_room(&line, self.request_bytes) {
                        self.restore(burying.take(), buried_from, counts)?;
                    }
                    counts.present += 1;
                    buried_from = buried_from.min(offset);
                    burying.push(line);
                }
                _ => verdict.add_to(counts),
            }
            Ok(())
        })?;
        self.restore(burying.take(), buried_from, counts)?;
        self.send(missing.take(), next, counts).map(drop)
    }

    /// Returns false if the node could not list what others have written meanwhile.
    fn send(
        &mut self,
        records: Vec<ExportedRecord>,
        next: &mut DigestRecords,
        counts: &mut ReplayCounts,
    ) -> Result<bool, Failure> {
        if records.is_empty() {
            return Ok(true);
        }
        let replayed = self.target.replay(&ReplayRecords { records, compared_until: next.offset })?;
        *counts += replayed.counts;
        next.offset = Some(replayed.compared_until);
        self.note(replayed.others.as_deref().unwrap_or_default(), next)?;
        Ok(replayed.others.is_some())
    }

    /// Sends records that hide newer ones from `offset` on, so that the node writes those again.
    fn restore(
        &self,
        records: Vec<ExportedRecord>,
        offset: i64,
        counts: &mut ReplayCounts,
    ) -> Result<(), Failure> {
        if !records.is_empty() {
            let replayed = self.target.replay(&ReplayRecords { records, compared_until: Some(offset) })?;
            counts.restored_keys += replayed.counts.restored_keys;
        }
        Ok(())
    }

    /// Reads the digests up to the offset at which the partition ends now.
    fn catch_up(&mut self, next: &mut DigestRecords) -> Result<ReplayLimits, Failure> {
        let mut end = None;
        loop {
            let page = self.target.digests(next)?;
            self.note(&page.digests, next)?;
            (self.progress)(0);
            next.offset = Some(page.next_offset);
            if page.next_offset >= *end.get_or_insert(page.end_offset) {
                return Ok(page.limits);
            }
        }
    }

    fn note(&mut self, digests: &[RecordDigest], of: &DigestRecords) -> Result<(), Failure> {
        digests.iter().try_for_each(|digest| {
            let record = Fingerprint::from_digest(digest)
                .ok_or_else(|| Failure::new("the node sent an invalid digest"))?;
            observe(
                &mut self.index,
                &record,
                (of.timestamp_min_ms..=of.timestamp_max_ms).contains(&digest.timestamp_ms),
            )
        })
    }
}
