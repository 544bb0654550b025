//! Sends ListOffsets requests, and joins the concurrent reads of one connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use runtime::batch::Batched;

use super::fetch::TopicPartition;
use super::offsets::{CONSUMER, DEBUGGING_REPLICA, EARLIEST, LATEST, LIST_OFFSETS, LogEnds};
use crate::client::topic_name;
use crate::error::{Error, ErrorCode};
use crate::net::connection::{Connection, SharedResult};

/// The response for this many topics with the longest names fits into a control frame.
const TOPICS_PER_REQUEST: usize = 2_000;
const PARTITIONS_PER_BATCH: usize = 500;

/// A partition and its leader epoch.
type Wanted = (TopicPartition, i32);
/// A replica id and an isolation level.
type Reader = (BrokerId, i8);

/// The error code and the offset of each partition in a response.
pub(super) struct Listed(BTreeMap<TopicPartition, (i16, i64)>);

impl Listed {
    pub fn offset(&self, connection: &Connection, at: &TopicPartition) -> Result<i64, Error> {
        let TopicPartition { topic, partition } = at;
        let (code, offset) = *self.0.get(at).ok_or_else(|| Error::Protocol {
            address: connection.address().to_owned(),
            reason: format!("ListOffsets response without {topic}[{partition}]"),
        })?;
        ErrorCode::of(code).map_or(Ok(offset), |code| {
            Err(Error::Broker { what: format!("ListOffsets of {topic}[{partition}]"), code })
        })
    }
}

/// A read of the first or last offsets of some partitions of one topic.
struct OffsetQuery {
    partitions: Vec<Wanted>,
    reader: Reader,
    timestamp: i64,
}

impl Batched for OffsetQuery {
    type Response = SharedResult<Listed>;
    const WEIGHT_MAX: usize = PARTITIONS_PER_BATCH;

    fn weight(&self) -> usize {
        self.partitions.len()
    }

    fn queue(&self) -> i64 {
        let (replica, isolation) = self.reader;
        i64::from(replica.0) * 4 + i64::from(isolation) * 2 + i64::from(self.timestamp == LATEST)
    }

    /// A broker refuses a partition that a request names twice.
    fn conflicts_with(&self, other: &Self) -> bool {
        self.partitions.iter().any(|(at, _)| other.partitions.iter().any(|(taken, _)| taken == at))
    }
}

struct LogEndsQuery(Wanted);

impl Batched for LogEndsQuery {
    type Response = SharedResult<(Listed, Listed, Listed)>;
    const WEIGHT_MAX: usize = PARTITIONS_PER_BATCH;

    fn conflicts_with(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

/// Lists the offsets of these partitions. The result may also have those of other callers.
pub(super) async fn list(
    connection: &Connection,
    partitions: &[Wanted],
    reader: Reader,
    timestamp: i64,
) -> SharedResult<Listed> {
    // A search by time can read remote storage, and must not delay other topics.
    let is_search = !matches!(timestamp, EARLIEST | LATEST);
    if is_search || partitions.iter().any(|(at, _)| at.topic != partitions[0].0.topic) {
        return Box::pin(send(connection, partitions, reader, timestamp)).await.map(Arc::new);
    }
    connection
        .batched(OffsetQuery { partitions: partitions.to_vec(), reader, timestamp }, send_offset_batch)
        .await
}

async fn send_offset_batch(connection: Connection, batch: Vec<OffsetQuery>) -> SharedResult<Listed> {
    let OffsetQuery { reader, timestamp, .. } = batch[0];
    let partitions: Vec<Wanted> = batch.into_iter().flat_map(|query| query.partitions).collect();
    send(&connection, &partitions, reader, timestamp).await.map(Arc::new)
}

pub(super) async fn log_ends(
    connection: &Connection,
    at: TopicPartition,
    leader_epoch: i32,
) -> Result<LogEnds, Error> {
    let listed = connection.batched(LogEndsQuery((at.clone(), leader_epoch)), send_log_ends_batch).await?;
    let (starts, ends, high_watermarks) = &*listed;
    Ok(LogEnds {
        start_offset: starts.offset(connection, &at)?,
        end_offset: ends.offset(connection, &at)?,
        high_watermark: high_watermarks.offset(connection, &at)?,
    })
}

async fn send_log_ends_batch(
    connection: Connection,
    batch: Vec<LogEndsQuery>,
) -> SharedResult<(Listed, Listed, Listed)> {
    let partitions: Vec<Wanted> = batch.into_iter().map(|query| query.0).collect();
    let query = |replica, timestamp| send(&connection, &partitions, (replica, 0), timestamp);
    // The broker handles the requests in this order. If the high watermark equals the log end offset that was
    // read before it, the whole log up to that offset is replicated.
    tokio::try_join!(query(CONSUMER, EARLIEST), query(DEBUGGING_REPLICA, LATEST), query(CONSUMER, LATEST))
        .map(Arc::new)
}

async fn send(
    connection: &Connection,
    partitions: &[Wanted],
    (replica, isolation): Reader,
    timestamp: i64,
) -> Result<Listed, Error> {
    let mut by_topic: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (at, leader_epoch) in partitions {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(at.partition)
            .with_current_leader_epoch(*leader_epoch)
            .with_timestamp(timestamp);
        by_topic.entry(&at.topic).or_default().push(wanted);
    }
    let (mut rest, mut listed) = (by_topic.into_iter(), Vec::with_capacity(partitions.len()));
    while rest.len() > 0 {
        let topics = rest
            .by_ref()
            .take(TOPICS_PER_REQUEST)
            .map(|(name, wanted)| {
                ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(wanted)
            })
            .collect();
        let request = ListOffsetsRequest::default()
            .with_replica_id(replica)
            .with_isolation_level(isolation)
            .with_topics(topics);
        for found in connection.call(&LIST_OFFSETS, &request).await?.0.topics {
            let topic: Arc<str> = found.name.as_str().into();
            listed.extend(found.partitions.iter().map(|p| {
                (
                    TopicPartition { topic: topic.clone(), partition: p.partition_index },
                    (p.error_code, p.offset),
                )
            }));
        }
    }
    Ok(Listed(listed.into_iter().collect()))
}
