//! `raw-path offsets` fills a topic with many offsets in few bytes.

use std::io::IoSlice;

use anyhow::{Context, Result, ensure};

use crate::append::write_all;
use crate::batch::{CODEC_ZSTD, plain, put_varint};
use crate::load::{IN_FLIGHT_MAX, await_response, now_ms};
use crate::wire::{Connection, Producer, partition_head};

/// The maximum number of records in a batch. A broker validates each of them.
const RECORDS_MAX: i32 = 200_000;
pub const MARKERS_KEY: i16 = 27;
pub const MARKERS_VERSION: i16 = 1;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// HOST:PORT of the only broker
    #[arg(long)]
    broker: String,
    #[arg(long)]
    topic: String,
    #[arg(long)]
    partitions: i32,
    /// Number of offsets per partition
    #[arg(long)]
    count: i32,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let Arguments { broker, topic, partitions, count } = arguments;
    let mut connection = Connection::open(broker)?;
    connection.log_ends(topic, *partitions)?;
    write_offsets(&mut connection, topic, *partitions, *count)?;
    let expected = i64::from(*count);
    let ends = connection.log_ends(topic, *partitions)?;
    ensure!(ends.iter().all(|end| *end == expected), "{topic} ends at {ends:?}, and should at {expected}");
    Ok(())
}

/// Builds a batch of minimal records. They have a key, because compacted topics require one.
fn batch(count: i32) -> Result<Vec<u8>> {
    let mut records = Vec::new();
    for delta in 0..count {
        let mut record = vec![0, 0]; // attributes, timestamp delta
        put_varint(&mut record, i64::from(delta));
        put_varint(&mut record, 1);
        record.push(b'k');
        record.extend([0, 0]); // empty value, no headers
        put_varint(&mut records, record.len() as i64);
        records.extend(record);
    }
    let records = zstd::encode_all(&records[..], 0).context("compress")?;
    Ok(plain(&records, count, CODEC_ZSTD, now_ms()?))
}

fn write_offsets(connection: &mut Connection, topic: &str, partitions: i32, count: i32) -> Result<()> {
    let full = batch(RECORDS_MAX)?;
    let (batches, rest) = (count / RECORDS_MAX, count % RECORDS_MAX);
    let rest = if rest > 0 { Some(batch(rest)?) } else { None };
    let all = (0..batches).map(|_| &full).chain(&rest);
    let mut in_flight = 0;
    for batch in all {
        if in_flight == IN_FLIGHT_MAX {
            await_response(connection, topic)?;
            in_flight -= 1;
        }
        send(connection, topic, partitions, batch)?;
        in_flight += 1;
    }
    (0..in_flight).try_for_each(|_| await_response(connection, topic))
}

/// Sends the same batch to every partition.
pub fn send(connection: &mut Connection, topic: &str, partitions: i32, batch: &[u8]) -> Result<()> {
    let count = partitions as usize;
    let head = connection.produce_head(topic, count, batch.len() * count);
    let heads: Vec<_> = (0..partitions).map(|partition| partition_head(partition, batch.len())).collect();
    let mut slices = vec![IoSlice::new(&head)];
    for head in &heads {
        slices.extend([IoSlice::new(head), IoSlice::new(batch)]);
    }
    write_all(&mut connection.stream, &mut slices).context("send a produce request")
}

/// Returns the body of a WriteTxnMarkers request of version 1, with one marker for each partition.
pub fn markers(producer: Producer, committed: bool, topic: &str, partitions: i32) -> Vec<u8> {
    const NO_TAGS: u8 = 0;
    let put_compact_length = |out: &mut Vec<u8>, count: usize| {
        // A compact length is the count plus one, as an unsigned varint.
        let mut rest = count + 1;
        while rest > 0x7f {
            out.push((rest & 0x7f) as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    };
    let mut body = vec![NO_TAGS];
    put_compact_length(&mut body, 1);
    body.extend(producer.id.to_be_bytes());
    body.extend(producer.epoch.to_be_bytes());
    body.push(u8::from(committed));
    put_compact_length(&mut body, 1);
    put_compact_length(&mut body, topic.len());
    body.extend(topic.as_bytes());
    put_compact_length(&mut body, partitions as usize);
    (0..partitions).for_each(|partition| body.extend(partition.to_be_bytes()));
    body.push(NO_TAGS);
    body.extend(0i32.to_be_bytes()); // coordinator_epoch
    body.extend([NO_TAGS, NO_TAGS]);
    body
}
