//! Writes batches that alternate with transaction markers, either as a source's backlog or as the *gap probe*.
//! The gap probe is the speed baseline for mirroring such a backlog.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::batch::{HEADER_BYTES, TRANSACTIONAL, plain, set_producer};
use crate::load::{Shape, Written, await_response, now_ms};
use crate::offsets::{MARKERS_KEY, MARKERS_VERSION, markers, send};
use crate::wire::{Connection, PRODUCE_KEY, PRODUCE_VERSION, partition_head, produce_body, put_text};

/// Longer than any run. The limit keeps an orphaned probe from filling the disk.
const PROBE_LIMIT: Duration = Duration::from_secs(60);
/// A batch header and one control record.
const MARKER_BYTES: u64 = 78;
/// The length of the null transactional id with which [`produce_body`] begins.
const NULL_TEXT_BYTES: usize = 2;

#[derive(Clone, Debug, clap::Args)]
pub struct GapArguments {
    /// HOST:PORT of the only broker
    #[arg(long)]
    broker: String,
    #[arg(long)]
    topic: String,
    #[arg(long)]
    partitions: i32,
}

/// Writes committed transactions that each span all partitions. The loader writes the markers itself, because a
/// transaction coordinator would take several times as long.
pub fn load(
    mut connection: Connection,
    topic: &str,
    partitions: i32,
    bytes: u64,
    rng: &mut StdRng,
) -> Result<Written> {
    let producer = connection.init_producer()?;
    let template = Shape::ExactlyOnce.template(rng, 0)?;
    let commit = markers(producer, true, topic, partitions);
    let round_bytes = template.batch.len() as u64 * partitions as u64;
    let rounds = bytes.div_ceil(round_bytes).max(1);
    for round in 0..rounds {
        let mut batch =
            plain(&template.batch[HEADER_BYTES..], template.records as i32, TRANSACTIONAL, now_ms()?);
        set_producer(&mut batch, (round * template.records) as i64, producer);
        let frame =
            connection.frame(PRODUCE_KEY, PRODUCE_VERSION, &transactional_body(topic, partitions, &batch));
        connection.stream.write_all(&frame).context("send a produce request")?;
        await_response(&mut connection, topic)?;
        connection.call(MARKERS_KEY, MARKERS_VERSION, &commit).context("WriteTxnMarkers")?;
    }
    check_log_ends(&mut connection, topic, partitions, rounds * (template.records + 1))?;
    let (batches, gaps) = (rounds * partitions as u64, (rounds - 1) * partitions as u64);
    let raw_bytes = rounds * round_bytes;
    Ok(Written {
        records: batches * template.records,
        empty_offsets: gaps,
        gaps,
        raw_bytes,
        stored_bytes: raw_bytes + batches * MARKER_BYTES,
    })
}

/// Repeats one Produce, one WriteTxnMarkers and one ListOffsets request, each for all partitions. Each request
/// waits for the previous response. The probe reads no source.
pub fn run_gap_probe(arguments: &GapArguments) -> Result<()> {
    let GapArguments { ref broker, ref topic, partitions } = *arguments;
    let mut connection = Connection::open(broker)?;
    let abort = markers(connection.init_producer()?, false, topic, partitions);
    let template = Shape::ExactlyOnce.template(&mut StdRng::seed_from_u64(0), now_ms()?)?;
    let (started, mut end) = (Instant::now(), 0);
    while started.elapsed() < PROBE_LIMIT {
        check_log_ends(&mut connection, topic, partitions, end)?;
        send(&mut connection, topic, partitions, &template.batch)?;
        await_response(&mut connection, topic)?;
        connection.call(MARKERS_KEY, MARKERS_VERSION, &abort).context("WriteTxnMarkers")?;
        end += template.records + 1;
    }
    Ok(())
}

/// Returns a Produce request with a transactional id, without which a broker refuses transactional batches.
fn transactional_body(topic: &str, partitions: i32, batch: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    put_text(&mut body, "raw-path");
    body.extend(&produce_body(topic, partitions as usize)[NULL_TEXT_BYTES..]);
    for partition in 0..partitions {
        body.extend(partition_head(partition, batch.len()));
        body.extend(batch);
    }
    body
}

fn check_log_ends(connection: &mut Connection, topic: &str, partitions: i32, expected: u64) -> Result<()> {
    let ends = connection.log_ends(topic, partitions)?;
    ensure!(ends.iter().all(|end| *end == expected as i64), "{topic} ends at {ends:?} instead of {expected}");
    Ok(())
}
