//! Reads and writes the partition that receives a replay.

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use api_model::ReplayLimits;
use api_model::names::check_topic;
use catalog::Cluster;
use data_path::clusters::partition_leaders;
use kafka::api::acls::Operation;
use kafka::api::fetch::{
    self, FetchLimits, FetchPosition, FetchedPartition, Isolation, REMOTE_WAIT_MS, TopicPartition,
};
use kafka::api::produce::{self, PartitionBatch};
use kafka::api::{authorized, offsets, producers, topics};
use kafka::record::batch::{BatchHeader, HEADER_BYTES};
use kafka::record::filler::GAP_KEY;
use kafka::record::records::{Records, build_batch, decompress, put_record};
use kafka::record::transactional::{Role, roles};
use kafka::{Connection, Error, ErrorCode};
use replay_rules::limits::{self, RECORD_OVERHEAD_BYTES};
use replay_rules::record::{Candidate, Fingerprint};
use tokio::time::{Instant, sleep};

use super::admission;
use crate::api::{Api, find_cluster};
use crate::error::{ApiError, ApiResult};

/// The producer id of every replay. Brokers assign ids from 0 upwards, so no client gets it. All replays of a partition
/// share one sequence, so a leader refuses a batch if another replay has written since the sequence was read.
const PRODUCER_ID: i64 = i64::MAX - 1;
/// The byte limit of one fetch. A broker still returns a larger batch whole.
const READ_BYTES: i32 = 4 * 1024 * 1024;
/// Larger batches gain little, and a topic that compresses them may get more bytes than were sent.
const BATCH_BYTES_MAX: usize = 512 * 1024;
/// The time for which a leader may wait for its followers.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time to wait for records to become readable. It exceeds the default `transaction.timeout.ms` and the
/// coordinator's interval for aborts.
const READABLE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) enum Failure {
    Kafka(Error),
    Refused(ApiError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Kafka(error)
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

impl Failure {
    pub fn may_pass(&self) -> bool {
        let Self::Kafka(error) = self else { return false };
        match error {
            Error::Broker { code, .. } => {
                code.is_retriable()
                    || [ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::OFFSET_OUT_OF_RANGE]
                        .contains(code)
            }
            Error::Closed { .. } | Error::Deadline { .. } | Error::Connect { .. } | Error::NotSent { .. } => {
                true
            }
            _ => false,
        }
    }
}

/// A partition of a registered cluster.
#[derive(Clone)]
pub(super) struct Place {
    pub cluster: Arc<Cluster>,
    pub at: TopicPartition,
}

impl Place {
    pub fn new(api: &Api, cluster: &str, topic: &str, partition: u32) -> ApiResult<Self> {
        let catalog = &api.catalog().catalog;
        // The responses reveal which records the cluster has.
        api.caller.require_readable(catalog, cluster)?;
        check_topic("topic", topic)?;
        let partition =
            i32::try_from(partition).map_err(|_| ApiError::invalid("partition", "is too large"))?;
        let at = TopicPartition { topic: topic.into(), partition };
        let cluster = find_cluster(catalog, cluster)?.clone();
        admission::require_role(&api.caller, catalog, &cluster, topic)?;
        Ok(Self { cluster, at })
    }

    pub fn refusal(&self, why: impl std::fmt::Display) -> ApiError {
        let TopicPartition { topic, partition } = &self.at;
        ApiError::conflict(format!(
            "cannot replay into {topic}[{partition}] on '{}': {why}",
            self.cluster.name
        ))
    }

    fn lacks_grant(&self) -> ApiError {
        self.refusal("grant Lockstep's principal READ, WRITE, DESCRIBE and DESCRIBE_CONFIGS on the topic")
    }

    pub fn explain(&self, failure: Failure) -> ApiError {
        let may_pass = failure.may_pass();
        match failure {
            Failure::Refused(error) => error,
            Failure::Kafka(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                self.lacks_grant()
            }
            Failure::Kafka(error) if may_pass => {
                let cluster = format!("cluster '{}'", self.cluster.name);
                PreflightError::Unreachable { cluster, message: error.to_string() }.into()
            }
            Failure::Kafka(error) => self.refusal(error),
        }
    }
}

/// A record that the partition's consumers receive.
pub(super) struct Stored<'a> {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub body: &'a [u8],
    pub is_replayed: bool,
}

impl Stored<'_> {
    pub fn fingerprint(&self, is_compacted: bool) -> Fingerprint {
        let found = Fingerprint::of(self.offset, self.timestamp_ms, self.body, is_compacted);
        Fingerprint { is_replayed: self.is_replayed, ..found }
    }
}

pub(super) struct Acknowledgement {
    pub records: usize,
    pub base_offset: i64,
    /// True if the leader already had a batch with these sequence numbers, and has appended nothing.
    pub is_duplicate: bool,
}

/// A connection to the partition's current leader.
pub(super) struct Partition<'a> {
    place: &'a Place,
    connection: Connection,
    position: FetchPosition,
    pub limits: ReplayLimits,
}

impl<'a> Partition<'a> {
    /// Connects to the leader, and checks that the topic may and can take a replay.
    pub async fn open(api: &Api, place: &'a Place) -> Result<Self, Failure> {
        let (cluster, name) = (&place.cluster, &*place.at.topic);
        admission::check(&api.catalog().catalog, cluster, name)?;
        let client = api.clients.cluster(cluster).map_err(Error::from)?;
        let (metadata, granted) = authorized::on_topics(&client.any_broker().await?, &[name]).await?;
        if granted.get(name).is_some_and(|granted| !granted.allows(Operation::Write)) {
            return Err(place.lacks_grant().into());
        }
        let topic = match partition_leaders::listed(&metadata, name) {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                return Err(place
                    .refusal("the topic does not exist; create it, or name another cluster")
                    .into());
            }
            listed => listed?,
        };
        let Some(partition) = topic.partitions.get(&place.at.partition) else {
            let why = format!(
                "the topic has no such partition; raise its partitions to {}",
                place.at.partition as u32 + 1
            );
            return Err(place.refusal(why).into());
        };
        let no_leader = || Error::Broker { what: name.to_owned(), code: ErrorCode::LEADER_NOT_AVAILABLE };
        let configs = topics::topic_configs(&client, name).await?;
        let limits =
            limits::of(|key| configs.get(key).map(|config| config.value.as_str()), api.clock.now_ms());
        let limits = limits.map_err(|why| place.refusal(why))?;
        let connection = client.control(partition.leader.ok_or_else(no_leader)?).await?;
        let position = FetchPosition {
            topic_id: topic.topic_id,
            offset: 0,
            leader_epoch: partition.leader_epoch,
            bytes_max: None,
        };
        Ok(Self { place, connection, position, limits })
    }

    /// Returns the next sequence number of replays, and a log end offset below which all earlier ones lie.
    pub async fn sequence_and_end(&self) -> Result<(i32, i64), Error> {
        let TopicPartition { topic, partition } = &self.place.at;
        let states = producers::describe_producers(&self.connection, topic, *partition).await?;
        let own = states.iter().find(|state| state.producer_id == PRODUCER_ID);
        Ok((own.map_or(0, |state| advance(state.last_sequence, 1)), self.ends().await?.end_offset))
    }

    async fn ends(&self) -> Result<offsets::LogEnds, Error> {
        let TopicPartition { topic, partition } = &self.place.at;
        offsets::log_ends(&self.connection, topic, *partition, self.position.leader_epoch).await
    }

    /// Returns the offset at which a comparison continues, or starts for records from `timestamp_ms` on.
    pub async fn start(
        &self,
        compared_until: Option<i64>,
        timestamp_ms: i64,
        end: i64,
    ) -> Result<i64, Failure> {
        let TopicPartition { topic, partition } = &self.place.at;
        let (connection, epoch) = (&self.connection, self.position.leader_epoch);
        let offset = match compared_until {
            Some(offset) if offset > end => {
                let why = format!(
                    "it ends at offset {end}, but was compared up to {offset}; start the replay again"
                );
                return Err(self.place.refusal(why).into());
            }
            Some(offset) => offset,
            // ListOffsets gives negative timestamps other meanings.
            None if timestamp_ms <= 0 => 0,
            None => {
                let stable = offsets::last_stable_offset(connection, topic, *partition, epoch).await?;
                offsets::offset_at(connection, topic, *partition, epoch, timestamp_ms)
                    .await?
                    .unwrap_or(stable)
            }
        };
        Ok(offset.max(self.ends().await?.start_offset))
    }

    /// Visits the records of one fetch, and returns the next offset. `offset` must be below the log end.
    ///
    /// In a compacted topic it waits for open transactions, because their outcome decides the values of keys.
    pub async fn read(&self, offset: i64, mut visit: impl FnMut(Stored<'_>)) -> Result<i64, Failure> {
        let began = Instant::now();
        loop {
            let mut fetched = self.fetch(offset, Isolation::ReadCommitted).await?;
            if fetched.as_ref().is_some_and(|found| offset >= found.last_stable_offset)
                && !self.limits.compacted
            {
                fetched = self.fetch(offset, Isolation::ReadUncommitted).await?;
            }
            let mut next = offset;
            for (batch, role) in fetched.into_iter().flat_map(|found| roles(&found.records, found.aborted)) {
                if matches!(role, Role::Plain | Role::Transactional) {
                    let unreadable = |why| self.place.refusal(why);
                    let plain = decompress(&batch).map_err(unreadable)?;
                    for record in Records::new(&batch.header, &plain).map_err(unreadable)? {
                        let record = record.map_err(unreadable)?;
                        let names = record.headers.map(|(name, _)| name);
                        let is_filler = record.value.is_none() && names.eq([GAP_KEY.as_bytes()]);
                        if record.offset >= offset && !is_filler {
                            visit(Stored {
                                offset: record.offset,
                                timestamp_ms: record.timestamp_ms,
                                body: record.body,
                                is_replayed: batch.header.producer_id == PRODUCER_ID,
                            });
                        }
                    }
                }
                next = next.max(batch.header.next_offset());
            }
            if next > offset {
                return Ok(next);
            }
            if began.elapsed() >= READABLE_TIMEOUT {
                let why = format!(
                    "offset {offset} has not become readable within {} s; wait until its open transaction has ended \
                     and its replicas are in sync, and repeat the replay",
                    READABLE_TIMEOUT.as_secs()
                );
                return Err(self.place.refusal(why).into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `None` if a quota has emptied the response.
    async fn fetch(&self, offset: i64, isolation: Isolation) -> Result<Option<FetchedPartition>, Error> {
        let wanted = [(self.place.at.clone(), FetchPosition { offset, ..self.position })].into();
        let limits = FetchLimits {
            wait_max_ms: REMOTE_WAIT_MS,
            min_bytes: 0,
            isolation,
            response_bytes_max: READ_BYTES,
            partition_bytes_max: READ_BYTES,
        };
        let fetched = fetch::fetch_many(&self.connection, &wanted, limits).await?.pop();
        match fetched.as_ref().and_then(|found| found.error) {
            Some(code) => Err(Error::Broker { what: format!("Fetch at offset {offset}"), code }),
            None => Ok(fetched),
        }
    }

    /// Appends as many of the records as fit into a batch. `records` must not be empty.
    pub async fn append(
        &self,
        records: &[&Candidate],
        sequence: &mut i32,
    ) -> Result<Acknowledgement, Failure> {
        let bytes_max = BATCH_BYTES_MAX.min(self.limits.batch_bytes_max as usize);
        let base_timestamp = records[0].timestamp_ms;
        let (mut payload, mut count, mut max_timestamp) = (Vec::new(), 0, base_timestamp);
        for record in records {
            if count > 0
                && HEADER_BYTES + payload.len() + RECORD_OVERHEAD_BYTES + record.body.len() > bytes_max
            {
                break;
            }
            put_record(
                &mut payload,
                0,
                record.timestamp_ms.wrapping_sub(base_timestamp),
                count,
                &record.body,
            );
            max_timestamp = max_timestamp.max(record.timestamp_ms);
            count += 1;
        }
        let header = BatchHeader { max_timestamp, ..BatchHeader::without_producer(count, base_timestamp) };
        let batch = build_batch(&header, &payload).rewrite_header(PRODUCER_ID, 0, *sequence);
        let TopicPartition { topic, partition } = self.place.at.clone();
        let parts = [PartitionBatch { topic, partition, batch }];
        let body = produce::start(&self.connection, &parts, PRODUCE_TIMEOUT, None).await?.wait().await?;
        let response = produce::decode_response(&self.connection, body)?.0.pop();
        let response =
            response.ok_or_else(|| self.place.refusal("the Produce response lacks the partition"))?;
        let base_offset = response.base_offset.map_err(|(code, message)| {
            let what = if message.is_empty() { "Produce".into() } else { format!("Produce ({message})") };
            Error::Broker { what, code }
        })?;
        *sequence = advance(*sequence, count);
        Ok(Acknowledgement {
            records: count as usize,
            base_offset,
            is_duplicate: response.log_append_time_ms.is_some(),
        })
    }
}

/// Sequence numbers continue at 0 after the highest `i32`.
fn advance(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}
