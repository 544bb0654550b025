//! Runs transactions without records. Such a transaction writes a marker to each partition, which fences the
//! older epochs of its producer id.
//!
//! Each request is sent only while its optional gate is open.
//!
//! The requests use versions from before part 2 of KIP-890, in which ending a transaction does not bump the
//! producer epoch.

use std::collections::BTreeMap;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ApiKey, EndTxnRequest, ProducerId, TransactionalId, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::coordinator;
use crate::client::{Client, topic_name};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check;
use crate::net::connection::{Api, Connection, Gate};

static ADD_PARTITIONS_TO_TXN: Api = Api {
    key: ApiKey::AddPartitionsToTxn as i16,
    name: "AddPartitionsToTxn",
    versions: &[(1, false, bounds_check::ADD_PARTITIONS_TO_TXN_V1)],
};
static END_TXN: Api =
    Api { key: ApiKey::EndTxn as i16, name: "EndTxn", versions: &[(1, false, bounds_check::END_TXN_V1)] };
static WRITE_TXN_MARKERS: Api = Api {
    key: ApiKey::WriteTxnMarkers as i16,
    name: "WriteTxnMarkers",
    versions: &[(1, true, bounds_check::WRITE_TXN_MARKERS_V1)],
};

/// A transactional id with its current producer id and producer epoch.
#[derive(Clone, Debug)]
pub struct TransactionalIdentity {
    pub id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
}

/// Adds partitions of one topic to the open transaction, and opens a transaction if necessary.
///
/// # Errors
/// Returns [`Error::Broker`] with:
/// - `COORDINATOR_LOAD_IN_PROGRESS`, `COORDINATOR_NOT_AVAILABLE`, `NOT_COORDINATOR` or
///   `CONCURRENT_TRANSACTIONS`, which are retriable.
/// - `INVALID_PRODUCER_EPOCH` or `PRODUCER_FENCED` if the epoch is outdated.
/// - `UNKNOWN_TOPIC_OR_PARTITION` if a partition does not exist.
/// - `TOPIC_AUTHORIZATION_FAILED` without WRITE on the topic.
pub async fn add_partitions(
    client: &Client,
    producer: &TransactionalIdentity,
    topic: &str,
    partitions: &[i32],
    gate: Option<Gate>,
) -> Result<(), Error> {
    let topics = vec![
        AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(partitions.to_vec()),
    ];
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id(producer))
        .with_v3_and_below_producer_id(ProducerId(producer.producer_id))
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(topics);
    let connection = coordinator::connect_for_transactional_id(client, &producer.id).await?;
    let response = connection.call_gated(&ADD_PARTITIONS_TO_TXN, &request, gate).await?;
    let rows = response.results_by_topic_v3_and_below.iter().flat_map(|t| &t.results_by_partition);
    let codes: BTreeMap<i32, i16> = rows.map(|p| (p.partition_index, p.partition_error_code)).collect();
    for partition in partitions {
        let code = codes
            .get(partition)
            .ok_or_else(|| missing_partition_error(&connection, "AddPartitionsToTxn", topic, *partition))?;
        ErrorCode::check(*code, format!("AddPartitionsToTxn of {topic}[{partition}] to {}", producer.id))?;
    }
    Ok(())
}

/// Commits the open transaction. The coordinator responds once the commit is decided, before the markers are
/// written. A repeated request gets `CONCURRENT_TRANSACTIONS` until the markers are written, and succeeds
/// after that.
///
/// # Errors
/// Returns [`Error::Broker`] with the same codes as [`add_partitions`]. The code is `INVALID_TXN_STATE` if no
/// transaction is open and the last one was not committed.
pub async fn commit(
    client: &Client,
    producer: &TransactionalIdentity,
    gate: Option<Gate>,
) -> Result<(), Error> {
    let request = EndTxnRequest::default()
        .with_transactional_id(transactional_id(producer))
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(true);
    let response = coordinator::connect_for_transactional_id(client, &producer.id)
        .await?
        .call_gated(&END_TXN, &request, gate)
        .await?;
    ErrorCode::check(response.error_code, format!("EndTxn of {}", producer.id))
}

/// Writes `count` markers with this producer id and epoch directly to partitions that this broker leads,
/// without a coordinator. Each marker takes one offset.
///
/// # Errors
/// Returns [`Error::Broker`] with `CLUSTER_AUTHORIZATION_FAILED` if the client has neither CLUSTER_ACTION
/// nor, since Kafka 3.8 (KIP-1037), ALTER on the cluster. The code is `INVALID_PRODUCER_EPOCH` if the
/// partition has seen a newer epoch. After an error, only the log end offset shows how many markers were
/// written.
pub async fn write_markers(
    connection: &Connection,
    (producer_id, producer_epoch): (i64, i16),
    topic: &str,
    partitions: &[i32],
    count: usize,
    gate: Option<Gate>,
) -> Result<(), Error> {
    let topics = vec![
        WritableTxnMarkerTopic::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(partitions.to_vec()),
    ];
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer_id))
        .with_producer_epoch(producer_epoch)
        .with_transaction_result(true)
        .with_topics(topics);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker; count]);
    let response = connection.call_gated(&WRITE_TXN_MARKERS, &request, gate).await?;
    let rows = || response.markers.iter().flat_map(|m| &m.topics).flat_map(|t| &t.partitions);
    for row in rows() {
        ErrorCode::check(row.error_code, format!("WriteTxnMarkers of {topic}[{}]", row.partition_index))?;
    }
    for partition in partitions {
        if !rows().any(|row| row.partition_index == *partition) {
            return Err(missing_partition_error(connection, "WriteTxnMarkers", topic, *partition));
        }
    }
    Ok(())
}

fn transactional_id(producer: &TransactionalIdentity) -> TransactionalId {
    TransactionalId(StrBytes::from_string(producer.id.clone()))
}

fn missing_partition_error(connection: &Connection, api: &str, topic: &str, partition: i32) -> Error {
    let reason = format!("{api} response without {topic}[{partition}]");
    Error::Protocol { address: connection.address().to_owned(), reason }
}
