//! Compares two topics on two clusters with two readers that share no code. The harness's raw reader compares
//! batches, and librdkafka compares records.
//!
//! The raw comparison also fails if the same records are divided into batches differently. The one exception
//! is a batch on the right side that coalesces several whole batches of the left side.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rdkafka::Message;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::{Offset, TopicPartitionList};

use crate::verify::wire::{RawBatch, RawReader};

/// The longest wait for a consumer to deliver a record or reach the end of its partition.
const CONSUMER_LIMIT: Duration = Duration::from_secs(30);
const CONSUMER_POLL: Duration = Duration::from_millis(500);
/// The number of bytes of a differing value that an error shows.
const SHOWN_BYTES_MAX: usize = 48;

/// One of the two topics in a comparison.
#[derive(Clone, Debug)]
pub struct Side {
    /// The name used in messages, such as "source".
    pub name: &'static str,
    pub bootstrap: String,
    pub topic: String,
}

/// The kind of consumer that reads a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// `isolation.level=read_committed`.
    Committed,
    /// `isolation.level=read_uncommitted`, which includes open and aborted transactions.
    Uncommitted,
    /// As [`View::Uncommitted`], and drops records with the header [`FILLER_HEADER`].
    WithoutFillers,
}

/// The header that marks a filler record.
pub const FILLER_HEADER: &str = "__lockstep.filler";

/// The offset and value of a key's latest record.
pub type Latest = (i64, Vec<u8>);

/// The amount of data that was compared. A test should assert that it is not zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ComparisonCounts {
    pub partitions: usize,
    pub batches: u64,
    /// The number of batches on the right side. It is lower than `batches` if batches were coalesced.
    pub right_batches: u64,
    pub records: u64,
}

/// Compares two topics batch by batch: offsets, counts, attributes (except the transactional bit), timestamps
/// and every byte after the header. Each partition must also have the same log start and log end offsets.
pub fn raw_batches(left: &Side, right: &Side) -> Result<ComparisonCounts> {
    let mut left_reader = RawReader::new(&left.bootstrap)?;
    let mut right_reader = RawReader::new(&right.bootstrap)?;
    let left_ends = left_reader.ends(&left.topic)?;
    let right_ends = right_reader.ends(&right.topic)?;
    ensure!(
        left_ends == right_ends,
        "(first, next) offsets by partition differ:\n  {}: {left_ends:?}\n  {}: {right_ends:?}",
        left.name,
        right.name
    );
    let mut compared = ComparisonCounts::default();
    for (partition, range) in left_ends {
        let found = raw_range((left, &mut left_reader), (right, &mut right_reader), partition, range)?;
        compared.partitions += 1;
        compared.batches += found.batches;
        compared.right_batches += found.right_batches;
        compared.records += found.records;
    }
    Ok(compared)
}

/// Like [`raw_batches`], up to the given offset in each partition.
pub fn raw_up_to(left: &Side, right: &Side, ends: &BTreeMap<i32, i64>) -> Result<ComparisonCounts> {
    let mut left_reader = RawReader::new(&left.bootstrap)?;
    let mut right_reader = RawReader::new(&right.bootstrap)?;
    let mut compared = ComparisonCounts::default();
    for (partition, end) in ends {
        let range = (0, *end);
        let found = raw_range((left, &mut left_reader), (right, &mut right_reader), *partition, range)?;
        compared.partitions += 1;
        compared.batches += found.batches;
        compared.right_batches += found.right_batches;
        compared.records += found.records;
    }
    Ok(compared)
}

/// Like [`raw_batches`], for one partition.
pub fn raw_partition(left: &Side, right: &Side, partition: i32) -> Result<ComparisonCounts> {
    let mut left_reader = RawReader::new(&left.bootstrap)?;
    let mut right_reader = RawReader::new(&right.bootstrap)?;
    let range =
        (left_reader.log_start(&left.topic, partition)?, left_reader.log_end(&left.topic, partition)?);
    let right_range =
        (right_reader.log_start(&right.topic, partition)?, right_reader.log_end(&right.topic, partition)?);
    ensure!(
        range == right_range,
        "(first, next) offset of partition {partition}: {range:?} at {}, {right_range:?} at {}",
        left.name,
        right.name
    );
    raw_range((left, &mut left_reader), (right, &mut right_reader), partition, range)
}

fn raw_range(
    (left, left_reader): (&Side, &mut RawReader),
    (right, right_reader): (&Side, &mut RawReader),
    partition: i32,
    (start, end): (i64, i64),
) -> Result<ComparisonCounts> {
    let ones = left_reader.batches(&left.topic, partition, start..end);
    let twos = right_reader.batches(&right.topic, partition, start..end);
    same_batches((left.name, right.name), ones, twos).with_context(|| format!("partition {partition}"))
}

/// Compares the batches of two logs, and counts those of the first log.
pub fn same_batches(
    names: (&str, &str),
    mut ones: impl Iterator<Item = Result<RawBatch>>,
    twos: impl Iterator<Item = Result<RawBatch>>,
) -> Result<ComparisonCounts> {
    let mut compared = ComparisonCounts { partitions: 1, ..ComparisonCounts::default() };
    for two in twos {
        let two = two?;
        let mut parts: Vec<RawBatch> = Vec::new();
        while parts.last().is_none_or(|part| part.last_offset() < two.last_offset()) {
            let missing = || format!("only {} has what is at offset {}", names.1, two.last_offset());
            parts.push(ones.next().transpose()?.with_context(missing)?);
        }
        let same = match &parts[..] {
            [one] => same_batch(names, one, &two),
            parts => same_coalesced(names, parts, &two),
        };
        same.with_context(|| format!("first difference in the batch at offset {}", two.base_offset))?;
        compared.batches += parts.len() as u64;
        compared.right_batches += 1;
        compared.records += u64::try_from(two.record_count).context("a negative count")?;
    }
    match ones.next().transpose()? {
        None => Ok(compared),
        Some(one) => bail!("only {} has what is at offset {}", names.0, one.base_offset),
    }
}

/// Checks that `two` coalesces `parts`. The parts must share their attributes and leader epoch, and all records must be
/// unchanged.
fn same_coalesced((left, right): (&str, &str), parts: &[RawBatch], two: &RawBatch) -> Result<()> {
    let epoch = parts[0].partition_leader_epoch;
    for part in parts {
        let (offset, attributes) = (part.base_offset, part.attributes);
        ensure!(
            attributes == two.attributes,
            "attributes {attributes} of the batch at offset {offset} at {left}"
        );
        ensure!(!part.is_transactional(), "a batch of a transaction at offset {offset} at {left}");
        ensure!(
            part.partition_leader_epoch == epoch,
            "another partition leader at {left} from offset {offset} on"
        );
    }
    let newest = parts.iter().map(|part| part.max_timestamp_ms).max();
    ensure!(
        newest == Some(two.max_timestamp_ms),
        "max timestamp {newest:?} at {left}, {} at {right}",
        two.max_timestamp_ms
    );
    let coalesced_records = two.records()?;
    let mut found = coalesced_records.iter();
    for part in parts {
        for record in part.records()? {
            ensure!(
                found.next() == Some(&record),
                "the record at offset {} isn't the same at {right}",
                record.offset
            );
        }
    }
    ensure!(found.next().is_none(), "more records at {right}");
    Ok(())
}

/// Compares two topics record by record: offset, timestamp, key, value and headers.
pub fn records(left: &Side, right: &Side) -> Result<ComparisonCounts> {
    records_as((left, View::Committed), (right, View::Committed))
}

/// Like [`records`], with a [`View`] for each side.
pub fn records_as(
    (left, left_view): (&Side, View),
    (right, right_view): (&Side, View),
) -> Result<ComparisonCounts> {
    let left_consumer = RecordReader::new(left, left_view)?;
    let right_consumer = RecordReader::new(right, right_view)?;
    let partitions = left_consumer.partitions()?;
    ensure!(
        partitions == right_consumer.partitions()?,
        "{} has {} partitions, {} another number",
        left.name,
        partitions.len(),
        right.name
    );
    let mut compared = ComparisonCounts { partitions: partitions.len(), ..ComparisonCounts::default() };
    for partition in partitions {
        left_consumer.start(partition)?;
        right_consumer.start(partition)?;
        loop {
            match (left_consumer.next()?, right_consumer.next()?) {
                (None, None) => break,
                (Some(one), Some(two)) => {
                    same_record((left.name, &one), (right.name, &two))
                        .with_context(|| first_difference(partition, one.offset()))?;
                    compared.records += 1;
                }
                (Some(record), None) => return Err(only_one_has(left, partition, record.offset())),
                (None, Some(record)) => return Err(only_one_has(right, partition, record.offset())),
            }
        }
    }
    Ok(compared)
}

/// Returns the offset and value of the latest record of each key, by partition and key.
pub fn latest_by_key(side: &Side) -> Result<BTreeMap<(i32, Vec<u8>), Latest>> {
    latest_by_key_as(side, View::Committed)
}

/// Like [`latest_by_key`], with the given [`View`].
pub fn latest_by_key_as(side: &Side, view: View) -> Result<BTreeMap<(i32, Vec<u8>), Latest>> {
    let consumer = RecordReader::new(side, view)?;
    let mut latest = BTreeMap::new();
    for partition in consumer.partitions()? {
        consumer.start(partition)?;
        while let Some(record) = consumer.next()? {
            let key = record.key().with_context(|| format!("no key at offset {}", record.offset()))?.to_vec();
            match record.payload() {
                Some(value) => latest.insert((partition, key), (record.offset(), value.to_vec())),
                None => latest.remove(&(partition, key)),
            };
        }
    }
    Ok(latest)
}

fn first_difference(partition: i32, offset: i64) -> String {
    format!("first difference in partition {partition} at offset {offset}")
}

fn only_one_has(side: &Side, partition: i32, offset: i64) -> anyhow::Error {
    anyhow::anyhow!("only {} has what is there", side.name).context(first_difference(partition, offset))
}

/// Compares two batches, except for the producer id, epoch, sequence and partition leader epoch, which differ at the
/// destination.
fn same_batch((left, right): (&str, &str), one: &RawBatch, two: &RawBatch) -> Result<()> {
    let fields = |batch: &RawBatch| {
        [
            ("base offset", batch.base_offset),
            ("last offset", batch.last_offset()),
            ("record count", i64::from(batch.record_count)),
            ("attributes", i64::from(batch.attributes_without_transactional())),
            ("base timestamp", batch.base_timestamp_ms),
            ("max timestamp", batch.max_timestamp_ms),
            ("bytes of records", i64::try_from(batch.payload.len()).unwrap_or(i64::MAX)),
        ]
    };
    for ((field, one), (_, two)) in fields(one).into_iter().zip(fields(two)) {
        ensure!(one == two, "{field}: {one} at {left}, {two} at {right}");
    }
    if one.payload == two.payload {
        return Ok(());
    }
    // The bytewise search comes last, because it is much slower in an unoptimised build.
    let differing = one.payload.iter().zip(&two.payload).position(|(one, two)| one != two);
    match differing {
        None => Ok(()),
        Some(at) => bail!(
            "byte {at} of the records: {:#04x} at {left}, {:#04x} at {right}",
            one.payload[at],
            two.payload[at]
        ),
    }
}

fn same_record(left: (&str, &BorrowedMessage), right: (&str, &BorrowedMessage)) -> Result<()> {
    for ((field, one), (_, two)) in fields(left.1).into_iter().zip(fields(right.1)) {
        ensure!(one == two, "{field}: {one} at {}, {two} at {}", left.0, right.0);
    }
    let same = left.1.key() == right.1.key()
        && left.1.payload() == right.1.payload()
        && headers(left.1).eq(headers(right.1));
    ensure!(same, "equal up to the first {SHOWN_BYTES_MAX} bytes of key, value or a header, then not");
    Ok(())
}

/// Returns a record's fields, abbreviated for messages. The full values are compared afterwards. The timestamp type is
/// omitted, because a mirror always stores the timestamp in the record.
fn fields(message: &BorrowedMessage) -> [(&'static str, String); 5] {
    let shown_headers: Vec<String> =
        headers(message).map(|(name, value)| format!("{name}={}", abbreviate(value))).collect();
    [
        ("offset", message.offset().to_string()),
        ("timestamp", format!("{:?}", message.timestamp().to_millis())),
        ("key", abbreviate(message.key())),
        ("value", abbreviate(message.payload())),
        ("headers", format!("[{}]", shown_headers.join(", "))),
    ]
}

fn headers<'a>(message: &'a BorrowedMessage) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
    let all = message.headers().into_iter().flat_map(|headers| headers.iter());
    all.map(|header| (header.key, header.value))
}

fn abbreviate(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    let start = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
    format!("{} bytes \"{}\"", bytes.len(), start.escape_ascii())
}

/// A librdkafka consumer that reads one partition at a time from start to end.
struct RecordReader {
    consumer: BaseConsumer,
    side: Side,
    view: View,
}

impl RecordReader {
    fn new(side: &Side, view: View) -> Result<RecordReader> {
        let isolation = if view == View::Committed { "read_committed" } else { "read_uncommitted" };
        let consumer = ClientConfig::new()
            .set("bootstrap.servers", &side.bootstrap)
            // librdkafka requires a group id, but this consumer never joins the group or commits.
            .set("group.id", "lockstep-tests-compare")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "error")
            .set("check.crcs", "true")
            .set("isolation.level", isolation)
            .set("fetch.wait.max.ms", "50")
            .create()
            .with_context(|| format!("create a consumer for {}", side.name))?;
        Ok(RecordReader { consumer, side: side.clone(), view })
    }

    fn partitions(&self) -> Result<Vec<i32>> {
        let topic = &self.side.topic;
        let metadata = self
            .consumer
            .fetch_metadata(Some(topic), CONSUMER_LIMIT)
            .with_context(|| format!("metadata of {topic} at {}", self.side.name))?;
        let found = metadata.topics().first().context("metadata without a topic")?;
        if let Some(error) = found.error() {
            bail!("metadata of {topic} at {}: {error:?}", self.side.name);
        }
        let mut partitions: Vec<i32> = found.partitions().iter().map(|partition| partition.id()).collect();
        partitions.sort_unstable();
        Ok(partitions)
    }

    fn start(&self, partition: i32) -> Result<()> {
        let mut assignment = TopicPartitionList::new();
        assignment
            .add_partition_offset(&self.side.topic, partition, Offset::Beginning)
            .context("assign the beginning")?;
        self.consumer.assign(&assignment).with_context(|| format!("read partition {partition}"))
    }

    fn drops(&self, message: &BorrowedMessage) -> bool {
        self.view == View::WithoutFillers && headers(message).any(|(name, _)| name == FILLER_HEADER)
    }

    /// Returns the next record, or `None` at the end of the partition.
    fn next(&self) -> Result<Option<BorrowedMessage<'_>>> {
        let deadline = Instant::now() + CONSUMER_LIMIT;
        while Instant::now() < deadline {
            match self.consumer.poll(CONSUMER_POLL) {
                Some(Ok(message)) if self.drops(&message) => {}
                Some(Ok(message)) => return Ok(Some(message)),
                Some(Err(KafkaError::PartitionEOF(_))) => return Ok(None),
                // librdkafka reconnects automatically, so errors are tolerated until the deadline.
                Some(Err(error)) => eprintln!("consumer at {}: {error}", self.side.name),
                None => {}
            }
        }
        bail!("{}: neither a record nor the end of the partition in {CONSUMER_LIMIT:?}", self.side.name)
    }
}
