//! The partition leaders of some topics at one moment. A request fails once a leader has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::api::fetch::{self, FetchPosition, TopicPartition};
use kafka::record::coordinator_logs::is_internal;
use kafka::{Client, Connection, Error, ErrorCode, Metadata, TopicMetadata};

use super::lasting;
use crate::clusters::log_offsets::{self, OffsetKind};
use crate::clusters::partition_leaders::{self, CONCURRENT_REQUESTS_MAX};
use crate::support::concurrency::try_join_ordered;

pub type Ends = BTreeMap<TopicPartition, i64>;

pub struct Leaders {
    side: &'static str,
    client: Client,
    metadata: Metadata,
    /// The leader of each partition, and what a fetch from it must name.
    partitions: BTreeMap<TopicPartition, (i32, FetchPosition)>,
}

impl Leaders {
    /// Every topic must exist, except the internal ones, which Kafka creates at their first use.
    pub async fn find(side: &'static str, client: &Client, topics: &[&str]) -> Result<Self, String> {
        let metadata = client.metadata(Some(topics)).await.map_err(|error| format!("the {side}: {error}"))?;
        Self::of(side, client, metadata, topics)
    }

    /// Takes only one partition. Each partition of a topic has such a value, so its size must not grow with the topic.
    pub async fn find_one(side: &'static str, client: &Client, at: &TopicPartition) -> Result<Self, String> {
        let TopicPartition { topic, partition } = at;
        let mut metadata =
            client.metadata(Some(&[topic])).await.map_err(|error| format!("the {side}: {error}"))?;
        for found in metadata.topics.values_mut().flatten() {
            let known = found.partitions.get(partition).cloned();
            let known =
                known.ok_or_else(|| format!("topic '{topic}' at the {side} has no partition {partition}"))?;
            found.partitions = Arc::new([(*partition, known)].into_iter().collect());
        }
        Self::of(side, client, metadata, &[topic])
    }

    fn of(side: &'static str, client: &Client, metadata: Metadata, topics: &[&str]) -> Result<Self, String> {
        let mut partitions = BTreeMap::new();
        for name in topics {
            let found =
                match metadata.topics.get(*name).unwrap_or(&Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) {
                    Ok(found) => found,
                    Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) if is_internal(name) => continue,
                    Err(code) => return Err(refusal(side, name, *code, "READ")),
                };
            let topic: Arc<str> = (*name).into();
            for (&partition, known) in found.partitions.iter() {
                let leader =
                    known.leader.ok_or_else(|| format!("{name}[{partition}] has no leader at the {side}"))?;
                let position = FetchPosition {
                    topic_id: found.topic_id,
                    offset: 0,
                    leader_epoch: known.leader_epoch,
                    bytes_max: None,
                };
                partitions.insert(TopicPartition { topic: topic.clone(), partition }, (leader, position));
            }
        }
        Ok(Self { side, client: client.clone(), metadata, partitions })
    }

    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    pub fn topic(&self, name: &str) -> Option<&TopicMetadata> {
        self.metadata.topics.get(name)?.as_ref().ok()
    }

    /// Keeps the first `count` partitions of a topic, and fails if it has fewer.
    pub fn keep_first(&mut self, topic: &Arc<str>, count: usize) -> Result<(), String> {
        let at = |partition| TopicPartition { topic: topic.clone(), partition };
        self.partitions.extract_if(at(count as i32)..at(i32::MAX), |_, _| true).for_each(drop);
        match self.partitions.range(at(0)..at(i32::MAX)).count() == count {
            true => Ok(()),
            false => Err(format!("topic '{topic}' at the {} has fewer than {count} partitions", self.side)),
        }
    }

    pub fn leader(&self, at: &TopicPartition) -> i32 {
        self.partitions[at].0
    }

    pub fn leader_epoch(&self, at: &TopicPartition) -> i32 {
        self.partitions[at].1.leader_epoch
    }

    pub fn position(&self, at: &TopicPartition, offset: i64) -> FetchPosition {
        FetchPosition { offset, ..self.partitions[at].1 }
    }

    pub async fn connect(&self, at: &TopicPartition) -> Result<Connection, String> {
        self.client.control(self.leader(at)).await.map_err(|error| self.describe(&error))
    }

    pub fn describe(&self, error: &Error) -> String {
        format!("the {}: {error}", self.side)
    }

    /// Lists an offset of every wanted partition.
    pub async fn list(
        &self,
        kind: OffsetKind,
        is_wanted: impl Fn(&TopicPartition) -> bool,
    ) -> Result<Ends, String> {
        let wanted = self.partitions.keys().filter(|at| is_wanted(at)).collect();
        let (found, errors) = log_offsets::list(&self.client, &self.metadata, &wanted, kind).await;
        match (errors.first(), wanted.iter().find(|at| !found.contains_key(**at))) {
            (Some(error), _) => Err(self.describe(error)),
            (_, Some(at)) => Err(format!(
                "the leader of {}[{}] at the {} lists no offsets",
                at.topic, at.partition, self.side
            )),
            _ => Ok(found),
        }
    }

    pub async fn sweep(&self, is_wanted: impl Fn(&TopicPartition) -> bool) -> Result<Ends, String> {
        self.list(OffsetKind::HighWatermark, is_wanted).await
    }

    /// Checks that the client may fetch from every topic.
    pub async fn check_readable(&self) -> Result<(), String> {
        for (at, end) in self.sweep(|at| at.partition == 0).await? {
            let fetched = fetch::fetch_once(&self.connect(&at).await?, &at, self.position(&at, end), 1).await;
            if let Some(code) = fetched.map_err(|error| self.describe(&error))?.error {
                return Err(refusal(self.side, &at.topic, code, "READ"));
            }
        }
        Ok(())
    }

    /// Checks that the other brokers agree on the leaders.
    pub async fn confirm(&self) -> Result<(), String> {
        let mut checks = Vec::new();
        for (name, topic) in &self.metadata.topics {
            checks.extend(topic.as_ref().map(|topic| partition_leaders::confirm(&self.client, name, topic)));
        }
        try_join_ordered(CONCURRENT_REQUESTS_MAX, checks).await.map(drop)
    }

    /// Fails if an internal topic has appeared or grown, or a known partition has a newer leader or another topic id.
    pub async fn check_unchanged(&self) -> Result<(), String> {
        let names: Vec<&str> = self.metadata.topics.keys().map(String::as_str).collect();
        let now = Self::find(self.side, &self.client, &names).await?;
        let changed = now.partitions.iter().find(|(at, (_, now))| match self.partitions.get(*at) {
            Some((_, known)) => now.leader_epoch > known.leader_epoch || now.topic_id != known.topic_id,
            None => is_internal(&at.topic),
        });
        changed.map_or(Ok(()), |(at, _)| {
            Err(format!("the leaders of topic '{}' at the {} have changed", at.topic, self.side))
        })
    }
}

/// Describes a broker's error for a topic. `operation` is the permission that the request needs.
pub fn refusal(side: &str, topic: &str, code: ErrorCode, operation: &str) -> String {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            lasting(&format!("Lockstep needs {operation} on topic '{topic}' at the {side}"))
        }
        _ => format!("topic '{topic}' at the {side}: {code}"),
    }
}
