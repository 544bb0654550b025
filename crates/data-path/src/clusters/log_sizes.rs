//! Reads the sizes of logs from their partition leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka::api::fetch::TopicPartition;
use kafka::api::log_dirs;
use kafka::{Client, Error, ErrorCode, Metadata};

use crate::support::concurrency::together;

/// The config of a topic whose brokers report only the local part of its size.
pub const TIERED: &str = "remote.storage.enable";

/// A failover can wait for the sizes.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Returns the bytes of each log, or `None` if its leader reports no sizes to this login. A partition whose leader did
/// not respond is left out.
pub async fn read(
    client: &Client,
    metadata: &Metadata,
    partitions: impl IntoIterator<Item = TopicPartition>,
) -> BTreeMap<TopicPartition, Option<i64>> {
    let mut by_leader: BTreeMap<i32, BTreeSet<TopicPartition>> = BTreeMap::new();
    for at in partitions {
        let topic = metadata.topics.get(&*at.topic).and_then(|topic| topic.as_ref().ok());
        if let Some(leader) = topic.and_then(|topic| topic.partitions.get(&at.partition)?.leader) {
            by_leader.entry(leader).or_default().insert(at);
        }
    }
    let mut reads = Vec::new();
    for (leader, partitions) in by_leader {
        reads.push(tokio::time::timeout(TIME_LIMIT, of_leader(client, leader, partitions)));
    }
    together(reads).await.into_iter().flatten().flatten().collect()
}

async fn of_leader(
    client: &Client,
    leader: i32,
    partitions: BTreeSet<TopicPartition>,
) -> Vec<(TopicPartition, Option<i64>)> {
    match async { log_dirs::sizes_of(&client.control(leader).await?, Some(&partitions)).await }.await {
        Ok(sizes) => sizes.into_iter().map(|(at, bytes)| (at, Some(bytes))).collect(),
        Err(error) if is_refusal(&error) => partitions.into_iter().map(|at| (at, None)).collect(),
        Err(_) => Vec::new(),
    }
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Unsupported { .. })
        || error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        || error.is_beyond_limits()
}
