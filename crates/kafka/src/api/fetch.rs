//! Fetch requests with incremental fetch sessions (KIP-227). A request lists only the partitions that have
//! changed since the previous request, and a response contains only the partitions that have new data or
//! state.
//!
//! A session builds the requests and decodes the responses. The caller owns the connection and awaits each
//! response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse};
use kafka_protocol::protocol::{Encodable, StrBytes};
use uuid::Uuid;

use crate::client::topic_name;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, I16, I32, I64, KnownTags, Since, Str, Tags, Until};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, PendingResponse};
use crate::record::legacy;
use crate::record::split::AbortedTxn;

/// Version 13 (Kafka 3.1 and later) identifies topics by id. A recreated topic then causes an error and is
/// never confused with its predecessor.
pub(crate) static FETCH: Api = api!(
    Fetch,
    versions: [13, 11, 12, 10, 9, 8, 7, 6, 5, 4],
    flexible_from: 12,
    response: RESPONSE
);
static FETCH_BY_NAME: Api =
    api!(Fetch, versions: [11, 12, 10, 9, 8, 7, 6, 5, 4], flexible_from: 12, response: RESPONSE);
const RESPONSE: &[Field] = &[
    I32,
    Since(SESSIONS_FROM, &[I16, I32]),
    Array(&[Until(12, &[Str]), Since(13, &[Field::Uuid]), Array(PARTITION), Tags]),
    Tags,
];
const PARTITION: &[Field] = &[
    I32,
    I16,
    I64,
    I64,
    Since(5, &[I64]),
    Array(&[I64, I64, Tags]),
    Since(11, &[I32]),
    Field::Bytes,
    // The known tags are the diverging epoch, the current leader and the snapshot id.
    KnownTags(&[(0, &[I32, I64, Tags]), (1, &[I32, I32, Tags]), (2, &[I64, I32, Tags])]),
];

/// The first version with fetch sessions. In earlier versions, every request lists all its partitions.
const SESSIONS_FROM: i16 = 7;

/// The isolation level of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Reads up to the high watermark, including open transactions.
    ReadUncommitted,
    /// Reads up to the last stable offset.
    ReadCommitted,
}
const CONSUMER: BrokerId = BrokerId(-1);

/// The allowance for a batch that exceeds the fetch limits. A broker returns the first batch of a response
/// regardless of the limits (KIP-74). The value is the largest `message.max.bytes` that is used in practice.
const OVERSIZE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The request timeout, in addition to the time that the broker may wait for data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub wait_max_ms: i32,
    pub min_bytes: i32,
    pub isolation: Isolation,
    pub response_bytes_max: i32,
    pub partition_bytes_max: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: i32,
}

/// The position from which a partition is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    pub topic_id: Uuid,
    pub offset: i64,
    /// The leader epoch that the client knows. A broker with a different epoch rejects the fetch. -1 disables
    /// the check.
    pub leader_epoch: i32,
    /// A limit for this partition that is lower than the per-partition limit in [`FetchLimits`].
    pub bytes_max: Option<i32>,
}

/// The part of a fetch response that belongs to one partition.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    pub partition: TopicPartition,
    pub error: Option<ErrorCode>,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// The log start offset, or -1 in Fetch version 4.
    pub log_start_offset: i64,
    /// The broker from which the leader asks the client to fetch instead (KIP-392). `records` is then empty.
    pub preferred_read_replica: Option<i32>,
    /// The aborted transactions that overlap `records`. The list is empty for a `read_uncommitted` fetch.
    pub aborted: Vec<AbortedTxn>,
    /// Complete batches, possibly followed by a truncated one. The bytes share the response frame, unless they
    /// began with messages of an old format, which are converted.
    pub records: Bytes,
}

/// Fetches once from one partition, up to the high watermark. The request uses no session and does not wait
/// for new data.
///
/// # Errors
/// Returns the errors of [`FetchSession::start`] and [`FetchSession::finish`]. A partition-level error is in
/// the returned value.
pub async fn fetch_once(
    connection: &Connection,
    partition: &TopicPartition,
    position: FetchPosition,
    bytes_max: i32,
) -> Result<FetchedPartition, Error> {
    fetch_sessionless(connection, partition, position, bytes_max, Isolation::ReadUncommitted).await
}

/// Works like [`fetch_once`], but reads up to the last stable offset and returns the aborted transactions.
///
/// # Errors
/// Returns the same errors as [`fetch_once`].
pub async fn fetch_committed_once(
    connection: &Connection,
    partition: &TopicPartition,
    position: FetchPosition,
    bytes_max: i32,
) -> Result<FetchedPartition, Error> {
    fetch_sessionless(connection, partition, position, bytes_max, Isolation::ReadCommitted).await
}

/// The time that a single fetch waits for records in remote storage (KIP-405). Kafka 3.6 and 3.7 wait for
/// remote records only as long as the fetch's max wait (`DelayedRemoteFetch`). The broker still returns local
/// records at once, because `min_bytes` is 0.
pub const REMOTE_WAIT_MS: i32 = 5_000;

async fn fetch_sessionless(
    connection: &Connection,
    partition: &TopicPartition,
    position: FetchPosition,
    bytes_max: i32,
    isolation: Isolation,
) -> Result<FetchedPartition, Error> {
    let limits = FetchLimits {
        wait_max_ms: REMOTE_WAIT_MS,
        min_bytes: 0,
        isolation,
        response_bytes_max: bytes_max,
        partition_bytes_max: bytes_max,
    };
    let wanted = BTreeMap::from([(partition.clone(), position)]);
    let fetched =
        fetch_many(connection, &wanted, limits).await?.into_iter().find(|s| s.partition == *partition);
    fetched.ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: format!("Fetch response without {}[{}]", partition.topic, partition.partition),
    })
}

/// Fetches once from several partitions, without a session. A throttled response has no partition.
///
/// # Errors
/// Returns the same errors as [`fetch_once`].
pub async fn fetch_many(
    connection: &Connection,
    wanted: &BTreeMap<TopicPartition, FetchPosition>,
    limits: FetchLimits,
) -> Result<Vec<FetchedPartition>, Error> {
    let mut session = FetchSession { epoch: SESSIONLESS, ..FetchSession::default() };
    let body = session.start(connection, wanted, limits).await?.wait().await?;
    session.finish(connection, body)
}

/// Sends a Fetch for no partition, which needs no grant. It shows whether such requests reach the broker.
///
/// # Errors
/// Returns the same errors as [`fetch_once`].
pub async fn probe(connection: &Connection) -> Result<(), Error> {
    let limits = FetchLimits {
        wait_max_ms: 0,
        min_bytes: 0,
        isolation: Isolation::ReadUncommitted,
        response_bytes_max: 1,
        partition_bytes_max: 1,
    };
    fetch_many(connection, &BTreeMap::new(), limits).await.map(drop)
}

/// The session epoch of a request that does not use a session.
const SESSIONLESS: i32 = -1;

/// A fetch session with one broker, over one connection.
#[derive(Debug, Default)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    /// The partitions and positions that the broker has in its session.
    known: BTreeMap<TopicPartition, FetchPosition>,
    /// The API of the request in flight.
    api: Option<&'static Api>,
    /// The number of requests so far that have added partitions.
    additions: usize,
    /// The throttle time of the last response, in milliseconds. `None` if that response was a session error.
    throttle_ms: Option<i32>,
    rack: StrBytes,
}

impl FetchSession {
    /// Sets the rack from which the leader picks a preferred read replica (KIP-392, version 11 and later).
    pub fn set_rack(&mut self, rack: Option<Arc<str>>) {
        self.rack = rack.map(|rack| StrBytes::from_string(rack.to_string())).unwrap_or_default();
    }

    /// Returns true if the partitions that the last response omitted are unchanged. A session error and a
    /// throttled response (KIP-219) omit every partition, even one that has new data.
    pub fn omitted_are_unchanged(&self) -> bool {
        self.throttle_ms == Some(0)
    }

    /// Returns the throttle time of the last response in milliseconds, if the broker throttled it.
    pub fn throttled_ms(&self) -> Option<i32> {
        self.throttle_ms.filter(|ms| *ms > 0)
    }

    /// Sends the next request of the session for exactly the `wanted` partitions.
    ///
    /// # Errors
    /// Returns the errors of [`Connection::start`]. The caller should then drop the session and its
    /// connection.
    pub async fn start(
        &mut self,
        connection: &Connection,
        wanted: &BTreeMap<TopicPartition, FetchPosition>,
        limits: FetchLimits,
    ) -> Result<PendingResponse, Error> {
        let api = self.choose_api(connection, wanted);
        let (version, ..) = connection.version(api)?;
        if version < SESSIONS_FROM {
            self.known.clear();
        }
        let request = self.request(wanted, limits);
        self.api = Some(api);
        let mut body = BytesMut::new();
        request.encode(&mut body, version).map_err(|e| Error::Protocol {
            address: connection.address().to_owned(),
            reason: format!("cannot encode the Fetch request: {e}"),
        })?;
        let frame_bytes_max = limits.response_bytes_max as usize + OVERSIZE_BYTES_MAX;
        let timeout = RESPONSE_TIMEOUT + Duration::from_millis(limits.wait_max_ms as u64);
        connection.start(api, vec![body.freeze()], frame_bytes_max, timeout).await
    }

    /// Chooses the Fetch version. Topic ids are used only if the broker supports them and every topic in the
    /// session has one.
    fn choose_api(
        &self,
        connection: &Connection,
        wanted: &BTreeMap<TopicPartition, FetchPosition>,
    ) -> &'static Api {
        let by_id = wanted.values().chain(self.known.values()).all(|p| !p.topic_id.is_nil());
        if by_id && connection.version(&FETCH).is_ok_and(|(version, ..)| version >= 13) {
            &FETCH
        } else {
            &FETCH_BY_NAME
        }
    }

    fn request(
        &mut self,
        wanted: &BTreeMap<TopicPartition, FetchPosition>,
        limits: FetchLimits,
    ) -> FetchRequest {
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(limits.wait_max_ms)
            .with_min_bytes(limits.min_bytes)
            .with_max_bytes(limits.response_bytes_max)
            .with_isolation_level(limits.isolation as i8)
            .with_rack_id(self.rack.clone())
            .with_session_id(self.id)
            .with_session_epoch(self.epoch);
        // This is the fast path for an idle session, in which thousands of partitions must cost little.
        if self.known == *wanted {
            return request;
        }
        let changed = wanted.iter().filter(|(key, position)| self.known.get(key) != Some(position));
        let mut changed: Vec<_> = changed.collect();
        // The broker rotates the partitions of a session for fairness, but serves added ones in request order. Without a
        // session, every request adds all partitions. The client therefore rotates them.
        if changed.iter().any(|(key, _)| !self.known.contains_key(key)) {
            self.additions = self.additions.wrapping_add(1);
            let first = self.additions % changed.len();
            changed.rotate_left(first);
        }
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (key, position) in changed {
            let partition = FetchPartition::default()
                .with_partition(key.partition)
                .with_current_leader_epoch(position.leader_epoch)
                .with_fetch_offset(position.offset)
                .with_partition_max_bytes(
                    position
                        .bytes_max
                        .map_or(limits.partition_bytes_max, |own| own.min(limits.partition_bytes_max)),
                );
            match topics.last_mut().filter(|t| t.topic.as_str() == &*key.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => {
                    let topic = FetchTopic::default()
                        .with_topic(topic_name(&key.topic))
                        .with_topic_id(position.topic_id);
                    topics.push(topic.with_partitions(vec![partition]));
                }
            }
        }
        let mut forgotten: Vec<ForgottenTopic> = Vec::new();
        for (key, position) in
            self.known.iter().filter(|(key, p)| wanted.get(key).is_none_or(|w| w.topic_id != p.topic_id))
        {
            match forgotten.last_mut().filter(|t| t.topic.as_str() == &*key.topic) {
                Some(topic) => topic.partitions.push(key.partition),
                None => {
                    let topic = ForgottenTopic::default()
                        .with_topic(topic_name(&key.topic))
                        .with_topic_id(position.topic_id);
                    forgotten.push(topic.with_partitions(vec![key.partition]));
                }
            }
        }
        self.known = wanted.clone();
        request.with_topics(topics).with_forgotten_topics_data(forgotten)
    }

    /// Decodes the response to the last request. If the broker has dropped the session, the result is empty
    /// and the next request starts a new session.
    ///
    /// # Errors
    /// Returns [`Error::Protocol`] for an invalid response, or [`Error::Broker`] for a top-level error code.
    pub fn finish(&mut self, connection: &Connection, body: Bytes) -> Result<Vec<FetchedPartition>, Error> {
        let api = self.api.unwrap_or(&FETCH);
        let response: FetchResponse = connection.decode(api, body)?;
        if let Some(code) = ErrorCode::of(response.error_code) {
            *self = Self { rack: self.rack.clone(), ..Self::default() };
            return match code {
                ErrorCode::FETCH_SESSION_ID_NOT_FOUND
                | ErrorCode::INVALID_FETCH_SESSION_EPOCH
                | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR => Ok(Vec::new()),
                code => Err(Error::Broker { what: format!("Fetch from {}", connection.address()), code }),
            };
        }
        let known = self.known.iter().filter(|_| !response.responses.is_empty());
        let names: BTreeMap<Uuid, Arc<str>> =
            known.map(|(key, position)| (position.topic_id, key.topic.clone())).collect();
        self.id = response.session_id;
        self.throttle_ms = Some(response.throttle_time_ms.max(0));
        // Epoch 0 opens a session. Later epochs run from 1 to `i32::MAX` and wrap to 1. Session id 0 means
        // that the broker created no session.
        self.epoch = if self.id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
        let mut fetched = Vec::new();
        for topic in response.responses {
            let name = match topic.topic.as_str() {
                "" => names.get(&topic.topic_id).cloned(),
                name => Some(Arc::from(name)),
            };
            // The topic was removed from the session while this request was in flight.
            let Some(name) = name else { continue };
            fetched.extend(topic.partitions.into_iter().map(|p| FetchedPartition {
                partition: TopicPartition { topic: name.clone(), partition: p.partition_index },
                error: ErrorCode::of(p.error_code),
                high_watermark: p.high_watermark,
                last_stable_offset: p.last_stable_offset,
                log_start_offset: p.log_start_offset,
                preferred_read_replica: Some(p.preferred_read_replica.0).filter(|broker| *broker >= 0),
                aborted: p.aborted_transactions.into_iter().flatten().map(aborted).collect(),
                records: legacy::upgrade(p.records.unwrap_or_default()),
            }));
        }
        if self.id == 0 {
            self.known.clear();
        }
        Ok(fetched)
    }
}

fn aborted(listed: AbortedTransaction) -> AbortedTxn {
    AbortedTxn { producer_id: listed.producer_id.0, first_offset: listed.first_offset }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(partitions: std::ops::Range<i32>) -> BTreeMap<TopicPartition, FetchPosition> {
        let position = FetchPosition { topic_id: Uuid::nil(), offset: 5, leader_epoch: 0, bytes_max: None };
        let key = |partition| TopicPartition { topic: "orders".into(), partition };
        partitions.map(|partition| (key(partition), position)).collect()
    }

    const LIMITS: FetchLimits = FetchLimits {
        wait_max_ms: 500,
        min_bytes: 1,
        isolation: Isolation::ReadCommitted,
        response_bytes_max: 1 << 20,
        partition_bytes_max: 1 << 20,
    };

    fn requested_partitions(request: &FetchRequest) -> Vec<i32> {
        request.topics.iter().flat_map(|t| &t.partitions).map(|p| p.partition).collect()
    }

    #[test]
    fn without_a_session_the_partition_order_rotates() {
        let mut session = FetchSession::default();
        let mut fronts: Vec<i32> = Vec::new();
        for _ in 0..4 {
            let requested = requested_partitions(&session.request(&wanted(0..4), LIMITS));
            let mut sorted = requested.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 1, 2, 3]);
            fronts.push(requested[0]);
            // The broker created no session, so the next request lists all partitions again.
            session.known.clear();
        }
        fronts.sort_unstable();
        assert_eq!(fronts, [0, 1, 2, 3]);
    }

    #[test]
    fn within_a_session_only_changed_partitions_are_sent() {
        let mut session = FetchSession::default();
        session.request(&wanted(0..4), LIMITS);
        session.id = 9;
        let mut moved = wanted(1..4);
        moved.values_mut().next().expect("partition 1").offset = 6;
        let request = session.request(&moved, LIMITS);
        assert_eq!(requested_partitions(&request), [1]);
        assert_eq!(request.forgotten_topics_data[0].partitions, [0]);
    }
}
