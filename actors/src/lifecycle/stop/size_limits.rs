//! Ends the hold on `retention.bytes` when a mirror's topic becomes an ordinary one.

use std::collections::BTreeMap;

use catalog::MirrorTopic;
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_sizes::{self, TIERED};
use data_path::config::topic::size_limit::{self, KEY, Release};
use data_path::config::topic::{self, Values};
use kafka::api::fetch::TopicPartition;
use kafka::{Client, Metadata};

/// The sizes of the partitions of some mirrors.
pub(super) struct Sizes(BTreeMap<TopicPartition, Option<i64>>);

impl Sizes {
    pub async fn read(destination: &Client, metadata: &Metadata, mirrors: &[&MirrorTopic]) -> Self {
        let all: Vec<TopicPartition> = mirrors.iter().flat_map(|mirror| partitions(mirror)).collect();
        Self(log_sizes::read(destination, metadata, all).await)
    }

    /// Returns what replaces the held `limit`, or `None` if the topic's `current` configs have a limit already.
    pub fn release(&self, mirror: &MirrorTopic, limit: i64, current: &Values) -> Option<Release> {
        if size_limit::bytes(current.get(KEY)?).is_some() {
            return None;
        }
        let largest = partitions(mirror).try_fold(0, |most: i64, at| Some(most.max((*self.0.get(&at)?)?)));
        let largest = largest.filter(|_| current.get(TIERED).is_none_or(|value| value != "true"));
        Some(size_limit::release(limit, largest, topic::is_compacted(current)))
    }
}

fn partitions(mirror: &MirrorTopic) -> impl Iterator<Item = TopicPartition> {
    (0..mirror.partitions.len() as u32).map(|index| topic_partition(&mirror.name, index))
}
