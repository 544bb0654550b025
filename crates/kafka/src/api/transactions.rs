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
    AddPartitionsToTxnRequest, EndTxnRequest, ProducerId, TransactionalId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::fetch::TopicPartition;
use crate::client::coordinator;
use crate::client::{Client, topic_name};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{Array, I16, I32, I64, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate, PendingResponse};

pub(crate) static ADD_PARTITIONS_TO_TXN: Api = api!(
    AddPartitionsToTxn,
    versions: [1, 2, 3, 0],
    flexible_from: 3,
    response: &[I32, Array(&[Str, Array(&[I32, I16, Tags]), Tags]), Tags]
);
pub(crate) static END_TXN: Api = api!(
    EndTxn,
    versions: [1, 2, 3, 0],
    flexible_from: 3,
    response: &[I32, I16, Tags]
);
pub(crate) static WRITE_TXN_MARKERS: Api = api!(
    WriteTxnMarkers,
    versions: [1],
    flexible_from: 1,
    response: &[Array(&[I64, Array(&[Str, Array(&[I32, I16, Tags]), Tags]), Tags]), Tags]
);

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
    let (connection, _permit) = coordinator::connect_for_transactional_id(client, &producer.id).await?;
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
    let (connection, _permit) = coordinator::connect_for_transactional_id(client, &producer.id).await?;
    let response = connection.call_gated(&END_TXN, &request, gate).await?;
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
    producer: (i64, i16),
    topic: &str,
    partitions: &[i32],
    count: usize,
    gate: Option<Gate>,
) -> Result<(), Error> {
    let markers = |&partition| Markers {
        partition: TopicPartition { topic: topic.into(), partition },
        producer,
        count,
    };
    let markers = Vec::from_iter(partitions.iter().map(markers));
    let codes = marker_codes(connection, &markers, start_markers(connection, &markers, gate).await?).await?;
    match partitions.iter().zip(codes).find_map(|(partition, code)| Some((partition, code?))) {
        Some((partition, code)) => {
            Err(Error::Broker { what: format!("WriteTxnMarkers of {topic}[{partition}]"), code })
        }
        None => Ok(()),
    }
}

/// The markers for one partition.
#[derive(Clone, Debug)]
pub struct Markers {
    pub partition: TopicPartition,
    /// The producer id and the producer epoch.
    pub producer: (i64, i16),
    pub count: usize,
}

/// Submits one request with markers for many partitions of one leader. The broker handles a later request of the
/// connection only after it has responded.
///
/// # Errors
/// Returns the errors of [`Connection::start`].
pub async fn start_markers(
    connection: &Connection,
    markers: &[Markers],
    gate: Option<Gate>,
) -> Result<PendingResponse, Error> {
    let request = WriteTxnMarkersRequest::default().with_markers(request_entries(markers));
    connection.start_call(&WRITE_TXN_MARKERS, &request, gate).await
}

/// Returns the error code of each entry of `markers`. The broker reports only the result of the partition's marker that
/// completed last.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn marker_codes(
    connection: &Connection,
    markers: &[Markers],
    mut reply: PendingResponse,
) -> Result<Vec<Option<ErrorCode>>, Error> {
    let response: WriteTxnMarkersResponse = connection.decode(&WRITE_TXN_MARKERS, reply.wait().await?)?;
    let mut codes: BTreeMap<(i32, &str), Option<ErrorCode>> = BTreeMap::new();
    for topic in response.markers.iter().flat_map(|marker| &marker.topics) {
        for row in &topic.partitions {
            let code = codes.entry((row.partition_index, topic.name.as_str())).or_default();
            *code = code.or(ErrorCode::of(row.error_code));
        }
    }
    let code = |Markers { partition: TopicPartition { topic, partition }, .. }: &Markers| {
        let code = codes.get(&(*partition, &**topic)).copied();
        code.ok_or_else(|| missing_partition_error(connection, "WriteTxnMarkers", topic, *partition))
    };
    markers.iter().map(code).collect()
}

/// Returns as few request entries as possible, because much of a broker's work is for each entry. An entry writes
/// one marker of one producer to each of its partitions.
fn request_entries(markers: &[Markers]) -> Vec<WritableTxnMarker> {
    let mut groups: BTreeMap<_, Vec<&Markers>> = BTreeMap::new();
    for one in markers {
        groups.entry((one.producer, &*one.partition.topic)).or_default().push(one);
    }
    let mut entries = Vec::new();
    for (((producer_id, producer_epoch), topic), mut group) in groups {
        let topic = WritableTxnMarkerTopic::default().with_name(topic_name(topic));
        for written in 0..group.iter().map(|one| one.count).max().unwrap_or(0) {
            group.retain(|one| one.count > written);
            let partitions = group.iter().map(|one| one.partition.partition).collect();
            entries.push(
                WritableTxnMarker::default()
                    .with_producer_id(ProducerId(producer_id))
                    .with_producer_epoch(producer_epoch)
                    .with_transaction_result(true)
                    .with_topics(vec![topic.clone().with_partition_indexes(partitions)]),
            );
        }
    }
    entries
}

fn transactional_id(producer: &TransactionalIdentity) -> TransactionalId {
    TransactionalId(StrBytes::from_string(producer.id.clone()))
}

fn missing_partition_error(connection: &Connection, api: &str, topic: &str, partition: i32) -> Error {
    let reason = format!("{api} response without {topic}[{partition}]");
    Error::Protocol { address: connection.address().to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_with_the_same_producer_share_request_entries() {
        let markers = [(0, 4, 1), (1, 4, 3), (2, 5, 1), (3, 4, 2)].map(|(partition, epoch, count)| Markers {
            partition: TopicPartition { topic: "orders".into(), partition },
            producer: (7, epoch),
            count,
        });
        let entries = request_entries(&markers);
        let found: Vec<_> =
            entries.iter().map(|e| (e.producer_epoch, e.topics[0].partition_indexes.clone())).collect();
        assert_eq!(found, [(4, vec![0, 1, 3]), (4, vec![1, 3]), (4, vec![1]), (5, vec![2])]);
    }
}
