//! The demo's verifier. It reads both clusters and compares the records at each offset.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::Result;
use cli::output;
use kafka_protocol::records::Record;
use parking_lot::Mutex;

use super::TOPIC;
use super::kafka_client::PartitionClient;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The pause before the next fetch when the mirror has no new records.
const PAUSE: Duration = Duration::from_millis(20);

/// The shared progress of the verification tasks.
pub struct Verifier {
    partitions: Vec<PartitionProgress>,
    records: AtomicI64,
    accepts_markers: bool,
    difference: Mutex<Option<String>>,
    last_error: Mutex<Option<String>>,
}

/// The progress of one partition. All records below `end` are equal. The two checksums cover the compared
/// records of the source and of the mirror.
#[derive(Default)]
struct PartitionProgress {
    end: AtomicI64,
    checksums: Mutex<(u32, u32)>,
}

impl Verifier {
    pub fn new(partitions: i32) -> Self {
        Self {
            partitions: (0..partitions).map(|_| PartitionProgress::default()).collect(),
            records: AtomicI64::new(0),
            accepts_markers: false,
            difference: Mutex::default(),
            last_error: Mutex::default(),
        }
    }

    /// Accepts an offset that has no record in either cluster, because a failover may write a fence marker. The caller
    /// must then check the number of [`records`](Self::records).
    pub fn accepting_markers(self) -> Self {
        Self { accepts_markers: true, ..self }
    }

    pub fn records(&self) -> i64 {
        self.records.load(Ordering::Relaxed)
    }

    /// Returns the offset after the last verified record of each partition.
    pub fn ends(&self) -> Vec<i64> {
        self.partitions.iter().map(|partition| partition.end.load(Ordering::Relaxed)).collect()
    }

    pub fn missing(&self, ends: &[i64]) -> i64 {
        self.ends().iter().zip(ends).map(|(compared, end)| (end - compared).max(0)).sum()
    }

    pub fn difference(&self) -> Option<String> {
        self.difference.lock().clone()
    }

    /// Returns the error that currently blocks the verification, if any.
    pub fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }

    /// Verifies one partition continuously, and retries after errors.
    pub async fn run(self: Arc<Self>, east: String, west: String, partition: i32) {
        loop {
            let failed = match self.compare(&east, &west, partition).await {
                Ok(()) => return,
                Err(error) => format!("{error:#}"),
            };
            *self.last_error.lock() = Some(failed);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Compares records as they arrive. Returns `Ok` only after it has found a difference.
    async fn compare(&self, east: &str, west: &str, partition: i32) -> Result<()> {
        let mut east = PartitionClient::open(east, TOPIC, partition).await?;
        let mut west = PartitionClient::open(west, TOPIC, partition).await?;
        let compared = &self.partitions[partition as usize];
        loop {
            let from = compared.end.load(Ordering::Relaxed);
            let copies = west.fetch(from).await?;
            if copies.is_empty() {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let originals = east.fetch(from).await?;
            if let Some(difference) = surplus(&originals, &copies) {
                let text = format!("{TOPIC}-{partition}: {difference}");
                *self.difference.lock() = Some(text);
                return Ok(());
            }
            for (original, copy) in originals.iter().zip(&copies) {
                let expected =
                    if self.accepts_markers { original.offset } else { compared.end.load(Ordering::Relaxed) };
                if let Some(difference) = difference(original, copy, expected) {
                    let text = format!("{TOPIC}-{partition}: {difference}");
                    *self.difference.lock() = Some(text);
                    return Ok(());
                }
                let mut checksums = compared.checksums.lock();
                *checksums = (appended(checksums.0, original), appended(checksums.1, copy));
                self.records.fetch_add(1, Ordering::Relaxed);
                compared.end.store(expected + 1, Ordering::Relaxed);
            }
            *self.last_error.lock() = None;
        }
    }

    /// Formats the final verification summary.
    pub fn summary(&self, ends: &[i64]) -> String {
        let records = self.records();
        let rows = (0..).zip(&self.partitions).zip(ends).map(|((index, partition), end): ((i32, _), _)| {
            let (east, west) = *partition.checksums.lock();
            vec![
                format!("{TOPIC}-{index}"),
                format!("0..{end}"),
                format!("{east:08x}"),
                format!("{west:08x}"),
            ]
        });
        let table = output::table(&["PARTITION", "OFFSETS", "EAST CRC32C", "WEST CRC32C"], rows);
        format!(
            "{records} of {records} records verified:\neach has the same offset, key, value, headers \
             and\ntimestamp. No record is missing or duplicated.\n\n{table}"
        )
    }
}

/// Detects a record that only the mirror has. East is read after west, so east must have every record that
/// west has.
fn surplus(originals: &[Record], copies: &[Record]) -> Option<String> {
    let first = copies.first().filter(|_| originals.is_empty())?;
    Some(format!("west has a record at offset {}, and east has none", first.offset))
}

fn difference(original: &Record, copy: &Record, offset: i64) -> Option<String> {
    let found = |what: &str| Some(format!("{what} at offset {offset}"));
    if original.offset != offset || copy.offset != offset {
        return Some(format!("offset {offset} is {} in east and {} in west", original.offset, copy.offset));
    }
    match () {
        () if original.key != copy.key => found("different key"),
        () if original.value != copy.value => found("different value"),
        () if original.headers != copy.headers => found("different headers"),
        () if original.timestamp != copy.timestamp => found("different timestamp"),
        () => None,
    }
}

/// Extends a partition's checksum with one record.
fn appended(checksum: u32, record: &Record) -> u32 {
    let number = |checksum: u32, number: i64| crc32c::crc32c_append(checksum, &number.to_be_bytes());
    let field = |checksum: u32, bytes: Option<&[u8]>| {
        let length = bytes.map_or(-1, |bytes| bytes.len() as i64);
        crc32c::crc32c_append(number(checksum, length), bytes.unwrap_or_default())
    };
    let checksum = number(number(checksum, record.offset), record.timestamp);
    let checksum = field(field(checksum, record.key.as_deref()), record.value.as_deref());
    record.headers.iter().fold(checksum, |checksum, (name, value)| {
        field(field(checksum, Some(name.as_bytes())), value.as_deref())
    })
}

#[cfg(test)]
mod tests {
    use broker::TopicConfigs;
    use kafka_protocol::records::TimestampType;
    use test_client::batch::{self, BatchIdentity};

    use super::super::clusters::Clusters;
    use super::super::{PARTITIONS, SURPLUS_WAIT};
    use super::*;

    fn record(offset: i64, value: &'static str) -> Record {
        Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: 0,
            producer_id: -1,
            producer_epoch: -1,
            timestamp_type: TimestampType::Creation,
            offset,
            sequence: 0,
            timestamp: 5,
            key: None,
            value: Some(value.into()),
            headers: Default::default(),
        }
    }

    #[test]
    fn a_record_that_is_shifted_changed_or_older_is_a_difference() {
        let original = record(7, "a");
        assert_eq!(difference(&original, &original.clone(), 7), None);
        assert!(
            difference(&original, &record(8, "a"), 7)
                .unwrap()
                .contains("offset 7 is 7 in east and 8 in west")
        );
        assert!(difference(&original, &record(7, "b"), 7).unwrap().contains("different value"));
        let older = Record { timestamp: 4, ..original.clone() };
        assert!(difference(&original, &older, 7).unwrap().contains("different timestamp"));
        assert_ne!(appended(0, &original), appended(0, &older));
        let both = [original, older];
        assert_eq!((surplus(&both, &both), surplus(&both, &[]), surplus(&[], &[])), (None, None, None));
        assert!(surplus(&[], &both).unwrap().contains("west has a record at offset 7"));
    }

    /// Writes these values to the first partition of each cluster and runs the verifier for a second. Returns
    /// the number of verified records and the difference, if any.
    async fn compared(east: &[&'static str], west: &[&'static str]) -> (i64, Option<String>) {
        let clusters = Clusters::start(None).await.unwrap();
        let configs = TopicConfigs::default();
        clusters.west.cluster.with(|state| state.create_topic(TOPIC, PARTITIONS, 1, configs));
        for (values, bootstrap) in [(east, &clusters.east.bootstrap), (west, &clusters.west.bootstrap)] {
            let mut wire = PartitionClient::open(bootstrap, TOPIC, 0).await.unwrap();
            for value in values {
                wire.produce(batch::write(&[batch::Record::new(5, *value)], BatchIdentity::NONE))
                    .await
                    .unwrap();
            }
        }
        let verifier = Arc::new(Verifier::new(1));
        let (east, west) = (clusters.east.bootstrap.clone(), clusters.west.bootstrap.clone());
        let run = tokio::spawn(verifier.clone().run(east, west, 0));
        tokio::time::sleep(SURPLUS_WAIT).await;
        run.abort();
        (verifier.ends()[0], verifier.difference())
    }

    #[tokio::test]
    async fn injected_differences_are_found() {
        let original = ["a", "b", "c"];
        let flatten = |(end, difference): (i64, Option<String>)| (end, difference.unwrap_or_default());
        let (equal, short, changed, shifted, twice, surplus) = tokio::join!(
            compared(&original, &original),
            compared(&original, &["a", "b"]),
            compared(&original, &["a", "x", "c"]),
            compared(&original, &["x", "a", "b", "c"]),
            compared(&original, &["a", "a", "b", "c"]),
            compared(&original, &["a", "b", "c", "c"]),
        );
        assert_eq!(flatten(equal), (3, String::new()));
        assert_eq!(flatten(short), (2, String::new()));
        assert_eq!(flatten(changed), (1, "orders-0: different value at offset 1".to_owned()));
        assert_eq!(flatten(shifted), (0, "orders-0: different value at offset 0".to_owned()));
        assert_eq!(flatten(twice), (1, "orders-0: different value at offset 1".to_owned()));
        let more = "orders-0: west has a record at offset 3, and east has none";
        assert_eq!(flatten(surplus), (3, more.to_owned()));
    }
}
