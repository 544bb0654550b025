//! Lists the source's topics, at a limited rate if the source is large.

use std::time::Duration;

use kafka::{Client, Error, Metadata};
use tokio::time::Instant;

use crate::sync::filters::Filters;

/// A source with more partitions than this is not listed in every round.
const MANY_PARTITIONS: usize = 25_000;
/// The rate at which such a source is listed, about 420 KB of metadata per second.
const PARTITIONS_PER_SECOND: usize = 10_000;
/// The wait after a list that exceeded its size limit. The broker builds the whole list for each attempt.
const TOO_LARGE_WAIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct TopicList {
    /// The number of partitions in the latest list.
    pub partitions: usize,
    /// The latest result for a large source, and the time until which it is reused.
    large: Option<(Result<Metadata, Error>, Instant)>,
}

impl TopicList {
    /// Returns at least the topics that match the filters. Their partitions may be left out.
    pub async fn read(&mut self, source: &Client, filters: &Filters) -> Result<Metadata, Error> {
        match &self.large {
            Some(_) if filters.has_only_literal_names() => {
                let names: Vec<&str> = filters.literal_names().collect();
                return source.metadata(Some(&names)).await;
            }
            Some((listed, until)) if Instant::now() < *until => return listed.clone(),
            _ => {}
        }
        let mut listed = source.metadata(None).await;
        let lifetime = match &mut listed {
            Ok(metadata) => {
                let topics = metadata.topics.values_mut().flatten();
                self.partitions = topics.map(|topic| std::mem::take(&mut topic.partitions).len()).sum();
                let seconds = (self.partitions / PARTITIONS_PER_SECOND) as u64;
                (self.partitions > MANY_PARTITIONS).then(|| Duration::from_secs(seconds))
            }
            Err(Error::ListTooLarge { .. }) => Some(TOO_LARGE_WAIT),
            Err(_) => None,
        };
        self.large = lifetime.map(|lifetime| (listed.clone(), Instant::now() + lifetime));
        listed
    }
}
