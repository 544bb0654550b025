//! Incremental fetch sessions (KIP-227). A session stores a fetcher's partitions and the offsets last sent
//! for each, so that a response contains only changes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::fetch_request::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use uuid::Uuid;

/// `max.incremental.fetch.session.cache.slots`. Further fetchers get no session.
const SESSIONS_MAX: usize = 1_000;

const NO_SESSION: i32 = 0;
const FIRST_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// A partition, by name up to Fetch 12, by topic id from 13 on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub partition: i32,
    pub topic_id: Uuid,
    pub topic: String,
}

/// The fetch parameters of one partition.
#[derive(Debug, Clone)]
pub struct RequestedPartition {
    pub key: Key,
    pub leader_epoch: i32,
    pub offset: i64,
    pub last_fetched_epoch: i32,
    pub bytes_max: i32,
    /// True if the topic with this id existed at an earlier response in the session.
    pub known: bool,
}

#[derive(Debug)]
struct CachedPartition {
    requested: RequestedPartition,
    /// Partitions are read in this order.
    turn: u64,
    sent_high_watermark: i64,
    sent_log_start: i64,
}

#[derive(Debug)]
struct Session {
    next_epoch: i32,
    by_id: bool,
    partitions: BTreeMap<Key, CachedPartition>,
    /// A turn that is greater than the turn of every partition.
    next_turn: u64,
}

/// The sessions of one broker.
#[derive(Debug, Default)]
pub struct Sessions {
    open: BTreeMap<i32, Session>,
}

/// The partitions that a request fetches, and its session mode.
#[derive(Debug)]
pub struct ResolvedFetch {
    pub partitions: Vec<RequestedPartition>,
    mode: SessionMode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionMode {
    Sessionless,
    /// A full fetch that opens a session.
    NewSession,
    Incremental(i32),
}

impl Sessions {
    /// Returns the partitions that a request fetches, including those of its session.
    ///
    /// # Errors
    /// Returns `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH` or `FETCH_SESSION_TOPIC_ID_ERROR`.
    pub fn resolve(&mut self, request: &FetchRequest, by_id: bool) -> Result<ResolvedFetch, Code> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        if epoch == FIRST_EPOCH || epoch == FINAL_EPOCH {
            self.open.remove(&id);
            let mode = if epoch == FIRST_EPOCH { SessionMode::NewSession } else { SessionMode::Sessionless };
            return Ok(ResolvedFetch { partitions: requested_partitions(request), mode });
        }
        let session = self.open.get_mut(&id).ok_or(Code::FetchSessionIdNotFound)?;
        if session.next_epoch != epoch {
            return Err(Code::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(Code::FetchSessionTopicIdError);
        }
        session.next_epoch = epoch_after(epoch);
        session.update(request);
        if session.partitions.is_empty() {
            self.open.remove(&id);
            return Ok(ResolvedFetch {
                partitions: requested_partitions(request),
                mode: SessionMode::Sessionless,
            });
        }
        let mut in_turn: Vec<&CachedPartition> = session.partitions.values().collect();
        in_turn.sort_unstable_by_key(|cached| cached.turn);
        let partitions = in_turn.into_iter().map(|cached| cached.requested.clone()).collect();
        Ok(ResolvedFetch { partitions, mode: SessionMode::Incremental(id) })
    }

    /// Returns the session id and the results that are new to the session's fetcher.
    pub fn filter_response(
        &mut self,
        resolved: &ResolvedFetch,
        by_id: bool,
        new_id: i32,
        mut results: Vec<(Key, PartitionData)>,
    ) -> (i32, Vec<(Key, PartitionData)>) {
        match resolved.mode {
            SessionMode::Sessionless => (NO_SESSION, results),
            SessionMode::NewSession if self.open.len() >= SESSIONS_MAX || self.open.contains_key(&new_id) => {
                (NO_SESSION, results)
            }
            SessionMode::NewSession => {
                self.open.insert(new_id, Session::open(resolved, by_id, &results));
                (new_id, results)
            }
            SessionMode::Incremental(id) => {
                if let Some(session) = self.open.get_mut(&id) {
                    results.retain(|(key, data)| session.must_send(key, data));
                }
                (id, results)
            }
        }
    }
}

impl Session {
    /// Opens a session whose partitions have the order of `results`.
    fn open(resolved: &ResolvedFetch, by_id: bool, results: &[(Key, PartitionData)]) -> Self {
        let asked: BTreeMap<&Key, &RequestedPartition> =
            resolved.partitions.iter().map(|wanted| (&wanted.key, wanted)).collect();
        let told = (0..).zip(results).filter_map(|(turn, (key, data))| {
            Some((key.clone(), CachedPartition::from_response(asked.get(key)?, turn, data)))
        });
        Self {
            next_epoch: epoch_after(FIRST_EPOCH),
            by_id,
            partitions: told.collect(),
            next_turn: results.len() as u64,
        }
    }

    fn update(&mut self, request: &FetchRequest) {
        for wanted in requested_partitions(request) {
            match self.partitions.entry(wanted.key.clone()) {
                Entry::Occupied(cached) => {
                    let cached = cached.into_mut();
                    cached.requested = RequestedPartition { known: cached.requested.known, ..wanted };
                }
                Entry::Vacant(place) => {
                    place.insert(CachedPartition {
                        requested: wanted,
                        turn: self.next_turn,
                        sent_high_watermark: -1,
                        sent_log_start: -1,
                    });
                    self.next_turn += 1;
                }
            }
        }
        for forgotten in &request.forgotten_topics_data {
            for &partition in &forgotten.partitions {
                self.partitions.remove(&Key {
                    partition,
                    topic_id: forgotten.topic_id,
                    topic: forgotten.topic.to_string(),
                });
            }
        }
    }

    /// Returns true if the partition's result is new to the fetcher. A partition with records moves to the end of the
    /// read order, so that full responses do not starve the other partitions.
    fn must_send(&mut self, key: &Key, data: &PartitionData) -> bool {
        let Some(cached) = self.partitions.get_mut(key) else { return true };
        let with_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        let failed = data.error_code != 0;
        let diverged = data.diverging_epoch.epoch >= 0;
        let moved = cached.sent_high_watermark != data.high_watermark
            || cached.sent_log_start != data.log_start_offset;
        cached.sent_high_watermark = if failed { -1 } else { data.high_watermark };
        cached.sent_log_start = data.log_start_offset;
        cached.requested.known |= is_known(data);
        if with_records {
            cached.turn = self.next_turn;
            self.next_turn += 1;
        }
        with_records || failed || diverged || moved
    }
}

impl CachedPartition {
    fn from_response(wanted: &RequestedPartition, turn: u64, data: &PartitionData) -> Self {
        let sent_high_watermark = if data.error_code == 0 { data.high_watermark } else { -1 };
        let wanted = RequestedPartition { known: is_known(data), ..wanted.clone() };
        Self { requested: wanted, turn, sent_high_watermark, sent_log_start: data.log_start_offset }
    }
}

fn is_known(data: &PartitionData) -> bool {
    data.error_code != Code::UnknownTopicId.code()
}

fn epoch_after(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

fn requested_partitions(request: &FetchRequest) -> Vec<RequestedPartition> {
    let mut all = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            all.push(RequestedPartition {
                key: Key {
                    topic: topic.topic.to_string(),
                    topic_id: topic.topic_id,
                    partition: partition.partition,
                },
                leader_epoch: partition.current_leader_epoch,
                offset: partition.fetch_offset,
                last_fetched_epoch: partition.last_fetched_epoch,
                bytes_max: partition.partition_max_bytes,
                known: false,
            });
        }
    }
    all
}
