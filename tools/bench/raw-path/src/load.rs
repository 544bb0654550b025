//! `raw-path load` fills a topic with batches of one exact shape, which client libraries cannot do. It prints
//! the amount written as one line of JSON.

use std::io::{IoSlice, Write};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::json;

use crate::append::write_all;
use crate::batch::{CODEC_LZ4, CODEC_NONE, CODEC_ZSTD, HEADER_BYTES, plain, record};
use crate::wire::{Connection, parse_produce, partition_head, read_frame};
use crate::{changelog, transactions};

const VALUE_BYTES: usize = 1024;
/// The number of distinct batches. It is large enough to defeat caches, and small enough to generate quickly.
const TEMPLATES: usize = 16;
pub const IN_FLIGHT_MAX: usize = 5;
/// The value size of the shapes that measure the work for each batch or gap, which large values would hide.
const SHORT_VALUE_BYTES: usize = 200;
/// Three days, which is longer than a broker keeps producer state by default.
const OLD_AGE_MS: i64 = 3 * 24 * 60 * 60 * 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shape {
    /// Incompressible records of 1 KiB in batches of 256 KiB
    Large,
    /// The same records in batches of 16 KiB
    Small,
    /// JSON documents of about 1 KiB in zstd batches of 256 KiB before compression
    Json,
    /// The same batches as `small`, three days old
    Old,
    /// One record of 200 bytes in each batch
    Single,
    /// JSON documents of about 200 bytes in lz4 batches of 40 records
    Lz4,
    /// Keyed records of 200 bytes, of which the cleaner leaves a scattered third. The topic must be compacted and
    /// have a `segment.ms` of five minutes
    Compacted,
    /// Committed transactions of five records of 200 bytes in each partition. The broker must have
    /// `transaction.partition.verification.enable=false`
    ExactlyOnce,
}

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// HOST:PORT of the only broker
    #[arg(long)]
    broker: String,
    #[arg(long)]
    topic: String,
    #[arg(long)]
    partitions: i32,
    #[arg(long, value_enum)]
    shape: Shape,
    /// Minimum number of bytes to write, before compression
    #[arg(long)]
    bytes: u64,
    #[arg(long)]
    seed: u64,
}

/// A batch to be sent again and again.
pub struct Template {
    pub batch: Vec<u8>,
    pub records: u64,
    /// The size of the batch before compression, including its header.
    raw_bytes: u64,
}

/// The contents of a loaded topic.
#[derive(Default)]
pub struct Written {
    pub records: u64,
    /// The offsets below each partition's last record that have no record.
    pub empty_offsets: u64,
    /// The runs of adjacent empty offsets.
    pub gaps: u64,
    pub raw_bytes: u64,
    pub stored_bytes: u64,
}

impl Shape {
    /// Returns the maximum size of a batch before compression.
    fn batch_bytes_max(self) -> usize {
        match self {
            Shape::Large | Shape::Json => 256 * 1024,
            _ => 16 * 1024,
        }
    }

    fn batch_records_max(self) -> i32 {
        match self {
            Shape::Single => 1,
            Shape::ExactlyOnce => 5,
            Shape::Lz4 => 40,
            _ => i32::MAX,
        }
    }

    pub fn value(self, rng: &mut StdRng) -> Vec<u8> {
        match self {
            Shape::Large | Shape::Small | Shape::Old => random_bytes(rng, VALUE_BYTES),
            Shape::Single | Shape::Compacted | Shape::ExactlyOnce => random_bytes(rng, SHORT_VALUE_BYTES),
            Shape::Lz4 => short_document(rng),
            Shape::Json => document(rng),
        }
    }

    pub fn template(self, rng: &mut StdRng, timestamp_ms: i64) -> Result<Template> {
        self.template_with_limit(self.batch_bytes_max(), rng, timestamp_ms)
    }

    /// Builds a batch of at most `bytes_max` before compression.
    pub fn template_with_limit(
        self,
        bytes_max: usize,
        rng: &mut StdRng,
        timestamp_ms: i64,
    ) -> Result<Template> {
        let (mut records, mut count) = (Vec::new(), 0);
        while count < self.batch_records_max() {
            let next = record(&self.value(rng), i64::from(count));
            if HEADER_BYTES + records.len() + next.len() > bytes_max {
                break;
            }
            records.extend(next);
            count += 1;
        }
        let raw_bytes = (HEADER_BYTES + records.len()) as u64;
        let (codec, payload) = match self {
            Shape::Lz4 => (CODEC_LZ4, lz4(&records).context("compress")?),
            Shape::Json => (CODEC_ZSTD, zstd::encode_all(&records[..], 0).context("compress")?),
            _ => (CODEC_NONE, records),
        };
        let batch = plain(&payload, count, codec, timestamp_ms);
        Ok(Template { batch, records: u64::from(count.unsigned_abs()), raw_bytes })
    }
}

fn random_bytes(rng: &mut StdRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rng.fill_bytes(&mut bytes);
    bytes
}

/// Compresses with the block size of Kafka's Java producer.
fn lz4(records: &[u8]) -> Result<Vec<u8>> {
    let mut encoder =
        FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max64KB), Vec::new());
    encoder.write_all(records)?;
    Ok(encoder.finish()?)
}

/// Returns a click event of about 200 bytes.
fn short_document(rng: &mut StdRng) -> Vec<u8> {
    let document = json!({
        "event": "page.viewed",
        "id": format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64()),
        "customer_id": rng.random_range(0..50_000_000u32),
        "created_at_ms": 1_764_000_000_000u64 + rng.random_range(0..86_400_000),
        "path": format!("/catalog/products/{}", rng.random_range(0..1_000_000)),
        "client": { "app": "shop-android", "version": "7.12" },
    });
    document.to_string().into_bytes()
}

/// Returns a typical JSON event, in which names repeat but ids and numbers do not.
fn document(rng: &mut StdRng) -> Vec<u8> {
    const KINDS: [&str; 4] = ["order.created", "order.paid", "order.shipped", "order.returned"];
    const CITIES: [&str; 6] = ["Lisbon", "Osaka", "Nairobi", "Toronto", "Leipzig", "Montevideo"];
    const PRODUCTS: [&str; 8] =
        ["shirt", "lamp", "bicycle pump", "teapot", "notebook", "scarf", "kettle", "chair"];
    const ADJECTIVES: [&str; 8] =
        ["cotton", "steel", "small", "foldable", "blue", "hand made", "used", "large"];
    let mut item = || {
        json!({
            "sku": format!("{:010x}", rng.random_range(0..1u64 << 40)),
            "name": format!("{} {}", ADJECTIVES[rng.random_range(0..8)], PRODUCTS[rng.random_range(0..8)]),
            "quantity": rng.random_range(1..10),
            "price_cents": rng.random_range(100..100_000),
            "warehouse": format!("{:04}", rng.random_range(0..10_000)),
            "lot": format!("{:012x}", rng.random_range(0..1u64 << 48)),
        })
    };
    let items: Vec<_> = (0..6).map(|_| item()).collect();
    let document = json!({
        "event": KINDS[rng.random_range(0..KINDS.len())],
        "id": format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64()),
        "customer": { "id": rng.random_range(0..50_000_000u32), "city": CITIES[rng.random_range(0..CITIES.len())] },
        "created_at_ms": 1_764_000_000_000u64 + rng.random_range(0..86_400_000),
        "items": items,
        "client": { "app": "shop-android", "version": format!("7.{}.{}", rng.random_range(0..30), rng.random_range(0..10)) },
        "trace": format!("{:016x}", rng.next_u64()),
    });
    document.to_string().into_bytes()
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(arguments.seed);
    let Arguments { ref topic, partitions, bytes, .. } = *arguments;
    let mut connection = Connection::open(&arguments.broker)?;
    connection.log_ends(topic, partitions)?;
    let written = match arguments.shape {
        Shape::Compacted => changelog::load(connection, topic, partitions, bytes, &mut rng)?,
        Shape::ExactlyOnce => transactions::load(connection, topic, partitions, bytes, &mut rng)?,
        _ => repeat_templates(connection, arguments, &mut rng)?,
    };
    let summary = json!({
        "records": written.records,
        "empty_offsets": written.empty_offsets,
        "gaps": written.gaps,
        "raw_bytes": written.raw_bytes,
        "stored_bytes": written.stored_bytes,
    });
    println!("{summary}");
    Ok(())
}

fn repeat_templates(mut connection: Connection, arguments: &Arguments, rng: &mut StdRng) -> Result<Written> {
    let timestamp_ms = now_ms()? - if arguments.shape == Shape::Old { OLD_AGE_MS } else { 0 };
    let templates: Vec<Template> =
        (0..TEMPLATES).map(|_| arguments.shape.template(rng, timestamp_ms)).collect::<Result<_>>()?;
    let (mut written, mut in_flight, mut number) = (Written::default(), 0, 0);
    while written.raw_bytes < arguments.bytes {
        if in_flight == IN_FLIGHT_MAX {
            await_response(&mut connection, &arguments.topic)?;
            in_flight -= 1;
        }
        // A broker accepts only one batch per partition in a request.
        let chosen: Vec<&Template> = (0..arguments.partitions as usize)
            .map(|partition| &templates[(number + partition) % TEMPLATES])
            .collect();
        send(&mut connection, &arguments.topic, &chosen)?;
        for template in chosen {
            written.records += template.records;
            written.raw_bytes += template.raw_bytes;
            written.stored_bytes += template.batch.len() as u64;
        }
        in_flight += 1;
        number += 1;
    }
    for _ in 0..in_flight {
        await_response(&mut connection, &arguments.topic)?;
    }
    Ok(written)
}

fn send(connection: &mut Connection, topic: &str, chosen: &[&Template]) -> Result<()> {
    let bytes = chosen.iter().map(|template| template.batch.len()).sum();
    let head = connection.produce_head(topic, chosen.len(), bytes);
    let heads: Vec<_> = (0..)
        .zip(chosen)
        .map(|(partition, template)| partition_head(partition, template.batch.len()))
        .collect();
    let mut slices = vec![IoSlice::new(&head)];
    for (head, template) in heads.iter().zip(chosen) {
        slices.push(IoSlice::new(head));
        slices.push(IoSlice::new(&template.batch));
    }
    write_all(&mut connection.stream, &mut slices).context("send a produce request")
}

/// Reads the oldest outstanding Produce response, and fails if it has an error.
pub fn await_response(connection: &mut Connection, topic: &str) -> Result<()> {
    let mut response = Vec::new();
    read_frame(&mut connection.stream, &mut response).context("receive a produce answer")?;
    for appended in parse_produce(&response, topic) {
        let (partition, code) = (appended.partition, appended.error);
        ensure!(code == 0, "{topic}-{partition}: Produce answers error {code}");
    }
    Ok(())
}

pub fn now_ms() -> Result<i64> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).context("read the clock")?;
    i64::try_from(now.as_millis()).context("a clock beyond all time")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(shape: Shape) -> Template {
        shape.template(&mut StdRng::seed_from_u64(1), 0).unwrap()
    }

    #[test]
    fn batches_have_the_size_they_are_named_after() {
        for (shape, records, kib) in [(Shape::Large, 253, 256), (Shape::Small, 15, 16)] {
            let template = template(shape);
            assert_eq!(template.records, records);
            assert_eq!(template.batch.len() as u64, template.raw_bytes);
            let missing = kib * 1024 - template.batch.len();
            assert!(missing < VALUE_BYTES + 16, "{missing} bytes missing");
        }
    }

    #[test]
    fn short_records_come_in_batches_of_a_fixed_count() {
        for (shape, records) in [(Shape::Single, 1), (Shape::ExactlyOnce, 5), (Shape::Lz4, 40)] {
            let template = template(shape);
            assert_eq!(template.records, records);
            let record_bytes = (template.raw_bytes - HEADER_BYTES as u64) / records;
            assert!((190..220).contains(&record_bytes), "{shape:?}: {record_bytes} bytes");
        }
    }

    #[test]
    fn json_compresses_as_real_events_do() {
        let template = template(Shape::Json);
        let ratio = template.raw_bytes as f64 / template.batch.len() as f64;
        assert!((3.5..6.0).contains(&ratio), "compressed {ratio} times");
        assert!((200..400).contains(&template.records), "{} records", template.records);
    }
}
