//! `raw-path offsets` fills a topic with many offsets in few bytes, or with tiny transactions. Each
//! transaction is a batch of one record followed by a commit marker.

use std::io::{IoSlice, Write};

use anyhow::{Context, Result, ensure};

use crate::append::write_all;
use crate::batch::{CODEC_NONE, CODEC_ZSTD, plain, put_varint};
use crate::load::{IN_FLIGHT_MAX, await_response, now_ms};
use crate::wire::{Connection, Producer, partition_head, read_frame};

/// The maximum number of records in a batch. A broker validates each of them.
const RECORDS_MAX: i32 = 200_000;
/// The value size of the record in a tiny transaction.
const VALUE_BYTES: usize = 100;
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
    /// Number of offsets, or of transactions, per partition
    #[arg(long)]
    count: i32,
    /// Write transactions of one record and one marker each
    #[arg(long)]
    transactions: bool,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let Arguments { broker, topic, partitions, count, transactions } = arguments;
    let mut connection = Connection::open(broker)?;
    connection.log_ends(topic, *partitions)?;
    let expected = if *transactions {
        write_transactions(&mut connection, topic, *partitions, *count)?;
        i64::from(*count) * 2
    } else {
        write_offsets(&mut connection, topic, *partitions, *count)?;
        i64::from(*count)
    };
    let ends = connection.log_ends(topic, *partitions)?;
    ensure!(ends.iter().all(|end| *end == expected), "{topic} ends at {ends:?}, and should at {expected}");
    Ok(())
}

/// Builds a batch of minimal records. They have a key, because compacted topics require one.
fn batch(count: i32, value: &[u8], codec: i16) -> Result<Vec<u8>> {
    let mut records = Vec::new();
    for delta in 0..count {
        let mut record = vec![0, 0]; // attributes, timestamp delta
        put_varint(&mut record, i64::from(delta));
        put_varint(&mut record, 1);
        record.push(b'k');
        put_varint(&mut record, value.len() as i64);
        record.extend(value);
        record.push(0); // headers
        put_varint(&mut records, record.len() as i64);
        records.extend(record);
    }
    if codec == CODEC_ZSTD {
        records = zstd::encode_all(&records[..], 0).context("compress")?;
    }
    Ok(plain(&records, count, codec, now_ms()?))
}

fn write_offsets(connection: &mut Connection, topic: &str, partitions: i32, count: i32) -> Result<()> {
    let full = batch(RECORDS_MAX, &[], CODEC_ZSTD)?;
    let (batches, rest) = (count / RECORDS_MAX, count % RECORDS_MAX);
    let rest = if rest > 0 { Some(batch(rest, &[], CODEC_ZSTD)?) } else { None };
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

/// Writes one-record transactions. A broker handles a connection's requests in order, so each marker follows its
/// record.
fn write_transactions(connection: &mut Connection, topic: &str, partitions: i32, count: i32) -> Result<()> {
    let producer = connection.init_producer()?;
    let record = batch(1, &[b'v'; VALUE_BYTES], CODEC_NONE)?;
    let marker = markers(producer, true, topic, partitions);
    let await_both = |connection: &mut Connection| {
        await_response(connection, topic)?;
        read_frame(&mut connection.stream, &mut Vec::new()).context("receive an answer to markers").map(drop)
    };
    let mut in_flight = 0;
    for _ in 0..count {
        if in_flight == IN_FLIGHT_MAX {
            await_both(connection)?;
            in_flight -= 1;
        }
        send(connection, topic, partitions, &record)?;
        let frame = connection.frame(MARKERS_KEY, MARKERS_VERSION, &marker);
        connection.stream.write_all(&frame).context("send a marker")?;
        in_flight += 1;
    }
    (0..in_flight).try_for_each(|_| await_both(connection))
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
