//! Reads small partitions in sets, because each partition on its own costs several round trips.
//!
//! A partition is held only if both readers have delivered its whole range. The audit reads every other partition on its
//! own, and reports the errors that it meets there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use rdkafka::message::OwnedMessage;

use super::audit::MirrorTopic;
use super::extent::{self, Limit, LogRange};
use super::reader::Reader;
use super::reader::sets::Listing;

const SET_PARTITIONS: usize = 1_000;
/// A set of records of 1 KiB then fits the reader's limit on bytes.
const SET_OFFSETS: i64 = 12_000;
/// A partition with more offsets to compare is worth its own round trips.
const SMALL_OFFSETS: i64 = 3_000;

/// One partition at the source and in the mirror.
pub(crate) struct Held {
    pub logs: (LogRange, LogRange),
    pub records: [Vec<OwnedMessage>; 2],
}

struct Small<'a> {
    topic: &'a MirrorTopic,
    partition: i32,
    logs: (LogRange, LogRange),
    range: Range<i64>,
}

pub(crate) struct ReadAhead<'a> {
    source: &'a Reader,
    mirror: &'a Reader,
    limit: Limit,
    listings: [Listing; 2],
    /// The partitions whose logs have not been read, in the audit's order.
    unmeasured: VecDeque<(&'a MirrorTopic, i32)>,
    small: VecDeque<Small<'a>>,
    held: BTreeMap<(&'a str, i32), Held>,
    /// The bytes that were read from the source and not held.
    pub wasted_bytes: u64,
}

impl<'a> ReadAhead<'a> {
    pub fn new(source: &'a Reader, mirror: &'a Reader, limit: Limit, topics: &'a [MirrorTopic]) -> Self {
        let listings =
            [source, mirror].map(|reader| if topics.len() > 1 { reader.list() } else { Listing::new() });
        let (small, held) = (VecDeque::new(), BTreeMap::new());
        let mut ahead = Self {
            source,
            mirror,
            limit,
            listings,
            unmeasured: VecDeque::new(),
            small,
            held,
            wasted_bytes: 0,
        };
        // A reader has one position for each partition, so only one mirror of a topic takes part.
        let mut sources = BTreeSet::new();
        for topic in topics.iter().filter(|topic| sources.insert(&topic.source_name)) {
            let (source, mirror) = ahead.partitions(topic).unwrap_or_default();
            ahead.unmeasured.extend(source.intersection(&mirror).map(|partition| (topic, *partition)));
        }
        ahead
    }

    /// Returns the partitions at the source and in the mirror, if both clusters have listed the topic.
    pub fn partitions(&self, topic: &MirrorTopic) -> Option<(BTreeSet<i32>, BTreeSet<i32>)> {
        let [source, mirror] = &self.listings;
        Some((source.get(&topic.source_name)?.clone(), mirror.get(&topic.mirror_name)?.clone()))
    }

    /// Call this for each partition that both clusters have, in the order of the topics and their partitions.
    pub fn take(&mut self, topic: &'a MirrorTopic, partition: i32) -> Option<Held> {
        let at = (&*topic.mirror_name, partition);
        if self.unmeasured.front().is_some_and(|(next, index)| (&*next.mirror_name, *index) == at) {
            self.measure_set();
        }
        if self.small.front().is_some_and(|next| (&*next.topic.mirror_name, next.partition) == at) {
            self.read_set();
        }
        self.held.remove(&at)
    }

    /// The mirror is read first, as [`extent::extent`] requires.
    fn measure_set(&mut self) {
        let set = Vec::from_iter(self.unmeasured.drain(..self.unmeasured.len().min(SET_PARTITIONS)));
        let mirrors =
            self.mirror.logs(&Vec::from_iter(set.iter().map(|(topic, index)| (&*topic.mirror_name, *index))));
        let sources =
            self.source.logs(&Vec::from_iter(set.iter().map(|(topic, index)| (&*topic.source_name, *index))));
        for (((topic, partition), source), mirror) in set.into_iter().zip(sources).zip(mirrors) {
            let Some(logs) = source.zip(mirror) else { continue };
            let range = extent::extent(logs.0, logs.1, self.limit).range;
            if range.end - range.start <= SMALL_OFFSETS {
                self.small.push_back(Small { topic, partition, logs, range });
            }
        }
    }

    fn read_set(&mut self) {
        let mut offsets = 0;
        let fits = |small: &&Small<'_>| {
            offsets += small.range.end - small.range.start;
            offsets <= SET_OFFSETS
        };
        let count = self.small.iter().take_while(fits).count();
        let set = Vec::from_iter(self.small.drain(..count));
        let read = |reader: &Reader, name: fn(&MirrorTopic) -> &str| {
            let each = set.iter().map(|small| (name(small.topic), small.partition, small.range.clone()));
            reader.read_ranges(&Vec::from_iter(each))
        };
        let sources = read(self.source, |topic| &topic.source_name);
        let mirrors = read(self.mirror, |topic| &topic.mirror_name);
        for ((small, source), mirror) in set.into_iter().zip(sources).zip(mirrors) {
            if source.is_whole && mirror.is_whole {
                let held = Held { logs: small.logs, records: [source.records, mirror.records] };
                self.held.insert((&small.topic.mirror_name, small.partition), held);
            } else {
                self.wasted_bytes += source.bytes;
            }
        }
    }
}
