//! What partition leaders are asked about a topic, many of them at once: a cluster may be a tenth of a second away.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::confirm::{self, Patience};
use kafka::offsets::{self, LogEnds};
use kafka::{Client, Connection, Error, ErrorCode, PartitionMetadata, TopicMetadata};
use tokio::time::Instant;

use crate::many;

/// Of one topic.
pub const AT_ONCE: usize = 64;

/// Brokers hear of a new topic a moment after its creation was answered, and lead its partitions a moment later.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// What the leaders of these partitions answer, each asked about its own at its leader epoch.
///
/// # Errors
/// The first of them; [`ErrorCode::LEADER_NOT_AVAILABLE`] where a partition has none.
pub async fn ask<'a, T, F>(
    client: &Client,
    topic: &str,
    partitions: impl IntoIterator<Item = (&'a i32, &'a PartitionMetadata)>,
    question: impl Fn(Connection, i32, i32) -> F,
) -> Result<BTreeMap<i32, T>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let question = &question;
    let asked = partitions.into_iter().map(|(&index, partition)| {
        let (leader, leader_epoch) = (partition.leader, partition.leader_epoch);
        async move {
            let no_leader = || Error::Broker {
                what: format!("{topic}[{index}] has no partition leader"),
                code: ErrorCode::LEADER_NOT_AVAILABLE,
            };
            let leader = leader.ok_or_else(no_leader)?;
            let connection = client.control(leader).await?;
            let _turn = client.turn(leader).await;
            question(connection, index, leader_epoch).await.map(|answer| (index, answer))
        }
    });
    many::each(AT_ONCE, asked.collect()).await.map(|answers| answers.into_iter().collect())
}

/// A topic of which every partition has a leader.
///
/// # Errors
/// Those of [`Client::metadata`]; [`ErrorCode::LEADER_NOT_AVAILABLE`], and what the cluster says of the topic.
pub async fn topic(cluster: &Client, topic: &str) -> Result<TopicMetadata, Error> {
    let code = match cluster.metadata(Some(&[topic])).await?.topics.remove(topic) {
        Some(Ok(found)) if found.partitions.values().all(|p| p.leader.is_some()) => return Ok(found),
        Some(Ok(_)) => ErrorCode::LEADER_NOT_AVAILABLE,
        Some(Err(code)) => code,
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    Err(Error::Broker { what: format!("Metadata of topic '{topic}'"), code })
}

/// What is answered about a topic that may have just been created, by brokers that may not know of it yet.
///
/// # Errors
/// As the question; when they still don't know, that.
pub async fn once_known<T, F>(question: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let given_up_at = Instant::now() + KNOWN_WITHIN;
    loop {
        let answer = question().await;
        let is_unknown = answer.as_ref().err().and_then(Error::code).is_some_and(|code| {
            [
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                ErrorCode::LEADER_NOT_AVAILABLE,
                ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ]
            .contains(&code)
        });
        if !is_unknown || Instant::now() >= given_up_at {
            return answer;
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Where the logs of a topic begin and end.
///
/// # Errors
/// As [`ask`].
pub async fn log_ends(
    client: &Client,
    topic: &str,
    partitions: &BTreeMap<i32, PartitionMetadata>,
) -> Result<BTreeMap<i32, LogEnds>, Error> {
    ask(client, topic, partitions, |connection, index, leader_epoch| async move {
        offsets::log_ends(&connection, topic, index, leader_epoch).await
    })
    .await
}

/// Confirms the leaders of all partitions of a topic. The caller has read their log ends before.
///
/// # Errors
/// A message that names the brokers and the next step.
pub async fn confirm(client: &Client, name: &str, topic: &TopicMetadata) -> Result<(), String> {
    confirm::leaders(client, name, topic, |_| true, Patience::FULL).await.map_err(|why| {
        format!(
            "the partition leaders of '{name}' are not confirmed, so its log ends may be out of date: {why}. Make sure \
             that those brokers are reachable and connected to their controller"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Found on Kafka: a hundred new topics were looked at too early, and each waited for another round.
    #[tokio::test(start_paused = true)]
    async fn a_new_topic_is_asked_about_again_until_its_leaders_know_of_it() {
        let of = |code| Error::Broker { what: "ListOffsets of orders[0]".into(), code };
        let asked = Cell::new(0);
        let ask = async |code, known_after: u32| {
            asked.set(0);
            let answer = once_known(|| async {
                asked.set(asked.get() + 1);
                if asked.get() > known_after { Ok(()) } else { Err(of(code)) }
            });
            (answer.await.is_ok(), asked.get())
        };
        assert_eq!(ask(ErrorCode::NOT_LEADER_OR_FOLLOWER, 3).await, (true, 4));
        assert_eq!(
            ask(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, u32::MAX).await,
            (false, 11),
            "for two seconds"
        );
        assert_eq!(ask(ErrorCode::TOPIC_AUTHORIZATION_FAILED, 1).await, (false, 1), "what time doesn't cure");
    }
}
