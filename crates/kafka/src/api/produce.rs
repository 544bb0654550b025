//! Produce requests that do not copy their batches. Each payload is a slice of the frame in which it was
//! fetched, and is sent with a vectored write.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ProduceResponse;

use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{Array, I32, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, CONTROL_FRAME_BYTES_MAX, Connection, Gate, PendingResponse};
use crate::net::produce_schema::TOPIC;
use crate::record::batch::OutgoingBatch;
use std::time::Duration;

/// Version 8 (Kafka 2.4 and later) reports which record a broker rejected, and why. Brokers accept zstd
/// batches from version 7 on.
pub(crate) static PRODUCE: Api = api!(
    Produce,
    versions: [8, 9, 7, 6, 5, 4, 3],
    flexible_from: 9,
    response: &[Array(TOPIC), I32, Tags]
);

const ACKS_ALL: i16 = -1;

const NO_TIMESTAMP: i64 = -1;

/// One batch for one partition. A request can have only one batch per partition.
#[derive(Clone, Debug)]
pub struct PartitionBatch {
    pub topic: std::sync::Arc<str>,
    pub partition: i32,
    pub batch: OutgoingBatch,
}

/// The broker's response for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionResponse {
    pub topic: String,
    pub partition: i32,
    /// The base offset that the broker assigned to the batch, or the error. The batch may have been appended
    /// despite an error.
    pub base_offset: Result<i64, (ErrorCode, String)>,
    /// The log append time in the response, in milliseconds since 1970. Apache Kafka sets it if the topic
    /// uses LogAppendTime (`message.timestamp.type`). It also sets it for a duplicate batch, to the max
    /// timestamp of that batch (`UnifiedLog.append`).
    pub log_append_time_ms: Option<i64>,
}

/// The margin that is added to the request's timeout for the broker's overhead and the network.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);

/// Sends the batches with `acks=all`. The broker may wait up to `timeout` for its followers, and the client
/// waits slightly longer for the response. Batches of the same topic must be adjacent in `parts`. If the
/// optional `gate` is closed, the request is not sent and fails with [`Error::NotSent`].
///
/// # Errors
/// Returns an error if the connection is closed or no in-flight permit becomes available in time. Some or all
/// of the request may have been sent in that case.
pub async fn start(
    connection: &Connection,
    parts: &[PartitionBatch],
    timeout: Duration,
    gate: Option<Gate>,
) -> Result<PendingResponse, Error> {
    let (_, is_flexible, _) = connection.version(&PRODUCE)?;
    let (body, deadline) = (encode(parts, timeout, is_flexible), timeout + RESPONSE_MARGIN);
    connection.start_gated(&PRODUCE, body, CONTROL_FRAME_BYTES_MAX, deadline, gate).await
}

/// Decodes the response to [`start`]. Also returns the throttle time, for which the broker mutes this
/// connection because of a quota (KIP-219).
///
/// # Errors
/// Returns [`Error::Protocol`] if the response is invalid.
pub fn decode_response(
    connection: &Connection,
    body: Bytes,
) -> Result<(Vec<PartitionResponse>, Duration), Error> {
    let response: ProduceResponse = connection.decode(&PRODUCE, body)?;
    let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or_default());
    let mut responses = Vec::new();
    for topic in response.responses {
        for p in topic.partition_responses {
            let base_offset = match ErrorCode::of(p.error_code) {
                None => Ok(p.base_offset),
                Some(code) => Err((code, p.error_message.map(|m| m.to_string()).unwrap_or_default())),
            };
            let log_append_time_ms =
                Some(p.log_append_time_ms).filter(|time_ms| base_offset.is_ok() && *time_ms != NO_TIMESTAMP);
            let topic = topic.name.to_string();
            responses.push(PartitionResponse { topic, partition: p.index, base_offset, log_append_time_ms });
        }
    }
    Ok((responses, throttle))
}

/// Encodes the request body as a list of segments. The request's fields and the batch headers are copied, and
/// the payloads are shared.
fn encode(parts: &[PartitionBatch], timeout: Duration, is_flexible: bool) -> Vec<Bytes> {
    const NULL: i64 = -1;
    let put_length = |buffer: &mut BytesMut, length: i64, fixed_bytes: usize| match is_flexible {
        true => put_unsigned_varint(buffer, (length + 1) as u64),
        false => buffer.put_int(length, fixed_bytes),
    };
    let no_tags: &[u8] = if is_flexible { &[0] } else { &[] };
    let topics = parts.chunk_by(|a, b| a.topic == b.topic);
    let mut segments = Vec::with_capacity(parts.len() * 2 + 1);
    let mut buffer = BytesMut::with_capacity(64 + parts.len() * 80);
    put_length(&mut buffer, NULL, 2); // no transactional id
    buffer.put_i16(ACKS_ALL);
    buffer.put_i32(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
    put_length(&mut buffer, topics.clone().count() as i64, 4);
    for topic in topics {
        let name = topic[0].topic.as_bytes();
        put_length(&mut buffer, name.len() as i64, 2);
        buffer.put_slice(name);
        put_length(&mut buffer, topic.len() as i64, 4);
        for part in topic {
            buffer.put_i32(part.partition);
            put_length(&mut buffer, part.batch.size_bytes() as i64, 4);
            buffer.put_slice(&part.batch.head);
            segments.push(buffer.split().freeze());
            segments.push(part.batch.payload.clone());
            buffer.put_slice(no_tags);
        }
        buffer.put_slice(no_tags);
    }
    buffer.put_slice(no_tags);
    if !buffer.is_empty() {
        segments.push(buffer.freeze());
    }
    segments
}

fn put_unsigned_varint(buffer: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        buffer.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    buffer.put_u8(value as u8);
}
