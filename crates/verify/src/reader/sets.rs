//! Reads many partitions in one attempt. A result lacks whatever has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, Message, OwnedMessage};
use rdkafka::{Offset, TopicPartitionList};

use super::{ATTEMPT_TIMEOUT, Reader};
use crate::extent::LogRange;

/// The most bytes that the records of one set take in memory, apart from the last record.
const SET_BYTES: u64 = 16 << 20;
/// What a record takes in memory besides its key, value and headers.
const HELD_OVERHEAD_BYTES: u64 = 200;
/// A set ends if none of its ranges has grown for this long.
const QUIET_LIMIT: Duration = Duration::from_secs(1);
/// The interval between two looks at the consumer's positions.
const POSITIONS_INTERVAL: Duration = Duration::from_millis(10);

/// The partitions of each topic.
pub(crate) type Listing = BTreeMap<String, BTreeSet<i32>>;

#[derive(Default)]
pub(crate) struct ReadRange {
    pub records: Vec<OwnedMessage>,
    pub bytes: u64,
    /// True if the consumer has passed the end of the range.
    pub is_whole: bool,
}

impl Reader {
    fn attempt_limit(&self) -> Option<Duration> {
        self.renew_token().ok().map(|()| self.timeout.min(ATTEMPT_TIMEOUT))
    }

    pub(crate) fn list(&self) -> Listing {
        let metadata = self.attempt_limit().and_then(|limit| self.consumer.fetch_metadata(None, limit).ok());
        let topics = metadata.iter().flat_map(|found| found.topics()).filter(|topic| topic.error().is_none());
        topics
            .map(|topic| {
                (topic.name().to_owned(), topic.partitions().iter().map(|found| found.id()).collect())
            })
            .collect()
    }

    /// Returns the offsets of each partition, in the given order.
    pub(crate) fn logs(&self, partitions: &[(&str, i32)]) -> Vec<Option<LogRange>> {
        let read = |end: Offset| {
            let list = list_of(partitions.iter().map(|&(topic, partition)| (topic, partition, end)))?;
            Some(offsets(&self.consumer.offsets_for_times(list, self.attempt_limit()?).ok()?))
        };
        let both = read(Offset::Beginning).and_then(|starts| Some((starts, read(Offset::End)?)));
        let (starts, ends) = both.unwrap_or_default();
        let log = |&(topic, partition): &(&str, i32)| {
            let at = (topic.to_owned(), partition);
            Some(LogRange { start_offset: *starts.get(&at)?, end_offset: *ends.get(&at)? })
        };
        partitions.iter().map(log).collect()
    }

    /// Returns the records of each range, in the given order.
    pub(crate) fn read_ranges(&self, ranges: &[(&str, i32, Range<i64>)]) -> Vec<ReadRange> {
        let empty = |(.., range): &(&str, i32, Range<i64>)| ReadRange {
            is_whole: range.is_empty(),
            ..ReadRange::default()
        };
        let mut read = Vec::from_iter(ranges.iter().map(empty));
        if self.fill(ranges, &mut read).is_none() {
            // librdkafka may skip a batch after an error, which does not name its partition.
            read.iter_mut().for_each(|range| range.is_whole = false);
        }
        self.stop();
        read
    }

    fn fill(&self, ranges: &[(&str, i32, Range<i64>)], read: &mut [ReadRange]) -> Option<()> {
        let wanted = || ranges.iter().enumerate().filter(|(_, (.., range))| !range.is_empty());
        let indexes: BTreeMap<(&str, i32), usize> =
            wanted().map(|(index, (topic, at, _))| ((*topic, *at), index)).collect();
        self.renew_token().ok()?;
        let starts = wanted().map(|(_, (topic, at, range))| (*topic, *at, Offset::Offset(range.start)));
        self.consumer.assign(&list_of(starts)?).ok()?;
        let (mut open, mut bytes) = (indexes.len(), 0);
        let mut grown_at = Instant::now();
        while open > 0 && bytes < SET_BYTES && grown_at.elapsed() < QUIET_LIMIT {
            match self.consumer.poll(POSITIONS_INTERVAL) {
                Some(Ok(message)) => {
                    let index = *indexes.get(&(message.topic(), message.partition()))?;
                    let (range, into) = (&ranges[index].2, &mut read[index]);
                    let size = super::record(&message).ok()?.bytes();
                    let headers = message.headers().map_or(0, Headers::count) as u64;
                    into.bytes += size;
                    bytes += size + HELD_OVERHEAD_BYTES * (1 + headers / 2);
                    if range.contains(&message.offset()) {
                        into.records.push(message.detach());
                        grown_at = Instant::now();
                    }
                    if message.offset() >= range.end - 1 && !into.is_whole {
                        (into.is_whole, open) = (true, open - 1);
                    }
                }
                Some(Err(KafkaError::PartitionEOF(_))) => {}
                Some(Err(_)) => return None,
                // A range that ends with a marker has no last record, but the position passes the marker.
                None => {
                    for ((topic, partition), position) in offsets(&self.consumer.position().ok()?) {
                        let index = *indexes.get(&(&*topic, partition))?;
                        if position >= ranges[index].2.end && !read[index].is_whole {
                            (read[index].is_whole, open, grown_at) = (true, open - 1, Instant::now());
                        }
                    }
                }
            }
        }
        Some(())
    }
}

fn list_of<'a>(entries: impl Iterator<Item = (&'a str, i32, Offset)>) -> Option<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (topic, partition, offset) in entries {
        list.add_partition(topic, partition).set_offset(offset).ok()?;
    }
    Some(list)
}

fn offsets(list: &TopicPartitionList) -> BTreeMap<(String, i32), i64> {
    let known = list.elements().into_iter().filter_map(|element| match (element.error(), element.offset()) {
        (Ok(()), Offset::Offset(offset)) => Some(((element.topic().to_owned(), element.partition()), offset)),
        _ => None,
    });
    known.collect()
}
