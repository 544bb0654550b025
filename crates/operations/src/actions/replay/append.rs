//! Brings the records of one request into their partition.
//!
//! Each round reads the partition to its end, and appends what is still missing. The last round appends nothing, so the
//! result describes the log. The same rounds resolve a lost response, a concurrent replay and a race with a client.

use std::collections::BTreeSet;
use std::time::Duration;

use api_model::{RecordDigest, ReplayCounts, ReplayedRecords};
use replay_rules::comparison::{KeyState, MemoryIndex, Verdict, judge, observe};
use replay_rules::limits;
use replay_rules::record::{Candidate, Fingerprint, Identity, Unfit};
use tokio::time::sleep;

use super::partition::{Failure, Partition, Place};
use crate::api::Api;
use crate::error::ApiResult;

/// With the pause after an error, the rounds outlast the election of a partition leader.
const ROUNDS_MAX: u32 = 30;
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of other records in a response, which are about 30 MB of JSON.
const OTHERS_MAX: usize = 200_000;
/// A round stops collecting the records of buried keys at this size.
const RESTORED_BYTES_MAX: usize = 32 * 1024 * 1024;

pub(super) struct Replay {
    api: Api,
    place: Place,
    records: Vec<Candidate>,
    /// It holds only the identities and keys of `records`, so its size does not depend on the partition.
    index: MemoryIndex,
    passes: u32,
    compared_until: Option<i64>,
    others: Option<Vec<RecordDigest>>,
    /// The number of records that the first round found.
    present_before: Option<u64>,
    /// The offsets in the export of the records that a leader has acknowledged.
    acknowledged: BTreeSet<i64>,
    /// The key and the identity of each client's record that this request has sent again.
    restored: BTreeSet<(u128, Identity)>,
}

/// The fingerprints of a request's records.
struct Wanted {
    each: Vec<Result<Fingerprint, Unfit>>,
    identities: BTreeSet<Identity>,
    keys: BTreeSet<u128>,
}

impl Wanted {
    fn of(records: &[Candidate], is_compacted: bool) -> Self {
        let each = Vec::from_iter(records.iter().map(|record| record.fingerprint(is_compacted)));
        let identities = each.iter().flatten().map(|record| record.identity).collect();
        let keys = each.iter().flatten().filter_map(|record| record.key).collect();
        Self { each, identities, keys }
    }
}

impl Replay {
    pub fn new(api: Api, place: Place, records: Vec<Candidate>, compared_until: Option<i64>) -> Self {
        Self {
            api,
            place,
            records,
            index: MemoryIndex::default(),
            passes: 0,
            compared_until,
            others: compared_until.map(|_| Vec::new()),
            present_before: None,
            acknowledged: BTreeSet::new(),
            restored: BTreeSet::new(),
        }
    }

    pub async fn run(mut self, validate_only: bool) -> ApiResult<ReplayedRecords> {
        let result = self.rounds(validate_only).await;
        if !self.acknowledged.is_empty() || !self.restored.is_empty() {
            let Place { cluster, at } = &self.place;
            self.api.log_replay(&cluster.name, at, self.acknowledged.len(), self.restored.len());
            // The caller needs the result of the append more than the error of its event, which the log has.
            let _ = self.api.record_replay(&cluster.name, &at.topic).await;
        }
        let counts = result.map_err(|failure| self.place.explain(failure))?;
        Ok(ReplayedRecords { counts, compared_until: self.compared_until.unwrap_or(0), others: self.others })
    }

    async fn rounds(&mut self, validate_only: bool) -> Result<ReplayCounts, Failure> {
        let (place, mut wanted) = (self.place.clone(), None);
        for round in 1..=ROUNDS_MAX {
            let attempt = async {
                let partition = Partition::open(&self.api, &place).await?;
                let wanted =
                    wanted.get_or_insert_with(|| Wanted::of(&self.records, partition.limits.compacted));
                self.round(&partition, wanted, validate_only).await
            };
            match attempt.await {
                Ok(Some(counts)) => return Ok(counts),
                Ok(None) => {}
                Err(failure) if failure.may_pass() && round < ROUNDS_MAX => sleep(PAUSE).await,
                Err(failure) => return Err(failure),
            }
        }
        Err(place
            .refusal("its clients keep writing to the replayed keys; stop them, and repeat the replay")
            .into())
    }

    /// Returns the counts if nothing is left to append.
    async fn round(
        &mut self,
        partition: &Partition<'_>,
        wanted: &Wanted,
        validate_only: bool,
    ) -> Result<Option<ReplayCounts>, Failure> {
        let (sequence, end) = partition.sequence_and_end().await?;
        self.read_until(end, partition, wanted).await?;
        if partition.limits.compacted {
            self.pass(wanted);
        }
        let (mut counts, verdicts) = (ReplayCounts::default(), self.pass(wanted));
        verdicts.iter().for_each(|verdict| verdict.add_to(&mut counts));
        let present_before = *self.present_before.get_or_insert(counts.present);
        let missing = self.records.iter().zip(verdicts).filter(|(_, verdict)| *verdict == Verdict::Missing);
        let missing = Vec::from_iter(missing.map(|(record, _)| record));
        for record in &missing {
            let refusal = |why: &str| self.place.refusal(format!("exported offset {}: {why}", record.offset));
            limits::check(&partition.limits, record).map_err(|why| refusal(&why))?;
            if self.acknowledged.contains(&record.offset) {
                let why = "the leader has acknowledged the record, but does not return it; check the topic's \
                     retention, let any other replay end, and repeat this one";
                return Err(refusal(why).into());
            }
        }
        let buried =
            BTreeSet::from_iter(self.index.keys.iter().filter_map(|(key, state)| self.buried(*key, state)));
        if validate_only {
            return Ok(Some(ReplayCounts { restored_keys: buried.len() as u64, ..counts }));
        }
        if missing.is_empty() && buried.is_empty() {
            let appended = counts.present.saturating_sub(present_before);
            let restored_keys = BTreeSet::from_iter(self.restored.iter().map(|(key, _)| key)).len() as u64;
            return Ok(Some(ReplayCounts {
                appended,
                present: counts.present - appended,
                restored_keys,
                ..counts
            }));
        }
        if !buried.is_empty() {
            // These go first, because a missing record of the same key is newer.
            let copies = read_buried(&self.place, partition, &buried).await?;
            let fingerprints = copies.iter().flat_map(|copy| copy.fingerprint(true));
            self.restored.extend(fingerprints.filter_map(|copy| Some((copy.key?, copy.identity))));
            append(partition, &Vec::from_iter(&copies), (sequence, end), &mut BTreeSet::new()).await?;
        } else {
            append(partition, &missing, (sequence, end), &mut self.acknowledged).await?;
        }
        Ok(None)
    }

    async fn read_until(
        &mut self,
        end: i64,
        partition: &Partition<'_>,
        wanted: &Wanted,
    ) -> Result<(), Failure> {
        let timestamp_min_ms = wanted.identities.first().map_or(i64::MAX, |(timestamp_ms, _)| *timestamp_ms);
        let mut offset = partition.start(self.compared_until, timestamp_min_ms, end).await?;
        self.compared_until = Some(offset);
        while offset < end {
            let read = partition.read(offset, |record| {
                let record = record.fingerprint(partition.limits.compacted);
                let is_wanted = wanted.identities.contains(&record.identity);
                if is_wanted || record.key.is_some_and(|key| wanted.keys.contains(&key)) {
                    let Ok(()) = observe(&mut self.index, &record, is_wanted);
                }
                if !is_wanted && (record.is_replayed || record.key.is_some()) {
                    self.others.take_if(|others| others.len() == OTHERS_MAX);
                    self.others.iter_mut().for_each(|others| others.push(record.to_digest()));
                }
            });
            offset = read.await?;
            self.compared_until = Some(offset);
        }
        Ok(())
    }

    fn pass(&mut self, wanted: &Wanted) -> Vec<Verdict> {
        self.passes += 1;
        let verdict = |record: &Result<Fingerprint, Unfit>| {
            let Ok(verdict) = judge(&mut self.index, self.passes, *record);
            verdict
        };
        wanted.each.iter().map(verdict).collect()
    }

    /// Works like [`KeyState::buried`]. A restored record can itself land behind a client's next one, whatever its timestamp.
    fn buried(&self, key: u128, state: &KeyState) -> Option<i64> {
        let (identity, offset) = state.of_clients?;
        let is_outdated_copy = identity != state.last && self.restored.contains(&(key, state.last));
        state.buried().or(is_outdated_copy.then_some(offset))
    }
}

/// Reads the records at these offsets, up to a size limit.
async fn read_buried(
    place: &Place,
    partition: &Partition<'_>,
    offsets: &BTreeSet<i64>,
) -> Result<Vec<Candidate>, Failure> {
    let (mut copies, mut bytes, mut next) = (Vec::new(), 0, 0);
    while let Some(offset) = offsets.range(next..).next().filter(|_| bytes < RESTORED_BYTES_MAX) {
        let read = partition.read(*offset, |record| {
            if offsets.contains(&record.offset) {
                bytes += record.body.len();
                let (offset, timestamp_ms) = (record.offset, record.timestamp_ms);
                copies.push(Candidate { offset, timestamp_ms, body: record.body.to_vec(), unfit: None });
            }
        });
        next = read.await?;
    }
    if let Some(offset) = offsets.first().filter(|_| copies.is_empty()) {
        let why = format!(
            "a replayed record has landed behind the newer one at offset {offset}, which compaction has removed since; \
             let the clients write their latest values again"
        );
        return Err(place.refusal(why).into());
    }
    Ok(copies)
}

/// Appends the records in their order. It stops after a duplicate, which means that another replay has written.
async fn append(
    partition: &Partition<'_>,
    mut records: &[&Candidate],
    (mut sequence, end): (i32, i64),
    acknowledged: &mut BTreeSet<i64>,
) -> Result<(), Failure> {
    while !records.is_empty() {
        let response = partition.append(records, &mut sequence).await?;
        let (sent, rest) = records.split_at(response.records);
        // A batch below `end` was compared already, so it holds other records.
        if response.base_offset >= end {
            acknowledged.extend(sent.iter().map(|record| record.offset));
        }
        records = if response.is_duplicate { &[] } else { rest };
    }
    Ok(())
}
