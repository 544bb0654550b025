//! Sends requests to the partition leaders of a topic. The requests run concurrently, because a round trip
//! may take 100 ms.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::api::offsets::{self, LogEnds};
use kafka::client::confirm::{self, ConfirmTimeouts};
use kafka::{Client, Connection, Error, ErrorCode, Metadata, PartitionMap, PartitionMetadata, TopicMetadata};
use tokio::time::Instant;

use crate::support::concurrency;

/// The maximum number of concurrent requests for one topic.
pub const CONCURRENT_REQUESTS_MAX: usize = 64;

/// How long requests for a new topic are retried. Brokers learn of a topic shortly after the CreateTopics
/// response, and become its partition leaders shortly after that.
const NEW_TOPIC_TIMEOUT: Duration = Duration::from_secs(2);
pub const NOT_KNOWN_YET: [ErrorCode; 3] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
];
const RETRY_WAIT: Duration = Duration::from_millis(200);

/// Calls `request` for each partition with a connection to its leader, its index and its leader epoch.
/// Returns the responses by partition.
///
/// # Errors
/// Returns the first error. The code is [`ErrorCode::LEADER_NOT_AVAILABLE`] if a partition has no leader.
pub async fn query_each<'a, T, F>(
    client: &Client,
    topic: &str,
    partitions: impl IntoIterator<Item = (&'a i32, &'a PartitionMetadata)>,
    request: impl Fn(Connection, i32, i32) -> F,
) -> Result<BTreeMap<i32, T>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let question = &request;
    let requests = partitions.into_iter().map(|(&index, partition)| {
        let leader = leader_of(topic, index, partition);
        let leader_epoch = partition.leader_epoch;
        async move {
            let leader = leader?;
            let connection = client.control(leader).await?;
            let _turn = client.request_permit(leader).await;
            question(connection, index, leader_epoch).await.map(|response| (index, response))
        }
    });
    concurrency::try_join_ordered(CONCURRENT_REQUESTS_MAX, requests.collect())
        .await
        .map(|responses| responses.into_iter().collect())
}

/// Works like [`query_each`] for a request that a connection joins into batches. It asks for all partitions at once.
///
/// # Errors
/// Returns the errors of [`query_each`].
pub async fn query_all<T, F>(
    client: &Client,
    topic: &str,
    partitions: &PartitionMap,
    request: impl Fn(Connection, i32, i32) -> F,
) -> Result<BTreeMap<i32, T>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let request = &request;
    let mut requests = Vec::new();
    for (&index, partition) in partitions {
        let leader = leader_of(topic, index, partition)?;
        requests.push(async move {
            let connection = client.control(leader).await?;
            Ok::<_, Error>((index, request(connection, index, partition.leader_epoch).await?))
        });
    }
    Ok(futures_util::future::try_join_all(requests).await?.into_iter().collect())
}

fn leader_of(topic: &str, index: i32, partition: &PartitionMetadata) -> Result<i32, Error> {
    partition.leader.ok_or_else(|| Error::Broker {
        what: format!("{topic}[{index}] has no partition leader"),
        code: ErrorCode::LEADER_NOT_AVAILABLE,
    })
}

/// Returns the metadata of a topic if every partition has a leader.
///
/// # Errors
/// Returns the errors of [`Client::metadata`], the topic's own error code, or
/// [`ErrorCode::LEADER_NOT_AVAILABLE`] if a partition has no leader.
pub async fn topic(cluster: &Client, topic: &str) -> Result<TopicMetadata, Error> {
    with_leaders(&cluster.metadata(Some(&[topic])).await?, topic).cloned()
}

/// Picks a topic from the metadata of many.
///
/// # Errors
/// Returns the topic's own error code.
pub fn listed<'a>(metadata: &'a Metadata, topic: &str) -> Result<&'a TopicMetadata, Error> {
    let found = metadata.topics.get(topic);
    let found = found.ok_or_else(|| metadata_error(topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
    found.as_ref().map_err(|code| metadata_error(topic, *code))
}

/// Works like [`listed`].
///
/// # Errors
/// Also returns [`ErrorCode::LEADER_NOT_AVAILABLE`] if a partition has no leader.
pub fn with_leaders<'a>(metadata: &'a Metadata, topic: &str) -> Result<&'a TopicMetadata, Error> {
    let found = listed(metadata, topic)?;
    if found.partitions.values().any(|partition| partition.leader.is_none()) {
        return Err(metadata_error(topic, ErrorCode::LEADER_NOT_AVAILABLE));
    }
    Ok(found)
}

fn metadata_error(topic: &str, code: ErrorCode) -> Error {
    Error::Broker { what: format!("Metadata of topic '{topic}'"), code }
}

/// Retries a request for a topic that may have just been created, until the brokers know the topic.
///
/// # Errors
/// Returns the request's error. An error that means an unknown topic or leader is returned only after
/// `NEW_TOPIC_TIMEOUT`.
pub async fn retry_until_known<T, F>(request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    retry_on(&NOT_KNOWN_YET, NEW_TOPIC_TIMEOUT, request).await
}

/// Repeats a request while it fails with one of `codes`, for at most `limit`.
pub async fn retry_on<T, F>(codes: &[ErrorCode], limit: Duration, request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let started = Instant::now();
    loop {
        let response = request().await;
        let may_pass =
            response.as_ref().err().and_then(Error::code).is_some_and(|code| codes.contains(&code));
        if !may_pass || started.elapsed() >= limit {
            return response;
        }
        tokio::time::sleep(RETRY_WAIT.max(started.elapsed() / 10)).await;
    }
}

/// Returns the start and end offsets of each partition.
///
/// # Errors
/// Returns the errors of [`query_each`].
pub async fn log_ends(
    client: &Client,
    topic: &str,
    partitions: &PartitionMap,
) -> Result<BTreeMap<i32, LogEnds>, Error> {
    query_all(client, topic, partitions, |connection, index, leader_epoch| async move {
        offsets::log_ends(&connection, topic, index, leader_epoch).await
    })
    .await
}

/// Confirms the leaders of all partitions of a topic. Call this after reading their log end offsets.
///
/// # Errors
/// Returns a message that names the brokers and the next step.
pub async fn confirm(client: &Client, name: &str, topic: &TopicMetadata) -> Result<(), String> {
    confirm::leaders(client, name, topic, |_| true, ConfirmTimeouts::FULL).await.map_err(|cause| {
        format!(
            "the partition leaders of '{name}' are not confirmed, so its log ends may be out of date: {cause}. Make sure \
             that those brokers are reachable and connected to their controller"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Without the retry, each topic that is queried too soon after its creation would have to wait for the
    /// next round.
    #[tokio::test(start_paused = true)]
    async fn a_request_for_a_new_topic_is_retried_until_its_leaders_know_it() {
        let error_with = |code| Error::Broker { what: "ListOffsets of orders[0]".into(), code };
        let attempts = Cell::new(0);
        let attempt = async |code, known_after: u32| {
            attempts.set(0);
            let response = retry_until_known(|| async {
                attempts.set(attempts.get() + 1);
                if attempts.get() > known_after { Ok(()) } else { Err(error_with(code)) }
            });
            (response.await.is_ok(), attempts.get())
        };
        assert_eq!(attempt(ErrorCode::NOT_LEADER_OR_FOLLOWER, 3).await, (true, 4));
        assert_eq!(
            attempt(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, u32::MAX).await,
            (false, 11),
            "for two seconds"
        );
        assert_eq!(
            attempt(ErrorCode::TOPIC_AUTHORIZATION_FAILED, 1).await,
            (false, 1),
            "a permanent error is not retried"
        );
    }
}
