//! The requests that only the trial of a cluster's capabilities sends.

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TransactionalId};
use kafka_protocol::protocol::StrBytes;

use crate::api::offsets::{self, DEBUGGING_REPLICA, LATEST};
use crate::api::produce::PRODUCE;
use crate::client::topic_name;
use crate::error::{Error, ErrorCode};
use crate::net::connection::Connection;
use crate::record::batch::{CRC_START, OutgoingBatch, TRANSACTIONAL_BIT};
use crate::record::checksum;

/// The time for which the broker may wait for its followers. It is a third of a trial's time limit.
const REPLICATION_TIMEOUT_MS: i32 = 5_000;

/// Appends a batch to partition 0, and returns its base offset. With a transactional id, the batch joins that id's
/// open transaction.
///
/// # Errors
/// Returns [`Error::Broker`] if the broker rejects the batch.
pub async fn append(
    connection: &Connection,
    topic: &str,
    batch: &OutgoingBatch,
    transactional_id: Option<&str>,
) -> Result<i64, Error> {
    let mut bytes = [&batch.head[..], &batch.payload[..]].concat();
    if transactional_id.is_some() {
        let attributes = batch.source.attributes | TRANSACTIONAL_BIT;
        bytes[CRC_START..CRC_START + 2].copy_from_slice(&attributes.to_be_bytes());
        let crc = checksum::crc32c(&bytes[CRC_START..]);
        bytes[CRC_START - 4..CRC_START].copy_from_slice(&crc.to_be_bytes());
    }
    let partitions = vec![PartitionProduceData::default().with_records(Some(bytes.into()))];
    let request = ProduceRequest::default()
        .with_transactional_id(
            transactional_id.map(|id| TransactionalId(StrBytes::from_string(id.to_owned()))),
        )
        .with_acks(-1)
        .with_timeout_ms(REPLICATION_TIMEOUT_MS)
        .with_topic_data(vec![
            TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(partitions),
        ]);
    let (response, _) = connection.call(&PRODUCE, &request).await?;
    let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let result = result.ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: format!("Produce response without {topic}[0]"),
    })?;
    ErrorCode::check(result.error_code, "Produce")?;
    Ok(result.base_offset)
}

/// Asks for the end of partition 0 as the debugging replica, with `read_committed`. A broker that knows this replica
/// id returns the log end offset. Any other broker returns the last stable offset.
///
/// # Errors
/// Returns the errors of [`offsets::log_ends`].
pub async fn end_despite_isolation(connection: &Connection, topic: &str) -> Result<i64, Error> {
    offsets::list_offset(connection, (topic, 0, -1), (DEBUGGING_REPLICA, 1), LATEST).await
}
